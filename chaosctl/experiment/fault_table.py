"""The keys that every `[[faults]]` table has, and what loading a file asks of a fault.

What a fault does, and how reports describe it, is in the subclass `Fault` of the package `faults`.

Faults usually start at the times in the file. With `wait_for_recovery`, a run is *stepwise*: it applies one fault at a
time, as a *step*, and then waits until the system has recovered.
"""

import re
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from typing import Any, ClassVar, Final, Literal, NamedTuple, Self

from pydantic import ConfigDict, Field

from chaosctl.experiment.table import TableModel
from chaosctl.experiment.targets import TargetField
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import DurationRange, Range, Share
from chaosctl.node.file_points import FILE_POINT


class When(TableModel):
    """Starts a fault or a step at a message, an event or a failpoint. Use exactly one of these three."""

    model_config = ConfigDict(populate_by_name=True)

    message: str | None = None
    """Waits until a node or a client sends a message of this type."""
    event: str | None = None
    """Waits until a node reports this event."""
    failpoint: str | None = None
    """Waits until a node reaches this place in the pattern's code, or a service this call in `{data}`, such as
    `rename draft to snapshot:pre`. `:pre` is just before the step, and `:post` just after it. `*` matches all."""
    source: str | None = Field(None, alias="from")
    """Counts only the messages from this sender. Default: every sender."""
    dest: str | None = Field(None, alias="to")
    """Counts only the messages to this receiver. Default: every receiver."""
    node: str | None = None
    """Counts only the events or failpoints of this node or role. Default: every node. If a fault of nodes has a
    `target` that can reach the failpoint, the default is that target."""
    nth: int = Field(1, ge=1)
    """Which occurrence fires the trigger. Counting begins at the fault's `at`, and continues when a node restarts."""
    with_id: bool = False
    """Counts a message of an application only if its transaction has carried the `{id}` of a new request, which
    excludes polling. Each request has its own count."""
    probability: Share = Field(1.0, gt=0, le=1)
    """The probability that a matching message, event or failpoint is counted."""


POWER_CUT: Final = "lose-unsynced"
"""The value of a crash's `disk` key that simulates a power cut."""


class Match(TableModel):
    """Which messages a fault affects."""

    model_config = ConfigDict(populate_by_name=True)

    message: str | None = None
    """Selects the messages of this type. Default: every type."""
    source: str | None = Field(None, alias="from")
    """Selects the messages from this sender. Default: every sender."""
    dest: str | None = Field(None, alias="to")
    """Selects the messages to this receiver. Default: every receiver."""
    nth: int = Field(1, ge=1)
    """The first of the selected messages that the fault affects."""
    count: int | None = Field(None, ge=1)
    """How many messages the fault affects. Default: one if you set `nth`, and otherwise all."""


FAILOVER: Final = "failover"
"""The `until` of a fault that lasts until another node has taken over."""

ONE_LEADER: Final = "one-leader"
"""The `until` of a fault that outlasts its `duration` for as long as two nodes lead."""

AwaitedLeadership = Literal["failover", "one-leader"]

TargetKind = Literal["node", "server", "maelstrom-service"]
"""What a fault can hit: a node, the database or message broker of a pattern, or a store of Maelstrom such as lin-kv."""

EACH: Final = "each"
"""The `target` that takes the nodes in turn."""


class FaultNeed(Enum):
    """What a fault may need from the system under test. In validation, a `Scope` says which needs are not met."""

    PATTERN = auto()
    """Nodes that obey chaosctl's control messages, and so make their own clock wrong or their own disk full."""
    ADMINISTRATOR = auto()
    """Nodes that take an administrator's commands: those of a pattern, or of a service through its actions."""
    USER_PROGRAMS = auto()
    """Programs of the user, which other programs of the user can disturb."""
    OWN_PROCESSES = auto()
    """Nodes that chaosctl has started."""
    DATA_FOLDER = auto()
    """Data in a folder that chaosctl has made."""
    FILES = auto()
    """Files that a real program has written, and must read again."""
    SYNCS = auto()
    """Syncs to the disk that chaosctl sees."""
    WALL_CLOCK = auto()
    """A wall clock that chaosctl can step for one node alone."""
    SIGNALS = auto()
    """Programs that may handle a signal."""
    CONNECTIONS = auto()
    """TCP connections between the nodes."""
    STREAMS = auto()
    """A proxy that carries those connections."""
    PORTS = auto()
    """Programs that listen at ports."""
    LABELS = auto()
    """A proxy that reads the messages in those connections."""


class Requirement(NamedTuple):
    """A need of a fault, with the key that causes it."""

    key: str
    need: FaultNeed
    advice: str = ""
    """A sentence that says what to write instead."""


class Contradiction(NamedTuple):
    """A key that would be ignored, because it lacks another key or conflicts with one."""

    key: str
    """The name of the key, or "" if the problem concerns the whole table."""
    problem: str


MAX_OCCURRENCES = 10_000
"""Maximum number of repetitions of one fault in a run."""


class FaultTable(TableModel):
    """The keys of every fault. Each kind has keys of its own.

    Without `at`, `when` and `after`, the fault starts at time 0.
    """

    example: ClassVar[str] = 'target = "n1", at = "1s", duration = "1s"'
    """The keys of a short, valid fault of this kind. It follows the errors of a wrong one."""
    can_hit_one_message: ClassVar[bool] = False
    """Whether it can affect a single message inside a TCP stream."""
    reorders_links: ClassVar[bool] = False
    """Whether its purpose is to let messages overtake each other on a link, which `network.ordered` rules out."""
    is_instant: ClassVar[bool] = False
    """Whether it has no length of its own: it ends as soon as it is applied, or as the actions that it begins."""
    program_keys: ClassVar[tuple[str, ...]] = ()
    """The keys that hold a program of the user with its arguments. chaosctl locates it, and hides secrets in it."""

    name: str | None = None
    """A name by which reports, and the `after` of other faults, refer to this fault."""
    kind: str
    """What goes wrong: a built-in kind of fault, or a Python file with your own."""
    at: DurationRange | None = None
    """When the fault starts, counted from the start of the workload. With `after`, it counts from the end of that other
    fault. Default: immediately."""
    every: DurationRange | None = None
    """Repeats the fault at this interval."""
    duration: DurationRange | None = None
    """How long the fault lasts. Default: until the experiment's `duration` is over."""
    count: int | None = Field(None, ge=1, le=MAX_OCCURRENCES)
    """How often the fault happens at most. This needs `every` or `when`. Default: once, or with `every` until the
    end."""
    after: str | None = None
    """Starts this fault when the fault with that name has ended."""
    when: When | None = None
    """Starts the fault at a message, an event or a point in the code."""
    target: TargetField | None = None
    """The nodes that the fault affects: names, a role, a region, `leader`, `follower`, `random`, `minority` or `all`. A
    role or a region means all of its nodes, and `{ random = "worker" }` means one of them. With `every`, `each`
    takes the nodes in turn, once each, as a rolling restart does."""
    adaptive: bool = False
    """Lets chaosctl lengthen, repeat or skip this fault to suit the system, as in the default plan. For example, a
    fault of 2.5 s or more then outlasts an election. This needs `wait_for_recovery`."""

    @property
    def file_point(self) -> str:
        """The file call of a real program that `when.failpoint` names, such as "rename draft to snapshot:pre", or "".

        A node and a number in the point are left out.
        """
        if self.when is None:
            return ""
        found = re.search(FILE_POINT, self.when.failpoint or "")
        return found[0] if found else ""

    @property
    def cuts_links(self) -> bool:
        """Whether it blocks whole links, and lists them in the recording."""
        return False

    def selected_port(self) -> int | None:
        """Return the fault's `port`, if its kind has that key. All other traffic on its links then passes."""
        return None

    def awaited_leadership(self) -> AwaitedLeadership | None:
        """Return the fault's `until`, if its kind has that key and the value is FAILOVER or ONE_LEADER."""
        return None

    def awaits_leaders(self) -> bool:
        return self.awaited_leadership() is not None

    def is_failover(self) -> bool:
        return self.awaited_leadership() == FAILOVER

    def is_graceful_shutdown(self) -> bool:
        """Return whether the fault shuts its target down gracefully, as a deployment does."""
        return False

    def erases_state(self) -> bool:
        """Return whether the fault destroys data that its targets have fsynced."""
        return False

    def stepwise_only_keys(self) -> list[str]:
        """Return the keys that this fault sets, and that have an effect only in a run with `wait_for_recovery`."""
        keys = []
        if self.awaits_leaders():
            keys.append("until")
        if self.adaptive:
            keys.append("adaptive")
        return keys

    def written_out(self, node_count: int) -> Self:
        """Return this fault with its short forms expanded. For example, `target = "each"` gets its `count`.

        An invalid short form is left as it is, so that `contradictions` can report it.
        """
        if self.target == EACH and self.every and not self.count:
            return self.model_copy(update={"count": node_count})
        return self

    def contradictions(self) -> Iterator[Contradiction]:
        """Yield the keys that do not go together, whatever the system is."""
        if self.target == EACH and (self.when or not self.every):
            yield Contradiction("target", '"each" needs `every`, the time from one node to the next, and no `when`.')
        if self.is_instant and self.duration:
            yield Contradiction(
                "duration", f"has no effect, because the fault {self.kind} is instantaneous. Remove it."
            )
        if self.awaited_leadership() == ONE_LEADER and (self.when or not self.duration):
            yield Contradiction("until", "needs an initial `duration`, and cannot be combined with `when`.")

    def requirements(self) -> Iterator[Requirement]:
        """Yield what this fault needs from the subject. Validation reports the first requirement that is not met."""
        yield Requirement("kind", FaultNeed.OWN_PROCESSES)
        if self.selected_port():
            yield Requirement("port", FaultNeed.PORTS)

    @classmethod
    def why_not_on_this_machine(cls) -> str:
        """Return why this kind of fault cannot run on this machine, or "" if it can.

        Searches and stepwise runs list a fault that cannot run as not tried.
        """
        return ""

    def check_names(self, scope: Any, path: KeyPath) -> None:
        """Check the names in the keys of this kind, such as nodes and messages, and report unknown ones to `scope`."""

    def target_kinds(self) -> tuple[TargetKind, ...]:
        """Return what its `target` may name. Empty if the fault takes no target."""
        return ("node",)

    def selects_only_its_trigger(self) -> bool:
        """Return whether, in an application, this fault affects only the message in `when`, and then ends."""
        return False

    def has_sides(self) -> bool:
        """Return whether it splits the nodes into a majority and a minority. A partition such as a ring does not."""
        return False

    def extra_requests(self) -> int:
        """Return how many requests each node must get during this fault, so that the fault can do all its work."""
        return 0

    def ends_after(self) -> Range | None:
        """Return the length that a key of this kind sets, such as a crash's `restart_after`, or None.

        This length counts from the moment at which the fault was applied, while `duration` counts from the time for
        which it was scheduled.
        """
        return None

    def length(self) -> Range | None:
        """Return the length of one occurrence, or None if it lasts until the workload ends."""
        if self.is_instant:
            return Range(0.0, 0.0)
        return self.ends_after() or self.duration

    def total_length(self) -> Range | None:
        """Return the time from the first start to the last end, or None if it lasts until the workload ends."""
        length = self.length()
        if length is None or self.every is None:
            return length
        if self.count is None:
            return None
        repeats = self.count - 1
        return Range(repeats * self.every.low + length.low, repeats * self.every.high + length.high)


def fault_names(faults: Sequence[FaultTable]) -> list[str]:
    """Return the name of each fault. Unnamed ones are named after their kind: "crash", "crash-2" and so on."""
    given_names = {fault.name for fault in faults}
    names: list[str] = []
    for fault in faults:
        name = fault.name or fault.kind
        number = 1
        while fault.name is None and (name in names or name in given_names):
            number += 1
            name = f"{fault.kind}-{number}"
        names.append(name)
    return names
