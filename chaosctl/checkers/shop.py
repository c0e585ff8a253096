"""Checks for a shop whose storefronts, stocks and payments are only eventually consistent (BASE).

Three final reads must agree with each other, and with the answers that customers received:

- `books`, from each storefront: [order number, item, status] for every order.
- `sales`, from each stock: [order number, item] for every unit sold.
- `charges`: the numbers of the orders that were paid.

A *storefront* takes orders, and a *stock* holds units of items. Each order must end as *filled* or *refused*:

    status     sold    charged
    filled     yes     yes        settled
    filled     yes     no         overdue: the charge may still come
    refused    no      yes        violation
"""

from collections import Counter
from collections.abc import Iterator
from itertools import product
from typing import ClassVar, NamedTuple

from chaosctl.checkers.check import count_text, event_evidence, missing_from_read, operation_evidence
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.downtimes import NEVER
from chaosctl.history.event_types.business import Settled
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import Operation
from chaosctl.history.stock_levels import StockLevel, had_level, stock_levels
from chaosctl.verdict.advice import no_final_answer, not_applicable, too_few
from chaosctl.verdict.liveness import suspected_on_busy_machine
from chaosctl.verdict.machine import lost_ns
from chaosctl.verdict.result import CheckResult, Evidence, Rank, most_severe, passed, violated

FINAL_READS = ("books", "sales", "charges")

CLOCK_DRIFT_FACTOR = 1.1
"""The pattern allows clocks to drift by 10 %, so cached stock levels may outlive their `expiry` by this factor."""


class OrdersKept:
    """Every acknowledged order is in the final list of every storefront."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:books", "ok:order", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        books = answered(recording, "books", final=True)
        orders = answered(recording, "order")
        if not books:
            return no_final_answer(recording, "No storefront returned its final list of orders.")

        lost_everywhere = _unlisted(orders, books)
        for book in books:
            if lost := lost_everywhere or _unlisted(orders, [book]):
                finding = _lost_orders(lost, len(orders), book)
                if lost_everywhere and not _failed_final_reads(recording):  # No storefront can pass it on any more.
                    return finding
                return missing_from_read(recording, book, lost[0].last.time, finding)
        return passed("Every storefront lists all acknowledged orders.", orders=len(orders))


class OrdersSettled:
    """At the end, all parts agree: each order is filled, sold and charged, or refused because the item was sold out."""

    needs: ClassVar[tuple[str, ...]] = ("f:books", "f:sales", "f:charges", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        if failed := _failed_final_reads(recording):
            reads = ", ".join(f"{read.invoked.f} of {read.invoked.node}" for read in failed)
            return no_final_answer(recording, f"Some final reads did not succeed: {reads}.")
        state = _FinalState(recording)
        finding = most_severe([*_refused_in_stock(recording), *state.disagreements()])
        return finding or passed(
            "All parts agree on every order.", orders=len(state.listed), sold=len(_sales(recording))
        )


class SoldOnce:
    """No order is sold or charged twice."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:sales",)

    def judge(self, recording: Recording) -> CheckResult:
        sales = _sales(recording)
        charges = _charges(recording)
        if violation := _repeated_order(sales, "sold") or _repeated_order(charges, "charged"):
            return violation
        if not sales:
            return too_few(recording, "No item was sold.")
        return passed("No order was sold or charged twice.", sold=len(sales))


class NeverOversold:
    """No item is sold more often than it was in stock."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:sales",)

    def judge(self, recording: Recording) -> CheckResult:
        units = recording.info.int_option("units")
        sales = _sales(recording)
        if units is None:
            return not_applicable(recording, "The number of units in stock is not declared.")
        if not sales:
            return too_few(recording, "No item was sold.")
        for item, count in Counter(sale.item for sale in sales).items():
            if count > units:
                why = f"{count} units of item {item} were sold, but only {units} existed."
                return violated(why, *_sales_evidence(sales, item), oversold=count - units)
        return passed("No more units were sold than existed.", sold=len(sales))


class SoftStateBounded:
    """Stock that a customer saw was correct at some moment within the allowed age."""

    needs: ClassVar[tuple[str, ...]] = ("events:stocked", "ok:browse")

    def judge(self, recording: Recording) -> CheckResult:
        expiry_s = recording.info.options.get("expiry")
        if not isinstance(expiry_s, int | float):
            return not_applicable(recording, "The allowed age (expiry) is not declared.")
        all_levels = stock_levels(recording)
        answers = answered(recording, "browse")
        suspicion = None
        for call in answers:
            item = call.result["item"]
            start_ns = call.invoked.time - round(expiry_s * CLOCK_DRIFT_FACTOR * 1e9)
            end_ns = call.last.time
            for stock, units in call.result["left"].items():
                levels = all_levels.get((stock, item), [])
                if had_level(levels, units, start_ns, end_ns):
                    continue
                claim = f"{call.last.node} told a client that {stock} has {units} units of item {item}"
                why = f"{claim}, but this was not true at any time in the last {expiry_s:g} s."
                lower = [event_evidence(level.event, "had fewer units") for level in levels if level.event.left < units]
                finding = violated(why, operation_evidence(call.last, claim), *lower[:1], answers=len(answers))

                # A busy machine delays events. The finding is certain only if it also holds in a wider interval.
                margin_ns = lost_ns(recording, start_ns, end_ns)
                if not had_level(levels, units, start_ns - margin_ns, end_ns + margin_ns):
                    return finding
                suspicion = suspected_on_busy_machine(finding, recording)
        return suspicion or passed(f"No answer was older than {expiry_s:g} s.", answers=len(answers))


class _Record(NamedTuple):
    """A sale or a charge, with the final read that lists it. Charges name no item."""

    read: Operation
    order: int
    item: int | None = None


def _sales(recording: Recording) -> list[_Record]:
    reads = answered(recording, "sales", final=True)
    return [_Record(read.last, order, item) for read in reads for order, item in read.result]


def _charges(recording: Recording) -> list[_Record]:
    return [_Record(read.last, order) for read in answered(recording, "charges", final=True) for order in read.result]


def _repeated_order(records: list[_Record], verb: str) -> CheckResult | None:
    """Report the order with the most sales or charges, if it has more than one."""
    if not records:
        return None
    number, times = Counter(record.order for record in records).most_common(1)[0]
    if times == 1:
        return None
    reads = [record.read for record in records if record.order == number]
    evidence = [operation_evidence(read, f"{read.node} {verb} order {number}") for read in reads]
    return violated(f"Order {number} was {verb} {times} times.", *evidence, times=times)


def _sales_evidence(sales: list[_Record], item: int | None) -> Iterator[Evidence]:
    reads = {sale.read.node: sale.read for sale in sales}
    for node, count in Counter(sale.read.node for sale in sales if sale.item == item).items():
        yield operation_evidence(reads[node], f"{node} sold {count} of item {item}")


def _statuses(book: Call) -> dict[int, str]:
    return {number: status for number, _item, status in book.result}


def _unlisted(orders: list[Call], books: list[Call]) -> list[Call]:
    """Return the orders that are in none of these books."""
    listed = {(number, item) for book in books for number, item, _status in book.result}
    return [order for order in orders if (order.result["number"], order.result["item"]) not in listed]


def _lost_orders(lost: list[Call], acknowledged: int, book: Call) -> CheckResult:
    answer = lost[0].last
    number = lost[0].result["number"]
    return violated(
        f"{len(lost)} of {acknowledged} acknowledged orders are lost, first order {number}.",
        operation_evidence(answer, f"{answer.node} acknowledged order {number}"),
        operation_evidence(book.last, f"{book.last.node} listed {len(book.result)} orders without it"),
        lost=len(lost),
    )


def _failed_final_reads(recording: Recording) -> list[Call]:
    failed = []
    for f in FINAL_READS:
        failed += [call for call in calls_of(recording, f) if call.invoked.final and call.outcome != "ok"]
    return failed


class _FinalState:
    """The final reads of all parts, indexed by order number."""

    def __init__(self, recording: Recording) -> None:
        self.recording = recording
        self.books = answered(recording, "books", final=True)
        self.listed = {number for book in self.books for number in _statuses(book)}
        self.sold = {sale.order: sale.read for sale in _sales(recording)}
        self.charged = {charge.order: charge.read for charge in _charges(recording)}
        self.placed_ns = {call.invoked.value["number"]: call.invoked.time for call in calls_of(recording, "order")}

    def disagreements(self) -> Iterator[CheckResult]:
        for book in self.books:
            for number, status in _statuses(book).items():
                yield from self._wrong_status(book, number, status)
            yield from self._missing_orders(book)
        for number, read in sorted((self.charged | self.sold).items()):
            if number not in self.listed:
                evidence = operation_evidence(read, f"order {number} was sold or charged")
                yield violated(f"Order {number} was sold or charged, but no storefront lists it.", evidence)

    def _wrong_status(self, book: Call, number: int, status: str) -> Iterator[CheckResult]:
        listing = operation_evidence(book.last, f"{book.last.node} listed order {number} as {status}")
        if status not in ("filled", "refused"):
            yield self._pending(book, number, f"At the end, order {number} is still {status}.", listing)
        for verb, reads in (("sold", self.sold), ("charged", self.charged)):
            if status == "filled" and number not in reads:
                yield self._pending(book, number, f"Order {number} is filled, but was not {verb}.", listing)
            if status == "refused" and number in reads:
                record = operation_evidence(reads[number], f"{reads[number].node} has {verb} it")
                yield violated(f"Order {number} is refused, but was {verb}.", listing, record)

    def _missing_orders(self, book: Call) -> Iterator[CheckResult]:
        for other in self.books:
            if missing := _statuses(other).keys() - _statuses(book).keys():
                number = min(missing)
                why = f"{other.last.node} lists order {number}, but {book.last.node} does not."
                listing = operation_evidence(other.last, f"{other.last.node} listed order {number}")
                yield self._pending(book, number, why, listing)

    def _pending(self, book: Call, number: int, why: str, evidence: Evidence) -> CheckResult:
        """Report a disagreement that more time could still resolve."""
        return missing_from_read(self.recording, book, self.placed_ns.get(number, 0), violated(why, evidence))


def _refused_in_stock(recording: Recording) -> Iterator[CheckResult]:
    """Find orders that were refused while a stock still had the item."""
    items = {call.invoked.value["number"]: call.invoked.value["item"] for call in calls_of(recording, "order")}
    refusals = [event for event in events_of(recording, Settled) if event.status == "refused"]
    all_levels = stock_levels(recording)
    sold_out_ns = {key: _sold_out_ns(levels) for key, levels in all_levels.items()}
    for refusal, (stock, item) in product(refusals, all_levels):
        if item != items.get(refusal.order) or sold_out_ns[stock, item] <= refusal.time:
            continue
        earlier = [level.event for level in all_levels[stock, item] if level.event.time <= refusal.time]
        if earlier:
            units = count_text(earlier[-1].left, "unit")
            yield violated(
                f"Order {refusal.order} was refused, but {stock} had {units} of item {item}.",
                event_evidence(earlier[-1], f"had {units}"),
                event_evidence(refusal, f"refused order {refusal.order}"),
            )


def _sold_out_ns(levels: list[StockLevel]) -> int:
    """Return when a stock first had no unit of an item, or NEVER."""
    return min((level.event.time for level in levels if level.event.left <= 0), default=NEVER)
