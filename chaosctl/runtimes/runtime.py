"""What a runtime is: where nodes live, and whose time it is. The conductor (conductor.py) drives either alike."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import msgspec

from chaosctl.node.host import Settings
from chaosctl.runtimes.delays import Delay


class Launch(msgspec.Struct, frozen=True):
    """How to start one incarnation of a node: our own pattern, or a user's command (argv), with its settings.

    `wipe` says that the node's disk is empty from now on (settings.lose_tail that it lost its last syncs).
    `leaves_group`: its children lead sessions of their own, as PostgreSQL's do, and are signalled one by one.
    """

    node: str
    incarnation: int
    command: tuple[str, ...] | None
    settings: Settings
    wipe: bool = False
    leaves_group: bool = False


class Timer(Protocol):
    """Something due at a time."""

    def cancel(self) -> None:
        """Forget it; nothing happens where it has already run."""


class Runtime(Protocol):
    """The one face of both runtimes.

    Callbacks are set by the conductor before anything starts; they are never called from inside `deliver`, `kill` or
    `start`, but from the runtime's own loop, in the order of events.

    `slowdown`: run time passes slower than real time by this factor; 1 in the simulation, which has no real time.
    `on_line(node, line)`: a node wrote a line (without its newline).
    `on_exit(node, incarnation, status)`: that incarnation is gone and all it wrote has been passed on; negative
    statuses are signals.
    `on_problem(node, why, line)`: what a node wrote is no line: "line-too-long" (with its beginning; the rest is
    skipped) or "unfinished-line" (the node ended by itself in the middle of it).
    """

    name: str
    slowdown: float
    on_line: Callable[[str, bytes], None]
    on_exit: Callable[[str, int, int], None]
    on_problem: Callable[[str, str, bytes], None]

    def now_ns(self) -> int:
        """Return nanoseconds since the runtime began (the conductor subtracts time 0)."""

    def call_at(self, time_ns: int, action: Callable[[], object], rank: int = 0) -> Timer:
        """Run an action at that time; those of one instant by rank, then in the order they were asked for."""

    async def sleep_until(self, time_ns: int) -> None:
        """Wait for a time."""

    def start(self, launch: Launch) -> None:
        """Begin to start an incarnation; its `init_ok` tells that it is ready. Raises RunError if it can't be."""

    def kill(self, node: str) -> None:
        """SIGKILL the node's whole group (or the like); `on_exit` follows. No call of this loses lines it wrote."""

    def pause(self, node: str) -> None:
        """SIGSTOP: nothing of the node runs until `resume`."""

    def resume(self, node: str) -> None:
        """SIGCONT."""

    def deliver(self, node: str, line: bytes) -> bool:
        """Hand a line to the node's inbox; False where 10,000 wait there unread already."""

    def take_delay(self) -> Delay:
        """Return how long the machine kept processes waiting since the last call, the runner included."""

    def kept_waiting_ns(self, node: str) -> int:
        """Return for how much run time the machine kept the node's last incarnation from starting and running."""

    def inbox_left(self, node: str) -> int:
        """Return how many delivered lines the node's last incarnation left unread when it died."""

    def stderr_edges(self, node: str) -> list[str]:
        """Return the `edge_lines` of what the node's last incarnation wrote to stderr."""

    def random_seed(self) -> int:
        """Return the run's seed, from which every stream of randomness is derived by name."""


# The first and the last line of what a node wrote to stderr: what it complains of, in most languages one of them.


EDGE_BYTES = 4096
"""Where a log's first and last line are looked for."""

EDGE_LETTERS = 200
"""Of a line of a node's stderr so many letters are told."""


ERROR_LINE = re.compile(r"(error|exception|panic|panicked|fatal)\b", re.IGNORECASE)

SERVICE_ENDED = "chaosctl: the service ended"
"""Begins the line that the adapter writes after a service's own last line."""


def edge_lines(text: str) -> list[str]:
    """Return the first line of a log, the node's own last error line, and the last line. Long ones are cut short."""
    lines = [line for line in text.splitlines() if line.strip()]
    own = [line for line in lines if not line.startswith(SERVICE_ENDED)] or lines
    errors = [line for line in own if ERROR_LINE.search(line) and not line[0].isspace()]  # Stack frames are indented.
    if own and own[-1].startswith("chaosctl"):
        errors = own
    edges = lines if len(lines) < 2 else [lines[0], (errors or own)[-1], lines[-1]]
    return [line.strip()[:EDGE_LETTERS] for line in edges]


def edges_of_log(path: Path, begin: int) -> list[str]:
    """Return the `edge_lines` of a log from a place on; nothing where there is no such log."""
    try:
        with path.open("rb") as log:
            log.seek(begin)
            head = log.read(EDGE_BYTES)
            log.seek(max(log.tell(), path.stat().st_size - EDGE_BYTES))
            return edge_lines((head + log.read()).decode("utf-8", "replace"))
    except OSError:
        return []
