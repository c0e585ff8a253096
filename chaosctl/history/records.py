"""The row types of a run's JSONL files, and functions that read them one row at a time.

Times are nanoseconds since time 0, the moment when every node had answered `init` or timed out.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from sys import intern
from typing import Any, Generic, TypeVar

import msgspec

from chaosctl.errors import BadInput, Diagnostic
from chaosctl.history.log_files import read_lines
from chaosctl.node.messages import INDEFINITE, OUTAGES, ErrorCode, error_name
from chaosctl.text import shorten

ORDINARY_REFUSALS = frozenset(error_name(code) for code in ErrorCode if code not in INDEFINITE | OUTAGES)
"""Errors with which a healthy system refuses an operation too, such as `abort`: they are no sign of an outage."""

NOT_SENT = "not-sent"
"""The error of an operation that was due, but that no client sent."""

Row = TypeVar("Row")


class Operation(msgspec.Struct, kw_only=True, omit_defaults=True, gc=False):
    """A row of history.jsonl: the invocation or completion of an operation, as in Jepsen."""

    index: int
    time: int
    process: int
    """A sequential client. After an indeterminate operation, the client continues as a new process."""
    type: str
    """One of invoke, ok, fail (had no effect) and info (indeterminate)."""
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
    """Whether this is a final read."""
    waited: int = 0
    """In an invocation, nanoseconds between when it was due and when it was sent."""
    overhead: int = 0
    """In the answer of a service, nanoseconds spent in chaosctl's timer, pipes and adapter. Only latency omits them."""
    refused: bool = False
    """Whether it failed by a rule of the application, such as a lack of funds."""
    probe: bool = False
    """Whether it was sent in addition to the workload. Probes do not count for availability or latency."""

    @property
    def is_answer(self) -> bool:
        """Whether this row shows that the system was available."""
        return self.type == "ok" or self.refused


class Event(msgspec.Struct, kw_only=True, omit_defaults=True):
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


class Unserved(msgspec.Struct, frozen=True):
    """In the event `not_recovered`: a kind of operation that a node still did not serve, with the last error."""

    node: str
    kind: str
    error: str
    is_final: bool = False
    is_required: bool = False
    """Whether the run shows that a healthy system serves it."""


class MessageRow(msgspec.Struct, kw_only=True, omit_defaults=True, gc=False):  # Millions of them, and none in a cycle.
    """A row of messages.jsonl.gz: the message `id` was sent, delivered or dropped.

    Only `sent` rows have the fields from `process` to `body`. A duplicated message has several `delivered` rows.
    """

    time: int
    id: int
    status: str
    """One of sent, delivered and dropped."""
    process: str = ""
    """The process that wrote the message, whatever it put into `src`."""
    src: str = ""
    dest: str = ""
    type: str = ""
    msg_id: int | None = None
    in_reply_to: int | None = None
    ids: tuple[str, ...] = ()
    """Only an application has this and the next four fields. See `network.labelled.LabelledMessage`."""
    connection: int = 0
    exchange: int = 0
    is_answer: bool = False
    commits: bool = False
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
    phase: str
    """One of armed, applied, healed and never. `why` explains a fault that never started."""
    targets: list[str] = []
    """The nodes that the fault chose."""
    groups: list[list[str]] = []
    """The sides of a partition, if it forms separate groups."""
    cuts: list[list[str]] = []
    """Each blocked link as [from, to]."""
    touched: int = 0
    """In a healed row, the number of messages or nodes that the fault affected."""
    why: str = ""
    details: dict[str, Any] = {}

    @property
    def met_no_traffic(self) -> bool:
        """Whether this row ends a network fault that affected nothing."""
        return self.phase == "healed" and not self.touched and self.kind in ("partition", "delay", "reset")


@dataclass(frozen=True)
class StoredRows(Generic[Row]):
    """The rows of a file that may not fit in memory. Each iteration reads it again, as `read_rows` does."""

    path: Path
    kind: type[Row]

    def __iter__(self) -> Iterator[Row]:
        return read_rows(self.path, self.kind)


def read_rows(path: Path, kind: type[Row]) -> Iterator[Row]:
    """Yield the rows of a file, or none if it does not exist. Raises BadInput for an invalid row.

    A truncated last line is skipped. Use `is_torn` to detect it.
    """
    decode = msgspec.json.Decoder(kind).decode
    for number, line in enumerate(read_lines(path), 1):
        try:
            row = decode(line)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            if not line.endswith(b"\n"):
                return
            raise BadInput([_not_a_row(path, number, line, error)]) from error
        yield row


def read_operations(path: Path) -> Iterator[Operation]:
    """Like `read_rows`, but the rows share their names, which would otherwise take almost half of their memory."""
    for row in read_rows(path, Operation):
        row.type, row.f = intern(row.type), intern(row.f)
        row.node, row.client = intern(row.node), intern(row.client)
        yield row


def _not_a_row(path: Path, number: int, line: bytes, error: Exception) -> Diagnostic:
    source = line.decode("utf-8", "replace").strip()
    shown = shorten(source, 100)
    return Diagnostic(str(path), number, 1, "", f"invalid row of {path.name}: {error}", shown, len(shown))
