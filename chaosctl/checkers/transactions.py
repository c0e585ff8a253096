"""Checks for atomic commit: all participants reach the same outcome, apply it once, and release what they hold.

A participant that contradicts another one is a violation. One that has not followed the decision yet is only overdue.

The properties are from J. Gray and L. Lamport, "Consensus on Transaction Commit" (2006), section 2. Heuristic decisions
are from X/Open, "Distributed Transaction Processing: The XA Specification" (1991): they may break atomicity, but the
participant must report the damage.

A `gid` is the ID of a transaction, and a *branch* is one participant's part of it. A branch is *in doubt* from its
prepare until it commits or aborts. A *heuristic decision* ends that doubt without the coordinator.

    branch on n1           branch on n2
    prepared, committed    prepared, committed    atomic
    prepared, committed    prepared               overdue: n2 is in doubt
    prepared, committed    prepared, aborted      violation
"""

from operator import attrgetter
from typing import ClassVar

from chaosctl.checkers.check import KEEP_DISK, MAX_EXAMPLES, REDELIVER, after_disk_loss, audit_evidence, event_evidence
from chaosctl.history.balances import Replay, replays_of
from chaosctl.history.deliveries import dead_letters
from chaosctl.history.downtimes import nodes_with_disk_loss
from chaosctl.history.event_types.transactions import (
    Aborted,
    Committed,
    Decided,
    Frozen,
    HeuristicDecision,
    HeuristicMixed,
    Prepared,
    TransactionEvent,
    VotedNo,
)
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.history.transactions import Transaction, branches_of, settled_by_ns, transactions_of, transfer_of
from chaosctl.verdict.advice import too_few, unsettled
from chaosctl.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated


class AtomicCommit:
    """Either all participants commit a transaction, or none does.

    The decision never changes, unless a disk lost the first one.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("events:prepared", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        transactions = transactions_of(recording).values()
        lost_data = nodes_with_disk_loss(recording)
        for transaction in transactions:
            if violation := _mixed_outcome(transaction) or _reversed_decision(transaction, lost_data):
                return violation
        committed = [transaction for transaction in transactions if transaction.all(Committed)]
        if not committed:
            return too_few(recording, "No transaction was committed.", transactions=len(transactions))
        counts = {"transactions": len(transactions), "committed": len(committed)}
        why = "Every transaction had the same outcome on all participants."
        return _missing_commit(recording, committed) or passed(why, **counts)


class SingleEffect:
    """Each participant commits a transaction at most once, also if it receives the request again."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("events:committed",)

    def judge(self, recording: Recording) -> CheckResult:
        total = 0
        undecided = None
        for branch in branches_of(recording):
            commits = branch.all(Committed)
            total += len(commits)
            if len(commits) > 1:
                why = f"{branch.node} committed {_transaction_text(commits[0].gid)} twice."
                if branch.node not in nodes_with_disk_loss(recording):
                    return violated(why, *map(_step_evidence, commits[:2]))
                undecided = untested(f"{why} But its disk may have lost the first commit. {KEEP_DISK}")
        if not total:
            return too_few(recording, "No transaction was committed.")

        for replay in replays_of(recording):  # A node may apply a transaction again without a second event.
            if replay.included is None and replay.is_certain:
                return _unexplained_balances(replay)
        return undecided or passed("No transaction was committed twice on one node.", commits=total)


class NothingInDoubt:
    """After the grace period, every prepared transaction is committed or aborted."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("events:prepared", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        settled_ns = settled_by_ns(recording)
        prepared = [branch for branch in branches_of(recording) if branch.all(Prepared)]
        stuck = [branch.last for branch in prepared if branch.is_in_doubt and branch.last.time <= settled_ns]
        counts = {"prepared": len(prepared), "in_doubt": len(stuck)}
        if not stuck:
            return passed("At the end, no transaction was in doubt.", **counts)
        oldest = min(stuck, key=attrgetter("time"))
        seconds = (recording.info.end_ns - oldest.time) / 1e9
        why = f"{oldest.node} was still in doubt about {oldest.gid} at the end, after {seconds:.3f} s."
        return overdue(why, _step_evidence(oldest), since_ns=oldest.time, waits_for=recording.info.nodes, **counts)


class NothingReserved:
    """After the grace period, no reservation is left."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("events:frozen", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        # A list of reservations counts only if its node did nothing afterwards and has no open transaction.
        newest = {event.node: event for event in events_of(recording, Frozen, Prepared, Committed, Aborted)}
        in_doubt = {branch.node for branch in branches_of(recording) if branch.is_in_doubt}
        audits = [event for node, event in newest.items() if isinstance(event, Frozen) and node not in in_doubt]
        if not audits:
            return unsettled(recording, "During every audit, a transaction was in doubt.")
        leaks = [audit for audit in audits if audit.accounts]
        if not leaks:
            return passed("At the end, no money was reserved.", audits=len(audits))
        amounts = ", ".join(f"{amount} of {account}" for account, amount in leaks[0].accounts.items())
        why = f"At the end, {leaks[0].node} still reserves {amounts}, but no transaction needs it."
        evidence = event_evidence(leaks[0], f"still had {amounts} reserved")
        return after_disk_loss(recording, violated(why, evidence, left=len(leaks)))


class HeuristicsTold:
    """A participant that decided on its own, and wrongly, reports it."""

    needs: ClassVar[tuple[str, ...]] = ("events:prepared", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        decisions = {(event.node, event.gid): event for event in events_of(recording, HeuristicDecision)}
        reports = {(event.node, event.gid): event for event in events_of(recording, HeuristicMixed)}
        wrong = {key: event for key, event in decisions.items() if event.decision != _outcome(recording, event.gid)}
        counts = {"heuristic": len(decisions), "mixed": len(wrong), "told": len(reports)}

        for key, report in reports.items():
            if key not in wrong:
                text = f"reported damage to {report.gid}"
                why = f"{report.node} {text}, but its decision was right."
                return after_disk_loss(recording, violated(why, event_evidence(report, text), **counts))

        for key, event in wrong.items():
            if key not in reports and event.time <= settled_by_ns(recording):
                text = f"decided {event.decision} on {event.gid}"
                why = f"{event.node} {text}. This was wrong, and it never reported that."
                evidence = event_evidence(event, text)
                finding = overdue(why, evidence, since_ns=event.time, waits_for=recording.info.nodes, **counts)
                return after_disk_loss(recording, finding)
        why = "Nodes reported every wrong heuristic decision." if decisions else "No node decided heuristically."
        return passed(why, **counts)


def _mixed_outcome(transaction: Transaction) -> CheckResult | None:
    """Find a commit beside an abort or a final vote of no. An earlier no may be followed by a yes to a retry."""
    commits = transaction.all(Committed)
    last_steps = [branch.last for branch in transaction.branches.values() if not branch.all(Committed)]
    final_no_votes = [event for event in last_steps if isinstance(event, VotedNo)]
    objections = [*transaction.all(Aborted), *final_no_votes]
    if not commits or not objections:
        return None
    commit = commits[0]
    objection = next((event for event in objections if event.node != commit.node), objections[0])
    why = f"{commit.node} committed {transaction.gid}, but {objection.node} {_verb(objection)} it."
    return violated(why, _step_evidence(commit), _step_evidence(objection))


def _reversed_decision(transaction: Transaction, lost_data: set[str]) -> CheckResult | None:
    """Find a node that changed its decision, unless it is one of those that `lost_data`."""
    first_decisions: dict[str, Decided] = {}
    for later in sorted(transaction.decisions, key=attrgetter("time")):
        first = first_decisions.setdefault(later.node, later)
        if later.decision != first.decision and later.node not in lost_data:
            why = f"{later.node} decided {first.decision} on {transaction.gid}, and then {later.decision}."
            return violated(why, *(event_evidence(event, f"decided {event.decision}") for event in (first, later)))
    return None


def _missing_commit(recording: Recording, committed: list[Transaction]) -> CheckResult | None:
    """Find a participant that has not followed a commit in time. A dead letter only leaves the result unknown."""
    settled_ns = settled_by_ns(recording)
    dead = dead_letters(recording)
    undecided = None
    for transaction in committed:
        missing = sorted(transaction.participants - {commit.node for commit in transaction.all(Committed)})
        if missing and transaction.is_decided_by(settled_ns):
            if transaction.gid not in dead:
                return _partly_committed(recording, transaction, missing)
            why = f"{transaction.gid} is a dead letter, and {', '.join(missing)} may still commit it."
            undecided = untested(f"{why} {REDELIVER}")
    return undecided


def _partly_committed(recording: Recording, transaction: Transaction, missing: list[str]) -> CheckResult:
    first = transaction.all(Committed)[0]
    branches = transaction.branches
    evidence = [_step_evidence(first)]
    evidence += [_step_evidence(branches[node].last) for node in missing if node in branches]
    if silent := [node for node in missing if node not in branches]:
        evidence.append(Evidence(f"{' and '.join(silent)} reported nothing about {transaction.gid}"))
    why = f"{first.node} committed {transaction.gid}, but {' and '.join(missing)} did not."
    return overdue(why, *evidence, since_ns=first.time, waits_for=recording.info.nodes)


def _unexplained_balances(replay: Replay) -> CheckResult:
    actual = replay.audit.balances
    expected = replay.expected
    account = min(account for account in actual | expected if actual.get(account) != expected.get(account))
    related = [commit.event for commit in replay.commits if account in commit.effects]
    return violated(
        f"The commits of {replay.audit.node} do not explain its final balances.",
        audit_evidence(replay.audit),
        Evidence(f"{account} has {actual.get(account)}, and its commits make it {expected.get(account)}"),
        *map(_step_evidence, related[-MAX_EXAMPLES:]),
    )


def _outcome(recording: Recording, gid: str) -> str:
    """Return the coordinator's decision. Without one, the transaction is presumed to abort."""
    transaction = transactions_of(recording).get(gid)
    if transaction and any(event.decision == "commit" for event in transaction.decisions):
        return "commit"
    return "abort"


def _step_evidence(event: TransactionEvent) -> Evidence:
    return event_evidence(event, f"{_verb(event)} {_transaction_text(event.gid)}")


def _verb(event: TransactionEvent) -> str:
    return "voted no on" if isinstance(event, VotedNo) else event.name


def _transaction_text(gid: str) -> str:
    return f"the compensation of {transfer_of(gid)}" if gid.endswith("/back") else gid
