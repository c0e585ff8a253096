"""Reads the logs around the scope of an excerpt, and finds its evidence, milestones and fault targets in them."""

from array import array
from bisect import bisect_left
from collections import deque
from collections.abc import Sequence, Set
from functools import cached_property
from itertools import compress, takewhile
from operator import attrgetter

from chaosctl.analysis.facts.consensus.leadership import terms_of
from chaosctl.analysis.facts.run.fault_impact import MAX_TRIGGER_NS
from chaosctl.analysis.facts.run.phases import FaultPeriod
from chaosctl.faults.node_faults import Operator
from chaosctl.node.variables import VARIABLES_CHANGED
from chaosctl.recording.calls import Call, workload_calls
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.spans import Span
from chaosctl.reports.sequence.excerpt.scope import MARGIN_NS, ExcerptScope
from chaosctl.reports.sequence.threads import Action, Emitted, Entry, TracedMessage, work_id
from chaosctl.reports.sequence.tracing import entries_within
from chaosctl.support.units import NS_PER_MS

SHORT_MARGIN_NS = 100 * NS_PER_MS
"""How long after a milestone or an early operation the logs are read."""

MAX_DISTANCE = 2
"""How many messages we follow back from the one that caused a cited step: from a vote to its request, and one more."""

MAX_HELD_BACK = 5

MAX_TRACED_CALLS = 1000
"""The excerpt of a pass is *busy* if more operations succeed in it. To trace one costs more than to simulate it."""

CALLS_AROUND_CHANGE = 30
"""How many successes before and after each change a busy excerpt traces. Its examples are among these."""


class ExcerptLogs:
    """All that the logs have in and around an excerpt, whether or not the diagram shows it."""

    def __init__(self, info: RunInfo, scope: ExcerptScope, entries: Sequence[Entry]) -> None:
        self._scope = scope
        self.entries = entries
        leader_event_names = frozenset(filter(None, [info.leader_event, info.stepped_down_event]))
        self.notable_event_names = leader_event_names.union(
            info.vocabulary.event_captions, info.vocabulary.milestones, [VARIABLES_CHANGED]
        )

    @cached_property
    def messages(self) -> list[TracedMessage]:
        return [entry for entry in self.entries if isinstance(entry, TracedMessage)]

    @cached_property
    def events(self) -> list[Emitted]:
        return [entry for entry in self.entries if isinstance(entry, Emitted)]

    @cached_property
    def notable_events(self) -> list[Emitted]:
        """The events that a diagram may show even if they are no evidence."""
        return [event for event in self.events if event.row.event in self.notable_event_names]

    @cached_property
    def cited_actions(self) -> list[Action]:
        """The messages and events of the evidence."""
        messages = [message for message in self.messages if message.row.id in self._scope.evidence.message_ids]
        return [*messages, *(event for event in self.events if event.row.id in self._scope.evidence.event_ids)]

    @cached_property
    def milestone_events(self) -> list[Emitted]:
        ids = set().union(*(milestone.events for milestone in self._scope.milestones))
        return [event for event in self.events if event.row.id in ids]

    @cached_property
    def fault_targets(self) -> list[Action]:
        """The message or event at which each fault struck. A fault that has none is left out.

        This is the first message that the fault picked, or the message or event that triggered the fault. For the
        command of an operator, it is the event with which a node obeyed.
        """
        targets = map(self._target_of, self._scope.faults)
        return [action for action in targets if action is not None]

    def _target_of(self, fault: FaultPeriod) -> Action | None:
        if fault.row.fault.match_table():
            for message in self.messages:
                if fault.row.occurrence in message.faults:
                    return message

        def distance_ns(action: Action) -> int:
            return abs(action.row.time - fault.start_ns)

        actions = [entry for entry in self.entries if isinstance(entry, Action)]
        near = [action for action in actions if distance_ns(action) <= MAX_TRIGGER_NS]
        for action in sorted(near, key=distance_ns):
            if _is_trigger(action, fault) or _obeys_operator(action, fault):
                return action
        return None


def read_logs(
    recording: Recording, scope: ExcerptScope, *, script: Sequence[Call] = (), early: Sequence[Call] = ()
) -> ExcerptLogs:
    """Return the logs around a scope. Raises BadInput for a damaged log.

    They also cover the calls of a `script`, and the `early` calls, which may lie long before the scope and
    must be in order of answer.
    """
    calls = [*scope.evidence.calls.values(), *script]
    first_ns = min([scope.start_ns, *(call.invoked.time for call in calls)]) - MARGIN_NS
    last_ns = max([scope.end_ns + 2 * MARGIN_NS, scope.evidence.last_ns, *(call.ended_ns for call in calls)])
    decisive = [(at_ns - SHORT_MARGIN_NS, at_ns + SHORT_MARGIN_NS) for at_ns in _decisive_times_ns(recording, scope)]
    for fault in scope.faults:  # For a fault before `first_ns`, read only the instants of its start and end.
        decisive += [(at_ns, at_ns + 1) for at_ns in (fault.start_ns, fault.end_ns) if at_ns < first_ns]
    spans = [(each.time_ns - MARGIN_NS, each.time_ns + SHORT_MARGIN_NS) for each in scope.milestones]
    if early:
        spans.append((min(call.invoked.time for call in early), early[-1].ended_ns + SHORT_MARGIN_NS))

    if busy_spans := _spans_if_busy(recording, scope, first_ns, last_ns):
        entries = entries_within(recording, [*spans, *busy_spans], decisive=decisive)
        if not any(_is_lost_work(recording.info, entry) for entry in entries):
            # A message that is on its way when a span ends would be drawn as arrived, but may have been lost.
            return ExcerptLogs(recording.info, scope, [entry for entry in entries if not _is_in_flight(entry)])
    entries = entries_within(recording, [*spans, (first_ns, last_ns)], decisive=decisive)
    return ExcerptLogs(recording.info, scope, entries)


def _is_lost_work(info: RunInfo, entry: Entry) -> bool:
    """Return whether it is a lost message of a transaction or task, which may be retried long after any change."""
    return isinstance(entry, TracedMessage) and bool(entry.lost_because) and bool(work_id(info, entry.fields))


def _is_in_flight(entry: Entry) -> bool:
    if not isinstance(entry, TracedMessage):
        return False
    return entry.delivered_ns is None and not entry.lost_because and not entry.is_ignored


def _spans_if_busy(recording: Recording, scope: ExcerptScope, first_ns: int, last_ns: int) -> list[Span]:
    """Return the times around the *changes* of faults and leaders, or [] if everything between two times is traced.

    The margins are counted in successes, so an outage that begins or ends with a change is traced whole:

        successes   ||||||||||||||||         ||||||||||||||||||||||||||||||||||||
        changes                     crash   new leader             restart
        traced                  [----------------]             [-------]
    """
    successes = [
        call for call in workload_calls(recording) if first_ns <= call.sent_ns <= last_ns and call.outcome == "ok"
    ]
    may_strike_later = any(fault.row.fault.match_table() for fault in scope.faults)  # It waits for its message.
    if len(successes) <= MAX_TRACED_CALLS or scope.is_of_failure or may_strike_later:
        return []

    changes_ns = [scope.start_ns, *(fault.end_ns for fault in scope.faults)]
    changes_ns += [term.start_ns for term in terms_of(recording) if scope.start_ns < term.start_ns <= scope.end_ns]
    return [_span_around(change_ns, successes, (first_ns, last_ns)) for change_ns in changes_ns]


def _span_around(change_ns: int, successes: Sequence[Call], whole: Span) -> Span:
    """Return the time of the successes around a change. On a side with too few, it reaches to the end of `whole`."""
    start_ns, end_ns = whole
    position = bisect_left(successes, change_ns, key=attrgetter("sent_ns"))
    if position >= CALLS_AROUND_CHANGE:
        start_ns = successes[position - CALLS_AROUND_CHANGE].sent_ns
    following = successes[position : position + CALLS_AROUND_CHANGE]
    if len(following) == CALLS_AROUND_CHANGE:
        end_ns = max(call.ended_ns for call in following)
    return start_ns, max(end_ns, change_ns + SHORT_MARGIN_NS)


def _decisive_times_ns(recording: Recording, scope: ExcerptScope) -> list[int]:
    """Return when the evidence happened, and when the messages behind it were sent and delivered, however long ago.

    These messages are the recorded causes of the cited events, and the last ones that a fault has held back.
    """
    evidence = scope.evidence
    if not scope.is_of_failure:
        return []
    sent, causes, delivered = _ByMessage(), _ByMessage(), _ByMessage()
    held_back: deque[int] = deque(maxlen=MAX_HELD_BACK)
    for row in takewhile(lambda row: row.time <= evidence.last_ns, recording.messages()):
        if row.status == "sent":
            sent.add(row.id, row.time)
            causes.add(row.id, row.cause)
        elif row.status == "delivered":
            delivered.add(row.id, row.time)
            if row.faults:
                held_back.append(row.id)

    events = [row for row in recording.events if row.id in evidence.event_ids] if evidence.event_ids else []
    times_ns = [row.time for row in events]
    for call in evidence.calls.values():
        times_ns += [row.time for row in call.rows]
    message_ids = {*evidence.message_ids, *held_back, *(row.cause for row in events)}
    for _ in range(MAX_DISTANCE + 1):
        sent_ns = sent.select(message_ids)
        times_ns += [*sent_ns.values(), *delivered.select(sent_ns.keys()).values()]
        message_ids = set(causes.select(message_ids).values())
    return times_ns


class _ByMessage:
    """A number for each message of a run. It takes a tenth of the memory of a dict, and is asked only a few times."""

    def __init__(self) -> None:
        self._pairs = array("q")

    def add(self, message_id: int, number: int) -> None:
        try:  # noqa: SIM105 - `suppress` is too slow for millions of rows.
            self._pairs.fromlist([message_id, number])
        except OverflowError:  # Only a damaged log has such a number.
            pass

    def select(self, message_ids: Set[int]) -> dict[int, int]:
        """Return the last number of each of these messages that has one."""
        if not message_ids:
            return {}
        ids, numbers = self._pairs[::2], self._pairs[1::2]
        return dict(compress(zip(ids, numbers, strict=True), map(message_ids.__contains__, ids)))


def _is_trigger(action: Action, fault: FaultPeriod) -> bool:
    """Return whether an action, which happened close to the start of a fault, is what the fault waited for."""
    if action.name == "point_reached":
        return True
    return action.node == fault.row.fired_by and action.name == fault.row.trigger


def _obeys_operator(action: Action, fault: FaultPeriod) -> bool:
    """Return whether a node reports on a transaction after it got this command from an operator."""
    if not isinstance(fault.row.fault, Operator) or not isinstance(action, Emitted):
        return False
    return action.row.node in fault.row.targets and action.row.time >= fault.start_ns and "gid" in action.fields
