"""The accounts of a bank or a shop: opening balances, the changes that clients requested and nodes committed, audits.

An *audit* is a client's read of all balances on one node. A *final* audit comes at the end of the run, after the
workload has stopped. Goods are kept in accounts too: a sale moves one unit from `stock/ITEM` to `sold/ITEM`.

The checks of transactions compare requests, commits and audits. Their main tool is the `AuditReplay`: a node's opening
balances plus its commits must equal its final audit. If a0 opens with 100 and its node commits -30 and +5, the final
audit must show 75.

A `gid` is the global ID of a transaction, and a *branch* is one node's part of it (see `transactions.py`).
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable
from itertools import accumulate
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.analysis.facts.run.node_lifetimes import nodes_with_disk_loss
from chaosctl.analysis.facts.transactions.transactions import branches_of, transactions_of, transfer_id_of
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.event_types.transactions import Committed, Effects, TransactionEvent
from chaosctl.recording.events import events_of, group_by_node
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.grouping import grouped

Legs = tuple[tuple[str, int], ...]
"""The (account, change) pairs of a transfer or an order, sorted by account.

A transfer of 5 from a0 to a1 has the legs (("a0", -5), ("a1", 5)).
"""


class RequestedTransfer(NamedTuple):
    """What a client's transfer asks for."""

    call: Call
    source: str
    target: str
    amount: int


class Commit(NamedTuple):
    """A change of one node's balances."""

    event: TransactionEvent
    effects: Effects
    """The amount that it added to each account."""
    is_known: bool = True
    """Whether the node reported the effects of this commit. If it did not, `effects` is empty."""


class Audit(msgspec.Struct, frozen=True):
    """A successful audit."""

    node: str
    call: Call
    balances: dict[str, int]


class AuditReplay(msgspec.Struct, frozen=True):
    """A final audit, compared with a replay of its node's commits."""

    audit: Audit
    commits: list[Commit]
    included: list[Commit] | None
    """The commits that explain the audit: all that preceded it, and as few of the later ones as possible.

    It is None if no such prefix of `commits` gives the audited balances.
    """
    expected: dict[str, int]
    """The balances after the commits that preceded the audit."""
    is_certain: bool
    """Whether all commits preceded the audit, so that it must equal `expected`."""

    @property
    def earlier_commits(self) -> list[Commit]:
        """The commits that preceded the audit."""
        return [commit for commit in self.commits if commit.event.time < self.audit.call.invoked.time]

    @property
    def fits_audit(self) -> bool:
        """Whether some prefix of the commits gives the audited balances."""
        return self.included is not None


class RunningTotal:
    """Prefix sums of amounts, each given as (time, amount). A time may also be an index of the history."""

    def __init__(self, amounts: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(amounts)
        self._times = [time for time, _ in ordered]
        self._totals = list(accumulate((amount for _, amount in ordered), initial=0))

    def before(self, time: int) -> int:
        """Return the sum of the amounts before this time."""
        return self._totals[bisect_left(self._times, time)]


# The balances that clients read.


@cached_per_recording
def opening_balances(recording: Recording) -> dict[str, int]:
    """Return the balances at the start, as they are stated or else from early reads; empty if they are unknown."""
    info = recording.info
    stated = info.facts.opening_balances or with_text_keys(info.initial_by_key)
    return stated or _balances_read_before_transfers(recording)


def final_audits(recording: Recording) -> list[Audit]:
    """Return each node's last successful final audit."""
    audits: dict[str, Audit] = {}
    for call in calls_of(recording, "audit"):
        if call.invoked.final and call.result is not None:
            audits[call.last.node] = Audit(call.last.node, call, dict(call.result))
    return list(audits.values())


def balance_reads(recording: Recording) -> list[Call]:
    """Return the reads that gave a map of whole-number balances, as in Jepsen's bank test."""
    reads = [call for call in calls_of(recording, "read") if isinstance(call.result, dict) and call.result]
    return [call for call in reads if all(type(balance) is int for balance in call.result.values())]


# The commits of the nodes.


@cached_per_recording
def commits_by_node(recording: Recording) -> dict[str, list[Commit]]:
    """Return each node's commits in order. A transaction that it committed twice changed its balances twice."""
    transactions = transactions_of(recording)
    commits: dict[str, list[Commit]] = {}
    for node, events in group_by_node(events_of(recording, Committed)).items():
        commits[node] = []
        for event in events:
            effects = transactions[event.gid].branches[node].effects_of(event)
            commits[node].append(Commit(event, effects or {}, is_known=effects is not None))
    return commits


def can_replay(recording: Recording, node: str) -> bool:
    """Return whether a node's balances follow from its commits: all effects are known, and its disk lost nothing."""
    commits = commits_by_node(recording).get(node, [])
    return node not in nodes_with_disk_loss(recording) and all(commit.is_known for commit in commits)


@cached_per_recording
def replays_of(recording: Recording) -> list[AuditReplay]:
    """Replay the commits before each final audit, for the nodes that meet `can_replay`."""
    if not opening_balances(recording) or not commits_by_node(recording):
        return []
    return [replay for replay in all_replays_of(recording) if can_replay(recording, replay.audit.node)]


@cached_per_recording
def all_replays_of(recording: Recording) -> list[AuditReplay]:
    """Replay the commits before every final audit, as if no commit had been erased without being repeated."""
    return [_replay(recording, audit) for audit in final_audits(recording)]


def nodes_missing_a_commit(recording: Recording) -> set[str]:
    """Return the nodes whose disk has lost a commit that they never repeated.

    No event says which commits a disk has lost. But a node that has repeated them all has an audit that fits them.
    """
    if not opening_balances(recording):
        return set()
    nodes = set()
    for replay in all_replays_of(recording):
        knows_commits = all(commit.is_known for commit in replay.commits)
        if knows_commits and not replay.fits_audit and not unreported_commits(recording, replay.audit.node):
            nodes.add(replay.audit.node)
    return nodes & nodes_with_disk_loss(recording)


def uses_database_server(recording: Recording) -> bool:
    """Return whether the accounts are in a database server. There, a commit is visible before its node reports it."""
    return recording.info.setup.has_database_servers


def unreported_commits(recording: Recording, node: str) -> list[Commit]:
    """Return the commits that a node's database server may have made without an event from the node.

    These are the node's branches in doubt: it reported that it had prepared them, but never reported an outcome.
    """
    if not uses_database_server(recording):
        return []
    in_doubt = (branch for branch in branches_of(recording) if branch.node == node and branch.is_in_doubt)
    return [Commit(branch.last_event, branch.effects or {}) for branch in in_doubt]


# The changes that clients requested.


def transfer_calls(recording: Recording) -> list[Call]:
    """Return the clients' transfers and orders."""
    return calls_of(recording, "transfer") + calls_of(recording, "buy")


def calls_by_legs(recording: Recording) -> defaultdict[Legs, list[Call]]:
    """Group transfers and orders by their legs. The history has no `gid`, so equal requests cannot be told apart."""
    return grouped(transfer_calls(recording), legs_of)


def transfer_of(call: Call) -> RequestedTransfer:
    """Decode a transfer. Raises ValueError if its argument has another form. Jepsen numbers its accounts."""
    match call.invoked.value:
        case {"from": source, "to": target, "amount": amount}:
            return RequestedTransfer(call, str(source), str(target), amount)
    raise ValueError(f"the transfer in row {call.invoked.index} is not of the form {{from, to, amount}}")


def legs_of(call: Call) -> Legs:
    """Return the changes that a transfer or an order asks for."""
    if call.verb == "transfer":
        transfer = transfer_of(call)
        changes = {transfer.source: -transfer.amount}
        changes[transfer.target] = changes.get(transfer.target, 0) + transfer.amount  # It may be the source.
    else:
        value = call.invoked.value
        customer = value["customer"]
        item = value["item"]
        price = value["price"]
        changes = {f"wallet/{customer}": -price, f"revenue/{item}": price, f"stock/{item}": -1, f"sold/{item}": 1}
    return tuple(sorted(changes.items()))


def guarantees_of(call: Call) -> Legs:
    """Return the debit that the guarantor of a transfer must be able to cover, although its account does not change."""
    value = call.invoked.value
    return ((value["guarantor"], -transfer_of(call).amount),) if "guarantor" in value else ()


def unit_of(account: str) -> Literal["goods", "money"]:
    """Return what an account counts. Each unit is conserved on its own."""
    return "goods" if account.startswith(("stock/", "sold/")) else "money"


def with_text_keys(balances: dict[Any, int]) -> dict[str, int]:
    """Convert the keys to text. Jepsen's bank test numbers its accounts."""
    return {str(account): balance for account, balance in balances.items()}


def _balances_read_before_transfers(recording: Recording) -> dict[str, int]:
    """Return the balances that clients had read before the first operation that could change them."""
    changes = (call for call in calls_of(recording) if call.verb not in ("audit", "read"))
    first_change_index = next((call.invoked.index for call in changes), 0)
    balances: dict[str, int] = {}
    for call in (*calls_of(recording, "audit"), *calls_of(recording, "read")):
        if isinstance(call.result, dict) and call.last.index < first_change_index:
            balances |= with_text_keys(call.result)
    return balances


def _replay(recording: Recording, audit: Audit) -> AuditReplay:
    """Apply a node's commits to the opening balances, and find how many of them the audit shows."""
    opening = opening_balances(recording)
    commits = commits_by_node(recording).get(audit.node, [])
    if audit.node in nodes_with_disk_loss(recording):
        commits = _without_repeated(commits)
    applied_count = sum(commit.event.time < audit.call.invoked.time for commit in commits)
    is_certain = applied_count == len(commits) and not unreported_commits(recording, audit.node)

    balances = Counter({account: opening.get(account, 0) for account in audit.balances})
    for commit in commits[:applied_count]:
        balances.update(commit.effects)
    expected = dict(balances)

    # A commit after the audit was sent may still have happened before the node read the balances.
    while dict(balances) != audit.balances and applied_count < len(commits):
        balances.update(commits[applied_count].effects)
        applied_count += 1
    included = commits[:applied_count] if dict(balances) == audit.balances else None
    return AuditReplay(audit=audit, commits=commits, included=included, expected=expected, is_certain=is_certain)


def _without_repeated(commits: list[Commit]) -> list[Commit]:
    """Return the commits without those that were repeated, by the same transaction or a repair such as "g/missing"."""
    last_commits: dict[tuple[str, Legs], Commit] = {}
    for commit in commits:
        change = (transfer_id_of(commit.event.gid), tuple(sorted(commit.effects.items())))
        last_commits.pop(change, None)  # So that the commits stay in order.
        last_commits[change] = commit
    return list(last_commits.values())
