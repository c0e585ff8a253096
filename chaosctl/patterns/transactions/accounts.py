"""Bank and shop accounts: the data that the five transaction patterns change, and the requests of their clients.

The bank has the accounts a0, a1, ..., which are spread over the nodes. A request changes several accounts, and each of
these changes is called a *leg*. A transfer of 5 from a0 to a1 has two legs:

    {"a0": -5, "a1": 5}

The shop keeps its goods in accounts too. An order of the item i0 at a price of 5 has four legs, on three nodes:

    {"wallet/c0": -5, "stock/i0": -1, "sold/i0": 1, "revenue/i0": 5}

Such a mapping from accounts to amounts has the type `Effects`. The node that stores an account is its *holder*.

The legs of a request add up to zero, so the checks can tell when a pattern creates or loses money or goods. Two-phase
commit, TCC, sagas, the outbox and transactional messages differ in how they apply all legs of a request, or none.
"""

from collections import ChainMap
from collections.abc import Sequence
from functools import lru_cache
from typing import Annotated, Any, ClassVar, Literal, get_args

from msgspec import Meta

from chaosctl.node.data_roles import DataRoles, spread
from chaosctl.node.facts import Facts
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.pattern import MAX_COUNT, Amount, DatabaseOptions, Mode
from chaosctl.node.role import Database, Role, Transaction
from chaosctl.node.shapes import Table
from chaosctl.patterns.transactions.events import BranchCommitted, Effects, Prepared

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
    """Buy one unit of an item. Order, stock and payment are three services."""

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


# Which accounts exist, and which node holds each.


VOTE_LOCK_TIMEOUT_S = 0.05
"""How long a participant of two-phase commit or TCC waits for a locked row before it refuses.

Both patterns share this default, so that a comparison under contention shows their designs and not their timeouts.
"""

SWARM: dict[str, list[int | str]] = {
    "system.options.accounts": [6],
    "system.options.items": [5],
    "system.options.customers": [40],
    "system.options.balance": [30],
    "workload.kind": ["bank", "order"],
}
"""For `Pattern.swarm`: few accounts with little money, so that transactions conflict and some are refused."""

GAME = ("system.nodes=3", "system.options.accounts=2", "workload.options.audits=0", "workload.rate=0")
"""For `Pattern.game`: two accounts on two nodes, so that each transfer needs both."""


class AccountOptions(DatabaseOptions, frozen=True):
    """The accounts of a bank or a shop."""

    only_in: ClassVar = {"units": Mode("items")}

    accounts: Annotated[int, Meta(ge=0, le=MAX_COUNT)] = 10
    """Number of accounts a0, a1, ..., spread over the nodes that store them."""
    balance: Amount = 100
    """Initial balance of each account and each customer."""
    items: Annotated[int, Meta(ge=0, le=MAX_COUNT)] = 0
    """For orders: number of items i0, i1, ... in the shop."""
    units: Amount = 20
    """For orders: units of each item."""
    customers: Annotated[int, Meta(ge=0, le=MAX_COUNT)] = 0
    """For orders: number of customers c0, c1, ..."""

    def opening_balances(self) -> Effects:
        """Return the initial balance of every account."""
        balances = {f"a{number}": self.balance for number in range(self.accounts)}
        for number in range(self.items):
            balances |= {f"stock/i{number}": self.units, f"sold/i{number}": 0, f"revenue/i{number}": 0}
        return balances | {f"wallet/c{number}": self.balance for number in range(self.customers)}

    def facts(self) -> Facts:
        return Facts(opening_balances=self.opening_balances())


ShopService = Literal["order", "stock", "payment"]

SHOP_SERVICES: tuple[ShopService, ...] = get_args(ShopService)

SERVICE_BY_KIND: dict[str, ShopService] = {"sold": "order", "revenue": "order", "stock": "stock", "wallet": "payment"}
"""For each kind of shop account, the service that holds it."""


class SequentialCommitOptions(AccountOptions, frozen=True):
    """The options of a pattern in which the services of an order commit one after the other."""

    only_in: ClassVar = {**AccountOptions.only_in, "commits_first": Mode("items")}

    commits_first: ShopService = "payment"
    """For orders: the service that commits first, "order", "stock" or "payment". No order is accepted while it is down.
    The other two follow in the sequence payment, stock, order."""


def shop_roles(host_role: str) -> DataRoles:
    """Return the `Pattern.data_roles` of a pattern whose accounts are on the nodes of `host_role`."""
    return DataRoles(SHOP_SERVICES, workload="order", host_role=host_role)


@lru_cache(maxsize=64)  # Every leg of every order asks for it.
def _nodes_of_services(holders: tuple[str, ...]) -> dict[str, str]:
    return spread(SHOP_SERVICES, holders)


def holder_of(account: str, holders: tuple[str, ...]) -> str:
    """Return the node that holds an account, such as "a3" or "stock/i0"."""
    kind, is_shop_account, _ = account.partition("/")
    if is_shop_account:
        return _nodes_of_services(holders)[SERVICE_BY_KIND[kind]]
    return holders[int(account[1:]) % len(holders)]  # With three holders, "a4" is on holders[1].


def group_by_holder(legs: Effects, holders: tuple[str, ...]) -> dict[str, Effects]:
    """Return the legs that each node must apply, in the order of `legs`."""
    effects: dict[str, Effects] = {}
    for account, amount in legs.items():
        effects.setdefault(holder_of(account, holders), {})[account] = amount
    return effects


def negate(effects: Effects) -> Effects:
    """Return the changes that undo these."""
    return {account: -amount for account, amount in effects.items()}


# Requests.


def legs_of(request: Transfer | Order, options: AccountOptions) -> Effects:
    """Return what a request adds to each account, withdrawals first; raises RpcError for an invalid request."""
    if isinstance(request, Transfer):
        amount = request.amount
        legs = {request.source: -request.amount, request.dest: request.amount}
    else:
        amount = request.price
        legs = {
            f"wallet/{request.customer}": -request.price,
            f"stock/{request.item}": -1,
            f"sold/{request.item}": 1,
            f"revenue/{request.item}": request.price,
        }
    accounts_exist = legs.keys() <= options.opening_balances().keys()
    is_to_same_account = len(legs) < 2  # The two legs of such a transfer have the same key.
    if amount <= 0 or is_to_same_account or not accounts_exist:
        known = f"a0 to a{options.accounts - 1}, {options.items} items and {options.customers} customers"
        raise RpcError(ErrorCode.MALFORMED_REQUEST, f"needs two accounts of {known}, and an amount above 0")
    return legs


def legs_in_commit_order(request: Transfer | Order, options: SequentialCommitOptions) -> Effects:
    """Return `legs_of` a request. For an order, those of the service that commits first move to the front."""
    legs = legs_of(request, options)
    if isinstance(request, Transfer):
        return legs
    first = [account for account in legs if SERVICE_BY_KIND[account.partition("/")[0]] == options.commits_first]
    return {account: legs[account] for account in first} | legs


def gid_of(request: Transfer | Order) -> str:
    """Return the *gid* of a request: the global ID of its transaction. A duplicate request gets the same gid."""
    return f"{request.src}-{request.msg_id}"


def check_guarantor(transfer: GuaranteedTransfer, options: AccountOptions) -> None:
    """Raise RpcError if the guarantor is no account, or takes part in the transfer."""
    if transfer.guarantor not in options.opening_balances() or transfer.guarantor in (transfer.source, transfer.dest):
        raise RpcError(ErrorCode.MALFORMED_REQUEST, f"{transfer.guarantor} must be a third account")


def success_reply(request: Transfer | Order) -> TransferOk | OrderOk:
    """Return the answer to a request that is committed."""
    return TransferOk() if isinstance(request, Transfer) else OrderOk()


# Balances in a node's database, one row `account/NAME` per account.
#
# The functions lock accounts in sorted order, so that transactions on one node do not deadlock.


async def open_accounts(role: Role[AccountOptions], holders: tuple[str, ...]) -> None:
    """Write the opening balances of the accounts that this node holds, unless an earlier start did."""
    async with role.database.transaction("open") as transaction:
        if await transaction.get("opened", bool, default=False):
            return
        for account, balance in role.options.opening_balances().items():
            if holder_of(account, holders) == role.node_id:
                await transaction.put(f"account/{account}", balance)
        await transaction.put("opened", value=True)


BALANCES = Table("account/", int, rows=6)
"""The table of balances that `chaosctl play` draws. Roles list it in their `variables`."""


def effects_text(effects: Effects) -> str:
    """Return `{"a0": -5, "a1": 5}` as "a0 -5, a1 +5"."""
    return ", ".join(f"{account} {amount:+}" for account, amount in effects.items())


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
    """Return why the effects must be refused, or None if they can be applied.

    They must be refused if a balance would become negative, or rise above `limit`. A limit of 0 means no limit.
    """
    for account, amount in sorted(effects.items()):
        balance: int = await transaction.get(f"account/{account}", int, 0)
        if balance + amount < 0:
            return f"{account} has only {balance}"
        # The limit applies only to deposits. An account that is already above it may still pay.
        if amount > 0 and 0 < limit < balance + amount:
            return f"{account} may not hold {balance + amount}"
    return None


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


# The transfer that the walkthroughs of all five patterns follow.


WALKTHROUGH_AMOUNT = 10


def one_transfer(node: str) -> list[dict[str, Any]]:
    """Return a script that sends `node` one transfer between the accounts of two nodes."""
    transfer = {"from": "a0", "to": "a1", "amount": WALKTHROUGH_AMOUNT}
    return [{"at": "200ms", "node": node, "f": "transfer", "value": transfer}]


def transfer_outcome(audits: Sequence[dict[str, int]]) -> str:
    """Describe what became of `one_transfer`, according to the final audit of each node."""
    balances = ChainMap(*audits)
    opening = AccountOptions().balance
    debit = opening - balances["a0"]
    credit = balances["a1"] - opening
    if debit == credit == WALKTHROUGH_AMOUNT:
        return "transferred"
    if debit == credit == 0:
        return "not transferred"
    return f"{debit} debited, but {credit} credited"
