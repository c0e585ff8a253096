"""Converts the bounds of thresholds, such as `max = "50ms"` or `min = "95%"`, to numbers in the metric's unit."""

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import TomlTable, parse_duration, parse_share, short_toml_text

UNITS_PER_SECOND = {"s": 1, "ms": 1000}
"""The units of time that a metric can have. The bounds of such a metric may be written as durations."""


def convert_thresholds(data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    """Convert the bounds in the raw TOML in place. Report and remove those that do not fit their metric."""
    expect = data.get("expect")
    thresholds = expect.get("thresholds") if isinstance(expect, dict) else None
    if not isinstance(thresholds, list):
        return

    for number, threshold in enumerate(thresholds):
        metric = threshold.get("metric") if isinstance(threshold, dict) else None
        if isinstance(metric, str) and metric in catalogue.dimensions_by_metric():
            _convert_bounds(threshold, catalogue.metric_unit(metric), ("expect", "thresholds", number), diagnostics)


def _convert_bounds(threshold: TomlTable, unit: str, path: KeyPath, diagnostics: Diagnostics) -> None:
    for key in ("min", "max"):
        if key not in threshold:
            continue
        try:
            threshold[key] = _in_unit(threshold[key], threshold["metric"], unit)
        except ValueError as error:
            diagnostics.add((*path, key), str(error))
            del threshold[key]


def _in_unit(bound: object, metric: str, unit: str) -> object:
    """Convert one bound, or raise ValueError. Values of other types are left for the model to reject."""
    if unit == "share":
        return _as_share(bound, metric)
    if not isinstance(bound, str):
        return bound
    if unit not in UNITS_PER_SECOND:
        raise ValueError(f"{metric} is a number of {unit}. Write a number, not {short_toml_text(bound)}.")
    return round(parse_duration(bound) * UNITS_PER_SECOND[unit], 9)  # Removes floating-point noise.


def _as_share(bound: object, metric: str) -> object:
    """Convert "95%" to 0.95. Raises ValueError for any other text, and for a share outside 0 to 1."""
    share = parse_share(bound)
    is_out_of_range = isinstance(share, int | float) and not 0 <= share <= 1
    if isinstance(share, str) or is_out_of_range:
        raise ValueError(f'{metric} is a share. Write a number from 0 to 1 or "95%", not {short_toml_text(bound)}.')
    return share
