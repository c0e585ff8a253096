"""Runs the user's programs for `command` faults.

Each occurrence gets a child process (`_command_process.py`), which undoes the fault even if chaosctl is killed.
"""

import json
import subprocess
import sys
from typing import NamedTuple

from chaosctl.history.event_types.runner import CommandFailed
from chaosctl.runner.journal import Journal

PROGRAM = "import sys; sys.path[:] = sys.argv[2:]; from chaosctl.runner._command_process import main; main()"
"""Uses the runner's import path. With `-m`, a module in the user's folder could shadow one of ours."""

MAX_OVERHEAD_S = 5.0
"""Time that the child process may need in addition to its two commands."""


class Commands:
    """The child processes of a run's `command` faults, by occurrence."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._running: dict[int, _Process] = {}

    def begin(self, occurrence: int, start: list[str], end: list[str], timeout: float) -> None:
        """Run `start` in the background and keep `end` for later. Each may take `timeout` seconds."""
        argv = [sys.executable, "-P", "-c", PROGRAM, json.dumps([start, end, timeout]), *sys.path]
        process = subprocess.Popen(
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,  # Ctrl-C must not reach the child, which still has to undo the fault.
        )
        self._running[occurrence] = _Process(process, 2 * timeout + MAX_OVERHEAD_S)

    def end(self, occurrence: int) -> None:
        """Trigger the end command without waiting for it."""
        process = self._running[occurrence].popen
        assert process.stdin is not None, "the process was started with pipes"
        process.stdin.close()

    def are_ending(self) -> bool:
        """Return whether an end command is still running."""
        return any(process.is_ending for process in self._running.values())

    def finish(self) -> None:
        """Wait for all commands, and record each failure as a problem of the run."""
        for process, timeout_s in self._running.values():
            assert process.stdout is not None, "the process was started with pipes"
            try:
                process.wait(timeout_s)
                failures = process.stdout.read().decode(errors="replace")
            except subprocess.TimeoutExpired:
                process.kill()
                failures = "a command of a fault does not end"
            process.stdout.close()
            for why in failures.splitlines():
                self._journal.event(CommandFailed, why=why)
        self._running.clear()


class _Process(NamedTuple):
    """The child process of one occurrence, and how long to wait for it at the end of the run."""

    popen: subprocess.Popen[bytes]
    timeout_s: float

    @property
    def is_ending(self) -> bool:
        was_told_to_end = self.popen.stdin is not None and self.popen.stdin.closed
        return was_told_to_end and self.popen.poll() is None
