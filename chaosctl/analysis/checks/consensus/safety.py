"""The three safety requirements of consensus, from L. Lamport, "Paxos Made Simple" (2001), section 2.1.

A value is *chosen* once a quorum of acceptors has accepted it under one ballot, even if no node learns that.
Acceptances of the same value under different ballots do not add up.

With three acceptors:

    ballot 1    n1 and n2 accept "x"    "x" is chosen
    ballot 2    n2 and n3 accept "y"    violation: "y" is chosen for the same slot

`agreement` requires one value per slot, `validity` that a client proposed it, and `learned-is-chosen` that no node
learns a value before it is chosen.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import ClassVar, NamedTuple

from chaosctl.analysis.checks.check import hosts_of
from chaosctl.analysis.checks.evidence import ballot_text, client_name, event_evidence, operation_evidence, value_text
from chaosctl.analysis.checks.needs import CompleteRun, KnownQuorum, Reported, Sent
from chaosctl.analysis.history.calls import calls_of
from chaosctl.analysis.history.event_types.consensus import Accepted, Ballot, ChosenSeen, Learned
from chaosctl.analysis.history.events import events_of, json_key
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import Operation
from chaosctl.analysis.verdict.advice import too_few_operations
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, passed, violated

SINGLE_DECREE_WORKLOAD = "consensus"
"""The workload with only one slot. Every answer in it is the chosen value, or null if the node knows none."""


class Agreement:
    """Each slot has one value: the one that a quorum accepted, learners learned and clients received.

    This includes the textbook's integrity: a learner that changes its value has learned two.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs = ()

    def judge(self, recording: Recording) -> CheckResult:
        choices = list(_choices_of(recording))
        if not choices:
            return too_few_operations(recording, "No value was chosen.")

        by_slot: dict[int, _Choice] = {}
        for choice in choices:
            first = by_slot.setdefault(choice.slot, choice)  # Every later choice for the slot must equal the first.
            if json_key(first.value) != json_key(choice.value):
                both = f"{value_text(first.value)} and {value_text(choice.value)}"
                why = f"Two values were chosen for slot {choice.slot}: {both}."
                return violated(why, *map(_source_evidence, (*first.sources, *choice.sources)))
        return passed("One value was chosen for every slot.", slots=len(by_slot), choices=len(choices))


class Validity:
    """Only values that a client proposed are chosen."""

    rank: ClassVar[Rank] = Rank.DATA
    needs = (Sent("propose"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        choices = list(_choices_of(recording))
        if not choices:
            return too_few_operations(recording, "No value was chosen.")

        proposed = {json_key(call.invoked.value) for call in calls_of(recording, "propose")}
        for choice in choices:
            if json_key(choice.value) not in proposed:
                why = f"{value_text(choice.value)} was chosen, but no client proposed it."
                return violated(why, *map(_source_evidence, choice.sources))
        return passed("Every chosen value was proposed by a client.", choices=len(choices), proposed=len(proposed))


class LearnedIsChosen:
    """Learners learn only values that a quorum of acceptors accepted in one ballot."""

    needs = (Reported("accepted"), KnownQuorum(), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        quorum = recording.info.quorum
        assert quorum is not None, "guaranteed by `needs`"
        tally = _Tally(recording)
        learned_count = 0
        # An acceptor emits its event before it sends the message that tells the learner. So when we reach a `Learned`,
        # the tally has every acceptance that the learner can know of. `ChosenSeen`, a proposer's form of learning, is
        # a subclass of `Learned`.
        for event in events_of(recording, Accepted, Learned, ChosenSeen):
            if isinstance(event, Accepted):
                tally.add(event)
            elif isinstance(event, Learned):
                learned_count += 1
                ballots = tally.ballots_for(event.slot, event.value)
                if all(len(acceptances) < quorum for acceptances in ballots):
                    why = f"{event.node} learned {value_text(event.value)} before {quorum} acceptors had accepted it."
                    return violated(why, *map(_source_evidence, chain.from_iterable(ballots)), _source_evidence(event))
        if not learned_count:
            return too_few_operations(recording, "No node learned a value.")
        return passed("Every learned value had been chosen.", learned=learned_count)


_Source = Learned | Operation | Accepted
"""A row of the recording that says something about the chosen value."""


class _Choice(NamedTuple):
    """A sign that a value is chosen: a node learned it, a client received it, or a quorum accepted it."""

    slot: int
    value: object
    sources: Sequence[_Source]


class _Tally:
    """Collects acceptances by slot, value and ballot. An acceptor that repeats itself counts once."""

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self._accepted: defaultdict[tuple[int, bytes], dict[Ballot, dict[str, Accepted]]] = defaultdict(dict)
        """By slot and the JSON of the value, then by ballot, then by acceptor."""

    def add(self, event: Accepted) -> None:
        """Count an acceptance, unless the experiment did not make its node an acceptor."""
        if event.node in hosts_of(self._recording, event.role):
            ballots = self._accepted[event.slot, json_key(event.value)]
            by_acceptor = ballots.setdefault(event.ballot, {})
            by_acceptor.setdefault(event.node, event)

    def ballots_for(self, slot: int, value: object) -> list[list[Accepted]]:
        """Return the acceptances of a value, one list per ballot, lowest ballot first."""
        ballots = self._accepted[slot, json_key(value)]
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


def _choices_of(recording: Recording) -> Iterator[_Choice]:
    """Yield every sign that a value is chosen: from learners, from clients, and from the acceptors' own events."""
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


def _source_evidence(source: _Source) -> Evidence:
    value = value_text(source.value)
    if isinstance(source, Operation):
        text = f"{source.node or 'a node'} told {client_name(source)} that {value} is chosen,"
        return operation_evidence(source, text)
    verb = "accepted" if isinstance(source, Accepted) else "learned"
    ballot = f" under ballot {ballot_text(source.ballot)}" if source.ballot else ""
    return event_evidence(source, f"{verb} {value}{ballot}")
