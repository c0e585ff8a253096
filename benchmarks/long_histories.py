"""How long does it take to check a long history?

The histories are generated, with 20 clients. They are correct by construction, so a check cannot stop early. We measure
CPU time from the rows in memory to the verdict. A register is harder to check if values repeat, because a read then no
longer tells which write it saw.
"""

import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

from msgspec.structs import replace

from benchmarks.rows import Row, Size
from chaosctl.analysis.importing.formats import imported_run_info
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import Operation
from tests.analysis.checks import txn_stores

CLIENTS = 20


def measure(size: Size) -> Iterator[Row]:
    count = 300 if size is Size.TINY else 100_000
    yield _check("linearizable", "register with unique values", _register_history(count, values=2**62), goal_s=0.5)
    yield _check("linearizable", "register with 5 values", _register_history(count // 10, values=5), goal_s=2)
    for kind in ("list-append", "rw-register"):
        transactions = txn_stores.random_history(
            txn_stores.SerialStore(), kind, Random(1), count=count, clients=CLIENTS
        )
        yield _check("strict-serializable", f"{kind} transactions", transactions, goal_s=5)


def _check(check: str, subject: str, history: Recording, goal_s: float) -> Row:
    started_s = time.process_time()
    result = judge_check(check, history)
    cpu_s = time.process_time() - started_s
    assert result.result == "pass", f"{check} says {result.result} of a correct history: {subject}"
    count = sum(row.type == "invoke" for row in history.operations)
    return Row(f"{check}: {subject}", cpu_s, "s", at_most=goal_s, note=f"{count:,} operations")


def _register_history(count: int, values: int) -> Recording:
    """Return `count` reads and writes of one register. Each step sends, applies or answers one of them."""
    random = Random(1)
    register = None
    rows: list[Operation] = []
    waiting: dict[int, Operation] = {}
    applied: dict[int, Operation] = {}
    started = 0
    while started < count or waiting or applied:
        client, now = random.randrange(CLIENTS), len(rows)
        if client in applied:
            rows.append(replace(applied.pop(client), index=now, time=now))
        elif client in waiting:  # A step of its own, so that neither requests nor answers give the order away.
            request = waiting.pop(client)
            if request.f == "write":
                register = request.value
            applied[client] = replace(request, type="ok", value=register)
        elif started < count:
            f, value = random.choice([("read", None), ("write", random.randrange(values))])
            waiting[client] = Operation(index=now, time=now, process=client, type="invoke", f=f, value=value)
            rows.append(waiting[client])
            started += 1
    return Recording(imported_run_info(Path("register"), rows), rows)
