"""Reads both directions of one connection, without I/O and without changing a byte."""

from chaosctl.traffic.frame import Frame
from chaosctl.traffic.ids import FollowedIds


class Decoder:
    """Labels the messages of one connection. `kind` is the server's, such as "postgresql"; any other means HTTP."""

    def __init__(self, kind: str | None, ids: FollowedIds | None = None) -> None:
        self.unreadable: str | None = "unknown protocol"
        """Why no more frames will come, such as "TLS". It is set once."""

    def feed(self, data: bytes, *, from_client: bool) -> list[Frame]:
        """Return the messages that end in these bytes, in order. Call it before you pass them on. It never raises."""
        return []
