"""Thresholds as files write them: `max = "50ms"` and `min = "95%"` become numbers in the unit of the metric."""

import re
from typing import TYPE_CHECKING, Any

from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.experiment.values import parse_duration, toml_value

if TYPE_CHECKING:
    from chaosctl.experiment.catalogue import Catalogue

PER_SECOND = {"s": 1, "ms": 1000}
_PERCENT = re.compile(r"\s*([0-9]+(?:\.[0-9]+)?)\s*%\s*")


def convert_thresholds(data: dict[str, Any], catalogue: "Catalogue", diagnostics: Diagnostics) -> None:
    """Replace the bounds in the parsed file, and note each bound that does not fit its metric."""
    expect = data.get("expect")
    thresholds = expect.get("thresholds") if isinstance(expect, dict) else None
    for number, threshold in enumerate(thresholds if isinstance(thresholds, list) else []):
        if not isinstance(threshold, dict) or not isinstance(threshold.get("metric"), str):
            continue
        metric = threshold["metric"]
        if metric not in catalogue.metrics():
            continue
        for key in ("min", "max"):
            path: KeyPath = ("expect", "thresholds", number, key)
            try:
                if key in threshold:
                    threshold[key] = _in_unit(threshold[key], metric, catalogue.metric_unit(metric))
            except ValueError as error:
                diagnostics.add(path, str(error))
                del threshold[key]


def _in_unit(bound: Any, metric: str, unit: str) -> Any:
    """Return a bound as a number in the metric's unit; what is no bound at all is left to the model."""
    if unit == "share":
        match = _PERCENT.fullmatch(bound) if isinstance(bound, str) else None
        share = float(match[1]) / 100 if match else bound
        if isinstance(share, str) or (isinstance(share, int | float) and not 0 <= share <= 1):
            raise ValueError(f'{metric} is a share. Write a number from 0 to 1 or "95%", not {toml_value(bound)}.')
        return share
    if not isinstance(bound, str):
        return bound
    if unit not in PER_SECOND:
        raise ValueError(f"{metric} is a number of {unit}. Write a number, not {toml_value(bound)}.")
    return round(parse_duration(bound) * PER_SECOND[unit], 9)
