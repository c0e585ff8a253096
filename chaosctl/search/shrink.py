"""From a run that fails to the smallest experiment that still fails in the same way, by trying what can go.

Every step is run again: all that was violated at first must be violated again. What the loader refuses (a fault that
follows one that is gone, a target that no node is left for) is no step. Built-in patterns are simulated. A real system
may fail in some runs only, so that most attempts of a step must fail, and what is left is run some more at the end.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from chaosctl.catalogue import catalogue, load_pattern, load_workload
from chaosctl.errors import BadInput, RunError
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment, Step, Table
from chaosctl.experiment.toml import as_written, dump
from chaosctl.experiment.values import Range, duration_text, toml_value
from chaosctl.faults.schedule import fault_names
from chaosctl.history.folder import below, safe_name, write_text
from chaosctl.history.records import Operation
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run import judge_in_simulation, run_slow_enough, simulate_to_verdict
from chaosctl.verdict.decide import RunVerdict

# Making an experiment smaller: lists with fewer entries, tables back at their defaults, numbers that are lower.
#
# Lists are cut as in A. Zeller, R. Hildebrandt, "Simplifying and Isolating Failure-Inducing Input" (2002), without its
# complements: runs of entries, half of the list, then a quarter, down to one. Numbers are bisected, as if what fails
# with a value failed with every greater one; where that is wrong the result is larger than it need be, and fails all
# the same.


KeyPath = tuple[str | int, ...]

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
"""What is lowered, and its least value."""

TIMES: tuple[KeyPath, ...] = (("duration",), ("grace",), ("disk", "sync"))
"""Durations that the model has as bare seconds."""

FAULT_COUNTS: tuple[KeyPath, ...] = (("when", "nth"), ("match", "nth"), ("match", "count"), ("count",))
FAULT_TIMES: tuple[KeyPath, ...] = (("at",), ("duration",), ("restart_after",), ("amount",))
"""What is lowered in each fault that has it, to 1 and to no time at least; `every` and its `count` go first."""

FIRST_COUNTS = 4
"""So many low values of a count are tried one by one: the nth of something is often of a kind that not all are."""

CLOSE_ENOUGH = 1.25
"""Bisecting ends where what fails is at most so many times what does not."""


class Reduction:
    """Makes `best` smaller as long as `fails` says of what is left that it still fails.

    `removed`: list to the entries that were taken out of it; `lowered`: place to its value at first and now, as text.
    """

    def __init__(self, experiment: Experiment, fails: Callable[[Experiment], bool]) -> None:
        self.best = experiment
        self.removed: dict[str, list[str]] = {}
        self.lowered: dict[str, tuple[str, str]] = {}
        self._fails = fails

    def once(self) -> bool:
        """Try every reduction once, each on what the one before has left; return whether there was any."""
        before = self.best
        for path in LISTS:
            if isinstance(value_at(self.best, path), list):
                self._cut(path)
        for path in DEFAULTS:
            self._change(path, type(value_at(self.best, path[:-1])).model_fields[str(path[-1])].get_default())
        for number in range(len(self.best.faults)):
            self._change(("faults", number, "every"), None)
            self._change(("faults", number, "count"), None)
            for path in FAULT_COUNTS:
                self._lower(("faults", number, *path), 1)
        for path, least in NUMBERS.items():
            self._lower(path, least)
        for number in range(len(self.best.faults)):
            for path in FAULT_TIMES:
                self._lower(("faults", number, *path), 0.0)
        return self.best is not before

    def _cut(self, path: KeyPath) -> None:
        size = len(value_at(self.best, path))
        while size:
            begin = 0
            while begin < len(entries := value_at(self.best, path)):
                gone = entries[begin : begin + size]
                left = entries[:begin] + entries[begin + size :]
                smaller = changed(self.best, path, left)
                if (left or path != SCRIPT) and self._fails(smaller):  # Without any step the generator would begin.
                    self.best = smaller
                    self.removed.setdefault(str(path[-1]), []).extend(map(_text, gone))
                else:
                    begin += size
            size //= 2

    def _lower(self, path: KeyPath, least: float) -> None:
        """Try the least value (of counts the first few), then bisect between what fails and what does not."""
        value = value_at(self.best, path)
        if isinstance(value, list | None) or _size(value) <= least:
            return
        fails, holds = _size(value), least
        for trial in range(int(least), int(least) + FIRST_COUNTS) if isinstance(value, int) else (least,):
            if trial < fails and self._change(path, _like(value, trial)):
                return
            holds = trial
        while (middle := _between(holds, fails, value)) is not None:
            if self._change(path, _like(value, middle)):
                fails = middle
            else:
                holds = middle

    def script(self, steps: list[Step]) -> None:
        """Have the operations of a run in place of the generator that invoked them, so that each can be taken out."""
        scripted = self.best.workload.model_copy(update={"script": steps, "rate": None})
        smaller = self.best.model_copy(update={"workload": scripted})
        if self._fails(smaller):
            self.lowered["workload.rate"] = _text(self.best.workload.rate), "a script"
            self.best = smaller

    def _change(self, path: KeyPath, value: Any) -> bool:
        before = value_at(self.best, path)
        if before in (None, value) or not self._fails(smaller := changed(self.best, path, value)):
            return False
        place, is_time = _place(path, self.best), path in TIMES
        first, _ = self.lowered.get(place, (_text(before, is_time=is_time), ""))
        self.lowered[place] = first, _text(value, is_time=is_time)
        self.best = smaller
        return True


def value_at(table: Any, path: KeyPath) -> Any:
    """Return what stands at a path; None where a table has no such key."""
    for step in path:
        table = table[step] if isinstance(step, int) else getattr(table, step, None)
    return table


def changed(table: Any, path: KeyPath, value: Any) -> Any:
    """Return a table, or a list, with another value at a path."""
    if not path:
        return value
    step, rest = path[0], path[1:]
    if isinstance(step, int):
        return [changed(each, rest, value) if number == step else each for number, each in enumerate(table)]
    return table.model_copy(update={step: changed(getattr(table, step), rest, value)})


def _size(value: Any) -> float:
    return value.high if isinstance(value, Range) else float(value)


def _like(value: Any, size: float) -> Any:
    return Range(size, size) if isinstance(value, Range) else type(value)(size)


def _between(holds: float, fails: float, value: Any) -> float | None:
    """Return the value to try next; None where the two are close enough."""
    if isinstance(value, int):
        middle = (holds + fails) // 2
        return middle if holds < middle < fails else None
    middle = round((holds + fails) / 2, 3)
    return middle if holds < middle < fails and fails > CLOSE_ENOUGH * holds else None


def _place(path: KeyPath, experiment: Experiment) -> str:
    """Return a path in words, a fault by its name."""
    if path[0] == "faults":
        path = (fault_names(experiment.faults)[int(path[1])], *path[2:])
    return ".".join(map(str, path))


def _text(value: Any, *, is_time: bool = False) -> str:
    if is_time and value is not None:
        return duration_text(value)
    if isinstance(value, Range):
        return duration_text(value.low) if value.low == value.high else f"{value.low:g}s to {value.high:g}s"
    return toml_value(as_written(value)) if isinstance(value, Table) else "none" if value is None else str(value)


@dataclass(frozen=True)
class Budget:
    """How long to go on: so many runs, so many seconds."""

    runs: int = 1000
    seconds: float = 300.0


ATTEMPTS, CONFIRMATIONS = 3, 5
"""Runs of a real system: of each step, most of which must fail, and of what is left."""


@dataclass
class Shrunk:
    """What is left, and what went. `violated`: the checks and metrics that the first run violated, and each since.

    `confirmed`: how many of CONFIRMATIONS runs of what is left failed in the same way; None in simulation.
    """

    experiment: Experiment
    violated: frozenset[str]
    why: str
    runs: int = 1
    wall_s: float = 0.0
    removed: dict[str, list[str]] = field(default_factory=dict)
    lowered: dict[str, tuple[str, str]] = field(default_factory=dict)
    is_cut_short: bool = False
    confirmed: int | None = None

    @property
    def progress(self) -> str:
        """How far it has come, on one line."""
        return f"{self.experiment.name}: {self.runs:,} runs, {self.wall_s:.0f} s"


class _BudgetSpentError(Exception):
    """No run is left to try anything."""


def shrink(
    experiment: Experiment, seed: int, budget: Budget, progress: Callable[[Shrunk], None] = lambda _: None
) -> Shrunk:
    """Return the smallest experiment found; raises BadInput where this one does not fail with this seed."""
    begun = time.perf_counter()
    is_real = experiment.system.is_yours
    run, attempts = (_run_for_real, ATTEMPTS) if is_real else (_run, 1)
    plan = _plan(experiment.model_copy(update={"seed": seed}))
    if not is_real:
        plan = simulate_to_verdict(plan, None).plan
    for _ in range(attempts):
        violated, why, _steps = run(plan)
        if violated:
            break
    else:
        where = f"in {attempts} runs" if is_real else "in simulation"
        raise BadInput(f"{experiment.name}: no check fails {where} with seed {seed}: {why}")
    found = Shrunk(_relevant(plan, violated), violated, why)

    def fails(smaller: Experiment) -> bool:
        try:
            plan = _plan(load(dump(smaller), catalogue()))
        except BadInput:
            return False
        most, seen = attempts // 2 + 1, [0, 0]  # One failure may be chance, and over many steps it will be.
        while max(seen) < most:
            seen[found.violated <= counted(plan)[0]] += 1
        return seen[True] == most

    def counted(plan: Plan) -> Seen:
        found.wall_s = time.perf_counter() - begun
        if found.runs >= budget.runs or found.wall_s > budget.seconds:
            raise _BudgetSpentError
        found.runs += 1
        progress(found)
        return run(plan)

    reduction = Reduction(found.experiment, fails)
    try:
        while reduction.once():
            if not is_real and not reduction.best.workload.script:
                reduction.script(_run(_plan(reduction.best))[2])
    except (_BudgetSpentError, KeyboardInterrupt):
        found.is_cut_short = True
    found.experiment, found.removed, found.lowered = reduction.best, reduction.removed, reduction.lowered
    last = [run(_plan(found.experiment)) for _ in range(CONFIRMATIONS if is_real else 1)]
    again = [why for violated, why, _ in last if found.violated <= violated]
    found.why = (again or [found.why])[0]
    found.confirmed = len(again) if is_real else None
    return found


def write_file(shrunk: Shrunk, results: Path) -> Path:
    """Write what is left as an experiment below `results`; its path tells experiment and seed."""
    experiment = shrunk.experiment
    folder = below(results, safe_name(experiment.name), "shrink")
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"seed-{experiment.seed}.toml"
    description = (
        f"Found by shrink: the smallest experiment that still fails {', '.join(sorted(shrunk.violated))}. {shrunk.why}."
    )
    write_text(path, dump(experiment.model_copy(update={"description": description})))
    return path


def as_document(shrunk: Shrunk, path: Path) -> dict[str, Any]:
    """Return what was found as JSON can hold it: what reports and other programs read."""
    return {
        "experiment": shrunk.experiment.name,
        "seed": shrunk.experiment.seed,
        "violates": sorted(shrunk.violated),
        "why": shrunk.why,
        "runs": shrunk.runs,
        "wall_s": shrunk.wall_s,
        "is_cut_short": shrunk.is_cut_short,
        "confirmed": None if shrunk.confirmed is None else {"failed": shrunk.confirmed, "runs": CONFIRMATIONS},
        "removed": shrunk.removed,
        "lowered": {place: {"before": before, "after": after} for place, (before, after) in shrunk.lowered.items()},
        "file": str(path),
    }


def _relevant(plan: Plan, violated: frozenset[str]) -> Experiment:
    """Return the experiment with its grace said, and without the thresholds that held."""
    expect = plan.experiment.expect
    thresholds = [threshold for threshold in expect.thresholds if threshold.metric in violated]
    kept = expect.model_copy(update={"thresholds": thresholds})
    return plan.experiment.model_copy(update={"grace": plan.grace, "expect": kept})


def _plan(experiment: Experiment) -> Plan:
    pattern = load_pattern(experiment.system.pattern) if experiment.system.pattern else None
    return make_plan(experiment, experiment.seed or 0, pattern, load_workload)


Seen = tuple[frozenset[str], str, list[Step]]
"""Of a run: the checks and metrics that fail, the verdict's reason, and the workload's operations as steps."""


def _run(plan: Plan) -> Seen:
    """Simulate a plan."""
    try:
        recording, verdict = judge_in_simulation(plan, messages_wanted=True)
    except RunError as error:
        return frozenset(), str(error), []
    load = [row for row in recording.operations if row.type == "invoke" and not row.final]
    end_ns = recording.declared.load_end_ns
    steps = [_step(row) for row in load if row.time < end_ns]
    return _violated(verdict), verdict.why, steps


def _run_for_real(plan: Plan) -> Seen:
    """Run a plan on processes, and keep nothing. Another run would have other operations, so there are no steps."""
    with TemporaryDirectory() as folder:
        try:
            finished = run_slow_enough(plan, Path(folder))
        except RunError as error:
            return frozenset(), str(error), []
    if finished.interrupted:
        raise KeyboardInterrupt
    return _violated(finished.verdict), finished.verdict.why, []


def _violated(verdict: RunVerdict) -> frozenset[str]:
    names = [name for name, check in verdict.checks.items() if check.valid == "fail"]
    return frozenset(names + [threshold.metric for threshold in verdict.thresholds if threshold.valid == "fail"])


def _step(row: Operation) -> Step:
    return Step.model_validate({"at": f"{row.time}ns", "node": row.node, "f": row.f, "value": row.value})
