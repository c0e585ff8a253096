"""The steps by which `shrink` makes an experiment smaller: remove list entries, restore defaults, and lower numbers.

Lists are reduced by removing chunks of halving size, as in A. Zeller, R. Hildebrandt, "Simplifying and Isolating
Failure-Inducing Input" (2002). Numbers are bisected, assuming that a failure at one value also occurs at all larger
ones. If that is wrong, the result is not minimal, but it still fails.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from chaosctl.experiment.fault_table import fault_names
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.table import TableModel
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import Range, duration_text, short_toml_text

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

KEYS_IN_SECONDS: tuple[KeyPath, ...] = (("duration",), ("grace",), ("disk", "sync"))
"""Durations that the model stores as plain seconds."""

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


class ValueChange(NamedTuple):
    """The original and the current value of a key, as the report shows them."""

    before: str
    after: str


class Reduction:
    """Shrinks the experiment `smallest` for as long as the predicate `fails` stays true.

    For the report, `removed` has the removed entries of each list, and `lowered` the original and current value of each
    changed key.
    """

    def __init__(self, experiment: Experiment, fails: Callable[[Experiment], bool]) -> None:
        self.smallest = experiment
        if experiment.rate:
            # Write a default rate out, so that it can be lowered, and does not rise when the network becomes faster.
            self.smallest = _with_value(experiment, ("workload", "rate"), experiment.rate)
        self.removed: dict[str, list[str]] = {}
        self.lowered: dict[str, ValueChange] = {}
        self._fault_paths: dict[str, KeyPath] = {}  # For each key in `lowered` that belongs to a fault.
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
            if isinstance(_value_at(self.smallest, path), list):
                self._remove_chunks(path)
        for path in KEYS_TO_RESET:
            if _value_at(self.smallest, path) is not None:
                table = _value_at(self.smallest, path[:-1])
                default = type(table).model_fields[path[-1]].get_default()
                self._try_value(path, default)

    def shorten(self) -> None:
        """Lower only the duration."""
        self._lower(("duration",), MINIMUM_BY_KEY[("duration",)])

    def cut_tail(self) -> None:
        """Bisect for the shortest duration that still fails, and drop the faults and script steps after that time.

        Everything before the new end stays the same.
        """
        passing_s = 0.0
        while (middle_s := _midpoint(passing_s, self.smallest.duration, is_integer=False)) is not None:
            shorter = self.smallest
            late = _entries_from(shorter, middle_s)
            for path, entries in late.items():
                remaining = [each for each in _value_at(shorter, path) if each not in entries]
                shorter = _with_value(shorter, path, remaining)
            if self._try_value(("duration",), middle_s, base=shorter):  # On success, `smallest` has this duration.
                for path, entries in late.items():
                    self._note_removed(path, entries)
            else:
                passing_s = middle_s

    def continue_from(self, experiment: Experiment, changes: dict[str, ValueChange]) -> None:
        """Accept an experiment that the caller has made from `smallest` with these changes, and that still fails."""
        self.smallest = experiment
        self.lowered |= changes

    def try_script(self, scripted: Experiment) -> bool:
        """Adopt `scripted` if it still fails, and return whether it does.

        `scripted` is `smallest` with a script in place of its random workload. Later reductions can then remove single
        operations from the script.
        """
        if not self._fails(scripted):
            return False
        self._note_change(("workload", "rate"), "a script")
        self._note_change(("duration",), scripted.duration)
        self.smallest = scripted
        return True

    def _repeat_less(self, fault: KeyPath) -> None:
        """Make a fault happen once or less often, and at an earlier occurrence of its trigger."""
        self._try_value((*fault, "every"), None)
        self._try_value((*fault, "count"), None)
        # A fault with `match.count` ends after that many messages, so it may need no duration.
        if _value_at(self.smallest, (*fault, "match", "count")):
            self._try_value((*fault, "duration"), None)
        for key in FAULT_COUNTS:
            self._lower(fault + key, minimum=1)

    def _remove_chunks(self, path: KeyPath) -> None:
        """Try to remove a whole list, then each half, each quarter, and so on down to single entries."""
        size = len(_value_at(self.smallest, path))
        while size:
            start = 0
            while start < len(entries := _value_at(self.smallest, path)):
                chunk = entries[start : start + size]
                remaining = entries[:start] + entries[start + size :]
                smaller = _with_value(self.smallest, path, remaining)
                is_empty_script = path == SCRIPT_PATH and not remaining  # That would mean a generated workload.
                if not is_empty_script and self._fails(smaller):
                    self.smallest = smaller
                    self._note_removed(path, chunk)
                    if path == ("faults",):
                        self._forget_faults(range(start, start + len(chunk)))
                else:
                    start += size
            size //= 2

    def _lower(self, path: KeyPath, minimum: float) -> None:
        """Lower a number as far as the experiment still fails: try the smallest values first, then bisect.

        With 20 clients and a bug that needs 7, this tries 1, 2, 3 and 4, and then 12, 8, 6 and 7.
        """
        value = _value_at(self.smallest, path)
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

    def _try_value(self, path: KeyPath, value: object, base: Experiment | None = None) -> bool:
        """Set the key at `path`, and keep the change if the experiment still fails. Return whether it was kept.

        The change is made to `base` if that is given, and otherwise to `smallest`.
        """
        before = _value_at(self.smallest, path)
        if before is None or before == value:
            return False
        smaller = _with_value(base or self.smallest, path, value)
        if not self._fails(smaller):
            return False
        self._note_change(path, value)
        self.smallest = smaller
        return True

    def _note_removed(self, path: KeyPath, entries: list[Any]) -> None:
        """Note for the report that a list has lost these entries."""
        list_name = str(path[-1])
        for entry in entries:
            self.removed.setdefault(list_name, []).append(_value_text(entry))

    def _note_change(self, path: KeyPath, value: object) -> None:
        """Note for the report that a key of `smallest` is about to get this value."""
        before = _value_at(self.smallest, path)
        if before == value:
            return
        key = _key_text(path, self.smallest)
        is_time = path in KEYS_IN_SECONDS
        earlier_change = self.lowered.get(key)
        original = earlier_change.before if earlier_change else _value_text(before, is_time=is_time)
        self.lowered[key] = ValueChange(original, _value_text(value, is_time=is_time))
        if path[0] == "faults":
            self._fault_paths[key] = path

    def _forget_faults(self, removed: range) -> None:
        """Drop the changes of the faults that had these indexes, and rename the rest: "crash-2" may now be "crash"."""
        old_changes, self.lowered = self.lowered, {}
        old_paths, self._fault_paths = self._fault_paths, {}
        for old_key, change in old_changes.items():
            if old_key not in old_paths:
                self.lowered[old_key] = change
                continue
            _, index, *keys = old_paths[old_key]
            if index in removed:
                continue
            shift = len(removed) if int(index) >= removed.stop else 0
            path = ("faults", int(index) - shift, *keys)
            key = _key_text(path, self.smallest)
            self.lowered[key] = change
            self._fault_paths[key] = path


def _top_level_tables(experiment: Experiment) -> list[KeyPath]:
    """Return the paths of lists such as `[[faults]]`, which say what happens in a run."""
    paths: list[KeyPath] = []
    for key, value in experiment:
        if isinstance(value, list) and value and isinstance(value[0], TableModel):
            paths.append((key,))
    return paths


def _entries_from(experiment: Experiment, time_s: float) -> dict[KeyPath, list[Any]]:
    """Return the faults and the steps of the script that may begin at this time or later, by the path of their list."""
    faults = [fault for fault in experiment.faults if fault.at and fault.at.high >= time_s]
    removable_steps = experiment.workload.script[1:]  # An empty script would mean a generated workload.
    steps = [step for step in removable_steps if step.at and step.at >= time_s]
    return {("faults",): faults, SCRIPT_PATH: steps}


def _value_at(table: Any, path: KeyPath) -> Any:
    """Return the value at a path, or None if a table lacks the key."""
    for step in path:
        table = table[step] if isinstance(step, int) else dict(table or {}).get(step)
    return table


def _with_value(table: Any, path: KeyPath, value: Any) -> Any:
    """Return a copy of a table or list with the value at `path` replaced."""
    if not path:
        return value
    step, rest = path[0], path[1:]
    if isinstance(step, int):
        return [_with_value(entry, rest, value) if number == step else entry for number, entry in enumerate(table)]
    return table.model_copy(update={step: _with_value(getattr(table, step), rest, value)})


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


def _key_text(path: KeyPath, experiment: Experiment) -> str:
    """Return a dotted key, with a fault's name in place of its index."""
    if path[0] == "faults":
        _, index, *keys = path
        fault_name = fault_names(experiment.faults)[int(index)]
        path = (fault_name, *keys)
    return ".".join(map(str, path))


def _value_text(value: Any, *, is_time: bool = False) -> str:
    if is_time and value is not None:
        return duration_text(value)
    if isinstance(value, Range):
        return duration_text(value.low) if value.low == value.high else f"{value.low:g}s to {value.high:g}s"
    if isinstance(value, TableModel):
        return short_toml_text(as_written(value))
    return "none" if value is None else str(value)
