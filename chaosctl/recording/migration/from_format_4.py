"""The step from format 4 to format 5.

A row of the history may now have a `version`. No older run could send one, so its rows are right without it.

A design review now runs the real timers, and measures more. An older one keeps its figures, and has None for the rest.
"""

from itertools import combinations

from chaosctl.recording.migration import OldFile, Step, Table

_YEAR_S = 365.25 * 24 * 3600


def _declare_siblings(run: Table, _source: OldFile) -> None:
    """Only the pattern `eventual` has returned siblings, in one of its modes."""
    info = run["declared"]
    if info.get("options", {}).get("conflict") == "siblings":
        info["keeps_siblings"] = True


def _review(review: Table, _source: OldFile) -> None:
    for design in review["designs"]:
        _add_missing(design, nodes=None, write_latency=None, thresholds=[], load={})
        _add_missing(design["year"], rpo_s=None, availability=None, thresholds=[])
        for cell in design["cells"]:
            _cell(cell)
    # The old estimate also counted a fault that overlaps with itself.
    faulty_s = [fault["per_year"] * fault["duration_s"] for fault in review["faults"]]
    review["two_faults_s"] = sum(first_s * second_s for first_s, second_s in combinations(faulty_s, 2)) / _YEAR_S


def _cell(cell: Table) -> None:
    """The harm "loss-time" stays one, because the time from the first lost write to the last is less than the RPO."""
    if "is_projected" in cell:
        cell["skipped_s"] = None if cell.pop("is_projected") else 0
    _add_missing(cell, seeds=1, failed_seeds=int(cell["verdict"] == "fail"))  # Its figures are of the worst seed.
    _add_missing(cell, option="", advice="", rpo_s=None, loses_all_data=None, permanent_damage=None)


def _add_missing(table: Table, **values: object) -> None:
    for key, value in values.items():
        table.setdefault(key, value)


STEP: Step = {"run.json": _declare_siblings, "review.json": _review}
