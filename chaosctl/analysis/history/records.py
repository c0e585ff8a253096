"""The row types of a run's JSONL files, and functions that read them one row at a time.

    history.jsonl       Operation    what clients asked, and what they were told
    events.jsonl.gz     EventRow     what happened inside the nodes, and to their processes
    messages.jsonl.gz   MessageRow   every message on the network
    faults.jsonl        FaultRow     when each fault started and ended

The runner writes these files. It greets each node with the message `init`. Times are nanoseconds since time 0, the
moment when every node had answered that or timed out.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from sys import intern
from typing import Any, Generic, Literal, TypeVar

import msgspec

from chaosctl.analysis.history.files.log_files import read_lines
from chaosctl.node.messages import INDEFINITE_ERRORS, OUTAGE_ERRORS, ErrorCode, error_name
from chaosctl.support.errors import BadInput, Diagnostic
from chaosctl.support.text import shorten

END_OF_TIME = 2**62
"""Stands for the time, or the index in the history, of something that did not happen. It sorts after all real ones."""

BEFORE_FIRST_ROW = -1
"""An index before all rows of the history. The initial value of a key counts as written there."""

ORDINARY_REFUSALS = frozenset(error_name(code) for code in ErrorCode if code not in INDEFINITE_ERRORS | OUTAGE_ERRORS)
"""Errors with which a healthy system refuses an operation too, such as `abort`: they are no sign of an outage."""

NOT_SENT = "not-sent"
"""The error of an operation that was due, but that no client sent."""

MAX_QUOTED_CHARS = 100
"""How much of an invalid row an error message shows."""

Outcome = Literal["ok", "fail", "info"]
"""How an operation ended, in Jepsen's words: it took effect, it had no effect, or the client cannot know."""

MessageStatus = Literal["sent", "delivered", "dropped"]

FaultPhase = Literal["armed", "applied", "healed", "never"]
"""The state of a fault.

- `armed`: it waits for its trigger, such as a node that reaches a named point in its code.
- `applied`: it has started.
- `healed`: it has ended.
- `never`: it did not start at all.
"""

OutageSymptom = Literal["fails", "refuses", "exits"]
"""How a node does not serve: with errors or silence, with a "no" to everything, or in a crash loop."""

Row = TypeVar("Row")


class Operation(msgspec.Struct, kw_only=True, omit_defaults=True, gc=False):
    """A row of history.jsonl: the invocation or completion of an operation, as in Jepsen."""

    index: int
    """The row's position in the history. Unlike times, indexes are never equal."""
    time: int
    process: int
    """A sequential client. After an `info` outcome it gets a new number, as that operation may still be running."""
    type: Literal["invoke", Outcome]
    f: str
    """The operation's name."""
    value: Any = None
    """The result in an ok row, otherwise the argument."""
    error: list[Any] | None = None
    """The error's name, optionally followed by a text."""
    node: str = ""
    client: str = ""
    """The client's address on the network."""
    final: bool = False
    """Whether this is a final read: one that reads the remaining state after the workload has stopped."""
    waited: int = 0
    """In an invocation, nanoseconds between when it was due and when it was sent."""
    overhead: int = 0
    """In the answer of a real service, nanoseconds that chaosctl itself added. Latency excludes them; `time` does not.

    They were spent in timers, in pipes, and in the adapter.
    """
    refused: bool = False
    """Whether it failed by a rule of the application, such as a lack of funds."""
    probe: bool = False
    """Whether it was sent in addition to the workload, as a retry is. It does not count for availability or latency."""

    @property
    def is_answer(self) -> bool:
        """Whether this row shows that the system was available."""
        return self.type == "ok" or self.refused


class EventRow(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A row of events.jsonl.gz: an event that a node emitted, or that the runner observed, such as a node's exit."""

    time: int
    node: str
    event: str
    role: str = ""
    """The role that emitted it, or "runner"."""
    incarnation: int = 0
    """How often the node had restarted."""
    id: str = ""
    """`node/incarnation/number`, by which duplicates are dropped."""
    fields: dict[str, Any] = {}


class UnservedOperation(msgspec.Struct, frozen=True):
    """A kind of operation that a node still did not serve after a fault. The event `not_recovered` lists these."""

    node: str
    kind: str
    error: str
    """The error of the last attempt."""
    is_final: bool = False
    """Whether the operation is a final read."""
    is_required: bool = False
    """Whether the run shows that a healthy system serves it."""
    symptom: OutageSymptom = "fails"
    key: str = ""
    """Set if the operation fails only for this key."""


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
    ids: tuple[str, ...] = ()
    """The request IDs in the message. This field and the next four are set only in runs of a user's application."""
    connection: int = 0
    """The number of its connection, from 1. A message to or from a client has 0."""
    exchange: int = 0
    """The number of its exchange on that connection: one transaction, or one request with its answer."""
    is_answer: bool = False
    commits: bool = False
    """Whether it asks for a lasting change, as COMMIT does, or confirms one."""
    body: msgspec.Raw = msgspec.Raw(b"")
    why: str = ""
    """Why it was dropped, such as loss, cut, dest-dead or inbox-full."""
    faults: list[int] = []
    """The fault occurrences that affected it."""


class FaultRow(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A row of faults.jsonl: a change in the state of a fault."""

    time: int
    occurrence: int
    """Numbers all applications of faults in the run, from 0. An applied row and its healed row share it."""
    name: str
    kind: str
    phase: FaultPhase
    targets: list[str] = []
    """The nodes that the fault chose."""
    groups: list[list[str]] = []
    """The sides of a partition, if it forms separate groups."""
    cuts: list[list[str]] = []
    """Each blocked link as [from, to]."""
    touched: int = 0
    """In a healed row, the number of messages or nodes that the fault affected."""
    why: str = ""
    """Why the fault never started."""
    details: dict[str, Any] = {}

    @property
    def met_no_traffic(self) -> bool:
        """Whether this row ends a network fault that affected nothing."""
        is_network_fault = self.kind in ("partition", "delay", "reset", "half-open")
        return self.phase == "healed" and not self.touched and is_network_fault


@dataclass(frozen=True)
class StoredRows(Generic[Row]):
    """The rows of a file that may not fit in memory. Each iteration reads it again, as `read_rows` does."""

    path: Path
    row_type: type[Row]

    def __iter__(self) -> Iterator[Row]:
        return read_rows(self.path, self.row_type)


def read_rows(path: Path, row_type: type[Row]) -> Iterator[Row]:
    """Yield the rows of a file, or none if it does not exist. Raises BadInput for an invalid row.

    A truncated last line is skipped. Use `is_torn` to detect it.
    """
    decode = msgspec.json.Decoder(row_type).decode
    for number, line in enumerate(read_lines(path), 1):
        try:
            row = decode(line)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            if not line.endswith(b"\n"):
                return
            raise BadInput([_invalid_row_diagnostic(path, number, line, error)]) from error
        yield row


def read_operations(path: Path) -> Iterator[Operation]:
    """Like `read_rows`, but equal names become one string. Separate copies would take almost half of the memory."""
    for row in read_rows(path, Operation):
        row.f = intern(row.f)
        row.node = intern(row.node)
        row.client = intern(row.client)
        yield row


def _invalid_row_diagnostic(path: Path, number: int, line: bytes, error: Exception) -> Diagnostic:
    source = line.decode("utf-8", "replace").strip()
    excerpt = shorten(source, MAX_QUOTED_CHARS)
    return Diagnostic(str(path), number, 1, "", f"invalid row of {path.name}: {error}", excerpt, len(excerpt))
