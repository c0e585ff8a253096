"""Transactional outbox: a transfer and the message about it are saved in one local transaction.

A node takes the money from its own account and puts a message into a table of the same database, the outbox. Both are
saved, or neither. A relay reads the table and sends each message until the receiver confirms it. So a message can come
twice, and the receiver keeps a second table, the inbox, with every message that it has processed. It changes its
accounts and writes this row in one local transaction too. No node waits with locked rows. The price: between the two
transactions the money is on no account, and every audit can see this.

A transfer has two steps. An order has three: the payment, the stock, the sale. Each receiver puts a message for the
next step into its own outbox. If a receiver refuses a step, for example because of `limit`, a message that undoes the
earlier steps goes back the same way. So "ok" to a client means that the request will be carried out or undone.

D. Pritchett, "BASE: an ACID alternative" (2008), sections "A local message queue" and "Idempotence". Messages may be
lost, late, doubled or out of order, and a node comes back from a crash with what it synced. A transfer is complete in
the end, whatever happens. Reconciliation finds and repairs what a disk or a person has lost nevertheless.
"""

from contextlib import suppress
from typing import Any, Generic

import msgspec
from msgspec.structs import replace

from chaosctl.events import Event
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.pattern import BrokerKind, BrokerSync, Interval, Pattern, Timeout, Variants
from chaosctl.node.role import LockTimeout, Role, Transaction
from chaosctl.node.tables import Changes, Cursor, Row
from chaosctl.patterns import accounts
from chaosctl.patterns.accounts import (
    BUSINESS_REFUSAL,
    Absorbed,
    AcceptedTransfer,
    Audit,
    AuditOk,
    BranchCommitted,
    Decided,
    Effects,
    Holdings,
    MessageAcknowledged,
    MessageDone,
    MessageStored,
    Order,
    Prepared,
    Redelivered,
    Transfer,
    cause_of,
    holder,
    negated,
)
from chaosctl.patterns.clock import ForwardClock

# Rows of the two tables, and messages between nodes. Clients' messages are in accounts.py.


CREDITED, REFUSED = "credited", "refused"


class Answer(msgspec.Struct, frozen=True):
    """Why a request was refused, in words and as the cause of the abort. Both are empty if it was accepted."""

    why: str = ""
    cause: str = ""


class OutboxMessage(msgspec.Struct):
    """A row of the outbox: carry out the first of the `steps`, and send the others on.

    `undo`: what undoes the steps before, the last one first. If the receiver refuses, this goes back. A message that
    undoes steps has no `undo` itself, and must not be refused. `tries`: how often it was sent without a confirmation.
    `again`: how often reconciliation sent it anew, because the receiver had lost it.
    """

    gid: str
    steps: list[Effects]
    undo: list[Effects] = msgspec.field(default_factory=list)
    tries: int = 0
    again: int = 0

    def name(self) -> str:
        """Return the name under which it is sent and has its effect. Reconciliation sends it under a new one."""
        return f"{self.gid}/again{self.again}" if self.again else self.gid

    def receiver(self, holders: tuple[str, ...]) -> str:
        """Return the node that carries out the first step."""
        return holder(next(iter(self.steps[0])), holders)

    def onward(self) -> "OutboxMessage":
        """Return the message for the next steps, with what undoes the first one too."""
        undo = [negated(self.steps[0]), *self.undo] if self.undo else []
        return OutboxMessage(self.gid, self.steps[1:], undo)


class Receipt(msgspec.Struct):
    """A row of the inbox: a message, its outcome, and what it changed on which account."""

    sender: str
    message: OutboxMessage = msgspec.field(name="note")
    outcome: str
    effects: Effects

    def contradicts(self, message: OutboxMessage) -> bool:
        """Return whether the receiver changed its accounts otherwise than the sender's message says."""
        return self.outcome == CREDITED and self.effects != message.steps[0]


class Forward(Message):
    """A client's transfer or order, for the node that has the first step."""

    gid: str
    steps: list[Effects]


class Taken(Message):
    """The request that you forwarded is accepted, and on disk."""


class Deliver(Message):
    """A message from the outbox. It is repeated until it is confirmed."""

    message: OutboxMessage = msgspec.field(name="note")


class Delivered(Message):
    """The message is processed, and in the inbox on disk."""

    gid: str


class Statement(Message):
    """Reconciliation: ask which messages have arrived from this node. `since`: the cursor of the last answer."""

    since: Cursor | None = None


class StatementOk(Message):
    """The changes among the receipts for the messages of the asking node, by gid."""

    receipts: Changes[Receipt]


class Correct(Message):
    """Reconciliation: these are the right effects of this message."""

    gid: str
    effects: Effects


# Events, beside those that all transactions report (accounts.py). `kind` is one of four, at `Reconciler`.


class StepRefused(Event, tag="refused"):
    """A receiver refused its step. What came before it is undone."""

    gid: str
    cause: str


class Parked(Event):
    """A message was sent too often, and waits for reconciliation."""

    message: str
    tries: int


class Reconciled(Event):
    """Reconciliation found that these parked messages had not arrived."""

    missing: list[str]


class Discrepancy(Event):
    """Reconciliation found a difference between two nodes."""

    gid: str
    kind: str


class Repaired(Event):
    """Reconciliation repaired a difference."""

    gid: str
    kind: str


class Damaged(Event):
    """An operator damaged a row, to test reconciliation."""

    gid: str
    kind: str


# The sender, the relay and the receiver: every node is all of them.


class ResourceManager(Role["OutboxOptions"]):
    """Holds accounts, an outbox and an inbox.

    Three local transactions do the work. `local` takes the money and puts the message into the outbox. `consume` checks
    the inbox, adds the money and writes the receipt. `mark` moves a confirmed message from the outbox to `sent/`. After
    a crash between them, a message is sent again, and the inbox absorbs it.

    Rows: `account/`, `done/` (answers to clients), `outbox/`, `sent/`, `parked/` (sent too often), `inbox/` (receipts).
    """

    async def start(self) -> None:
        """Open the accounts at the first start, then start the relay and reconciliation."""
        self.holders = self.placement["resource-manager"]
        mine = accounts.held_by(self.node_id, self.options, self.holders)
        await accounts.open_accounts(self.database, mine)
        self.clock = ForwardClock(self)
        self.sent_at: dict[str, float] = {}  # When each unconfirmed message was last sent, by gid.
        self.spawn(self.relay)
        self.broker.subscribe(self.node_id, Deliver, self.take_in)
        self.reconciler = Reconciler(self)
        self.spawn(self.reconciler.run_forever)

    async def on_transfer(self, transfer: Transfer) -> None:
        """Move money between two accounts."""
        await self.accept(transfer)

    async def on_order(self, order: Order) -> None:
        """Sell one unit of an item: the payment, then the stock, then the sale."""
        await self.accept(order)

    async def accept(self, request: Transfer | Order) -> None:
        """Carry out the first step here, or forward the request to the node that has it."""
        steps = accounts.by_holder(accounts.legs_of(request, self.options), self.holders)
        gid = accounts.gid_of(request)
        home = next(iter(steps))
        forward = Forward(gid=gid, steps=list(steps.values()))
        if home == self.node_id:
            await self.take(forward)
        else:
            await self.rpc(home, forward, self.options.forward_timeout, Taken)
        await self.reply(request, accounts.done(request))

    async def on_forward(self, forward: Forward) -> None:
        """Accept a client's request from another node."""
        await self.take(forward)
        await self.reply(forward, Taken())

    async def take(self, forward: Forward) -> None:
        """Carry out the first step, once; raises RpcError if the request is refused."""
        try:
            try:
                answer = await self.carry_out(forward)
            except RpcError as refusal:
                answer = await self.refuse(forward.gid, Answer(refusal.text, cause_of(refusal)))
        except LockTimeout as timeout:  # Not a refusal: a later copy may succeed.
            raise RpcError(ErrorCode.TIMEOUT, str(timeout)) from timeout
        if answer.cause:
            raise RpcError(accounts.code_of(answer.cause), answer.why)

    async def refuse(self, gid: str, refusal: Answer) -> Answer:
        """Save the refusal, so that a later copy is refused too. Return the answer to the client."""
        async with self.database.transaction("refuse") as transaction:
            answer: Answer | None = await transaction.get(f"done/{gid}", Answer)
            if answer is None:
                await transaction.put(f"done/{gid}", refusal)
                self.emit(Decided(gid=gid, decision="abort", participants=[], cause=refusal.cause), durable=True)
        return answer or refusal

    async def carry_out(self, forward: Forward) -> Answer:
        """Change the accounts and save the message in one transaction. Return the answer to the client."""
        mine, *others = forward.steps
        legs = {account: change for step in forward.steps for account, change in step.items()}
        async with self.database.transaction("local") as transaction:
            answer: Answer | None = await transaction.get(f"done/{forward.gid}", Answer)
            if answer is not None:
                return answer  # The request came twice.
            if objection := await accounts.objection(transaction, mine, self.options.limit):
                raise RpcError(ErrorCode.ABORT, objection)
            await accounts.change_all(transaction, mine)
            await transaction.put(f"done/{forward.gid}", Answer())
            if others:
                await self.enqueue(transaction, OutboxMessage(forward.gid, others, [accounts.negated(mine)]))
            participants = sorted(accounts.by_holder(legs, self.holders))
            self.emit(Decided(gid=forward.gid, decision="commit", participants=participants), durable=True)
            self.emit(AcceptedTransfer(gid=forward.gid, legs=legs), durable=True)
            self.record_effects(forward.gid, mine)
        return Answer()

    async def enqueue(self, transaction: Transaction, message: OutboxMessage) -> None:
        """Put a message into the outbox, in the transaction that it is about."""
        await transaction.put(f"outbox/{message.gid}", message)
        self.emit(MessageStored(message=message.gid), durable=True)

    def record_effects(self, gid: str, effects: Effects) -> None:
        """Record the changes of this transaction. Call it last, so that the events are on disk with them."""
        self.emit(Prepared(gid=gid, effects=effects), durable=True)
        self.emit(BranchCommitted(gid=gid), durable=True)

    async def relay(self) -> None:
        """Read the outbox again and again, and send every message that is due."""
        while True:
            async with self.database.transaction("scan") as transaction:
                messages = await transaction.scan("outbox/", OutboxMessage)
            for message in messages.values():
                sent_at = self.sent_at.get(message.gid)
                if sent_at is None or self.clock.now() >= sent_at + self.options.retry:
                    with suppress(LockTimeout):  # The next scan tries again.
                        await self.relay_one(message)
            await self.sleep(self.options.poll)

    async def relay_one(self, message: OutboxMessage) -> None:
        """Send a message. After too many attempts, park it for reconciliation."""
        if message.gid in self.sent_at:
            if not await self.count_try(message):
                return
            self.emit(Redelivered(message=message.gid, nth=message.tries + 1))
        self.sent_at[message.gid] = self.clock.now()
        await self.publish(message)

    async def publish(self, message: OutboxMessage) -> None:
        """Send a message to its receiver, or to the broker. What a broker confirms counts as sent."""
        target = message.receiver(self.holders)
        try:
            # With the receiver, because the next message of an order has the same name: a broker may drop duplicates.
            is_kept = await self.broker.publish(target, Deliver(message=message), f"{target}/{message.name()}")
        except RpcError:
            return  # The broker may have it or not: send it again.
        if is_kept:
            self.emit(MessageAcknowledged(message=message.name(), consumer=target))
            await self.mark(message.gid)

    async def count_try(self, message: OutboxMessage) -> bool:
        """Count an attempt without a confirmation. Return False if the message needs no other one."""
        async with self.database.transaction("retry") as transaction:
            current: OutboxMessage | None = await transaction.get(f"outbox/{message.gid}", OutboxMessage)
            if current is None:
                return False
            current.tries += 1
            if current.tries < self.options.max_tries:
                await transaction.put(f"outbox/{message.gid}", current)
                return True
            await transaction.delete(f"outbox/{message.gid}")
            await transaction.put(f"parked/{message.gid}", current)
            self.emit(Parked(message=message.gid, tries=current.tries), durable=True)
        return False

    async def on_deliver(self, deliver: Deliver) -> None:
        """Process a message that came directly from its sender, and confirm it."""
        if await self.take_in(deliver):
            await self.reply(deliver, Delivered(gid=deliver.message.gid))

    async def take_in(self, deliver: Deliver) -> bool:
        """Process a message once. Return True, to confirm it, only when this is on disk."""
        try:
            await self.consume(deliver.message, deliver.src)
        except (LockTimeout, RpcError):
            return False  # Not confirmed: it will come again.
        return True

    async def consume(self, message: OutboxMessage, sender: str) -> None:
        """Write the receipt, change the accounts and save the next message in one transaction.

        If the business refuses the step, save a message that undoes the earlier ones.
        """
        async with self.database.transaction("consume") as transaction:
            if await self.is_received(transaction, message):
                self.emit(Absorbed(gid=message.gid, message=message.name()))
                return
            effects = message.steps[0]
            if message.undo and await accounts.objection(transaction, effects, self.options.limit):
                await transaction.put(f"inbox/{message.gid}", Receipt(sender, message, REFUSED, {}))
                await self.compensate(transaction, message)
                self.emit(StepRefused(gid=message.name(), cause=BUSINESS_REFUSAL), durable=True)
                return
            await transaction.put(f"inbox/{message.gid}", Receipt(sender, message, CREDITED, effects))
            await accounts.change_all(transaction, effects)
            if len(message.steps) > 1:
                await self.enqueue(transaction, message.onward())
            self.record_effects(message.name(), effects)

    async def is_received(self, transaction: Transaction, message: OutboxMessage) -> bool:
        """Return whether the message came before. The transaction that processes it must ask this."""
        return await transaction.get(f"inbox/{message.gid}", Receipt) is not None

    async def compensate(self, transaction: Transaction, message: OutboxMessage) -> None:
        """Send a message that undoes the earlier steps."""
        assert message.undo, "a message that undoes steps is never refused"
        await self.enqueue(transaction, OutboxMessage(f"{message.gid}/back", message.undo))

    async def on_delivered(self, delivered: Delivered) -> None:
        """Mark a message as sent. If a crash forgets this, the message is sent again."""
        await self.mark(delivered.gid)

    async def mark(self, gid: str) -> None:
        """Move a message from the outbox to the sent messages."""
        async with self.database.transaction("mark") as transaction:
            message: OutboxMessage | None = await transaction.get(f"outbox/{gid}", OutboxMessage)
            message = message or await transaction.get(f"parked/{gid}", OutboxMessage)
            if message is not None:
                await transaction.delete(f"outbox/{gid}")
                await transaction.delete(f"parked/{gid}")
                await transaction.put(f"sent/{gid}", message)
                self.emit(MessageDone(message=gid), durable=True)
        self.sent_at.pop(gid, None)

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:
        """Obey an operator: `reconcile`; or `damage` a row, with the argument `kind`."""
        if command == "reconcile":
            await self.reconciler.run()
        elif command == "damage":
            await damage(self, arguments.get("kind", ""))

    async def on_statement(self, statement: Statement) -> None:
        """Tell another node which of its messages arrived here."""
        async with self.database.transaction("statement") as transaction:
            changes = await transaction.changes("inbox", Receipt, statement.since)
        receipts = {gid: receipt for gid, receipt in changes.rows.items() if receipt.sender == statement.src}
        await self.reply(statement, StatementOk(receipts=replace(changes, rows=receipts)))

    async def on_correct(self, correct: Correct) -> None:
        """Correct the effects of another node's message."""
        await self.reconciler.correct(correct)
        await self.reply(correct, Delivered(gid=correct.gid))

    async def on_audit(self, audit: Audit) -> None:
        """Tell a client the balances."""
        await self.reply(audit, AuditOk(balances=await accounts.balances(self.database)))


# Reconciliation: a sender compares its sent messages with the inbox of the receiver, and repairs differences.
#
# `missing`: the receiver has lost the message, so it is sent again. `missing-source`: the sender has lost it, so the
# sender takes the money again. `duplicate` and `amount`: the receiver added the money twice, or another amount, and
# corrects it.
#
# Both tables only grow. So the sender keeps a copy of each in memory, and compares only the rows that their databases
# report as changed, by whomever. After a restart, which may have lost rows, a database reports its whole table.


MISSING, MISSING_SOURCE, DUPLICATE, AMOUNT = "missing", "missing-source", "duplicate", "amount"

TABLES = ("outbox", "parked", "sent")


class TableCopy(Generic[Row]):
    """The rows of a table by gid, as they were at `cursor`."""

    def __init__(self) -> None:
        self.rows: dict[str, Row] = {}
        self.cursor: Cursor | None = None

    def update(self, changes: Changes[Row]) -> set[str]:
        """Apply changes, and return the gids that they concern."""
        deleted = list(self.rows) if changes.is_whole_table else changes.deleted
        for gid in deleted:
            self.rows.pop(gid, None)
        self.rows |= changes.rows
        self.cursor = changes.cursor
        return {*deleted, *changes.rows}


class Ledger:
    """The messages sent to one peer, and its receipts. `unmatched`: the gids for which the two may differ."""

    def __init__(self, peer: str) -> None:
        self.peer = peer
        self.sent = TableCopy[OutboxMessage]()
        self.receipts = TableCopy[Receipt]()
        self.unmatched: set[str] = set()

    def unmatched_messages(self) -> list[OutboxMessage]:
        """Return the sent messages that must be compared with their receipts."""
        return [self.sent.rows[gid] for gid in sorted(self.unmatched) if gid in self.sent.rows]

    def is_matched(self, gid: str) -> bool:
        """Return whether both nodes have the same record of a message, or neither has one."""
        message = self.sent.rows.get(gid)
        receipt = self.receipts.rows.get(gid)
        if message is None or receipt is None:
            return message is None and receipt is None
        return not receipt.contradicts(message)


class Reconciler:
    """Finds and repairs differences between this node and the others.

    Each repair is one local transaction, which checks again before it changes anything. So neither a crash, nor a
    second reconciliation, nor a late message can repair anything twice.
    """

    def __init__(self, role: ResourceManager) -> None:
        self.role = role
        self.database = role.database
        self.options = role.options
        self.holders = role.placement["resource-manager"]
        self.clock = ForwardClock(role)
        self.missing_since: dict[str, float] = {}  # When a receipt was first found missing, by gid.
        self.ledgers = [Ledger(peer) for peer in self.holders if peer != role.node_id]
        self.is_running = False

    async def run_forever(self) -> None:
        """Reconcile from time to time."""
        while True:
            await self.role.sleep(self.options.reconcile)
            await self.run()

    async def run(self) -> None:
        """Compare with each other node, and repair."""
        while self.is_running:  # An operator can start a second run, which would update the ledgers out of order.
            await self.role.sleep(self.options.poll)
        self.is_running = True
        try:
            for ledger in self.ledgers:
                with suppress(RpcError, LockTimeout):  # The next run tries again.
                    await self.compare(ledger)
        finally:
            self.is_running = False

    async def compare(self, ledger: Ledger) -> None:
        """Compare with one node.

        The order matters. Sent messages are read before the inbox of the other node, which then must have them all.
        Receipts without a message are looked for after it, because a message is saved before it is sent.
        """
        parked = await self.parked_for(ledger.peer)
        await self.read_sent(ledger)
        await self.read_receipts(ledger)

        await self.settle_parked(parked, ledger.receipts.rows)
        for message in ledger.unmatched_messages():
            await self.check_receipt(ledger, message)
        for gid in await self.receipts_without_message(ledger):
            await self.look_for_source(gid, ledger.receipts.rows[gid])
        ledger.unmatched = {gid for gid in ledger.unmatched if not ledger.is_matched(gid)}

    async def parked_for(self, peer: str) -> dict[str, OutboxMessage]:
        """Return the parked messages for a peer, by gid."""
        async with self.database.transaction("statement") as transaction:
            rows = await transaction.scan("parked/", OutboxMessage)
        return {message.gid: message for message in rows.values() if message.receiver(self.holders) == peer}

    async def read_sent(self, ledger: Ledger) -> None:
        """Update the ledger from the sent messages here."""
        async with self.database.transaction("statement") as transaction:
            changes = await transaction.changes("sent", OutboxMessage, ledger.sent.cursor)
        rows = {gid: row for gid, row in changes.rows.items() if row.receiver(self.holders) == ledger.peer}
        ledger.unmatched |= ledger.sent.update(replace(changes, rows=rows))

    async def read_receipts(self, ledger: Ledger) -> None:
        """Update the ledger from the inbox of its peer; raises RpcError if the peer does not answer."""
        request = Statement(since=ledger.receipts.cursor)
        statement = await self.role.rpc(ledger.peer, request, self.options.forward_timeout, StatementOk)
        ledger.unmatched |= ledger.receipts.update(statement.receipts)

    async def check_receipt(self, ledger: Ledger, message: OutboxMessage) -> None:
        """Send a message again if its receipt is missing, or have the peer correct a wrong one."""
        receipt = ledger.receipts.rows.get(message.gid)
        if receipt is None:
            if not self.is_in_transit(message.gid):
                await self.send_again(message)
        elif receipt.contradicts(message):
            self.report(message.gid, kind_of(receipt.effects, message.steps[0]))
            correct = Correct(gid=message.gid, effects=message.steps[0])
            await self.role.rpc(ledger.peer, correct, self.options.forward_timeout, Delivered)

    def is_in_transit(self, gid: str) -> bool:
        """Return whether a message that the receiver lacks may still be in a broker."""
        if self.options.broker == "embedded":
            return False
        now = self.clock.now()
        return now < self.missing_since.setdefault(gid, now) + self.options.in_transit

    async def receipts_without_message(self, ledger: Ledger) -> list[str]:
        """Return the gids of receipts whose message is in no table here."""
        async with self.database.transaction("statement") as transaction:  # In the order in which messages move.
            unsent = await transaction.scan("outbox/", OutboxMessage)
            unsent |= await transaction.scan("parked/", OutboxMessage)
            newly_sent = await transaction.changes("sent", OutboxMessage, ledger.sent.cursor)
        known = {message.gid for message in unsent.values()} | newly_sent.rows.keys()
        suspects = sorted(ledger.unmatched - known)
        return [gid for gid in suspects if gid in ledger.receipts.rows and gid not in ledger.sent.rows]

    async def settle_parked(self, parked: dict[str, OutboxMessage], receipts: dict[str, Receipt]) -> None:
        """Send parked messages again, unless they have arrived after all."""
        if missing := [gid for gid in parked if gid not in receipts]:
            self.role.emit(Reconciled(missing=missing))
        for gid, message in parked.items():
            async with self.database.transaction("unpark") as transaction:
                if await transaction.get(f"parked/{gid}", OutboxMessage) is None:
                    continue
                await transaction.delete(f"parked/{gid}")
                message.tries = 0
                if gid in receipts:
                    await transaction.put(f"sent/{gid}", message)
                    self.role.emit(MessageDone(message=gid), durable=True)
                else:
                    await self.put_back(transaction, message)

    async def put_back(self, transaction: Transaction, message: OutboxMessage) -> None:
        """Put a message into the outbox again."""
        await transaction.put(f"outbox/{message.gid}", message)
        self.role.emit(MessageStored(message=message.gid), durable=True)

    async def send_again(self, message: OutboxMessage) -> None:
        """Send a message again that the receiver has lost."""
        self.report(message.gid, MISSING)
        async with self.database.transaction("repair") as transaction:
            if await transaction.get(f"sent/{message.gid}", OutboxMessage) is None:
                return
            await transaction.delete(f"sent/{message.gid}")
            self.missing_since.pop(message.gid, None)
            await self.put_back(transaction, replace(message, tries=0, again=message.again + 1))
            self.role.emit(Repaired(gid=message.gid, kind=MISSING), durable=True)

    async def look_for_source(self, gid: str, receipt: Receipt) -> None:
        """Look for a receipt's message again, with its rows locked. If there is none, take the money."""
        async with self.database.transaction("repair") as transaction:
            for table in TABLES:
                if await transaction.get(f"{table}/{gid}", OutboxMessage) is not None:
                    return
            self.report(gid, MISSING_SOURCE)
            undo = receipt.message.undo  # Also for a refused message: another one brings the money back.
            effects = accounts.negated(undo[0]) if undo else {}
            await accounts.change_all(transaction, effects)  # Fails with too little money: try later.
            await transaction.put(f"sent/{gid}", receipt.message)
            await transaction.put(f"done/{gid}", Answer())
            self.record_repair(gid, MISSING_SOURCE, effects)

    async def correct(self, correct: Correct) -> None:
        """Change the balances by the difference between the recorded and the right effects."""
        async with self.database.transaction("correct") as transaction:
            receipt: Receipt | None = await transaction.get(f"inbox/{correct.gid}", Receipt)
            if receipt is None or receipt.effects == correct.effects:
                return
            kind = kind_of(receipt.effects, correct.effects)
            change = {account: amount - receipt.effects.get(account, 0) for account, amount in correct.effects.items()}
            await accounts.change_all(transaction, change)
            receipt.effects = correct.effects
            await transaction.put(f"inbox/{correct.gid}", receipt)
            self.record_repair(correct.gid, kind, change)

    def report(self, gid: str, kind: str) -> None:
        """Record a difference, each time that it is found."""
        self.role.emit(Discrepancy(gid=gid, kind=kind))

    def record_repair(self, gid: str, kind: str, effects: Effects) -> None:
        """Record the repair that this transaction makes, and its changes."""
        self.role.emit(Repaired(gid=gid, kind=kind), durable=True)
        if effects:
            self.role.emit(Prepared(gid=f"{gid}/{kind}", effects=effects), durable=True)
            self.role.emit(BranchCommitted(gid=f"{gid}/{kind}"), durable=True)


def kind_of(found: Effects, right: Effects) -> str:
    """Return what is wrong with the effects of a message: added twice, or another amount."""
    return DUPLICATE if found == {account: 2 * amount for account, amount in right.items()} else AMOUNT


# Damage for tests of reconciliation, as a restored backup or a wrong command would cause it.
#
# The fault `operator` orders it, with the command `damage` and one of the four kinds. The seed chooses the row. Order
# it when no message is in transit: a message that comes again would repair the damage.


async def damage(role: Role, kind: str) -> None:
    """Damage a row in this way, if there is one that was not damaged before.

    If too little money is left, or other orders have locked the rows, nothing happens.
    """
    with suppress(RpcError, LockTimeout):
        if kind == MISSING_SOURCE:
            await _lose_source(role)
        elif kind in (MISSING, DUPLICATE, AMOUNT):
            await _change_receipt(role, kind)


async def _change_receipt(role: Role, kind: str) -> None:
    async with role.database.transaction("damage") as transaction:
        rows = await transaction.scan("inbox/", Receipt)
        gids = [key.removeprefix("inbox/") for key, receipt in rows.items() if receipt.outcome == CREDITED]
        gid, receipt = await _choose_row(role, transaction, "inbox", gids, Receipt)
        if receipt is None:
            return
        change = _change(receipt.effects, kind)
        await accounts.change_all(transaction, change)
        receipt.effects = {account: amount + change.get(account, 0) for account, amount in receipt.effects.items()}
        if kind == MISSING:
            await transaction.delete(f"inbox/{gid}")
        else:
            await transaction.put(f"inbox/{gid}", receipt)
        await transaction.put(f"damaged/{gid}", kind)
        _record_damage(role, gid, kind, change)


def _change(effects: Effects, kind: str) -> Effects:
    """Return what the damage adds to which account."""
    if kind == MISSING:
        return accounts.negated(effects)
    another = 2 if list(effects.values()) == [1] else 1  # Not 1 + 1: that would be a duplicate.
    return effects if kind == DUPLICATE else {min(effects): another}


async def _lose_source(role: Role) -> None:
    async with role.database.transaction("damage") as transaction:
        rows = await transaction.scan("sent/", OutboxMessage)
        gids = [message.gid for message in rows.values() if message.undo]
        gid, message = await _choose_row(role, transaction, "sent", gids, OutboxMessage)
        if message is None:
            return
        await transaction.delete(f"sent/{gid}")
        await accounts.change_all(transaction, message.undo[0])
        await transaction.put(f"damaged/{gid}", MISSING_SOURCE)
        _record_damage(role, gid, MISSING_SOURCE, message.undo[0])


async def _choose_row(
    role: Role, transaction: Transaction, table: str, gids: list[str], row: type[Any]
) -> tuple[str, Any]:
    """Choose a row that was not damaged before, and return its gid and the row, locked; or "" and None.

    Another order may have damaged the row while this one waited for the lock. Then choose again.
    """
    left = sorted(gids)
    while left:
        gid = left.pop(role.random.randrange(len(left)))
        found = await transaction.get(f"{table}/{gid}", row)
        if found is not None and await transaction.get(f"damaged/{gid}", str) is None:
            return gid, found
    return "", None


def _record_damage(role: Role, gid: str, kind: str, effects: Effects) -> None:
    role.emit(Damaged(gid=gid, kind=kind), durable=True)
    role.emit(Prepared(gid=f"{gid}/damage", effects=effects), durable=True)
    role.emit(BranchCommitted(gid=f"{gid}/damage"), durable=True)


# The pattern: options, checks, and what else a run needs to know.


class OutboxOptions(Holdings, frozen=True):
    """The accounts, the message table, and the timeouts of the protocol.

    To test the reconciler, an operator can `damage` a row (`kind`: missing, missing-source, duplicate or amount).
    """

    broker: BrokerKind = "embedded"
    """"embedded" sends messages directly. "redis" sends them through a real server."""
    broker_sync: BrokerSync = "default"
    """When Redis writes messages to disk: at its next snapshot ("default"), once per second ("everysec"), or before it
    confirms them ("always").
    """
    in_transit: Timeout = 1.0
    """With "redis": how long an acknowledged message may take before it counts as missing."""

    limit: int = 0
    """Highest balance of an account. If a transfer would exceed it, the money goes back. 0 means no limit."""
    poll: Interval = 0.02
    """How often a node reads its message table."""
    retry: Timeout = 0.1
    """Time until an unanswered message is sent again."""
    max_tries: int = 5
    """Attempts after which a message becomes a dead letter."""
    reconcile: Interval = 0.5
    """How often nodes compare sent and received messages."""
    forward_timeout: Timeout = 0.2
    """How long a node waits for the answer to a request that it forwards."""
    lock_timeout: Timeout = 1.0
    """How long a transaction waits for a locked row."""


OUTBOX = Pattern(
    name="outbox",
    summary="A local message table: the transfer and its message are saved in one local transaction",
    roles={"resource-manager": ResourceManager},
    workloads=("bank", "order"),
    checks=(
        "eventual-atomicity",
        "acks-settled",
        "nothing-left",
        "single-effect",
        "conservation",
        "no-overdraft",
        "reconciles-exactly",
        "monotone-states",
        "local-conservation",
        "refusals-justified",
    ),
    options=OutboxOptions,
    database_role="resource-manager",
    grace=2.0,
    broken=Variants("chaosctl.patterns.outbox_broken:BROKEN"),
    states={
        "decided commit": ("committed", "committed back"),
        "decided abort": (),
        "committed": ("committed back",),
        "refused": (),
        "committed back": (),
    },
    sometimes=("committed", "message_done", "parked", "reconciled"),
)
