"""Turns the rows of an imported history into operations and faults, whatever the file's format was.

An operation has two rows: its *invocation*, and a *completion* of the type ok, fail or info (outcome unknown). `f` is
its name. Other tools may omit times, processes, invocations or names. The builder fills them in without adding an order
that the file does not state, because an invented order could make a correct history fail.

For example, the two rows `ok write 1` and `ok read 1` of one client (a *process*) get an invocation each, and times
1 ms apart. Rows of the *nemesis*, Jepsen's process for faults, become faults.
"""

import difflib
import json
import re
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Any, NamedTuple

from chaosctl.analysis.facts.data.micro_ops import MICRO_OP_LENGTH, READS, WRITES
from chaosctl.faults.row import FaultPhase, FaultRow, ForeignFault
from chaosctl.recording.records import Operation
from chaosctl.support.text import shorten

ROW_TYPES = ("invoke", "ok", "fail", "info")

ROW_INTERVAL_NS = 1_000_000
"""Time between two rows of a history without times."""

MAX_TIME_NS = 1 << 62
"""A valid time is closer to 0 than this. From here on, it would not sort before `records.END_OF_TIME`."""


TRANSACTIONS_NOTE = "Every value is a list of reads and writes, so each operation counts as a transaction."
NO_INVOCATIONS_NOTE = (
    "The history has no invocations. Each operation counts from the end of the previous one of its process."
)


NEMESIS = "nemesis"
"""The name of Jepsen's fault process, and of a fault whose operations are plain `start` and `stop`."""


@dataclass(frozen=True)
class RawRow:
    """A parsed row, with its line number in the file. It is not validated yet, so a field may have any type."""

    line: int
    process: Any
    type: Any
    f: Any
    value: Any
    time: Any = None
    error: Any = None
    index: int | None = None
    node: str = ""
    client: str = ""
    is_final: bool = False
    has_key: bool = False
    """Whether the row had a separate key. Then `value` is [key, value]."""


class BuiltHistory(NamedTuple):
    """What the rows of a file have become."""

    operations: list[Operation]
    faults: list[FaultRow]
    has_times: bool
    """Whether every row has a valid time. Otherwise the rows are placed ROW_INTERVAL_NS apart."""
    notes: list[str]
    """Sentences that tell the user what had to be assumed."""


AddError = Callable[[int, str], None]
"""Takes the line number of an invalid row, and what is wrong with it."""


def build_history(rows: list[RawRow], add_error: AddError) -> BuiltHistory:
    """Fill in what the rows omit, then validate them one by one."""
    notes = []
    client_rows = [row for row in rows if row.process != NEMESIS]
    if _are_transactions(client_rows):
        if any(row.f != "txn" for row in client_rows):
            notes.append(TRANSACTIONS_NOTE)
        rows = [row if row.process == NEMESIS else _as_full_transaction(row) for row in rows]

    if client_rows and all(row.type != "invoke" for row in client_rows):
        notes.append(NO_INVOCATIONS_NOTE)
        rows = _with_invocations(rows)

    if odd := next((row for row in rows if row.time is not None and not _is_valid_time(row.time)), None):
        notes.append(f"The time in line {odd.line} is not whole nanoseconds, so only the order of rows counts.")

    builder = _Builder(rows, add_error)
    for row in rows:
        builder.add_row(row)
    return BuiltHistory(builder.operations, builder.nemesis.faults, builder.has_times, notes)


def first_row_out_of_time(rows: list[RawRow]) -> RawRow | None:
    """Return the first row of a client that has an earlier time than the one above it."""
    timed = (row for row in rows if row.process != NEMESIS and _is_valid_time(row.time))
    return next((row for above, row in pairwise(timed) if row.time < above.time), None)


def operations_by_time(rows: list[RawRow]) -> list[Operation]:
    """Return the operations in the order of their times, or none if the times give no valid history.

    That is so if a row has no time, or an operation ends before it begins. Rows with equal times keep their order.
    """
    rows = [replace(row, index=None) for row in rows if row.process != NEMESIS]
    if not all(_is_valid_time(row.time) for row in rows):
        return []
    errors: list[str] = []
    built = build_history(sorted(rows, key=lambda row: row.time), lambda _line, error: errors.append(error))
    return [] if errors else built.operations


class _Builder:
    """Pairs each completion with the open invocation of its process, and gives every row an index and a time."""

    def __init__(self, rows: list[RawRow], add_error: AddError) -> None:
        self.operations: list[Operation] = []
        self.nemesis = _NemesisLog()
        self.has_times = all(_is_valid_time(row.time) for row in rows)
        self._add_error = add_error
        self._processes = _ProcessNumbers(rows)
        self._open_invocations: dict[int, Operation] = {}
        self._anonymous_processes: set[int] = set()
        """An invocation without a process gets a process of its own. These are the ones that have not completed yet."""

    def add_row(self, row: RawRow) -> None:
        if row.type is None:
            self._add_error(row.line, f"row has no type. Valid types: {', '.join(ROW_TYPES)}.")
        elif row.type not in ROW_TYPES:
            close_matches = difflib.get_close_matches(str(row.type), ROW_TYPES, 1)
            hint = f'Did you mean "{close_matches[0]}"?' if close_matches else f"Valid types: {', '.join(ROW_TYPES)}."
            self._add_error(row.line, f"unknown type {quote(row.type)}. {hint}")
        elif row.process == NEMESIS:
            if isinstance(row.f, str) and row.type != "invoke":  # Jepsen logs both rows of a nemesis as "info".
                self.nemesis.add_operation(row.f, row.value, self._time_ns(row))
        elif row.type == "invoke":
            self._add_invocation(row)
        else:
            self._add_completion(row)

    def _add_invocation(self, row: RawRow) -> None:
        if not isinstance(row.f, str) or not row.f:
            self._add_error(row.line, f"f must be the name of the operation, not {quote(row.f)}.")
            return
        process = self._processes.assign(_anonymous_name(row) if row.process is None else row.process)
        if row.process is None:
            self._anonymous_processes.add(process)
        self._open_invocations[process] = self._add_operation(row, process, row.f)

    def _add_completion(self, row: RawRow) -> None:
        """Add a completion, if it fits the open operation of its process."""
        process = self._find_anonymous_process(row) if row.process is None else self._processes.assign(row.process)
        if process is None:
            return
        invoked = self._open_invocations.get(process)
        if invoked is None or row.f not in (None, invoked.f):
            started = invoked.f if invoked else "no operation"
            self._add_error(row.line, f"process {_process_name(row.process)} completes {row.f}, but started {started}.")
            return

        del self._open_invocations[process]
        self._anonymous_processes.discard(process)
        completed = self._add_operation(row, process, invoked.f)

        # A file may give these fields in only one of the two rows.
        invoked.final = completed.final = invoked.final or completed.final
        invoked.node = invoked.node or completed.node
        completed.node = completed.node or invoked.node

    def _find_anonymous_process(self, row: RawRow) -> int | None:
        """Return the process of the only open operation that the row can complete. Otherwise report an error."""
        candidates = [
            process for process in self._anonymous_processes if row.f in (None, self._open_invocations[process].f)
        ]
        if len(candidates) == 1:
            return candidates[0]
        if candidates:
            self._add_error(row.line, f"row has no process, and could complete any of {len(candidates)} operations.")
        else:
            self._add_error(row.line, "row has no process, and no pending invocation matches it.")
        return None

    def _add_operation(self, row: RawRow, process: int, f: str) -> Operation:
        if self.operations and row.index is not None and row.index <= self.operations[-1].index:
            previous_index = self.operations[-1].index
            self._add_error(row.line, f"index {row.index} follows {previous_index}, but indexes must increase.")

        operation = Operation(
            index=len(self.operations) if row.index is None else row.index,
            time=self._time_ns(row),
            process=process,
            type=row.type,
            f=f,
            value=row.value,
            error=row.error if isinstance(row.error, list | None) else [row.error],
            node=row.node,
            client=row.client or self._processes.names.get(process, ""),
            final=row.is_final,
        )
        self.operations.append(operation)
        return operation

    def _time_ns(self, row: RawRow) -> int:
        """Return the row's time in nanoseconds. Within a log, times never decrease, and so agree with its order."""
        if not self.has_times:
            return len(self.operations) * ROW_INTERVAL_NS
        log = self.nemesis.faults if row.process == NEMESIS else self.operations
        previous_ns = log[-1].time if log else -MAX_TIME_NS
        return max(previous_ns, int(row.time))


class _ProcessNumbers:
    """Numbers the processes that have names: downwards from -1, or from below the lowest number in the file."""

    def __init__(self, rows: list[RawRow]) -> None:
        self.names: dict[int, str] = {}
        self._numbers: dict[str, int] = {}
        self._lowest = min([0, *(row.process for row in rows if type(row.process) is int)])

    def assign(self, process: object) -> int:
        """Return the number of a process. A name gets the next free one when it first appears."""
        if type(process) is int:
            return process
        name = _process_name(process)
        if name not in self._numbers:
            self._lowest -= 1
            self._numbers[name] = self._lowest
            self.names[self._lowest] = name
        return self._numbers[name]


# Faults.

END_PREFIX = re.compile(r"(?:stop|heal|resume|restart)-?")
START_PREFIX = re.compile(r"start-?")


@dataclass
class _NemesisLog:
    """Collects fault rows from the operations of the nemesis.

    The *nemesis* is the process that injects the faults of a Jepsen test. Its operations have no fixed names, so this
    class follows the conventions:

        start-partition ... stop-partition     a fault named "partition"
        kill ... start                         a fault named "kill", because `start` restarts the killed nodes
        start ... stop                         a fault named "nemesis"

    Jepsen logs each operation twice, as it begins and as it ends. A fault starts or ends with the first of the two
    rows.
    """

    faults: list[FaultRow] = field(default_factory=list)
    active_occurrences: dict[str, int] = field(default_factory=dict)
    """For the name of each active fault, the number that links the row of its start to that of its end."""
    next_occurrence: int = 0
    previous_operation: str | None = None

    def add_operation(self, operation: str, value: object, time_ns: int) -> None:
        """Start or end the faults that an operation names."""
        if operation == self.previous_operation:  # The operation's second row.
            return
        self.previous_operation = operation

        if prefix := END_PREFIX.match(operation):
            name = operation[prefix.end() :]
            for active_name in list(self.active_occurrences):
                if not name or name == active_name:  # A plain `stop` ends all faults.
                    self._end(active_name, time_ns)
        elif operation == "start" and "kill" in self.active_occurrences:
            self._end("kill", time_ns)
        else:
            name = START_PREFIX.sub("", operation, count=1) or NEMESIS
            self._start(name, value, time_ns)

    def _start(self, name: str, value: object, time_ns: int) -> None:
        if name in self.active_occurrences:
            return
        self.active_occurrences[name] = self.next_occurrence
        self.next_occurrence += 1
        settings = {} if value is None else {"value": value}
        self._add_row(name, self.active_occurrences[name], "applied", time_ns, settings)

    def _end(self, name: str, time_ns: int) -> None:
        self._add_row(name, self.active_occurrences.pop(name), "healed", time_ns, {})

    def _add_row(self, name: str, occurrence: int, phase: FaultPhase, time_ns: int, settings: dict[str, Any]) -> None:
        fault = ForeignFault(kind=NEMESIS, settings=settings)
        self.faults.append(FaultRow(time=time_ns, occurrence=occurrence, name=name, fault=fault, phase=phase))


# Transactions. As in Elle, each is a list of *micro-operations* such as ["r", key, value].

MICRO_OPERATION_NAMES = READS | WRITES | {"append"}


def _are_transactions(client_rows: list[RawRow]) -> bool:
    values = [row.value for row in client_rows if row.value not in (None, [])]
    return bool(values) and all(_is_transaction(value) for value in values)


def _as_full_transaction(row: RawRow) -> RawRow:
    """Complete Elle's short form, in which a transaction has no `f` and a read may be just ["r", key]."""
    if any(len(part) < MICRO_OP_LENGTH for part in row.value or ()):
        parts = [part if len(part) == MICRO_OP_LENGTH else [*part, None] for part in row.value]
        return replace(row, f="txn", value=parts)
    return row if row.f == "txn" else replace(row, f="txn")


def _is_transaction(value: object) -> bool:
    """Return whether a value is a list of parts such as ["r", key, value]."""
    return isinstance(value, list) and bool(value) and all(map(_is_micro_operation, value))


def _is_micro_operation(part: object) -> bool:
    if not isinstance(part, list) or not part or not isinstance(part[0], str):
        return False
    if len(part) == MICRO_OP_LENGTH - 1:  # A read may omit its value.
        return part[0] in READS
    return len(part) == MICRO_OP_LENGTH and part[0] in MICRO_OPERATION_NAMES


# Rows that lack invocations, times or processes.


def _with_invocations(rows: list[RawRow]) -> list[RawRow]:
    """Insert an invocation for each completion, directly after the previous completion of its process.

    This is the earliest possible position, so the operation is concurrent with as many others as it can be.
    For example, `ok A, ok B, ok A` of two processes becomes `invoke A, invoke B, ok A, invoke A, ok B, ok A`.
    """
    rows = [row if row.process is not None else replace(row, process=_anonymous_name(row)) for row in rows]

    idle_since: dict[str, int] = {}  # For each process, the position after its last completion.
    invocations_before: dict[int, list[RawRow]] = {}
    for position, row in enumerate(rows):
        if row.process == NEMESIS:
            continue
        process = _process_name(row.process)
        earliest_position = idle_since.get(process, 0)
        preceding_row = rows[max(0, earliest_position - 1)]
        invocation = replace(row, type="invoke", time=preceding_row.time, error=None, index=None)
        invocations_before.setdefault(earliest_position, []).append(invocation)
        idle_since[process] = position + 1

    merged: list[RawRow] = []
    for position, row in enumerate(rows):
        merged += invocations_before.get(position, [])
        merged.append(replace(row, index=None))
    return merged


def _is_valid_time(time: object) -> bool:
    return type(time) is int and abs(time) < MAX_TIME_NS  # `isinstance` would accept true and false.


def _anonymous_name(row: RawRow) -> str:
    return f"the client of line {row.line}"


def _process_name(process: object) -> str:
    """Return a name for a process that keeps 1 and "1" apart."""
    return process if isinstance(process, str) and not process.isdecimal() else json.dumps(process, default=str)


# Untrusted text in error messages.

MAX_EXCERPT_CHARS = 100
MAX_QUOTE_CHARS = 40


def quote(value: object) -> str:
    """Return an untrusted value in a short form for an error message."""
    return excerpt(repr(value), MAX_QUOTE_CHARS)


def excerpt(text: str, limit: int = MAX_EXCERPT_CHARS) -> str:
    """Shorten untrusted text to `limit` characters, and replace unprintable ones."""
    printable = "".join(char if char.isprintable() else "?" for char in text[: limit + 1])
    return shorten(printable, limit)
