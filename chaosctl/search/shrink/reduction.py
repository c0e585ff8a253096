"""The steps by which `shrink` makes an experiment smaller: remove list entries, restore defaults, and lower numbers.

Lists are reduced by removing chunks of halving size, as in A. Zeller, R. Hildebrandt, "Simplifying and Isolating
Failure-Inducing Input" (2002). Numbers are bisected, assuming that a failure at one value also occurs at all larger
ones. If that is wrong, the result is not minimal, but it still fails.
"""

from collections.abc import Callable
from typing import Any

from chaosctl.experiment.model import Experiment
from chaosctl.experiment.table import TableModel
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import Range

SCRIPT_PATH: KeyPath = ("workload", "script")

LISTS_TO_SHORTEN: tuple[KeyPath, ...] = (
    SCRIPT_PATH,
    ("workload", "stages"),
    ("network", "links"),
    ("system", "nodes"),
)

KEYS_TO_RESET: tuple[KeyPath, ...] = (
    ("network", "latency"),
    ("network", "jitter"),
    ("network", "loss"),
    ("network", "duplicate"),
    ("disk", "sync"),
    ("cpu",),
    ("workload", "arrivals"),
)
"""The keys to try with their default value."""

MINIMUM_BY_KEY: dict[KeyPath, float] = {
    ("system", "nodes"): 1,
    ("duration",): 0.001,
    ("grace",): 0.001,
    ("workload", "rate"): 1.0,
    ("workload", "clients"): 1,
}
"""The numbers to lower, each with its minimum."""

FAULT_COUNTS: tuple[KeyPath, ...] = (("when", "nth"), ("match", "nth"), ("match", "count"), ("count",))
"""The keys of a fault that are lowered towards 1."""

FAULT_TIMES: tuple[KeyPath, ...] = (("at",), ("duration",), ("restart_after",), ("amount",))
"""The keys of a fault that are lowered towards 0."""

MAX_LINEAR_TRIES = 4
"""How many of the smallest integers are tried one by one before bisecting.

Bisection alone often misses them: losing the second message may cause a failure although losing the third does not.
"""

BISECTION_RATIO = 1.25
"""Bisection stops once the failing value is within this factor of the passing one."""


class Reduction:
    """Shrinks the experiment `smallest` for as long as the predicate `fails` stays true."""

    def __init__(self, experiment: Experiment, fails: Callable[[Experiment], bool]) -> None:
        self.smallest = experiment
        if experiment.rate:
            # Write a default rate out, so that it can be lowered, and does not rise when the network becomes faster.
            self.smallest = with_value(experiment, ("workload", "rate"), experiment.rate)
        self._fails = fails

    def reduce_once(self) -> bool:
        """Try each reduction once, and return whether the experiment got smaller."""
        before = self.smallest
        self.remove_parts()
        faults = [("faults", number) for number in range(len(self.smallest.faults))]
        for fault in faults:
            self._repeat_less(fault)
        for path, minimum in MINIMUM_BY_KEY.items():
            self._lower(path, minimum)
        for fault in faults:
            for key in FAULT_TIMES:
                self._lower(fault + key, minimum=0.0)
        return self.smallest is not before

    def remove_parts(self) -> None:
        """Remove entries of lists, and restore defaults."""
        for path in (*_top_level_tables(self.smallest), *LISTS_TO_SHORTEN):
            if isinstance(value_at(self.smallest, path), list):
                self.remove_chunks(path)
        for path in KEYS_TO_RESET:
            if value_at(self.smallest, path) is not None:
                table = value_at(self.smallest, path[:-1])
                default = type(table).model_fields[path[-1]].get_default()
                self._try_value(path, default)

    def _repeat_less(self, fault: KeyPath) -> None:
        """Make a fault happen once or less often, and at an earlier occurrence of its trigger."""
        self._try_value((*fault, "every"), None)
        self._try_value((*fault, "count"), None)
        # A fault with `match.count` ends after that many messages, so it may need no duration.
        if value_at(self.smallest, (*fault, "match", "count")):
            self._try_value((*fault, "duration"), None)
        for key in FAULT_COUNTS:
            self._lower(fault + key, minimum=1)

    def remove_chunks(self, path: KeyPath) -> None:
        """Try to remove a whole list, then each half, each quarter, and so on down to single entries."""
        size = len(value_at(self.smallest, path))
        while size:
            start = 0
            while start < len(entries := value_at(self.smallest, path)):
                remaining = entries[:start] + entries[start + size :]
                smaller = with_value(self.smallest, path, remaining)
                is_empty_script = path == SCRIPT_PATH and not remaining  # That would mean a generated workload.
                if not is_empty_script and self._fails(smaller):
                    self.smallest = smaller
                else:
                    start += size
            size //= 2

    def _lower(self, path: KeyPath, minimum: float) -> None:
        """Lower a number as far as the experiment still fails: try the smallest values first, then bisect.

        With 20 clients and a bug that needs 7, this tries 1, 2, 3 and 4, and then 12, 8, 6 and 7.
        """
        value = value_at(self.smallest, path)
        if isinstance(value, list | None):  # `system.nodes` may be a list of names, and optional keys may be unset.
            return
        if _magnitude(value) <= minimum:
            return

        failing = _magnitude(value)
        passing = minimum
        is_integer = isinstance(value, int)
        tries = MAX_LINEAR_TRIES if is_integer else 1
        first_candidates = [minimum + step for step in range(tries)]
        for candidate in first_candidates:
            if candidate < failing and self._try_value(path, _as_type_of(value, candidate)):
                return
            passing = candidate

        while (middle := _midpoint(passing, failing, is_integer=is_integer)) is not None:
            if self._try_value(path, _as_type_of(value, middle)):
                failing = middle
            else:
                passing = middle

    def _try_value(self, path: KeyPath, value: object) -> bool:
        """Set the key at `path`, and keep the change if the experiment still fails. Return whether it was kept."""
        before = value_at(self.smallest, path)
        if before is None or before == value:
            return False
        smaller = with_value(self.smallest, path, value)
        if not self._fails(smaller):
            return False
        self.smallest = smaller
        return True


def _top_level_tables(experiment: Experiment) -> list[KeyPath]:
    """Return the paths of lists such as `[[faults]]`, which say what happens in a run."""
    paths: list[KeyPath] = []
    for key, value in experiment:
        if isinstance(value, list) and value and isinstance(value[0], TableModel):
            paths.append((key,))
    return paths


def value_at(table: Any, path: KeyPath) -> Any:
    """Return the value at a path, or None if a table lacks the key."""
    for step in path:
        table = table[step] if isinstance(step, int) else dict(table or {}).get(step)
    return table


def with_value(experiment: Experiment, path: KeyPath, value: Any) -> Experiment:
    """Return a copy with the value at `path` replaced. It is not validated."""
    changed: Experiment = _replaced(experiment, path, value)
    return changed


def _replaced(table: Any, path: KeyPath, value: Any) -> Any:
    """Return a copy of a table or list with the value at `path` replaced."""
    if not path:
        return value
    step, rest = path[0], path[1:]
    if isinstance(step, int):
        return [_replaced(entry, rest, value) if number == step else entry for number, entry in enumerate(table)]
    return table.model_copy(update={step: _replaced(getattr(table, step), rest, value)})


def _magnitude(value: Range | float) -> float:
    """Return the number to bisect. For a range of random durations, that is its upper end."""
    return value.high if isinstance(value, Range) else float(value)


def _as_type_of(value: Range | float, size: float) -> Range | float:
    """Undo `_magnitude`: return `size` as an int, a float or a range of one value, whichever `value` is."""
    return Range(size, size) if isinstance(value, Range) else type(value)(size)


def _midpoint(passing: float, failing: float, *, is_integer: bool) -> float | None:
    """Return the next value to try, or None if bisection is finished."""
    if is_integer:
        middle = (passing + failing) // 2
    elif failing > BISECTION_RATIO * passing:
        middle = round((passing + failing) / 2, 3)  # Whole milliseconds, for durations.
    else:
        return None
    return middle if passing < middle < failing else None
