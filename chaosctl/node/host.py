"""What a runtime gives to a node: time, a way out for lines, a disk, and an end. Patterns never see it.

`processes` implements it with pipes and SQLite (runtimes/node_process.py), `simulation` with the event heap and memory.
What both must do alike is done above this line, in the node: its clock, disk faults that raise, the order of syncs.
"""

import time
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Any, Literal, Protocol

import msgspec

from chaosctl.errors import BadInput

MAX_LOST_SYNCS = 16
"""So many last syncs of a disk can be undone; what they replaced is kept for that."""


class Disk(Protocol):
    """Where a node's store survives a crash. All values are bytes; a commit is one completed sync."""

    def load(self, lost: int) -> dict[str, bytes]:
        """Return what completed syncs left, once an incarnation, before init is answered.

        `lost` is the fault lose-tail: first forget, for good, that many of the last syncs, each whole.
        """

    async def commit(self, writes: Mapping[str, bytes | None], seconds: float) -> None:
        """Make the writes durable, all or none (None deletes); returns when they are. Raises OSError if it failed.

        Never called twice at once, never with no writes. `seconds` is what `[disk] sync` and the fault `slow` ask of
        this commit: how long it takes in the simulation, how much longer in processes. A crash meanwhile leaves all
        of it or none.
        """


class Host(Protocol):
    """The runtime's side of one incarnation of one node."""

    disk: Disk

    def now_ns(self) -> int:
        """Return the run's true time in nanoseconds; the node applies its own clock's rate and offset."""

    async def sleep(self, seconds: float) -> None:
        """Wait so many seconds of true time; may be cancelled."""

    def timeout(self, seconds: float) -> AbstractContextManager[Any]:
        """Return a trio cancel scope that is left after so many seconds of true time (a pause holds it back)."""

    def transmit(self, line: bytes) -> None:
        """Write one line (a JSON object, no newline) to the node's stdout, in order; nothing once this has ended."""

    def is_drained(self) -> bool:
        """Return whether no crash can lose a line transmitted so far (durable events are kept until then)."""

    async def crash(self, why: str) -> None:
        """Drain stdout, say why on stderr, then end this incarnation at once, as a crash does. Does not return.

        Called from one of the node's own tasks, which is cancelled here where there is no process to kill.
        """

    def recall_points(self) -> Mapping[str, int]:
        """Return how often each armed point was passed in earlier incarnations (what `record_point` kept)."""

    def record_point(self, name: str, count: int) -> None:
        """Keep an armed point's count over all incarnations where no crash can lose it; cheap, and never waits."""


SETTINGS_VARIABLE = "CHAOSCTL_NODE"
"""The environment variable that has the settings, as JSON."""


class ArmedPoint(msgspec.Struct, frozen=True):
    """A named point at which this node must crash, stall or tell.

    `name` is `role.call:pre` or `role.call:post` (without node and occurrence), or `*`: any point. `nth` counts from 1
    over all incarnations of the node, for `*` from now; 0 means each time. `seen` are those counted before
    this incarnation, where the runner knows better than the host (the greater counts); `stall` is in seconds.
    """

    name: str
    nth: int
    action: Literal["crash", "stall", "tell"]
    seen: int = 0
    stall: float = 0.0


class Settings(msgspec.Struct, kw_only=True):
    """What a node is told before init; every default is what it has under Maelstrom.

    `directory` is where the store lives (""; then in a temporary folder), `origin_ns` the CLOCK_MONOTONIC reading at
    which run time is 0, `slowdown` by how much it runs slower than that clock, `events` whether the runner wants
    them. `disk_sync` is what a sync takes more (s; in the simulation: what it takes), `lose_tail` how many of the last
    syncs the disk forgets before this incarnation reads it.
    `database` is the server that holds the roles' databases, as kind and address ("postgresql:@socket"); "": they are
    embedded over the store. `broker` is the folder of the message broker; "": there is none.
    """

    pattern: str = ""
    placement: dict[str, list[str]] | None = None
    options: dict[str, Any] = {}
    broken: str | None = None
    directory: str = ""
    database: str = ""
    broker: str = ""
    seed: int = 0
    incarnation: int = 0
    origin_ns: int = 0
    slowdown: float = 1.0
    events: bool = False
    armed: list[ArmedPoint] = []
    disk_sync: float = 0.0
    lose_tail: int = 0


def run_time_ns(origin_ns: int, slowdown: float) -> int:
    """Return the time of a run on real processes, on which its runner and all of its nodes agree."""
    elapsed_ns = time.monotonic_ns() - origin_ns
    return elapsed_ns if slowdown == 1 else int(elapsed_ns / slowdown)


def read_settings(environment: Mapping[str, str]) -> Settings:
    """Return what CHAOSCTL_NODE says, or the defaults; raises BadInput where it is not understood."""
    try:
        return msgspec.json.decode(environment.get(SETTINGS_VARIABLE, "{}"), type=Settings)
    except msgspec.DecodeError as problem:
        raise BadInput(f"{SETTINGS_VARIABLE}: {problem}") from problem


class NodeClock:
    """A node's own clock, whose rate and offset faults change. The rate alone changes how long it sleeps.

    Only a change of the offset makes it jump. A change of the rate shows in what comes after it: a clock that was a
    tenth too slow for 10 s stays 1 s behind when its rate is right again, as a quartz does.
    """

    def __init__(self, host: Host) -> None:
        self._host = host
        self._since_ns, self._shown = 0, 0.0  # At that run time it showed so much, the offset left out.
        self.rate, self.offset = 1.0, 0.0

    def set(self, rate: float, offset: float, drifted: float | None = None) -> None:
        """Change the clock now; waits under way keep the length they began with.

        `drifted` is by how much former rates made it wrong; None: go on from what it shows.
        """
        now_ns = self._host.now_ns()
        if drifted is not None:
            self._since_ns, self._shown = now_ns, now_ns / 1e9 + drifted
        elif rate != self.rate:
            self._since_ns, self._shown = now_ns, self.now() - self.offset
        self.rate, self.offset = rate, offset

    def now(self) -> float:
        """Return the seconds that this node's clock shows."""
        return self._shown + (self._host.now_ns() - self._since_ns) * self.rate / 1e9 + self.offset

    def timeout(self, seconds: float) -> AbstractContextManager[Any]:
        """Return a scope that is left after so many seconds of this clock."""
        return self._host.timeout(self.true_seconds(seconds))

    def true_seconds(self, seconds: float) -> float:
        """Return how long so many seconds of this clock really are."""
        return seconds / self.rate
