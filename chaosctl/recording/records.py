"""The row types of a run's JSONL files. `files/log_files.py` reads them.

    history.jsonl       Operation    the requests of clients, and their responses
    events.jsonl.gz     EventRow     what happened inside the nodes, and to their processes
    messages.jsonl.gz   MessageRow   every message on the network
    faults.jsonl        FaultRow     when each fault started and ended (faults/row.py)

Times are nanoseconds since time 0, the moment when every node had responded to `init` or timed out.
"""

from typing import Any, Literal

import msgspec

from chaosctl.node.messages import INDEFINITE_ERRORS, OUTAGE_ERRORS, UNCLEAR, ErrorCode, TimerSetting, error_name
from chaosctl.recording.record_fields import FieldReport
from chaosctl.recording.record_versions import VersionedValue

BEFORE_FIRST_ROW = -1
"""An index before all rows of the history. The initial value of a key counts as written there."""

ORDINARY_REJECTIONS = frozenset(error_name(code) for code in ErrorCode if code not in INDEFINITE_ERRORS | OUTAGE_ERRORS)
"""Errors that a healthy system returns too, such as `abort`, and that therefore do not indicate an outage."""

NO_REPLY_ERRORS = frozenset({"net-timeout", "connection-refused", "connection-broken"})
"""Failures in which the node sent nothing back. With any other error, the node is up and has rejected the operation."""

CANNOT_SERVE = error_name(ErrorCode.TEMPORARILY_UNAVAILABLE)
"""The error of a node that is temporarily unavailable and has changed nothing, so a client may retry on another."""

REJECTED_REPEAT = error_name(ErrorCode.KEY_ALREADY_EXISTS)
"""The error of a write that got a status such as 400, after another of its attempts may have taken effect."""

NOT_SENT = "not-sent"
"""The error of an operation that was due, but that no client sent."""

Outcome = Literal["ok", "fail", "info"]
"""How an operation ended, in Jepsen's words: it took effect, it had no effect, or the client cannot know."""

MessageStatus = Literal["sent", "delivered", "dropped"]


class Operation(msgspec.Struct, kw_only=True, omit_defaults=True, gc=False):
    """A row of history.jsonl: the invocation or completion of an operation, as in Jepsen."""

    index: int
    """The row's position in the history. Unlike times, indexes are never equal."""
    time: int
    process: int
    """The number of a client that sends one operation at a time.

    After an `info` outcome the client gets a new number, because its last operation may still be running.
    """
    type: Literal["invoke", Outcome]
    f: str
    """The operation's name."""
    value: Any = None
    """The result in an ok row, otherwise the argument."""
    error: list[Any] | None = None
    """The error's name, optionally followed by a message."""
    status: int = 0
    """The HTTP status of an error, or 0 if no response came. It may also be 0 if the error's meaning is known."""
    retry_after: int = 0
    """With the status 429, nanoseconds for which the service has asked its client to wait. Otherwise 0."""
    timer: TimerSetting | None = None
    """The timer of the pattern whose expiry caused the error."""
    no_connection: bool = False
    """Whether the error is that of an adapter which could not connect to its node."""
    node: str = ""
    refused_by: dict[str, int] = {}
    """In a completion: the nodes that rejected the operation before the client tried `node`, and when each did."""
    home: str = ""
    """In an invocation: the node to which the client belongs, if it has failed over to another `node`."""
    region: str = ""
    """In an invocation: where the client is. If that region has no serving node, it is also the client's `home`."""
    client: str = ""
    """The client's address on the network."""
    final: bool = False
    """Whether this is a final read: one that reads the remaining state after the workload has stopped."""
    waited: int = 0
    """In an invocation, nanoseconds between when it was due and when it was sent."""
    overhead: int = 0
    """In a real service's response, nanoseconds that chaosctl itself added. Latency excludes them; `time` does not.

    They were spent in timers, in pipes, and in the adapter.
    """
    refused: bool = False
    """Whether a business rule of the application rejected it, for example for insufficient funds."""
    deferred: bool = False
    """In a success: whether the service has only accepted the write, with status 202, and may carry it out later."""
    fields: FieldReport | None = None
    """In the successful read of a record: its other fields, unless all are as expected."""
    version: VersionedValue | None = None
    """In the successful read of a record: its version. In the invocation of a write: the version that it sends."""
    probe: bool = False
    """Whether it was sent in addition to the workload, as a retry is. It does not count for availability or latency."""
    steady: bool = False
    """Whether it is a probe that keeps up a rare kind of operation. Such a probe counts for the bounds of downtime."""

    @property
    def is_result(self) -> bool:
        """Whether this row shows that the system was available."""
        return self.type == "ok" or self.refused

    @property
    def is_unclear(self) -> bool:
        """Whether a read has returned no value, but a new field. That proves neither a loss nor an outage."""
        return self.error is not None and self.error[:1] == [UNCLEAR]

    @property
    def error_label(self) -> str:
        """What reports call the error, such as "net-timeout" or "status 500". It is empty without an error."""
        return label_of_error(str(self.error[0]), self.status) if self.error else ""

    @property
    def error_description(self) -> str:
        """The label and the message of the error. If the message has the HTTP status, it stands alone."""
        _name, *details = self.error or [""]
        message = ": ".join(str(detail) for detail in details if detail)
        if self.status and self.error_label in message:
            return message
        return f"{self.error_label}: {message}" if message else self.error_label


def label_of_error(name: str, http_status: object) -> str:
    """Return the HTTP status of a failure, which the user can find in the program's code, or else the error's name."""
    if http_status and name not in ORDINARY_REJECTIONS:
        return f"status {http_status}"
    return name


class EventRow(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A row of events.jsonl.gz: an event that a node emitted, or that the runner observed, such as a node's exit."""

    time: int
    node: str
    event: str
    role: str = ""
    """The role that emitted it, or "runner"."""
    incarnation: int = 0
    """How many times the node had restarted."""
    id: str = ""
    """`node/incarnation/number`, by which duplicates are dropped."""
    after_message: int = 0
    """The id of the last message that was sent before it. This orders an event and a message with the same time."""
    cause: int = 0
    """The id of the message that the node was handling when it emitted the event, or 0."""
    timer: int = 0
    """The number of the timer that woke the emitting task, as in `MessageRow.timer`."""
    durable: bool = False
    """Whether it describes a write that is on disk."""
    ahead_of_disk: bool = False
    """Whether its node had writes that were not yet fsynced, so that a crash may undo what it describes."""
    fields: dict[str, Any] = {}


# `gc=False` spares the garbage collector millions of rows. That is safe because no row is part of a reference cycle.
class MessageRow(msgspec.Struct, kw_only=True, omit_defaults=True, gc=False):
    """A row of messages.jsonl.gz: the message `id` was sent, delivered or dropped.

    Only `sent` rows have the fields from `process` to `body`. A duplicated message has several `delivered` rows.
    """

    time: int
    id: int
    status: MessageStatus
    process: str = ""
    """The process that wrote the message, whatever it put into `src`."""
    src: str = ""
    dest: str = ""
    type: str = ""
    msg_id: int | None = None
    in_reply_to: int | None = None
    cause: int = 0
    """The id of the message that the sending task was handling, or 0. Only patterns record it (node/causes.py)."""
    timer: int = 0
    """The number of the timer that woke the sending task after it had received `cause`, or 0 if no timer did."""
    ids: tuple[str, ...] = ()
    """The request IDs in the message. This field and the next six are set only in runs of a user's application."""
    connection: int = 0
    """The number of its connection, from 1. A message to or from a client has 0."""
    exchange: int = 0
    """The number of its exchange on that connection: one transaction, or one request with its response."""
    is_answer: bool = False
    commits: bool = False
    """Whether it requests a durable change, as COMMIT does, or acknowledges one."""
    is_deadlock: bool = False
    """Whether it is the error with which a database resolves a deadlock."""
    sql: str = ""
    """Its statements, abridged, with `?` for each value."""
    body: msgspec.Raw = msgspec.Raw(b"")
    why: str = ""
    """Why it was dropped, such as loss, cut, dest-dead or inbox-full."""
    faults: list[int] = []
    """The fault occurrences that affected it."""
