"""Checks for transfers between accounts: no balance is negative, and clients learn the true outcome.

Both checks use the nodes' commits if there are any, and otherwise only the balances that clients read.

An *audit* is a client's read of all balances on one node. The *legs* of a transfer are its changes by account: to move
5 from a0 to a1 has the legs (("a0", -5), ("a1", 5)). A *branch* is one node's part of a transaction.

Requests have no transaction ID, so they are counted by their legs. If three requests to move 5 from a0 to a1 were
acknowledged, but only two such transactions exist, `ack-truth` is violated.
"""

from collections import Counter
from collections.abc import Iterator
from typing import ClassVar, NamedTuple

from chaosctl.checkers.check import (
    MAX_EXAMPLES,
    audit_evidence,
    client_name,
    event_evidence,
    legs_text,
    operation_evidence,
    value_text,
)
from chaosctl.history.balances import (
    Audit,
    Legs,
    balance_reads,
    by_account_name,
    calls_by_legs,
    can_replay,
    commits_by_node,
    final_audits,
    opening_balances,
    unit_of,
)
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.event_types.transactions import Aborted, Committed
from chaosctl.history.events import was_emitted
from chaosctl.history.recording import Recording
from chaosctl.history.transactions import Transaction, settled_by_ns, transactions_of
from chaosctl.verdict.advice import not_applicable, too_few
from chaosctl.verdict.result import CheckResult, Evidence, Rank, most_severe, overdue, passed, violated


class NoOverdraft:
    """No account balance is ever below zero."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ()

    def judge(self, recording: Recording) -> CheckResult:
        audits = [call for call in calls_of(recording, "audit") if call.result is not None] or balance_reads(recording)
        if overdraft := _audited_overdraft(audits) or _committed_overdraft(recording):
            return overdraft
        commits = sum(map(len, commits_by_node(recording).values()))
        if not audits and not commits:
            return too_few(recording, "No audit succeeded, and no node committed a transaction.")
        return passed("No account balance fell below zero.", audits=len(audits), commits=commits)


class AckTruth:
    """An acknowledged transfer or order takes effect, and a refused one never does.

    Your own nodes report no commits: there the final balances must fit the answers that clients received.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        return _judge_commits(recording) if was_emitted(recording, "prepared") else _judge_balances(recording)


def _audited_overdraft(audits: list[Call]) -> CheckResult | None:
    for audit in audits:
        for account, balance in audit.result.items():
            if balance < 0:
                text = f"an audit of {audit.last.node or client_name(audit.invoked)} found {balance} on {account}"
                return _overdrawn(account, balance, operation_evidence(audit.last, text))
    return None


def _committed_overdraft(recording: Recording) -> CheckResult | None:
    """Replay each node's commits, to find a negative balance that no audit saw."""
    opening = opening_balances(recording)
    for node, commits in commits_by_node(recording).items():
        if not opening or not can_replay(recording, node):
            continue
        balances = Counter(opening)
        for commit in commits:
            balances.update(commit.effects)
            for account in commit.effects:
                if balances[account] < 0:
                    text = f"committed {commit.event.gid}, which left {balances[account]} on {account}"
                    return _overdrawn(account, balances[account], event_evidence(commit.event, text))
    return None


def _overdrawn(account: str, balance: int, evidence: Evidence) -> CheckResult:
    return violated(f"{account} was overdrawn: its balance was {balance}.", evidence)


def _judge_commits(recording: Recording) -> CheckResult:
    """Group requests and transactions by their legs, and compare the numbers in each group."""
    calls = calls_by_legs(recording)
    transactions: dict[Legs, list[Transaction]] = {legs: [] for legs in calls}
    for transaction in transactions_of(recording).values():
        if legs := _balanced_legs(transaction):
            transactions.setdefault(legs, []).append(transaction)
        elif transaction.all(Committed):
            return not_applicable(recording, f"{transaction.gid} was committed, but no node reported its effects.")

    findings = (
        _too_few_commits(recording, legs, calls[legs], group) or _too_many_commits(legs, calls[legs], group)
        for legs, group in transactions.items()
    )
    if finding := most_severe(findings):
        return finding

    outcomes = Counter(call.outcome for group in calls.values() for call in group)
    if not outcomes["ok"]:
        return too_few(recording, "No client received the outcome of a transaction.")
    why = "Every acknowledged request took effect, and no refused one did."
    return passed(why, ok=outcomes["ok"], transfers=outcomes.total())


def _balanced_legs(transaction: Transaction) -> Legs:
    """Return a transaction's legs; none if they do not add up to zero, which means that some are unknown."""
    effects = transaction.effects or {}
    legs = tuple(sorted((account, change) for account, change in effects.items() if change))
    totals: Counter[str] = Counter()
    for account, change in legs:
        totals[unit_of(account)] += change
    return () if any(totals.values()) else legs


def _too_few_commits(
    recording: Recording, legs: Legs, calls: list[Call], group: list[Transaction]
) -> CheckResult | None:
    """Among requests and transactions with the same legs, find more acknowledgements than commits."""
    settled_ns = settled_by_ns(recording)
    acknowledged = [call for call in calls if call.outcome == "ok"]
    incomplete = [transaction for transaction in group if not transaction.is_committed]
    complete = len(group) - len(incomplete)
    under_way = sum(transaction.is_under_way(settled_ns) for transaction in incomplete)
    if len(acknowledged) <= complete + under_way:
        return None

    what = legs_text(legs)
    why = f"{len(acknowledged)} transfers of {what} were acknowledged, but only {complete} took effect."
    evidence = [*_answer_evidence(acknowledged, what), *_branch_evidence(incomplete)]
    may_commit = [transaction for transaction in incomplete if not transaction.all(Aborted)]
    if len(acknowledged) > complete + len(may_commit):
        return violated(why, *evidence)
    since_ns = min(map(_last_event_ns, may_commit))
    return overdue(why, *evidence, since_ns=since_ns, waits_for=recording.info.nodes)


def _last_event_ns(transaction: Transaction) -> int:
    return max(branch.last.time for branch in transaction.branches.values())


def _too_many_commits(legs: Legs, calls: list[Call], group: list[Transaction]) -> CheckResult | None:
    """Find more commits than requests that were not refused. An indeterminate request may have committed."""
    what = legs_text(legs)
    acknowledged = [call for call in calls if call.outcome == "ok"]
    refused = [call for call in calls if call.outcome == "fail"]
    begun = [transaction for transaction in group if transaction.all(Committed)]
    if begun and not calls:
        return violated(f"Nodes moved {what}, but no client requested this.", *_branch_evidence(begun))
    if len(begun) > len(calls) - len(refused):
        why = f"{len(begun)} transfers of {what} took effect, but of {len(calls)} requests {len(refused)} were refused."
        return violated(why, *_answer_evidence(refused or acknowledged, what), *_branch_evidence(begun))
    return None


def _answer_evidence(calls: list[Call], what: str) -> Iterator[Evidence]:
    for call in calls[:MAX_EXAMPLES]:
        outcome = "received an acknowledgement" if call.outcome == "ok" else "was refused"
        yield operation_evidence(call.last, f"{client_name(call.last)} asked to move {what} and {outcome}")


def _branch_evidence(transactions: list[Transaction]) -> Iterator[Evidence]:
    for transaction in transactions[:MAX_EXAMPLES]:
        for branch in transaction.branches.values():
            step = branch.last.name.replace("_", " ")
            yield event_evidence(branch.last, f"{step} {transaction.gid}, its last event about it,")


class _Transfer(NamedTuple):
    call: Call
    source: str
    target: str
    amount: int


def _judge_balances(recording: Recording) -> CheckResult:
    """Compare the final balances with the answers that clients received."""
    calls = calls_of(recording, "transfer")
    opening = opening_balances(recording)
    audits = final_audits(recording) or _last_read_as_audit(recording)
    last_ns = max((audit.call.invoked.time for audit in audits), default=0)
    has_earlier_answer = any(call.outcome != "info" and call.last.time < last_ns for call in calls)
    if not opening or not has_earlier_answer:
        return too_few(
            recording, "Nothing was compared. This needs answered transfers, and balances before and after them."
        )

    transfers = _possible_transfers(calls)
    if transfers is None:
        return not_applicable(recording, "The values of some transfers are not of the form {from, to, amount}.")
    for audit in audits:
        if violation := _impossible_balance(audit, opening, transfers):
            return violation
    acknowledged = sum(call.outcome == "ok" for call in calls)
    return passed("The final balances fit the answers that clients received.", ok=acknowledged)


def _possible_transfers(calls: list[Call]) -> list[_Transfer] | None:
    """Return the transfers that were not refused, or None if one of them is malformed."""
    transfers = []
    for call in calls:
        if call.outcome == "fail":
            continue
        match call.invoked.value:
            case {"from": source, "to": target, "amount": amount} if type(amount) is int:
                transfers.append(_Transfer(call, str(source), str(target), amount))
            case _:
                return None
    return transfers


def _last_read_as_audit(recording: Recording) -> list[Audit]:
    """Jepsen's bank test has no audits. Its last read of all balances serves as one."""
    if not (reads := balance_reads(recording)):
        return []
    return [Audit(reads[-1].last.node, reads[-1], by_account_name(reads[-1].result))]


def _impossible_balance(audit: Audit, opening: dict[str, int], transfers: list[_Transfer]) -> CheckResult | None:
    """Find a balance outside its bounds. A transfer that was acknowledged before the audit must count; others may."""
    lowest = Counter(opening)
    highest = Counter(opening)
    for call, source, target, amount in transfers:
        lowest[source] -= amount
        highest[target] += amount
        if call.outcome == "ok" and call.last.time < audit.call.invoked.time:
            highest[source] -= amount
            lowest[target] += amount

    for account, balance in audit.balances.items():
        if account in opening and not lowest[account] <= balance <= highest[account]:
            bound = f"at least {lowest[account]}" if balance < lowest[account] else f"at most {highest[account]}"
            why = f"At the end, {account} holds {balance}. After the acknowledged transfers, it must hold {bound}."
            related = [
                operation_evidence(call.last, f"acknowledged: {value_text(call.invoked.value)}")
                for call, source, target, _ in transfers
                if call.outcome == "ok" and account in (source, target)
            ]
            return violated(why, audit_evidence(audit), *related[-MAX_EXAMPLES:])
    return None
