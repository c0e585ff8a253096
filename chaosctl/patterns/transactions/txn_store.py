"""Transactions on one node, one after the other, and copies on the other nodes for transactions that only read.

The first node runs every transaction that writes. It runs one at a time, so transactions are isolated without locks,
and saves each in a log. Another node that gets a transaction that only reads first fetches what its copy lacks from
this log, in order, and then answers from its copy. So it misses nothing that had ended before it was asked.

P. Bernstein, V. Hadzilacos, N. Goodman, "Concurrency Control and Recovery in Database Systems" (1987), section 8.2, for
the primary copy. Messages may be lost, late, doubled or out of order, and a node comes back from a crash with what it
synced. Transactions are strict serializable. The cost: nodes that cannot reach the first one serve no client. The log
is never truncated, and a node that restarts fetches all of it.
"""

from typing import Any, NamedTuple

import msgspec

from chaosctl.node.event import Event
from chaosctl.node.messages import Message, Request
from chaosctl.node.pattern import (
    CRASH_RECOVERY,
    REQUEST_TIMEOUT_S,
    AlwaysResponding,
    Options,
    Pattern,
    RequestTimeout,
)
from chaosctl.node.requests import claim_request
from chaosctl.node.role import Role
from chaosctl.node.shapes import Table
from chaosctl.node.variables import only_in_play

# Messages.


class MicroOperation(NamedTuple):
    """One step of a transaction: `["r", key, null]`, `["append", key, element]` or `["w", key, value]`.

    `f` is the function, as in Jepsen's histories: read the key, append to its list, or write it. In the answer, a read
    has the value that it found in place of `null`.
    """

    f: str
    key: Any
    value: Any


Changes = dict[str, Any]
"""The new value of each key that a transaction wrote. The keys are JSON texts (`encode_key`)."""


class Txn(Request):
    """A client asks for a transaction. Other nodes forward it to the first one."""

    txn: list[MicroOperation]

    caption = "txn"


class TxnOk(Message):
    """The transaction is committed. `txn` has the results of its reads."""

    txn: list[MicroOperation]

    caption = "txn ok"


class CatchUp(Message):
    """A node asks for the transactions after this number."""

    number: int

    caption = "catch up after {number}"


class CatchUpOk(Message):
    """The changes of all later transactions, in order."""

    log: list[Changes]

    caption = "missed transactions"


class TxnStoreOptions(Options, frozen=True):
    """How long requests wait."""

    request_timeout: RequestTimeout = REQUEST_TIMEOUT_S
    """How long the other nodes wait for the first one, which stores the data."""


class Recovered(Event):
    """The node restarted, and found transactions on its disk."""


class FetchedTwice(Event):
    """Two reads updated the copy at the same time."""


# The store.


class TxnStore(Role[TxnStoreOptions]):
    """Has the data on the first node, and a copy of it on the others.

    The first node's disk, `self.store`, has the value of each key under `key/`, and each transaction's changes under
    `log/`. The copies are only in memory. The argument of a `sync` names it as a point, at which a fault can wait.
    """

    async def start(self) -> None:
        """Restart with the log that was synced. A copy starts empty."""
        self.log_length = len(self.store.scan("log/", Any))
        self.copy: Changes = {}
        self.copied_up_to = 0  # The number of the last transaction in the copy.
        if self.log_length:
            self.emit(Recovered())

    @only_in_play
    def variables(self) -> dict[str, Any]:
        return {"keys": Table("key/")}

    async def on_txn(self, request: Txn) -> None:
        """Run the transaction on the first node. On others, read from the copy, or forward it."""
        is_read_only = all(operation.f == "r" for operation in request.txn)
        if self.node_id == self.nodes[0]:
            if not is_read_only and not claim_request(self.store, request):
                return  # The network doubled the request. Only a transaction that writes must not run twice.
            answer = await self.execute(request.txn)
        elif is_read_only:
            answer = await self.read_from_copy(request.txn)
        else:
            response = await self.rpc(self.nodes[0], request, self.timer("request_timeout"), TxnOk)
            answer = response.txn
        await self.reply(request, TxnOk(txn=answer))

    async def on_catch_up(self, request: CatchUp) -> None:
        """Return the later transactions once they are on disk."""
        assert self.node_id == self.nodes[0], "only the first node has the log"
        numbers = range(request.number + 1, self.log_length + 1)
        log = [self.store.get(f"log/{number:09}", Changes) for number in numbers]
        await self.store.sync("tell")  # Sync before we tell others: a copy must not show what a crash can take back.
        await self.reply(request, CatchUpOk(log=log))

    async def execute(self, operations: list[MicroOperation]) -> list[MicroOperation]:
        """Run a transaction. There is no `await` between its first read and its last write, so it is isolated.

        It syncs even if it only reads. It may have read what another transaction has not synced yet, and a crash must
        not take back what a client has seen.
        """
        answer, changes = self.compute(operations)
        self.commit(changes)
        await self.store.sync("commit")
        return answer

    def compute(self, operations: list[MicroOperation]) -> tuple[list[MicroOperation], Changes]:
        """Return the answer to a transaction, and its changes, without writing them."""
        answer = []
        changes: Changes = {}
        for operation in operations:
            key = encode_key(operation.key)
            current = changes[key] if key in changes else self.store.get(f"key/{key}", Any, None)
            if operation.f == "r":
                answer.append(operation._replace(value=current))
                continue
            if operation.f == "append":
                elements = current or []
                changes[key] = [*elements, operation.value]
            else:
                changes[key] = operation.value
            answer.append(operation)
        return answer, changes

    def commit(self, changes: Changes) -> None:
        """Write the changes of a transaction, and add them to the log."""
        if not changes:
            return
        for key, value in changes.items():
            self.store.put(f"key/{key}", value)
        self.log_length += 1
        self.store.put(f"log/{self.log_length:09}", changes)

    async def read_from_copy(self, reads: list[MicroOperation]) -> list[MicroOperation]:
        """Bring the copy up to date, and return the reads with their values."""
        await self.catch_up({encode_key(read.key) for read in reads})
        return [read._replace(value=self.copy.get(encode_key(read.key))) for read in reads]

    async def catch_up(self, keys: set[str]) -> None:  # noqa: ARG002 (all keys are fetched)
        """Fetch what the copy lacks, and apply it in order.

        Several reads may fetch at the same time, and their answers overlap. So this skips the transactions that another
        read has applied meanwhile: applying an old one again would undo newer ones.

        `keys` are the keys that the read needs. Only the broken variant `Fractured` uses them.
        """
        after = self.copied_up_to
        answer = await self.rpc(self.nodes[0], CatchUp(number=after), self.timer("request_timeout"), CatchUpOk)
        if answer.log and self.copied_up_to > after:
            self.emit(FetchedTwice())
        for number, changes in enumerate(answer.log, after + 1):
            if number > self.copied_up_to:
                self.copy.update(changes)
                self.copied_up_to = number


def encode_key(key: Any) -> str:
    """Return a key as JSON, so that 1 and "1" are two keys."""
    return msgspec.json.encode(key).decode()


# Broken variants: each overrides one step.


class DirtyRead(TxnStore):
    """Writes each step of a transaction at once. Other transactions see its uncommitted writes."""

    violates = "read-committed"

    async def execute(self, operations: list[MicroOperation]) -> list[MicroOperation]:
        """Commit each operation by itself."""
        answer: list[MicroOperation] = []
        for operation in operations:
            results, changes = self.compute([operation])
            self.commit(changes)
            await self.store.sync("commit")
            answer += results
        return answer


class LostUpdate(TxnStore):
    """Reads, waits for the disk, then writes. Transactions that wrote in between are lost."""

    violates = "snapshot-isolation"

    async def execute(self, operations: list[MicroOperation]) -> list[MicroOperation]:
        """Wait for the disk between the reads and the writes."""
        answer, changes = self.compute(operations)
        await self.store.sync("read")
        self.commit(changes)
        await self.store.sync("commit")
        return answer


class Fractured(TxnStore):
    """Updates its replica key by key. One read returns keys from different moments."""

    violates = "snapshot-isolation"

    async def catch_up(self, keys: set[str]) -> None:
        """Fetch one key after the other."""
        for key in sorted(keys):
            answer = await self.rpc(self.nodes[0], CatchUp(number=0), self.timer("request_timeout"), CatchUpOk)
            for changes in answer.log:
                if key in changes:
                    self.copy[key] = changes[key]


class StaleReplica(TxnStore):
    """Responds before its replica catches up. The response misses transactions that have already committed."""

    violates = "strict-serializable"

    async def catch_up(self, keys: set[str]) -> None:
        """Fetch in the background, and answer at once."""
        self.spawn(super().catch_up, keys)


TXN_STORE = Pattern(
    name="txn-store",
    summary="Transactions on one node. Replicas on the other nodes catch up before each read",
    roles=AlwaysResponding({"store": TxnStore}),
    workloads=("txn-list-append", "txn-rw-register"),
    checks=("strict-serializable", "snapshot-isolation", "read-committed"),
    options=TxnStoreOptions,
    first_node_is_leader=True,
    broken={
        "dirty-read": DirtyRead,
        "lost-update": LostUpdate,
        "fractured": Fractured,
        "stale-replica": StaleReplica,
    },
    tolerates=CRASH_RECOVERY,
    swarm={"workload.kind": ["txn-list-append", "txn-rw-register"]},
)
