"""The damage that several checks of transfers state, so that they agree on its amount and its words.

A *transfer* has a transaction such as "c1-7", and may have further ones, such as the compensation "c1-7/back".
"""

from collections import Counter
from collections.abc import Collection, Iterable

from chaosctl.analysis.facts.run.node_lifetimes import nodes_with_disk_loss
from chaosctl.analysis.facts.transactions.balances import (
    calls_by_legs,
    final_audits,
    opening_balances,
    replays_of,
    unit_of,
)
from chaosctl.analysis.facts.transactions.transactions import branches_of, transactions_of, transfer_id_of
from chaosctl.analysis.findings.damage import units_of
from chaosctl.analysis.findings.result import CheckResult, ComparedValue, Damage
from chaosctl.recording.calls import calls_of
from chaosctl.recording.event_types.transactions import AcceptedTransfer, Committed, Effects, StepRefused
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.grouping import grouped

MAX_SHOWN_ACCOUNTS = 4


def transfer_noun(recording: Recording) -> str:
    """Return what reports call the transactions of this run."""
    if calls_of(recording, "buy"):
        return "order"
    return "transfer" if calls_of(recording, "transfer") else "transaction"


def about_transfer(recording: Recording, finding: CheckResult, gid: str) -> CheckResult:
    """Return a finding whose incident is the transfer to which this transaction belongs."""
    return finding.about(transfer_noun(recording), transfer_id_of(gid))


def damaged_transfers(recording: Recording, times_ns: Iterable[int], effect: str) -> Damage:
    """Return damage such as "2 transfers partially committed"."""
    return Damage.of_cases(times_ns, transfer_noun(recording), effect)


def damaged_amounts(amounts: Iterable[tuple[str, int]], effect: str) -> list[Damage]:
    """Return the sums of these (account, amount) pairs, one for money and one for goods."""
    sums: Counter[str] = Counter()
    for account, amount in amounts:
        sums[unit_of(account)] += amount
    return [units_of(unit, amount, effect) for unit, amount in sums.items()]


@cached_per_recording
def repeated_commits(recording: Recording) -> dict[str, list[Committed]]:
    """Return, by transfer, the commits of the branch that was committed most often, if that was more than once.

    A node whose disk lost data is left out, because the first commit may have been among that data.
    """
    excused_nodes = nodes_with_disk_loss(recording)
    repeated: dict[str, list[Committed]] = {}
    for branch in branches_of(recording):
        commits = branch.events_of_type(Committed)
        if len(commits) > 1 and branch.node not in excused_nodes:
            transfer = transfer_id_of(commits[0].gid)
            repeated[transfer] = max(repeated.get(transfer, []), commits, key=len)
    return repeated


def repeated_transfers(recording: Recording) -> list[Damage]:
    """Return how many transfers were applied more than once, and how many were compensated more than once."""
    repeated = repeated_commits(recording).values()
    by_verb = grouped(repeated, lambda commits: "compensated" if commits[0].gid.endswith("/back") else "applied")

    damage = []
    for verb, branches in by_verb.items():
        how_often = "twice" if max(map(len, branches)) == 2 else "more than once"
        damage.append(damaged_transfers(recording, (commits[1].time for commits in branches), f"{verb} {how_often}"))
    return damage


def compared_balances(recording: Recording, unit: str, wrong_transfers: Collection[str]) -> list[ComparedValue]:
    """Return the final balances of money or goods, beside those that they would be had these transfers been right.

    The accounts of these transfers get a row each, and the others share one. There are no rows if the nodes have not
    reported enough to tell.
    """
    replays = replays_of(recording)
    intended = _intended_effects(recording, wrong_transfers)
    if intended is None or len(replays) < len(final_audits(recording)):
        return []

    opening = opening_balances(recording)
    expected = Counter(opening)
    expected.update(intended)
    rows, others = [], []
    for replay in replays:
        for commit in replay.commits if replay.included is None else replay.included:
            if transfer_id_of(commit.event.gid) not in wrong_transfers:
                expected.update(commit.effects)
        for account, balance in replay.audit.balances.items():
            if unit_of(account) != unit:
                continue
            row = ComparedValue(f"{account} on {replay.audit.node}", expected[account], balance, opening.get(account))
            if row.is_wrong or account in intended:
                rows.append(row)
            else:
                others.append(row)

    rows.sort(key=lambda row: not row.is_wrong)
    others += rows[MAX_SHOWN_ACCOUNTS:]
    shown = sorted(rows[:MAX_SHOWN_ACCOUNTS], key=lambda row: row.name)
    return [*shown, _sum_of(others)] if len(others) > 1 else shown + others


def _sum_of(rows: list[ComparedValue]) -> ComparedValue:
    return ComparedValue(
        f"{len(rows)} other accounts",
        expected=sum(int(row.expected) for row in rows),
        found=sum(int(row.found) for row in rows),
        start=sum(row.start or 0 for row in rows),
    )


def _intended_effects(recording: Recording, transfers: Collection[str]) -> Effects | None:
    """Return what these transfers should have added to each of their accounts, or None if that is unknown.

    A transfer should take effect once if it was acknowledged or its coordinator decided so, unless a participant then
    rejected it. Any other transfer should change nothing.
    """
    transactions = transactions_of(recording)
    accepted = {event.gid: event.legs for event in events_of(recording, AcceptedTransfer)}
    rejected = {event.gid for event in events_of(recording, StepRefused)}
    calls = calls_by_legs(recording)

    intended: Counter[str] = Counter()
    for gid in transfers:
        if gid not in transactions:
            return None
        legs = accepted.get(gid) or transactions[gid].effects or {}
        # Equal requests cannot be told apart, so we know the response only if they all got the same.
        is_acknowledged = {call.outcome for call in calls[tuple(sorted(legs.items()))]} == {"ok"}
        is_decided = any(event.decision == "commit" for event in transactions[gid].decisions)
        is_taken_back = gid in rejected or f"{gid}/back" in transactions
        if is_taken_back or not (is_acknowledged or is_decided):
            intended.update(dict.fromkeys(legs, 0))
        elif sum(legs.values()):
            return None  # A participant has not reported its part.
        else:
            intended.update(legs)
    return intended
