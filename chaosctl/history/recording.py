"""A run as checks and figures see it: rows in order, and what the experiment declared."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import wraps
from typing import Any, TypeVar

import msgspec

from chaosctl.history.records import Event, FaultRow, MessageRow, Operation

T = TypeVar("T")


class RunInfo(msgspec.Struct, frozen=True):
    """What the experiment says about the system: who is there, who plays what, how many make a quorum.

    `timeout` is an operation's deadline in seconds; `load_end_ns` and `end_ns` are when the load and the grace ended.
    `tolerates_exits`: a node of the user's that ends by itself is started again, and that is no accident.
    `election_messages`: the types of message that nodes send for an election and nothing else.
    `quorum` decides; `election_quorum` elects, or answers Paxos's phase 1 (None: as many). `members` are those of whom
    a quorum is one (none: all nodes). `lingers`: so long after a cut the smaller side may serve (a lease runs out).
    `states`: what a node may say of a transaction or a message, and all that may ever follow that.
    `is_closed_loop`: the workload has no rate and no script.
    `initial` is what every object holds before the first operation; `initial_by_key` what some hold instead.
    `is_simulated`: the run had virtual time, so no busy machine delayed anything.
    `recovery`: seconds that the system may need to serve again after the last fault (0: not known). `longer` of them
    are due to its own long timeouts, a slow network or slow disks. `answer`: seconds until another node can answer.
    `short_timeouts` are the options whose timeouts are too short for that.
    """

    experiment: str
    nodes: tuple[str, ...]
    pattern: str
    placement: dict[str, tuple[str, ...]]
    options: dict[str, Any]
    workload: str
    workload_options: dict[str, Any]
    quorum: int | None
    leader_event: str | None
    stepped_down_event: str | None
    timeout: float
    grace: float
    load_end_ns: int
    end_ns: int
    tolerates_exits: bool = False
    election_messages: tuple[str, ...] = ()
    election_quorum: int | None = None
    members: tuple[str, ...] = ()
    lingers: float = 0.0
    is_closed_loop: bool = False
    states: dict[str, tuple[str, ...]] = msgspec.field(default_factory=dict)
    initial: Any = None
    initial_by_key: dict[str, Any] = msgspec.field(default_factory=dict)
    is_simulated: bool = False
    settle_needed_ns: int = 0
    """How long the last write may need to reach all copies; 0 if that is not known."""
    recovery: float = 0.0
    extra_recovery_s: float = 0.0
    round_trip_s: float = 0.0
    short_timeouts: tuple[str, ...] = ()
    timeout_advice: str = ""
    """Which timeouts of the file are too short for its network, with values that work; empty if none is."""
    is_lossy: bool = False
    """Whether the network loses messages even when no fault is active."""
    is_service: bool = False
    """Whether the nodes are servers, whose messages to each other are not in the log."""
    is_stepwise: bool = False
    promises: tuple[str, ...] = ()
    """The weaker promises of `expect.promise`."""

    def held_at_first(self, key: Any) -> Any:
        """Return what an object holds before the first operation; None where nothing is known of it."""
        return self.initial_by_key.get(str(key), self.initial)

    @property
    def electors(self) -> int | None:
        """How many members elect; None where there is no quorum."""
        return self.quorum if self.election_quorum is None else self.election_quorum


@dataclass
class Recording:
    """Everything that was seen of one run. `messages()` reads the log anew each time: it may not fit in memory."""

    declared: RunInfo
    operations: list[Operation] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    faults: list[FaultRow] = field(default_factory=list)
    messages: Callable[[], Iterator[MessageRow]] = lambda: iter(())
    complete: bool = True
    notes: list[str] = field(default_factory=list)
    cache: dict[object, Any] = field(default_factory=dict, init=False, repr=False, compare=False)


def cached_per_recording(work: Callable[[Recording], T]) -> Callable[[Recording], T]:
    """Return a function whose first call on a recording does the work, for several checks ask; nobody changes it."""

    @wraps(work)
    def of(recording: Recording) -> T:
        if work not in recording.cache:
            recording.cache[work] = work(recording)
        known: T = recording.cache[work]
        return known

    return of
