"""A shop in parts (BASE): orders are kept, sold once and never from nothing, and settled in the end.

The books that every part lays open in the end must agree with each other and with what customers were told.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import ClassVar

from chaosctl.checkers.check import (
    count_text,
    event_evidence,
    missing_from_read,
    operation_evidence,
)
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.events import events_of
from chaosctl.history.levels import levels_of, was_so
from chaosctl.history.recording import Recording
from chaosctl.history.transactions import option
from chaosctl.verdict.advice import no_answer, not_applicable, too_few
from chaosctl.verdict.liveness import suspected
from chaosctl.verdict.machine import busy_machine, lost_ns
from chaosctl.verdict.result import CheckResult, Evidence, Rank, most_severe, passed, violated

SLACK = 1.1
"""Soft state may be told for so many times its `expiry`: clocks may drift by a tenth (the pattern's model)."""

WHOLE = ("f:books", "f:sales", "f:charges", "complete")


@dataclass(frozen=True)
class Audit:
    """The books of the end: those of each storefront, the sales and the charges, each with the call that told."""

    recording: Recording

    def of(self, f: str) -> list[Call]:
        """Return the final calls of a kind that were answered."""
        return answered(self.recording, f, final=True)

    @cached_property
    def missing(self) -> str:
        """What was not laid open, for people; empty where all was."""
        asked = [call for f in ("books", "sales", "charges") for call in calls_of(self.recording, f)]
        return ", ".join(f"{c.invoked.f} of {c.invoked.node}" for c in asked if c.invoked.final and c.outcome != "ok")

    @cached_property
    def sold(self) -> list[tuple[int, int, Call]]:
        """Every sale: the order's number, the item, and who told."""
        return [(number, item, call) for call in self.of("sales") for number, item in call.result]

    @cached_property
    def charged(self) -> list[tuple[int, Call]]:
        """Every charge: the order's number, and who told."""
        return [(number, call) for call in self.of("charges") for number in call.result]


class OrdersKept:
    """Every acknowledged order is in the final list of every storefront."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:books", "ok:order", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, at the first order that is missing."""
        books = Audit(recording).of("books")
        if not books:
            return no_answer(recording, "No storefront returned its final list of orders.")
        taken = answered(recording, "order")
        anywhere = {(number, item) for book in books for number, item, _status in book.result}
        gone = [call for call in taken if (call.result["number"], call.result["item"]) not in anywhere]
        for book in books:
            listed = {(number, item) for number, item, _status in book.result}
            lost = gone or [call for call in taken if (call.result["number"], call.result["item"]) not in listed]
            if lost:
                number = lost[0].result["number"]
                finding = violated(
                    f"{len(lost)} of {len(taken)} acknowledged orders are lost, first order {number}.",
                    operation_evidence(lost[0].last, f"{lost[0].last.node} acknowledged order {number}"),
                    operation_evidence(book.last, f"{book.last.node} listed {len(listed)} orders without it"),
                    lost=len(lost),
                )
                if gone and not Audit(recording).missing:  # No storefront has a copy to pass on.
                    return finding
                return missing_from_read(recording, book, lost[0].last.time, finding)
        return passed("Every storefront lists all acknowledged orders.", orders=len(taken))


class OrdersSettled:
    """At the end, all parts agree: each order is filled, sold and charged, or refused because the item was sold out."""

    needs: ClassVar[tuple[str, ...]] = WHOLE

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, at the first disagreement."""
        audit = Audit(recording)
        if audit.missing:
            return no_answer(recording, f"Some final reads did not succeed: {audit.missing}.")
        if finding := most_severe([*_refused_in_stock(recording), *self._findings(audit)]):
            return finding
        orders = {number for book in audit.of("books") for number, *_ in book.result}
        return passed("All parts agree on every order.", orders=len(orders), sold=len(audit.sold))

    def _findings(self, audit: Audit) -> Iterator[CheckResult]:
        placed_ns = {call.invoked.value["number"]: call.invoked.time for call in calls_of(audit.recording, "order")}

        def pending(read: Call, number: int, why: str, evidence: Evidence) -> CheckResult:
            return missing_from_read(audit.recording, read, placed_ns.get(number, 0), violated(why, evidence))

        sold = {number: call for number, _item, call in audit.sold}
        charged = dict(audit.charged)
        books = audit.of("books")
        for book in books:
            node, statuses = book.last.node, {number: status for number, _item, status in book.result}
            for number, status in statuses.items():
                said = operation_evidence(book.last, f"{node} listed order {number} as {status}")
                if status not in ("filled", "refused"):
                    yield pending(book, number, f"At the end, order {number} is still {status}.", said)
                for part, word in ((sold, "sold"), (charged, "charged")):
                    if status == "filled" and number not in part:
                        yield pending(book, number, f"Order {number} is filled, but was not {word}.", said)
                    if status == "refused" and number in part:
                        by = operation_evidence(part[number].last, f"{part[number].last.node} has {word} it")
                        yield violated(f"Order {number} is refused, but was {word}.", said, by)
            for other_book in books:
                missed = {number for number, *_ in other_book.result} - statuses.keys()
                if missed:
                    number, other = min(missed), other_book.last.node
                    said = operation_evidence(other_book.last, f"{other} listed order {number}")
                    yield pending(book, number, f"{other} lists order {number}, but {node} does not.", said)
        listed = {number for book in books for number, *_ in book.result}
        for number in sorted((sold.keys() | charged.keys()) - listed):
            read = sold.get(number) or charged[number]
            said = operation_evidence(read.last, f"order {number} was sold or charged")
            yield violated(f"Order {number} was sold or charged, but no storefront lists it.", said)


def _refused_in_stock(recording: Recording) -> Iterator[CheckResult]:
    """Yield each order that was refused before all stocks had sold the last unit."""
    items = {call.invoked.value["number"]: call.invoked.value["item"] for call in calls_of(recording, "order")}
    levels = levels_of(recording)
    for refusal in events_of(recording, "settled"):
        number = refusal.fields["order"]
        if refusal.fields["status"] != "refused" or number not in items:
            continue
        for (stock, item), known in levels.items():
            until_then = [level for level in known if level.begin_ns <= refusal.time]
            if item == items[number] and until_then and all(level.left > 0 for level in until_then):
                last = until_then[-1]
                yield violated(
                    f"Order {number} was refused, but {stock} had {count_text(last.left, 'unit')} of item {item}.",
                    event_evidence(last.event, f"had {count_text(last.left, 'unit')}"),
                    event_evidence(refusal, f"refused order {number}"),
                )


class SoldOnce:
    """No order is sold or charged twice."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:sales",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, at the first that was."""
        audit = Audit(recording)
        tellers = [("sold", [(number, call) for number, _item, call in audit.sold]), ("charged", audit.charged)]
        for word, told_by in tellers:
            number, times = next(iter(Counter(number for number, _call in told_by).most_common(1)), (0, 0))
            if times > 1:
                evidence = (
                    operation_evidence(call.last, f"{call.last.node} {word} order {n}")
                    for n, call in told_by
                    if n == number
                )
                return violated(f"Order {number} was {word} {times} times.", *evidence, times=times)
        if not audit.sold:
            return too_few(recording, "No item was sold.")
        return passed("No order was sold or charged twice.", sold=len(audit.sold))


class NeverOversold:
    """No item is sold more often than it was in stock."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:sales",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        units, audit = option(recording, "units"), Audit(recording)
        if units is None:
            return not_applicable(audit.recording, "The number of units in stock is not declared.")
        if not audit.sold:
            return too_few(audit.recording, "No item was sold.")
        for item, count in Counter(item for _number, item, _call in audit.sold).items():
            if count > units:
                sellers = Counter(call.last.node for _number, sold, call in audit.sold if sold == item)
                evidence = (
                    operation_evidence(call.last, f"{call.last.node} sold {sellers[call.last.node]} of item {item}")
                    for call in audit.of("sales")
                    if sellers[call.last.node]
                )
                return violated(
                    f"{count} units of item {item} were sold, but only {units} existed.",
                    *evidence,
                    oversold=count - units,
                )
        return passed("No more units were sold than existed.", sold=len(audit.sold))


class SoftStateBounded:
    """Stock that a customer saw was correct at some moment within the allowed age."""

    needs: ClassVar[tuple[str, ...]] = ("events:stocked", "ok:browse")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, at the first answer that is too old, or never was true."""
        expiry = recording.declared.options.get("expiry")
        if not isinstance(expiry, int | float):
            return not_applicable(recording, "The allowed age (expiry) is not declared.")
        levels = levels_of(recording)
        answers = answered(recording, "browse")
        doubt = None
        for call in answers:
            since = call.invoked.time - round(expiry * SLACK * 1e9)
            for stock, left in call.result["left"].items():
                shown = levels.get((stock, call.result["item"]), [])
                if not was_so(shown, left, since, call.last.time):
                    text = f"{call.last.node} told a client that {stock} has {left} units of item {call.result['item']}"
                    last = [event_evidence(level.event, "had fewer units") for level in shown if level.left < left][:1]
                    why = f"{text}, but this was not true at any time in the last {expiry:g} s."
                    finding = violated(why, operation_evidence(call.last, text), *last, answers=len(answers))
                    margin_ns = lost_ns(recording, since, call.last.time)
                    if not was_so(shown, left, since - margin_ns, call.last.time + margin_ns):
                        return finding
                    doubt = suspected(finding, busy_machine(recording))
        return doubt or passed(f"No answer was older than {expiry:g} s.", answers=len(answers))
