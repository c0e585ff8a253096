"""What became of each distributed transaction, branch by branch, from what the nodes emitted.

The resource managers' own durable events count, not the transaction manager's word (reference I1: from the ledgers).
"""

from collections import Counter, defaultdict
from collections.abc import Callable
from typing import Any

import msgspec

from chaosctl.history.calls import Call, calls_of
from chaosctl.history.downtimes import forgetful_nodes
from chaosctl.history.events import by_node, events_of
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.records import Event

STEPS = ("began", "decided", "prepared", "voted_no", "committed", "aborted", "empty_rollback", "ended")
"""What says that somebody worked on a transaction."""

ENDED = ("committed", "aborted")
"""What ends a transaction on a participant."""


class Branch(msgspec.Struct):
    """A transaction on one participant: its events there, in order of emission."""

    node: str
    events: list[Event] = msgspec.field(default_factory=list)

    def all(self, name: str) -> list[Event]:
        """Return the branch's events of one name."""
        return [event for event in self.events if event.event == name]

    @property
    def last(self) -> Event:
        """Return what is known last of it."""
        return self.events[-1]

    @property
    def doubt(self) -> tuple[Event, Event | None] | None:
        """Return what began and what ended its time in doubt (None: nothing did); None where it never prepared."""
        events = iter(self.events)
        prepared = next((event for event in events if event.event == "prepared"), None)
        return None if prepared is None else (prepared, next((event for event in events if event.event in ENDED), None))

    @property
    def is_in_doubt(self) -> bool:
        """Whether it was left prepared, and neither committed nor aborted since."""
        return self.last.event == "prepared"


class Transaction(msgspec.Struct):
    """A transaction: who takes part as far as anybody said, and the branches that emitted something."""

    gid: str
    participants: set[str] = msgspec.field(default_factory=set)
    branches: dict[str, Branch] = msgspec.field(default_factory=dict)
    decisions: list[Event] = msgspec.field(default_factory=list)

    def all(self, name: str) -> list[Event]:
        """Return the events of one name over all branches."""
        return [event for branch in self.branches.values() for event in branch.all(name)]

    @property
    def is_committed(self) -> bool:
        """Whether every participant has committed it."""
        return bool(self.participants) and all(
            node in self.branches and self.branches[node].all("committed") for node in self.participants
        )

    @property
    def effects(self) -> dict[str, int] | None:
        """Return account to change over all branches; None where a branch that committed never said its own."""
        total: Counter[str] = Counter()
        for branch in self.branches.values():
            own = effects_of(branch)
            if own is None and branch.all("committed"):
                return None
            total.update(own or {})
        return dict(total)

    def is_decided_by(self, time_ns: int) -> bool:
        """Return whether anybody was known to have committed it, or decided to, by a time of the run."""
        commits = [event for event in self.decisions if event.fields.get("decision") == "commit"]
        return any(event.time <= time_ns for event in (*self.all("committed"), *commits))

    def is_under_way(self, settled_ns: int) -> bool:
        """Whether it was so late in the run that its commit may not have come everywhere: undecided until then."""
        events = [*self.decisions, *(event for branch in self.branches.values() for event in branch.events)]
        is_late = any(event.time > settled_ns for event in events) and not self.is_decided_by(settled_ns)
        return is_late and not self.is_committed and not self.all("aborted")


def effects_of(branch: Branch) -> dict[str, int] | None:
    """Return what a branch changes, account to change, as it was prepared last before its commit; None: never said."""
    effects = None
    for event in branch.events:
        if event.event == "prepared":
            effects = dict(event.fields["effects"])
        elif event.event == "committed" and effects is not None:
            break
    return effects


@cached_per_recording
def transactions_of(recording: Recording) -> dict[str, Transaction]:
    """Return all transactions by gid, in the order in which they were first heard of.

    Logs and Paxos commit and decide too: without a gid, that is no transaction's.
    """
    found: dict[str, Transaction] = {}

    def of(event: Event) -> Transaction:
        gid = str(event.fields["gid"])
        return found.setdefault(gid, Transaction(gid))

    for event in events_of(recording, "began", "decided"):
        if "gid" not in event.fields:
            continue
        of(event).participants.update(event.fields.get("participants", ()))
        if event.event == "decided":
            of(event).decisions.append(event)
    for emitted in by_node(events_of(recording, "read_only", "prepared", "voted_no", "committed", "aborted")).values():
        read: set[str] = set()
        for event in emitted:
            if "gid" not in event.fields:
                continue
            transaction = of(event)
            if event.event == "read_only":
                read.add(transaction.gid)
                continue
            if event.event == "voted_no" and transaction.gid in read:
                continue  # To a late copy of the prepare: its yes stands, and what it read is nobody's any more.
            if event.event != "voted_no":
                transaction.participants.add(event.node)
            transaction.branches.setdefault(event.node, Branch(event.node)).events.append(event)
    return found


def settled_by_ns(recording: Recording) -> int:
    """Return until when a transaction must have been decided to be over by the end of the run.

    Later ones may still be in progress. One that met a fault or its recovery is due, however short the grace period is.
    """
    declared = recording.declared
    timeout_ns = round(declared.timeout * 1e9)
    healed_ns = [row.time + timeout_ns for row in recording.faults if row.phase == "healed"]
    return min(declared.load_end_ns, max([declared.end_ns - timeout_ns, *healed_ns]))


def transfer_of(gid: str) -> str:
    """Return which transfer a transaction is part of: a compensation, `g/back`, or a repair, `g/missing`, of g."""
    return gid.partition("/")[0]


def worked_on_after(recording: Recording, time_ns: int) -> dict[str, Event]:
    """Return the transfers that somebody still worked on after a time of the run, each with its last event.

    What a fault held up until all had healed may be on its way to its end, though the grace period was too short for
    it. What nobody works on any more is stuck.
    """
    last: dict[str, Event] = {}
    for event in events_of(recording, *STEPS):
        if event.time > time_ns:
            last[transfer_of(str(event.fields["gid"]))] = event
    return last


@cached_per_recording
def last_of_messages(recording: Recording) -> dict[tuple[str, str], Event]:
    """Return what is known last of every message that a node stored: (node, message) to the event."""
    last: dict[tuple[str, str], Event] = {}
    for node, events in by_node(events_of(recording, "message_stored", "message_done", "dead_lettered")).items():
        last.update({(node, str(event.fields["message"])): event for event in events})
    return last


def dead_letters(recording: Recording) -> set[str]:
    """Return the messages that nobody took in the end: kept, and waiting for an operator."""
    last = last_of_messages(recording)
    return {message for (_node, message), event in last.items() if event.event == "dead_lettered"}


@cached_per_recording
def commits_by_node(recording: Recording) -> dict[str, list[tuple[Event, dict[str, int] | None]]]:
    """Return each node's commits in their order, once a gid, with what they change (None where nobody said)."""
    commits: dict[str, list[tuple[Event, dict[str, int] | None]]] = defaultdict(list)
    transactions = transactions_of(recording)
    for node, emitted in by_node(events_of(recording, "committed")).items():
        done: set[Any] = set()
        for event in emitted:
            gid = str(event.fields["gid"])
            if gid not in done:
                done.add(gid)
                commits[node].append((event, effects_of(transactions[gid].branches[node])))
    return dict(commits)


def is_on_server(recording: Recording) -> bool:
    """Return whether the accounts are in a database server, which shows a commit before its node has heard of it."""
    return bool(recording.declared.options.get("backend", "embedded") != "embedded")


def untold_commits(recording: Recording, node: str) -> list[tuple[Event, dict[str, int] | None]]:
    """Return what a node's server may have committed though nobody told: the branches that were left in doubt."""
    if not is_on_server(recording):
        return []
    branches = [each.branches[node] for each in transactions_of(recording).values() if node in each.branches]
    return [(branch.last, effects_of(branch)) for branch in branches if branch.is_in_doubt]


# Final audits beside the commits that led to them: what a resource manager's balances must be, and are.


Commit = tuple[Event, dict[str, int] | None]


class Audit(msgspec.Struct, frozen=True):
    """The last final audit of a node that was answered."""

    node: str
    call: Call
    balances: dict[str, int]


class Match(msgspec.Struct, frozen=True):
    """An audit against the commits of its node: those it includes, None where no beginning of them explains it.

    `is_certain`: while it was taken, no commit was under way, and nothing that its server may have committed untold.
    """

    audit: Audit
    commits: list[Commit]
    included: list[Commit] | None
    expected: dict[str, int]
    is_certain: bool


def final_audits(recording: Recording) -> list[Audit]:
    """Return each node's final audit, in the order of asking; of several the last."""
    audits: dict[str, Audit] = {}
    for call in calls_of(recording, "audit"):
        if call.invoked.final and call.result is not None:
            audits[call.last.node] = Audit(call.last.node, call, dict(call.result))
    return list(audits.values())


def option(recording: Recording, name: str) -> int | None:
    """Return a whole number that the pattern's or the workload's options declare; None where neither does."""
    declared = recording.declared
    value = declared.options.get(name, declared.workload_options.get(name))
    return value if isinstance(value, int) else None


@cached_per_recording
def opened_with(recording: Recording) -> dict[str, int]:
    """Return what was on every account at first, as the options declare it, or else the audits before all transfers.

    Empty where neither tells.
    """
    accounts, balance = option(recording, "accounts"), option(recording, "balance")
    if accounts is None or balance is None:
        return _found_at_first(recording)
    opened = {f"a{number}": balance for number in range(accounts)}
    for number in range(option(recording, "items") or 0):
        opened |= {f"stock/i{number}": option(recording, "units") or 0, f"sold/i{number}": 0, f"revenue/i{number}": 0}
    return opened | {f"wallet/c{number}": balance for number in range(option(recording, "customers") or 0)}


def _found_at_first(recording: Recording) -> dict[str, int]:
    """Return what the user declares, or else what audits (`read` in Jepsen's bank test) found before any transfer."""
    if recording.declared.initial_by_key:
        return by_name(recording.declared.initial_by_key)
    found: dict[str, int] = {}
    changed = next((row.index for row in recording.operations if row.f not in ("audit", "read")), 0)
    for call in (*calls_of(recording, "audit"), *calls_of(recording, "read")):
        if isinstance(call.result, dict) and call.last.index < changed:
            found |= by_name(call.result)
    return found


def by_name(balances: dict[Any, int]) -> dict[str, int]:
    """Return balances with text as keys: accounts of Jepsen's bank test are numbers."""
    return {str(account): balance for account, balance in balances.items()}


def is_goods(account: str) -> bool:
    """Return whether an account counts units of an item: neither goods nor money are made or lost."""
    return account.startswith(("stock/", "sold/"))


@cached_per_recording
def matches_of(recording: Recording) -> list[Match]:
    """Return every final audit with its node's commits, as far as both are known for certain.

    Left out are nodes whose disk forgot something, and nodes with a commit that nobody told the effects of.
    """
    opened = opened_with(recording)
    commits, forgetful = commits_by_node(recording), forgetful_nodes(recording)
    if not opened or not commits:
        return []
    known = [audit for audit in final_audits(recording) if audit.node not in forgetful]
    return [
        _match(audit, commits.get(audit.node, []), opened, is_complete=not untold_commits(recording, audit.node))
        for audit in known
        if all(effects is not None for _event, effects in commits.get(audit.node, []))
    ]


def _match(audit: Audit, commits: list[Commit], opened: dict[str, int], *, is_complete: bool) -> Match:
    """Find the least beginning of a node's commits that explains its audit; all that were over before are in it."""
    certain = sum(1 for event, _effects in commits if event.time < audit.call.invoked.time)
    is_certain = is_complete and certain == len(commits)
    balances: Counter[str] = Counter({account: opened.get(account, 0) for account in audit.balances})
    for _event, effects in commits[:certain]:
        _apply(balances, effects)
    expected = dict(balances)
    for count in range(certain, len(commits) + 1):
        if count > certain:
            _apply(balances, commits[count - 1][1])
        if dict(balances) == audit.balances:
            return Match(audit, commits, commits[:count], dict(balances), is_certain)
    return Match(audit, commits, None, expected, is_certain)


def _apply(balances: Counter[str], effects: dict[str, int] | None) -> None:
    for account, change in (effects or {}).items():
        balances[account] += change


# What clients of a bank or a shop asked for, as what is added to which account.


Legs = tuple[tuple[str, int], ...]
"""What is added to which account, in order of account."""


def calls_by_legs(recording: Recording) -> dict[Legs, list[Call]]:
    """Return clients' transfers and orders, those of like accounts and amounts together."""
    calls: dict[Legs, list[Call]] = defaultdict(list)
    for f, legs_of in LEGS.items():
        for call in calls_of(recording, f):
            calls[legs_of(call.invoked.value)].append(call)
    return calls


def _of_transfer(value: dict[str, Any]) -> Legs:
    return tuple(sorted({value["from"]: -value["amount"], value["to"]: value["amount"]}.items()))


def _of_order(value: dict[str, Any]) -> Legs:
    item, price = value["item"], value["price"]
    goods = {f"stock/{item}": -1, f"sold/{item}": 1}
    return tuple(sorted({f"wallet/{value['customer']}": -price, f"revenue/{item}": price, **goods}.items()))


LEGS: dict[str, Callable[[dict[str, Any]], Legs]] = {"transfer": _of_transfer, "buy": _of_order}
"""What a client's request must add to which account, by operation."""
