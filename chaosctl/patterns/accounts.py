"""Accounts, and what clients ask of them: the same for all patterns of transactions.

Accounts a0, a1, ... are spread over the nodes. A transfer moves money between two of them. A shop has accounts too: the
stock, the sales and the revenue of each item, and the money of each customer. An order is a transfer between four
accounts on three nodes. Neither goods nor money are made or lost.
"""

from collections.abc import Sequence

from msgspec import UNSET, UnsetType

from chaosctl.events import Event
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.pattern import DatabaseOptions
from chaosctl.node.role import Database, Transaction

COMMIT, ABORT, WAIT = "commit", "abort", "wait"

Effects = dict[str, int]
"""What is added to the balance of each account."""


# Clients' messages.


class Transfer(Message, rename={"source": "from", "dest": "to"}):
    """Move money from one account to another."""

    source: str
    dest: str
    amount: int


class GuaranteedTransfer(Transfer, rename={"source": "from", "dest": "to"}):
    """A transfer that needs a third account with enough money, which is read and not changed."""

    guarantor: str


class TransferOk(Message):
    """The transfer is decided: the money is moved, or will be."""


class Order(Message):
    """Buy one unit of an item. Sales, stock and payment are three services."""

    customer: str
    item: str
    price: int


class OrderOk(Message):
    """The order is decided: the item is sold, or will be."""


class Audit(Message):
    """Return the balances that this node holds."""


class AuditOk(Message):
    """The committed balances of the accounts here."""

    balances: dict[str, int]


# What all patterns of transactions report. A gid names the transaction.


class Began(Event):
    """A transaction began that changes accounts at these nodes."""

    gid: str
    participants: Sequence[str]


class Decided(Event):
    """The transaction will commit, or abort for this cause."""

    gid: str
    decision: str
    participants: Sequence[str]
    cause: str | UnsetType = UNSET


class Ended(Event):
    """All participants have carried out the decision."""

    gid: str


class Prepared(Event):
    """A node is ready to change its accounts in this way."""

    gid: str
    effects: Effects


class BranchCommitted(Event, tag="committed"):
    """A node has changed its accounts as it was prepared to."""

    gid: str


class Aborted(Event):
    """A node has changed nothing, and will not."""

    gid: str


class Absorbed(Event):
    """A request or message came again, and had no effect."""

    gid: str
    message: str | UnsetType = UNSET


class EmptyRollback(Event):
    """A node was told to undo a step that it had not done."""

    gid: str


class AcceptedTransfer(Event):
    """The transfer is certain. It adds this to the accounts, if no step after it is refused."""

    gid: str
    legs: Effects


# What patterns with messages report too.


class MessageStored(Event):
    """A message is on disk, and will be delivered."""

    message: str


class MessageAcknowledged(Event):
    """A real broker has confirmed a message for this consumer."""

    message: str
    consumer: str


class Redelivered(Event):
    """A message was sent again, because nobody had confirmed it."""

    message: str
    nth: int


class MessageDone(Event):
    """All consumers have confirmed the message."""

    message: str


# Who holds which account.


SERVICES = {"sold": 0, "revenue": 0, "stock": 1, "wallet": 2}
"""The resource manager that has these accounts of a shop, by its place in the list."""


def holder(account: str, resource_managers: tuple[str, ...]) -> str:
    """Return the node that holds an account."""
    service, _, of_shop = account.partition("/")
    number = SERVICES[service] if of_shop else int(account[1:])
    return resource_managers[number % len(resource_managers)]


class Holdings(DatabaseOptions, frozen=True):
    """The accounts of a bank or a shop."""

    accounts: int = 10
    """Number of accounts a0, a1, ..., spread over the nodes that store them."""
    balance: int = 100
    """Initial balance of each account and each customer."""
    items: int = 0
    """For orders: number of items i0, i1, ... in the shop."""
    units: int = 20
    """For orders: units of each item."""
    customers: int = 0
    """For orders: number of customers c0, c1, ..."""

    def opened(self) -> Effects:
        """Return the initial balance of every account."""
        opened = {f"a{number}": self.balance for number in range(self.accounts)}
        for number in range(self.items):
            opened |= {f"stock/i{number}": self.units, f"sold/i{number}": 0, f"revenue/i{number}": 0}
        return opened | {f"wallet/c{number}": self.balance for number in range(self.customers)}


def legs_of(request: Transfer | Order, holdings: Holdings) -> Effects:
    """Return what a request adds to each account, withdrawals first; raises RpcError for an invalid request."""
    if isinstance(request, Transfer):
        amount = request.amount
        legs = {request.source: -request.amount, request.dest: request.amount}
    else:
        amount = request.price
        legs = order_legs(request)
    if amount <= 0 or len(legs) < 2 or not legs.keys() <= holdings.opened().keys():
        known = f"a0 to a{holdings.accounts - 1}, {holdings.items} items and {holdings.customers} customers"
        raise RpcError(ErrorCode.MALFORMED_REQUEST, f"two accounts of {known}, and an amount above 0, please")
    return legs


def gid_of(request: Transfer | Order) -> str:
    """Return an ID for the transaction of a request. If the request comes twice, it is the same."""
    return f"{request.src}-{request.msg_id}"


def check_guarantor(transfer: GuaranteedTransfer, holdings: Holdings) -> None:
    """Raise RpcError if the guarantor is no account, or takes part in the transfer."""
    if transfer.guarantor not in holdings.opened() or transfer.guarantor in (transfer.source, transfer.dest):
        raise RpcError(ErrorCode.MALFORMED_REQUEST, f"{transfer.guarantor}: a third account, please")


def order_legs(order: Order) -> Effects:
    """Return what an order adds to each account."""
    return {
        f"wallet/{order.customer}": -order.price,
        f"stock/{order.item}": -1,
        f"sold/{order.item}": 1,
        f"revenue/{order.item}": order.price,
    }


def done(request: Transfer | Order) -> TransferOk | OrderOk:
    """Return the answer to a request that is committed."""
    return TransferOk() if isinstance(request, Transfer) else OrderOk()


def by_holder(legs: Effects, holders: tuple[str, ...]) -> dict[str, Effects]:
    """Return what each node adds to its accounts."""
    effects: dict[str, Effects] = {}
    for account, change in legs.items():
        effects.setdefault(holder(account, holders), {})[account] = change
    return effects


async def open_accounts(database: Database, mine: Effects) -> None:
    """Write the initial balances, unless this was done before."""
    async with database.transaction("open") as transaction:
        if await transaction.get("opened", bool, default=False):
            return
        for account, balance in mine.items():
            await transaction.put(f"account/{account}", balance)
        await transaction.put("opened", value=True)


def held_by(node: str, holdings: Holdings, holders: tuple[str, ...]) -> Effects:
    """Return the initial balances of the accounts that a node holds."""
    return {account: balance for account, balance in holdings.opened().items() if holder(account, holders) == node}


async def change(transaction: Transaction, account: str, amount: int) -> int:
    """Add to a balance, and return the new one; raises RpcError if it would be negative."""
    balance: int = await transaction.get(f"account/{account}", int, 0)
    if balance + amount < 0:
        raise RpcError(ErrorCode.ABORT, f"{account} has only {balance}")
    await transaction.put(f"account/{account}", balance + amount)
    return balance + amount


async def change_all(transaction: Transaction, effects: Effects) -> None:
    """Add to balances; raises RpcError if one would be negative."""
    for account, amount in sorted(effects.items()):
        await change(transaction, account, amount)


async def objection(transaction: Transaction, effects: Effects, limit: int) -> str:
    """Return why these changes are refused, or "": a balance would be negative, or above the limit."""
    for account, amount in sorted(effects.items()):  # The same order for all: no deadlock.
        balance: int = await transaction.get(f"account/{account}", int, 0)
        if balance + amount < 0:
            return f"{account} has only {balance}"
        if amount > 0 and 0 < limit < balance + amount:
            return f"{account} may not hold {balance + amount}"
    return ""


def negated(effects: Effects) -> Effects:
    """Return the changes that undo these."""
    return {account: -amount for account, amount in effects.items()}


async def cover(transaction: Transaction, least: Effects) -> None:
    """Raise RpcError if a balance is lower than this."""
    for account, amount in sorted(least.items()):
        if (balance := await transaction.get(f"account/{account}", int, 0)) < amount:
            raise RpcError(ErrorCode.ABORT, f"{account} has only {balance}")


async def balances(database: Database) -> dict[str, int]:
    """Return the committed balances of all accounts here."""
    async with database.transaction("audit") as transaction:
        rows = await transaction.scan("account/", int)
    return {key.removeprefix("account/"): balance for key, balance in rows.items()}


# Causes of an abort, the same for all patterns. The metric abort-rate counts them.
#
# They are the reasons for a rollback in XA (X/Open, "Distributed Transaction Processing: The XA Specification", 1991,
# XA_RB...), as far as a pattern can tell them apart. A node that gets no answer cannot know whether the other one has
# crashed, is isolated or slow, so this is one cause.


BUSINESS_REFUSAL = "business-refusal"
"""A rule of the business: too little money, sold out, more than an account may hold."""

LOCK_TIMEOUT = "lock-timeout"
"""A row was locked for too long, for example in a deadlock."""

PARTICIPANT_TIMEOUT = "participant-timeout"
"""A participant did not vote, or answer its step, in time."""

PARTICIPANT_ERROR = "participant-error"
"""A participant's database failed, for example with a full disk."""

BROKER_UNAVAILABLE = "broker-unavailable"
"""The broker did not confirm the half message, so the local transaction did not begin."""

CHECK_BACK = "check-back"
"""The broker asked for the outcome before the local transaction had ended."""

COORDINATOR_RECOVERY = "coordinator-recovery"
"""The coordinator crashed before it had decided."""

HEURISTIC_DECISION = "heuristic-decision"
"""An operator decided in place of the coordinator."""

BY_CODE: dict[int, str] = {
    ErrorCode.TIMEOUT: PARTICIPANT_TIMEOUT,
    ErrorCode.TXN_CONFLICT: LOCK_TIMEOUT,
    ErrorCode.ABORT: BUSINESS_REFUSAL,
}
"""The cause that an error code of a participant means. All other codes mean `PARTICIPANT_ERROR`."""


def cause_of(error: RpcError) -> str:
    """Return the cause of an abort after this error."""
    return BY_CODE.get(error.code, PARTICIPANT_ERROR)


def code_of(cause: str) -> ErrorCode:
    """Return the error code that tells a client of an abort with this cause.

    Both codes say that nothing has changed. A business refusal is a correct answer; any other abort is an outage.
    """
    return ErrorCode.ABORT if cause == BUSINESS_REFUSAL else ErrorCode.TEMPORARILY_UNAVAILABLE
