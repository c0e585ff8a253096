"""What the roles of one node share during one incarnation.

`Node` builds it when `init` arrives. It includes the `Backends`, which decide whether a role's store, database and
broker are embedded in the node or are real servers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Protocol

import msgspec

from chaosctl.node.clock import NodeClock
from chaosctl.node.database import EmbeddedDatabase, RowLocks
from chaosctl.node.host import Host
from chaosctl.node.points import PointTracker
from chaosctl.node.reporter import EventReporter, HeldEvent
from chaosctl.node.requests import DuplicateFilter
from chaosctl.node.role import Database, MessageBroker, Store
from chaosctl.node.rpcs import PendingRpcs
from chaosctl.node.seeds import LazyRandom
from chaosctl.node.store import NodeStore, RoleStore
from chaosctl.node.wire import MessageEncoder


class Incarnation(msgspec.Struct, frozen=True, eq=False, kw_only=True):  # Faster to create than a dataclass.
    """The state and services that the roles of a node share, from its start until it crashes."""

    number: int
    """How often the node has restarted."""
    node_id: str
    nodes: tuple[str, ...]
    placement: dict[str, tuple[str, ...]]
    """The nodes that host each role."""
    options: object
    """An instance of the pattern's `Options` class."""
    random: LazyRandom
    """Returns the generator that the roles share."""

    host: Host
    """The true time, the disk and the output, which are real or simulated."""
    clock: NodeClock
    """The node's own clock, which faults can skew."""
    encoder: MessageEncoder
    points: PointTracker
    """Holds the node at the steps that faults wait for."""
    store: NodeStore
    """The keys of all roles, in memory and on disk."""
    events: EventReporter
    """Sends the roles' events to the runner."""
    timer_numbers: Iterator[int]
    rpcs: PendingRpcs
    """The requests of this node that wait for a reply."""
    duplicates: DuplicateFilter
    """Keeps duplicates of clients' requests from the roles."""
    transmit: Callable[[bytes], None]
    """Writes one encoded line to the node's output."""
    spawn: Callable[..., None]
    """Starts `function(*arguments)` as a task of the node."""
    backends: Backends


class Backends:
    """Creates embedded storage for roles. A subclass in `chaosctl.services.backends` uses real servers instead."""

    def store(self, node: Incarnation, role: str) -> BackendStore:
        return RoleStore(node.store, node.points, role)

    def database(self, node: Incarnation, role: str, lock_timeout: float) -> Database:
        locks = RowLocks(node.host.scheduler, node.clock, lock_timeout)
        return EmbeddedDatabase(node.store, node.points, role, locks, incarnation=node.number)

    def broker(self, node: Incarnation, role: str) -> MessageBroker | None:  # noqa: ARG002 - for subclasses.
        """Return a client of the message broker, or None if nodes send messages directly."""
        return None

    def disconnect(self, *, heal: bool) -> None:
        """Break the connections to the database server, or allow new ones if `heal` is set."""


class BackendStore(Store, Protocol):
    """A `Store` with the additional members that the node needs."""

    @property
    def held(self) -> list[HeldEvent] | None:
        """The list in which the role's durable events wait for this store's next sync.

        A durable event must be saved atomically with the write that it describes. So a store on a server saves these
        events itself. An embedded store returns None, because the node saves them on the same disk.
        """

    async def open(self) -> None:
        """Load the stored keys. Called once, before the role starts."""
