"""Checks of one node's balances at every moment of the run, from its audits and the transactions that it committed.

An *audit* is a client's read of all balances on one node. For `no-fractured-reads-per-node`, it must include each
commit before its request, and none after its answer. A commit in between is *concurrent*: the audit may include all of
it or nothing.

    a0 and a1 open with 100 each, and a transfer of 5 is concurrent with the audit
    100, 100    allowed
     95, 105    allowed
     95, 100    violation: half of a transaction

So the check subtracts the opening balances and the earlier commits from the audit. In the last row, a0 -5 remains. Some
of the concurrent commits must add up to exactly this remainder.

`no-overdraft` looks in two places. An audit shows a negative balance directly. But an overdraft may be over before the
next audit. So if the nodes report their commits, the check also replays them:

    a0 opens with 10
    commit a0 -15    violation: a0 holds -5
    commit a0 +20    an audit now finds 15
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from operator import attrgetter

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import MAX_EXAMPLES, client_name, count_text, event_evidence, operation_evidence
from chaosctl.analysis.checks.needs import OfDataType, Reported, Succeeded
from chaosctl.analysis.checks.transactions.transfers import changes_text
from chaosctl.analysis.facts.transactions.balances import (
    Commit,
    balance_reads,
    can_replay,
    commits_by_node,
    opening_balances,
    unit_of,
    unreported_commits,
    uses_database_server,
)
from chaosctl.analysis.findings.advice import too_few_operations
from chaosctl.analysis.findings.damage import at_least_one, units_of
from chaosctl.analysis.findings.result import (
    Anomaly,
    CheckResult,
    ComparedValue,
    Evidence,
    Rank,
    passed,
    violated,
)
from chaosctl.analysis.findings.unstated import unstated_fact, untested_without_opening_balances
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.event_types.transactions import Effects
from chaosctl.recording.recording import Recording
from chaosctl.support.grouping import grouped

MAX_CONCURRENT_COMMITS = 10
"""An audit with more concurrent commits is skipped, because every subset of them must be tried.

We chose to try at most 2^10 = 1,024 subsets. A wrong balance in a skipped audit goes unnoticed, and the result is
unknown if all audits are skipped.
"""


class NoFracturedReadsPerNode(Check):
    """Every audit of a node matches its committed transactions, and never sees a partial one.

    For example, one node has both accounts of a transfer, and an audit sees only the debit.

    An audit includes every transaction that was committed before the client requested the audit, and none that was
    committed after the response.
    """

    violation = "an audit saw wrong balances"
    timing = Timing.NODE_ORDER  # It compares an audit only with the commits of the same node.
    needs = (Succeeded("audit"), Reported("committed"))

    def judge(self, recording: Recording) -> CheckResult:
        if not opening_balances(recording):
            return unstated_fact(recording, "The opening balances are not declared.", "opening_balances")

        compared_count = 0
        for audit in _all_audits_with_commits(recording):
            if len(audit.concurrent) <= MAX_CONCURRENT_COMMITS:
                compared_count += 1
                if not audit.fits_commits():
                    return audit.violation()

        if not compared_count:
            why = "No audit could be checked: the preceding commits are not fully known."
            return too_few_operations(recording, why)
        why = (
            f"{count_text(compared_count, 'audit')} checked: each matches the transactions that its node had committed."
        )
        return passed(why, audits=compared_count)


class NoOverdraft(Check):
    """No account balance is ever below zero."""

    violation = "a balance fell below zero"
    anomaly = Anomaly("account overdrawn", is_main=False)
    rank = Rank.DATA
    timing = Timing.NODE_ORDER
    is_decided_by_prefix = True
    needs = (OfDataType("bank", "order"),)

    def judge(self, recording: Recording) -> CheckResult:
        audits = [call for call in calls_of(recording, "audit") if call.result is not None]
        if not audits:  # In Jepsen's bank test, every read returns all balances.
            audits = balance_reads(recording)
        if overdraft := _find_audited_overdraft(audits) or _find_committed_overdraft(recording):
            return overdraft

        commit_count = sum(map(len, commits_by_node(recording).values()))
        if not audits and not commit_count:
            return too_few_operations(recording, "No audit succeeded, and no node committed a transaction.")
        why = "No audit and no reported commit showed a balance below zero."
        result = passed(why, audits=len(audits), commits=commit_count)
        return untested_without_opening_balances(recording, result) if commit_count else result


# Audits that the commits do not explain.


_FrozenEffects = frozenset[tuple[str, int]]
"""`Effects` as (account, change) pairs without zeros, so that equal sums are equal members of a set."""


@dataclass(frozen=True)
class _AuditWithCommits:
    """An audit, with the commits of its node before and during it."""

    call: Call
    preceding: list[Commit]
    """The last few commits before the audit, for the evidence."""
    concurrent: list[Commit]
    """The commits that the audit may or may not include."""
    remainder: _FrozenEffects
    """The audited balances minus the balances after all commits before the audit."""

    def fits_commits(self) -> bool:
        """Return whether some subset of the concurrent commits adds up to the remainder."""
        sums: set[_FrozenEffects] = {frozenset()}  # One for each subset of the commits so far.
        for commit in self.concurrent:
            sums |= {_sum_effects(dict(subtotal), commit.effects) for subtotal in sums}
        return self.remainder in sums

    def violation(self) -> CheckResult:
        node = self.call.last.node
        remainder_text = changes_text(sorted(self.remainder))
        accounts = {account for account, _ in self.remainder}
        commit_evidence = [
            event_evidence(commit.event, f"committed {commit.event.gid}: {changes_text(commit.effects.items())}")
            for commit in self.preceding + self.concurrent
            if accounts & commit.effects.keys()
        ]
        why = f"An audit of {node} found {remainder_text}, but the commits of {node} do not explain this."
        finding = violated(
            why, operation_evidence(self.call.last, f"an audit of {node} found {remainder_text}"), *commit_evidence
        )
        return at_least_one(finding, "balance", "inconsistent with the commits")


def _all_audits_with_commits(recording: Recording) -> Iterator[_AuditWithCommits]:
    """Yield each successful audit of a node whose commits are all known."""
    answered = [call for call in calls_of(recording, "audit") if call.result is not None]
    for node, audits in grouped(answered, attrgetter("last.node")).items():
        if can_replay(recording, node):
            yield from _node_audits_with_commits(recording, node, audits)


def _node_audits_with_commits(recording: Recording, node: str, audits: list[Call]) -> Iterator[_AuditWithCommits]:
    """Yield a node's audits, which must be in order of invocation.

    If the accounts are in a database server, clients can see a commit before the node reports it. So a commit that was
    reported after the audit's answer may still be in the audit, and counts as concurrent. So does a transaction that
    the node prepared without ever reporting its outcome.
    """
    opening = opening_balances(recording)
    has_database_server = uses_database_server(recording)
    commits = sorted(commits_by_node(recording).get(node, []), key=lambda commit: commit.event.time)
    unreported = unreported_commits(recording, node)

    earlier_effects: Counter[str] = Counter()
    earlier_count = 0
    for audit in audits:
        while earlier_count < len(commits) and commits[earlier_count].event.time < audit.invoked.time:
            earlier_effects.update(commits[earlier_count].effects)
            earlier_count += 1

        first_later = bisect_right(commits, audit.last.time, key=lambda commit: commit.event.time)
        concurrent = commits[earlier_count:] if has_database_server else commits[earlier_count:first_later]
        preceding = commits[max(0, earlier_count - MAX_EXAMPLES) : earlier_count]

        accounts = (*audit.result, *earlier_effects)
        expected = {account: opening.get(account, 0) + earlier_effects[account] for account in accounts}
        remainder = _sum_effects(audit.result, {account: -balance for account, balance in expected.items()})
        yield _AuditWithCommits(audit, preceding=preceding, concurrent=concurrent + unreported, remainder=remainder)


def _sum_effects(left: Effects, right: Effects) -> _FrozenEffects:
    """Add two sets of changes, account by account."""
    sums = {account: left.get(account, 0) + right.get(account, 0) for account in left.keys() | right.keys()}
    return frozenset((account, change) for account, change in sums.items() if change)


# Balances below zero.


def _find_audited_overdraft(audits: list[Call]) -> CheckResult | None:
    """Find a negative balance that a client saw. The result of an audit maps each account to its balance."""
    for audit in audits:
        for account, balance in audit.result.items():
            if balance < 0:
                text = f"an audit of {audit.last.node or client_name(audit.invoked)} found {balance} on {account}"
                return _report_overdraft(account, balance, operation_evidence(audit.last, text))
    return None


def _find_committed_overdraft(recording: Recording) -> CheckResult | None:
    """Replay each node's commits, to find a negative balance that no audit saw."""
    opening = opening_balances(recording)
    for node, commits in commits_by_node(recording).items():
        # A replay needs the opening balances, the amounts of every commit, and a disk that lost none of them.
        if not opening or not can_replay(recording, node):
            continue
        balances = Counter(opening)
        for commit in commits:
            balances.update(commit.effects)  # A Counter adds the change of each account to its balance.
            for account in commit.effects:
                if balances[account] < 0:
                    text = f"committed {commit.event.gid}, which left {balances[account]} on {account}"
                    return _report_overdraft(account, balances[account], event_evidence(commit.event, text))
    return None


def _report_overdraft(account: str, balance: int, evidence: Evidence) -> CheckResult:
    finding = violated(f"{account} was overdrawn: its balance was {balance}.", evidence)
    damage = units_of(unit_of(str(account)), -balance, "overdrawn", is_lower_bound=True)
    return finding.with_damage(damage).with_comparison("Balance", ComparedValue(str(account), "0 or more", balance))
