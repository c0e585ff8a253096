"""Bank and shop accounts: the data, messages and events that the five transaction patterns share.

The bank has the accounts a0, a1, ..., which are spread over the nodes. A request changes several accounts, and each of
these changes is called a *leg*. A transfer of 5 from a0 to a1 has two legs:

    {"a0": -5, "a1": 5}

The shop keeps its goods in accounts too. An order of the item i0 at a price of 5 has four legs, on three nodes:

    {"wallet/c0": -5, "stock/i0": -1, "sold/i0": 1, "revenue/i0": 5}

The legs of a request add up to zero, so the checks can tell when a pattern creates or loses money or goods. Two-phase
commit, TCC, sagas, the outbox and message transactions differ in how they apply all legs of a request, or none.

The module has the messages and events first, then the placement of accounts and the validation of requests. It ends
with the functions that read and change balances in a node's database.
"""

from collections.abc import Sequence
from enum import StrEnum

from msgspec import UNSET, UnsetType

from chaosctl.node.event import Event
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.pattern import DatabaseOptions
from chaosctl.node.role import Database, Role, Transaction

Effects = dict[str, int]
"""Some or all legs of a request: the amount to add to each account."""


class Outcome(StrEnum):
    """The decision about a transaction, or `WAIT` while there is none."""

    COMMIT = "commit"
    ABORT = "abort"
    WAIT = "wait"


class Cause(StrEnum):
    """Why a transaction was aborted. The metric abort-rate counts aborts by cause.

    These are the rollback reasons of XA (X/Open, "Distributed Transaction Processing: The XA Specification", 1991), as
    far as a pattern can tell them apart: a crashed, an isolated and a slow participant all look like a timeout.
    """

    BUSINESS_REFUSAL = "business-refusal"
    """Too little money, sold out, or more than an account may hold."""
    LOCK_TIMEOUT = "lock-timeout"
    """A row was locked for too long, for example in a deadlock."""
    PARTICIPANT_TIMEOUT = "participant-timeout"
    """A participant did not vote, or answer its step, in time."""
    PARTICIPANT_ERROR = "participant-error"
    """A participant's database failed, for example with a full disk."""
    BROKER_UNAVAILABLE = "broker-unavailable"
    """The broker did not confirm the half message, which it hides from consumers until the sender has committed.

    The sender therefore never began its local transaction.
    """
    CHECK_BACK = "check-back"
    """The broker asked for the outcome before the local transaction had ended."""
    COORDINATOR_RECOVERY = "coordinator-recovery"
    """The coordinator crashed before it had decided."""
    HEURISTIC_DECISION = "heuristic-decision"
    """An operator decided in place of the coordinator."""


CAUSE_BY_ERROR_CODE: dict[int, Cause] = {
    ErrorCode.TIMEOUT: Cause.PARTICIPANT_TIMEOUT,
    ErrorCode.TXN_CONFLICT: Cause.LOCK_TIMEOUT,
    ErrorCode.ABORT: Cause.BUSINESS_REFUSAL,
}


def cause_of(error: RpcError) -> Cause:
    """Return the cause of an abort that follows this error of a participant."""
    return CAUSE_BY_ERROR_CODE.get(error.code, Cause.PARTICIPANT_ERROR)


def error_code_of(cause: str) -> ErrorCode:
    """Return the error code that tells a client of an abort with this cause.

    Both codes say that nothing has changed. A business refusal is the correct answer of a healthy system. Any other
    abort means that the system could not serve the request, so it counts as an outage.
    """
    return ErrorCode.ABORT if cause == Cause.BUSINESS_REFUSAL else ErrorCode.TEMPORARILY_UNAVAILABLE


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


# Events of all transaction patterns. `gid` is the global ID of a transaction, the same on all nodes.


class Began(Event):
    """A transaction began that changes accounts at these nodes."""

    gid: str
    participants: Sequence[str]


class Decided(Event):
    """The transaction will commit, or abort for this cause."""

    gid: str
    decision: Outcome
    participants: Sequence[str]
    cause: str | UnsetType = UNSET

    caption = "decides to {decision}, cause {cause}"


class Ended(Event):
    """All participants have carried out the decision."""

    gid: str


class Prepared(Event):
    """A node is ready to change its accounts in this way."""

    gid: str
    effects: Effects

    caption = "prepared"


class BranchCommitted(Event, tag="committed"):
    """A node has changed its accounts as it was prepared to."""

    gid: str

    caption = "commits"


class Aborted(Event):
    """A node has changed nothing, and will not."""

    gid: str

    caption = "aborts"


class Absorbed(Event):
    """A request or message came again, and had no effect."""

    gid: str
    message: str | UnsetType = UNSET

    caption = "ignores the duplicate"


class EmptyRollback(Event):
    """A node was told to undo a step that it had not done."""

    gid: str

    caption = "has nothing to undo"


class AcceptedTransfer(Event):
    """The transfer is certain. It adds this to the accounts, if no step after it is refused."""

    gid: str
    legs: Effects


# Events of the patterns that send messages through an outbox or a broker.


class MessageStored(Event):
    """A message is on disk, and will be delivered."""

    message: str

    caption = "saves the message"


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


# Which accounts exist, and which node holds each.


class AccountOptions(DatabaseOptions, frozen=True):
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

    def opening_balances(self) -> Effects:
        """Return the initial balance of every account."""
        balances = {f"a{number}": self.balance for number in range(self.accounts)}
        for number in range(self.items):
            balances |= {f"stock/i{number}": self.units, f"sold/i{number}": 0, f"revenue/i{number}": 0}
        return balances | {f"wallet/c{number}": self.balance for number in range(self.customers)}


SHOP_HOLDER_INDEX = {"sold": 0, "revenue": 0, "stock": 1, "wallet": 2}
"""For each kind of shop account, the index of the node that holds it."""


def holder_of(account: str, holders: tuple[str, ...]) -> str:
    """Return the node that holds an account, such as "a3" or "stock/i0"."""
    kind, is_shop_account, _ = account.partition("/")
    # With three holders, "a4" is on holders[4 % 3], and every "stock/..." account is on holders[1].
    index = SHOP_HOLDER_INDEX[kind] if is_shop_account else int(account[1:])
    return holders[index % len(holders)]


def group_by_holder(legs: Effects, holders: tuple[str, ...]) -> dict[str, Effects]:
    """Return the legs that each node must apply, in the order of `legs`."""
    effects: dict[str, Effects] = {}
    for account, amount in legs.items():
        effects.setdefault(holder_of(account, holders), {})[account] = amount
    return effects


# Requests.


def legs_of(request: Transfer | Order, options: AccountOptions) -> Effects:
    """Return what a request adds to each account, withdrawals first; raises RpcError for an invalid request."""
    if isinstance(request, Transfer):
        amount = request.amount
        legs = {request.source: -request.amount, request.dest: request.amount}
    else:
        amount = request.price
        legs = order_legs(request)
    accounts_exist = legs.keys() <= options.opening_balances().keys()
    is_to_same_account = len(legs) < 2  # The two legs of such a transfer have the same key.
    if amount <= 0 or is_to_same_account or not accounts_exist:
        known = f"a0 to a{options.accounts - 1}, {options.items} items and {options.customers} customers"
        raise RpcError(ErrorCode.MALFORMED_REQUEST, f"two accounts of {known}, and an amount above 0, please")
    return legs


def gid_of(request: Transfer | Order) -> str:
    """Return an ID for the transaction of a request. If the request comes twice, it is the same."""
    return f"{request.src}-{request.msg_id}"


def check_guarantor(transfer: GuaranteedTransfer, options: AccountOptions) -> None:
    """Raise RpcError if the guarantor is no account, or takes part in the transfer."""
    if transfer.guarantor not in options.opening_balances() or transfer.guarantor in (transfer.source, transfer.dest):
        raise RpcError(ErrorCode.MALFORMED_REQUEST, f"{transfer.guarantor}: a third account, please")


def order_legs(order: Order) -> Effects:
    """Return what an order adds to each account."""
    return {
        f"wallet/{order.customer}": -order.price,
        f"stock/{order.item}": -1,
        f"sold/{order.item}": 1,
        f"revenue/{order.item}": order.price,
    }


def success_reply(request: Transfer | Order) -> TransferOk | OrderOk:
    """Return the answer to a request that is committed."""
    return TransferOk() if isinstance(request, Transfer) else OrderOk()


# Balances in a node's database, one row `account/NAME` per account.
#
# The functions lock accounts in sorted order, so that transactions on one node do not deadlock.


async def open_accounts(role: Role[AccountOptions]) -> None:
    """Write the opening balances of the accounts that this node holds, unless an earlier start did."""
    holders = role.placement["resource-manager"]
    async with role.database.transaction("open") as transaction:
        if await transaction.get("opened", bool, default=False):
            return
        for account, balance in role.options.opening_balances().items():
            if holder_of(account, holders) == role.node_id:
                await transaction.put(f"account/{account}", balance)
        await transaction.put("opened", value=True)


def record_effects(role: Role, gid: str, effects: Effects) -> None:
    """Report the changes of a local transaction, which prepares and commits in one step.

    The events are durable: they are stored with the transaction's writes, and reported only if those reach the disk.
    Call this as the last step inside the transaction, when nothing can refuse it any more.
    """
    role.emit(Prepared(gid=gid, effects=effects), durable=True)
    role.emit(BranchCommitted(gid=gid), durable=True)


async def add_to_balance(transaction: Transaction, account: str, amount: int) -> int:
    """Add to a balance, and return the new one; raises RpcError if it would be negative."""
    balance: int = await transaction.get(f"account/{account}", int, 0)
    if balance + amount < 0:
        raise RpcError(ErrorCode.ABORT, f"{account} has only {balance}")
    await transaction.put(f"account/{account}", balance + amount)
    return balance + amount


async def apply_effects(transaction: Transaction, effects: Effects) -> None:
    """Add to balances; raises RpcError if one would be negative."""
    for account, amount in sorted(effects.items()):
        await add_to_balance(transaction, account, amount)


async def find_objection(transaction: Transaction, effects: Effects, limit: int) -> str | None:
    """Return why the effects must be refused, if a balance would be negative or above `limit` (0 means no limit)."""
    for account, amount in sorted(effects.items()):
        balance: int = await transaction.get(f"account/{account}", int, 0)
        if balance + amount < 0:
            return f"{account} has only {balance}"
        # The limit applies only to deposits. An account that is already above it may still pay.
        if amount > 0 and 0 < limit < balance + amount:
            return f"{account} may not hold {balance + amount}"
    return None


def negate(effects: Effects) -> Effects:
    """Return the changes that undo these."""
    return {account: -amount for account, amount in effects.items()}


async def require_balances(transaction: Transaction, minimums: Effects) -> None:
    """Lock these accounts, and raise RpcError if a balance is below its minimum."""
    for account, minimum in sorted(minimums.items()):
        balance: int = await transaction.get(f"account/{account}", int, 0)
        if balance < minimum:
            raise RpcError(ErrorCode.ABORT, f"{account} has only {balance}")


async def read_balances(database: Database) -> dict[str, int]:
    """Return the committed balances of all accounts here."""
    async with database.transaction("audit") as transaction:
        rows = await transaction.scan("account/", int)
    return {key.removeprefix("account/"): balance for key, balance in rows.items()}
