"""Checks that money and goods neither appear nor disappear, over all nodes and on each one.

The audits of different nodes are not a consistent cut (K. M. Chandy, L. Lamport, "Distributed Snapshots", 1985): a
transfer in progress may be in one audit and not yet in another. So the total must be right only at the end, after such
transfers are subtracted. A single node must fit its own commits in every audit.

An *audit* is a client's read of all balances on one node. The *surplus* of a unit, money or goods, is its final total
minus its opening total. A `gid` is the ID of a transaction.

For example, a0 and a1 open with 100 each, and the final audits find 95 and 100. The surplus is -5. That passes if a
transfer of 5 has only just left a0, is overdue if that transfer is stuck, and is a violation if there is none.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import ClassVar

from chaosctl.checkers.check import (
    MAX_EXAMPLES,
    REDELIVER,
    audit_evidence,
    changes_text,
    client_name,
    count_text,
    event_evidence,
    operation_evidence,
    value_text,
)
from chaosctl.history.balances import (
    Audit,
    Commit,
    Replay,
    balance_reads,
    can_replay,
    commits_by_node,
    final_audits,
    is_on_server,
    opening_balances,
    replays_of,
    unit_of,
    unreported_commits,
)
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.deliveries import dead_letters
from chaosctl.history.event_types.transactions import Aborted, Committed, Effects
from chaosctl.history.recording import Recording
from chaosctl.history.transactions import last_activity_ns, settled_by_ns, transactions_of, transfer_of
from chaosctl.verdict.advice import no_final_answer, not_applicable, too_few, unsettled
from chaosctl.verdict.result import CheckResult, Rank, most_severe, overdue, passed, untested, violated

MAX_CONCURRENT_COMMITS = 10
"""An audit with more concurrent commits is skipped, because every subset of them must be tried."""


class Conservation:
    """No money or goods appear or disappear: the final totals equal the first ones.

    In a history without audits, such as one of Jepsen's bank test, all reads of all accounts must have the same total.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:audit|read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        if not calls_of(recording, "audit"):
            return _judge_reads(recording)
        opening = opening_balances(recording)
        if not opening:
            return not_applicable(recording, "The options do not contain the opening balances.")
        audits = final_audits(recording)
        if len(audits) > 1 and all(audit.balances.keys() == opening.keys() for audit in audits):
            return _judge_replicas(audits, sum(opening.values()))
        return _judge_shards(recording, audits, opening)


class LocalConservation:
    """Every audit of a node fits its committed transactions, without half of one.

    An audit includes every transaction that was committed before the client requested the audit, and none that was
    committed after the answer.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:audit", "events:committed")

    def judge(self, recording: Recording) -> CheckResult:
        if not opening_balances(recording):
            return not_applicable(recording, "The options do not contain the opening balances.")
        compared = 0
        for cut in _all_cuts(recording):
            if len(cut.concurrent) <= MAX_CONCURRENT_COMMITS:
                compared += 1
                if not cut.is_explained():
                    return cut.violation()
        if not compared:
            return too_few(recording, "No audit could be compared: the commits before it are not fully known.")
        return passed("Every audit fits the transactions that its node had committed.", audits=compared)


def _judge_reads(recording: Recording) -> CheckResult:
    """Every read of all accounts must have the declared total, or else the total of the first read."""
    reads = balance_reads(recording)
    info = recording.info
    if len(reads) < len(answered(recording, "read")):
        return not_applicable(recording, "Some reads did not return all balances as whole numbers.")
    if info.initial is not None or info.initial_by_key:
        expected = sum(info.initial_value(account) or 0 for account in reads[0].result)
    elif len(reads) > 1:
        expected = sum(reads[0].result.values())
    else:
        return too_few(
            recording, "Nothing was compared: the opening balances are unknown, and there was only one read."
        )
    for read in reads:
        if (total := sum(read.result.values())) != expected:
            evidence = operation_evidence(read.last, f"{client_name(read.invoked)} read {value_text(read.result)}")
            return violated(f"The balances added up to {expected}, but a later read found {total}.", evidence)
    return passed(f"{count_text(len(reads), 'read')} compared: the balances always added up to {expected}.")


def _judge_replicas(audits: list[Audit], expected: int) -> CheckResult:
    """Every node holds all accounts, so each audit must have the full total."""
    for audit in audits:
        if (total := sum(audit.balances.values())) != expected:
            why = f"The accounts of {audit.node} add up to {total} instead of {expected}."
            return violated(why, audit_evidence(audit))
    return passed("On every node, the accounts add up to the opening total.", total=expected)


def _judge_shards(recording: Recording, audits: list[Audit], opening: dict[str, int]) -> CheckResult:
    """Every account is on one node, so the audits together must have the full total."""
    holders = Counter(account for audit in audits for account in audit.balances)
    if len(holders) < len(opening):
        return no_final_answer(recording, f"The final audits found only {len(holders)} of {len(opening)} accounts.")
    if shared := sorted(account for account, count in holders.items() if count > 1):
        why = f"Several nodes claim to hold the same account: {', '.join(shared[:MAX_EXAMPLES])}."
        return not_applicable(recording, why)

    surplus: Counter[str] = Counter()
    for audit in audits:
        for account, balance in audit.balances.items():
            surplus[unit_of(account)] += balance - opening.get(account, 0)
    findings = (_judge_surplus(recording, audits, unit, amount) for unit, amount in surplus.items() if amount)
    total = sum(sum(audit.balances.values()) for audit in audits)
    return most_severe(findings) or passed("The final balances add up to the opening total.", total=total)


def _judge_surplus(recording: Recording, audits: list[Audit], unit: str, surplus: int) -> CheckResult:
    """Decide whether transfers in progress, stuck transfers or nothing explain a surplus, which may be negative."""
    settled_ns = settled_by_ns(recording)
    replays = replays_of(recording)
    begun: set[str] = set()  # Committed on at least one node.
    recent: set[str] = set()  # Begun, and too young to be due on all nodes.
    for gid, transaction in transactions_of(recording).items():
        if transaction.all(Committed):
            begun.add(gid)
            if not transaction.is_decided_by(settled_ns) and not transaction.all(Aborted):
                recent.add(gid)

    explained_audits = sum(replay.included is not None for replay in replays)
    if recent and explained_audits < len(audits):
        why = f"The final audits do not add up, but {len(recent)} transfers were still in progress."
        return unsettled(recording, why)

    changes = _audited_changes(replays, unit)
    if surplus == sum(changes[gid] for gid in recent):
        return passed("The final audits add up, including transfers in progress.", on_their_way=surplus)
    for audit in audits:
        if in_doubt := unreported_commits(recording, audit.node):
            why = f"The final audits do not add up, but {audit.node} was still in doubt about {in_doubt[0].event.gid}."
            return unsettled(recording, why)

    stuck = [gid for gid, change in changes.items() if change and gid in begun and gid not in recent]
    return _wrong_total(recording, audits, unit, surplus, changes, stuck)


def _wrong_total(
    recording: Recording, audits: list[Audit], unit: str, surplus: int, changes: Counter[str], stuck: list[str]
) -> CheckResult:
    """Report a surplus. It is only overdue if it would vanish once the `stuck` transfers complete."""
    direction = "more" if surplus > 0 else "less"
    why = f"The final audits found {abs(surplus)} units of {unit} {direction} than at the start."
    evidence = [audit_evidence(audit) for audit in audits]
    for gid in stuck[:MAX_EXAMPLES]:
        commit = transactions_of(recording)[gid].all(Committed)[0]
        evidence.append(event_evidence(commit, f"committed {gid}, which changed the total by {changes[gid]:+}"))

    if not stuck or surplus != changes.total():  # Even if all transfers completed, the total would be wrong.
        return violated(why, *evidence)
    dead = {transfer_of(gid) for gid in dead_letters(recording)}
    if dead.issuperset(stuck):
        return untested(f"{why} But dead letters are pending: {', '.join(sorted(dead)[:MAX_EXAMPLES])}. {REDELIVER}")
    idle_since_ns = last_activity_ns(recording)
    since_ns = min(idle_since_ns[gid] for gid in stuck if gid not in dead)
    return overdue(why, *evidence, since_ns=since_ns, waits_for=recording.info.nodes)


def _audited_changes(replays: list[Replay], unit: str) -> Counter[str]:
    """Return how much each transfer added to the audited total. That is 0 for a complete or compensated one."""
    changes: Counter[str] = Counter()
    for replay in replays:
        for commit in replay.included or ():
            change = sum(amount for account, amount in commit.effects.items() if unit_of(account) == unit)
            changes[transfer_of(commit.event.gid)] += change
    return changes


_Changes = frozenset[tuple[str, int]]
"""Effects in a hashable form, without zeros."""


@dataclass(frozen=True)
class _Cut:
    """An audit's position among the commits of its node."""

    audit: Call
    earlier: list[Commit]
    """The last few commits before the audit, for the evidence."""
    concurrent: list[Commit]
    difference: _Changes
    """The audited balances minus the balances after all commits before the audit."""

    def is_explained(self) -> bool:
        """Return whether some subset of the concurrent commits adds up to the difference."""
        sums: set[_Changes] = {frozenset()}
        for commit in self.concurrent:
            sums |= {_add(dict(subtotal), commit.effects) for subtotal in sums}
        return self.difference in sums

    def violation(self) -> CheckResult:
        node = self.audit.last.node
        changes = changes_text(sorted(self.difference))
        accounts = {account for account, _ in self.difference}
        related = [
            event_evidence(commit.event, f"committed {commit.event.gid}: {changes_text(commit.effects.items())}")
            for commit in self.earlier + self.concurrent
            if accounts & commit.effects.keys()
        ]
        why = f"An audit of {node} found {changes}, but the commits of {node} do not explain this."
        return violated(why, operation_evidence(self.audit.last, f"an audit of {node} found {changes}"), *related)


def _all_cuts(recording: Recording) -> Iterator[_Cut]:
    """Yield a cut for each successful audit of a node whose commits are all known."""
    audits_by_node: defaultdict[str, list[Call]] = defaultdict(list)
    for call in calls_of(recording, "audit"):
        if call.result is not None:
            audits_by_node[call.last.node].append(call)
    for node, audits in audits_by_node.items():
        if can_replay(recording, node):
            yield from _cuts(recording, node, audits)


def _cuts(recording: Recording, node: str, audits: list[Call]) -> Iterator[_Cut]:
    """Place a node's audits, given in order of invocation, among its commits.

    A database server shows a commit before the node reports it. There, every later commit counts as concurrent.
    """
    opening = opening_balances(recording)
    on_server = is_on_server(recording)
    commits = sorted(commits_by_node(recording).get(node, []), key=lambda commit: commit.event.time)
    unreported = unreported_commits(recording, node)
    changes: Counter[str] = Counter()
    applied = 0
    for audit in audits:
        while applied < len(commits) and commits[applied].event.time < audit.invoked.time:
            changes.update(commits[applied].effects)
            applied += 1

        first_later = bisect_right(commits, audit.last.time, key=lambda commit: commit.event.time)
        concurrent = commits[applied:] if on_server else commits[applied:first_later]
        earlier = commits[max(0, applied - MAX_EXAMPLES) : applied]

        accounts = (*audit.result, *changes)
        minus_expected = {account: -opening.get(account, 0) - changes[account] for account in accounts}
        difference = _add(audit.result, minus_expected)
        yield _Cut(audit, earlier, concurrent + unreported, difference)


def _add(left: Effects, right: Effects) -> _Changes:
    sums = {account: left.get(account, 0) + right.get(account, 0) for account in left.keys() | right.keys()}
    return frozenset((account, change) for account, change in sums.items() if change)
