"""Refusals: a transfer is refused if the money is not there, and only then.

What an account held while a request was in progress lies between two bounds, because other transactions in progress may
count already or not yet. A refusal is wrong if no balance between these bounds explains it.
"""

from collections import defaultdict
from typing import ClassVar, NamedTuple

from chaosctl.checkers.check import event_evidence, legs_text, operation_evidence
from chaosctl.checkers.objects import who
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.downtimes import NEVER, forgetful_nodes
from chaosctl.history.events import events_of, incarnation_of
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.records import Event
from chaosctl.history.transactions import (
    LEGS,
    Branch,
    effects_of,
    is_on_server,
    opened_with,
    option,
    transactions_of,
)
from chaosctl.verdict.result import CheckResult, passed, violated


class RefusalsJustified:
    """A transfer or order is refused only if the accounts do not allow it.

    A refusal needs an account with too little money or goods, or one that would exceed the option `limit`. Requests
    that were aborted for other causes, such as a locked account, do not count.
    """

    needs: ClassVar[tuple[str, ...]] = ("f:transfer|buy",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, at the first refusal that no balance explains."""
        refusals = [
            event for event in events_of(recording, "decided") if event.fields.get("cause") == "business-refusal"
        ]
        if refusals and (forgetful_nodes(recording) or events_of(recording, "damaged")):
            return passed("Disks lost data, so the refusals could not be checked.")
        for refusal in refusals:
            asked = _asked(recording, refusal)
            if asked and not any(_is_explained(recording, call, refusal.time) for call in asked):
                call = asked[-1]
                what = legs_text(LEGS[call.invoked.f](call.invoked.value))
                return violated(
                    f"{refusal.node} refused to move {what}, but the accounts allowed it.",
                    operation_evidence(call.invoked, f"{who(call)} asked {call.invoked.node} to move {what}"),
                    event_evidence(refusal, "refused this"),
                )
        return passed("Every refusal had a reason.", refused=len(refusals))


def _asked(recording: Recording, refusal: Event) -> list[Call]:
    """Return the requests that may be the refused one: in progress, and of the client that the gid names, if any."""
    calls = [
        call
        for f in LEGS
        for call in calls_of(recording, f)
        if call.invoked.time <= refusal.time
        and (call.outcome == "info" or (call.outcome == "fail" and refusal.time <= call.last.time))
    ]
    gid = str(refusal.fields["gid"])
    return [call for call in calls if gid.startswith(f"{call.invoked.client}-")] or calls


def _is_explained(recording: Recording, call: Call, until_ns: int) -> bool:
    """Return whether an account may have had too little, or too much, from the request to its refusal."""
    value, limit = call.invoked.value, option(recording, "limit") or 0
    legs = dict(LEGS[call.invoked.f](value))
    if "guarantor" in value:
        legs[value["guarantor"]] = -value["amount"]
    for account, amount in legs.items():
        low = high = opened_with(recording).get(account, 0)
        for change in _changes(recording).get(account, ()):
            if change.committed_ns < call.invoked.time:
                low, high = low + change.amount, high + change.amount
            elif change.begun_ns <= until_ns and change.aborted_ns >= call.invoked.time:
                low, high = low + min(change.amount, 0), high + max(change.amount, 0)
        if low + amount < 0 or (amount > 0 and 0 < limit < high + amount):
            return True
    return False


class Change(NamedTuple):
    """What a transaction adds to an account, and when it began, committed and aborted there (NEVER: it did not)."""

    amount: int
    begun_ns: int
    committed_ns: int
    aborted_ns: int


@cached_per_recording
def _changes(recording: Recording) -> dict[str, list[Change]]:
    """Return all changes by account."""
    found: defaultdict[str, list[Change]] = defaultdict(list)
    for transaction in transactions_of(recording).values():
        for branch in transaction.branches.values():
            for account, amount in (effects_of(branch) or {}).items():
                begun_ns = 0 if is_on_server(recording) else _begun_ns(branch)
                found[account].append(
                    Change(amount, begun_ns, _ended_ns(branch, "committed"), _ended_ns(branch, "aborted"))
                )
    return dict(found)


def _begun_ns(branch: Branch) -> int:
    """Return when a branch was prepared; 0 where a crash delayed the event."""
    times = [0 if event.incarnation != incarnation_of(event) else event.time for event in branch.all("prepared")]
    return min(times, default=0)


def _ended_ns(branch: Branch, how: str) -> int:
    return min((event.time for event in branch.all(how)), default=NEVER)
