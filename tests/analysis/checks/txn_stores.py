"""In-memory stores with known isolation levels, and generators of their histories.

A transaction is a list of micro-operations, here called parts. Each is [function, key, value], as in Elle:

    ["append", 3, 7]   appends 7 to list 3, in the workload "list-append"
    ["w", 3, 7]        writes 7 to register 3, in the workload "rw-register"
    ["r", 3, None]     reads key 3; the answer has the value in place of None
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from chaosctl.analysis.importing.formats import imported_run_info
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import Operation

KEYS = 5
MAX_WRITES_PER_KEY = 16
MAX_TXN_LENGTH = 4


Part = list[Any]
Values = dict[int, Any]
"""The list or the register value of each key."""


@dataclass
class OpenTransaction:
    """What a store keeps about a transaction until its commit."""

    deferred: list[Part] = field(default_factory=list)
    """The parts that take effect at the commit."""
    answer: list[Part] = field(default_factory=list)
    snapshot: Values = field(default_factory=dict)
    snapshot_version: int = 0


# The stores.


class SerialStore:
    """Serializable: each transaction takes effect at one instant, when it commits."""

    def __init__(self) -> None:
        self.values: Values = {}

    def begin(self) -> OpenTransaction:
        return OpenTransaction()

    def step(self, txn: OpenTransaction, part: Part) -> None:
        """Take the next part of a transaction."""
        txn.deferred.append(part)

    def commit(self, txn: OpenTransaction) -> list[Part] | None:
        """Return the answer, or None if the transaction aborts."""
        return [self.apply(self.values, *part) for part in txn.deferred]

    def apply(self, values: Values, f: str, key: int, value: Any) -> Part:
        """Run one part on `values`, and return its answer."""
        if f == "r":
            return [f, key, values.get(key)]
        if f == "append":
            values[key] = [*values.get(key, []), value]  # A new list: snapshots and answers share the old one.
        else:
            values[key] = value
        return [f, key, value]


class SnapshotStore(SerialStore):
    """Snapshot isolation: reads see the transaction's start. The first of two concurrent writers to commit wins."""

    def __init__(self) -> None:
        super().__init__()
        self.version = 0
        self.version_by_key: dict[int, int] = defaultdict(int)

    def begin(self) -> OpenTransaction:
        return OpenTransaction(snapshot=dict(self.values), snapshot_version=self.version)

    def step(self, txn: OpenTransaction, part: Part) -> None:
        txn.answer.append(self.apply(txn.snapshot, *part))

    def commit(self, txn: OpenTransaction) -> list[Part] | None:
        written_keys = [key for f, key, _value in txn.answer if f != "r"]
        if any(self.version_by_key[key] > txn.snapshot_version for key in written_keys):
            return None

        self.version += 1
        for key in written_keys:
            self.values[key] = txn.snapshot[key]
            self.version_by_key[key] = self.version
        return txn.answer


class ReadCommittedStore(SerialStore):
    """Read committed: reads see the latest commits, and writes wait for their own commit."""

    def step(self, txn: OpenTransaction, part: Part) -> None:
        f, _key, _value = part
        if f == "r":
            view = dict(self.values)
            for write in txn.deferred:
                self.apply(view, *write)
            txn.answer.append(self.apply(view, *part))
        else:
            txn.deferred.append(part)
            txn.answer.append(part)

    def commit(self, txn: OpenTransaction) -> list[Part] | None:
        for write in txn.deferred:
            self.apply(self.values, *write)
        return txn.answer


# Random histories.


class Generator:
    """Generates micro-operations as Maelstrom does, and retires keys after some writes."""

    def __init__(self, workload: str, random: Random, keys: int = KEYS) -> None:
        self.write_function = "append" if workload == "list-append" else "w"
        self.random = random
        self.keys = list(range(keys))
        self.next_key = keys
        self.write_counts: dict[int, int] = defaultdict(int)

    def next_transaction(self) -> list[Part]:
        return [self._next_part() for _ in range(self.random.randint(1, MAX_TXN_LENGTH))]

    def _next_part(self) -> Part:
        index = self.random.randrange(len(self.keys))
        key = self.keys[index]
        if self.random.random() < 0.5:
            return ["r", key, None]
        self.write_counts[key] += 1
        if self.write_counts[key] >= MAX_WRITES_PER_KEY:
            self.keys[index] = self.next_key
            self.next_key += 1
        return [self.write_function, key, self.write_counts[key]]


class _ClientTransaction(NamedTuple):
    """The transaction that a client is in."""

    request: list[Part]
    remaining: Iterator[Part]
    txn: OpenTransaction


class _HistoryRows:
    """The rows of a history, 1 ms apart."""

    def __init__(self) -> None:
        self.rows: list[Operation] = []

    def add(self, process: int, row_type: Any, value: Any) -> None:
        index = len(self.rows)
        self.rows.append(
            Operation(index=index, time=index * 1_000_000, process=process, type=row_type, f="txn", value=value)
        )


def random_history(
    store: SerialStore,
    workload: str,
    random: Random,
    *,
    count: int,
    clients: int = 5,
    unanswered: float = 0.0,
    keys: int = KEYS,
) -> Recording:
    """Run `count` transactions and interleave their steps at random. The share `unanswered` gets no answer."""
    generator = Generator(workload, random, keys)
    rows = _HistoryRows()
    running: dict[int, _ClientTransaction] = {}
    processes = list(range(clients))
    started = 0
    while started < count or running:
        client = random.randrange(clients)
        if client not in running:
            if started < count:
                request = generator.next_transaction()
                rows.add(processes[client], "invoke", request)
                running[client] = _ClientTransaction(request, iter(request), store.begin())
                started += 1
            continue

        request, remaining, txn = running[client]
        if part := next(remaining, None):
            store.step(txn, part)
            continue

        del running[client]
        if random.random() < unanswered:
            if random.random() < 0.5:  # Only the answer was lost.
                store.commit(txn)
            rows.add(processes[client], "info", request)
            processes[client] += clients  # As in Jepsen, the client goes on as a new process.
            continue

        answer = store.commit(txn)
        if answer is None:
            rows.add(processes[client], "fail", request)
        else:
            rows.add(processes[client], "ok", answer)
    return Recording(imported_run_info(Path("history"), rows.rows), rows.rows)


# Histories written by hand.


PART = re.compile(
    r"""
      \+(?P<append_key>[a-z])(?P<element>\d+)           # +x1
    | (?P<list_key>[a-z])\[(?P<elements>[\d,]*)\]       # x[1,2]
    | (?P<write_key>[a-z]):=(?P<value>\d+)              # x:=1
    | (?P<read_key>[a-z])=(?P<answer>\w+)               # x=1
    """,
    re.VERBOSE,
)


class _ParsedTransaction(NamedTuple):
    """One transaction in the notation of `parse_history`."""

    process: int
    request: list[Part]
    outcome: str
    answer: list[Part]
    ends_late: bool


def parse_history(text: str) -> Recording:
    """Parse transactions, each written as `process [outcome]: micro-operations`.

    +x1     append 1 to list x          x:=1   write 1 to register x
    x[1,2]  read list x                 x=1    read register x
    A; B    A ends before B starts      A | B  A and B are concurrent
    2*:     process 2 is also concurrent with the transactions after the next ";"
    """
    rows = _HistoryRows()
    still_open: list[_ParsedTransaction] = []
    for group in text.split(";"):
        concurrent = [_parse_transaction(clause) for clause in group.split("|")]
        for txn in concurrent:
            rows.add(txn.process, "invoke", txn.request)

        ending = still_open + [txn for txn in concurrent if not txn.ends_late]
        for txn in ending:
            rows.add(txn.process, txn.outcome, txn.answer)
        still_open = [txn for txn in concurrent if txn.ends_late]
    return Recording(imported_run_info(Path("history"), rows.rows), rows.rows)


def _parse_transaction(text: str) -> _ParsedTransaction:
    head, _, body = text.partition(":")
    process, _, outcome = head.strip().partition(" ")
    parts = [_parse_part(match) for match in PART.finditer(body)]
    request = [[f, key, None if f == "r" else value] for f, key, value in parts]
    return _ParsedTransaction(
        process=int(process.removesuffix("*")),
        request=request,
        outcome=outcome or "ok",
        answer=request if outcome else parts,
        ends_late=process.endswith("*"),
    )


def _parse_part(match: re.Match[str]) -> Part:
    if match["append_key"]:
        return ["append", match["append_key"], int(match["element"])]
    if match["list_key"]:
        return ["r", match["list_key"], [int(digits) for digits in re.findall(r"\d+", match["elements"])]]
    if match["write_key"]:
        return ["w", match["write_key"], int(match["value"])]
    return ["r", match["read_key"], None if match["answer"] == "null" else int(match["answer"])]
