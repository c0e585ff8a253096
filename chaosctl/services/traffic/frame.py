"""The result of decoding: one message of a connection, with its label and its place in the bytes.

The runner needs the place to drop or delay exactly this message, and the other fields to tell which request of a client
it belongs to and whether it changes anything.
"""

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
    """A number that related messages of one connection share.

    Those are a request and its answer, all messages of a transaction, or a broker's delivery and its ack.
    """
    ids: frozenset[str] = frozenset()
    """The IDs of clients' requests that occur in this message, among those that `FollowedIds` looks for.

    An AMQP ack has the IDs of the messages that it acknowledges. Other messages may lack the ID of their request: a
    COMMIT has none, but the INSERT with the same `exchange` does.
    """
