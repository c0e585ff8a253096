"""`Pattern` declares a system under test: its roles, their placement, its options and its checks.

The annotated types, such as `Timeout`, tell validation and the runner what an option means.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Annotated, Any, Literal, cast

import msgspec

from chaosctl.errors import BadInput
from chaosctl.node.role import Role
from chaosctl.registry import activate_file, is_own_file, load, load_own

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

Backend = Literal["embedded", "postgresql", "mariadb"]
"""The kind of a node's database: embedded in its store, or a server that the run starts."""

BrokerKind = Literal["embedded", "redis"]
"""How messages get from producer to consumer: directly, or through Redis Streams."""

BrokerSync = Literal["default", "everysec", "always"]
"""When Redis has messages on disk: at its next snapshot, with an fsync per second, or before each acknowledgement."""

MESSAGE_BROKER = "message-broker"
"""The broker's name as the target of a fault."""

SERVER_SUFFIX = "-db"


class Options(msgspec.Struct, forbid_unknown_fields=True, frozen=True, kw_only=True):
    """Options of a pattern with their defaults. The text below each option says what it does."""

    def quorums(self, usual: int) -> tuple[int, int]:
        """Return the quorum sizes for an election and for a decision (Paxos: phases 1 and 2), by default `usual`."""
        return usual, usual

    def lingers(self) -> float:
        """Return for how many seconds a minority may keep serving after a partition, for example under a lease."""
        return 0.0


@dataclass(frozen=True)
class Pattern:
    """A system under test, as `patterns/` declares it and `[system] pattern` names it."""

    name: str
    summary: str
    roles: Mapping[str, type[Role]]
    """Role name (kebab-case) to class. No two roles handle the same type of message."""
    workloads: tuple[str, ...]
    """Names of the supported workloads. The first is the default."""
    checks: tuple[str, ...]
    """Names of the checks that run after every experiment."""
    options: type[Options] = Options

    placement: Callable[[list[str]], Placement] | None = None
    """Computes the default placement from the list of nodes. None: every role runs on every node."""
    apart: str | None = None
    """If an experiment places this role, the other roles default to the remaining nodes."""
    beside: Mapping[str, str] = field(default_factory=dict)
    """Maps a role to another role that must run on the same node."""
    everywhere: tuple[str, ...] = ()
    """Roles that must be on every node. The only role of a pattern must be, too."""
    serving_role: str | None = None
    """The role that clients talk to; None: they talk to every node."""
    database_role: str | None = None
    """The role whose nodes have a database that may be a server. The options are DatabaseOptions then."""
    broker_role: str | None = None
    """The role that keeps its own keys in the message broker, if there is one."""

    leader_event: str | None = None
    """The event by which a node reports that it is leader. Required for faults that target `leader`."""
    stepped_down_event: str | None = None
    """The event by which a leader reports that it has stepped down."""
    election_messages: tuple[str, ...] = ()
    """Message types that are used only for elections. A metric counts them."""
    quorum: Callable[[int], int] | None = None
    """Computes the quorum size from the number of members."""
    quorum_role: str | None = None
    """The role whose nodes are the members; None: all nodes are."""

    grace: float = 2.0
    """Seconds after the last fault within which it must serve again."""
    settle: float | None = None
    """Seconds without requests that replicas and messages in transit need before the final reads.

    None: a built-in pattern needs none. Any other gets its `grace`, or the workload's settle time if that is longer.
    """
    broken: Mapping[str, type[Role]] = field(default_factory=dict)
    """Broken variants: name to a role class that has one step wrong (see Role.violates)."""
    states: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The allowed state changes of a transaction or message: for each event, those that may follow on that node."""
    sometimes: tuple[str, ...] = ()
    """Rare events that the long tests must cover at least once."""

    def servers(self, options: Mapping[str, object], placement: Mapping[str, Sequence[str]]) -> dict[str, Backend]:
        """Return which nodes have a database server of which kind."""
        if self.database_role is None:
            return {}
        given = msgspec.convert({"backend": options.get("backend", "embedded")}, DatabaseOptions)
        return given.backends(placement[self.database_role])

    def broker(self, options: Mapping[str, Any]) -> BrokerSync | None:
        """Return the sync policy of the message broker, or None if the options use no broker."""
        sync: BrokerSync = options.get("broker_sync", "default")
        return None if options.get("broker", "embedded") == "embedded" else sync

    def place(self, nodes: list[str], given: Mapping[str, list[str]]) -> Placement:
        """Complete the experiment's placement, `given`, with the pattern's defaults."""
        beside_given = {role: given[partner] for role, partner in self.beside.items() if partner in given}
        given = {**beside_given, **given}
        taken = given.get(self.apart, []) if self.apart else []
        if self.placement is not None and not taken:
            return {**self.placement(nodes), **given}
        remaining = [node for node in nodes if node not in taken]
        return {role: list(remaining) for role in self.roles} | given

    def misplaced(self, nodes: list[str], placement: Placement) -> Iterator[tuple[str, str]]:
        """Yield (role, error message) for each role whose placement cannot work."""
        for role, hosts in placement.items():
            missing = [node for node in nodes if node not in hosts]
            alone = [node for node in hosts if role in self.beside and node not in placement[self.beside[role]]]
            if not hosts:
                yield role, f"No node is left for the role {role}. Add a node."
            elif missing and (role in self.everywhere or len(self.roles) == 1):
                yield role, f"{self.name} needs the role {role} on every node, also on {', '.join(missing)}."
            elif alone:
                yield role, f"{role} needs the role {self.beside[role]} on its own node, also on {', '.join(alone)}."

    def all_role_classes(self) -> tuple[type[Role], ...]:
        """Return the classes of all roles, and of all broken variants."""
        return (*self.roles.values(), *self.broken.values())

    def role_classes(self, broken: str | None) -> dict[str, type[Role]]:
        """Return the class of each role, with the `broken` variant substituted. Raises BadInput if it is unknown."""
        if broken is None:
            return dict(self.roles)
        if broken not in self.broken:
            raise BadInput(f'{self.name} has no broken variant "{broken}". Valid: {", ".join(self.broken) or "none"}')
        variant = self.broken[broken]
        replacements = (variant, *variant.also)
        classes = {}
        for name, role in self.roles.items():
            subclasses = [replacement for replacement in replacements if issubclass(replacement, role)]
            classes[name] = subclasses[0] if subclasses else role
        return classes


class DatabaseOptions(Options, frozen=True):
    """Options of patterns that store rows in a database."""

    backend: Backend | list[Backend] = "embedded"
    """Where the rows are: "embedded", or a real "postgresql" or "mariadb" server per node. Nodes take the entries of a
    list in turn.
    """

    def backends(self, nodes: Sequence[str]) -> dict[str, Backend]:
        """Return the kind of server of each node, omitting nodes with an embedded database."""
        kinds: list[Backend] = self.backend if isinstance(self.backend, list) else [self.backend]
        assigned = {node: kinds[number % len(kinds)] for number, node in enumerate(nodes)}
        return {node: kind for node, kind in assigned.items() if kind != "embedded"}


class Variants(Mapping[str, type[Role]]):
    """A pattern's broken variants by name, loaded from "module:NAME" on first use.

    The variants import the protocol that they break, so the protocol cannot import them directly.
    """

    def __init__(self, import_path: str) -> None:
        self._import_path = import_path

    @cached_property
    def _classes(self) -> dict[str, type[Role]]:
        classes: dict[str, type[Role]] = load(self._import_path)
        return classes

    def __getitem__(self, name: str) -> type[Role]:
        return self._classes[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._classes)

    def __len__(self) -> int:
        return len(self._classes)


def load_pattern(name: str) -> Pattern:
    """Return a built-in pattern, or the one in a file of the user. Raises BadInput if that file is invalid."""
    if is_own_file(name):
        activate_file(name)
        return cast("Pattern", load_own(name, "Pattern(...) in a variable", lambda value: isinstance(value, Pattern)))
    import_paths = load("chaosctl.patterns:PATTERNS")  # Loaded late, because the patterns import this module.
    return cast("Pattern", load(import_paths[name]))


def majority(members: int) -> int:
    """Return the smallest group size at which any two groups of members overlap."""
    return members // 2 + 1


def server_of(node: str) -> str:
    """Return the name of a node's database server, such as "n1-db"."""
    return f"{node}{SERVER_SUFFIX}"


def node_of(server: str) -> str:
    """Return the node that a database server belongs to."""
    return server.removesuffix(SERVER_SUFFIX)
