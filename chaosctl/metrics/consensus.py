"""Paxos ballots: how many decided nothing, and how often a node took a value for chosen too early."""

from collections import defaultdict
from typing import ClassVar

from chaosctl.history.events import key_of, slot_of
from chaosctl.history.records import Event
from chaosctl.metrics.metric import Observed, Value

BALLOTS = ("promised", "proposed", "accepted", "refused")
DECISIONS = ("chosen_seen", "learned")


class PrematureBeliefs:
    """How often a node considered a value chosen before a quorum had accepted it.

    The value may still be chosen later, so no check fails. A correct proposer or learner never does this.
    """

    unit: ClassVar[str] = "beliefs"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("event:proposed",)

    def measure(self, observed: Observed) -> list[Value]:
        """Return the count; nothing without a quorum or a learned value."""
        quorum = observed.recording.declared.quorum
        accepted: defaultdict[tuple[bytes, bytes], set[str]] = defaultdict(set)
        believed = premature = 0
        for event in observed.events("accepted", *DECISIONS):
            key = (_slot(event), _ballot(event))
            if event.event == "accepted":
                accepted[key].add(event.node)
            elif "ballot" in event.fields:  # Raft also learns values, but has no ballots.
                believed += 1
                premature += len(accepted[key]) < (quorum or 0)
        return [Value(premature, believed)] if believed and quorum is not None else []


class BallotsWasted:
    """Ballots that decided nothing, because proposers competed or messages were lost."""

    unit: ClassVar[str] = "ballots"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("event:proposed",)

    def measure(self, observed: Observed) -> list[Value]:
        """Return the count; nothing if no decision names its ballot. Samples are decided slots."""
        decisive = {(_slot(event), _ballot(event)) for event in observed.events(*DECISIONS) if "ballot" in event.fields}
        slots = {slot for slot, _ in decisive}
        begun = {(_slot(event), _ballot(event)) for event in observed.events(*BALLOTS) if _slot(event) in slots}
        return [Value(len(begun - decisive), len(slots))] if slots else []


def _slot(event: Event) -> bytes:
    return key_of(slot_of(event))


def _ballot(event: Event) -> bytes:
    return key_of(event.fields.get("ballot"))
