"""The check `local-conservation`: every audit of a node fits the transactions that this node has committed.

An *audit* is a client's read of all balances on one node. It must include each commit before its request, and none
after its answer. A commit in between is *concurrent*, and the audit may include all of it or nothing:

    a0 and a1 open with 100 each, and a transfer of 5 is concurrent with the audit
    100, 100    allowed
     95, 105    allowed
     95, 100    violation: half of a transaction

The check first *places* each audit: it sorts the node's commits into those before the audit and the concurrent ones.
It subtracts the opening balances and the earlier commits from the audit. Some of the concurrent commits must then add
up to exactly the difference that remains.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import ClassVar

from chaosctl.checkers.evidence import MAX_EXAMPLES, changes_text, event_evidence, operation_evidence
from chaosctl.history.balances import (
    Commit,
    can_replay,
    commits_by_node,
    opening_balances,
    unreported_commits,
    uses_database_server,
)
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.event_types.transactions import Effects
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import not_applicable, too_few_operations
from chaosctl.verdict.result import CheckResult, passed, violated

MAX_CONCURRENT_COMMITS = 10
"""An audit with more concurrent commits is skipped, because every subset of them must be tried."""


class LocalConservation:
    """Every audit of a node fits its committed transactions, without half of one.

    An audit includes every transaction that was committed before the client requested the audit, and none that was
    committed after the answer.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:audit", "events:committed")

    def judge(self, recording: Recording) -> CheckResult:
        if not opening_balances(recording):
            return not_applicable(recording, "The options do not contain the opening balances.")

        compared_count = 0
        for audit in _place_all_audits(recording):
            if len(audit.concurrent) <= MAX_CONCURRENT_COMMITS:
                compared_count += 1
                if not audit.is_explained():
                    return audit.violation()

        if not compared_count:
            why = "No audit could be compared: the commits before it are not fully known."
            return too_few_operations(recording, why)
        return passed("Every audit fits the transactions that its node had committed.", audits=compared_count)


_Changes = frozenset[tuple[str, int]]
"""(account, change) pairs, without changes of zero. `Effects` holds the same as a dict, which a set cannot contain."""


@dataclass(frozen=True)
class _PlacedAudit:
    """An audit, with its place among the commits of its node."""

    call: Call
    earlier: list[Commit]
    """The last few commits before the audit, for the evidence."""
    concurrent: list[Commit]
    """The commits that the audit may or may not include."""
    difference: _Changes
    """The audited balances minus the balances after all commits before the audit."""

    def is_explained(self) -> bool:
        """Return whether some subset of the concurrent commits adds up to the difference."""
        sums: set[_Changes] = {frozenset()}  # The sum of each subset of the commits so far, first of the empty one.
        for commit in self.concurrent:
            sums |= {_sum_effects(dict(subtotal), commit.effects) for subtotal in sums}
        return self.difference in sums

    def violation(self) -> CheckResult:
        node = self.call.last.node
        changes = changes_text(sorted(self.difference))
        accounts = {account for account, _ in self.difference}
        commit_evidence = [
            event_evidence(commit.event, f"committed {commit.event.gid}: {changes_text(commit.effects.items())}")
            for commit in self.earlier + self.concurrent
            if accounts & commit.effects.keys()
        ]
        why = f"An audit of {node} found {changes}, but the commits of {node} do not explain this."
        return violated(
            why, operation_evidence(self.call.last, f"an audit of {node} found {changes}"), *commit_evidence
        )


def _place_all_audits(recording: Recording) -> Iterator[_PlacedAudit]:
    """Place each successful audit of a node whose commits are all known."""
    audits_by_node: defaultdict[str, list[Call]] = defaultdict(list)
    for call in calls_of(recording, "audit"):
        if call.result is not None:
            audits_by_node[call.last.node].append(call)
    for node, audits in audits_by_node.items():
        if can_replay(recording, node):
            yield from _place_audits(recording, node, audits)


def _place_audits(recording: Recording, node: str, audits: list[Call]) -> Iterator[_PlacedAudit]:
    """Place a node's audits, given in order of invocation, among its commits.

    If the accounts are in a database server, clients can see a commit before the node reports it. So a commit that was
    reported after the audit's answer may still be in the audit, and counts as concurrent. So does a transaction that
    the node prepared without ever reporting its outcome.
    """
    opening = opening_balances(recording)
    on_server = uses_database_server(recording)
    commits = sorted(commits_by_node(recording).get(node, []), key=lambda commit: commit.event.time)
    unreported = unreported_commits(recording, node)

    changes: Counter[str] = Counter()  # The sum of the commits before the current audit.
    applied_count = 0
    for audit in audits:
        while applied_count < len(commits) and commits[applied_count].event.time < audit.invoked.time:
            changes.update(commits[applied_count].effects)
            applied_count += 1

        first_later = bisect_right(commits, audit.last.time, key=lambda commit: commit.event.time)
        concurrent = commits[applied_count:] if on_server else commits[applied_count:first_later]
        earlier = commits[max(0, applied_count - MAX_EXAMPLES) : applied_count]

        accounts = (*audit.result, *changes)
        expected = {account: opening.get(account, 0) + changes[account] for account in accounts}
        difference = _sum_effects(audit.result, {account: -balance for account, balance in expected.items()})
        yield _PlacedAudit(audit, earlier=earlier, concurrent=concurrent + unreported, difference=difference)


def _sum_effects(left: Effects, right: Effects) -> _Changes:
    """Add two sets of changes, account by account."""
    sums = {account: left.get(account, 0) + right.get(account, 0) for account in left.keys() | right.keys()}
    return frozenset((account, change) for account, change in sums.items() if change)
