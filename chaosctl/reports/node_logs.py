"""Follow the stderr.log of every node during a run, like `tail -f`, prefixing each line with the node's name."""

import sys
from pathlib import Path

import trio

from chaosctl.runner.conductor import Conductor
from chaosctl.text import escape_controls

POLL_INTERVAL_S = 0.1

MAX_READ_BYTES = 1 << 16
"""Per node and poll, so that a noisy node cannot hold up the run."""


async def follow(conductor: Conductor) -> None:
    """Copy new lines to our stderr until cancelled, then poll one last time."""
    logs = {
        node: _Log(node, Path(conductor.members.directory(node)).parent / "stderr.log") for node in conductor.plan.nodes
    }
    try:
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            for log in logs.values():
                log.show_new()
    finally:
        for log in logs.values():
            log.show_new()


class _Log:
    """One node's log file, and the offset up to which it has been printed."""

    def __init__(self, node: str, path: Path) -> None:
        self._node, self._path = node, path
        self._offset = 0

    def show_new(self) -> None:
        """Print the complete lines that are new. A line longer than MAX_READ_BYTES is printed in pieces."""
        try:
            with self._path.open("rb") as log:
                log.seek(self._offset)
                new = log.read(MAX_READ_BYTES)
        except FileNotFoundError:  # The node has not started yet.
            return

        end = new.rfind(b"\n") + 1
        if end == 0 and len(new) == MAX_READ_BYTES:  # No later read would reach the newline either.
            end = len(new)
        self._offset += end
        for line in new[:end].decode("utf-8", "replace").splitlines():
            print(f"{self._node}:", escape_controls(line, keep="\t"), file=sys.stderr)
