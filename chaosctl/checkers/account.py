"""A replicated account: acknowledged bookings are kept, answers fit the statement, no money is paid out twice.

The final statement names an order of all bookings. Where every answer fits it, and it fits the order of time, the
account was linearizable, and that order proves it (M. Herlihy, J. Wing, "Linearizability", 1990): no search is needed.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, ClassVar

from chaosctl.checkers.check import event_evidence, operation_evidence
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.events import Ballot, ballot_of, events_of
from chaosctl.history.recording import Recording
from chaosctl.history.transactions import option
from chaosctl.verdict.advice import not_applicable, too_few
from chaosctl.verdict.result import CheckResult, Evidence, Rank, passed, violated

BOOKINGS = ("deposit", "withdraw")
MOST_SHOWN = 5
"""Of lost bookings so many are shown."""


@dataclass(frozen=True)
class Listed:
    """A final statement: who was asked, and the amount at each number, in order."""

    call: Call
    entries: list[tuple[int, int]]

    @property
    def numbers(self) -> dict[int, int]:
        """Return number to place, from 1."""
        return {number: place for place, (number, _amount) in enumerate(self.entries, 1)}

    def evidence(self) -> Evidence:
        """Return the statement in words."""
        text = f"{self.call.last.node} returned the final statement with {_entries(len(self.entries))}"
        return operation_evidence(self.call.last, text)


class AcknowledgedKept:
    """Every acknowledged deposit and withdrawal is in the final statement of every node."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:statement", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, with the lost bookings by name."""
        statements = statements_of(recording)
        acknowledged = [call for call in bookings_of(recording) if call.outcome == "ok"]
        if not statements or not acknowledged:
            return too_few(
                recording,
                "No deposit or withdrawal was acknowledged." if statements else "No client received a final statement.",
            )
        for statement in statements:
            lost = [call for call in acknowledged if (_number(call), _amount(call)) not in statement.entries]
            if lost:
                entries = "entry is" if len(lost) == 1 else "entries are"
                why = f"{len(lost)} acknowledged account {entries} missing from the final statement."
                counts = {"lost": len(lost), "acknowledged": len(acknowledged)}
                return violated(why, *_fates(recording, lost[:MOST_SHOWN]), statement.evidence(), **counts)
        return passed("The final statement lists all acknowledged entries.", acknowledged=len(acknowledged))


class AcknowledgedCopied:
    """Clients get an acknowledgement only after enough nodes have saved the deposit or withdrawal.

    Otherwise a crash of one node could lose it. The nodes report what they have saved, so no crash is needed.
    """

    needs: ClassVar[tuple[str, ...]] = ("events:accepted",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording. Half of the nodes may be enough, if they have the tie-breaker."""
        least = 1 if recording.declared.options.get("rule") == "none" else (len(recording.declared.nodes) + 1) // 2
        saved: dict[Ballot, dict[str, int]] = {}  # By term: how many entries each node has.
        events = deque(events_of(recording, "accepted"))
        acknowledged = [call for call in bookings_of(recording) if call.outcome == "ok"]
        if not acknowledged:
            return too_few(recording, "No deposit or withdrawal was acknowledged.")
        for call in sorted(acknowledged, key=lambda call: call.last.time):
            while events and events[0].time <= call.last.time:
                event = events.popleft()
                saved.setdefault(ballot_of(event), {})[event.node] = event.fields["value"]
            place = int(call.result["place"])
            having = max((sum(have >= place for have in nodes.values()) for nodes in saved.values()), default=0)
            if having < least:
                nodes = "1 node" if having == 1 else f"{having} nodes"
                why = f"{call.last.node} acknowledged {booking_text(call)}, but only {nodes} had saved it."
                return violated(
                    why, operation_evidence(call.last, f"{call.last.node} acknowledged {booking_text(call)}")
                )
        return passed("Enough nodes had saved every acknowledged entry.", acknowledged=len(acknowledged))


class StatementOrder:
    """Every answer fits the order of the final statement: the account was linearizable."""

    needs: ClassVar[tuple[str, ...]] = ("f:statement", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; lost bookings are another check's."""
        opening, statements = option(recording, "opening"), statements_of(recording)
        if opening is None or not statements:
            return too_few(
                recording,
                "No client received a final statement." if statements else "The opening balance is not declared.",
            )
        longest = max(statements, key=lambda statement: len(statement.entries))
        problems = (*_against_each_other(statements, longest), *_against_clients(recording, longest, opening))
        if problems:
            return violated(problems[0][0], *problems[0][1], problems=len(problems))
        return passed("The final statement matches every answer.", bookings=len(longest.entries))


class NeverOverdrawn:
    """Clients never withdraw more than the opening balance and all deposits."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:withdraw",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, at the withdrawal with which the sum went below zero."""
        opening = option(recording, "opening")
        if opening is None:
            return not_applicable(recording, "The opening balance is not declared.")
        withdrawn, paid_in = withdrawn_and_paid_in(recording)
        if withdrawn <= opening + paid_in:
            return passed(
                "Clients withdrew no more than the account held.", withdrawn=withdrawn, there=opening + paid_in
            )
        paid = [call for call in bookings_of(recording, "withdraw") if call.outcome == "ok"]
        paid.sort(key=lambda call: call.last.time)
        sums = accumulate(_value(call)["amount"] for call in paid)
        over = next(i for i, total in enumerate(sums) if total > opening + paid_in)
        why = f"Clients withdrew {withdrawn}, but opening balance and deposits add up to only {opening + paid_in}."
        shown = (
            operation_evidence(call.last, f"{call.last.node} paid {booking_text(call)}: {_value(call)['amount']}")
            for call in paid[over : over + 3]
        )
        return violated(why, *shown, withdrawn=withdrawn, there=opening + paid_in)


def statements_of(recording: Recording) -> list[Listed]:
    """Return the final statements that were answered."""
    return [
        Listed(call, [(int(number), int(amount)) for number, amount in call.result])
        for call in answered(recording, "statement", final=True)
    ]


def bookings_of(recording: Recording, f: str = "") -> list[Call]:
    """Return the deposits and withdrawals, or those of one kind, in order of invocation."""
    return [call for call in calls_of(recording) if call.invoked.f in ((f,) if f else BOOKINGS)]


def withdrawn_and_paid_in(recording: Recording) -> tuple[int, int]:
    """Return how much was surely paid out, and how much may have been paid in."""
    withdrawn = sum(_value(call)["amount"] for call in bookings_of(recording, "withdraw") if call.outcome == "ok")
    paid_in = sum(_value(call)["amount"] for call in bookings_of(recording, "deposit") if call.outcome != "fail")
    return withdrawn, paid_in


def booking_text(call: Call) -> str:
    """Return a booking for people."""
    kind = "deposit" if call.invoked.f == "deposit" else "withdrawal"
    return f"{kind} {_number(call)}"


def _entries(count: int) -> str:
    return "1 entry" if count == 1 else f"{count} entries"


def _value(call: Call) -> dict[str, Any]:
    return dict(call.invoked.value)


def _number(call: Call) -> int:
    return int(_value(call)["number"])


def _amount(call: Call) -> int:
    """Return the amount as statements have it."""
    return int(_value(call)["amount"]) * (1 if call.invoked.f == "deposit" else -1)


def _fates(recording: Recording, lost: list[Call]) -> Iterator[Evidence]:
    """Yield who acknowledged each lost booking, and then who dropped the first of them."""
    for call in lost:
        yield operation_evidence(call.last, f"{call.last.node} acknowledged {booking_text(call)}")
    for event in events_of(recording, "discarded"):
        if _number(lost[0]) in event.fields.get("numbers", ()):
            count = _entries(len(event.fields["numbers"]))
            yield event_evidence(event, f"adopted the account of another node and discarded {count} of its own")
            return


Problem = tuple[str, tuple[Evidence, ...]]


def _against_each_other(statements: list[Listed], longest: Listed) -> Iterator[Problem]:
    """Yield where statements differ other than by length, or list a booking twice."""
    for statement in statements:
        if statement.entries != longest.entries[: len(statement.entries)]:
            yield "The final statements of two nodes differ.", (statement.evidence(), longest.evidence())
        if len(statement.numbers) < len(statement.entries):
            yield "The final statement lists an entry twice.", (statement.evidence(),)


def _against_clients(recording: Recording, statement: Listed, opening: int) -> Iterator[Problem]:
    """Yield the answers that do not fit the statement: refused ones in it, wrong balances, an order against time."""
    balances = list(accumulate((amount for _booking, amount in statement.entries), initial=opening))
    highest: list[tuple[int, int, Call]] = []  # (completed at, place): the highest place that was shown until then.
    for call in sorted(_answered(recording), key=lambda call: call.last.time):
        place, balance = int(call.result["place"]), int(call.result["balance"])
        what = _said(call, place, balance)
        if place >= len(balances) or balances[place] != balance:
            other = f"gives {balances[place]}" if place < len(balances) else f"ends with entry {len(balances) - 1}"
            why = f"{call.last.node} returned balance {balance} after entry {place}, but the final statement {other}."
            yield why, (operation_evidence(call.last, what), statement.evidence())
        before = [one for one in highest if one[0] < call.invoked.time]
        if before and place < before[-1][1] + (call.invoked.f in BOOKINGS):
            earlier = _said(before[-1][2], before[-1][1], int(before[-1][2].result["balance"]))
            yield (
                f"An answer is older than an earlier answer: {what}.",
                (operation_evidence(before[-1][2].last, earlier), operation_evidence(call.last, what)),
            )
        if not highest or place > highest[-1][1]:
            highest.append((call.last.time, place, call))
    for call in bookings_of(recording):
        if call.outcome == "fail" and _number(call) in statement.numbers:
            what = f"{call.last.node} refused {booking_text(call)}, but the final statement lists it."
            yield what, (operation_evidence(call.last, what), statement.evidence())


def _answered(recording: Recording) -> list[Call]:
    """Return the bookings and balances that were answered."""
    return [call for call in calls_of(recording) if call.invoked.f in (*BOOKINGS, "balance") and call.outcome == "ok"]


def _said(call: Call, place: int, balance: int) -> str:
    what = "returned" if call.invoked.f == "balance" else f"acknowledged {booking_text(call)} and returned"
    return f"{call.last.node} {what} balance {balance} after entry {place}"
