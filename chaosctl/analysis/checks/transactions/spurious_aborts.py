"""The check `no-spurious-aborts`, which catches a system that stays consistent by refusing valid requests.

While a request is in progress, concurrent transactions may or may not count towards a balance. That gives a lower and
an upper bound. A refusal is wrong if no balance between these bounds explains it.

For example, an account holds 100 while a debit of 30 and a credit of 5 are prepared. Its bounds are 70 and 105. So a
node may refuse to withdraw 80, but not to withdraw 60.
"""

import math
from bisect import bisect_left, bisect_right
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import client_evidence, client_name, count_text, operation_evidence
from chaosctl.analysis.checks.needs import Reportable, Sent
from chaosctl.analysis.checks.transactions.transfers import legs_text
from chaosctl.analysis.facts.run.node_lifetimes import nodes_with_disk_loss
from chaosctl.analysis.facts.transactions.balances import (
    RunningTotal,
    guarantees_of,
    legs_of,
    opening_balances,
    transfer_calls,
    uses_database_server,
)
from chaosctl.analysis.facts.transactions.transactions import Branch, branches_of
from chaosctl.analysis.findings.damage import at_least_one
from chaosctl.analysis.findings.result import CheckResult, passed, violated
from chaosctl.analysis.findings.unstated import untested_unless_stated, untested_without_opening_balances
from chaosctl.recording.calls import Call
from chaosctl.recording.event_types.transactions import (
    Aborted,
    Committed,
    Damaged,
    Decided,
    Prepared,
    TransactionEvent,
)
from chaosctl.recording.events import events_of, incarnation_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import END_OF_TIME


class NoSpuriousAborts(Check):
    """A transfer or order is rejected only if the accounts do not allow it.

    Only rejections for insufficient funds or stock, or for `max_balance`, count.

    A rejection requires an account with insufficient funds or stock, or one that would exceed the option `max_balance`.
    Requests that were aborted for other reasons, such as a locked account, do not count, and neither do those whose
    client got no response.
    """

    violation = "a valid request was rejected"
    timing = Timing.GLOBAL_ORDER  # A transaction on another node may have ended before the request.
    needs = (Sent("transfer", "buy"), Reportable("decided"))

    def judge(self, recording: Recording) -> CheckResult:
        refusals = [event for event in events_of(recording, Decided) if event.cause == "business-rejection"]
        damage = events_of(recording, Damaged)
        if refusals and (damage or nodes_with_disk_loss(recording)):
            # A node that lost a deposit is right to refuse a withdrawal. Other checks judge the loss itself, so this
            # one passes instead of leaving the result unknown.
            return passed("Disks lost data, which can justify any rejection, so none was compared with the balances.")

        aborts = [event for event in events_of(recording, Decided) if event.decision == "abort"]
        aborts.sort(key=attrgetter("time"))
        compared = 0
        for call in transfer_calls(recording):
            refused_ns = _refused_by_ns(call, aborts)
            if refused_ns is None:
                continue
            compared += 1
            if not _is_justified(recording, call, refused_ns):
                return untested_unless_stated(recording, _report_needless_refusal(call), "max_balance")
        if not compared:
            return passed("No rejection had to be compared with the balances.", refused=len(refusals))
        why = f"{count_text(compared, 'rejection')} checked: the balances can explain each."
        return untested_without_opening_balances(recording, passed(why, refused=len(refusals)))


def _report_needless_refusal(call: Call) -> CheckResult:
    request = call.invoked
    transfer_text = legs_text(legs_of(call))
    finding = violated(
        f"{call.node} rejected a transfer of {transfer_text}, but the accounts allowed it.",
        client_evidence(request, f"{client_name(request)} sent {request.node} a transfer of {transfer_text}"),
        operation_evidence(call.last, f"{call.node} rejected it"),
    )
    return at_least_one(finding, "valid request", "rejected")


# Which requests were refused, and whether the accounts explain it.


def _refused_by_ns(call: Call, aborts: list[Decided]) -> int | None:
    """Return by when a business rule had refused this request, or None unless the recording proves that one did.

    Only the response tells which request was aborted, because requests have no transaction ID. It does not tell the
    cause, so all decisions to abort between the request and its response must be business rejections.
    """
    if call.outcome != "fail" or call.error != "abort":
        return None
    start = bisect_left(aborts, call.invoked.time, key=attrgetter("time"))
    end = bisect_right(aborts, call.last.time, key=attrgetter("time"))
    causes = {abort.cause for abort in aborts[start:end]}
    return aborts[end - 1].time if causes == {"business-rejection"} else None


def _is_justified(recording: Recording, call: Call, refused_ns: int) -> bool:
    """Return whether the request could have overdrawn an account, or raised one above the limit."""
    limit = recording.info.facts.max_balance or math.inf
    amount_by_account = dict(legs_of(call) + guarantees_of(call))
    for account, amount in amount_by_account.items():
        lowest, highest = _balance_bounds(recording, account, call.invoked.time, refused_ns)
        may_overdraw = lowest + amount < 0
        may_exceed_limit = amount > 0 and highest + amount > limit
        if may_overdraw or may_exceed_limit:
            return True
    return False


def _balance_bounds(recording: Recording, account: str, start_ns: int, end_ns: int) -> tuple[int, int]:
    """Return the lowest and the highest balance that an account may have had in an interval."""
    opening = opening_balances(recording).get(account, 0)
    history = _account_histories(recording).get(account)
    if history is None:
        return opening, opening
    certain = opening + history.committed.before(start_ns)
    lowest = certain + history.debits.during(start_ns, end_ns)  # Debits are negative.
    highest = certain + history.credits.during(start_ns, end_ns)
    return lowest, highest


# The balance of an account over time.


class _AccountDelta(NamedTuple):
    """What one node's part of a transaction adds to an account. A step that did not happen is at END_OF_TIME."""

    amount: int
    prepared_ns: int
    committed_ns: int
    aborted_ns: int

    @property
    def ended_ns(self) -> int:
        return min(self.committed_ns, self.aborted_ns)


class _PendingTotal:
    """Sums up the changes that are prepared, but neither committed nor aborted."""

    def __init__(self, changes: list[_AccountDelta]) -> None:
        # A change without a prepare begins when it ends, so that every change is added before it is subtracted.
        self._begun = RunningTotal((min(change.prepared_ns, change.ended_ns), change.amount) for change in changes)
        self._ended = RunningTotal((change.ended_ns, change.amount) for change in changes)

    def during(self, start_ns: int, end_ns: int) -> int:
        """Return the sum of those that were pending at some moment of a closed interval."""
        # Take all that had begun by the end of the interval, without those that had ended before its start.
        return self._begun.before(end_ns + 1) - self._ended.before(start_ns)


class _AccountHistory:
    """The changes of one account, summed up once so that each refusal needs only binary searches."""

    def __init__(self, changes: list[_AccountDelta]) -> None:
        self.committed = RunningTotal((change.committed_ns, change.amount) for change in changes)
        self.debits = _PendingTotal([change for change in changes if change.amount < 0])
        self.credits = _PendingTotal([change for change in changes if change.amount > 0])


@cached_per_recording
def _account_histories(recording: Recording) -> dict[str, _AccountHistory]:
    return {account: _AccountHistory(changes) for account, changes in _changes_by_account(recording).items()}


def _changes_by_account(recording: Recording) -> dict[str, list[_AccountDelta]]:
    changes: dict[str, list[_AccountDelta]] = {}
    for branch in branches_of(recording):
        prepared_ns = _earliest_prepare_ns(recording, branch)
        for account, amount in (branch.effects or {}).items():
            change = _AccountDelta(
                amount,
                prepared_ns,
                committed_ns=_first_event_ns(branch, Committed),
                aborted_ns=_first_event_ns(branch, Aborted),
            )
            changes.setdefault(account, []).append(change)
    return changes


def _earliest_prepare_ns(recording: Recording, branch: Branch) -> int:
    """Return the earliest time at which a branch may have been prepared.

    Usually that is the time of its event. But a node that crashes may send the event only after its restart, and a
    database server prepares before its node reports it. Then we assume time 0, which can only widen the bounds.
    """
    # `event.incarnation` counts the node's restarts when it sent the event, and `incarnation_of` when it emitted it.
    was_sent_late = any(event.incarnation != incarnation_of(event) for event in branch.events_of_type(Prepared))
    if was_sent_late or uses_database_server(recording):
        return 0
    return _first_event_ns(branch, Prepared)


def _first_event_ns(branch: Branch, step: type[TransactionEvent]) -> int:
    return min((event.time for event in branch.events_of_type(step)), default=END_OF_TIME)
