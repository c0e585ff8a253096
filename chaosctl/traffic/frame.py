"""What a decoder says about one message."""

import msgspec


class Frame(msgspec.Struct, frozen=True, kw_only=True):
    """A message with a label. Handshakes and heartbeats get no frame: they are the bytes between frames."""

    start: int
    """Where the message begins in the bytes that were just fed, or 0 if it began in earlier ones."""
    end: int
    """One past its last byte, which is always among those just fed."""
    label: str
    """Such as `COMMIT (INSERT payments)`: the same for every request, without values or secrets."""
    is_answer: bool = False
    commits: bool = False
    """The message may make a lasting change, or answers such a message without an error."""
    exchange: int = 0
    """Shared, within one connection, by a request and its answer, a whole transaction, or a delivery and its ack."""
    ids: frozenset[str] = frozenset()
    """The followed IDs in this message, or in those that an AMQP ack settles. Others of its exchange may have more."""
