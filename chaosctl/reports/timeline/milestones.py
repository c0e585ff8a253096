"""The *milestones* of a run: the moments that its protocol is about. The timeline and the diagram begin with these.

    0.040 s  ballot 1.n3 chooses value 3 (accepted by n3, n4, n5)
    0.050 s  n1 learns value 3 (first of 5 times)

An event says that it is one (`Event.is_milestone`). Only the choice of a value in Paxos is the event of no single node.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from chaosctl.analysis.history.choices import first_choices
from chaosctl.analysis.history.event_types import MalformedEventError
from chaosctl.analysis.history.events import node_events
from chaosctl.analysis.history.recording import Recording, cached_per_recording
from chaosctl.reports.sequence.threads import work_id
from chaosctl.reports.sequence.words import words_for
from chaosctl.reports.wording.formatting import join_nonempty


class Milestone(NamedTuple):
    """The first milestone of its kind, and the IDs of the events that make it."""

    time_ns: int
    text: str
    events: tuple[str, ...]
    nodes: tuple[str, ...]
    name: str = ""
    """That of its event, if it is a single one."""


@cached_per_recording
def milestones_of(recording: Recording) -> list[Milestone]:
    """Return the first milestone of each kind, in order of time."""
    return sorted([*_choices(recording), *_first_events(recording)], key=lambda milestone: milestone.time_ns)


def _choices(recording: Recording) -> Iterator[Milestone]:
    with suppress(MalformedEventError):  # The checks report it.
        for quorum in first_choices(recording):
            last = quorum[-1]
            choice = words_for("", {"value": last.value}, "chooses value {value}")
            acceptors = ", ".join(sorted(event.node for event in quorum))
            text = f"ballot {'.'.join(map(str, last.ballot))} {choice} (accepted by {acceptors})"
            yield Milestone(last.time, text, tuple(event.id for event in quorum), tuple(event.node for event in quorum))


def _first_events(recording: Recording) -> Iterator[Milestone]:
    info = recording.info
    for name in info.vocabulary.milestones:
        if rows := node_events(recording, name):
            first = rows[0]
            text = f"{first.node} {words_for(name, first.fields, info.vocabulary.event_captions.get(name))}"
            work = work_id(info, first.fields)
            count = f"first of {len(rows)} times" if len(rows) > 1 else ""
            remarks = join_nonempty(", ", f"for {work}" if work else "", count)
            yield Milestone(first.time, f"{text} ({remarks})" if remarks else text, (first.id,), (first.node,), name)
