"""Paxos ballots: how many decided nothing, and how often a node took a value for chosen too early.

A *ballot* is one attempt of a proposer to get a value chosen. A *slot* is a position in the log of Multi-Paxos;
single-decree Paxos has only slot 0. A value is chosen once a quorum of acceptors has accepted it in one ballot.
"""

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
                if len(acceptors[event.slot, event.ballot]) < quorum:
                    premature += 1
        return [MeasuredValue(premature, beliefs)] if beliefs else []


class BallotsWasted:
    """Ballots that decided nothing, because proposers competed or messages were lost."""

    unit: ClassVar[str] = "ballots"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("event:proposed",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing if no decision names its ballot. Samples are decided slots."""
        decisions = events_of(observed.recording, Learned, ChosenSeen)
        decisive = {(event.slot, event.ballot) for event in decisions if event.ballot}
        if not decisive:
            return []
        decided_slots = {slot for slot, _ in decisive}

        steps: list[Promised | ProposalEvent | BallotRefused] = events_of(
            observed.recording, Promised, Proposed, Accepted, BallotRefused
        )
        begun = {(step.slot or 0, step.ballot) for step in steps}
        # In a slot that is still open, a ballot may yet decide.
        wasted = [ballot for slot, ballot in begun - decisive if slot in decided_slots]
        return [MeasuredValue(len(wasted), samples=len(decided_slots))]
