"""A shop built for availability (BASE): its parts work without each other, and agree later.

Storefronts accept orders, stocks sell units, and tills charge. The experiment places them (`[system.roles]`): all in
one process, each on a node of its own, or several of each. A storefront accepts an order even if it can reach no other
part. It then has one stock sell a unit and one till charge the order, and repeats each message until it is answered.

So an order that a customer was told of is never lost. It is sold and charged once, or not at all, and no unit is sold
twice. The price: customers see data that may be as old as `expiry`, and an order stays pending while a part that it
needs is down.

D. Pritchett, "BASE: An ACID Alternative" (2008). Messages may be lost, late, doubled or out of order, and a node comes
back from a crash with what it synced. Clocks may run a tenth too fast or too slow.
"""

from collections import defaultdict
from functools import partial
from typing import Annotated, Literal, NamedTuple

import msgspec

from chaosctl.events import Event
from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.pattern import Interval, Options, Pattern, Timeout
from chaosctl.node.role import Role

# Messages: what customers ask, what the parts tell each other, and what audits ask.


Status = Literal["pending", "filled", "refused"]
TrackedStatus = Literal["pending", "filled", "refused", "unknown"]


class Order(msgspec.Struct):
    """An order at its storefront and in the copies of the others. `step` grows with every change.

    `tried`: stocks that had no unit left. `asked`: the stock that may have sold a unit, or the till that may have
    charged the order. It is asked until it answers.
    """

    item: int
    owner: str
    step: int = 0
    status: Status = "pending"
    sold: bool = False
    asked: str = ""
    tried: list[str] = []


class Browse(Message):
    """A customer asks how many of an item there are."""

    item: int


class BrowseOk(Message):
    """What each stock had left, as far as this storefront knows."""

    left: dict[str, int]


class Place(Message):
    """A customer orders one unit of an item. The customer chooses the number."""

    number: int
    item: int


class PlaceOk(Message):
    """The order is on disk, and will be filled or refused."""

    status: Status


class Track(Message):
    """A customer asks what became of an order."""

    number: int


class TrackOk(Message):
    """What this storefront knows. It may not know yet an order that another one has accepted."""

    status: TrackedStatus


class Levels(Message):
    """A storefront asks a stock what it has."""


class LevelsOk(Message):
    """What is left of each item, as it is on disk."""

    left: list[int]


class Reserve(Message):
    """A storefront asks a stock for one unit of an item, for this order."""

    number: int
    item: int


class ReserveOk(Message):
    """Whether the order got a unit. The answer is the same each time."""

    sold: bool


class Charge(Message):
    """A storefront asks a till to charge an order."""

    number: int


class ChargeOk(Message):
    """The order is charged."""


class Share(Message):
    """A storefront sends another one its orders that have changed."""

    orders: list[tuple[int, Order]]


class ShareOk(Message):
    """The orders are on disk here."""


class Books(Message):
    """An audit asks a storefront for all orders."""


class BooksOk(Message):
    """Each order's number, item and status."""

    orders: list[tuple[int, int, Status]]


class Sales(Message):
    """An audit asks a stock for its sales."""


class SalesOk(Message):
    """The order and the item of each sale."""

    sold: list[tuple[int, int]]


class Charges(Message):
    """An audit asks a till for its charges."""


class ChargesOk(Message):
    """The order of each charge."""

    charged: list[int]


# Events.


class Stocked(Event):
    """A stock started with `left` units of an item."""

    item: int
    left: int


class Sold(Event):
    """A stock sold a unit for this order, and has `left` more."""

    order: int
    item: int
    left: int


class FoundEmpty(Event):
    """A stock had no unit left for this order."""

    order: int
    item: int


class Charged(Event):
    """A till charged this order."""

    order: int


class AskedAgain(Event):
    """A storefront got no answer from the stock that may have sold a unit for this order."""

    order: int


class Settled(Event):
    """An order is filled or refused."""

    order: int
    status: Status


class Stored(Event):
    """A storefront has this version of an order."""

    key: int
    version: int


# Stocks and tills.


class Stock(Role["OrdersOptions"]):
    """Sells its share of the units, at most one to each order.

    Each stock owns a share of each item, and sells it without asking the others (P. O'Neil, "The Escrow Transactional
    Method", 1986). So together they never sell more than there is, whatever is isolated. The price: the units of a
    stock that is down cannot be sold until it is back.
    """

    async def start(self) -> None:
        """Restart with the sales that were synced. What is left follows from them."""
        self.answers: dict[int, ReserveOk] = {}
        self.sales: list[tuple[int, int]] = []
        for key, (item, sold) in self.store.scan("order/", tuple[int, bool]).items():
            self.remember(int(key.removeprefix("order/")), item, sold=sold)
        for item in range(self.options.items):
            self.emit(Stocked(item=item, left=self.left(item)))

    def share(self) -> int:
        """Return how many units of each item this stock owns."""
        stocks = self.placement["stock"]
        share, rest = divmod(self.options.units, len(stocks))
        return share + (stocks.index(self.node_id) < rest)

    def left(self, item: int) -> int:
        """Return how many of an item are not sold yet."""
        return self.share() - sum(sold == item for _number, sold in self.sales)

    async def on_levels(self, levels: Levels) -> None:
        """Return what is left once this is on disk. Else a crash could take back a sale that was counted here."""
        left = [self.left(item) for item in range(self.options.items)]
        await self.store.sync("levels")
        await self.reply(levels, LevelsOk(left=left))

    async def on_reserve(self, reserve: Reserve) -> None:
        """Sell a unit if there is one. The answer is on disk first, and is the same if the order asks again."""
        if reserve.number not in self.answers:
            self.sell(reserve.number, reserve.item)
        await self.store.sync("reserve")
        await self.reply(reserve, self.answers[reserve.number])

    def sell(self, number: int, item: int) -> None:
        """Sell or refuse. This is on disk with the next sync."""
        sold = self.left(item) > 0
        self.remember(number, item, sold=sold)
        self.store.put(f"order/{number}", (item, sold))
        if sold:
            self.emit(Sold(order=number, item=item, left=self.left(item)), durable=True)
        else:
            self.emit(FoundEmpty(order=number, item=item))

    def remember(self, number: int, item: int, *, sold: bool) -> None:
        """Keep the answer to this order."""
        self.answers[number] = ReserveOk(sold=sold)
        if sold:
            self.sales.append((number, item))

    async def on_sales(self, sales: Sales) -> None:
        """Return all sales."""
        await self.reply(sales, SalesOk(sold=self.sales))


class Till(Role["OrdersOptions"]):
    """Charges each order once."""

    async def start(self) -> None:
        """Restart with the charges that were synced."""
        self.charged: list[int] = [int(key.removeprefix("charge/")) for key in self.store.scan("charge/", bool)]

    async def on_charge(self, charge: Charge) -> None:
        """Charge the order, unless this was done before. It is on disk before the answer."""
        if charge.number not in self.charged:
            self.book(charge.number)
        await self.store.sync("charge")
        await self.reply(charge, ChargeOk())

    def book(self, number: int) -> None:
        """Charge the order. This is on disk with the next sync."""
        self.charged.append(number)
        self.store.put(f"charge/{number}", True)  # noqa: FBT003 (a value, not a flag)
        self.emit(Charged(order=number), durable=True)

    async def on_charges(self, charges: Charges) -> None:
        """Return all charges."""
        await self.reply(charges, ChargesOk(charged=self.charged))


# The storefront.


class CachedLevels(NamedTuple):
    """What a stock had left of each item, with the time and the refresh round of the question."""

    asked_at: float
    round: int
    left: list[int]


class Storefront(Role["OrdersOptions"]):
    """Accepts orders, leads each to its end, and has a copy of the orders of other storefronts.

    It accepts an order in a local transaction, and sends messages to the other parts until they answer. Each part does
    its work once (Pritchett). What the stocks have left is soft state: it is not on disk, and is asked for again and
    again (A. Fox and others, "Cluster-Based Scalable Network Services", 1997, section 2.2).

    An order that a stock may have sold is never given to another stock. So if that stock is down, the order waits for
    it.
    """

    async def start(self) -> None:
        """Restart with the orders that were synced, and continue those of this storefront that are pending."""
        self.orders: dict[int, Order] = {
            int(key.removeprefix("order/")): order for key, order in self.store.scan("order/", Order).items()
        }
        self.levels: dict[str, CachedLevels] = {}
        self.round = 0
        self.unshared: defaultdict[str, set[int]] = defaultdict(set)
        for number, order in self.orders.items():
            self.record_version(number)
            if order.owner == self.node_id:
                self.share_later(number)
                if order.status == "pending":
                    self.spawn(partial(self.fulfil, number))
        self.spawn(self.refresh)
        self.spawn(self.share)

    # Customers.

    async def on_browse(self, browse: Browse) -> None:
        """Answer from soft state. Refuse if all of it is too old."""
        fresh = self.fresh_levels()
        if not fresh:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "nobody has said lately what there is")
        await self.reply(browse, BrowseOk(left={stock: left[browse.item] for stock, left in fresh.items()}))

    async def on_place(self, place: Place) -> None:
        """Accept the order. It is on disk before the customer hears of it, and needs no other part."""
        if place.number not in self.orders:
            self.keep(place.number, Order(place.item, self.node_id))
            self.spawn(partial(self.fulfil, place.number))
        await self.store.sync("place")
        await self.reply(place, PlaceOk(status=self.orders[place.number].status))

    async def on_track(self, track: Track) -> None:
        """Return what is known here. Another storefront may know more."""
        order = self.orders.get(track.number)
        await self.reply(track, TrackOk(status=order.status if order else "unknown"))

    async def on_books(self, books: Books) -> None:
        """Return all orders."""
        listed = [(number, order.item, order.status) for number, order in sorted(self.orders.items())]
        await self.reply(books, BooksOk(orders=listed))

    # From a pending order to a filled or refused one. Each step is on disk before the next one begins.

    async def fulfil(self, number: int) -> None:
        """Have one stock sell a unit, then one till charge the order. Refuse it if no stock has a unit left."""
        order = self.orders[number]
        assert order.owner == self.node_id, "one storefront leads an order: the one that accepted it"
        while not order.sold:
            if not order.asked:
                stock = self.choose_stock(order)
                if not stock:
                    await self.settle(number, "refused")
                    return
                await self.note(number, asked=stock)
            order = self.orders[number]
            if await self.reserve(number, order):
                await self.note(number, asked="", sold=True)
            else:
                await self.note(number, asked="", tried=[*order.tried, order.asked])
            order = self.orders[number]
        if not order.asked:
            await self.note(number, asked=self.random.choice(self.placement["till"]))
        await self.charge(number, self.orders[number])
        await self.settle(number, "filled")

    def choose_stock(self, order: Order) -> str:
        """Return a stock that may have a unit, or "". Prefer stocks that have reported one lately."""
        may = [stock for stock in self.placement["stock"] if stock not in order.tried]
        fresh = self.fresh_levels()
        likely = [stock for stock in may if stock in fresh and fresh[stock][order.item]]
        return self.random.choice(likely or may) if may else ""

    async def reserve(self, number: int, order: Order) -> bool:
        """Ask this stock until it answers."""
        while True:
            try:
                request = Reserve(number=number, item=order.item)
                return (await self.rpc(order.asked, request, self.options.request_timeout, ReserveOk)).sold
            except RpcError:
                self.emit(AskedAgain(order=number))
                await self.sleep(self.options.request_timeout)

    async def charge(self, number: int, order: Order) -> None:
        """Ask this till until it answers."""
        while True:
            try:
                await self.rpc(order.asked, Charge(number=number), self.options.request_timeout, ChargeOk)
            except RpcError:
                await self.sleep(self.options.request_timeout)
            else:
                return

    async def note(self, number: int, *, asked: str, sold: bool = False, tried: list[str] | None = None) -> None:
        """Save how far the order is. This must be on disk before the next part is asked."""
        order = self.orders[number]
        tried = order.tried if tried is None else tried
        self.keep(number, Order(order.item, order.owner, order.step + 1, "pending", order.sold or sold, asked, tried))
        await self.store.sync("note")

    async def settle(self, number: int, status: Status) -> None:
        """End the order as filled or refused."""
        order = self.orders[number]
        self.keep(number, Order(order.item, order.owner, order.step + 1, status, order.sold, tried=order.tried))
        self.emit(Settled(order=number, status=status), durable=True)
        await self.store.sync("settle")

    def keep(self, number: int, order: Order) -> None:
        """Save an order, on disk with the next sync, and send it to the other storefronts later."""
        self.orders[number] = order
        self.store.put(f"order/{number}", order)
        self.record_version(number)
        if order.owner == self.node_id:
            self.share_later(number)

    def record_version(self, number: int) -> None:
        """Report the version here, so that chaosctl can tell when all copies are equal."""
        self.emit(Stored(key=number, version=self.orders[number].step))

    # Soft state.

    async def refresh(self) -> None:
        """Ask all stocks again and again what they have left."""
        while True:
            self.round += 1
            for stock in self.placement["stock"]:
                self.spawn(partial(self.ask_levels, stock))
            await self.sleep(self.options.refresh)

    async def ask_levels(self, stock: str) -> None:
        """Remember what a stock has left, with the time of the question. A late answer may be that old."""
        asked = (self.now(), self.round)
        try:
            answer = await self.rpc(stock, Levels(), self.options.expiry, LevelsOk)
        except RpcError:
            return
        if stock not in self.levels or asked > self.levels[stock][:2]:
            self.levels[stock] = CachedLevels(*asked, answer.left)

    def fresh_levels(self) -> dict[str, list[int]]:
        """Return what the stocks had left, without answers that are too old."""
        return {stock: left for stock, (asked, round_, left) in self.levels.items() if self.is_fresh(asked, round_)}

    def is_fresh(self, asked: float, round_: int) -> bool:
        """Return whether such an answer is new enough, also by rounds: the clock may be set back."""
        expiry, rounds = self.options.expiry, self.options.expiry / self.options.refresh
        return 0 <= self.now() - asked <= expiry and self.round - round_ <= rounds

    # Copies at the other storefronts.

    def share_later(self, number: int) -> None:
        """Remember to send this order to the other storefronts."""
        for peer in self.placement["storefront"]:
            if peer != self.node_id:
                self.unshared[peer].add(number)

    async def share(self) -> None:
        """Send changed orders to the other storefronts."""
        while True:
            await self.sleep(self.options.refresh)
            for peer in [peer for peer, numbers in self.unshared.items() if numbers]:
                self.spawn(partial(self.share_with, peer))

    async def share_with(self, peer: str) -> None:
        """Send changed orders to one storefront, and repeat this until it confirms them."""
        changed = [(number, self.orders[number]) for number in sorted(self.unshared[peer])]
        await self.store.sync("share")  # What a crash here would undo must not be known elsewhere.
        try:
            await self.rpc(peer, Share(orders=changed), self.options.request_timeout, ShareOk)
        except RpcError:
            return
        self.unshared[peer] -= {number for number, order in changed if self.orders[number].step == order.step}

    async def on_share(self, share: Share) -> None:
        """Save orders that are newer than the copies here."""
        for number, order in share.orders:
            if number not in self.orders or order.step > self.orders[number].step:
                self.keep(number, order)
        await self.store.sync("share")
        await self.reply(share, ShareOk())


# The pattern: options, broken variants, checks, and what else a run needs to know.


class OrdersOptions(Options, frozen=True):
    """The items of the shop, and how old its data may be."""

    items: Annotated[int, msgspec.Meta(ge=1)] = 5
    """Number of items."""
    units: int = 60
    """Units of each item, in all stocks together."""
    refresh: Interval = 0.05
    """How often a storefront gets new data from the stocks and the other storefronts."""
    expiry: Timeout = 0.3
    """Maximum age of these data."""
    request_timeout: Timeout = 0.1
    """Time until an unanswered request is sent again."""


class AcknowledgesFirst(Storefront):
    """Confirms an order before it is on disk. A crash in between loses the order."""

    violates = "orders-kept"

    async def on_place(self, place: Place) -> None:
        """Answer before the order is saved."""
        await self.reply(place, PlaceOk(status="pending"))
        await super().on_place(place)


class NeverExpires(Storefront):
    """Answers `browse` from old data, without an age limit."""

    violates = "soft-state-bounded"

    def is_fresh(self, asked: float, round_: int) -> bool:  # noqa: ARG002 (the bug)
        return True


class SellsAgain(Stock):
    """Treats a repeated order as a new one."""

    violates = "sold-once"

    async def on_reserve(self, reserve: Reserve) -> None:
        """Sell without looking for an earlier answer."""
        self.sell(reserve.number, reserve.item)
        await self.store.sync("reserve")
        await self.reply(reserve, self.answers[reserve.number])


class WholeStock(Stock):
    """Each stock sells all units, as if the other stocks sold none."""

    violates = "never-oversold"

    def share(self) -> int:
        """Return all units."""
        return self.options.units


ORDERS = Pattern(
    name="orders",
    summary="A shop in parts that work without each other and agree later (BASE)",
    roles={"storefront": Storefront, "stock": Stock, "till": Till},
    workloads=("shop",),
    checks=("orders-kept", "orders-settled", "sold-once", "never-oversold", "soft-state-bounded", "discarded-for-good"),
    sometimes=("asked_again", "found_empty"),
    options=OrdersOptions,
    settle=1.0,
    broken={
        "acknowledges-first": AcknowledgesFirst,
        "never-expires": NeverExpires,
        "sells-again": SellsAgain,
        "whole-stock": WholeStock,
    },
    serving_role="storefront",
)
