"""Runs the user's programs for `command` faults.

Such a fault has one command that starts it and one that ends it. Each *occurrence*, which is one numbered start of a
fault, gets a child process (`_command_process.py`) for each target. The child runs the start command at once, and the
end command when its stdin closes. Stdin also closes if chaosctl is killed, so the fault is undone even then.
"""

import json
import subprocess
import sys
from typing import NamedTuple

from chaosctl.recording.event_types.runner import CommandFailed
from chaosctl.runner.journaling.journal import Journal

CHILD_PROGRAM = (
    "import sys; sys.path[:] = sys.argv[2:]; from chaosctl.runner.cluster._command_process import main; main()"
)
"""Starts the child with the runner's import path. With `python -m`, a module in the user's folder could shadow ours."""

MAX_OVERHEAD_S = 5.0
"""Time that the child process may need in addition to its two commands."""


class Commands:
    """The child processes of a run's `command` faults."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._children: list[_Child] = []

    def begin(self, occurrence: int, start: list[str], end: list[str], timeout: float) -> None:
        """Run `start` in the background and keep `end` for later. Each may take `timeout` seconds."""
        argv = [sys.executable, "-P", "-c", CHILD_PROGRAM, json.dumps([start, end, timeout]), *sys.path]
        process = subprocess.Popen(
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,  # Ctrl-C must not reach the child, which still has to undo the fault.
        )
        self._children.append(_Child(occurrence, process, 2 * timeout + MAX_OVERHEAD_S))

    def end(self, occurrence: int) -> None:
        """Trigger the end command without waiting for it."""
        for child in self._children:
            if child.occurrence == occurrence:
                assert child.popen.stdin is not None, "the process was started with pipes"
                child.popen.stdin.close()

    def are_ending(self) -> bool:
        """Return whether an end command is still running."""
        return any(child.is_ending for child in self._children)

    def finish(self) -> None:
        """Wait for all commands, and record each failure as a problem of the run."""
        for _occurrence, process, timeout_s in self._children:
            assert process.stdout is not None, "the process was started with pipes"
            try:
                process.wait(timeout_s)
                failures = process.stdout.read().decode(errors="replace")
            except subprocess.TimeoutExpired:
                process.kill()
                failures = "a fault's command does not exit"
            process.stdout.close()
            for why in failures.splitlines():
                self._journal.event(CommandFailed, why=why)
        self._children.clear()


class _Child(NamedTuple):
    """The child process of one occurrence, and how long to wait for it at the end of the run."""

    occurrence: int
    popen: subprocess.Popen[bytes]
    timeout_s: float

    @property
    def is_ending(self) -> bool:
        was_told_to_end = self.popen.stdin is not None and self.popen.stdin.closed
        return was_told_to_end and self.popen.poll() is None
