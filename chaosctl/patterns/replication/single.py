"""A single node: a store without replication, to compare the others with.

The first node has the data, and the other nodes forward requests to it. It answers after the data is on disk. This is
true for reads too: otherwise a client could read a value that a crash then takes back. So the store is linearizable,
whatever the network does. The cost: while the first node is down or isolated, no client is served.

It also serves the bank and the shop of the transaction patterns. All accounts are in one place, so a transfer or an
order is one local transaction, which needs no protocol.
"""

from typing import Any, Literal

from chaosctl.node.challenge import Remedy
from chaosctl.node.event import Event
from chaosctl.node.messages import ErrorCode, Message, Request, RpcError
from chaosctl.node.pattern import (
    CRASH_RECOVERY,
    REQUEST_TIMEOUT_S,
    AlwaysResponding,
    Pattern,
    RequestTimeout,
)
from chaosctl.node.requests import claim_request, on_behalf_of
from chaosctl.node.role import MessageT, Role
from chaosctl.node.shapes import Table
from chaosctl.node.variables import only_in_play
from chaosctl.patterns.client_cards import confirmed_writes
from chaosctl.patterns.replication.key_value import Cas, CasOk, Delete, Read, ReadOk, Write
from chaosctl.patterns.transactions import accounts
from chaosctl.patterns.transactions.accounts import AccountOptions, Audit, AuditOk, Order, Transfer
from chaosctl.patterns.transactions.events import Began, Cause, Decided, Effects, Outcome


class ApplyLegs(Request):
    """A transfer or an order, for the node that has the accounts."""

    gid: str
    legs: Effects


class ApplyLegsOk(Message):
    """All legs are on disk."""


class SingleOptions(AccountOptions, frozen=True):
    """How long requests wait, and the accounts of the workloads `bank` and `order`."""

    backend: Literal["embedded"] = "embedded"
    """The accounts are always in the node's own store."""
    request_timeout: RequestTimeout = REQUEST_TIMEOUT_S
    """How long the other nodes wait for the one that stores the data."""


class Recovered(Event):
    """The node restarted, and found data on its disk."""


class Server(Role[SingleOptions]):
    """Has the data on the first node, and forwards requests on the others."""

    async def start(self) -> None:
        """Restart with what was synced."""
        if self.store.scan("key/", Any):
            self.emit(Recovered())

    @only_in_play
    def variables(self) -> dict[str, Any]:
        return {} if self.must_forward() else {"keys": Table("key/", label="key")}

    async def on_read(self, read: Read) -> None:
        """Return the value once it is on disk."""
        if self.must_forward():
            await self.reply(read, await self.forward(read, ReadOk))
            return
        value = self.store.get(f"key/{read.key}", Any, None)
        await self.store.sync("read")
        await self.reply(read, ReadOk(value=value))

    async def on_write(self, write: Write) -> None:
        """Write, sync, answer."""
        if self.must_forward():
            await self.reply(write, await self.forward(write, write.reply_type))
            return
        if not claim_request(self.store, write):
            return  # The network doubled the request. Writing again could undo a later write.
        self.store.put(f"key/{write.key}", write.value)
        await self.store.sync("write")
        await self.reply(write, write.reply_type())

    async def on_delete(self, delete: Delete) -> None:
        """Write a tombstone."""
        await self.on_write(delete)

    async def on_cas(self, cas: Cas) -> None:
        """Compare and set: write `cas.to` if the value is `cas.from_`.

        A refusal tells the client the current value, as a read does. So it too waits until that value is on disk.
        """
        if self.must_forward():
            await self.reply(cas, await self.forward(cas, CasOk))
            return
        if not claim_request(self.store, cas):
            return  # The network doubled the request.
        value = self.store.get(f"key/{cas.key}", Any, None)
        if value == cas.from_:
            self.store.put(f"key/{cas.key}", cas.to)
        await self.store.sync("cas")
        if value != cas.from_:
            raise RpcError(ErrorCode.PRECONDITION_FAILED, f"expected {cas.from_!r}, found {value!r}")
        await self.reply(cas, CasOk())

    # The bank and the shop. An account without a row still has its opening balance.

    async def on_transfer(self, transfer: Transfer) -> None:
        """Move money between two accounts."""
        await self.carry_out(transfer)

    async def on_order(self, order: Order) -> None:
        """Sell one unit of an item."""
        await self.carry_out(order)

    async def carry_out(self, request: Transfer | Order) -> None:
        """Have the first node commit the request, and tell the client the outcome."""
        legs = accounts.legs_of(request, self.options)
        transaction = on_behalf_of(ApplyLegs(gid=accounts.gid_of(request), legs=legs), request)
        if self.must_forward():
            await self.forward(transaction, ApplyLegsOk)
        elif claim_request(self.store, transaction):
            await self.commit(transaction)
        else:
            return  # The network doubled the request.
        await self.reply(request, accounts.success_reply(request))

    async def on_apply_legs(self, transaction: ApplyLegs) -> None:
        """Commit a request that another node has forwarded."""
        if claim_request(self.store, transaction):
            await self.commit(transaction)
            await self.reply(transaction, ApplyLegsOk())

    async def commit(self, transaction: ApplyLegs) -> None:
        """Apply all legs in one sync. Raises RpcError, and applies none, if a balance would become negative."""
        gid, opening = transaction.gid, self.options.opening_balances()
        self.emit(Began(gid=gid, participants=[self.node_id]))
        balances = {
            account: self.store.get(f"account/{account}", int, opening[account]) + amount
            for account, amount in transaction.legs.items()
        }
        overdrawn = [account for account, balance in balances.items() if balance < 0]
        if overdrawn:
            cause = Cause.BUSINESS_REJECTION
            self.emit(Decided(gid=gid, decision=Outcome.ABORT, participants=[], cause=cause), durable=True)
        else:
            for account, balance in balances.items():
                self.store.put(f"account/{account}", balance)
            self.emit(Decided(gid=gid, decision=Outcome.COMMIT, participants=[self.node_id]), durable=True)
            accounts.record_effects(self, gid, transaction.legs)
        await self.store.sync("commit")
        if overdrawn:
            raise RpcError(ErrorCode.ABORT, f"{overdrawn[0]} has too little")

    async def on_audit(self, audit: Audit) -> None:
        """Return the balances once they are on disk. The other nodes hold no accounts."""
        balances = {} if self.must_forward() else self.options.opening_balances()
        for row, balance in self.store.scan("account/", int).items():
            balances[row.removeprefix("account/")] = balance
        await self.store.sync("read")
        await self.reply(audit, AuditOk(balances=balances))

    # Forwarding.

    def must_forward(self) -> bool:
        """Return whether another node has the data."""
        return self.node_id != self.nodes[0]

    async def forward(self, request: Message, reply_type: type[MessageT]) -> MessageT:
        """Pass a request on to the first node, and return its answer. Raises RpcError if it refuses or is silent."""
        return await self.rpc(self.nodes[0], request, self.timer("request_timeout"), reply_type)


# Broken variants: each overrides one step.


class AckBeforeFsync(Server):
    """Acknowledges a write before it is on disk. A crash in between loses the write."""

    violates = "linearizable"

    async def on_write(self, write: Write) -> None:
        """Answer before the sync."""
        if self.must_forward():
            await super().on_write(write)
            return
        self.store.put(f"key/{write.key}", write.value)
        await self.reply(write, write.reply_type())


class ReadsUnsynced(Server):
    """Returns a value before it is on disk. A crash loses a value that a client has read."""

    violates = "linearizable"

    async def on_read(self, read: Read) -> None:
        """Answer before the sync."""
        if self.must_forward():
            await super().on_read(read)
            return
        await self.reply(read, ReadOk(value=self.store.get(f"key/{read.key}", Any, None)))


ACCOUNT_CHECKS = ("idempotency", "conservation", "no-overdraft", "response-matches-outcome", "no-spurious-aborts")

SINGLE = Pattern(
    name="single",
    summary="One node without replication, as a baseline",
    roles=AlwaysResponding({"server": Server}),
    needed_roles=("server",),
    workloads=("key-value", "bank", "order"),
    checks=("linearizable",),
    checks_by_workload={"bank": ACCOUNT_CHECKS, "order": ACCOUNT_CHECKS},
    tolerates=CRASH_RECOVERY,
    swarm={"workload.options.cas": [0.0, 0.2]},
    options=SingleOptions,
    broken={"ack-before-fsync": AckBeforeFsync, "read-before-fsync": ReadsUnsynced},
    client_card=confirmed_writes,
    remedies={"with a replicated store": Remedy(["system.pattern=raft"])},
)
