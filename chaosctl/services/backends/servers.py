"""Connects a node's roles to the database server and the message broker that the runner has started.

A node process gets their addresses in its `Settings`. The roles see the same interfaces as with embedded storage, so a
pattern runs unchanged on PostgreSQL, MariaDB or Redis.

Each incarnation of a node gets new stores, databases and brokers. The *broker role* is the role that keeps its own keys
in the message broker, if the pattern has one.
"""

from chaosctl.node.host import Settings
from chaosctl.node.incarnation import Backends, BackendStore, Incarnation
from chaosctl.node.role import Database, MessageBroker
from chaosctl.services.backends.connection import ServerLink
from chaosctl.services.backends.sql import SqlDatabase


class ServerBackends(Backends):
    """Uses `settings.database` and `settings.broker`, and falls back to the node's own storage if one is empty."""

    def __init__(self, settings: Settings, broker_role: str | None) -> None:
        self._database = settings.database
        self._broker = settings.broker
        self._broker_role = broker_role
        self._link = ServerLink()

    def store(self, node: Incarnation, role: str) -> BackendStore:
        """Return a store in Redis for the broker role, and the node's own store for any other."""
        if not self._broker or role != self._broker_role:
            return super().store(node, role)
        from chaosctl.services.backends.stream_store import StreamStore  # noqa: PLC0415 - an optional dependency.

        return StreamStore(self._broker, node, role)

    def database(self, node: Incarnation, role: str, lock_timeout: float) -> Database:
        if not self._database:
            return super().database(node, role, lock_timeout)
        return SqlDatabase(node, role, lock_timeout, self._database, self._link)

    def broker(self, node: Incarnation, role: str) -> MessageBroker | None:
        if not self._broker:
            return None
        from chaosctl.services.backends.streams import StreamBroker  # noqa: PLC0415 - as above.

        return StreamBroker(self._broker, node, role)

    def disconnect(self, *, heal: bool) -> None:
        """Cut the link to the database server, or heal it."""
        if heal:
            self._link.heal()
        else:
            self._link.cut()
