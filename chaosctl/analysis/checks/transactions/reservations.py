"""The invariant of Try-Confirm-Cancel: what a node has reserved equals the withdrawals of its open Tries.

A Try is *open* from its `prepared` event until its commit or abort. A node lists its reservations in the event `frozen`
whenever a client audits it. It reads them at some moment of that audit, so a step during the audit may or may not
count. For example, a Try of 30 is open throughout an audit, and another one of 5 begins during it. Then the node must
list between 30 and 35.

A wrong reservation is often gone by the end of the run, and harms a client only if the account is nearly empty. So the
final reservations alone would hide most bugs in this bookkeeping.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.checks.evidence import MAX_EXAMPLES, event_evidence
from chaosctl.analysis.checks.transactions.wording import amount_text
from chaosctl.analysis.facts.run.node_lifetimes import nodes_with_disk_loss
from chaosctl.analysis.facts.transactions.balances import RunningTotal, uses_database_server
from chaosctl.analysis.facts.transactions.transactions import InDoubtPeriod, branches_of
from chaosctl.analysis.findings.damage import at_least_one
from chaosctl.analysis.findings.result import CheckResult, violated
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.event_types.transactions import Frozen, Prepared
from chaosctl.recording.events import events_of, group_by_node, node_events
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME


def find_wrong_reservation(recording: Recording) -> CheckResult | None:
    """Find an audit during which a node had reserved more or less than its open Tries need."""
    all_lists = events_of(recording, Frozen)
    # A business that takes the money at Try emits no such event. An empty list says that nothing is reserved.
    if not all_lists or not _do_events_match_rows(recording):
        return None
    lists_by_node = group_by_node(all_lists)
    tries_by_node = _tries_by_node(recording)
    for audit in calls_of(recording, "audit"):
        if audit.result is None:
            continue
        node = audit.last.node
        lists = _lists_during(audit, lists_by_node.get(node, []))
        mismatches = [_find_mismatch(frozen, audit, tries_by_node[node]) for frozen in lists]
        # Audits may overlap, and no event names its audit. But one of these lists must be that of this audit.
        if mismatches and all(mismatches):
            return mismatches[-1]
    return None


def _do_events_match_rows(recording: Recording) -> bool:
    """Return whether each step of a participant is reported exactly when it takes effect, and stays in effect."""
    if uses_database_server(recording) or nodes_with_disk_loss(recording):
        return False
    return all(row.durable for row in node_events(recording, "prepared", "committed", "aborted"))


class _Try(NamedTuple):
    """What one Try reserves on one account, and until when."""

    prepare: Prepared
    amount: int
    end_ns: int


class _AccountTries:
    """The Tries that withdraw from one account, summed up once so that each audit needs only binary searches."""

    def __init__(self, tries: list[_Try]) -> None:
        self._tries = tries
        self._begun = RunningTotal((each.prepare.time, each.amount) for each in tries)
        self._ended = RunningTotal((each.end_ns, each.amount) for each in tries)

    def bounds(self, audit: Call) -> tuple[int, int]:
        """Return a lower and an upper bound of what the open Tries needed at any moment of an audit."""
        start_ns, end_ns = audit.invoked.time, audit.last.time + 1
        lowest = self._begun.before(start_ns) - self._ended.before(end_ns)
        highest = self._begun.before(end_ns) - self._ended.before(start_ns)
        return max(0, lowest), highest

    def open_at(self, time_ns: int) -> list[_Try]:
        return [each for each in self._tries if each.prepare.time <= time_ns < each.end_ns]


def _tries_by_node(recording: Recording) -> defaultdict[str, dict[str, _AccountTries]]:
    tries: defaultdict[tuple[str, str], list[_Try]] = defaultdict(list)
    for branch in branches_of(recording):
        for period in branch.in_doubt_periods():
            for account, each in _tries_of(period).items():
                tries[branch.node, account].append(each)

    by_node: defaultdict[str, dict[str, _AccountTries]] = defaultdict(dict)
    for (node, account), account_tries in tries.items():
        by_node[node][account] = _AccountTries(account_tries)
    return by_node


def _tries_of(period: InDoubtPeriod) -> dict[str, _Try]:
    """Return the withdrawals by account. A deposit needs no reservation."""
    end_ns = period.outcome.time if period.outcome else END_OF_TIME
    changes = period.prepare.effects.items()
    return {account: _Try(period.prepare, -change, end_ns) for account, change in changes if change < 0}


def _lists_during(audit: Call, lists: list[Frozen]) -> list[Frozen]:
    first = bisect_left(lists, audit.invoked.time, key=attrgetter("time"))
    end = bisect_right(lists, audit.last.time, key=attrgetter("time"))
    return lists[first:end]


def _find_mismatch(frozen: Frozen, audit: Call, tries_by_account: dict[str, _AccountTries]) -> CheckResult | None:
    for account in sorted({*frozen.accounts, *tries_by_account}):
        tries = tries_by_account.get(account) or _AccountTries([])
        lowest, highest = tries.bounds(audit)
        reserved = frozen.accounts.get(account, 0)
        if reserved < lowest:
            return _report(frozen, account, f"at least {lowest}", tries)
        if reserved > highest:
            return _report(frozen, account, f"at most {highest}", tries)
    return None


def _report(frozen: Frozen, account: str, needed: str, tries: _AccountTries) -> CheckResult:
    text = f"had {amount_text(frozen.accounts.get(account, 0), account)} reserved"
    evidence = [
        event_evidence(each.prepare, f"reserved {amount_text(each.amount, account)} for {each.prepare.gid}")
        for each in tries.open_at(frozen.time)[:MAX_EXAMPLES]
    ]
    why = f"{frozen.node} {text}, but its open transactions needed {needed}."
    finding = violated(why, *evidence, event_evidence(frozen, text))
    return at_least_one(finding, "reservation", "inconsistent with the open transactions")
