"""The steps that make an experiment smaller: remove list entries, restore defaults, and lower numbers.

Lists are reduced by removing chunks of halving size, as in A. Zeller, R. Hildebrandt, "Simplifying and Isolating
Failure-Inducing Input" (2002). Numbers are bisected, assuming that a failure at one value also occurs at all larger
ones. If that is wrong, the result is not minimal, but it still fails.
"""

from collections.abc import Callable
from typing import Any

from chaosctl.experiment.dump import as_written
from chaosctl.experiment.model import Experiment, Step, Table
from chaosctl.experiment.values import Range, duration_text, toml_value
from chaosctl.faults.plan import fault_names

KeyPath = tuple[str | int, ...]
"""The way to a value in an experiment: ("faults", 0, "at") is the start of the first fault."""

SCRIPT: KeyPath = ("workload", "script")

LISTS: tuple[KeyPath, ...] = (("faults",), SCRIPT, ("network", "links"), ("system", "nodes"))

DEFAULTS: tuple[KeyPath, ...] = (
    ("network", "latency"),
    ("network", "loss"),
    ("network", "duplicate"),
    ("disk", "sync"),
)

NUMBERS: dict[KeyPath, float] = {
    ("system", "nodes"): 1,
    ("duration",): 0.001,
    ("grace",): 0.001,
    ("workload", "rate"): 1.0,
    ("workload", "clients"): 1,
}
"""The numbers to lower, each with its minimum."""

TIMES: tuple[KeyPath, ...] = (("duration",), ("grace",), ("disk", "sync"))
"""Durations that the model stores as plain seconds."""

FAULT_COUNTS: tuple[KeyPath, ...] = (("when", "nth"), ("match", "nth"), ("match", "count"), ("count",))

FAULT_TIMES: tuple[KeyPath, ...] = (("at",), ("duration",), ("restart_after",), ("amount",))
"""Keys of a fault. Counts are lowered towards 1, and times towards 0."""

MAX_LINEAR_TRIES = 4
"""Small counts are tried one by one before bisecting, because failures are rarely monotonic in `nth`."""

BISECTION_RATIO = 1.25
"""Bisection stops once the failing value is within this factor of the passing one."""


class Reduction:
    """Shrinks the experiment `best` for as long as the predicate `fails` stays true.

    For the report, `removed` has the removed entries of each list, and `lowered` the original and current value of each
    changed key.
    """

    def __init__(self, experiment: Experiment, fails: Callable[[Experiment], bool]) -> None:
        self.best = experiment
        self.removed: dict[str, list[str]] = {}
        self.lowered: dict[str, tuple[str, str]] = {}
        self._fails = fails

    def once(self) -> bool:
        """Try each reduction once, and return whether the experiment got smaller."""
        before = self.best
        for path in LISTS:
            if isinstance(value_at(self.best, path), list):
                self._remove_chunks(path)
        for path in DEFAULTS:
            self._restore_default(path)

        faults = [("faults", number) for number in range(len(self.best.faults))]
        for fault in faults:
            self._repeat_less(fault)
        for path, minimum in NUMBERS.items():
            self._lower(path, minimum)
        for fault in faults:
            for key in FAULT_TIMES:
                self._lower(fault + key, minimum=0.0)
        return self.best is not before

    def script(self, steps: list[Step]) -> None:
        """Replace the generated workload with a script, so that single operations can be removed."""
        scripted = self.best.workload.model_copy(update={"script": steps, "rate": None})
        smaller = self.best.model_copy(update={"workload": scripted})
        if self._fails(smaller):
            self.lowered["workload.rate"] = _text(self.best.workload.rate), "a script"
            self.best = smaller

    def _restore_default(self, path: KeyPath) -> None:
        table = value_at(self.best, path[:-1])
        field = type(table).model_fields[path[-1]]
        self._try_value(path, field.get_default())

    def _repeat_less(self, fault: KeyPath) -> None:
        """Make a fault happen once or less often, and at an earlier occurrence of its trigger."""
        self._try_value((*fault, "every"), None)
        self._try_value((*fault, "count"), None)
        for key in FAULT_COUNTS:
            self._lower(fault + key, minimum=1)

    def _remove_chunks(self, path: KeyPath) -> None:
        """Try to remove a whole list, then each half, each quarter, and so on down to single entries."""
        size = len(value_at(self.best, path))
        while size:
            begin = 0
            while begin < len(entries := value_at(self.best, path)):
                chunk = entries[begin : begin + size]
                remaining = entries[:begin] + entries[begin + size :]
                smaller = with_value(self.best, path, remaining)
                is_empty_script = path == SCRIPT and not remaining  # That would mean a generated workload.
                if not is_empty_script and self._fails(smaller):
                    self.best = smaller
                    self.removed.setdefault(str(path[-1]), []).extend(map(_text, chunk))
                else:
                    begin += size
            size //= 2

    def _lower(self, path: KeyPath, minimum: float) -> None:
        """Try the smallest values first, then bisect between a passing and a failing value."""
        value = value_at(self.best, path)
        if isinstance(value, list | None) or _size(value) <= minimum:
            return
        failing, passing = _size(value), minimum
        smallest = range(int(minimum), int(minimum) + MAX_LINEAR_TRIES) if isinstance(value, int) else (minimum,)
        for candidate in smallest:
            if candidate < failing and self._try_value(path, _as_type_of(value, candidate)):
                return
            passing = candidate
        while (middle := _midpoint(passing, failing, value)) is not None:
            if self._try_value(path, _as_type_of(value, middle)):
                failing = middle
            else:
                passing = middle

    def _try_value(self, path: KeyPath, value: object) -> bool:
        """Set a key if the experiment still fails with the new value, and return whether it did."""
        before = value_at(self.best, path)
        if before is None or before == value:
            return False
        smaller = with_value(self.best, path, value)
        if not self._fails(smaller):
            return False

        key = _key_text(path, self.best)
        is_time = path in TIMES
        if key in self.lowered:
            original, _ = self.lowered[key]
        else:
            original = _text(before, is_time=is_time)
        self.lowered[key] = original, _text(value, is_time=is_time)
        self.best = smaller
        return True


def value_at(table: Any, path: KeyPath) -> Any:
    """Return the value at a path, or None if a table lacks the key."""
    for step in path:
        table = table[step] if isinstance(step, int) else getattr(table, step, None)
    return table


def with_value(table: Any, path: KeyPath, value: Any) -> Any:
    """Return a copy of a table or list with the value at `path` replaced."""
    if not path:
        return value
    step, rest = path[0], path[1:]
    if isinstance(step, int):
        return [with_value(entry, rest, value) if number == step else entry for number, entry in enumerate(table)]
    return table.model_copy(update={step: with_value(getattr(table, step), rest, value)})


def _size(value: Range | float) -> float:
    return value.high if isinstance(value, Range) else float(value)


def _as_type_of(value: Range | float, size: float) -> Range | float:
    return Range(size, size) if isinstance(value, Range) else type(value)(size)


def _midpoint(passing: float, failing: float, value: Range | float) -> float | None:
    """Return the next value to try, or None if bisection is finished."""
    if isinstance(value, int):
        middle = (passing + failing) // 2
        return middle if passing < middle < failing else None
    middle = round((passing + failing) / 2, 3)
    return middle if passing < middle < failing and failing > BISECTION_RATIO * passing else None


def _key_text(path: KeyPath, experiment: Experiment) -> str:
    """Return a dotted key, with a fault's name in place of its index."""
    if path[0] == "faults":
        path = (fault_names(experiment.faults)[int(path[1])], *path[2:])
    return ".".join(map(str, path))


def _text(value: Any, *, is_time: bool = False) -> str:
    if is_time and value is not None:
        return duration_text(value)
    if isinstance(value, Range):
        return duration_text(value.low) if value.low == value.high else f"{value.low:g}s to {value.high:g}s"
    if isinstance(value, Table):
        return toml_value(as_written(value))
    return "none" if value is None else str(value)
