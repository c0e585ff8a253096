"""Chooses the *excerpt* of a run: the small part that its sequence diagram shows.

Suppose that a leader crashes in a run of a thousand operations. A reader wants to see the crash, an operation that
failed, the election, and an operation that the new leader served. `choose_excerpt` gets there by three choices:

1. The time span. If a check failed, the span reaches from the faults to blame to the check's evidence. Otherwise it
   covers the first fault and the recovery.
2. The few operations to follow. We follow the operations behind the evidence and the milestones, and the victim.
   `_ExampleCalls` adds operations that show how the system serves with and without the fault. A rival comes last.
3. The messages and events: all that these operations caused, the background of the time span, and what led to them.

This module uses these terms:

- A *thread* is an operation with all that it caused. The *background* is what nodes did on their own (threads.py).
- A *milestone* is a moment that the protocol is about, such as the choice of a value in Paxos.
- The *victim* is the operation that a fault was aimed at, for example because one of its messages triggered the fault.
- *Rivals* are operations that race with each other, such as two proposals in Paxos.
- An *action* is a message or an event. The *round* of a message is the broadcast, or the answers to one, that it is in.
- A *step* is here a part of a stepwise plan: the faults between two recoveries. It is no arrow or note.

The diagram of an application needs no excerpt, because it follows a single request (request.py).
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from chaosctl.analysis.history.calls import Call, calls_of, workload_calls
from chaosctl.analysis.history.files.findings import CheckResult, Evidence
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.spans import merge_spans
from chaosctl.analysis.history.steps import recorded_steps
from chaosctl.faults.node_faults import Operator
from chaosctl.node.variables import VARIABLES_CHANGED
from chaosctl.reports.sequence.threads import (
    Action,
    Emitted,
    Entry,
    Thread,
    TracedMessage,
    entries_between,
    thread_of_command,
    with_causes,
)
from chaosctl.reports.sequence.words import MAX_TRIGGER_NS
from chaosctl.reports.timeline.milestones import Milestone, milestones_of
from chaosctl.support.units import NS_PER_MS

# How many pieces of a check's evidence an excerpt shows, and how many faults to blame.
MAX_FACTS = 4
MAX_FAULTS = 5

MAX_CITED_PER_PIECE = 2
"""How many events, messages and operations an excerpt takes from one piece of evidence."""

MAX_INVOLVED = 3
"""How many of the operations that rule out an impossible answer are shown."""

MAX_FAULTS_OF_SMALL_RUN = 10
"""If a failed run has at most this many faults, its excerpt shows every fault before the failure.

Such a run may come from `shrink`, which leaves only the faults that the failure needs.
"""

MAX_STEPS_OF_SMALL_PLAN = 3
"""If a failed stepwise run has more steps than this, its excerpt shows only the faults of the steps to blame."""

MAX_SCRIPTED_CALLS = 6
"""A run with no more operations than this counts as *scripted*, and is shown from its start."""

MAX_THREADS_OF_RARE_NAME = 2 * MAX_SCRIPTED_CALLS
"""A message or event that occurs in more threads is routine work. The operations of a scripted run stay well below."""

MAX_RIVALS = 2

MAX_CANDIDATES = 20
"""When we look for the most telling operation or event, we compare only this many candidates."""

MARGIN_NS = 500 * NS_PER_MS
"""How long before an excerpt the logs are read, and how long after a fault the nodes' recovery counts as part of it."""

SHORT_MARGIN_NS = 100 * NS_PER_MS
"""How long after a milestone or an early operation the logs are read."""

MAX_PRELUDE_NS = 3000 * NS_PER_MS
"""How far before a failure the time span may be extended to include an earlier fault.

A fault that lies further back still gets its own rows, but the logs between it and the excerpt are not read.
"""

MAX_OVERDUE_NS = 50 * NS_PER_MS
"""An unserved operation shows the effect of a fault only if it was due at most this long before the fault."""


@dataclass(frozen=True)
class Cited:
    """What the evidence of a failed check cites, by index or ID. It is empty if no check failed."""

    calls: frozenset[int] = frozenset()
    events: frozenset[str] = frozenset()
    messages: frozenset[int] = frozenset()
    last_ns: int = 0
    """The time of the last evidence, or 0 without any. Other code tells a failure from a pass by this."""


@dataclass(frozen=True)
class Excerpt:
    """The part of a run that a diagram shows. `entries` and `threads` are empty until the logs are read."""

    start_ns: int
    end_ns: int
    """The background is shown between these times. Operations and evidence may lie outside."""
    faults: list[FaultPeriod]
    calls: dict[int, Call] = field(default_factory=dict)
    """The operations to follow, by the index of their invocation. The most important comes first."""
    evidence: Cited = Cited()
    entries: Sequence[Entry] = ()
    """All that the logs have in and around the excerpt."""
    threads: frozenset[int] = frozenset()
    """The threads whose messages and events are shown."""
    shown_events: frozenset[str] = frozenset()
    """The names of the events that are shown even if they are no evidence."""
    leader_events: frozenset[str] = frozenset()
    """The names of the events with which a node becomes the leader or steps down. `shown_events` includes them."""
    milestones: Sequence[Milestone] = ()
    """The milestones to show, even outside the time span. A failure shows none, to leave the rows to its evidence."""
    shows_each_fault: bool = False
    """Whether every fault gets a row of its own, even a fault that only hits single messages."""
    has_background: bool = True
    lost_writes: frozenset[int] = frozenset()
    """The acknowledged writes that the diagram marks as lost later, by the index of their invocation."""

    @cached_property
    def messages(self) -> list[TracedMessage]:
        return [entry for entry in self.entries if isinstance(entry, TracedMessage)]

    @cached_property
    def events(self) -> list[Emitted]:
        return [entry for entry in self.entries if isinstance(entry, Emitted)]

    @property
    def partition(self) -> FaultPeriod | None:
        """The first of its faults that cuts the nodes in two."""
        return next((fault for fault in self.faults if len(fault.row.groups) == 2), None)

    def spans(self, time_ns: int) -> bool:
        """Return whether the background at this time is shown."""
        return self.has_background and self.start_ns <= time_ns <= self.end_ns

    @cached_property
    def actions(self) -> set[Action]:
        """The messages and events to show.

        Heartbeats, and what all nodes tell all others, would take most rows. They are shown only as causes or evidence.
        """
        wanted: list[Action] = [*self.cited, *self.fault_targets, *self.events_after_healing, *self.milestone_events]
        for message in self.messages:
            if not message.is_periodic and self._includes(message) and not _is_all_to_all(message):
                wanted.append(message)
        wanted += filter(self._includes, self._notable_events)
        found = with_causes(wanted, self.threads.union(_threads_of(self.cited)))
        found |= self._news_of_leaders()

        # If a shown message went to several nodes, show its siblings too. An arrow to only one node would suggest that
        # the others got nothing.
        alike: set[Action] = set()
        for action in found:
            if isinstance(action, TracedMessage) and action.delivered_ns is not None:
                alike.update(each for each in action.round if each.thread == action.thread)
        return found | with_causes(alike - found, self.threads)

    @cached_property
    def cited(self) -> list[Action]:
        """The messages and events of the evidence."""
        messages = [message for message in self.messages if message.row.id in self.evidence.messages]
        return [*messages, *(event for event in self.events if event.row.id in self.evidence.events)]

    @cached_property
    def milestone_events(self) -> list[Emitted]:
        ids = set().union(*(milestone.events for milestone in self.milestones))
        return [event for event in self.events if event.row.id in ids]

    @cached_property
    def fault_targets(self) -> list[Action]:
        """The message or event at which each fault struck. A fault that has none is left out.

        This is the first message that the fault picked, or the message or event that triggered the fault. For the
        command of an operator, it is the event with which a node obeyed.
        """
        targets = map(self._target_of, self.faults)
        return [action for action in targets if action is not None]

    @cached_property
    def events_after_healing(self) -> list[Emitted]:
        """Events that show how the two sides of a partition catch up after it heals, at most one for each side.

        The candidates are the first background events that a message from the other side caused. We choose the event
        that shares the most field values with the events of the followed operations.

        The list is empty if the diagram has something else to show after the healing: an event of a followed operation,
        or news of a leader.
        """
        partition = self.partition
        if partition is None:
            return []
        later = [event for event in self._notable_events if partition.end_ns <= event.row.time <= self.end_ns]
        if any(event.thread in self.threads or self._tells_of_a_leader(event) for event in later):
            return []

        followed_values: set[str] = set()
        for event in self._notable_events:
            if event.thread in self.threads:
                followed_values |= _values(event)

        background = [event for event in later if event.thread is None]
        found = []
        for side in partition.row.groups:
            candidates = [event for event in background if _is_caused_from_outside(event, side)][:MAX_CANDIDATES]
            if candidates:
                found.append(max(candidates, key=lambda event: len(followed_values & _values(event))))
        return found

    @cached_property
    def _notable_events(self) -> list[Emitted]:
        return [event for event in self.events if event.row.event in self.shown_events]

    def _news_of_leaders(self) -> set[Action]:
        """Return the events that tell of a leader, their direct causes, and the other events with the same causes.

        A change of leader concerns every operation. So we show the message that brought the news even if the message
        belongs to an operation that we do not follow.
        """
        news: set[Action] = set()
        causes: set[Action] = set()
        for event in self._notable_events:
            if self.spans(event.row.time) and self._tells_of_a_leader(event):
                news.add(event)
                causes.update(event.causes)
        effects = {event for event in self._notable_events if not causes.isdisjoint(event.causes)}
        return news | causes | effects

    def _includes(self, action: Action) -> bool:
        """Return whether a message or an event belongs to a followed thread, or to the background of the time span."""
        if action.thread is not None:
            return action.thread in self.threads
        return self.spans(action.row.time) and action.name not in self._names_per_operation

    def _tells_of_a_leader(self, event: Emitted) -> bool:
        return event.row.event in self.leader_events or "leader" in event.row.fields

    def _target_of(self, fault: FaultPeriod) -> Action | None:
        if fault.row.fault.single_messages():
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

    @cached_property
    def _names_per_operation(self) -> set[str]:
        """The names of the messages and events that occur in many threads, and so are the routine work of operations.

        If such a name occurs in the background, we take it for late work on some operation, and leave it out.
        """
        named_threads = {(entry.name, entry.thread) for entry in self.entries if isinstance(entry, Action)}
        thread_counts = Counter(name for name, _ in named_threads)
        return {name for name, count in thread_counts.items() if count > MAX_THREADS_OF_RARE_NAME}


def choose_excerpt(recording: Recording, failed: CheckResult | None) -> Excerpt:
    """Return the excerpt that explains a failed check. If `failed` is None, return the excerpt of the first fault.

    Raises BadInput for a damaged log.
    """
    if failed:
        excerpt = excerpt_of_failure(recording, failed)
        excerpt = _with_earlier_faults(excerpt, _related_faults(recording, excerpt))
    else:
        excerpt = replace(_excerpt_of_first_fault(recording), milestones=milestones_of(recording))

    workload = workload_calls(recording)
    early: list[Call] = []  # The candidates for the example of a normal operation.
    if is_scripted(recording):
        # A scripted run is shown from its start, unless it failed in a long stepwise plan. A service that only elects a
        # leader can have such a plan, and counts as scripted because it has no operations.
        if not failed or len(recorded_steps(recording)) <= MAX_STEPS_OF_SMALL_PLAN:
            excerpt = replace(excerpt, start_ns=0, calls=excerpt.calls | _by_index(_with_few_rivals(workload)))
    elif not failed:
        early = _early_calls(recording, excerpt)
    excerpt = _with_logs(recording, excerpt, early)
    excerpt = _with_named_calls(excerpt, calls_of(recording))

    victim = _victim(excerpt, workload)
    threads = _required_threads(excerpt, victim)
    calls = excerpt.calls | _by_index(call for call in workload if call.invoked.index in threads)
    if not is_scripted(recording):
        calls |= _by_index(_ExampleCalls(recording, excerpt, early, victim).choose())
        if not failed and (rival := _rival(excerpt, calls, _by_index(workload))):
            calls[rival.invoked.index] = rival

    # Follow the messages of all chosen operations except final reads, whose messages do not explain their answers.
    threads.update(index for index, call in calls.items() if not call.invoked.final)
    end_ns = excerpt.end_ns
    if not failed and not excerpt.faults:  # There is only normal work to show, so end with the chosen operations.
        end_ns = max((call.ended_ns for call in calls.values()), default=MARGIN_NS)
    return replace(excerpt, end_ns=end_ns, calls=calls, threads=frozenset(threads))


def excerpt_of_operations(recording: Recording, missed: CheckResult) -> Excerpt:
    """Return the excerpt of a missed threshold: one operation that missed it, with its causes and its fault.

    It has no background, because an election that merely happened at the same time would seem to be the cause.
    """
    cited = [piece for piece in missed.evidence if piece.operations]
    excerpt = excerpt_of_failure(recording, CheckResult(missed.result, evidence=cited[:1]))
    excerpt = _with_logs(recording, excerpt, early=())
    return replace(excerpt, threads=frozenset(excerpt.calls), has_background=False)


def _with_logs(recording: Recording, excerpt: Excerpt, early: Sequence[Call]) -> Excerpt:
    """Return the excerpt with the logs around its time span, operations, evidence, milestones and early calls."""
    calls = excerpt.calls.values()
    first_ns = min([excerpt.start_ns, *(call.invoked.time for call in calls)]) - MARGIN_NS
    last_ns = max([excerpt.end_ns + 2 * MARGIN_NS, excerpt.evidence.last_ns, *(call.ended_ns for call in calls)])
    spans = [(first_ns, last_ns)]
    for fault in excerpt.faults:  # For a fault before `first_ns`, read only the instants of its start and end.
        spans += [(at_ns, at_ns + 1) for at_ns in (fault.start_ns, fault.end_ns) if at_ns < first_ns]
    spans += [(each.time_ns - MARGIN_NS, each.time_ns + SHORT_MARGIN_NS) for each in excerpt.milestones]
    if early:
        spans.append((min(call.invoked.time for call in early), early[-1].ended_ns + SHORT_MARGIN_NS))
    entries: list[Entry] = []
    for span in merge_spans(spans):
        entries += entries_between(recording, *span)

    info = recording.info
    leader_events = frozenset(filter(None, [info.leader_event, info.stepped_down_event]))
    return replace(
        excerpt,
        entries=entries,
        shown_events=leader_events.union(
            info.vocabulary.event_captions, info.vocabulary.milestones, [VARIABLES_CHANGED]
        ),
        leader_events=leader_events,
    )


def _is_all_to_all(message: TracedMessage) -> bool:
    senders = {each.row.process for each in message.round}
    return len(senders) > 1 and senders <= {each.row.dest for each in message.round}


def _is_trigger(action: Action, fault: FaultPeriod) -> bool:
    """Return whether an action, which happened close to the start of a fault, is what the fault waited for."""
    if action.name == "point_reached":
        return True
    node = action.row.process if isinstance(action, TracedMessage) else action.row.node
    return node == fault.row.fired_by and action.name == fault.row.trigger


def _obeys_operator(action: Action, fault: FaultPeriod) -> bool:
    """Return whether a node reports on a transaction after it got this command from an operator."""
    if not isinstance(fault.row.fault, Operator) or not isinstance(action, Emitted):
        return False
    return action.row.node in fault.row.targets and action.row.time >= fault.start_ns and "gid" in action.fields


def _is_caused_from_outside(event: Emitted, side: Sequence[str]) -> bool:
    """Return whether an event happened on this side of a partition, because of a message from elsewhere."""
    if event.row.node not in side:
        return False
    return any(isinstance(cause, TracedMessage) and cause.row.process not in side for cause in event.causes)


def _values(event: Emitted) -> set[str]:
    return set(map(repr, event.row.fields.items()))


def is_scripted(recording: Recording) -> bool:
    """Return whether a run has so few operations that its excerpt begins at time 0."""
    return len(workload_calls(recording)) <= MAX_SCRIPTED_CALLS


def _by_index(calls: Iterable[Call]) -> dict[int, Call]:
    return {call.invoked.index: call for call in calls}


# 1. The time span, with its faults and evidence.


def _excerpt_of_first_fault(recording: Recording) -> Excerpt:
    phases = Phases.of(recording)
    # An instant command at time 0 is only part of the setup.
    faults = [fault for fault in phases.faults if fault.end_ns > 0] or list(phases.faults)
    limit = MAX_FAULTS if is_scripted(recording) else 1
    faults = faults[:limit]
    if not faults:
        return Excerpt(0, MARGIN_NS, faults)

    healed_ns = max(fault.end_ns for fault in faults)
    end_ns = healed_ns + MARGIN_NS
    later_faults = [fault for fault in phases.faults if fault.start_ns > healed_ns]
    if later_faults:
        end_ns = min(end_ns, later_faults[0].start_ns - 1)
    return Excerpt(faults[0].start_ns, end_ns, faults)


def excerpt_of_failure(recording: Recording, check: CheckResult) -> Excerpt:
    """Return the faults to blame and the evidence to draw, without reading the log of messages."""
    phases = Phases.of(recording)
    calls = _cited_calls(recording, check)
    times_ns = [piece.time_ns for piece in check.evidence if piece.time_ns is not None]
    for call in calls:
        times_ns += [row.time for row in call.rows]
    in_run_ns = [time_ns for time_ns in times_ns if time_ns < phases.end_ns]
    first_ns = min(in_run_ns, default=0)
    last_ns = max(in_run_ns, default=phases.end_ns)
    # Final reads and missed deadlines reveal damage only when the run ends. A fault after `last_ns` may have done it.
    # The same goes for evidence without any time.
    has_evidence_after_run = len(in_run_ns) < len(times_ns)
    is_seen_at_the_end = has_evidence_after_run or not times_ns or check.overdue is not None
    faults = _faults_to_blame(phases, check, first_ns, last_ns, is_seen_at_the_end=is_seen_at_the_end)

    start_ns, end_ns = first_ns, last_ns
    if faults:
        # A fault that is active from time 0 is a condition of the whole run, and does not begin the excerpt.
        start_ns = min((fault.start_ns for fault in faults if fault.start_ns > 0), default=0)
        if is_seen_at_the_end:
            end_ns = max(last_ns, *(fault.end_ns + MARGIN_NS for fault in faults))

    events: set[str] = set()
    messages: set[int] = set()
    for piece in check.evidence[:MAX_FACTS]:
        events.update(piece.events[:MAX_CITED_PER_PIECE])
        messages.update(piece.messages[:MAX_CITED_PER_PIECE])
    evidence = Cited(
        calls=frozenset(_by_index(calls)),
        events=frozenset(events),
        messages=frozenset(messages),
        last_ns=max(times_ns, default=0),
    )
    return Excerpt(start_ns, end_ns, faults, _by_index(calls), evidence)


def _related_faults(recording: Recording, excerpt: Excerpt) -> Sequence[FaultPeriod]:
    """Return the faults that may have had a part in a failure.

    Normally, these are all faults of the run. In a long stepwise plan, they are only the faults of the steps to blame,
    because the system recovered between the steps.
    """
    steps = recorded_steps(recording)
    if len(steps) <= MAX_STEPS_OF_SMALL_PLAN:
        return Phases.of(recording).faults
    related: list[FaultPeriod] = []
    for step in steps:
        if any(fault in excerpt.faults for fault in step.faults):
            related += step.faults
    return related


def _with_earlier_faults(excerpt: Excerpt, faults: Sequence[FaultPeriod]) -> Excerpt:
    """Return the excerpt with each of `faults` that starts before its end. If there are many faults, add none."""
    if len(faults) > MAX_FAULTS_OF_SMALL_RUN:
        return excerpt
    end_ns = max(excerpt.end_ns, excerpt.evidence.last_ns)
    added = [fault for fault in faults if fault.start_ns <= end_ns and fault not in excerpt.faults]
    near_ns = [fault.start_ns for fault in added if fault.start_ns >= excerpt.end_ns - MAX_PRELUDE_NS]
    start_ns = min([excerpt.start_ns, *near_ns])
    return replace(excerpt, start_ns=start_ns, faults=[*excerpt.faults, *added], shows_each_fault=True)


def _cited_calls(recording: Recording, check: CheckResult) -> list[Call]:
    """Return the few operations of the evidence that explain a failure best."""
    by_row: dict[int, Call] = {}
    for call in calls_of(recording):
        for row in call.rows:
            by_row[row.index] = call

    if check.contradiction is not None:
        # The history is not linearizable. `stuck` is the operation with the impossible answer, and `missed` is the
        # write that it should have seen. These two are enough if the write was acknowledged before `stuck` began.
        # Otherwise it takes other operations to rule the answer out, such as a read that had seen the write.
        missed, stuck = check.contradiction.missed, check.contradiction.stuck
        others = check.contradiction.involved[-MAX_INVOLVED:]
        if missed is None:
            cited = [*others, stuck]
        elif _is_confirmed_before(by_row.get(missed), by_row.get(stuck)):
            cited = [missed, stuck]
        else:
            cited = [missed, *others, stuck]
    elif check.cycle is not None:
        cited = [step.before for step in check.cycle.steps[:MAX_FACTS]]
    else:
        cited = _typical_rows(recording, check.evidence, by_row)
    return [by_row[index] for index in cited if index in by_row]


def _is_confirmed_before(write: Call | None, later: Call | None) -> bool:
    if write is None or later is None:
        return False
    return write.outcome == "ok" and write.ended_ns <= later.invoked.time


def _typical_rows(recording: Recording, evidence: Sequence[Evidence], by_row: dict[int, Call]) -> list[int]:
    """Return the indexes of a few rows of the history that stand for all the evidence of a check.

    The pieces of evidence are much alike, so two are enough. An early piece shows the damage, and the last piece often
    shows how the damage was noticed.
    """
    pieces = [piece for piece in evidence if piece.operations]
    if not pieces:
        return []
    damage = pieces[0]
    for piece in pieces:
        call = by_row.get(piece.operations[0])
        if call and _went_to_leader(recording, call):
            damage = piece
            break
    return [*damage.operations[:MAX_CITED_PER_PIECE], pieces[-1].operations[-1]]


def _faults_to_blame(
    phases: Phases, check: CheckResult, first_ns: int, last_ns: int, *, is_seen_at_the_end: bool
) -> list[FaultPeriod]:
    """Return the faults that the check names, or else those active during its evidence, or else the nearest one."""
    occurrences = set().union(*(piece.faults for piece in check.evidence))
    named = [fault for fault in phases.faults if fault.row.occurrence in occurrences]
    if named:
        return named[-MAX_FAULTS:]

    begun = [fault for fault in phases.faults if fault.start_ns <= last_ns]
    active = [fault for fault in begun if fault.end_ns >= first_ns]
    if active:
        return active[-MAX_FAULTS:]

    upcoming = phases.faults[len(begun) :]
    if upcoming and is_seen_at_the_end:
        return [upcoming[0]]
    return begun[-1:]


def _went_to_leader(recording: Recording, call: Call) -> bool:
    """Return whether a client asked a leader. Such an operation needs no forwarding, and so fewer rows."""
    terms = [term for term in terms_of(recording) if term.node == call.node]
    return any(term.start_ns <= call.invoked.time < term.end_ns for term in terms)


# 2. The operations to follow.


def _with_named_calls(excerpt: Excerpt, calls: Sequence[Call]) -> Excerpt:
    """Return the excerpt with more operations as evidence, if its cited events name the commands of clients.

    For example, a check may cite the event in which a node applied a write. We then add the operation of that write.
    """
    threads = {thread_of_command(event, excerpt.messages) for event in excerpt.cited if isinstance(event, Emitted)}
    named = _by_index(call for call in calls if call.invoked.index in threads)
    evidence = replace(excerpt.evidence, calls=excerpt.evidence.calls.union(named))
    return replace(excerpt, calls=named | excerpt.calls, evidence=evidence, threads=frozenset(named))


def _with_few_rivals(calls: Sequence[Call]) -> list[Call]:
    """Return the calls, but keep only MAX_RIVALS of the calls that race with each other.

    We prefer the calls that succeeded first, so that the diagram shows the winner and one call that it outran.
    """
    kept: list[Call] = []
    for call in sorted(calls, key=lambda call: (call.outcome != "ok", call.ended_ns)):
        rivals = [other for other in kept if other.invoked.time <= call.invoked.time < other.ended_ns]
        if len(rivals) < MAX_RIVALS:
            kept.append(call)
    return kept


def _rival(excerpt: Excerpt, calls: dict[int, Call], workload: dict[int, Call]) -> Call | None:
    """Return the first operation that one of `calls` has outrun, or None.

    Such an operation began before the winner ended, and one of its messages names the winner's ballot.
    """
    for message in excerpt.messages:
        if message.thread is None or message.thread not in workload:
            continue
        outrun = workload[message.thread]
        winners = [calls[thread] for thread in _threads_of(message.sources) if thread in calls]
        if any(winner != outrun and outrun.invoked.time < winner.ended_ns for winner in winners):
            return outrun
    return None


def _early_calls(recording: Recording, excerpt: Excerpt) -> list[Call]:
    """Return the first operations that were served under the excerpt's first leader, in order of answer."""
    since_ns = max((term.start_ns for term in terms_of(recording) if term.start_ns < excerpt.start_ns), default=0)
    served = [call for call in workload_calls(recording) if call.is_answered and call.invoked.time >= since_ns]
    return sorted(served, key=lambda call: call.ended_ns)[:MAX_CANDIDATES]


class _ExampleCalls:
    """Chooses the operations to follow besides the evidence and the victim.

    They are examples of three kinds: a normal one, one that was served despite the fault, and one that was not.
    Each kind is a list, which is empty if the run has no such operation or the diagram needs none.
    """

    def __init__(self, recording: Recording, excerpt: Excerpt, early: Sequence[Call], victim: Thread) -> None:
        self._recording = recording
        self._excerpt = excerpt
        self._early = early
        self._has_victim = victim is not None
        self._has_evidence = bool(excerpt.evidence.calls or excerpt.evidence.events)
        self._is_failure = bool(excerpt.evidence.last_ns)

        start_ns, end_ns = excerpt.start_ns, excerpt.end_ns
        workload = workload_calls(recording)
        self._during = [call for call in workload if start_ns <= call.ended_ns and call.due_ns <= end_ns]
        self._takeover = next((term for term in terms_of(recording) if start_ns < term.start_ns <= end_ns), None)

        self._eventful_threads = {event.thread for event in excerpt.events if event.row.event in excerpt.shown_events}
        self._hit_threads: set[Thread] = set()  # Threads with a request that was lost or hit by a fault.
        self._types_by_thread: defaultdict[Thread, set[str]] = defaultdict(set)
        for message in _requests_between_nodes(recording, excerpt):
            self._types_by_thread[message.thread].add(message.row.type)
            if message.faults or message.lost_because:
                self._hit_threads.add(message.thread)

    def choose(self) -> list[Call]:
        """Return the examples, the most important first."""
        served, unserved = self._under_fault()
        early_successes = [call for call in self._early if call.outcome == "ok"]
        normal = self._best(early_successes or self._early, prefers_hit=False)
        if not self._needs_normal(normal, served):
            return [*served, *unserved[:1]]

        # An election and two other operations leave little room, so take the unserved operation with the fewest types
        # of request.
        if self._takeover and unserved:
            unserved = [min(unserved[:MAX_CANDIDATES], key=lambda call: len(self._request_types(call)))]
        examples = [*normal, *served, *self._best(unserved)]
        return examples or self._during[:1]

    def _under_fault(self) -> tuple[list[Call], list[Call]]:
        """Return two lists: the chosen examples that were served despite the fault, and all unserved candidates."""
        if not self._needs_effect_of_fault():
            return [], []
        excerpt, takeover = self._excerpt, self._takeover
        since_ns = takeover.start_ns if takeover else excerpt.start_ns
        successes = [call for call in self._during if call.due_ns > since_ns and call.outcome == "ok"]
        at_new_leader = []
        if takeover:
            at_new_leader = [call for call in successes[:MAX_CANDIDATES] if call.node == takeover.node]
        served = self._best(at_new_leader or successes)
        if self._has_victim or self._is_failure:  # The diagram shows the harm already.
            return served, []

        unserved = self._unserved()
        if served and not unserved and not takeover:  # If all sides of a partition serve, they may disagree.
            served += self._best(_conflicting(served[0], successes, excerpt.faults[0]))
        return served, unserved

    def _unserved(self) -> list[Call]:
        since_ns = self._excerpt.start_ns - MAX_OVERDUE_NS
        return [call for call in self._during if not call.is_in_time and call.due_ns > since_ns]

    def _needs_effect_of_fault(self) -> bool:
        """Return whether the diagram needs examples of how operations fared under the fault."""
        if not self._excerpt.faults:
            return False
        if self._has_victim and self._is_failure:  # The victim shows the cause, and the evidence its effect.
            return False
        if self._takeover:  # The reader wants to see the new leader serve.
            return True
        return not (self._has_victim or self._has_evidence)

    def _needs_normal(self, normal: Sequence[Call], served: Sequence[Call]) -> bool:
        """Return whether the diagram needs the example of a normal operation.

        It does if there is nothing else to show, or if the normal operation has a type of request that the other
        operations do not show. We assume that a victim shows all routine requests.

        For example, if the normal operation causes `prepare` and `accept`, and the one served under the fault causes
        only `accept`, the reader would never see a `prepare` without the normal operation.
        """
        if not (self._excerpt.faults or self._has_victim or self._has_evidence):
            return True
        counts: Counter[str] = Counter()
        for call in self._early:
            counts.update(self._request_types(call))
        # Only routine requests, which many operations cause, can count as shown. A rare request settles something when
        # it is first used, as a ballot of Paxos does, so that first use is worth showing.
        shown = {name for name, count in counts.items() if count > len(self._recording.info.nodes)}
        if not self._has_victim:
            shown &= set().union(*map(self._request_types, served))
        return any(self._request_types(call) - shown for call in normal)

    def _best(self, calls: Sequence[Call], *, prefers_hit: bool = True) -> list[Call]:
        """Return a list with the most telling of the first MAX_CANDIDATES calls, or an empty list if there are none."""
        if not calls:
            return []

        def worth(call: Call) -> tuple[bool, bool, int, bool, bool]:
            thread = call.invoked.index
            return (
                _went_to_leader(self._recording, call),
                prefers_hit and thread in self._hit_threads,
                len(self._request_types(call)),
                thread in self._eventful_threads,
                call.invoked.value is not None,  # One with an argument usually shows more than a read.
            )

        return [max(calls[:MAX_CANDIDATES], key=worth)]

    def _request_types(self, call: Call) -> set[str]:
        """Return the types of the requests that nodes sent each other for an operation."""
        return self._types_by_thread[call.invoked.index]


def _conflicting(first: Call, calls: Sequence[Call], fault: FaultPeriod) -> list[Call]:
    """Return the operations that do the same to the same key, but on another side of a partition."""

    def target(call: Call) -> object:
        value = call.invoked.value
        key = value[:1] if isinstance(value, list) else None
        return call.invoked.f, key

    others = set().union(*(group for group in fault.row.groups if first.node not in group))
    beyond = (call for call in calls if call.node in others and call.ended_ns < fault.end_ns)
    return [call for call in beyond if target(call) == target(first)]


def _requests_between_nodes(recording: Recording, excerpt: Excerpt) -> list[TracedMessage]:
    """Return the requests that nodes sent each other. An operation that causes such requests is worth following."""
    nodes = set(recording.info.nodes)
    requests = (each for each in excerpt.messages if not each.request)  # Only an answer has a `request`.
    return [each for each in requests if {each.row.process, each.row.dest} <= nodes]


def _threads_of(actions: Iterable[Action]) -> Iterator[int]:
    """Yield the thread of each action that is not background."""
    return (action.thread for action in actions if action.thread is not None)


def _victim(excerpt: Excerpt, calls: Sequence[Call]) -> Thread:
    """Return the thread of the first operation that a fault targeted, or None.

    In an excerpt without faults, the victim is the first operation that succeeded although it lost a message.
    """
    if excerpt.faults:
        return next(_threads_of(excerpt.fault_targets), None)
    successes = {call.invoked.index for call in calls if call.outcome == "ok"}
    for message in excerpt.messages:
        if message.lost_because == "loss" and message.thread in successes:
            return message.thread
    return None


def _required_threads(excerpt: Excerpt, victim: Thread) -> set[int]:
    """Return the threads that the diagram must follow.

    These are the threads that the excerpt already has, the first two threads that caused an event of the evidence, the
    victim, and the threads that reached a milestone.
    """
    cited_events = [action for action in excerpt.cited if isinstance(action, Emitted)]
    of_evidence = list(dict.fromkeys(_threads_of(cited_events)))
    threads = {*excerpt.threads, *of_evidence[:2]}

    milestones = excerpt.milestone_events
    if victim is not None:
        threads.add(victim)
        # A second operation adds nothing if the victim reaches the same milestone.
        reached = {event.name for event in excerpt.events if event.thread == victim}
        milestones = [event for event in milestones if event.name not in reached]
    return threads.union(_threads_of(milestones))
