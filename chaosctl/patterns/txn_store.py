"""Transactions on one node, one after the other, and copies on the other nodes for transactions that only read.

The first node runs every transaction that writes. It runs one at a time, so transactions are isolated without locks,
and saves each in a log. Another node that gets a transaction that only reads first fetches what its copy lacks from
this log, in order, and then answers from its copy. So it misses nothing that had ended before it was asked.

P. Bernstein, V. Hadzilacos, N. Goodman, "Concurrency Control and Recovery in Database Systems" (1987), section 8.2, for
the primary copy. Messages may be lost, late, doubled or out of order, and a node comes back from a crash with what it
synced. Transactions are strict serializable. The price: nodes that cannot reach the first one serve nobody. The log is
never cut, and a node that restarts fetches all of it.
"""

from typing import Any

import msgspec

from chaosctl.events import Event
from chaosctl.node.messages import Message, Request
from chaosctl.node.pattern import Options, Pattern, Timeout
from chaosctl.node.requests import is_new
from chaosctl.node.role import Role

Parts = list[tuple[str, Any, Any]]
"""Micro-operations: ["r", key, null], ["append", key, element], ["w", key, value]."""

Changes = dict[str, Any]
"""The new value of each key that a transaction wrote."""


class Txn(Request):
    """A client asks for a transaction. Other nodes forward it to the first one."""

    txn: Parts


class TxnOk(Message):
    """The transaction is committed. `txn` has the results of its reads."""

    txn: Parts


class Since(Message):
    """A node asks for the transactions after this number."""

    number: int


class SinceOk(Message):
    """The changes of all later transactions, in order."""

    log: list[Changes]


class TxnStoreOptions(Options, frozen=True):
    """How long requests wait."""

    request_timeout: Timeout = 0.5
    """How long the other nodes wait for the first one, which stores the data."""


class CameBack(Event):
    """The node restarted, and found transactions on its disk."""


class FetchedTwice(Event):
    """Two reads updated the copy at the same time."""


class Store(Role[TxnStoreOptions]):
    """Has the data on the first node, and a copy of it on the others. `done`: the number of transactions in the log."""

    async def start(self) -> None:
        """Restart with the log that was synced. A copy starts empty."""
        self.done = len(self.store.scan("log/", Any))
        self.copy: Changes = {}
        self.copied = 0
        if self.done:
            self.emit(CameBack())

    async def on_txn(self, request: Txn) -> None:
        """Run the transaction on the first node. On others, read from the copy, or forward it."""
        if self.node_id == self.nodes[0]:
            if any(f != "r" for f, _key, _value in request.txn) and not is_new(self.store, request):
                return
            answer = await self.execute(request.txn)
        elif all(f == "r" for f, _key, _value in request.txn):
            await self.catch_up({name(key) for _f, key, _value in request.txn})
            answer = [(f, key, self.copy.get(name(key))) for f, key, _value in request.txn]
        else:
            answer = (await self.rpc(self.nodes[0], request, self.options.request_timeout, TxnOk)).txn
        await self.reply(request, TxnOk(txn=answer))

    async def on_since(self, since: Since) -> None:
        """Return the later transactions once they are on disk."""
        assert self.node_id == self.nodes[0], "only the first node has the log"
        numbers = range(since.number + 1, self.done + 1)
        log = [self.store.get(f"log/{number:09}", Changes) for number in numbers]
        await self.store.sync("tell")
        await self.reply(since, SinceOk(log=log))

    async def execute(self, parts: Parts) -> Parts:
        """Run a transaction. There is no `await` between its first read and its last write, so it is isolated.

        What it has read must be on disk too before a client sees it.
        """
        answer, changes = self.compute(parts)
        self.commit(changes)
        await self.store.sync("commit")
        return answer

    def compute(self, parts: Parts) -> tuple[Parts, Changes]:
        """Return the answer to a transaction, and its changes, without writing them."""
        answer: Parts = []
        changes: Changes = {}
        for f, key, value in parts:
            here = changes[name(key)] if name(key) in changes else self.store.get(f"key/{name(key)}", Any, None)
            if f != "r":
                changes[name(key)] = [*(here or []), value] if f == "append" else value
            answer.append((f, key, here if f == "r" else value))
        return answer, changes

    def commit(self, changes: Changes) -> None:
        """Write the changes of a transaction, and add them to the log."""
        if not changes:
            return
        for key, value in changes.items():
            self.store.put(f"key/{key}", value)
        self.done += 1
        self.store.put(f"log/{self.done:09}", changes)

    async def catch_up(self, keys: set[str]) -> None:  # noqa: ARG002 (all keys are fetched)
        """Fetch what the copy lacks, and apply it in order."""
        asked = self.copied
        answer = await self.rpc(self.nodes[0], Since(number=asked), self.options.request_timeout, SinceOk)
        if answer.log and self.copied > asked:
            self.emit(FetchedTwice())
        for number, changes in enumerate(answer.log, asked + 1):
            if number > self.copied:
                self.copy.update(changes)
                self.copied = number


def name(key: Any) -> str:
    """Return a key as JSON, so that 1 and "1" are two keys."""
    return msgspec.json.encode(key).decode()


class DirtyRead(Store):
    """Writes each step of a transaction at once. Other transactions see it half done."""

    violates = "read-committed"

    async def execute(self, parts: Parts) -> Parts:
        """Commit each operation by itself."""
        answer: Parts = []
        for part in parts:
            done, changes = self.compute([part])
            self.commit(changes)
            await self.store.sync("commit")
            answer += done
        return answer


class LostUpdate(Store):
    """Reads, waits for the disk, then writes. Transactions that wrote in between are lost."""

    violates = "snapshot-isolation"

    async def execute(self, parts: Parts) -> Parts:
        """Wait for the disk between the reads and the writes."""
        answer, changes = self.compute(parts)
        await self.store.sync("read")
        self.commit(changes)
        await self.store.sync("commit")
        return answer


class Fractured(Store):
    """Updates its copy key by key. One read returns keys from different moments."""

    violates = "snapshot-isolation"

    async def catch_up(self, keys: set[str]) -> None:
        """Fetch one key after the other."""
        for key in sorted(keys):
            answer = await self.rpc(self.nodes[0], Since(number=0), self.options.request_timeout, SinceOk)
            for changes in answer.log:
                if key in changes:
                    self.copy[key] = changes[key]


class StaleCopy(Store):
    """Answers before it updates its copy. The answer misses transactions that have already ended."""

    violates = "strict-serializable"

    async def catch_up(self, keys: set[str]) -> None:
        """Fetch in the background, and answer at once."""
        self.spawn(lambda: Store.catch_up(self, keys))


TXN_STORE = Pattern(
    name="txn-store",
    summary="Transactions on one node. Copies on the other nodes are updated before each read",
    roles={"store": Store},
    workloads=("txn-list-append", "txn-rw-register"),
    checks=("strict-serializable", "snapshot-isolation", "read-committed"),
    options=TxnStoreOptions,
    broken={
        "dirty-read": DirtyRead,
        "lost-update": LostUpdate,
        "fractured": Fractured,
        "stale-copy": StaleCopy,
    },
    sometimes=("came_back", "fetched_twice"),
)
