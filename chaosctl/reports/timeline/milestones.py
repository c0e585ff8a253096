"""The *milestones* of a run: the key moments of its protocol, with which the timeline and the diagram begin.

    0.040 s  ballot 1.n3 chooses value 3 (accepted by n3, n4, n5)
    0.050 s  n1 learns value 3 (first of 5 nodes)

Most milestones are a single event of one node, like the second line. A pattern marks such types of event with
`Event.is_milestone`. The first line is the exception: Paxos chooses a value at the moment when a quorum has accepted
it. No node sees that moment, so this module derives it from the events of all acceptors in the quorum.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.chosen_values import first_choices
from chaosctl.recording.event_types import MalformedEventError
from chaosctl.recording.events import node_events
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.records import EventRow
from chaosctl.reports.sequence.threads import work_id
from chaosctl.reports.sequence.words import words_for


class Milestone(NamedTuple):
    """A key moment of a run, with the IDs of the events behind it and the nodes that recorded those events."""

    time_ns: int
    text: str
    events: tuple[str, ...]
    nodes: tuple[str, ...]


@cached_per_recording
def milestones_of(recording: Recording) -> list[Milestone]:
    """Return the first milestone of each kind, in order of time."""
    return sorted([*_choices(recording), *_first_events(recording)], key=lambda milestone: milestone.time_ns)


def _choices(recording: Recording) -> Iterator[Milestone]:
    """Yield the moment at which single-decree Paxos first chose each value. Only a bug chooses a second value."""
    with suppress(MalformedEventError):  # The checks already report a malformed event.
        for quorum in first_choices(recording):
            deciding = quorum[-1]  # This acceptance completed the quorum.
            ballot = ".".join(map(str, deciding.ballot))
            # A choice is no event, so it has no name. `words_for` serves to print the value as all captions do.
            choice = words_for(name="", fields={"value": deciding.value}, caption="chooses value {value}")
            acceptors = tuple(event.node for event in quorum)
            text = f"ballot {ballot} {choice} (accepted by {', '.join(sorted(acceptors))})"
            yield Milestone(deciding.time, text, events=tuple(event.id for event in quorum), nodes=acceptors)


def _first_events(recording: Recording) -> Iterator[Milestone]:
    """Yield the first event of each type that the pattern marks as a milestone."""
    info = recording.info
    for name in info.vocabulary.milestones:
        events = node_events(recording, name)
        if not events:
            continue
        first = events[0]
        caption = info.vocabulary.event_captions.get(name)
        text = f"{first.node} {words_for(name, first.fields, caption)}"

        remarks = []
        if transaction_or_task := work_id(info, first.fields):
            remarks.append(f"for {transaction_or_task}")
        if len(events) > 1:
            remarks.append(_place_among(events))
        if remarks:
            text += f" ({', '.join(remarks)})"
        yield Milestone(first.time, text, events=(first.id,), nodes=(first.node,))


def _place_among(events: Sequence[EventRow]) -> str:
    """Return the remark on the first of several events. It must not credit one node with the events of others."""
    node_count = len({event.node for event in events})
    if node_count == 1:
        return f"first of {len(events)} times"
    if node_count == len(events):
        return f"first of {node_count} nodes"
    return f"first of {len(events)} times on {node_count} nodes"
