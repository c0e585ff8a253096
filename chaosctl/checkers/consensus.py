"""Consensus from what was accepted, learned and told to clients: one value, a client's, that never changes.

Leslie Lamport, "Paxos Made Simple" (2001), section 2.1. Chosen is what a quorum of acceptors accepted under one ballot,
whether anybody learned it or not: acceptances of one value under several ballots do not add up.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any, ClassVar

import msgspec

from chaosctl.checkers.check import at, ballot_text, event_evidence, operation_evidence, value_text
from chaosctl.history.calls import calls_of
from chaosctl.history.events import Ballot, as_ballot, ballot_of, by_node, events_of, incarnation_of, key_of, slot_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event, MessageRow
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, Evidence, Rank, passed, violated

SINGLE_DECREE = "consensus"
"""The workload whose answers are the chosen value itself."""


@dataclass(frozen=True)
class Choice:
    """A value of a slot that counts as decided, and what shows it."""

    slot: Any
    value: Any
    evidence: tuple[Evidence, ...]


class Agreement:
    """Each slot has one value: the one that a quorum accepted, learners learned and clients received.

    This includes the textbook's integrity: a learner that changes its value has learned two.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ()

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        decided: dict[Any, Choice] = {}
        count = 0
        for choice in (*_learned(recording), *_told(recording), *_chosen(recording)):
            count += 1
            first = decided.setdefault(choice.slot, choice)
            if key_of(first.value) != key_of(choice.value):
                both = f"{value_text(first.value)} and {value_text(choice.value)}"
                why = f"Two values were chosen for slot {choice.slot}: {both}."
                return violated(why, *first.evidence, *choice.evidence)
        if not decided:
            return too_few(recording, "No value was chosen.")
        return passed("One value was chosen for every slot.", slots=len(decided), choices=count)


class Validity:
    """Only values that a client proposed are chosen."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:propose", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        proposed = {key_of(call.invoked.value) for call in calls_of(recording, "propose")}
        choices = [*_learned(recording), *_told(recording), *_chosen(recording)]
        for choice in choices:
            if key_of(choice.value) not in proposed:
                return violated(f"{value_text(choice.value)} was chosen, but no client proposed it.", *choice.evidence)
        if not choices:
            return too_few(recording, "No value was chosen.")
        return passed("Every chosen value was proposed by a client.", choices=len(choices), proposed=len(proposed))


class LearnedIsChosen:
    """Learners learn only values that a quorum of acceptors accepted in one ballot."""

    needs: ClassVar[tuple[str, ...]] = ("events:accepted", "quorum", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording.

        Here the order of reading does prove something: an acceptor's event leaves it before the message that tells of
        it, both on one line of output, and the runner carries every message.
        """
        quorum = recording.declared.quorum
        assert quorum is not None, "the verdict asks for a declared quorum first"
        accepted: Acceptances = {}
        learned = 0
        for event in events_of(recording, "accepted", "learned", "chosen_seen"):
            if event.event == "accepted":
                _note(accepted, event, recording)
                continue
            learned += 1
            like = {key: by for key, by in accepted.items() if (key[0], key[2]) == (slot_of(event), _value(event))}
            if all(len(acceptors) < quorum for acceptors in like.values()):
                evidence = (_acceptance(one) for _key, by in _by_ballot(like) for one in by.values())
                value = value_text(event.fields["value"])
                why = f"{event.node} learned {value} before {quorum} acceptors had accepted it."
                return violated(why, *evidence, _learning(event))
        if not learned:
            return too_few(recording, "No node learned a value.")
        return passed("Every learned value had been chosen.", learned=learned)


Acceptances = dict[tuple[Any, Ballot, bytes], dict[str, Event]]
"""By (slot, ballot, value): which acceptors accepted it, each with its first event."""


def _acceptances(recording: Recording) -> Acceptances:
    accepted: Acceptances = {}
    for event in events_of(recording, "accepted"):
        _note(accepted, event, recording)
    return accepted


def _note(accepted: Acceptances, event: Event, recording: Recording) -> None:
    """Count an acceptance, if it is one of an acceptor's: the declared hosts of the role that emitted it."""
    if event.node in recording.declared.placement.get(event.role, recording.declared.nodes):
        accepted.setdefault((slot_of(event), ballot_of(event), _value(event)), {}).setdefault(event.node, event)


def _by_ballot(accepted: Acceptances) -> list[tuple[tuple[Any, Ballot, bytes], dict[str, Event]]]:
    """Return acceptances in the order of their ballots, for evidence that reads from the first to the last."""
    return sorted(accepted.items(), key=lambda item: item[0][1])


def _value(event: Event) -> bytes:
    return key_of(event.fields["value"])


def _chosen(recording: Recording) -> Iterator[Choice]:
    """Yield what a quorum accepted under one ballot; nothing where no quorum is declared."""
    quorum = recording.declared.quorum
    if quorum is None:
        return
    for (slot, _ballot, _value), acceptors in _by_ballot(_acceptances(recording)):
        if len(acceptors) >= quorum:
            events = list(acceptors.values())[:quorum]
            yield Choice(slot, events[0].fields["value"], tuple(_acceptance(event) for event in events))


def _learned(recording: Recording) -> Iterator[Choice]:
    for event in events_of(recording, "learned", "chosen_seen"):
        yield Choice(slot_of(event), event.fields["value"], (_learning(event),))


def _told(recording: Recording) -> Iterator[Choice]:
    """Yield what clients of a single decree were told; a learner that knows nothing says null."""
    if recording.declared.workload != SINGLE_DECREE:
        return
    for call in calls_of(recording):
        if call.completed is not None and call.result is not None:
            row = call.completed
            who = row.client or f"process {row.process}"
            text = f"{row.node or 'a node'} told {who} that {value_text(row.value)} is chosen,"
            yield Choice(0, row.value, (operation_evidence(row, text),))


def _learning(event: Event) -> Evidence:
    return event_evidence(event, f"learned {value_text(event.fields['value'])}{_under(event)}")


def _acceptance(event: Event) -> Evidence:
    return event_evidence(event, f"accepted {value_text(event.fields['value'])}{_under(event)}")


def _under(event: Event) -> str:
    return f" under ballot {ballot_text(ballot_of(event))}" if "ballot" in event.fields else ""


# What a proposer must adopt: the value of the highest-numbered proposal that some quorum reported to it.
#
# Leslie Lamport, "Paxos Made Simple" (2001), section 2.2, phase 2(a), and its proof obligation P2c. Judged from the
# messages themselves: what promises were in the proposer's inbox before its accept left, whatever it made of them.


@dataclass(frozen=True)
class Report:
    """A promise as it reached the proposer: what its acceptor had accepted last, `below` None for nothing."""

    acceptor: str
    below: Ballot | None
    value: Any
    message: int
    time_ns: int

    def evidence(self, ballot: Ballot) -> Evidence:
        """Return the promise in words."""
        what = f"{value_text(self.value)} under {ballot_text(self.below)}" if self.below is not None else "nothing"
        text = f"{self.acceptor} promised {ballot_text(ballot)} and reported {what}, delivered {at(self.time_ns)}"
        return Evidence(text, messages=(self.message,), time_ns=self.time_ns)


@dataclass(frozen=True)
class Proposal:
    """An accept as it left for the first time, and the promises that had reached its proposer by then."""

    proposer: str
    slot: Any
    ballot: Ballot
    value: Any
    message: int
    time_ns: int
    reports: tuple[Report, ...]


class Adoption:
    """A proposal repeats the value of the highest ballot that its quorum reported, if there is one."""

    needs: ClassVar[tuple[str, ...]] = ("messages", "quorum", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        quorum = recording.declared.electors
        assert quorum is not None, "the verdict asks for a declared quorum first"
        acceptors = frozenset(recording.declared.placement.get("acceptor", recording.declared.nodes))
        count = 0
        for proposal in _proposals(recording, acceptors):
            count += 1
            if not is_allowed(proposal, quorum):
                return _convict(proposal, quorum)
        if not count:
            return too_few(recording, "No value was proposed to the acceptors.")
        return passed("Every proposal had the value that its promises require.", proposals=count)


def is_allowed(proposal: Proposal, quorum: int) -> bool:
    """Return whether some quorum of the promises demands this value, or leaves it free.

    An acceptor may have answered twice: any one of its answers may be the one that was used.
    """
    reports = proposal.reports
    if len({report.acceptor for report in reports if report.below is None}) >= quorum:
        return True
    value = key_of(proposal.value)
    for highest in {report.below for report in reports if report.below is not None and key_of(report.value) == value}:
        fitting = {report.acceptor for report in reports if _fits(report, highest, value)}
        if len(fitting) >= quorum:  # Whoever reported `highest` itself is among them, and may be in the quorum.
            return True
    return False


def _fits(report: Report, highest: Ballot, value: bytes) -> bool:
    """Return whether a quorum that has `highest` with this value on top may hold this report."""
    if report.below is None or report.below < highest:
        return True
    return report.below == highest and key_of(report.value) == value


def _proposals(recording: Recording, acceptors: frozenset[str]) -> Iterator[Proposal]:
    """Yield each proposal as its first accept leaves: in the runner's order a promise is delivered before its use."""
    promises: dict[int, tuple[tuple[str, Any, Ballot], Report]] = {}
    reports: dict[tuple[str, Any, Ballot], dict[int, Report]] = {}
    proposed: set[tuple[str, Any, Ballot, bytes]] = set()
    for row in recording.messages():
        if row.fate == "sent" and row.type == "promise" and row.process in acceptors:
            promises[row.id] = _promise(row)
        elif row.fate == "delivered" and row.id in promises:
            key, report = promises[row.id]
            reports.setdefault(key, {}).setdefault(row.id, replace(report, time_ns=row.time))
        elif row.fate == "sent" and row.type == "accept":
            body = msgspec.json.decode(row.body)
            slot, ballot, value = body.get("slot", 0), as_ballot(body["ballot"]), body.get("value")
            use = (row.process, slot, ballot, key_of(value))
            if use not in proposed:
                proposed.add(use)
                there = tuple(reports.get((row.process, slot, ballot), {}).values())
                yield Proposal(row.process, slot, ballot, value, row.id, row.time, there)


def _promise(row: MessageRow) -> tuple[tuple[str, Any, Ballot], Report]:
    """Return for which proposer, slot and ballot a promise is, and what it reports."""
    body = msgspec.json.decode(row.body)
    accepted = body.get("accepted")
    below = as_ballot(accepted["ballot"]) if accepted is not None else None
    value = accepted["value"] if accepted is not None else None
    key = (row.dest, body.get("slot", 0), as_ballot(body["ballot"]))
    return key, Report(row.process, below, value, row.id, row.time)


def _convict(proposal: Proposal, quorum: int) -> CheckResult:
    ballot, value = ballot_text(proposal.ballot), value_text(proposal.value)
    text = f"{proposal.proposer} proposed {value} under ballot {ballot} {at(proposal.time_ns)}"
    proposing = Evidence(text, messages=(proposal.message,), time_ns=proposal.time_ns)
    having = len({report.acceptor for report in proposal.reports})
    if having < quorum:
        why = f"{proposal.proposer} proposed {value} under {ballot} with {having} of {quorum} required promises."
    else:
        why = f"{proposal.proposer} proposed {value} with ballot {ballot}, but no quorum of promises allows it."
    return violated(why, *(report.evidence(proposal.ballot) for report in proposal.reports), proposing)


# The rules of Paxos for acceptors and proposers, from what they emitted: promises kept, ballots used once.
#
# Leslie Lamport, "Paxos Made Simple" (2001), section 2.2: P1a (an acceptor accepts a proposal numbered n only if it has
# not answered a prepare with a number above n), and proposal numbers that no two proposals share.


EVERY_SLOT = object()
"""Of a promise that names no slot: Multi-Paxos promises for all at once, and a single decree has but one."""


class PromiseKept:
    """An acceptor accepts no ballot below one that it has promised, not even after a restart."""

    needs: ClassVar[tuple[str, ...]] = ("events:promised", "events:accepted")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; a promise below another one breaks nothing and raises nothing."""
        accepted = 0
        for node, emitted in by_node(events_of(recording, "promised", "accepted")).items():
            highest: dict[Any, Event] = {}
            for event in emitted:
                if event.event == "promised":
                    place = event.fields.get("slot", EVERY_SLOT)
                    if place not in highest or ballot_of(highest[place]) < ballot_of(event):
                        highest[place] = event
                    continue
                accepted += 1
                promises = [highest[place] for place in (slot_of(event), EVERY_SLOT) if place in highest]
                promise = max(promises, key=ballot_of, default=None)
                if promise is not None and ballot_of(event) < ballot_of(promise):
                    promised, below = ballot_text(ballot_of(promise)), ballot_text(ballot_of(event))
                    why = f"{node} accepted ballot {below} after it had promised ballot {promised}."
                    text = f"accepted {value_text(event.fields['value'])} under ballot {below}"
                    return violated(
                        why, event_evidence(promise, f"promised ballot {promised}"), event_evidence(event, text)
                    )
        return passed("No acceptor accepted a ballot below its promise.", accepted=accepted)


class OneValueABallot:
    """A ballot belongs to one proposer and one value, also after a restart."""

    needs: ClassVar[tuple[str, ...]] = ("events:proposed",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; what acceptors accepted under a ballot must be its value as well."""
        proposals: dict[tuple[Any, Ballot], Event] = {}
        for event in events_of(recording, "proposed"):
            first = proposals.setdefault((slot_of(event), ballot_of(event)), event)
            if not _is_same_proposal(first, event):
                return _reused(first, event)
        values: dict[tuple[Any, Ballot], Event] = dict(proposals)
        for event in events_of(recording, "accepted"):
            first = values.setdefault((slot_of(event), ballot_of(event)), event)
            if key_of(first.fields["value"]) != key_of(event.fields["value"]):
                return _reused(first, event)
        return passed("Every ballot had one proposer and one value.", ballots=len(proposals))


def _is_same_proposal(first: Event, second: Event) -> bool:
    """Return whether two proposals of one ballot are the same one told twice."""
    return (first.node, incarnation_of(first), key_of(first.fields["value"])) == (
        second.node,
        incarnation_of(second),
        key_of(second.fields["value"]),
    )


def _reused(first: Event, second: Event) -> CheckResult:
    ballot = ballot_text(ballot_of(first))
    evidence = (
        event_evidence(event, f"{event.event} {value_text(event.fields['value'])} under ballot {ballot}")
        for event in (first, second)
    )
    return violated(f"Two proposals used ballot {ballot}.", *evidence)


# A replicated log: nodes apply the same command at every index (state machine safety), and logs match (log matching).
#
# Diego Ongaro, "Consensus: Bridging Theory and Practice" (2014), figure 3.2; R1, R2 and R5 of ours.


class LogAgreement:
    """All nodes apply the same command at each index of the log, without gaps."""

    needs: ClassVar[tuple[str, ...]] = ("events:applied",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the `applied` events: index and command."""
        first: dict[Any, Event] = {}
        last: dict[tuple[str, int], int] = {}
        events = events_of(recording, "applied", "installed")
        for event in events:
            if event.event == "installed":  # A snapshot, in place of all entries up to its index.
                last[event.node, event.incarnation] = event.fields["index"]
                continue
            index, command = event.fields["index"], event.fields["command"]
            before = first.setdefault(index, event)
            if key_of(before.fields["command"]) != key_of(command):
                return violated(
                    f"Nodes applied two different commands at index {index}.", _applied(before), _applied(event)
                )
            life = (event.node, event.incarnation)
            if life in last and index not in (last[life], last[life] + 1):
                why = f"{event.node} applied index {index} right after index {last[life]}."
                return violated(why, _applied(event))
            last[life] = index
        return passed("All nodes applied the same log.", indexes=len(first), applied=len(events))


class LogMatching:
    """If two logs have an entry with the same index and term, all earlier entries are equal."""

    needs: ClassVar[tuple[str, ...]] = ("events:appended",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the `appended` events; equal entries before each entry make equal prefixes."""
        first: dict[tuple[int, int], Event] = {}
        events = events_of(recording, "appended")
        for event in events:
            place = (int(event.fields["index"]), int(event.fields["term"]))
            one = first.setdefault(place, event)
            if (key_of(one.fields["command"]), one.fields["before"]) != (
                key_of(event.fields["command"]),
                event.fields["before"],
            ):
                why = f"Two logs have entry {place[0]} of term {place[1]}, but their earlier entries differ."
                return violated(why, _appended(one), _appended(event))
        return passed("Logs with a common entry had equal earlier entries.", entries=len(first), appended=len(events))


def _appended(event: Event) -> Any:
    command, before = value_text(event.fields["command"]), event.fields["before"]
    text = f"appended {command} at index {event.fields['index']} in term {event.fields['term']} after term {before}"
    return event_evidence(event, text)


def _applied(event: Event) -> Any:
    return event_evidence(event, f"applied {value_text(event.fields['command'])} at index {event.fields['index']}")
