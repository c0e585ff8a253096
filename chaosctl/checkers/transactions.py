"""Atomic commit from the participants' own events: all or none, once each, and nobody left in doubt.

J. Gray, L. Lamport, "Consensus on Transaction Commit" (2006), section 2: no participant commits while another aborts,
and none commits unless all were prepared. P. Bernstein, V. Hadzilacos, N. Goodman, "Concurrency Control and Recovery in
Database Systems" (1987), section 7.3, AC2: who has decided does not decide otherwise. A decision is followed everywhere
once all has healed; until then a participant that is merely late contradicts nothing.
"""

from collections import defaultdict
from collections.abc import Collection
from typing import ClassVar

from chaosctl.checkers.check import KEEP_DISK, REDELIVER, after_disk_loss, audited, event_evidence
from chaosctl.history.downtimes import forgetful_nodes
from chaosctl.history.events import by_node, events_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event
from chaosctl.history.transactions import (
    Branch,
    Match,
    Transaction,
    dead_letters,
    matches_of,
    settled_by_ns,
    transactions_of,
    transfer_of,
)
from chaosctl.verdict.advice import not_applicable, too_few, unsettled
from chaosctl.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated

WORDS = {"prepared": "prepared", "voted_no": "voted no on", "committed": "committed", "aborted": "aborted"}


class AtomicCommit:
    """Either all participants commit a transaction, or none does.

    The decision never changes, unless a disk lost the first one.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("events:prepared", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        transactions = transactions_of(recording).values()
        settled_ns = settled_by_ns(recording)
        forgetful = forgetful_nodes(recording)
        for transaction in transactions:
            if (pair := _conflict(transaction)) is not None:
                nodes = f"{pair[0].node} committed {transaction.gid}, but {pair[1].node} {WORDS[pair[1].event]} it."
                return violated(nodes, *(_told(event) for event in pair))
            if (pair := _reversal(transaction, forgetful)) is not None:
                first, second = (event.fields["decision"] for event in pair)
                why = f"{pair[0].node} decided {first} on {transaction.gid}, and then {second}."
                return violated(why, *(event_evidence(event, f"decided {event.fields['decision']}") for event in pair))
        doubtful, dead = "", dead_letters(recording)
        for transaction in transactions:
            missing = sorted(transaction.participants - {event.node for event in transaction.all("committed")})
            if transaction.all("committed") and missing and transaction.is_decided_by(settled_ns):
                if transaction.gid in dead:
                    doubtful = (
                        f"{transaction.gid} is a dead letter, and {', '.join(missing)} may still commit it. {REDELIVER}"
                    )
                else:
                    return _half(recording, transaction, missing)
        if doubtful:
            return untested(doubtful)
        committed = sum(1 for transaction in transactions if transaction.all("committed"))
        if not committed:
            return too_few(recording, "No transaction was committed.", transactions=len(transactions))
        return passed(
            "Every transaction had the same outcome on all participants.",
            transactions=len(transactions),
            committed=committed,
        )


class SingleEffect:
    """Each participant commits a transaction at most once, also if it receives the request again."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("events:committed",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; with final audits: the balances are what the commits made of them."""
        branches = [one for each in transactions_of(recording).values() for one in each.branches.values()]
        forgetful = forgetful_nodes(recording)
        doubtful = None
        for branch in branches:
            if len(twice := branch.all("committed")[:2]) > 1:
                why = f"{branch.node} committed {transaction_text(twice[0].fields['gid'])} twice."
                if branch.node not in forgetful:
                    return violated(why, *(_told(event) for event in twice))
                doubtful = f"{why} But its disk may have lost the first commit. {KEEP_DISK}"
        for match in matches_of(recording):
            if match.included is None and match.is_certain:
                return violated(
                    f"The commits of {match.audit.node} do not explain its final balances.", *_difference(match)
                )
        commits = sum(len(branch.all("committed")) for branch in branches)
        return (
            untested(doubtful)
            if doubtful
            else passed("No transaction was committed twice on one node.", commits=commits)
        )


class NothingInDoubt:
    """After the grace period, every prepared transaction is committed or aborted."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("events:prepared", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording: what was prepared before the grace period is over at its end."""
        settled_ns, end_ns = settled_by_ns(recording), recording.declared.end_ns
        branches = [branch for one in transactions_of(recording).values() for branch in one.branches.values()]
        prepared = [branch for branch in branches if branch.all("prepared")]
        stuck = [branch for branch in prepared if branch.is_in_doubt and branch.last.time <= settled_ns]
        counts = {"prepared": len(prepared), "in_doubt": len(stuck)}
        if not stuck:
            return passed("At the end, no transaction was in doubt.", **counts)
        oldest = min(stuck, key=lambda branch: branch.last.time)
        seconds = (end_ns - oldest.last.time) / 1e9
        why = f"{oldest.node} was still in doubt about {oldest.last.fields['gid']} at the end, after {seconds:.3f} s."
        return overdue(why, _told(oldest.last), since_ns=oldest.last.time, waits_for=recording.declared.nodes, **counts)


class NothingReserved:
    """After the grace period, no reservation is left."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("events:frozen", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; it can't tell where something is in doubt, or went on after an audit."""
        events = events_of(recording, "frozen", "prepared", "committed", "aborted")
        newest = {event.node: event for event in events}  # In the order of reading: a durable one is told when it is.
        in_doubt = {
            branch.node
            for transaction in transactions_of(recording).values()
            for branch in transaction.branches.values()
            if branch.is_in_doubt
        }
        last = [event for node, event in newest.items() if event.event == "frozen" and node not in in_doubt]
        left = [event for event in last if event.fields["accounts"]]
        if not last:
            return unsettled(recording, "During every audit, a transaction was in doubt.")
        if not left:
            return passed("At the end, no money was reserved.", audits=len(last))
        accounts = ", ".join(f"{amount} of {account}" for account, amount in left[0].fields["accounts"].items())
        why = f"At the end, {left[0].node} still reserves {accounts}, but no transaction needs it."
        return after_disk_loss(
            recording, violated(why, event_evidence(left[0], f"still had {accounts} reserved"), left=len(left))
        )


def transaction_text(gid: str) -> str:
    """Return how reports name a transaction: a compensation by the transfer that it undoes."""
    return f"the compensation of {transfer_of(gid)}" if gid.endswith("/back") else gid


def _half(recording: Recording, transaction: Transaction, missing: list[str]) -> CheckResult:
    """Return the finding that some participants have committed a transaction, and others not yet."""
    first = transaction.all("committed")[0]
    left = (transaction.branches[node].last for node in missing if node in transaction.branches)
    silent = [node for node in missing if node not in transaction.branches]
    never = [Evidence(f"{' and '.join(silent)} reported nothing about {transaction.gid}")] if silent else []
    why = f"{first.node} committed {transaction.gid}, but {' and '.join(missing)} did not."
    return overdue(
        why,
        _told(first),
        *(_told(event) for event in left),
        *never,
        since_ns=first.time,
        waits_for=recording.declared.nodes,
    )


def _conflict(transaction: Transaction) -> tuple[Event, Event] | None:
    """Return a commit and what contradicts it at once: an abort anywhere, or a no that was the last word."""
    commits = transaction.all("committed")
    if not commits:
        return None
    against = transaction.all("aborted")
    against += [branch.last for branch in transaction.branches.values() if _is_refused(branch)]
    other = [event for event in against if event.node != commits[0].node]
    return (commits[0], (other or against)[0]) if against else None


def _reversal(transaction: Transaction, forgetful: Collection[str]) -> tuple[Event, Event] | None:
    """Return two decisions of one node that contradict each other, the one that was known first, first."""
    first: dict[str, Event] = {}
    for event in sorted(transaction.decisions, key=lambda event: event.time):
        earlier = first.setdefault(event.node, event)
        if event.fields["decision"] != earlier.fields["decision"] and event.node not in forgetful:
            return earlier, event
    return None


def _difference(match: Match) -> list[Evidence]:
    """Return the audit, and the first account that differs from what its node's commits made of it."""
    found, expected = match.audit.balances, match.expected
    account = min(account for account in found.keys() | expected.keys() if found.get(account) != expected.get(account))
    text = f"{account} has {found.get(account)}, and its commits make it {expected.get(account)}"
    changes = [event for event, effects in match.commits if account in (effects or {})]
    return [audited(match.audit), Evidence(text), *(_told(event) for event in changes[-3:])]


def _is_refused(branch: Branch) -> bool:
    """Return whether the participant's last word was no: a second copy of the prepare may have found a yes."""
    return branch.last.event == "voted_no" and not branch.all("committed")


def _told(event: Event) -> Evidence:
    return event_evidence(event, f"{WORDS[event.event]} {transaction_text(event.fields['gid'])}")


# States of transactions and messages: on each node they only move forward, along what the pattern declares.
#
# A state is what an event says: its name, with the decision where it has one, and `back` where it is a compensation's.
# A pattern declares for each state all that may ever follow it, so that what was lost in between (an event that is not
# durable) convicts nobody. X/Open, "Distributed Transaction Processing: The XA Specification" (1991), chapter 6, has
# such tables for XA.


BACK = "back"
"""What stands behind the name of a transfer, after a slash, in that of its compensation."""

Said = tuple[str, Event]
"""A state, and the event that says it."""


class MonotoneStates:
    """A transaction only moves forward: no confirm after a cancel, and one end.

    The pattern declares the order (`states`). An earlier state may return if a disk lost the later one.
    """

    needs: ClassVar[tuple[str, ...]] = ()

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        order = recording.declared.states
        if not order:
            return not_applicable(recording, "The pattern does not declare an order of states.")
        histories, forgetful = _histories(recording), forgetful_nodes(recording)
        if not histories:
            return too_few(recording, "No node reported the state of a transaction or message.")
        doubtful = ""
        for (node, subject), said in histories.items():
            if (pair := _step_back(said, order)) is not None:
                earlier, later = pair
                first, then = _words(earlier), _words(later)
                why = f"{node} reported {subject} as {first}{' twice' if first == then else f', and later as {then}'}."
                if node not in forgetful:
                    return violated(
                        why, *(event_evidence(event, f"reported {subject} as {_words(event)}") for event in pair)
                    )
                doubtful = f"{why} But its disk may have lost the first. {KEEP_DISK}"
        if doubtful:
            return untested(doubtful)
        return passed("No reported state went back.", histories=len(histories))


def state_of(event: Event) -> str:
    """Return the state that an event says something is in."""
    part = _name(event).partition("/")[2]
    words = [event.event, str(event.fields.get("decision", "")), BACK if part == BACK else ""]
    return " ".join(word for word in words if word)


def _words(event: Event) -> str:
    """Return a state for people."""
    return state_of(event).replace("committed back", "compensated").replace("_", " ")


def _name(event: Event) -> str:
    """Return the name of what an event is about: a message's own, else the transaction's."""
    return str(event.fields.get("message", event.fields.get("gid", "")))


def _histories(recording: Recording) -> dict[tuple[str, str], list[Said]]:
    """Return what each node said of each transfer and message, in its own order; what repairs one is none of it."""
    order = recording.declared.states
    names = {state.partition(" ")[0] for state in order}
    histories: defaultdict[tuple[str, str], list[Said]] = defaultdict(list)
    for node, events in by_node(events_of(recording, *sorted(names))).items():
        for event in events:
            subject, _, part = _name(event).partition("/")
            if subject and part in ("", BACK) and (state := state_of(event)) in order:
                histories[node, subject].append((state, event))
    return dict(histories)


def _step_back(said: list[Said], order: dict[str, tuple[str, ...]]) -> tuple[Event, Event] | None:
    """Return the first event that may not follow an earlier one, after that one; each role's are a history apart."""
    first: dict[tuple[str, str], Event] = {}
    for state, later in said:
        for (role, before), earlier in first.items():
            if role == later.role and state not in order[before]:
                return earlier, later
        first.setdefault((later.role, state), later)
    return None


# Heuristic decisions: whoever ended a prepared transaction unheard, and was wrong, finds out and says so.
#
# X/Open, "Distributed Transaction Processing: The XA Specification" (1991), section 6.4, XA_HEURMIX. That a heuristic
# decision can break a transaction in two is nobody's bug (`atomic-commit` tells of it); that nobody learns of it is
# one.


COMMIT, ABORT = "commit", "abort"


class HeuristicsTold:
    """A participant that decided on its own, and wrongly, reports it."""

    needs: ClassVar[tuple[str, ...]] = ("events:prepared", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; what nobody decided to commit is aborted (presumed abort)."""
        decided = _by_branch(recording, "heuristic_decision")
        told = _by_branch(recording, "heuristic_mixed")
        mixed = {
            one: event for one, event in decided.items() if event.fields["decision"] != _outcome(recording, one[1])
        }
        counts = {"heuristic": len(decided), "mixed": len(mixed), "told": len(told)}
        settled_ns = settled_by_ns(recording)
        missed = [event for one, event in mixed.items() if one not in told and event.time <= settled_ns]
        false = [event for one, event in told.items() if one not in mixed]
        if not (missed or false):
            why = "Nodes reported every wrong heuristic decision." if decided else "No node decided heuristically."
            return passed(why, **counts)
        if false:
            why = f"{false[0].node} reported damage to {false[0].fields['gid']}, but its decision was right."
            return after_disk_loss(
                recording,
                violated(why, event_evidence(false[0], f"reported damage to {false[0].fields['gid']}"), **counts),
            )
        text = f"decided {missed[0].fields['decision']} on {missed[0].fields['gid']}"
        why = f"{missed[0].node} {text}. This was wrong, and it never reported that."
        finding = overdue(
            why, event_evidence(missed[0], text), since_ns=missed[0].time, waits_for=recording.declared.nodes, **counts
        )
        return after_disk_loss(recording, finding)


def _by_branch(recording: Recording, name: str) -> dict[tuple[str, str], Event]:
    """Return the events of one name by participant and transaction."""
    return {(event.node, str(event.fields["gid"])): event for event in events_of(recording, name)}


def _outcome(recording: Recording, gid: str) -> str:
    """Return how a transaction was decided, whatever participants did."""
    transaction = transactions_of(recording).get(gid)
    decisions = transaction.decisions if transaction else []
    return COMMIT if any(event.fields.get("decision") == COMMIT for event in decisions) else ABORT
