"""What a pattern declares: its roles and where they go, options, workloads, checks, leader, grace, broken variants."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Annotated, Any, Literal

import msgspec

from chaosctl.errors import BadInput
from chaosctl.node.role import Role
from chaosctl.registry import load

Duration = Annotated[float, msgspec.Meta(ge=0, extra={"unit": "seconds"})]
"""An option in seconds; the experiment file writes it as a string with a unit ("50ms")."""

Timeout = Annotated[float, msgspec.Meta(gt=0, title="timeout", extra={"unit": "seconds"})]
"""How long a node waits for another one. It must be longer than a round trip; its default grows on a slow network."""

Interval = Annotated[float, msgspec.Meta(gt=0, title="interval", extra={"unit": "seconds"})]
"""Time until something happens again, such as a heartbeat. It is never too short; its default grows with timeouts."""

Pause = Annotated[float, msgspec.Meta(ge=0, title="pause", extra={"unit": "seconds"})]
"""An Interval that may be zero."""

Rate = Annotated[float, msgspec.Meta(ge=0, lt=1)]
"""How far a clock's rate may be from true time, as a share."""

Placement = dict[str, list[str]]
"""Role name to the nodes that host it, in the order of the node list."""


class Options(msgspec.Struct, forbid_unknown_fields=True, frozen=True, kw_only=True):
    """Options of a pattern with their defaults. The text below each option says what it does."""

    def quorums(self, usual: int) -> tuple[int, int]:
        """Return how many members elect (Paxos: phase 1) and how many decide (phase 2); `usual` is the pattern's."""
        return usual, usual

    def lingers(self) -> float:
        """Return how long after a cut the smaller side may still serve by what it was granted before it, in seconds."""
        return 0.0


Backend = Literal["embedded", "postgresql", "mariadb"]
"""Where a role's database is: embedded over the node's store, or on a server of its own, which the run starts."""


class DatabaseOptions(Options, frozen=True):
    """Options of patterns that store rows in a database."""

    backend: Backend | list[Backend] = "embedded"
    """Where the rows are: "embedded", or a real "postgresql" or "mariadb" server per node. Nodes take the entries of a
    list in turn.
    """

    def backends(self, nodes: Sequence[str]) -> dict[str, Backend]:
        """Return which kind of server each of these nodes has; those whose database is embedded are left out."""
        kinds: list[Backend] = self.backend if isinstance(self.backend, list) else [self.backend]
        each = {node: kinds[number % len(kinds)] for number, node in enumerate(nodes)}
        return {node: kind for node, kind in each.items() if kind != "embedded"}


BrokerKind = Literal["embedded", "redis"]
"""What keeps messages between producer and consumer: nothing (they are sent), or Redis Streams."""

BrokerSync = Literal["default", "everysec", "always"]
"""When Redis has messages on disk: at its next snapshot, with an fsync per second, or before each acknowledgement."""

MESSAGE_BROKER = "message-broker"
"""What the message broker of a run is called: faults may aim at it."""


SERVER_SUFFIX = "-db"


def server_of(node: str) -> str:
    """Return what a node's own database server is called: faults may aim at it."""
    return f"{node}{SERVER_SUFFIX}"


def node_of(server: str) -> str:
    """Return whose a database server is."""
    return server.removesuffix(SERVER_SUFFIX)


class Variants(Mapping[str, type[Role]]):
    """The broken variants of a pattern whose module ("module:NAME") is loaded when somebody asks for one.

    It imports the protocol, so the protocol cannot import it.
    """

    def __init__(self, place: str) -> None:
        self._place = place

    @cached_property
    def _classes(self) -> dict[str, type[Role]]:
        classes: dict[str, type[Role]] = load(self._place)
        return classes

    def __getitem__(self, name: str) -> type[Role]:
        """Return the class of a variant."""
        return self._classes[name]

    def __iter__(self) -> Iterator[str]:
        """Yield the names."""
        return iter(self._classes)

    def __len__(self) -> int:
        """Return how many there are."""
        return len(self._classes)


@dataclass(frozen=True)
class Pattern:
    """A system under test, as `patterns/` declares it and `[system] pattern` names it."""

    name: str
    summary: str
    roles: Mapping[str, type[Role]]
    """Role name (kebab-case) to class. No two roles handle the same type of message."""
    workloads: tuple[str, ...]
    """What clients can do with it; the first is the default."""
    checks: tuple[str, ...]
    """What is checked after every run."""
    options: type[Options] = Options

    placement: Callable[[list[str]], Placement] | None = None
    """From the list of nodes to the default placement; None: every role is on every node."""
    apart: str | None = None
    """A role that, where a file places it, has its nodes to itself."""
    beside: Mapping[str, str] = field(default_factory=dict)
    """Role to the role that it asks on its own node: it is where that is."""
    everywhere: tuple[str, ...] = ()
    """Roles that must be on every node. The only role of a pattern must be, too."""
    serving_role: str | None = None
    """The role that clients talk to; None: they talk to every node."""
    database_role: str | None = None
    """The role whose nodes have a database that may be a server. The options are DatabaseOptions then."""
    broker_role: str | None = None
    """The role that keeps its own keys in the message broker, if there is one."""

    leader_event: str | None = None
    """The event that makes a leader. Without it no fault may target `leader`."""
    stepped_down_event: str | None = None
    """The event by which a leader reports that it leads no longer."""
    election_messages: tuple[str, ...] = ()
    """The types of messages that nodes send for elections alone; a metric counts them."""
    quorum: Callable[[int], int] | None = None
    """From the number of members to how many of them one decision needs."""
    quorum_role: str | None = None
    """The role whose nodes are the members; None: all nodes are."""

    grace: float = 2.0
    """Seconds after the last fault within which it must serve again."""
    settle: float = 0.0
    """Seconds without requests that replicas and messages in transit need before the final reads."""
    broken: Mapping[str, type[Role]] = field(default_factory=dict)
    """Broken variants: name to a role class that has one step wrong (see Role.violates)."""
    states: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """An event about a transaction or message to all events that may follow it on the same node."""
    sometimes: tuple[str, ...] = ()
    """Rare events. Each must happen at least once in the long tests, or these prove nothing."""

    def servers(self, options: Mapping[str, object], placement: Mapping[str, Sequence[str]]) -> dict[str, Backend]:
        """Return which nodes have a database server of which kind."""
        if self.database_role is None:
            return {}
        given = msgspec.convert({"backend": options.get("backend", "embedded")}, DatabaseOptions)
        return given.backends(placement[self.database_role])

    def broker(self, options: Mapping[str, Any]) -> BrokerSync | None:
        """Return when the message broker has messages on disk; None where there is none."""
        sync: BrokerSync = options.get("broker_sync", "default")
        return None if options.get("broker", "embedded") == "embedded" else sync

    def place(self, nodes: list[str], given: Mapping[str, list[str]]) -> Placement:
        """Return which nodes host each role: those that the experiment says (`given`), else the pattern's default."""
        given = {role: given[of] for role, of in self.beside.items() if of in given} | dict(given)
        taken = given.get(self.apart, []) if self.apart else []
        if self.placement is not None and not taken:
            return {**self.placement(nodes), **given}
        left = [node for node in nodes if node not in taken]
        return {role: list(left) for role in self.roles} | given

    def misplaced(self, nodes: list[str], placement: Placement) -> Iterator[tuple[str, str]]:
        """Yield each role that can't work where it is placed, and why."""
        for role, hosts in placement.items():
            lacking = [node for node in nodes if node not in hosts]
            alone = [node for node in hosts if role in self.beside and node not in placement[self.beside[role]]]
            if not hosts:
                yield role, f"No node is left for the role {role}. Add a node."
            elif lacking and (role in self.everywhere or len(self.roles) == 1):
                yield role, f"{self.name} needs the role {role} on every node, also on {', '.join(lacking)}."
            elif alone:
                yield role, f"{role} needs the role {self.beside[role]} on its own node, also on {', '.join(alone)}."

    def all_role_classes(self) -> tuple[type[Role], ...]:
        """Return the classes of all roles, and of all broken variants."""
        return (*self.roles.values(), *self.broken.values())

    def role_classes(self, broken: str | None) -> dict[str, type[Role]]:
        """Return role name to class, with those that the broken variant replaces exchanged; raises BadInput."""
        if broken is None:
            return dict(self.roles)
        if broken not in self.broken:
            raise BadInput(f'{self.name} has no broken variant "{broken}". Valid: {", ".join(self.broken) or "none"}')
        variants = (self.broken[broken], *self.broken[broken].also)
        return {
            name: next((variant for variant in variants if issubclass(variant, role)), role)
            for name, role in self.roles.items()
        }


def majority(members: int) -> int:
    """Return the least number of members any two of which groups share one."""
    return members // 2 + 1
