"""Money: none is made or lost, no account goes below zero, and clients were told the truth about their transfers.

Final audits tell what every account holds. A transfer that was still on its way while they were taken may be in one
audit and not yet in another: how far each node had come is read from its own commits.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, ClassVar

from chaosctl.checkers.check import (
    REDELIVER,
    audited,
    count_text,
    event_evidence,
    legs_text,
    operation_evidence,
    value_text,
)
from chaosctl.checkers.objects import who
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.downtimes import forgetful_nodes
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.history.transactions import (
    Audit,
    Commit,
    Legs,
    Transaction,
    by_name,
    calls_by_legs,
    commits_by_node,
    dead_letters,
    final_audits,
    is_goods,
    is_on_server,
    matches_of,
    opened_with,
    settled_by_ns,
    transactions_of,
    transfer_of,
    untold_commits,
    worked_on_after,
)
from chaosctl.verdict.advice import no_answer, not_applicable, too_few, unsettled
from chaosctl.verdict.result import CheckResult, Evidence, Rank, most_severe, overdue, passed, untested, violated

TRANSFER = ("from", "to", "amount")
"""What the value of a transfer says."""

MOST_SHOWN = 3
"""Of like transfers so many are shown."""


class Conservation:
    """No money or goods appear or disappear: the final totals equal the first ones.

    In a history without audits, such as one of Jepsen's bank test, all reads of all accounts must have the same total.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:audit|read", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        if not calls_of(recording, "audit"):
            return _compare_totals(recording)
        opened = opened_with(recording)
        if not opened:
            return not_applicable(recording, "The options do not contain the opening balances.")
        audits = final_audits(recording)
        if len(audits) > 1 and all(audit.balances.keys() == opened.keys() for audit in audits):
            return _judge_replicas(audits, sum(opened.values()))
        return _judge_parts(recording, audits, opened)


class NoOverdraft:
    """No account balance is ever below zero."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ()

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        audits = [call for call in calls_of(recording, "audit") if call.result is not None] or _reads_of_all(recording)
        for call in audits:
            for account, balance in call.result.items():
                if balance < 0:
                    text = f"an audit of {call.last.node or who(call)} found {balance} on {account}"
                    return violated(
                        f"{account} was overdrawn: its balance was {balance}.", operation_evidence(call.last, text)
                    )
        commits = commits_by_node(recording)
        if (overdraft := _overdraft(recording)) is not None:
            return overdraft
        if not audits and not commits:
            return too_few(recording, "No audit succeeded, and no node committed a transaction.")
        return passed(
            "No account balance fell below zero.", audits=len(audits), commits=sum(map(len, commits.values()))
        )


class AckTruth:
    """An acknowledged transfer or order takes effect, and a refused one never does.

    Your own nodes report no commits: there the final balances must fit the answers that clients received.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, by counting for each transfer or order of like accounts and amounts.

        One without an answer may have taken effect or not. So may one that was decided just before the end.
        """
        if not events_of(recording, "prepared"):
            return _compare_balances(recording)
        calls = calls_by_legs(recording)
        done: dict[Legs, list[Transaction]] = defaultdict(list)
        for transaction in transactions_of(recording).values():
            moved = _legs(transaction)
            if moved is not None:
                done[moved].append(transaction)
            elif transaction.all("committed"):
                return not_applicable(recording, f"{transaction.gid} was committed, but no node reported its effects.")
        moves = (*calls, *(other for other in done if other not in calls))
        if finding := most_severe(_compare(recording, moved, calls[moved], done[moved]) for moved in moves):
            return finding
        told_ok = sum(1 for like in calls.values() for call in like if call.outcome == "ok")
        if not told_ok:
            return too_few(recording, "No client received the outcome of a transaction.")
        return passed(
            "Every acknowledged request took effect, and no refused one did.",
            ok=told_ok,
            transfers=sum(map(len, calls.values())),
        )


def _reads_of_all(recording: Recording) -> list[Call]:
    """Return the reads that answered the balance of every account."""
    reads = [call for call in calls_of(recording, "read") if isinstance(call.result, dict) and call.result]
    return [call for call in reads if all(type(balance) is int for balance in call.result.values())]


def _compare_totals(recording: Recording) -> CheckResult:
    """Compare what reads of all accounts add up to, with one another and with what there was at first."""
    reads, declared = _reads_of_all(recording), recording.declared
    if len(reads) < sum(call.outcome == "ok" for call in calls_of(recording, "read")):
        return not_applicable(recording, "Some reads did not return all balances as whole numbers.")
    is_told = declared.initial is not None or declared.initial_by_key
    if not is_told and len(reads) < 2:
        return too_few(
            recording, "Nothing was compared: the opening balances are unknown, and there was only one read."
        )
    balances = {account: declared.held_at_first(account) for account in reads[0].result} if is_told else reads[0].result
    first = sum(balance or 0 for balance in balances.values())
    for read in reads:
        if (total := sum(read.result.values())) != first:
            evidence = operation_evidence(read.last, f"{who(read)} read {value_text(read.result)}")
            return violated(f"The balances added up to {first}, but a later read found {total}.", evidence)
    return passed(f"{count_text(len(reads), 'read')} compared: the balances always added up to {first}.")


def _judge_parts(recording: Recording, audits: list[Audit], opened: dict[str, int]) -> CheckResult:
    """Return the verdict on nodes that hold some of the accounts each."""
    held = Counter(account for audit in audits for account in audit.balances)
    if len(held) < len(opened):
        return no_answer(recording, f"The final audits found only {len(held)} of {len(opened)} accounts.")
    if twice := sorted(account for account, count in held.items() if count > 1):
        return not_applicable(
            recording, f"Several nodes claim to hold the same account: {', '.join(twice[:MOST_SHOWN])}."
        )
    difference: Counter[bool] = Counter()
    for audit in audits:
        for account, balance in audit.balances.items():
            difference[is_goods(account)] += balance - opened.get(account, 0)
    wrong = [_account_for(recording, audits, goods, by) for goods, by in difference.items() if by]
    if finding := most_severe(wrong):
        return finding
    total = sum(sum(audit.balances.values()) for audit in audits)
    return passed("The final balances add up to the opening total.", total=total)


def _judge_replicas(audits: list[Audit], opened: int) -> CheckResult:
    """Return the verdict on nodes that hold all accounts each."""
    for audit in audits:
        if (total := sum(audit.balances.values())) != opened:
            return violated(f"The accounts of {audit.node} add up to {total} instead of {opened}.", audited(audit))
    return passed("On every node, the accounts add up to the opening total.", total=opened)


def _account_for(recording: Recording, audits: list[Audit], goods: bool, difference: int) -> CheckResult:  # noqa: FBT001
    """Return what a difference amounts to, less what was still on its way while the audits were taken."""
    settled_ns = settled_by_ns(recording)
    transactions = {gid: one for gid, one in transactions_of(recording).items() if one.all("committed")}
    young = {gid for gid, one in transactions.items() if not one.is_decided_by(settled_ns) and not one.all("aborted")}
    matches = matches_of(recording)
    included = [commit for match in matches for commit in match.included or []]
    if young and (len(matches) < len(audits) or any(match.included is None for match in matches)):
        return unsettled(
            recording, f"The final audits do not add up, but {len(young)} transfers were still in progress."
        )
    sums: Counter[str] = Counter()
    for event, effects in included:
        transfer = transfer_of(str(event.fields["gid"]))  # A compensation counts with what it undoes.
        sums[transfer] += sum(change for account, change in (effects or {}).items() if is_goods(account) == goods)
    on_their_way = sum(change for gid, change in sums.items() if gid in young)
    if difference == on_their_way:
        return passed("The final audits add up, including transfers in progress.", on_their_way=on_their_way)
    half = [transactions[gid] for gid, change in sums.items() if change and gid in transactions.keys() - young]
    for audit in audits:
        if untold := untold_commits(recording, audit.node):
            gid = untold[0][0].fields["gid"]
            why = f"The final audits do not add up, but {audit.node} was still in doubt about {gid}."
            return unsettled(recording, why)
    evidence = [_half_done(transaction, sums[transaction.gid]) for transaction in half[:MOST_SHOWN]]
    what = "units of goods" if goods else "units of money"
    why = f"The final audits found {abs(difference)} {what} {'more' if difference > 0 else 'less'} than at the start."
    evidence = [*map(audited, audits), *evidence]
    if not half or difference != sum(sums.values()):  # No open transfer explains the difference.
        return violated(why, *evidence)
    dead = {transfer_of(gid) for gid in dead_letters(recording)}
    if not (pending := [one for one in half if transfer_of(one.gid) not in dead]):
        return untested(f"{why} But dead letters are pending: {', '.join(sorted(dead)[:MOST_SHOWN])}. {REDELIVER}")
    steps = worked_on_after(recording, 0)
    since_ns = min(steps.get(transfer_of(one.gid), one.all("committed")[-1]).time for one in pending)
    return overdue(why, *evidence, since_ns=since_ns, waits_for=recording.declared.nodes)


def _half_done(transaction: Transaction, change: int) -> Evidence:
    commit = transaction.all("committed")[0]
    return event_evidence(commit, f"committed {transaction.gid}, which changed the total by {change:+}")


def _overdraft(recording: Recording) -> CheckResult | None:
    """Follow every account through its node's commits, where the disk forgot nothing and all effects are known."""
    opened = opened_with(recording)
    if not opened:
        return None
    for node, commits in commits_by_node(recording).items():
        if node in forgetful_nodes(recording) or any(effects is None for _event, effects in commits):
            continue
        balances: dict[str, int] = {}
        for event, effects in commits:
            for account, change in (effects or {}).items():
                balances[account] = balances.get(account, opened.get(account, 0)) + change
                if balances[account] < 0:
                    text = f"committed {event.fields['gid']}, which left {balances[account]} on {account}"
                    return violated(
                        f"{account} was overdrawn: its balance was {balances[account]}.", event_evidence(event, text)
                    )
    return None


def _compare_balances(recording: Recording) -> CheckResult:
    """Compare each final balance with the least and the most that it can be after the answers that clients received."""
    transfers, opened = calls_of(recording, "transfer"), opened_with(recording)
    audits = final_audits(recording) or _last_read(recording)
    last_ns = max((audit.call.invoked.time for audit in audits), default=0)
    if not opened or not any(call.outcome != "info" and call.last.time < last_ns for call in transfers):
        return too_few(
            recording, "Nothing was compared. This needs answered transfers, and balances before and after them."
        )
    done = [call for call in transfers if call.outcome != "fail"]
    if not all(_is_transfer(call.invoked.value) for call in done):
        return not_applicable(recording, "The values of some transfers are not of the form {from, to, amount}.")
    acknowledged = [call for call in done if call.outcome == "ok"]
    for audit in audits:
        least, most = Counter(opened), Counter(opened)
        for call in done:
            source, dest, amount = _moved(call)
            least[source] -= amount
            most[dest] += amount
            if call.outcome == "ok" and call.last.time < audit.call.invoked.time:  # Any other may be done or not.
                most[source] -= amount
                least[dest] += amount
        for account, balance in audit.balances.items():
            if account in opened and not least[account] <= balance <= most[account]:
                bound = f"at least {least[account]}" if balance < least[account] else f"at most {most[account]}"
                own = [call for call in acknowledged if account in _moved(call)]
                return violated(
                    f"At the end, {account} holds {balance}. After the acknowledged transfers, it must hold {bound}.",
                    audited(audit),
                    *(
                        operation_evidence(call.last, f"acknowledged: {value_text(call.invoked.value)}")
                        for call in own[-MOST_SHOWN:]
                    ),
                )
    return passed("The final balances fit the answers that clients received.", ok=len(acknowledged))


def _last_read(recording: Recording) -> list[Audit]:
    """Return the last read of all balances: what it does not show of acknowledged transfers, no later one showed."""
    return [Audit(read.last.node, read, by_name(read.result)) for read in _reads_of_all(recording)[-1:]]


def _moved(transfer: Call) -> tuple[str, str, int]:
    """Return from which account a transfer moves how much, and to which."""
    source, dest, amount = (transfer.invoked.value[name] for name in TRANSFER)
    return str(source), str(dest), amount


def _is_transfer(value: Any) -> bool:
    return isinstance(value, dict) and value.keys() >= set(TRANSFER) and type(value["amount"]) is int


def _legs(transaction: Transaction) -> Legs | None:
    """Return what a transaction adds where; None for one that is not known whole: it makes or loses something."""
    changes = {account: change for account, change in (transaction.effects or {}).items() if change}
    balance: Counter[bool] = Counter()
    for account, change in changes.items():
        balance[is_goods(account)] += change
    return None if not changes or any(balance.values()) else tuple(sorted(changes.items()))


def _compare(
    recording: Recording, moved: Legs, calls: list[Call], transactions: list[Transaction]
) -> CheckResult | None:
    """Return a judgement where what clients were told of like transfers and what was done can't both be true."""
    by_outcome: dict[str, list[Call]] = defaultdict(list)
    for call in calls:
        by_outcome[call.outcome].append(call)
    whole = [one for one in transactions if one.is_committed]
    begun = [one for one in transactions if one.all("committed")]
    coming = [one for one in transactions if one.is_under_way(settled_by_ns(recording))]
    what = legs_text(moved)
    acked, refused = by_outcome["ok"], by_outcome["fail"]
    if len(acked) > len(whole) + len(coming):
        missing = [one for one in transactions if not one.is_committed]
        why = f"{len(acked)} transfers of {what} were acknowledged, but only {len(whole)} took effect."
        evidence = [*_calls(acked, what), *_commits(missing)]
        if len(acked) > len(whole) + sum(not one.all("aborted") for one in missing):  # Too few can still commit.
            return violated(why, *evidence)
        since_ns = min(
            max((branch.last.time for branch in one.branches.values()), default=0)
            for one in missing
            if not one.all("aborted")
        )
        return overdue(why, *evidence, since_ns=since_ns, waits_for=recording.declared.nodes)
    if begun and not calls:
        return violated(f"Nodes moved {what}, but no client requested this.", *_commits(begun))
    if len(begun) > len(acked) + len(by_outcome["info"]):
        why = f"{len(begun)} transfers of {what} took effect, but of {len(calls)} requests {len(refused)} were refused."
        return violated(why, *_calls(refused or acked, what), *_commits(begun))
    return None


def _calls(calls: list[Call], what: str) -> list[Evidence]:
    words = {"ok": "received an acknowledgement", "fail": "was refused"}
    return [
        operation_evidence(
            call.last,
            f"{call.last.client or f'process {call.last.process}'} asked to move {what} and {words[call.outcome]}",
        )
        for call in calls[:MOST_SHOWN]
    ]


def _commits(transactions: list[Transaction]) -> list[Evidence]:
    lasts = [branch.last for one in transactions[:MOST_SHOWN] for branch in one.branches.values()]
    return [
        event_evidence(event, f"{event.event.replace('_', ' ')} {event.fields['gid']}, its last event about it,")
        for event in lasts
    ]


# Money in the middle of it all: an audit, whenever it is taken, finds its node between two of its commits.
#
# K. M. Chandy, L. Lamport, "Distributed Snapshots" (1985): a cut. Of one node a cut is a set of its commits, and what
# it holds then is what it held at first and what those changed. Over several nodes nothing must add up until all is
# over, for money may be on its way (`conservation`); each of them alone must at every time.


MOST = 10
"""Of so many commits that an audit may have seen or not every choice is tried."""


Changes = frozenset[tuple[str, int]]
"""What is added to which account."""


@dataclass(frozen=True)
class Cut:
    """An audit: what it found beyond what its node's commits had made of the accounts before it was asked for."""

    audit: Call
    found: Changes
    before: list[Commit]
    meanwhile: list[Commit]

    def is_explained(self) -> bool:
        """Return whether some choice of the commits that came while it was taken makes what it found."""
        sums: set[Changes] = {frozenset()}
        for _event, effects in self.meanwhile:
            sums |= {_total(dict(before), effects or {}) for before in sums}
        return self.found in sums

    def judgement(self) -> CheckResult:
        """Return the conviction of an audit that nothing explains."""
        node, changes = self.audit.last.node, ", ".join(f"{account} {by:+}" for account, by in sorted(self.found))
        why = f"An audit of {node} found {changes or 'no change'}, but the commits of {node} do not explain this."
        accounts = {account for account, _ in self.found}
        commits = [*self.before[-MOST_SHOWN:], *self.meanwhile]
        about = [commit for commit in commits if not accounts or accounts & (commit[1] or {}).keys()]
        return violated(
            why, operation_evidence(self.audit.last, f"an audit of {node} found {changes}"), *map(_committed, about)
        )


class LocalConservation:
    """Every audit of a node fits its committed transactions, without half of one.

    An audit includes every transaction that was committed before the client requested the audit, and none that was
    committed after the answer.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:audit", "events:committed")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; left out are nodes whose disk forgot, or that did not tell all."""
        if not opened_with(recording):
            return not_applicable(recording, "The options do not contain the opening balances.")
        judged = 0
        for cut in _cuts(recording):
            if len(cut.meanwhile) <= MOST:
                judged += 1
                if not cut.is_explained():
                    return cut.judgement()
        if not judged:
            return too_few(recording, "No audit could be compared: the commits before it are not fully known.")
        return passed("Every audit fits the transactions that its node had committed.", audits=judged)


def _cuts(recording: Recording) -> Iterator[Cut]:
    """Yield every audit that was answered, by nodes whose commits are all known."""
    audits: defaultdict[str, list[Call]] = defaultdict(list)
    for call in calls_of(recording, "audit"):
        if call.result is not None:
            audits[call.last.node].append(call)
    commits, forgetful = commits_by_node(recording), forgetful_nodes(recording)
    for node, mine in audits.items():
        known = commits.get(node, [])
        if node not in forgetful and all(effects is not None for _event, effects in known):
            yield from _cuts_of(recording, mine, sorted(known, key=lambda commit: commit[0].time))


def _cuts_of(recording: Recording, audits: list[Call], commits: list[Commit]) -> Iterator[Cut]:
    """Yield the audits of one node, in order of asking.

    The embedded database tells of a commit in the step in which it shows; a server shows it before its node has heard
    of it, so that what it told later may have been seen.
    """
    opened, made, count = opened_with(recording), Counter[str](), 0
    on_server, untold = is_on_server(recording), untold_commits(recording, audits[0].last.node)
    for audit in audits:
        while count < len(commits) and commits[count][0].time < audit.invoked.time:
            made.update(commits[count][1] or {})
            count += 1
        meanwhile = [commit for commit in commits[count:] if on_server or commit[0].time <= audit.last.time] + untold
        expected = {account: opened.get(account, 0) for account in audit.result} | {
            account: opened.get(account, 0) + change for account, change in made.items()
        }
        found = _total(audit.result, {account: -balance for account, balance in expected.items()})
        yield Cut(audit, found, commits[:count], meanwhile)


def _total(one: dict[str, int], other: dict[str, int]) -> Changes:
    """Return the sum of changes, without those of nothing."""
    sums = {account: one.get(account, 0) + other.get(account, 0) for account in one.keys() | other.keys()}
    return frozenset((account, change) for account, change in sums.items() if change)


def _committed(commit: Commit) -> Evidence:
    event, effects = commit
    changes = ", ".join(f"{account} {change:+}" for account, change in (effects or {}).items())
    return event_evidence(event, f"committed {event.fields['gid']}: {changes}")
