"""The check `no-overdraft`: transfers between accounts never leave a balance below zero.

It looks in two places. An audit shows a negative balance directly. But an overdraft may be over before the next audit.
So if the nodes report their commits, the check also replays them:

    a0 opens with 10
    commit a0 -15    violation: a0 holds -5
    commit a0 +20    an audit now finds 15
"""

from collections import Counter
from typing import ClassVar

from chaosctl.analysis.checks.evidence import client_name, event_evidence, operation_evidence
from chaosctl.analysis.history.balances import balance_reads, can_replay, commits_by_node, opening_balances
from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import too_few_operations
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, passed, violated


class NoOverdraft:
    """No account balance is ever below zero."""

    rank: ClassVar[Rank] = Rank.DATA
    needs = ()

    def judge(self, recording: Recording) -> CheckResult:
        audits = [call for call in calls_of(recording, "audit") if call.result is not None]
        if not audits:  # In Jepsen's bank test, every read returns all balances.
            audits = balance_reads(recording)
        if overdraft := _find_audited_overdraft(audits) or _find_committed_overdraft(recording):
            return overdraft

        commit_count = sum(map(len, commits_by_node(recording).values()))
        if not audits and not commit_count:
            return too_few_operations(recording, "No audit succeeded, and no node committed a transaction.")
        return passed("No account balance fell below zero.", audits=len(audits), commits=commit_count)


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
    return violated(f"{account} was overdrawn: its balance was {balance}.", evidence)
