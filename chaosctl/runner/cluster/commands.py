"""Runs the user's programs for `command` faults, and records each run of one.

Such a fault has one command that starts it and one that ends it. Each *occurrence*, which is one numbered start of a
fault, gets a child process (`_command_process.py`) for each target. The child runs the start command at once, and the
end command when its stdin closes. Stdin also closes if chaosctl is killed, so the fault is undone even then.
"""

import os
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from chaosctl.faults.control import CommandPair, CommandProgress
from chaosctl.node.messages import RUNNER
from chaosctl.recording.event_types.runner import CommandRan
from chaosctl.runner.cluster.command_job import RETRY_PAUSE_S, CommandJob, CommandReport
from chaosctl.runner.journaling.clock import POLL_NS, RunClock
from chaosctl.runner.journaling.journal import Journal
from chaosctl.support import progress
from chaosctl.support.masking import mask
from chaosctl.support.units import NS_PER_S

CHILD_PROGRAM = (
    "import sys; sys.path[:] = sys.argv[2:]; from chaosctl.runner.cluster._command_process import main; main()"
)
"""Starts the child with the runner's import path. With `python -m`, a module in the user's folder could shadow ours."""

MAX_OVERHEAD_S = 30.0
"""Time that the child process may need in addition to its commands. After that, it counts as stuck."""


class Commands:
    """The child processes of a run's `command` faults."""

    def __init__(self, journal: Journal) -> None:
        self.retry_s = 0.0
        """For how long an end command that fails is tried again."""
        self.left_in_force: list[CommandJob] = []
        """The jobs whose end command has never succeeded."""
        self._journal = journal
        self._clock = RunClock(journal)
        self._occurrences: dict[int, _Occurrence] = {}  # By number, until their children have exited.
        self._has_timer = False

    def begin(
        self, occurrence: int, pairs: list[CommandPair], timeout: float, tell: Callable[[CommandProgress], None]
    ) -> None:
        """Run each `start` in the background, and keep each `end` for later."""
        children: list[_Child] = []
        self._occurrences[occurrence] = _Occurrence(children, tell)
        for pair in pairs:  # One by one, so that we know the earlier children if a later one cannot start.
            child = _Child(CommandJob(pair.node, pair.start, pair.end, timeout, self.retry_s))
            children.append(child)
        self._poll_later()

    def end(self, occurrence: int) -> None:
        """Trigger the end commands without waiting for them."""
        for child in self._occurrences[occurrence].children:
            child.end()

    def are_running(self) -> bool:
        """Return whether a fault has begun whose end command has neither succeeded nor been given up."""
        return bool(self._occurrences)

    def finish(self) -> None:
        """End all faults, and block until their commands are over. This also works in a cancelled task."""
        for number in self._occurrences:
            self.end(number)
        while self._occurrences:
            progress.advance(lambda: "undoing the faults")
            time.sleep(POLL_NS / NS_PER_S)
            self._poll()

    def _poll_later(self) -> None:
        def on_timer() -> None:
            self._has_timer = False
            self._poll()
            self._poll_later()

        if self._occurrences and not self._has_timer:
            self._has_timer = True
            self._clock.call_at(self._clock.now_ns() + POLL_NS, on_timer)

    def _poll(self) -> None:
        for number, occurrence in list(self._occurrences.items()):
            for child in occurrence.children:
                for report in child.new_reports():
                    self._record(number, child.job, report)
                    self._saw_report(occurrence, child.job, report)
            if all(child.has_exited for child in occurrence.children):
                occurrence.tell("over")
                del self._occurrences[number]

    def _saw_report(self, occurrence: "_Occurrence", job: CommandJob, report: CommandReport) -> None:
        if report.is_given_up:
            self.left_in_force.append(job)
            occurrence.tell("given-up")
        elif report.problem:
            occurrence.tell("start-failed" if report.step == "start" else "end-failed")
        elif report.step == "start":
            occurrence.started_count += 1
            if occurrence.started_count == len(occurrence.children):
                occurrence.tell("started")

    def _record(self, occurrence: int, job: CommandJob, report: CommandReport) -> None:
        self._journal.event(
            CommandRan,
            node=job.node or RUNNER,
            occurrence=occurrence,
            step=report.step,
            words=mask(job.start if report.step == "start" else job.end),
            launched_ns=self._as_run_time(report.launched_ns),
            returned_ns=self._as_run_time(report.returned_ns),
            problem=report.problem,
            output=report.output,
            is_given_up=report.is_given_up,
        )

    def _as_run_time(self, monotonic_ns: int) -> int:
        now_ns = self._clock.now_ns()
        return now_ns - round((time.monotonic_ns() - monotonic_ns) / self._journal.runtime.slowdown)


@dataclass
class _Occurrence:
    children: list["_Child"]
    tell: Callable[[CommandProgress], None]
    started_count: int = 0


class _Child:
    """The process that runs the commands of one occurrence for one target."""

    def __init__(self, job: CommandJob) -> None:
        self.job = job
        self.has_exited = False
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-c", CHILD_PROGRAM, msgspec.json.encode(job).decode(), *sys.path],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,  # Ctrl-C must not reach the child, which still has to undo the fault.
        )
        assert self._process.stdin, "the process was started with pipes"
        assert self._process.stdout, "the process was started with pipes"
        self._stdin, self._stdout = self._process.stdin, self._process.stdout
        os.set_blocking(self._stdout.fileno(), False)
        self._unfinished_line = b""
        self._last_report: CommandReport | None = None
        self._heard_at_s = time.monotonic()

    def end(self) -> None:
        if not self._stdin.closed:
            self._stdin.close()
            self._heard_at_s = time.monotonic()

    def new_reports(self) -> list[CommandReport]:
        """Return what it has reported since the last call, without blocking."""
        if self.has_exited:
            return []
        self.has_exited = self._process.poll() is not None  # Before the read, or we could miss its last report.
        *lines, self._unfinished_line = (self._unfinished_line + (self._stdout.read() or b"")).split(b"\n")
        reports = [msgspec.json.decode(line, type=CommandReport) for line in lines]
        if reports:
            self._last_report = reports[-1]
            self._heard_at_s = time.monotonic()
        if self.has_exited:
            self._stdin.close()
            self._stdout.close()
            return [*reports, *self._missing_reports()]
        if self._is_stuck():
            self._process.kill()
        return reports

    def _is_stuck(self) -> bool:
        has_work = self._last_report is None or self._stdin.closed
        return has_work and time.monotonic() - self._heard_at_s > RETRY_PAUSE_S + self.job.timeout_s + MAX_OVERHEAD_S

    def _missing_reports(self) -> list[CommandReport]:
        """Return failures in place of the reports that a killed child has not sent."""
        now_ns = time.monotonic_ns()
        problem = "was lost, because the process that runs it was killed"
        last = self._last_report
        missing = []
        if last is None:
            missing.append(CommandReport("start", now_ns, now_ns, problem))
        has_ended = last is not None and last.step == "end" and (last.is_given_up or not last.problem)
        if self.job.end and not has_ended:
            missing.append(CommandReport("end", now_ns, now_ns, problem, is_given_up=True))
        return missing
