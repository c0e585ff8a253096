"""Units of time. Clocks and recordings count whole nanoseconds, while experiment files and reports use seconds."""

NS_PER_MS = 1_000_000
MS_PER_S = 1000
S_PER_MINUTE = 60
S_PER_HOUR = 3600
NS_PER_S = 1_000_000_000

END_OF_TIME = 2**62
"""Stands for the time, or the index in the history, of something that did not happen. It sorts after all real ones."""


def to_ns(seconds: float) -> int:
    """Convert seconds to whole nanoseconds."""
    return round(seconds * NS_PER_S)


def round_rate(per_s: float) -> float:
    """Return a rate with two significant digits, as one would write it into a file."""
    return float(f"{per_s:.2g}")
