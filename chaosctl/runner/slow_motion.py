"""Runs a plan on real processes slowly enough for this machine. `chaosctl run` does this by default.

A busy machine can keep a node from the CPU for longer than a heartbeat, which looks like a failure of that node. With a
slowdown of 4, all timers of the runner and the nodes take four times as long, so such a stall no longer matters.
`runtimes/cpu_probe.py` measures the machine.
"""

from collections.abc import Callable
from pathlib import Path

from chaosctl.errors import ExitCode, require_linux
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import Watcher, run_on_processes
from chaosctl.runtimes.cpu_probe import MANY_NODES, MAX_AUTO_SLOWDOWN, choose_slowdown
from chaosctl.verdict.machine import slowdown_needed


def run_slow_enough(
    plan: Plan, results_folder: Path, watch: Watcher | None = None, notify: Callable[[str], object] = lambda _line: None
) -> RunResult:
    """Run a plan on real processes, in slow motion if this machine's delays would change the outcome.

    If the machine becomes busy later and the verdict is therefore unknown, repeat the run once, more slowly. `notify`
    receives notices for the user.
    """
    require_linux()
    if not plan.can_run_slower:
        return run_on_processes(plan, results_folder, watch)

    node_count = len(plan.nodes)
    slowdown = choose_slowdown(plan.max_harmless_stall.seconds, plan.latency_s, node_count)
    if slowdown > 1:
        why = "This machine is busy" if node_count <= MANY_NODES else f"{node_count} nodes share this machine"
        notify(f"{why}: running {slowdown:g} times slower.")
    first_run = run_on_processes(plan, results_folder, watch, slowdown)
    if first_run.exit_code != ExitCode.UNKNOWN:
        return first_run

    needed_slowdown = min(MAX_AUTO_SLOWDOWN, slowdown_needed(first_run.recording))
    if needed_slowdown <= slowdown:
        return first_run
    notify(f"This machine became busy during the run: repeating it {needed_slowdown:g} times slower.")
    second_run = run_on_processes(plan, results_folder, watch, needed_slowdown)

    # A check is "suspected" if it found what may be a bug, but could not prove it. Real processes never run the same
    # way twice, so a second run that passes may simply have missed that bug. We keep the first verdict, unknown.
    if first_run.verdict.has_suspected_check and second_run.verdict.verdict == "pass":
        notify("The repetition passed, but it cannot clear what a check found in the first run.")
        return first_run
    return second_run
