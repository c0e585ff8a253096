"""The rules for acceptors and proposers, from L. Lamport, "Paxos Made Simple" (2001), section 2.2.

`PromiseKept` is P1a in the paper, `Adoption` is P2c, and `OneValueABallot` is the assumption that proposal numbers are
unique. Together they imply agreement, so they find a bug even in a run in which only one value happens to be chosen.

A *slot* is one decision, and a *ballot* is the paper's proposal number. With a *promise*, an acceptor rules out all
lower ballots, and reports what it has accepted so far. With three acceptors:

    n1 promises ballot 2, and reports "x" from ballot 1
    n2 promises ballot 2, and reports nothing
    the proposer sends "y" under ballot 2    violates `adoption`: "x" may be chosen
    n2 accepts "x" under ballot 1            violates `promise-kept`
"""

from collections import defaultdict
from collections.abc import Iterator
from operator import attrgetter
from typing import ClassVar, NamedTuple, Self

import msgspec

from chaosctl.checkers.check import ballot_text, event_evidence, hosts_of, timed_evidence, value_text
from chaosctl.history.event_types.consensus import Accepted, Ballot, Promised, ProposalEvent, Proposed, as_ballot
from chaosctl.history.events import by_node, events_of, incarnation_of, key_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import MessageRow
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, Evidence, passed, violated


class PromiseKept:
    """An acceptor accepts no ballot below one that it has promised, not even after a restart."""

    needs: ClassVar[tuple[str, ...]] = ("events:promised", "events:accepted")

    def judge(self, recording: Recording) -> CheckResult:
        events: list[Promised | Accepted] = events_of(recording, Promised, Accepted)
        for node, emitted in by_node(events).items():
            if violation := _broken_promise(node, emitted):
                return violation
        accepted = sum(isinstance(event, Accepted) for event in events)
        return passed("No acceptor accepted a ballot below its promise.", accepted=accepted)


class OneValueABallot:
    """A ballot belongs to one proposer and one value, also after a restart."""

    needs: ClassVar[tuple[str, ...]] = ("events:proposed",)

    def judge(self, recording: Recording) -> CheckResult:
        proposals = events_of(recording, Proposed)
        first_uses: dict[tuple[int, Ballot], ProposalEvent] = {}
        for event in (*proposals, *events_of(recording, Accepted)):
            first = first_uses.setdefault((event.slot, event.ballot), event)
            is_other_proposer = isinstance(event, Proposed) and _process(first) != _process(event)
            if is_other_proposer or key_of(first.value) != key_of(event.value):
                why = f"Two proposals used ballot {ballot_text(event.ballot)}."
                return violated(why, _proposal_evidence(first), _proposal_evidence(event))
        ballots = {(event.slot, event.ballot) for event in proposals}
        return passed("Every ballot had one proposer and one value.", ballots=len(ballots))


class Adoption:
    """A proposal repeats the value of the highest ballot that its quorum reported, if there is one."""

    needs: ClassVar[tuple[str, ...]] = ("messages", "quorum", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        quorum = recording.info.electors
        assert quorum is not None, "guaranteed by `needs`"
        count = 0
        for proposal in _proposals(recording):
            count += 1
            if not proposal.is_allowed(quorum):
                return proposal.violation(quorum)
        if not count:
            return too_few(recording, "No value was proposed to the acceptors.")
        return passed("Every proposal had the value that its promises require.", proposals=count)


def _broken_promise(node: str, events: list[Promised | Accepted]) -> CheckResult | None:
    """Find an acceptance below an earlier promise among the events of one acceptor."""
    highest: dict[int | None, Promised] = {}  # By slot. None stands for all slots.
    for event in events:
        if isinstance(event, Promised):
            highest[event.slot] = max(highest.get(event.slot, event), event, key=attrgetter("ballot"))
            continue
        promises = [highest[slot] for slot in (event.slot, None) if slot in highest]
        promise = max(promises, key=attrgetter("ballot"), default=None)
        if promise and event.ballot < promise.ballot:
            promised = f"promised ballot {ballot_text(promise.ballot)}"
            why = f"{node} accepted ballot {ballot_text(event.ballot)} after it had {promised}."
            return violated(why, event_evidence(promise, promised), _proposal_evidence(event))
    return None


class _Round(NamedTuple):
    """One attempt of a proposer to fill a slot."""

    proposer: str
    slot: int
    ballot: Ballot


class _Promise(NamedTuple):
    """A `promise` message. `ballot` and `value` are the acceptor's last accepted proposal, or None."""

    round: _Round
    acceptor: str
    ballot: Ballot | None
    value: object
    message_id: int
    delivered_ns: int = 0

    @classmethod
    def from_row(cls, row: MessageRow) -> Self:
        body = msgspec.json.decode(row.body)
        round_ = _Round(row.dest, body.get("slot", 0), as_ballot(body["ballot"]))
        if (accepted := body.get("accepted")) is None:
            return cls(round_, row.process, ballot=None, value=None, message_id=row.id)
        return cls(round_, row.process, as_ballot(accepted["ballot"]), accepted["value"], row.id)

    def evidence(self) -> Evidence:
        report = "nothing" if self.ballot is None else f"{value_text(self.value)} under {ballot_text(self.ballot)}"
        promised = f"{self.acceptor} promised {ballot_text(self.round.ballot)}"
        text = f"{promised} and reported {report}, delivered"
        return timed_evidence(text, self.delivered_ns, messages=(self.message_id,))


class _Proposal(NamedTuple):
    """The first `accept` message of a round and value, with the promises that had reached the proposer by then."""

    round: _Round
    value: object
    row: MessageRow
    promises: list[_Promise]

    def is_allowed(self, quorum: int) -> bool:
        """Return whether some quorum of the promises reports nothing, or has this value under its highest ballot.

        If an acceptor promised twice, the proposer may have used either answer.
        """
        matching = [promise for promise in self.promises if key_of(promise.value) == key_of(self.value)]
        ballots = [promise.ballot for promise in matching if promise.ballot is not None]
        highest = max(ballots, default=())  # The empty tuple is below every ballot.
        lower = [promise for promise in self.promises if promise.ballot is None or promise.ballot < highest]
        return len({promise.acceptor for promise in matching + lower}) >= quorum

    def violation(self, quorum: int) -> CheckResult:
        proposed = f"{self.round.proposer} proposed {value_text(self.value)}"
        ballot = ballot_text(self.round.ballot)
        count = len({promise.acceptor for promise in self.promises})
        if count < quorum:
            why = f"{proposed} under {ballot} with {count} of {quorum} required promises."
        else:
            why = f"{proposed} with ballot {ballot}, but no quorum of promises allows it."
        text = f"{proposed} under ballot {ballot}"
        sent = timed_evidence(text, self.row.time, messages=(self.row.id,))
        return violated(why, *(promise.evidence() for promise in self.promises), sent)


def _proposals(recording: Recording) -> Iterator[_Proposal]:
    """Read proposals from the message log, which shows what a proposer received even if it ignored that."""
    acceptors = hosts_of(recording, "acceptor")
    in_transit: dict[int, _Promise] = {}
    delivered: defaultdict[_Round, list[_Promise]] = defaultdict(list)
    seen: set[tuple[_Round, bytes]] = set()
    for row in recording.messages():
        if row.status == "sent" and row.type == "promise" and row.process in acceptors:
            in_transit[row.id] = _Promise.from_row(row)
        elif row.status == "delivered" and (promise := in_transit.pop(row.id, None)):
            delivered[promise.round].append(promise._replace(delivered_ns=row.time))
        elif row.status == "sent" and row.type == "accept":
            body = msgspec.json.decode(row.body)
            round_ = _Round(row.process, body.get("slot", 0), as_ballot(body["ballot"]))
            value = body.get("value")
            if (round_, key_of(value)) not in seen:
                seen.add((round_, key_of(value)))
                yield _Proposal(round_, value, row, list(delivered[round_]))


def _process(event: ProposalEvent) -> tuple[str, int]:
    return event.node, incarnation_of(event)


def _proposal_evidence(event: ProposalEvent) -> Evidence:
    return event_evidence(event, f"{event.name} {value_text(event.value)} under ballot {ballot_text(event.ballot)}")
