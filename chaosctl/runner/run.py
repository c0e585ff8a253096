"""A whole run: prepare, start, workload and faults, recover, final reads, measure, decide, write.

On real processes:

    run_on_processes       one run, at the speed that the caller gives
    run_slow_enough        chooses the speed, and repeats the run more slowly if a busy machine left it unknown

In simulation:

    run_in_simulation      one run with all metrics, in a folder or in memory
    simulate_to_verdict    the same, repeated with more time if that can decide a suspected finding
    judge_in_simulation    one run in memory, for searches that need no metrics

In all five, `conduct` takes the run through its phases. An `Ending` records how far the run got. It is filled in place,
so that it can be saved even after an error or an interrupt.

A finding is *suspected* if it may be a bug but the run cannot prove it, such as replicas that still differ when a short
run ends. Its verdict is unknown (see `verdict/liveness.py`).
"""

import gc
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import msgspec
import trio

from chaosctl import progress
from chaosctl.errors import ExitCode, require_linux
from chaosctl.history.measurements import RunMetrics
from chaosctl.history.recorder import Recorder
from chaosctl.history.recording import Recording
from chaosctl.metrics import measure_all
from chaosctl.runner.conductor import Conductor
from chaosctl.runner.hosting import collect_previous_run, host_in_simulation, host_on_processes
from chaosctl.runner.machine import check_machine
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run_folder import Ending, RunFolder
from chaosctl.runner.trials import Search, Trials
from chaosctl.runtimes.delays import MANY_NODES, MAX_AUTO_SLOWDOWN, choose_slowdown
from chaosctl.verdict.decide import RunVerdict, judge
from chaosctl.verdict.liveness import time_needed_s
from chaosctl.verdict.machine import slowdown_needed

MAX_EXTENSIONS = 3
"""How often a suspected run is extended. A system that is still recovering may need more than one extension."""

LONG_RUN_NS = 60_000_000_000
"""After a shorter simulation, a full garbage collection is not worth its time."""

Watcher = Callable[[Conductor], Awaitable[None]]
"""Displays a run while it is in progress, and is cancelled at its end."""


class SavedRun(msgspec.Struct, frozen=True):
    """Where a run was written, and how it ended."""

    folder: Path
    exit_code: ExitCode
    interrupted: bool


class RunResult(msgspec.Struct, frozen=True):
    """The recording, metrics and verdict of a run."""

    folder: Path | None
    """None for a run in memory."""
    plan: Plan
    recording: Recording
    metrics: RunMetrics
    verdict: RunVerdict
    interrupted: bool = False

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.INTERRUPTED if self.interrupted else ExitCode(self.verdict.exit_code)

    def without_rows(self) -> SavedRun:
        """Return what a command keeps. Reports read the folder, so the rows would be in memory twice."""
        assert self.folder is not None, "a recorded run has a folder"
        return SavedRun(self.folder, self.exit_code, self.interrupted)


def run_on_processes(
    plan: Plan, results: Path, watch: Watcher | None = None, slowdown: float = 1.0, search: Search = Trials.run_file
) -> RunResult:
    """Run a plan on real processes, and write it to a new folder below `results`.

    One second of run time takes `slowdown` real seconds. Raises Missing if this machine lacks a program or a
    permission, and RunError if the run cannot finish. `search` chooses the trials, if the plan has trials.
    """
    plan.experiment.code.activate()
    check_machine(plan)
    folder = RunFolder(plan, results, "processes", slowdown)
    recorder = Recorder.to_folder(folder.path)
    ending = Ending()
    with folder.saving_on_error(recorder, ending):
        host_on_processes(partial(conduct, watch=watch, search=search), plan, folder, recorder, ending, slowdown)
        return _conclude(plan, folder, recorder, ending)


def run_slow_enough(
    plan: Plan, results: Path, watch: Watcher | None = None, notify: Callable[[str], object] = lambda _line: None
) -> RunResult:
    """Run a plan on real processes, in slow motion if this machine's delays would change the outcome.

    If the machine becomes busy later and the verdict is therefore unknown, repeat the run once, more slowly. `notify`
    receives notices for the user.
    """
    require_linux()
    if not plan.can_run_slower:
        return run_on_processes(plan, results, watch)
    nodes = len(plan.nodes)
    slowdown = choose_slowdown(plan.shortest_delay.seconds, plan.latency, nodes)
    if slowdown > 1:
        why = "This machine is busy" if nodes <= MANY_NODES else f"{nodes} nodes share this machine"
        notify(f"{why}: running {slowdown:g} times slower.")

    first = run_on_processes(plan, results, watch, slowdown)
    if first.exit_code != ExitCode.UNKNOWN:
        return first
    needed = min(MAX_AUTO_SLOWDOWN, slowdown_needed(first.recording))
    if needed <= slowdown:
        return first

    notify(f"This machine became busy during the run: repeating it {needed:g} times slower.")
    repeated = run_on_processes(plan, results, watch, needed)
    if first.verdict.has_suspected_check and repeated.verdict.verdict == "pass":
        notify("The repetition passed, but it cannot clear what a check found in the first run.")
        return first
    return repeated


def run_in_simulation(
    plan: Plan, results: Path | None, *, messages_wanted: bool = True, recorder: Recorder | None = None
) -> RunResult:
    """Simulate a plan, and write it to a new folder below `results`.

    If `results` is None, the run stays in memory, and the caller may supply the `recorder`.
    """
    ending = Ending()
    if results is None:
        collect_previous_run()
        recorder = recorder or Recorder.in_memory(messages_wanted=messages_wanted)
        host_in_simulation(conduct, plan, recorder, ending)
        return _conclude(plan, None, recorder, ending)
    folder = RunFolder(plan, results, "simulation")
    recorder = Recorder.to_folder(folder.path, messages_wanted=messages_wanted)
    with folder.saving_on_error(recorder, ending):
        with progress.step("Simulating"):
            host_in_simulation(conduct, plan, recorder, ending, is_interruptible=True)
        if ending.end_ns >= LONG_RUN_NS:
            gc.collect()  # The nodes are in reference cycles, and the checks need their memory.
        return _conclude(plan, folder, recorder, ending)


def simulate_to_verdict(plan: Plan, results: Path | None, *, messages_wanted: bool = True) -> RunResult:
    """Simulate a plan. If it ends too early for a suspected finding, clear or confirm that in a longer run.

    The seed makes it the same run. The metrics are those of the first one, so that they compare with other seeds.
    """
    first = last = run_in_simulation(plan, results, messages_wanted=messages_wanted)
    for _ in range(MAX_EXTENSIONS):
        if longer := extended(last.plan, last.verdict):
            last = run_in_simulation(longer, results, messages_wanted=messages_wanted)
    return msgspec.structs.replace(last, metrics=first.metrics)


def judge_in_simulation(
    plan: Plan, *, messages_wanted: bool, report_points: bool = False
) -> tuple[Recording, RunVerdict]:
    """Simulate a plan in memory, and skip the metrics unless a threshold needs them. Searches use this fast path.

    With `report_points`, nodes emit `point_reached` at every named point.
    """
    collect_previous_run()
    recorder = Recorder.in_memory(messages_wanted=messages_wanted)
    ending = Ending()
    host_in_simulation(conduct, plan, recorder, ending, report_points=report_points)
    recording = _recording(plan, recorder, ending, is_simulated=True)
    expect = plan.experiment.expect
    metrics = measure_all(recording, plan.experiment.own_metrics) if expect.thresholds else RunMetrics()
    return recording, judge(recording, expect, plan.check_names, metrics)


async def conduct(conductor: Conductor, watch: Watcher | None = None, search: Search = Trials.run_file) -> None:
    """Take a run through its phases."""
    async with trio.open_nursery() as nursery:
        if watch is not None:
            nursery.start_soon(watch, conductor)
        with closing(conductor):
            await conductor.start()
            await conductor.run_load_and_faults(search)
            await conductor.run_grace_period()
            await conductor.wait_for_reads()
            await conductor.send_final_reads()
            await conductor.wait_for_writes()  # Last, because a write could hide lost data from the final reads.
        nursery.cancel_scope.cancel()


def extended(plan: Plan, verdict: RunVerdict) -> Plan | None:
    """Return the plan with enough time to decide its suspected findings, or None if more time would not help."""
    more_time = time_needed_s(verdict.checks.values())
    if not (verdict.is_suspected and more_time):
        return None
    experiment = plan.experiment.model_copy(update={key: float(seconds) for key, seconds in more_time.items()})
    return make_plan(experiment, plan.seed, plan.pattern, lambda _name: type(plan.workload))  # Workloads have state.


def _conclude(plan: Plan, folder: RunFolder | None, recorder: Recorder, ending: Ending) -> RunResult:
    """Measure, decide and write."""
    if folder is not None:
        folder.write_ending(ending)
    recorder.close()
    recording = _recording(plan, recorder, ending, is_simulated=folder is None or folder.is_simulated)
    metrics = measure_all(recording, plan.experiment.own_metrics)
    verdict = judge(recording, plan.experiment.expect, plan.check_names, metrics)
    if folder is not None:
        folder.write_findings(metrics, verdict)
    return RunResult(folder.path if folder else None, plan, recording, metrics, verdict, ending.interrupted)


def _recording(plan: Plan, recorder: Recorder, ending: Ending, *, is_simulated: bool) -> Recording:
    recording = recorder.recording(plan.run_info(ending.load_end_ns, ending.end_ns, is_simulated=is_simulated))
    recording.complete = ending.complete
    return recording
