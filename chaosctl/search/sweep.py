"""Run one experiment with many seeds, group the failures, and estimate the failure rate.

A `SeedsLog` keeps the results as they arrive, so an interrupted sweep of simulations can be resumed. Simulations write
no files: the few runs that are worth a report are repeated into a folder afterwards.

A seed is *suspected* if a check found something wrong, but the run could not prove it. For example, replicas may still
differ when the run ends. Its verdict is unknown. Other seeds are unknown for harmless reasons, such as a fault that hit
nothing. A sweep tolerates a few of those, but never a suspected seed.

`sweep` runs the seeds and returns a `Sweep`, which decides the exit code. `as_document` turns that into JSON.
`explore` fills the same `Sweep` with runs whose faults chaosctl has chosen.

`explore` has two kinds of runs. In a *swarm*, each seed draws random faults of its own. A *single fault* is a run with
one fault at an exact place, which its `schedule` names. The `schedule` of a seed is None, and an empty `schedule`
stands for a run without faults.
"""

import math
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from hashlib import sha256
from itertools import count, takewhile
from pathlib import Path
from typing import Any, get_args

import msgspec

from chaosctl.analysis.history.files.folder import (
    EXPERIMENT_FILE,
    REPRODUCTION_FILE,
    SCHEMA_VERSION,
    safe_join,
    write_text,
)
from chaosctl.analysis.history.files.measurements import MetricKey
from chaosctl.analysis.history.files.search_documents import FailureGroup, SeedGroup, SweepDocument
from chaosctl.analysis.metrics import load, position_in_reports
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.system_text import system_with_options
from chaosctl.experiment.toml.dump import dump
from chaosctl.node.pattern import Tolerated
from chaosctl.runner.recording.run_folder import source_digest
from chaosctl.runner.subjects import subject_of
from chaosctl.search.pool.local import JobFailure, JobRunner
from chaosctl.search.schedules import describe_schedule
from chaosctl.search.seed_job import RUN_ERROR_VERDICT, SeedJob, SeedResult, record_seed
from chaosctl.search.statistics import failure_rate_bound, failure_rate_interval
from chaosctl.search.swarm import Choices, fixed_keys_of, offers_of
from chaosctl.support.error_messages import cannot_write
from chaosctl.support.errors import ExitCode, RunError
from chaosctl.support.text import safe_name

SEEDS_FILE = "seeds.jsonl"


QUANTILES = {"min": 0.0, "p5": 0.05, "median": 0.5, "p95": 0.95, "max": 1.0}
"""The quantiles that the document gives for each metric."""

MAX_UNKNOWN_SHARE = 0.05
"""If a larger share of the seeds is unknown, the sweep is unknown too."""

MAX_UNKNOWN_SHARE_OF_SWARM = 0.4
"""The share of unknown seeds that a swarm tolerates.

It is higher, because many random faults may leave a check nothing to look at: no write may succeed, or no request may
reach a minority.
"""

MAX_WORKER_CRASHES = 3
"""A sweep is aborted once this many seeds, and at least half of all, have crashed their worker."""


@dataclass(frozen=True)
class SweepOptions:
    """Which seeds a sweep runs, and when it stops. A `count` or `seconds` of None means no limit."""

    first_seed: int = 0
    count: int | None = 100
    seconds: float | None = None
    until_fail: bool = False
    swarm: bool = False
    """Whether chaosctl chooses the faults, as in `explore`. Each seed then draws its own."""

    @property
    def command(self) -> str:
        return "explore" if self.swarm else "sweep"

    @property
    def has_only_single_faults(self) -> bool:
        """Whether no seeds were asked for, which leaves `explore` only its single faults."""
        return self.count == 0

    def seeds(self) -> Iterable[int]:
        if self.count is None:
            return count(self.first_seed)
        return range(self.first_seed, self.first_seed + self.count)

    def includes(self, seed: int) -> bool:
        return self.first_seed <= seed and (self.count is None or seed < self.first_seed + self.count)


@dataclass
class Sweep:
    """The results of a sweep so far."""

    experiment: Experiment
    options: SweepOptions
    results: list[SeedResult] = field(default_factory=list)
    job_failures: dict[int, str] = field(default_factory=dict)
    """For each seed that crashed its worker, how the worker ended."""
    resumed_count: int = 0
    """How many of the `results` come from the log of an earlier sweep."""
    failure_count: int = 0
    """How many seeds have failed in this sweep. Like the two times below, it leaves out the resumed results."""
    simulated_s: float = 0.0
    wall_s: float = 0.0
    is_interrupted: bool = False
    offers: Choices = field(default_factory=dict)
    """What a swarm varies besides the table `[swarm]`."""
    single_fault_count: int = 0
    """How many single faults there are, tried or not."""
    is_series: bool = False
    """Whether this is the search of a service (`services/series.py`), which gives each unknown run a second attempt."""
    notes: list[str] = field(default_factory=list)
    """Sentences for the report, on what was not tried or not checked."""

    @contextmanager
    def until_interrupted(self) -> Iterator[None]:
        """Let Ctrl-C end the block, and keep the results so far."""
        try:
            yield
        except KeyboardInterrupt:
            self.is_interrupted = True

    def ends_at(self, result: SeedResult | JobFailure) -> bool:
        """Return whether the sweep stops after this result.

        A plain sweep stops at a failure only with `until_fail`. `explore` stops at its first failure, but if the
        experiment expects a certain failure, it goes on until it finds that failure.
        """
        if self.options.swarm and isinstance(result, SeedResult) and result.verdict == "fail":
            return result.as_expected or self.experiment.expect.verdict != "fail"
        return self.options.until_fail and _is_failure(result)

    @property
    def deciding_results(self) -> list[SeedResult]:
        """The results from which we compute the share of unknown verdicts.

        These are the seeds, or the single faults if no seeds were asked for. If we counted both together, thousands of
        quick single faults could hide that no seed had a verdict.
        """
        if self.options.has_only_single_faults:
            return [result for result in self.results if result.schedule]  # Not the run without faults.
        return [result for result in self.results if result.schedule is None]

    def add(self, seed: int, result: SeedResult | JobFailure) -> None:
        """Add the result of a seed. Raises RunError if most seeds crash their worker."""
        if _is_failure(result):
            self.failure_count += 1
        if isinstance(result, SeedResult):
            self.simulated_s += result.simulated_s
            self.results.append(result)
            return

        self.job_failures[seed] = result.reason
        crash_count = len(self.job_failures)
        if crash_count >= max(MAX_WORKER_CRASHES, len(self.results)):
            crashes = f"{crash_count} seeds ended their worker process, such as seed {seed}"
            raise RunError(f"{self.experiment.name}: {crashes}: {result.reason}")

    def with_verdict(self, *verdicts: str) -> list[SeedResult]:
        """Return the results with one of these verdicts, by seed."""
        return sorted((result for result in self.results if result.verdict in verdicts), key=lambda result: result.seed)

    @property
    def has_failed(self) -> bool:
        """Whether any seed failed, had a run error, or crashed its worker."""
        return bool(self.job_failures) or any(map(_is_failure, self.results))

    @property
    def suspected_seeds(self) -> list[int]:
        """The seeds in which a check found something wrong that the run could not prove."""
        return [result.seed for result in self.results if result.is_suspected]

    @property
    def progress(self) -> str:
        """One line for the progress display."""
        new_seeds = len(self.results) - self.resumed_count  # The resumed ones took none of this sweep's time.
        speed = f"{new_seeds / self.wall_s:,.1f} runs/s, {self.simulated_s / self.wall_s:,.0f} simulated s per second"
        return f"{self.experiment.name}: {len(self.results):,} runs, {self.failure_count:,} failures; {speed}"

    def failure_groups(self) -> dict[str, list[SeedResult]]:
        """Group the failures by the checks that they violate, the largest group first."""
        grouped: dict[str, list[SeedResult]] = {}
        for result in self.with_verdict("fail"):
            grouped.setdefault(", ".join(result.violated), []).append(result)
        names = sorted(grouped, key=lambda name: (-len(grouped[name]), name))
        return {name: grouped[name] for name in names}

    def rate_bound(self) -> float | None:
        """Return the 95 % upper bound of the failure rate, or None if a seed failed or is suspected.

        A swarm gets no bound. The number would describe chaosctl's random faults, but read like a promise about the
        protocol.
        """
        passes = len(self.with_verdict("pass"))
        if self.options.swarm or self.has_failed or self.suspected_seeds or passes == 0:
            return None
        return failure_rate_bound(passes)

    def rate_interval(self) -> tuple[float, float] | None:
        """Return the 95 % confidence interval of a real system's failure rate, or None if no seed failed.

        Simulations need no rate, because a failing seed fails every time.
        """
        failures = len(self.with_verdict("fail"))
        if failures == 0 or self.options.swarm or subject_of(self.experiment).default_runtime == "simulation":
            return None
        return failure_rate_interval(failures, runs=len(self.with_verdict("pass", "fail")))

    def unknown_reasons(self) -> list[str]:
        """Return the reasons why the sweep cannot pass even if no seed failed."""
        if self.is_series:
            noun = "run"
        elif self.options.has_only_single_faults:
            noun = "single fault"
        else:
            noun = "seed"

        if suspected := self.suspected_seeds:
            runs = "runs" if self.options.swarm else "seeds"
            share = f"{len(suspected):,} of {len(self.results):,} {runs}"
            return [f"{share} may have found a bug, first seed {min(suspected)}"]
        total = len(self.deciding_results)
        if total == 0:
            if self.options.seconds is None or self.is_interrupted:
                return [f"No {noun} finished"]
            return [f"No {noun} finished within {self.options.seconds:g} s"]

        unknown = sum(result.verdict == "unknown" for result in self.deciding_results)
        allowed = self._allowed_unknown_share()
        if unknown <= allowed * total or self.experiment.expect.verdict == "unknown":
            return []
        # Only the search of a service allows none, and it has repeated each unknown run.
        rule = f"more than the allowed {allowed:.0%}" if allowed else "also when repeated"
        return [f"{unknown:,} of {total:,} {noun}s are unknown, {rule}"]

    def _allowed_unknown_share(self) -> float:
        if self.is_series:
            return 0  # Each unknown run has already had a second attempt.
        return MAX_UNKNOWN_SHARE_OF_SWARM if self.options.swarm else MAX_UNKNOWN_SHARE

    def never_occurred(self) -> dict[str, list[str]]:
        """Return the messages, events and points that no seed of a swarm has reached."""
        never: dict[str, list[str]] = {}
        for result in self.results:
            for kind, names in result.missed.items():
                missed_so_far = never.get(kind, names)
                never[kind] = [name for name in missed_so_far if name in names]
        return never

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of the sweep. If the experiment should pass, one failed seed is a regression."""
        if self.is_interrupted:
            return ExitCode.INTERRUPTED
        if self.job_failures or self.with_verdict(RUN_ERROR_VERDICT):
            return ExitCode.RUN_ERROR

        if self.experiment.expect.verdict == "fail":
            return self._exit_code_of_expected_failure()

        if not all(result.as_expected for result in self.with_verdict("pass", "fail")):
            return ExitCode.REGRESSED
        return ExitCode.UNKNOWN if self.unknown_reasons() else ExitCode.PASSED

    def _exit_code_of_expected_failure(self) -> ExitCode:
        """Judge an experiment that demonstrates a bug. The bug may be rare, so one seed that shows it is enough."""
        if any(result.as_expected for result in self.results):
            return ExitCode.PASSED
        may_still_have_bug = self.suspected_seeds or all(each.verdict == "unknown" for each in self.deciding_results)
        return ExitCode.UNKNOWN if may_still_have_bug else ExitCode.REGRESSED


class SeedsLog:
    """The log of one sweep below `results`. It raises RunError if writing fails.

    Each line has one `SeedResult`, after a digest of everything else that it depends on: the experiment, chaosctl's
    code, and whether each seed draws its own faults (`swarm`). A sweep resumes only the lines with its own digest.
    A header would not do, because parallel sweeps of two variants append to the same file.
    """

    def __init__(self, results: Path, experiment: Experiment, options: SweepOptions) -> None:
        self._path = safe_join(results, safe_name(experiment.name), options.command, SEEDS_FILE)
        fixed_keys = fixed_keys_of(experiment) if options.swarm else None
        inputs = [source_digest(), fixed_keys, dump(experiment)]
        self._digest = sha256(msgspec.json.encode(inputs)).hexdigest()[:16]
        self.earlier_results = self._intact_results()

        # A sweep that was killed may have left half a line, which would spoil the next line that we append.
        # The rewrite drops such lines, and their seeds run again.
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise cannot_write(self._path, error) from error
        write_text(self._path, b"".join(map(self._line, self.earlier_results)).decode())

    def append(self, result: SeedResult) -> None:
        try:
            with self._path.open("ab") as file:
                file.write(self._line(result))
        except OSError as error:
            raise cannot_write(self._path, error) from error

    def _intact_results(self) -> list[SeedResult]:
        try:
            lines = self._path.read_bytes().splitlines(keepends=True)
        except OSError:
            return []  # The log only saves time. If its path is unusable, writing reports that.
        # Keep one result per run, because two equal sweeps in parallel log each run twice.
        results = {}
        for line in lines:
            with suppress(msgspec.DecodeError, UnicodeDecodeError):
                digest, result = msgspec.json.decode(line, type=tuple[str, SeedResult])
                if digest == self._digest:
                    results[result.seed, result.schedule] = result
        return list(results.values())

    def _line(self, result: SeedResult) -> bytes:
        return msgspec.json.encode([self._digest, result]) + b"\n"


# Running a sweep.


def sweep(
    experiment: Experiment,
    options: SweepOptions,
    workers: JobRunner[SeedJob, SeedResult],
    results_folder: Path,
    progress: Callable[[Sweep], None],
) -> Sweep:
    """Run the seeds, except for simulations whose results the log below `results_folder` already has.

    Ctrl-C stops the sweep and keeps the results so far. Raises RunError if most seeds crash their worker.
    """
    state = Sweep(experiment, options)
    with state.until_interrupted():
        SweepRunner(state, workers, results_folder, progress).run_seeds(options.seconds)
    return state


TURN_S = 5.0
"""The length of a turn. In `explore`, the workers alternate between a turn of single faults and a turn of seeds."""

MIN_TURNS = 4
"""A short time limit shortens the turns, so that this many fit."""


class SweepRunner:
    """Gives jobs to the workers and adds their results to `state`. Simulations in the log are not run again."""

    def __init__(
        self, state: Sweep, workers: JobRunner[SeedJob, SeedResult], results: Path, progress: Callable[[Sweep], None]
    ) -> None:
        self.state = state
        self._workers = workers
        self._progress = progress
        self._log = SeedsLog(results, state.experiment, state.options)
        # The log's digest does not cover a real system. The user may have changed the program since its seeds passed.
        is_simulated = subject_of(state.experiment).default_runtime == "simulation"
        self._logged = self._log.earlier_results if is_simulated else []
        state.offers = offers_of(state.experiment) if state.options.swarm else {}
        self._started = time.perf_counter()

    def run_seeds(self, seconds: float | None, schedules: Sequence[SeedJob] = ()) -> None:
        """Run the seeds of the sweep, in turns with the jobs that have a schedule."""
        options = self.state.options
        resumed = [result for result in self._logged if result.schedule is None and options.includes(result.seed)]
        turn_s = TURN_S if seconds is None else min(TURN_S, seconds / MIN_TURNS)
        jobs = _in_turns(turn_s, iter(schedules), seed_jobs(self.state.experiment, options))
        self._run([*self._logged_results_of(schedules), *resumed], jobs, seconds)

    def run_schedules(self, jobs: Sequence[SeedJob], seconds: float | None) -> None:
        self._run(self._logged_results_of(jobs), jobs, seconds)

    def _logged_results_of(self, jobs: Sequence[SeedJob]) -> list[SeedResult]:
        schedules = {job.schedule for job in jobs}
        return [result for result in self._logged if result.schedule in schedules]

    def _run(self, resumed: list[SeedResult], jobs: Iterable[SeedJob], seconds: float | None) -> None:
        """Add the `resumed` results from the log to `state`, and run the jobs that are not among them."""
        state = self.state
        state.results += resumed
        state.resumed_count += len(resumed)
        # The sweep may be over already, because of a resumed result or an earlier call: `explore` first makes its run
        # without faults, and does not go on if that run has crashed its worker.
        if state.job_failures or any(map(state.ends_at, state.results)):
            return

        deadline = time.perf_counter() + (math.inf if seconds is None else seconds)
        finished = {(result.seed, result.schedule) for result in resumed}
        new_jobs = (job for job in jobs if (job.seed, job.schedule) not in finished)
        jobs_in_time = takewhile(lambda _: time.perf_counter() < deadline, new_jobs)
        with closing(self._workers.run(jobs_in_time, seconds)) as finished_jobs:
            for job, result in finished_jobs:
                state.wall_s = time.perf_counter() - self._started
                state.add(job.seed, result)  # Before logging, so that Ctrl-C cannot hide a logged result.
                if isinstance(result, SeedResult):
                    self._log.append(result)
                elif job.schedule is not None:  # The seed alone would not say which run it was.
                    state.job_failures[job.seed] = f"{describe_schedule(job.schedule)}: {result.reason}"
                self._progress(state)
                if state.ends_at(result):
                    break


def keep_failures(state: Sweep, results_folder: Path) -> dict[str, Path]:
    """Return a run folder for the first seed of each failure group. Simulations are repeated to write one."""
    return {
        name: _find_or_record_run(state, group[0], results_folder) for name, group in state.failure_groups().items()
    }


def keep_worst(state: Sweep, results_folder: Path) -> Path | None:
    """Return the folder of the run with the worst verdict, and among those the lowest availability.

    A simulation is repeated into a folder below `results_folder`, unless the user has interrupted the sweep.
    """
    candidates = state.with_verdict("fail") or state.with_verdict("unknown") or state.with_verdict("pass")
    if not candidates or state.is_interrupted:
        return None
    worst = min(candidates, key=lambda result: (result.metrics.get("availability/all", 1.0), result.seed))
    return _find_or_record_run(state, worst, results_folder)


def seed_jobs(experiment: Experiment, options: SweepOptions) -> Iterator[SeedJob]:
    experiment_toml = dump(experiment)
    fixed_keys = fixed_keys_of(experiment)
    return (SeedJob(experiment_toml, seed, options.swarm, fixed_keys) for seed in options.seeds())


def _in_turns(turn_s: float, *sources: Iterator[SeedJob]) -> Iterator[SeedJob]:
    """Yield jobs from one source for `turn_s` seconds, then from the next, and so on until all are exhausted.

    A worker asks for a job whenever it is free, so this divides the workers' time among the sources.
    """
    waiting = deque(sources)
    while waiting:
        source = waiting.popleft()
        turn_end = time.perf_counter() + turn_s
        for job in source:
            yield job
            if time.perf_counter() >= turn_end:
                waiting.append(source)
                break


def _is_failure(result: SeedResult | JobFailure) -> bool:
    """Return whether a seed failed, had a run error, or crashed its worker."""
    return isinstance(result, JobFailure) or result.verdict in ("fail", RUN_ERROR_VERDICT)


def _find_or_record_run(state: Sweep, result: SeedResult, results_folder: Path) -> Path:
    """Return the folder of a seed's run. A simulation has none yet, so it is repeated below `results_folder`."""
    if result.folder:
        return Path(result.folder)
    is_drawn = state.options.swarm and result.schedule is None
    job = SeedJob(dump(state.experiment), result.seed, is_drawn, fixed_keys_of(state.experiment), result.schedule)
    folder = record_seed(job, results_folder).folder
    assert folder is not None, "a recorded run has a folder"
    return folder


# The JSON document.


def as_document(state: Sweep, failure_folders: Mapping[str, Path]) -> SweepDocument:
    """Return the document that `sweep` and `explore` print as JSON. `failure_folders` comes from `keep_failures`."""
    state.experiment.code.activate()  # Load the user's Python files: they define the units of the user's own metrics.
    code = state.exit_code

    runs_by_kind = Counter[str]()
    faults_by_kind = Counter[str]()
    untried_single_faults = state.single_fault_count
    for result in state.results:
        faults_by_kind.update(result.faults)
        if state.options.swarm:
            runs_by_kind[_kind_of_run(result)] += 1
        if result.schedule:
            untried_single_faults -= 1

    seeds_per_s = simulated_s_per_s = None
    if state.wall_s:
        seeds_per_s = (len(state.results) - state.resumed_count) / state.wall_s
        simulated_s_per_s = state.simulated_s / state.wall_s

    return {
        "schema": SCHEMA_VERSION,
        "experiment": state.experiment.name,
        "system": _system_text(state),
        "runtime": subject_of(state.experiment).default_runtime,
        "expected": state.experiment.expect.verdict,
        "as_expected": code == ExitCode.PASSED,
        "exit_code": int(code),
        "is_interrupted": state.is_interrupted,
        "first_seed": state.options.first_seed,
        "swarm": state.options.swarm,
        "choices": state.experiment.swarm | {key: list(values) for key, values in state.offers.items()},
        "seeds": len(state.results) + len(state.job_failures),
        "runs": dict(runs_by_kind),
        "untried_single_faults": untried_single_faults,
        "notes": state.notes,
        "earlier": state.resumed_count,
        "passed": len(state.with_verdict("pass")),
        "failed": len(state.with_verdict("fail")),
        "rate_below": state.rate_bound(),
        "rate_between": state.rate_interval(),
        "unknown_reasons": state.unknown_reasons(),
        "groups": [_failure_group(name, group, failure_folders) for name, group in state.failure_groups().items()],
        "unknown": _groups_by_cause(state.with_verdict("unknown")),
        "broken": _groups_by_cause(state.with_verdict(RUN_ERROR_VERDICT)),
        "died": {str(seed): why for seed, why in sorted(state.job_failures.items())},
        "faults": dict(faults_by_kind.most_common()),
        "leader_changes": sum(result.leader_changes for result in state.results),
        "never_occurred": state.never_occurred(),
        "not_tolerated": _not_tolerated(state),
        "ordered_links": bool(state.experiment.network.ordered) and not _is_chosen("network.ordered", state),
        "metrics": {} if state.options.swarm else _metric_quantiles(state.results),
        "is_closed_loop": state.experiment.is_closed_loop,
        "client_kind": state.experiment.client_kind,
        "highlight": [*(one.metric for one in state.experiment.expect.thresholds), *state.experiment.shown_metrics],
        "wall_s": state.wall_s,
        "seeds_per_s": seeds_per_s,
        "simulated_s_per_s": simulated_s_per_s,
    }


def _system_text(state: Sweep) -> str:
    """Name the system, without its number of nodes if the seeds choose that."""
    system = state.experiment.system
    if _is_chosen("system.nodes", state):
        return system_with_options(system.subject, system.broken_variant, system.shown_options())
    return system.text()


def _is_chosen(key: str, state: Sweep) -> bool:
    """Return whether each seed chooses its own value of this key."""
    return state.options.swarm and key in (*state.experiment.swarm, *state.offers)


def _not_tolerated(state: Sweep) -> list[str]:
    subject = subject_of(state.experiment)
    if not state.options.swarm or subject.default_runtime != "simulation":
        return []  # Only a simulated swarm chooses its faults by what the pattern claims to tolerate.
    return [name for name in get_args(Tolerated) if name not in subject.tolerates]


def _kind_of_run(result: SeedResult) -> str:
    if result.schedule is not None:
        return "a single fault" if result.schedule else "no fault"
    return result.chosen_faults or "random faults"


def _failure_group(violates: str, group: list[SeedResult], folders: Mapping[str, Path]) -> FailureGroup:
    failures: FailureGroup = {**_seed_group(group), "violates": violates, "details": group[0].details, "file": ""}
    if folder := folders.get(violates):
        name = REPRODUCTION_FILE if (folder / REPRODUCTION_FILE).exists() else EXPERIMENT_FILE
        failures["run"] = str(folder)
        failures["file"] = str(folder / name)
    return failures


def _seed_group(group: list[SeedResult]) -> SeedGroup:
    first = group[0]
    seeds = [result.seed for result in group]
    fault = "" if first.schedule is None else describe_schedule(first.schedule)
    return {"count": len(group), "why": first.why, "seeds": seeds, "fault": fault, "run": first.folder}


def _groups_by_cause(results: list[SeedResult]) -> list[SeedGroup]:
    """Group results by cause, the largest group first. Suspected bugs stay apart, so that no other seed hides them."""
    grouped: dict[tuple[str, bool], list[SeedResult]] = {}
    for result in results:
        grouped.setdefault((result.cause, result.is_suspected), []).append(result)
    return sorted(map(_seed_group, grouped.values()), key=lambda group: -group["count"])


def _metric_quantiles(results: list[SeedResult]) -> dict[str, Any]:
    """Return the unit and quantiles of each value over the seeds, in the order in which reports list metrics."""
    keys = dict.fromkeys(name for result in results for name in result.metrics)
    metric_of = {name: MetricKey.parse(name).metric for name in keys}
    names = sorted(metric_of, key=lambda name: position_in_reports(metric_of[name]))
    return {name: {"unit": load(metric_of[name]).unit, **_distribution(name, results)} for name in names}


def _distribution(name: str, results: list[SeedResult]) -> dict[str, Any]:
    """Return the quantiles of one metric over the seeds.

    Some seeds may have only a lower bound, and `at_least` then lists the quantiles whose true value may be higher. If
    seeds have upper bounds, `upper_bounds` gives the quantiles of these bounds.
    """
    values, highest_possible, upper_bounds = [], [], []
    for result in results:
        if name not in result.metrics:
            continue
        value = result.metrics[name]
        values.append(value)
        highest_possible.append(math.inf if name in result.lower_bounds else value)
        if name in result.upper_bounds:
            upper_bounds.append(result.upper_bounds[name])

    measured, at_most = _quantiles(values), _quantiles(highest_possible)
    distribution: dict[str, Any] = {"seeds": len(values), **measured}
    lower_bounds = [quantile for quantile in QUANTILES if measured[quantile] < at_most[quantile]]
    if lower_bounds:
        distribution["at_least"] = lower_bounds
    if upper_bounds:
        distribution["upper_bounds"] = _quantiles(upper_bounds)
    return distribution


def _quantiles(values: Iterable[float]) -> dict[str, float]:
    """Return the quantiles by nearest rank, so that each is the value of an actual seed."""
    ordered = sorted(values)
    quantiles = {}
    for name, share in QUANTILES.items():
        rank = math.ceil(share * len(ordered) - 1e-9)  # A rounding error must not push a whole rank up.
        quantiles[name] = ordered[max(0, rank - 1)]
    return quantiles
