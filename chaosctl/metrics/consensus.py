"""Paxos ballots: how many decided nothing, and how often a node took a value for chosen too early."""

from collections import defaultdict
from typing import ClassVar

from chaosctl.history.event_types.consensus import (
    Accepted,
    Ballot,
    BallotRefused,
    ChosenSeen,
    Learned,
    Promised,
    ProposalEvent,
    Proposed,
)
from chaosctl.history.events import events_of, was_emitted
from chaosctl.history.measurements import MeasuredValue
from chaosctl.metrics.metric import Observed


class PrematureBeliefs:
    """How often a node considered a value chosen before a quorum had accepted it.

    The value may still be chosen later, so no check fails. A correct proposer or learner never does this.
    """

    unit: ClassVar[str] = "beliefs"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("event:proposed",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing without a quorum or a learned value."""
        quorum = observed.recording.info.quorum
        if quorum is None or not was_emitted(observed.recording, "learned", "chosen_seen"):
            return []
        acceptors: defaultdict[tuple[int, Ballot], set[str]] = defaultdict(set)
        beliefs = premature = 0
        for event in events_of(observed.recording, Accepted, Learned, ChosenSeen):
            if isinstance(event, Accepted):
                acceptors[event.slot, event.ballot].add(event.node)
            elif isinstance(event, Learned) and event.ballot:
                beliefs += 1
                premature += len(acceptors[event.slot, event.ballot]) < quorum
        return [MeasuredValue(premature, beliefs)] if beliefs else []


class BallotsWasted:
    """Ballots that decided nothing, because proposers competed or messages were lost."""

    unit: ClassVar[str] = "ballots"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("event:proposed",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing if no decision names its ballot. Samples are decided slots."""
        recording = observed.recording
        decisive = {(event.slot, event.ballot) for event in events_of(recording, Learned, ChosenSeen) if event.ballot}
        if not decisive:
            return []
        slots = {slot for slot, _ in decisive}
        steps: list[Promised | ProposalEvent | BallotRefused] = events_of(
            recording, Promised, Proposed, Accepted, BallotRefused
        )
        begun = {(step.slot or 0, step.ballot) for step in steps}
        return [MeasuredValue(sum(slot in slots for slot, _ in begun - decisive), len(slots))]
