"""The three safety requirements of consensus, from L. Lamport, "Paxos Made Simple" (2001), section 2.1.

A value is *chosen* once a quorum of acceptors has accepted it under one ballot, even if no node learns that.
Acceptances of the same value under different ballots do not add up.

A *slot* is one decision, such as a position in a log. A *ballot* numbers a proposer's attempt. With three acceptors:

    ballot 1    n1 and n2 accept "x"    "x" is chosen
    ballot 2    n2 and n3 accept "y"    violation: "y" is chosen for the same slot
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import ClassVar, NamedTuple

from chaosctl.checkers.check import ballot_text, client_name, event_evidence, hosts_of, operation_evidence, value_text
from chaosctl.history.calls import calls_of
from chaosctl.history.event_types.consensus import Accepted, Ballot, ChosenSeen, Learned
from chaosctl.history.events import events_of, key_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import Operation
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, Evidence, Rank, passed, violated

SINGLE_DECREE_WORKLOAD = "consensus"
"""In this workload, every answer is the chosen value, or null if the node knows none."""


class Agreement:
    """Each slot has one value: the one that a quorum accepted, learners learned and clients received.

    This includes the textbook's integrity: a learner that changes its value has learned two.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ()

    def judge(self, recording: Recording) -> CheckResult:
        choices = list(_choices(recording))
        if not choices:
            return too_few(recording, "No value was chosen.")
        by_slot: dict[int, _Choice] = {}
        for choice in choices:
            first = by_slot.setdefault(choice.slot, choice)
            if key_of(first.value) != key_of(choice.value):
                both = f"{value_text(first.value)} and {value_text(choice.value)}"
                why = f"Two values were chosen for slot {choice.slot}: {both}."
                return violated(why, *map(_evidence, (*first.sources, *choice.sources)))
        return passed("One value was chosen for every slot.", slots=len(by_slot), choices=len(choices))


class Validity:
    """Only values that a client proposed are chosen."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:propose", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        choices = list(_choices(recording))
        if not choices:
            return too_few(recording, "No value was chosen.")
        proposed = {key_of(call.invoked.value) for call in calls_of(recording, "propose")}
        for choice in choices:
            if key_of(choice.value) not in proposed:
                why = f"{value_text(choice.value)} was chosen, but no client proposed it."
                return violated(why, *map(_evidence, choice.sources))
        return passed("Every chosen value was proposed by a client.", choices=len(choices), proposed=len(proposed))


class LearnedIsChosen:
    """Learners learn only values that a quorum of acceptors accepted in one ballot."""

    needs: ClassVar[tuple[str, ...]] = ("events:accepted", "quorum", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        quorum = recording.info.quorum
        assert quorum is not None, "guaranteed by `needs`"
        tally = _Tally(recording)
        learned = 0
        # The recorded order is causal here: an acceptor emits its event before the message that tells the learner.
        for event in events_of(recording, Accepted, Learned, ChosenSeen):
            if isinstance(event, Accepted):
                tally.add(event)
            elif isinstance(event, Learned):
                learned += 1
                ballots = tally.ballots_for(event.slot, event.value)
                if all(len(acceptances) < quorum for acceptances in ballots):
                    why = f"{event.node} learned {value_text(event.value)} before {quorum} acceptors had accepted it."
                    return violated(why, *map(_evidence, chain.from_iterable(ballots)), _evidence(event))
        if not learned:
            return too_few(recording, "No node learned a value.")
        return passed("Every learned value had been chosen.", learned=learned)


class _Choice(NamedTuple):
    """A sign that a value is chosen: a node learned it, a client received it, or a quorum accepted it."""

    slot: int
    value: object
    sources: Sequence[Learned | Operation | Accepted]


class _Tally:
    """Collects acceptances by slot, value and ballot. Each declared acceptor counts once."""

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self._accepted: defaultdict[tuple[int, bytes], dict[Ballot, dict[str, Accepted]]] = defaultdict(dict)

    def add(self, event: Accepted) -> None:
        if event.node in hosts_of(self._recording, event.role):
            ballots = self._accepted[event.slot, key_of(event.value)]
            ballots.setdefault(event.ballot, {}).setdefault(event.node, event)

    def ballots_for(self, slot: int, value: object) -> list[list[Accepted]]:
        """Return the acceptances of a value, one list per ballot, lowest ballot first."""
        ballots = self._accepted[slot, key_of(value)]
        return [list(ballots[ballot].values()) for ballot in sorted(ballots)]

    def quorums(self, size: int) -> list[list[Accepted]]:
        """Return the first `size` acceptances of each proposal that has that many, lowest ballot first."""
        quorums = []
        for ballots in self._accepted.values():
            for by_acceptor in ballots.values():
                acceptances = list(by_acceptor.values())
                if len(acceptances) >= size:
                    quorums.append(acceptances[:size])
        return sorted(quorums, key=lambda quorum: quorum[0].ballot)


def _choices(recording: Recording) -> Iterator[_Choice]:
    for learned in events_of(recording, Learned, ChosenSeen):
        yield _Choice(learned.slot, learned.value, [learned])
    if recording.info.workload == SINGLE_DECREE_WORKLOAD:
        for call in calls_of(recording):
            if call.result is not None:
                yield _Choice(slot=0, value=call.result, sources=[call.last])
    if recording.info.quorum is not None:
        tally = _Tally(recording)
        for accepted in events_of(recording, Accepted):
            tally.add(accepted)
        for quorum in tally.quorums(recording.info.quorum):
            yield _Choice(quorum[0].slot, quorum[0].value, quorum)


def _evidence(source: Learned | Operation | Accepted) -> Evidence:
    value = value_text(source.value)
    if isinstance(source, Operation):
        text = f"{source.node or 'a node'} told {client_name(source)} that {value} is chosen,"
        return operation_evidence(source, text)
    verb = "accepted" if isinstance(source, Accepted) else "learned"
    ballot = f" under ballot {ballot_text(source.ballot)}" if source.ballot else ""
    return event_evidence(source, f"{verb} {value}{ballot}")
