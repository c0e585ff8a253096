"""One run as a job for a worker: an experiment and a seed go in, and a small result comes out.

Simulations write no files, because their seed can reproduce them later. Runs of real systems cannot be reproduced, so
they are always kept.
"""

import re
import time
from collections import Counter
from collections.abc import Generator, Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from sys import intern

import msgspec

from chaosctl.catalogue import load_workload, pattern_of
from chaosctl.errors import RunError
from chaosctl.history.measurements import MetricKey, RunMetrics
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run import RunResult, run_slow_enough, simulate_to_verdict
from chaosctl.search.pool import Died
from chaosctl.search.swarm import loaded, swarmed
from chaosctl.verdict.decide import judge

BROKEN = "broken"
"""The verdict of a seed that ended with a run error."""


@dataclass(frozen=True)
class Trial:
    """One seed of the experiment `text`, which is TOML.

    With `swarm`, the seed picks a random subset and strength of the faults. One of them having no effect does not make
    the verdict unknown.
    """

    text: str
    seed: int
    swarm: bool = False
    messages_wanted: bool = True


class Result(msgspec.Struct, kw_only=True):
    """The summary of one run."""

    seed: int
    verdict: str
    """One of pass, fail, unknown and BROKEN."""
    as_expected: bool
    why: str
    cause: str = ""
    """What `why` is about, without the details of this seed. Sweeps group by it."""
    is_suspected: bool = False
    violated: list[str] = []
    """The names of the failed checks and thresholds."""
    metrics: dict[str, float] = {}
    """Values by `MetricKey`, as text."""
    sometimes: dict[str, int] = {}
    """How often each of the pattern's rare events happened."""
    hit: int = 0
    """The number of fault occurrences that had an effect."""
    lost: int = 0
    """The number of dropped messages."""
    leaders: int = 0
    """How often a node became leader."""
    simulated_s: float = 0.0
    wall_s: float = 0.0
    run: str = ""
    """The run's folder, if it has one."""


def run_trial(trial: Trial) -> Result:
    """Simulate a trial in memory. A run error gives the verdict BROKEN."""
    started = time.perf_counter()
    try:
        run = simulate_to_verdict(plan_of(trial), None, messages_wanted=trial.messages_wanted)
    except RunError as error:
        return _run_error(trial, error)
    if trial.swarm and run.verdict.verdict == "unknown":
        run = _ignore_ineffective_faults(run)
    return _result(trial, run, time.perf_counter() - started)


@dataclass(frozen=True)
class RealRuns:
    """Runs trials on processes and keeps them below `results`, one at a time: two clusters would disturb each other."""

    results: Path

    def run(self, jobs: Iterable[Trial], _seconds: float | None = None) -> Generator[tuple[Trial, Result | Died]]:
        """Yield each trial with its result. A run is never cut short, so `jobs` must end when the time is up."""
        for trial in jobs:
            started = time.perf_counter()
            try:
                run = run_slow_enough(plan_of(trial), self.results)
            except RunError as error:
                yield trial, _run_error(trial, error)
                continue
            if run.interrupted:
                raise KeyboardInterrupt
            yield trial, _result(trial, run, time.perf_counter() - started)


def keep_trial(trial: Trial, results: Path) -> RunResult:
    """Simulate a trial into a new folder below `results`."""
    return simulate_to_verdict(plan_of(trial), results)


def plan_of(trial: Trial) -> Plan:
    """Return the plan of a trial. Raises BadInput if its experiment is invalid."""
    experiment = loaded(trial.text)
    if trial.swarm:
        experiment = swarmed(experiment, trial.seed)
    return make_plan(experiment, trial.seed, pattern_of(experiment), load_workload)


def flat(metrics: RunMetrics) -> dict[str, float]:
    """Return each number by its `MetricKey` as text. Missing and per-node values are omitted."""
    values: dict[str, float] = {}
    for metric, measured in metrics.items():
        for value in measured.values:
            if value.value is not None and not value.node:
                slices = tuple(part for part in (value.side, value.f, value.type) if part)
                key = MetricKey(metric, value.phase, slices)
                values[intern(str(key))] = float(value.value)
    return values


def _ignore_ineffective_faults(run: RunResult) -> RunResult:
    """Decide the verdict again without the faults that had no effect, provided that at least one had."""
    recording, plan = run.recording, run.plan
    effective = {row.name for row in recording.faults if row.phase == "healed" and row.touched}
    if not effective:
        return run
    recording = replace(recording, faults=[row for row in recording.faults if row.name in effective])
    verdict = judge(recording, plan.experiment.expect, plan.check_names, run.metrics)
    return msgspec.structs.replace(run, recording=recording, verdict=verdict)


def _run_error(trial: Trial, error: RunError) -> Result:
    # The message often quotes a node's stderr, which has no structure. Its ports and times differ with each run.
    cause = re.sub(r"[0-9][0-9.,]*", "0", str(error))
    return Result(seed=trial.seed, verdict=BROKEN, as_expected=False, why=str(error), cause=cause)


def _result(trial: Trial, run: RunResult, wall_s: float) -> Result:
    recording, verdict = run.recording, run.verdict
    pattern = run.plan.pattern
    rare_events = pattern.sometimes if pattern else ()
    events = Counter(event.event for event in recording.events)
    leader_event = recording.info.leader_event
    return Result(
        seed=trial.seed,
        verdict=str(verdict.verdict),
        as_expected=verdict.as_expected,
        violated=verdict.violated,
        why=verdict.why,
        cause=verdict.cause,
        is_suspected=verdict.is_suspected,
        metrics=flat(run.metrics),
        sometimes={name: events[name] for name in rare_events},
        hit=sum(1 for row in recording.faults if row.phase == "healed" and row.touched),
        lost=sum(1 for row in recording.messages() if row.status == "dropped"),
        leaders=events[leader_event] if leader_event else 0,
        simulated_s=recording.info.end_ns / 1e9,
        wall_s=wall_s,
        run=str(run.folder or ""),
    )
