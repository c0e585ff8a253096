"""The check `refusals-justified`, which catches a system that stays consistent by refusing valid requests.

While a request is in progress, concurrent transactions may or may not count towards a balance. That gives a lower and
an upper bound. A refusal is wrong if no balance between these bounds explains it.
"""

import math
from typing import ClassVar, NamedTuple

from chaosctl.checkers.check import client_name, event_evidence, legs_text, operation_evidence
from chaosctl.history.balances import is_on_server, legs_of, opening_balances, transfer_calls
from chaosctl.history.calls import Call
from chaosctl.history.downtimes import NEVER, nodes_with_disk_loss
from chaosctl.history.event_types.transactions import Aborted, Committed, Damaged, Decided, Prepared, TransactionEvent
from chaosctl.history.events import events_of, incarnation_of
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.transactions import Branch, branches_of
from chaosctl.verdict.result import CheckResult, passed, violated


class RefusalsJustified:
    """A transfer or order is refused only if the accounts do not allow it.

    A refusal needs an account with too little money or goods, or one that would exceed the option `limit`. Requests
    that were aborted for other causes, such as a locked account, do not count.
    """

    needs: ClassVar[tuple[str, ...]] = ("f:transfer|buy",)

    def judge(self, recording: Recording) -> CheckResult:
        refusals = [event for event in events_of(recording, Decided) if event.cause == "business-refusal"]
        damage = events_of(recording, Damaged)
        if refusals and (damage or nodes_with_disk_loss(recording)):
            # Not `untested`: a node that lost a deposit is right to refuse, and the loss is for other checks to judge.
            return passed("Disks lost data, which can justify any refusal. None was compared with the balances.")
        calls = transfer_calls(recording)
        for refusal in refusals:
            candidates = _candidates(calls, refusal)
            if candidates and not any(_is_justified(recording, call, refusal.time) for call in candidates):
                request = candidates[-1].invoked
                what = legs_text(legs_of(candidates[-1]))
                return violated(
                    f"{refusal.node} refused to move {what}, but the accounts allowed it.",
                    operation_evidence(request, f"{client_name(request)} asked {request.node} to move {what}"),
                    event_evidence(refusal, "refused this"),
                )
        return passed("Every refusal had a reason.", refused=len(refusals))


def _candidates(calls: list[Call], refusal: Decided) -> list[Call]:
    """Return the requests that a refusal may belong to. A `gid` usually starts with the name of the client."""
    in_progress = [
        call
        for call in calls
        if call.invoked.time <= refusal.time
        and (call.outcome == "info" or (call.outcome == "fail" and refusal.time <= call.last.time))
    ]
    return [call for call in in_progress if refusal.gid.startswith(f"{call.invoked.client}-")] or in_progress


def _is_justified(recording: Recording, call: Call, refused_ns: int) -> bool:
    """Return whether the request could have overdrawn an account, or raised one above the limit."""
    request = call.invoked.value
    limit = recording.info.int_option("limit") or math.inf
    legs = dict(legs_of(call))
    if "guarantor" in request:  # This account does not change, but it must cover the amount too.
        legs[request["guarantor"]] = -request["amount"]
    for account, amount in legs.items():
        lowest, highest = _balance_bounds(recording, account, call.invoked.time, refused_ns)
        if lowest + amount < 0 or (amount > 0 and highest + amount > limit):
            return True
    return False


def _balance_bounds(recording: Recording, account: str, start_ns: int, end_ns: int) -> tuple[int, int]:
    """Return the lowest and the highest balance that an account may have had in an interval."""
    lowest = highest = opening_balances(recording).get(account, 0)
    for change in _changes_by_account(recording).get(account, ()):
        if change.committed_ns < start_ns:
            lowest, highest = lowest + change.amount, highest + change.amount
        elif change.prepared_ns <= end_ns and change.aborted_ns >= start_ns:
            lowest, highest = lowest + min(change.amount, 0), highest + max(change.amount, 0)
    return lowest, highest


class _Change(NamedTuple):
    """The amount that one branch adds to an account. A step that did not happen has the time NEVER."""

    amount: int
    prepared_ns: int
    committed_ns: int
    aborted_ns: int


@cached_per_recording
def _changes_by_account(recording: Recording) -> dict[str, list[_Change]]:
    changes: dict[str, list[_Change]] = {}
    for branch in branches_of(recording):
        # After a crash, or on a database server, a prepare may have happened at any time before its event.
        was_delayed = any(event.incarnation != incarnation_of(event) for event in branch.all(Prepared))
        prepared_ns = 0 if was_delayed or is_on_server(recording) else _first_ns(branch, Prepared)
        for account, amount in (branch.effects or {}).items():
            change = _Change(amount, prepared_ns, _first_ns(branch, Committed), _first_ns(branch, Aborted))
            changes.setdefault(account, []).append(change)
    return changes


def _first_ns(branch: Branch, step: type[TransactionEvent]) -> int:
    return min((event.time for event in branch.all(step)), default=NEVER)
