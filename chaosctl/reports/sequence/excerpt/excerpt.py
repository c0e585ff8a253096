"""A chosen excerpt, and which messages and events it shows.

An excerpt follows a few operations, and shows the *thread* of each: the messages and events, or *actions*, that the
operation caused. It also shows the *background* of its time span, which is what the nodes did on their own, such as an
election. Then it adds the causes of all these actions. threads.py has an example.
"""

from collections import Counter
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass
from functools import cached_property

from chaosctl.analysis.history.calls import Call
from chaosctl.reports.sequence.excerpt.examples import MAX_CANDIDATES
from chaosctl.reports.sequence.excerpt.logs import ExcerptLogs
from chaosctl.reports.sequence.excerpt.scope import FEW_CALLS, ExcerptScope
from chaosctl.reports.sequence.excerpt.trail import Trail
from chaosctl.reports.sequence.threads import Action, Emitted, TracedMessage, threads_of, with_causes

MAX_THREADS_OF_RARE_NAME = 2 * FEW_CALLS
"""A message or event that occurs in more threads is routine work. The operations of a small run stay well below."""


@dataclass(frozen=True)
class Excerpt:
    """The part of a run that a diagram shows."""

    scope: ExcerptScope
    logs: ExcerptLogs
    calls: dict[int, Call]
    """The operations to follow, by the index of their invocation. The most important comes first."""
    threads: Set[int]
    """The threads whose messages and events are shown."""
    has_background: bool = True
    lost_writes: frozenset[int] = frozenset()
    """The acknowledged writes that the diagram marks as lost later, by the index of their invocation."""
    trail: Trail | None = None
    """The actions that decided a failed check."""

    @property
    def decisive(self) -> Mapping[Action, int]:
        """The actions of the trail, each with its distance from the evidence."""
        return self.trail.distances if self.trail else {}

    def spans(self, time_ns: int) -> bool:
        """Return whether the background at this time is shown."""
        return self.has_background and self.scope.start_ns <= time_ns <= self.scope.end_ns

    @cached_property
    def actions(self) -> set[Action]:
        """The messages and events to show.

        Heartbeats, and what all nodes tell all others, would take most rows. They are shown only as causes or evidence.
        """
        wanted: list[Action] = [
            *self.logs.cited_actions,
            *self.decisive,
            *self.logs.fault_targets,
            *self.events_after_healing,
            *self.logs.milestone_events,
        ]
        for message in self.logs.messages:
            if not message.is_periodic and self._includes(message) and not message.round.is_all_to_all:
                wanted.append(message)
        wanted += filter(self._includes, self.logs.notable_events)
        found = with_causes(wanted, {*self.threads, *threads_of(self.logs.cited_actions)})
        found |= self._news_of_leaders()

        # If a shown message went to several nodes, show its siblings too. An arrow to only one node would suggest that
        # the others got nothing.
        alike: set[Action] = set()
        for action in found:
            if isinstance(action, TracedMessage) and action.delivered_ns is not None:
                alike.update(each for each in action.round.messages if each.thread == action.thread)
        return found | with_causes(alike - found, self.threads)

    @cached_property
    def events_after_healing(self) -> list[Emitted]:
        """Events that show how the two sides of a partition catch up after it heals, at most one for each side.

        The candidates are the first background events that a message from the other side caused. We choose the event
        that shares the most field values with the events of the followed operations.

        The list is empty if the diagram has something else to show after the healing: an event of a followed operation,
        or news of a leader.
        """
        partition = self.scope.partition
        if partition is None:
            return []
        later = [event for event in self.logs.notable_events if partition.end_ns <= event.row.time <= self.scope.end_ns]
        if any(event.thread in self.threads or self._tells_of_a_leader(event) for event in later):
            return []

        followed_values: set[str] = set()
        for event in self.logs.notable_events:
            if event.thread in self.threads:
                followed_values |= _values(event)

        background = [event for event in later if event.thread is None]
        found = []
        for side in partition.row.groups:
            candidates = [event for event in background if _is_caused_from_outside(event, side)][:MAX_CANDIDATES]
            if candidates:
                found.append(max(candidates, key=lambda event: len(followed_values & _values(event))))
        return found

    def _includes(self, action: Action) -> bool:
        """Return whether a message or an event belongs to a followed thread, or to the background of the time span."""
        if action.thread is not None:
            return action.thread in self.threads
        return self.spans(action.row.time) and action.name not in self._names_per_operation

    @cached_property
    def _names_per_operation(self) -> set[str]:
        """The names of the messages and events that occur in many threads, and so are the routine work of operations.

        If such a name occurs in the background, we take it for late work on some operation, and leave it out.
        """
        named_threads = {(entry.name, entry.thread) for entry in self.logs.entries if isinstance(entry, Action)}
        thread_counts = Counter(name for name, _ in named_threads)
        return {name for name, count in thread_counts.items() if count > MAX_THREADS_OF_RARE_NAME}

    def _news_of_leaders(self) -> set[Action]:
        """Return the events that tell of a leader, their direct causes, and the other events with the same causes.

        A change of leader concerns every operation. So we show the message that brought the news even if the message
        belongs to an operation that we do not follow.
        """
        news: set[Action] = set()
        causes: set[Action] = set()
        for event in self.logs.notable_events:
            if self.spans(event.row.time) and self._tells_of_a_leader(event):
                news.add(event)
                causes.update(event.causes)
        effects = {event for event in self.logs.notable_events if not causes.isdisjoint(event.causes)}
        return news | causes | effects

    def _tells_of_a_leader(self, event: Emitted) -> bool:
        return event.row.event in self.logs.leader_event_names or "leader" in event.row.fields


def _is_caused_from_outside(event: Emitted, side: Sequence[str]) -> bool:
    """Return whether an event happened on this side of a partition, because of a message from elsewhere."""
    if event.row.node not in side:
        return False
    return any(isinstance(cause, TracedMessage) and cause.sender not in side for cause in event.causes)


def _values(event: Emitted) -> set[str]:
    return set(map(repr, event.row.fields.items()))
