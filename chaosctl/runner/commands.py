"""The commands of faults that hold. A small process runs those of one fault, and undoes them even if we are killed."""

import json
import subprocess
import sys

from chaosctl.node.messages import RUNNER
from chaosctl.runner.journal import Journal

PROGRAM = "import sys; sys.path[:] = sys.argv[2:]; from chaosctl.runner._commanding import main; main()"
"""It imports what the runner would: `-m` would look in the user's folder first."""

SPARE_S = 5.0
"""Such a process needs so much time at most beyond that of its two commands."""


class Commands:
    """Begins and ends the commands of faults, and notes which ones failed."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._running: dict[int, tuple[subprocess.Popen[bytes], float]] = {}

    def begin(self, occurrence: int, start: list[str], end: list[str], timeout: float) -> None:
        """Run the command that starts a fault."""
        words = [sys.executable, "-P", "-c", PROGRAM, json.dumps([start, end, timeout]), *sys.path]
        process = subprocess.Popen(
            words,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,  # A terminal's Ctrl-C is for us: this process ends when the fault does.
        )
        self._running[occurrence] = process, 2 * timeout + SPARE_S

    def end(self, occurrence: int) -> None:
        """Let the command run that ends a fault."""
        process, _ = self._running[occurrence]
        assert process.stdin is not None, "it has a pipe"
        process.stdin.close()

    def are_ending(self) -> bool:
        """Return whether a command of a fault that has ended still runs."""
        return any(process.stdin and process.stdin.closed and process.poll() is None for process, _ in self._ours())

    def finish(self) -> None:
        """Wait for all commands, and note those that failed: the fault, or what followed, was not as intended."""
        for process, longest in self._ours():
            assert process.stdout is not None, "it has a pipe"
            try:
                process.wait(longest)
                said = process.stdout.read().decode(errors="replace")
            except subprocess.TimeoutExpired:
                process.kill()
                said = "a command of a fault does not end"
            process.stdout.close()
            for why in said.splitlines():
                self._journal.problem(RUNNER, "command-failed", why=why)
        self._running.clear()

    def _ours(self) -> list[tuple[subprocess.Popen[bytes], float]]:
        return list(self._running.values())
