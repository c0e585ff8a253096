"""Who led when, as the nodes themselves said and as far as they lived."""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise

import msgspec

from chaosctl.events import LEADER_CONFIRMED, LEADER_SILENT
from chaosctl.history.downtimes import DEATHS
from chaosctl.history.events import events_of
from chaosctl.history.phases import end_of
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.records import Event
from chaosctl.node.messages import RUNNER


class Change(msgspec.Struct, frozen=True):
    """From `time_ns` on these nodes led, by the events that made them leaders."""

    time_ns: int
    leading: dict[str, Event]


@dataclass
class LeaderTerm:
    """A node's time as leader of a term; `is_over` where it ended before the run did."""

    node: str
    term: int
    start_ns: int
    end_ns: int
    is_over: bool = False


@cached_per_recording
def changes_of(recording: Recording) -> list[Change]:
    """Return every change of who leads, in order; the first says that nobody does."""
    return changes_by(recording, {recording.declared.leader_event})


def changes_by(recording: Recording, names: Iterable[str | None]) -> list[Change]:
    """Return the same by the last event of one of these names that a node told, until it stepped down or died.

    What a dead incarnation wrote before it died may be read after its death, and does not count.
    """
    names, stepped_down = frozenset(names), recording.declared.stepped_down_event
    changes = [Change(-(10**18), {})]
    dead: set[tuple[str, int]] = set()
    for event in recording.events:
        leading = changes[-1].leading
        if event.role == RUNNER and event.event in DEATHS:
            dead.add((event.node, int(event.fields.get("incarnation", 0))))
        elif event.role != RUNNER and event.event in names and (event.node, event.incarnation) not in dead:
            changes.append(Change(event.time, leading | {event.node: event}))
            continue
        elif event.role == RUNNER or event.event != stepped_down:
            continue
        if event.node in leading:
            changes.append(Change(event.time, {node: made for node, made in leading.items() if node != event.node}))
    return changes


def leading_between(recording: Recording, start_ns: int, end_ns: int) -> list[dict[str, Event]]:
    """Return the different sets of leaders that there were in a span of time, both ends included."""
    changes = changes_of(recording)
    before = [change for change in changes if change.time_ns <= start_ns][-1:]
    within = [change for change in changes if start_ns < change.time_ns <= end_ns]
    return [change.leading for change in before + within]


@cached_per_recording
def terms_of(recording: Recording) -> list[LeaderTerm]:
    """Return who led from when to when, in the order they began; empty where the pattern has no leader.

    A node's term ends when it steps down, leads another one, or dies.
    """
    end_ns = end_of(recording)
    terms: list[LeaderTerm] = []
    current: dict[str, LeaderTerm] = {}
    for before, after in pairwise(changes_of(recording)):
        for node in before.leading:
            if after.leading.get(node) is not before.leading[node]:
                current[node].end_ns, current[node].is_over = after.time_ns, True
        for node, event in after.leading.items():
            if before.leading.get(node) is not event:
                term = event.fields.get("term", event.fields.get("epoch"))
                current[node] = LeaderTerm(node, term if isinstance(term, int) else 0, event.time, end_ns)
                terms.append(current[node])
    return terms


def known_until_ns(recording: Recording, led: LeaderTerm) -> int:
    """Return until when a node is known to have led: the term's end, or when it stopped answering for good.

    chaosctl asks a real server who leads. One that does not answer may have stepped down long before it says so.
    """
    until_ns = led.end_ns
    for event in events_of(recording, LEADER_SILENT, LEADER_CONFIRMED):
        if event.node == led.node and led.start_ns <= event.time < led.end_ns:
            until_ns = event.time if event.event == LEADER_SILENT else led.end_ns
    return until_ns


def leader_at(terms: list[LeaderTerm], time_ns: int) -> LeaderTerm | None:
    """Return who led at a time, its last instant included: the highest term, the latest of equals."""
    there = [led for led in terms if led.start_ns <= time_ns <= led.end_ns]
    return max(there, key=lambda led: (led.term, led.start_ns), default=None)


def leaders_between(terms: list[LeaderTerm], start_ns: int, end_ns: int) -> list[tuple[int, int, int]]:
    """Return the stretches of a time span as (begin, end, how many nodes believed to lead), in order."""
    edges = {start_ns, end_ns}
    for led in terms:
        edges.update(time for time in (led.start_ns, led.end_ns) if start_ns < time < end_ns)
    return [
        (begin, end, len({led.node for led in terms if led.start_ns <= begin and end <= led.end_ns}))
        for begin, end in pairwise(sorted(edges))
    ]
