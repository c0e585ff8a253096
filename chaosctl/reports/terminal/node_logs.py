"""Follow the stderr.log of every node during a run, like `tail -f`, prefixing each line with the node's name.

`chaosctl run --verbose` starts `follow` beside a run on real processes. The `Conductor` is the object that drives the
run, and knows where each node keeps its files.
"""

import sys
from pathlib import Path

import trio

from chaosctl.runner.conductor import Conductor
from chaosctl.support.text import escape_controls

POLL_INTERVAL_S = 0.1

MAX_READ_BYTES = 1 << 16
"""Per node and poll, so that a noisy node cannot hold up the run."""


async def follow(conductor: Conductor) -> None:
    """Copy new lines to our stderr until cancelled, then poll one last time."""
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
