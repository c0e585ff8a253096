"""The rows of a run's files: operations, events, messages' fates, faults. Times are int nanoseconds since time 0.

Time 0 is when every node had answered init, or was given up. Operations follow Jepsen's form.
"""

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from sys import intern
from typing import Any, TypeVar

import msgspec

from chaosctl.errors import BadInput, Diagnostic, cannot_read
from chaosctl.node.messages import INDEFINITE, OUTAGES, ErrorCode, error_name

OWN_RULES = frozenset(error_name(code) for code in ErrorCode if code not in INDEFINITE | OUTAGES)
"""Errors with which a healthy system refuses an operation too, such as `abort`: they are no sign of an outage."""

NOT_SENT = "not-sent"
"""The error of an operation that was due, but that no client sent."""


class Operation(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A row of history.jsonl: an invocation or its completion. `type` is invoke, ok, fail or info.

    `process` is the logical client (retired after an `info`), `client` its id on the network, `node` whom it asked.
    `value` is the argument at invoke and the result at ok. `final` marks the final reads and audits.
    `waited` (ns, at invoke) is how long the operation had been due when it was sent.
    `refused` marks a failure by the system's rules, such as a lack of funds.
    `probe` marks an operation that chaosctl sent beside the load. It does not count for availability or latency.
    """

    index: int
    time: int
    process: int
    type: str
    f: str
    value: Any = None
    error: list[Any] | None = None
    node: str = ""
    client: str = ""
    final: bool = False
    waited: int = 0
    refused: bool = False
    probe: bool = False

    @property
    def is_answer(self) -> bool:
        """Whether this row shows a system that serves."""
        return self.type == "ok" or self.refused


class Event(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A row of events.jsonl: what a node emitted, or what the runner saw of it (then `role` is "runner").

    The runner's own: started, exited {status, expected}, killed, synced {writes, duration_ns}, point_reached {point},
    malformed {line, why, count}, unsteady, and whatever `problem` is named.
    """

    time: int
    node: str
    event: str
    role: str = ""
    incarnation: int = 0
    id: str = ""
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
    """A row of messages.jsonl: one step in the fate of the message `id`.

    `fate` is sent, delivered or dropped. Only `sent` rows carry process (who wrote the line), src, dest, type, msg_id,
    in_reply_to and body; `dropped` rows say `why` (loss, cut, dest-dead, inbox-full, ...). A duplicate is delivered
    more than once. `faults` are indexes of the fault occurrences that touched it.
    """

    time: int
    id: int
    fate: str
    process: str = ""
    src: str = ""
    dest: str = ""
    type: str = ""
    msg_id: int | None = None
    in_reply_to: int | None = None
    body: msgspec.Raw = msgspec.Raw(b"")
    why: str = ""
    faults: list[int] = []


class FaultRow(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A row of faults.jsonl. `phase` is armed, applied, healed or never (with `why`).

    `occurrence` numbers every application of any fault in the run, from 0; an applied row and its healed row share it.
    `targets` are node names as resolved; `groups` the sides of a partition where links are cut into clean groups;
    `cuts` every cut link as [from, to]; `touched` (healed) how many messages or nodes it really hurt.
    """

    time: int
    occurrence: int
    name: str
    kind: str
    phase: str
    targets: list[str] = []
    groups: list[list[str]] = []
    cuts: list[list[str]] = []
    touched: int = 0
    why: str = ""
    details: dict[str, Any] = {}

    @property
    def met_no_traffic(self) -> bool:
        """Whether this is the end of a fault of connections that no node used."""
        return self.phase == "healed" and not self.touched and self.kind in ("partition", "delay", "reset")


# Reads the rows of one JSONL file in order, one at a time: a message log may be larger than memory.


Row = TypeVar("Row")


def read_rows(path: Path, kind: type[Row]) -> Iterator[Row]:
    """Yield the file's rows; raises BadInput with the line where one is no row of this kind.

    A file that isn't there has no rows. A last line without its newline was cut short when the run died: it is a row
    if it is whole, else it is left out (`is_torn` tells).
    """
    return _rows(path, msgspec.json.Decoder(kind).decode)


def read_events(path: Path) -> Iterator[Event]:
    """Yield the rows of events.jsonl, as `read_rows` does. Equal fields are one object, which nobody may change.

    What all nodes say of a log entry then takes the memory of one: a quarter of it all, where 40 replicate a log.
    """
    decode, decode_fields = msgspec.json.Decoder(_EventLine).decode, msgspec.json.Decoder(dict[str, Any]).decode
    known: dict[bytes, dict[str, Any]] = {}

    def event_of(line: bytes) -> Event:
        row = decode(line)
        written = bytes(row.fields)
        fields = known.get(written)
        if fields is None:
            fields = known[written] = decode_fields(written)
        node, event, role = intern(row.node), intern(row.event), intern(row.role)
        return Event(
            time=row.time, node=node, event=event, role=role, incarnation=row.incarnation, id=row.id, fields=fields
        )

    return _rows(path, event_of)


class _EventLine(Event):
    """An Event whose fields are not read yet."""

    fields: msgspec.Raw = msgspec.Raw(b"{}")  # type: ignore[assignment]


def _rows(path: Path, decode: Callable[[bytes], Row]) -> Iterator[Row]:
    try:
        with path.open("rb") as file:
            for number, line in enumerate(file, 1):
                try:
                    row = decode(line)
                except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
                    if not line.endswith(b"\n"):
                        return
                    raise BadInput([_not_a_row(path, number, line, error)]) from error
                yield row
    except FileNotFoundError:
        return
    except OSError as error:
        raise cannot_read(path, error) from error


def is_torn(path: Path) -> bool:
    """Return whether the file's last line was cut short: a run that died in the middle of writing it."""
    try:
        with path.open("rb") as file:
            if file.seek(0, os.SEEK_END) == 0:
                return False
            file.seek(-1, os.SEEK_END)
            return file.read(1) != b"\n"
    except FileNotFoundError:
        return False
    except OSError as error:
        raise cannot_read(path, error) from error


def _not_a_row(path: Path, number: int, line: bytes, error: Exception) -> Diagnostic:
    source = line.decode("utf-8", "replace").strip()
    shown = source if len(source) <= 100 else source[:97] + "..."
    return Diagnostic(str(path), number, 1, "", f"invalid row of {path.name}: {error}", shown, len(shown))
