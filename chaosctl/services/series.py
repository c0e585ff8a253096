"""The runs of `chaosctl run --time`: first the file as it is, and then runs with drawn steps until the time is used.

One long run would find less than this *series* of short ones. Checks judge a run only at its end, and each fault adds
indeterminate operations, which can explain away a wrong answer. So each run starts on a fresh cluster.

A drawn run is the user's file, loaded again with other faults, because defaults such as the checks depend on those.
Its steps come from `experiment/drawn_steps.py`. A `Sweep` counts the verdicts, and decides the exit code.
"""

import shutil
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from chaosctl.analysis.history.event_types.runner import NotTried, StepEnded
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.folder import REPRODUCTION_FILE, point_latest_at, write_text
from chaosctl.analysis.verdict.result import in_report_order
from chaosctl.experiment.fault_table import FaultTable
from chaosctl.experiment.load import DRAWN_FAULTS
from chaosctl.experiment.model import GENERATED, Threshold
from chaosctl.experiment.toml.dump import as_written, dump
from chaosctl.experiment.values import duration_text, toml_text
from chaosctl.node.seeds import random_stream
from chaosctl.reports.timeline.steps import ineffective_faults
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan
from chaosctl.runner.planning import RANDOM_SEED_BITS
from chaosctl.runner.result import RunResult
from chaosctl.search.seed_job import SeedResult
from chaosctl.search.sweep import Sweep, SweepOptions
from chaosctl.services.deployment.steps import TIME_IS_USED
from chaosctl.services.experiment.default_plan import default_plan
from chaosctl.services.experiment.defaults import tests_election
from chaosctl.services.experiment.drawn_steps import draw_steps
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.services.experiment.step import steps_of
from chaosctl.services.experiment.timetable import GAP_S
from chaosctl.support.errors import BadInput, ExitCode
from chaosctl.support.text import shell_argument
from chaosctl.support.units import NS_PER_S

RUN_S = 120.0
"""For how long a drawn run begins new steps, by the clock."""

MIN_RUN_S = 5.0
"""Less time is not worth the start of a cluster."""


@dataclass
class Series:
    """The runs so far. Ask for the `next_plan`, run it, and `add` the result, until there is no next one."""

    first_plan: Plan
    time_s: float
    now_s: Callable[[], float] = time.monotonic
    sweep: Sweep = field(init=False)
    step_counts: Counter[str] = field(default_factory=Counter)
    """How many drawn steps had an effect, by their kinds of fault, such as "partition + crash"."""
    _left_out: dict[str, str] = field(default_factory=dict)
    _tried: set[str] = field(default_factory=set)
    _started_s: float = field(init=False)
    _run_started_s: float = 0.0
    _has_repeated_first: bool = False
    _overhead_s: float = 0.0
    """What the last run took besides the time for its steps: to start, to finish its last step, and to be judged."""

    def __post_init__(self) -> None:
        self.sweep = Sweep(self.first_plan.experiment, SweepOptions(count=None, seconds=self.time_s, until_fail=True))
        self._started_s = self.now_s()

    @property
    def used_s(self) -> float:
        return self.now_s() - self._started_s

    @property
    def not_tried(self) -> dict[str, str]:
        """The reason for each name or kind of fault that a drawn run has left out, and no other one has tried."""
        return {name: why for name, why in self._left_out.items() if name not in self._tried}

    def next_plan(self) -> Plan | None:
        """Return the next run, or None after a failure, after Ctrl-C, or if the time is used. Raises BadInput."""
        self._run_started_s = self.now_s()
        if not self.sweep.results:
            return self.first_plan
        limit_s = min(RUN_S, (self.time_s - self.used_s - self._overhead_s) // 1)
        if self.sweep.has_failed or self.sweep.is_interrupted or limit_s < min(MIN_RUN_S, RUN_S):
            return None
        seed = random_stream(self.first_plan.seed, f"run {len(self.sweep.results)}").getrandbits(RANDOM_SEED_BITS)
        return drawn_plan(self.first_plan, seed, limit_s)

    def add(self, run: RunResult) -> SeedResult:
        """Count a run. Save its reproduction if it has failed. Of the drawn runs that pass, only the newest stays."""
        earlier_passes = [each for each in self.sweep.results[1:] if each.verdict == "pass"]
        result = SeedResult.of_run(run.plan.seed, run)
        result.wall_s = self.now_s() - self._run_started_s
        if not self.sweep.results and run.plan.with_override:  # The run may have added a setting that all need.
            self.first_plan = run.plan
        if self._must_repeat_first(run, result):
            self._has_repeated_first = True
            self.first_plan = replace(run.plan.again(), with_override=self.first_plan.with_override)
            return result
        if run.interrupted:
            self.sweep.is_interrupted = True
        self.sweep.add(result.seed, result)

        load_s = run.recording.info.load_end_ns / NS_PER_S
        self._overhead_s = result.wall_s - min(load_s, _experiment_of(run.plan).generated.time_limit or load_s)
        if self.sweep.results[1:]:
            self._count_steps(run)
        if result.verdict == "fail":
            with suppress(BadInput):  # The user may have edited the file meanwhile, which must not hide the failure.
                self._save_reproduction(run)
        if earlier_passes and result.verdict == "pass":
            shutil.rmtree(earlier_passes[-1].folder, ignore_errors=True)
        return result

    def finish(self) -> Path:
        """Return the folder of the run that explains the exit code.

        If that run is unknown, no drawn pass stays, because it would hide it from `chaosctl report` and the index.
        """
        results = self.sweep.results
        last = results[-1]
        if self.sweep.exit_code != ExitCode.UNKNOWN:
            as_expected = [result for result in results if result.as_expected]
            return Path((as_expected[-1] if self.sweep.exit_code == ExitCode.PASSED else last).folder)
        unknown = max(reversed(results), key=lambda result: (result.is_suspected, result.verdict != "pass"))
        if last is not unknown:
            for result in results[1:]:
                if result.verdict == "pass":
                    shutil.rmtree(result.folder, ignore_errors=True)
            point_latest_at(Path(unknown.folder))
        return Path(unknown.folder)

    def _must_repeat_first(self, run: RunResult, result: SeedResult) -> bool:
        """Return whether a busy machine has spoilt the first run. No drawn run makes up for its steps."""
        is_spoilt = result.verdict == "unknown" and bool(run.verdict.disturbance) and not result.is_suspected
        is_first_try = not (self.sweep.results or self._has_repeated_first or run.interrupted)
        return is_spoilt and is_first_try and self.used_s + result.wall_s <= self.time_s

    def _count_steps(self, run: RunResult) -> None:
        steps = steps_of(run.plan.experiment.faults)
        names = {fault.name for step in steps for fault in step.faults}
        skipped = {event.fault: event.why for event in events_of(run.recording, NotTried) if event.why != TIME_IS_USED}
        self._left_out |= {_without_number(name) if name in names else name: why for name, why in skipped.items()}
        untested = skipped | ineffective_faults(run.recording)
        for number in {event.number for event in events_of(run.recording, StepEnded)}:
            faults = [fault for fault in steps[number - 1].faults if fault.name not in untested]
            self._tried |= {word for fault in faults for word in (fault.kind, _without_number(fault.name or ""))}
            if faults:
                self.step_counts[" + ".join(fault.kind for fault in faults)] += 1

    def _save_reproduction(self, run: RunResult) -> None:
        """Save the steps up to the blamed one, because the damage may need those before it too.

        The user's own faults and thresholds get none, because the file reproduces their failure as it is.
        """
        assert run.folder is not None, "a run on processes has a folder"
        experiment = run.plan.experiment
        has_failed_check = any(check.result == "fail" for check in run.verdict.checks.values())
        if self.sweep.results[1:] or (run.plan.subject.has_default_plan and has_failed_check):
            steps = steps_of(experiment.faults)[: _blamed_step(run)]
            plan = _with_faults(self.first_plan, [fault for step in steps for fault in step.faults], run.plan.seed)
            write_text(run.folder / REPRODUCTION_FILE, dump(plan.experiment))


def require_drawn_steps(plan: Plan, name: str) -> None:
    """Raise BadInput unless steps can be drawn for the experiment that the user calls `name`."""
    experiment = plan.experiment
    file = shell_argument(name)
    if not isinstance(experiment, ServiceExperiment):
        problem = f"draws faults only for services. For this system, use: chaosctl sweep --swarm --time 10m {file}"
    elif "faults" not in type(experiment).model_fields:
        problem = f"cannot add faults to trials. To search for more, use: chaosctl explore {file}"
    elif any(service.endpoints for service in experiment.system.services.values()):
        problem = "chaosctl can inject faults only into programs that it starts. Replace `endpoints` with `start`."
    elif experiment.workload.script:
        problem = "needs a load that goes on, but clients send only the `script`. Remove workload.script."
    else:
        drawn_plan(plan, plan.seed, RUN_S)  # What keeps it from loading must not show only after the first run.
        return
    raise BadInput(f"{name}: --time: {problem}")


def drawn_plan(plan: Plan, seed: int, limit_s: float) -> Plan:
    """Return a run of the same file that begins drawn steps for `limit_s`, by the clock. Raises BadInput.

    Nobody knows how long the recoveries will take, so it has the steps that would fit if they took no time.
    """
    experiment = _experiment_of(_with_faults(plan, [], seed))  # The file's own faults may have chosen the network.
    elects = tests_election(experiment, catalogue())
    stretch = 1.0
    if plan.subject.has_default_plan:  # A long `duration` stretches that plan, for a system with a slow failover.
        plain_s = default_plan(experiment.model_copy(update={"duration": None}), elects=elects).duration_s
        stretch = max(1.0, plan.experiment.duration / plain_s)
    faults = draw_steps(experiment, seed, limit_s, elects=elects, stretch=stretch)
    if not faults:
        raise BadInput(f"{experiment.name}: --time: the file's promises and `leave_out` allow no fault.")
    return _with_faults(plan, faults, seed, f"{GENERATED}.time_limit={toml_text(duration_text(limit_s))}")


def is_promise(threshold: Threshold) -> bool:
    """Return whether a threshold applies to drawn runs. It does if it says that two nodes never lead at once.

    Any other one describes the faults of the file, so a correct system may miss it with more or longer ones.
    """
    return threshold.metric == "dual-leader-time" and threshold.max == 0 and threshold.side is None


def _with_faults(plan: Plan, faults: Sequence[FaultTable], seed: int, *settings: str) -> Plan:
    """Load the file of a plan with these steps in place of its own."""
    assert plan.with_override is not None, "the plan comes from a file"
    ends_s = [fault.at.high + length.high for fault in faults if fault.at and (length := fault.length())]
    duration_s = max(round(max(ends_s, default=0) + GAP_S, 3), plan.experiment.workload.stages_s)
    values = {
        "faults": [as_written(fault) for fault in faults],
        "stepwise": True,
        "duration": duration_text(duration_s),
        "seed": seed,
    }
    if thresholds := plan.experiment.expect.thresholds:
        values["expect.thresholds"] = [as_written(each) for each in thresholds if is_promise(each)]
    overrides = [f"{key}={toml_text(value)}" for key, value in values.items()]
    origin = plan.origin and plan.origin.with_option("--time")  # So that a pass of the file alone hides no failure.
    return replace(plan.with_override(DRAWN_FAULTS, *overrides, *settings), seed=seed, origin=origin)


def _blamed_step(run: RunResult) -> int | None:
    """Return the number of the step that the report blames, or else of the last one that ran; None if none did."""
    failed = {name: check for name, check in run.verdict.checks.items() if check.result == "fail"}
    shown = in_report_order(failed, run.plan.experiment.expect.violates)[:1]
    occurrences = {occurrence for name in shown for each in failed[name].evidence for occurrence in each.faults}
    starts_ns = [row.time for row in run.recording.faults if row.phase == "applied" and row.occurrence in occurrences]
    step_ends = events_of(run.recording, StepEnded)
    if not starts_ns:
        return step_ends[-1].number if step_ends and run.recording.complete else None
    return next((event.number for event in step_ends if event.time >= max(starts_ns)), None)


def _without_number(name: str) -> str:
    """Return the name of a drawn fault without the number of its step."""
    return name.rpartition("-")[0]


def _experiment_of(plan: Plan) -> ServiceExperiment:
    assert isinstance(plan.experiment, ServiceExperiment), "`require_drawn_steps` has rejected all others"
    return plan.experiment
