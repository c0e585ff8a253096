"""The keys that make a file a design review, and the keys that such a file cannot have.

A review is no single experiment, so the models of experiments lack its keys. review.py takes them out, and loads the
rest once for each design.
"""

from collections.abc import Iterator
from typing import Any

from pydantic import Field

from chaosctl.experiment.suggestions import find_misspelling
from chaosctl.experiment.table import TableModel
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import Duration, TomlTable, children

DESIGNS = "designs"
PER_YEAR = "per_year"
OPERATOR_DELAY = "operator_delay"

YEAR_S = 365.25 * 24 * 3600


class ReviewKeys(TableModel):
    """The keys that a design review adds to the top of the file."""

    designs: dict[str, dict[str, Any]] = Field({})
    """The designs of a review, by name. Each has the keys in which it differs from the rest of the file: its tables
    merge with those of the file, and its other values replace them. This needs faults with `per_year`."""


class ReviewSystemKeys(TableModel):
    """The keys that a design review adds to `[system]`."""

    operator_delay: Duration | None = Field(None, gt=0)
    """How long a person needs to react in a design review. This long after a fault begins, an operator fails over, but
    only if some region would otherwise stay down. Default: nobody reacts."""


class ReviewFaultKeys(TableModel):
    """The keys that a design review adds to a fault."""

    per_year: float | None = Field(None, gt=0)
    """How often the fault happens in a year, such as 0.2 for once in five years. This makes the file a design review
    for `chaosctl compare`. Every fault then needs `per_year`, a `name` and its real `duration`, and runs alone.
    All faults together must fit into a year."""


KEYS_BY_TABLE: dict[str, type[TableModel]] = {"": ReviewKeys, "system": ReviewSystemKeys, "faults": ReviewFaultKeys}
"""The keys that a review adds, by the table that has them."""

_SET_BY_REVIEW = "a review chooses the length of each run itself"
_RUNS_ONCE = "each fault of a review runs alone and once, for its `duration`"
_STEADY_LOAD = "a review needs a steady `rate` to count the minutes of a year"
_JUDGED_BY_BUDGET = "a review expects every design to pass its checks and thresholds"

UNUSED_KEYS: dict[KeyPath, str] = {
    ("duration",): _SET_BY_REVIEW,
    ("grace",): _SET_BY_REVIEW,
    ("seed",): "`chaosctl compare` takes its seeds from --first-seed and --seeds",
    ("highlight",): "its table shows the harms and the thresholds",
    ("generated",): "chaosctl writes it only into the files of runs",
    ("swarm",): "only `chaosctl explore` reads it",
    ("verify",): "only `chaosctl verify` reads it",
    ("workload", "script"): _STEADY_LOAD,
    ("workload", "stages"): _STEADY_LOAD,
    ("expect", "verdict"): _JUDGED_BY_BUDGET,
    ("expect", "violates"): _JUDGED_BY_BUDGET,
    ("expect", "tolerance"): "a review has no baseline",
    ("expect", "runtimes"): "a review is always simulated",
    ("expect", "reason"): "a review is always simulated",
}
"""The keys of an experiment that would have no effect in a review, each with the reason."""

UNUSED_FAULT_KEYS = dict.fromkeys(("at", "after", "every", "count", "until"), _RUNS_ONCE)

SHARED_KEYS: tuple[KeyPath, ...] = (("name",), ("description",), ("faults",), (DESIGNS,), ("expect", "thresholds"))
"""The keys that hold for the whole review, so that no design can have them."""


def review_paths(data: TomlTable) -> Iterator[KeyPath]:
    """Yield the path of each key of raw TOML that only a review has."""
    for number, fault in children(data.get("faults")):
        if isinstance(fault, dict) and PER_YEAR in fault:
            yield ("faults", number, PER_YEAR)
    if DESIGNS in data:
        yield (DESIGNS,)
    if OPERATOR_DELAY in dict(children(data.get("system"))):
        yield ("system", OPERATOR_DELAY)


def refuse_review(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Raise BadInput if raw TOML is a review, because the caller needs one experiment."""
    if path := next(review_paths(data), None):
        problem = "makes this file a design review, which is a table of many simulations."
        diagnostics.add(path, f"{problem} Run: chaosctl compare {diagnostics.file}", at_key=True)
        diagnostics.raise_if_any()


def report_misspelling(key: str, table: TomlTable, path: KeyPath, diagnostics: Diagnostics) -> bool:
    """Report a key of the table at `path` that looks like `key`, and return whether there is one."""
    written = find_misspelling(key, table)
    if written is not None:
        diagnostics.reject((*path, written), f'unknown key "{written}". Did you mean "{key}"?')
    return written is not None
