"""Runs a plan on real processes, while stderr shows its progress or the logs of its nodes."""

import sys
from functools import partial
from pathlib import Path

import trio
from msgspec.structs import replace

from chaosctl.cli.output import print_notice
from chaosctl.cli.progress import ProgressLine, showing_progress
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.terminal.live import watch
from chaosctl.runner.conductor import Conductor
from chaosctl.runner.plan import Plan
from chaosctl.runner.real_time import run_on_processes
from chaosctl.runner.result import RunResult, SavedRun
from chaosctl.runner.slow_motion import run_slow_enough
from chaosctl.support import progress
from chaosctl.support.text import escape_controls

POLL_INTERVAL_S = 0.1

LONG_WAIT_S = 10
"""Without a terminal, a wait is explained after this time, and again at this interval."""

MAX_READ_BYTES = 1 << 16
"""Per node and poll, so that a noisy node cannot hold up the run."""


def run_watched(plan: Plan, results: Path, *, verbose: bool, quiet: bool, slowdown: float | None) -> RunResult:
    """Run a plan on real processes. `running.run_one` describes the options."""
    watcher = partial(show_run, verbose=verbose, quiet=quiet)
    if slowdown is not None:
        return run_on_processes(plan, results, watcher, slowdown)
    return run_slow_enough(plan, results, watcher, notify=print_notice)


@showing_progress()
def with_control(run: RunResult, *, verbose: bool, quiet: bool) -> SavedRun:
    """Find out whether the failure of a service's plan needs its fault. Ctrl-C ends that, and keeps the verdict."""
    if run.verdict.verdict is not Verdict.FAIL:
        return run.saved()
    from chaosctl.search.repeats.step_control import with_step_control  # noqa: PLC0415 - only a failure needs it.

    watcher = partial(show_run, verbose=verbose, quiet=quiet)
    with progress.headed_by(f"FAIL  {escape_controls(run.plan.experiment.name)}  (Ctrl-C keeps this verdict)"):
        try:
            is_interrupted = with_step_control(run, watcher, print_notice).interrupted
        except KeyboardInterrupt:
            is_interrupted = True
    return replace(run.saved(), interrupted=is_interrupted)


async def show_run(conductor: Conductor, *, verbose: bool, quiet: bool) -> None:
    """Show the progress of a run on stderr, or with `verbose` the logs of its nodes, until cancelled."""
    async with trio.open_nursery() as nursery:
        if verbose:
            nursery.start_soon(_follow_logs, conductor)
        elif sys.stderr.isatty():
            nursery.start_soon(watch, conductor)
        if not (sys.stderr.isatty() or quiet):
            await _log_activity(conductor)


async def _log_activity(conductor: Conductor) -> None:
    """Print a line for each step of a plan, and say what the run is doing whenever it has been silent for long."""
    name, activity = conductor.plan.experiment.name, conductor.journal.activity
    line = ProgressLine()
    activity.on_step = lambda step: line.say(f"{name}: {step}")
    with progress.reported_to(activity.show_work):
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            is_long_wait = activity.waited_s >= LONG_WAIT_S
            interval_s = LONG_WAIT_S if is_long_wait else None  # None means the line's default interval.
            line.show_or_log(f"{name}: {activity.text()}", interval_s)


async def _follow_logs(conductor: Conductor) -> None:
    """Copy the stderr.log of every node to our stderr, like `tail -f`. When cancelled, poll one last time."""
    logs = []
    for node in conductor.plan.subject.nodes:
        path = conductor.members.data_directory(node).parent / "stderr.log"
        logs.append(_FollowedLog(node, path))

    try:
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            for log in logs:
                log.print_new_lines()
    finally:
        for log in logs:
            log.print_new_lines()


class _FollowedLog:
    """One node's log file, and the offset up to which it has been printed."""

    def __init__(self, node: str, path: Path) -> None:
        self._node = node
        self._path = path
        self._offset = 0

    def print_new_lines(self) -> None:
        """Print the complete lines that are new. A line longer than MAX_READ_BYTES is printed in pieces."""
        try:
            with self._path.open("rb") as log:
                log.seek(self._offset)
                chunk = log.read(MAX_READ_BYTES)
        except FileNotFoundError:  # The node has not started yet.
            return

        # The node may be in the middle of a line. We stop after the last newline, and read the rest again next time.
        end = chunk.rfind(b"\n") + 1
        if end == 0 and len(chunk) == MAX_READ_BYTES:
            # One line fills the whole chunk. If we waited for its newline, we would read the same chunk for ever.
            end = len(chunk)
        self._offset += end
        for line in chunk[:end].decode("utf-8", "replace").splitlines():
            print(f"{self._node}:", escape_controls(line, keep="\t"), file=sys.stderr)
