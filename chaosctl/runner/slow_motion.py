"""Runs a plan on real processes slowly enough for this machine. `chaosctl run` does this by default.

A busy machine can keep a node from the CPU for longer than a timeout, which looks like a failure of that node. With a
slowdown of 4, all timers of the runner and the nodes take four times as long, so such a stall no longer matters.
`runtimes/cpu_probe.py` measures the machine.
"""

from collections.abc import Callable
from pathlib import Path

from chaosctl.analysis.verdict.machine import slowdown_needed
from chaosctl.runner.control_run import run_with_control
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import Watcher, run_on_processes
from chaosctl.runner.runtimes.cpu_probe import MANY_NODES, MAX_AUTO_SLOWDOWN, choose_slowdown
from chaosctl.support.errors import ExitCode, NeedsSetting, RunError, require_real_processes


def run_slow_enough(
    plan: Plan,
    results_folder: Path,
    watch: Watcher | None = None,
    notify: Callable[[str], object] = lambda _line: None,
    *,
    needs_metrics: bool = False,
) -> RunResult:
    """Run a plan on real processes, in slow motion if this machine's delays would change the outcome.

    If the machine may have changed the verdict all the same, repeat the run more slowly. With `needs_metrics`, repeat
    it also if only its times and rates are disturbed. `notify` receives notices for the user.
    """
    require_real_processes()
    if not plan.subject.can_run_slower:
        return _run_with_needed_setting(plan, results_folder, watch, notify)

    if (slowdown := slowdown_to_start(plan)) > 1:
        node_count = len(plan.subject.nodes)
        why = "This machine is busy" if node_count <= MANY_NODES else f"{node_count} nodes share this machine"
        notify(f"{why}: running {slowdown:g} times slower.")
    run = run_on_processes(plan, results_folder, watch, slowdown)
    while slowdown := slowdown_to_repeat(run, slowdown, needs_metrics=needs_metrics):
        _, resource = slowdown_needed(run.recording)
        notify(f"The {resource} became busy during the run: repeating it {slowdown:g} times slower.")
        repetition = run_on_processes(plan.again(), results_folder, watch, slowdown)

        # A check is "suspected" if it found what may be a bug, but could not prove it. Real processes never run the
        # same way twice, so a repetition without a finding may simply have missed that bug. We keep the unknown.
        has_finding = repetition.verdict.verdict == "fail" or repetition.verdict.has_suspected_check
        if run.verdict.has_suspected_check and not has_finding and not repetition.interrupted:
            notify("The repetition found nothing, but it cannot clear what a check found before.")
            break
        run = repetition
    return run


def slowdown_to_start(plan: Plan) -> float:
    """Probe the machine, and return the slowdown that a plan needs on it."""
    shortest_timer_s, stall, latency_s, _ = plan.tolerance
    return choose_slowdown(stall.seconds, shortest_timer_s, latency_s, len(plan.subject.nodes))


def slowdown_to_repeat(run: RunResult, slowdown: float, *, needs_metrics: bool) -> float:
    """Return the slowdown at which to repeat a run that had `slowdown`, or 0 if the run stands.

    The verdict already allows for delays, and is unknown where they may have decided it. So a pass stands, unless the
    caller needs undisturbed metrics, or delays may have hidden an expected bug. A proven failure always stands, because
    it may not show again. Each repetition is at least twice as slow, so that there are five at most.
    """
    has_passed = run.verdict.verdict == "pass"
    lacks_answer = needs_metrics if has_passed else run.verdict.verdict != "fail" or run.exit_code == ExitCode.UNKNOWN
    is_in_doubt = (lacks_answer and run.verdict.disturbance) or (has_passed and not run.verdict.as_expected)
    needed, _ = slowdown_needed(run.recording)
    if not (needed and is_in_doubt) or slowdown >= MAX_AUTO_SLOWDOWN or run.interrupted:
        return 0
    return min(MAX_AUTO_SLOWDOWN, max(needed, 2 * slowdown))


def _run_with_needed_setting(
    plan: Plan, results_folder: Path, watch: Watcher | None, notify: Callable[[str], object]
) -> RunResult:
    """Run a plan, and start again if its programs turn out to need a setting that the file leaves open."""
    try:
        return run_with_control(plan, results_folder, watch, notify)
    except NeedsSetting as error:
        if plan.with_override is None:
            raise
        need = error
    notify(f"{need.reason} Starting again with that setting.")
    try:
        return _run_with_needed_setting(plan.with_override(need.override), results_folder, watch, notify)
    except RunError as error:
        raise RunError(f"{error}\nchaosctl had added the setting `{need.override}`, because {need.reason}") from error
