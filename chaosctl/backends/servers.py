"""The real servers of a node: what its process hands in where the runner has started a database or a message broker."""

from chaosctl.backends.connection import ServerLink
from chaosctl.backends.sql import SqlDatabase
from chaosctl.node.calls import Backends, BackendStore, Incarnation
from chaosctl.node.host import Settings
from chaosctl.node.role import Database, MessageBroker


class ServerBackends(Backends):
    """Keeps rows at `settings.database` and messages at `settings.broker`; where one is empty, the node does."""

    def __init__(self, settings: Settings, broker_role: str | None) -> None:
        self._database, self._broker, self._broker_role = settings.database, settings.broker, broker_role
        self._link = ServerLink()

    def store(self, node: Incarnation, role: str) -> BackendStore:
        """Return Redis for the role whose messages are the broker's, else the node's store."""
        if not self._broker or role != self._broker_role:
            return super().store(node, role)
        from chaosctl.backends.streams import StreamStore  # noqa: PLC0415 - the client is an extra.

        return StreamStore(self._broker, node, role)

    def database(self, node: Incarnation, role: str, lock_timeout: float) -> Database:
        """Return the node's database server."""
        if not self._database:
            return super().database(node, role, lock_timeout)
        return SqlDatabase(node, role, lock_timeout, self._database, self._link)

    def broker(self, node: Incarnation, role: str) -> MessageBroker | None:
        """Return the message broker of the run."""
        if not self._broker:
            return None
        from chaosctl.backends.streams import StreamBroker  # noqa: PLC0415 - as above.

        return StreamBroker(self._broker, node, role)

    def disconnect(self, *, heal: bool) -> None:
        """Cut the link to the database server, or heal it."""
        self._link.cut(heal=heal)
