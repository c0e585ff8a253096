"""The name of a metric as part of a sentence. Tables and thresholds keep the name that a file uses."""

from chaosctl.analysis.metrics import METRICS

MEASURED_UNITS = ("s", "ms", "1/s", "share")
"""Every other unit, such as "writes", says what a metric counts."""


def metric_noun(name: str, unit: str) -> str:
    """Return words that can stand between "the" and "was", such as "median latency" or "number of failed ballots"."""
    if name not in METRICS:  # The path of a user's own metric is no English.
        return f"metric {name}"
    if name.startswith("latency-"):
        quantile = name.removeprefix("latency-")
        return f"{_QUANTILES.get(quantile, quantile)} latency"
    words = name.replace("-", " ")
    is_plural = any(word.endswith("s") for word in words.split())
    if is_plural and unit == "share":
        return f"percentage of {words}"
    if is_plural and unit not in MEASURED_UNITS:
        return f"number of {words}"
    return words


_QUANTILES = {"p50": "median", "max": "highest"}
