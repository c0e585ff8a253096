"""Writes the `workload.stages` of a load that jumps between two rates."""

from collections.abc import Iterable

from chaosctl.experiment.values import TomlTable, time_text


def stages(busy_spans: Iterable[tuple[float, float]], low_rate: float, rate: float) -> list[TomlTable]:
    """Return stages that have `rate` in each of these sorted spans of seconds, and `low_rate` at all other times."""
    ramps = [(0.0, low_rate)]
    now_s = 0.0
    for since_s, until_s in busy_spans:
        ramps += [(since_s - now_s, low_rate), (0, rate), (until_s - since_s, rate), (0, low_rate)]
        now_s = until_s
    return [{"duration": time_text(seconds), "rate": target} for seconds, target in ramps]
