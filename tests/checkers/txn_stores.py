"""In-memory stores with known isolation levels, and generators of their histories."""

import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from chaosctl.history.importing import declare
from chaosctl.history.recording import Recording
from chaosctl.history.records import Operation

KEYS = 5
MAX_WRITES_PER_KEY = 16
MAX_TXN_LENGTH = 4


class Serial:
    """Each transaction takes effect at one instant, at the step of its commit."""

    def __init__(self) -> None:
        self.values: dict[Any, Any] = {}

    def begin(self) -> dict[str, Any]:
        """Return a transaction."""
        return {"request": []}

    def step(self, txn: dict[str, Any], part: list[Any]) -> None:
        """Take a micro-operation; here nothing is done before the commit."""
        txn["request"].append(part)

    def commit(self, txn: dict[str, Any]) -> list[Any] | None:
        """Return the answer; None where the transaction is aborted."""
        return [self.apply(self.values, *part) for part in txn["request"]]

    def apply(self, values: dict[Any, Any], f: str, key: Any, value: Any) -> list[Any]:
        """Do a micro-operation on a table of values."""
        if f == "r":
            return [f, key, values.get(key)]
        values[key] = [*(values.get(key) or []), value] if f == "append" else value
        return [f, key, value]


class Snapshot(Serial):
    """Reads a snapshot from the transaction's start. The first of two concurrent writers wins."""

    def __init__(self) -> None:
        super().__init__()
        self.clock, self.written = 0, defaultdict(int)

    def begin(self) -> dict[str, Any]:
        return {"view": dict(self.values), "begun": self.clock, "done": [], "writes": {}}

    def step(self, txn: dict[str, Any], part: list[Any]) -> None:
        txn["done"].append(self.apply(txn["view"], *part))
        if part[0] != "r":
            txn["writes"][part[1]] = txn["view"][part[1]]

    def commit(self, txn: dict[str, Any]) -> list[Any] | None:
        if any(self.written[key] > txn["begun"] for key in txn["writes"]):
            return None
        if txn["writes"]:
            self.clock += 1
            self.values |= txn["writes"]
            self.written |= dict.fromkeys(txn["writes"], self.clock)
        return txn["done"]


class Committed(Serial):
    """Reads the latest committed value, and buffers writes until the commit."""

    def begin(self) -> dict[str, Any]:
        return {"done": [], "writes": []}

    def step(self, txn: dict[str, Any], part: list[Any]) -> None:
        if part[0] != "r":
            txn["writes"].append(part)
            txn["done"].append(part)
            return
        view = dict(self.values)
        for write in txn["writes"]:
            self.apply(view, *write)
        txn["done"].append(self.apply(view, *part))

    def commit(self, txn: dict[str, Any]) -> list[Any] | None:
        for write in txn["writes"]:
            self.apply(self.values, *write)
        return txn["done"]


class Generator:
    """Generates micro-operations as Maelstrom does, and retires keys after some writes."""

    def __init__(self, kind: str, random: Random, keys: int = KEYS) -> None:
        self.write = "append" if kind == "list-append" else "w"
        self.random = random
        self.keys, self.next_key = list(range(keys)), keys
        self.written: dict[int, int] = defaultdict(int)

    def txn(self) -> list[list[Any]]:
        return [self.part() for _ in range(self.random.randint(1, MAX_TXN_LENGTH))]

    def part(self) -> list[Any]:
        index = self.random.randrange(len(self.keys))
        key = self.keys[index]
        if self.random.random() < 0.5:
            return ["r", key, None]
        self.written[key] += 1
        if self.written[key] >= MAX_WRITES_PER_KEY:
            self.keys[index], self.next_key = self.next_key, self.next_key + 1
        return [self.write, key, self.written[key]]


class _Running(NamedTuple):
    request: list[list[Any]]
    remaining: Iterator[list[Any]]
    state: dict[str, Any]


class _Rows:
    def __init__(self) -> None:
        self.rows: list[Operation] = []

    def add(self, process: int, kind: str, value: Any) -> None:
        index = len(self.rows)
        self.rows.append(
            Operation(index=index, time=index * 1_000_000, process=process, type=kind, f="txn", value=value)
        )


def history(
    store: Any, kind: str, random: Random, *, count: int, clients: int = 5, unanswered: float = 0.0, keys: int = KEYS
) -> Recording:
    """Interleave the steps of the clients' transactions at random. Some get no answer."""
    generator, rows = Generator(kind, random, keys), _Rows()
    running: dict[int, _Running] = {}
    processes = list(range(clients))
    started = 0
    while started < count or running:
        client = random.randrange(clients)
        if client not in running:
            if started < count:
                request = generator.txn()
                rows.add(processes[client], "invoke", request)
                running[client] = _Running(request, iter(request), store.begin())
                started += 1
            continue
        request, remaining, txn = running[client]
        if part := next(remaining, None):
            store.step(txn, part)
            continue
        del running[client]
        is_lost = random.random() < unanswered
        answer = store.commit(txn) if not is_lost or random.random() < 0.5 else None
        if is_lost:
            rows.add(processes[client], "info", request)
            processes[client] += clients
        else:
            rows.add(processes[client], "fail" if answer is None else "ok", request if answer is None else answer)
    return Recording(declare(Path("history"), rows.rows), rows.rows)


PART = re.compile(
    r"\+(?P<list>[a-z])(?P<element>\d+)|(?P<read>[a-z])\[(?P<elements>[\d,]*)\]"
    r"|(?P<set>[a-z]):=(?P<value>\d+)|(?P<got>[a-z])=(?P<answer>\w+)"
)


def parse_history(story: str) -> Recording:
    """Parse transactions, each written as `process [outcome]: micro-operations`.

    +x1     append 1 to list x          x:=1   write 1 to register x
    x[1,2]  read list x                 x=1    read register x
    A; B    A ends before B starts      A | B  A and B are concurrent
    2*:     process 2 is also concurrent with the transactions after the next ";"
    """
    rows = _Rows()
    late: list[tuple[int, str, Any]] = []
    for row in story.split(";"):
        ended, late = late, []
        for each in row.split("|"):
            head, _, text = each.partition(":")
            process, _, outcome = head.strip().partition(" ")
            parts = [_part(match) for match in PART.finditer(text)]
            request = [[f, key, None if f == "r" else value] for f, key, value in parts]
            number = int(process.removesuffix("*"))
            rows.add(number, "invoke", request)
            (late if process.endswith("*") else ended).append((number, outcome or "ok", request if outcome else parts))
        for done in ended:
            rows.add(*done)
    return Recording(declare(Path("story"), rows.rows), rows.rows)


def _part(match: re.Match[str]) -> list[Any]:
    if match["list"]:
        return ["append", match["list"], int(match["element"])]
    if match["read"]:
        return ["r", match["read"], [int(each) for each in match["elements"].split(",") if each]]
    if match["set"]:
        return ["w", match["set"], int(match["value"])]
    return ["r", match["got"], None if match["answer"] == "null" else int(match["answer"])]
