"""Chooses the *excerpt*: the part of a run on nodes that its sequence diagram shows.

1. The time span. For a failure, it reaches from the faults to blame to the evidence. Otherwise it covers the first
   fault and the recovery.
2. The few operations to follow: those of the evidence or of the milestones, and the one in which a fault's trigger
   fired. Without such a victim, one that was served despite the fault and one that was not. If these do not show how
   the system normally serves an operation, an early one does. A rival that one of them outran comes last.
3. The messages and events: all that these operations caused, the background of the time span, and what led to them.

A *thread* is an operation with all that it caused, and the *background* is what nodes did on their own (threads.py).
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from chaosctl.analysis.history.calls import Call, calls_of, workload_calls
from chaosctl.analysis.history.files.findings import CheckResult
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
    Sent,
    Thread,
    entries_between,
    thread_of_command,
    with_causes,
)
from chaosctl.reports.sequence.words import MAX_TRIGGER_NS
from chaosctl.reports.timeline.milestones import Milestone, milestones_of
from chaosctl.support.units import NS_PER_MS

# An excerpt shows only this many of each.
MAX_FINDINGS = 4
MAX_FAULTS = 5

MAX_FAULTS_OF_SMALL_RUN = 10
"""The failure of a run with no more faults than this shows them all. After `shrink`, each is needed."""

MAX_STEPS_OF_SMALL_PLAN = 3
"""The same for a stepwise run. Of a longer one, a failure shows only the steps to blame."""

MAX_SCRIPTED_CALLS = 6
"""A run with no more operations than this counts as *scripted*, and is shown from its start."""

MAX_RIVALS = 2

MAX_CANDIDATES = 20
"""An operation to follow is the most telling among so many."""

MARGIN_NS = 500 * NS_PER_MS
"""How long before an excerpt the logs are read, and how long after a fault the nodes' recovery counts as part of it."""

MAX_PRELUDE_NS = 3000 * NS_PER_MS
"""A fault that is even longer before a failure gets its own rows, but the logs in between are not read."""

MAX_OVERDUE_NS = 50 * NS_PER_MS
"""An operation that was due even earlier before a fault has failed for another reason."""


@dataclass(frozen=True)
class Cited:
    """What the evidence of a failed check cites, by index or ID. It is empty if no check failed."""

    calls: frozenset[int] = frozenset()
    events: frozenset[str] = frozenset()
    messages: frozenset[int] = frozenset()
    last_ns: int = 0
    """The time of the last evidence."""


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
    """Those of them that begin or end a term."""
    milestones: Sequence[Milestone] = ()
    """They are shown wherever they lie. The excerpt of a failure has none: its rows are for the evidence."""
    shows_each_fault: bool = False
    """Whether even a fault of single messages gets a row of its own."""
    has_background: bool = True
    lost_writes: frozenset[int] = frozenset()
    """The invocations of the writes whose acknowledgements are marked as broken."""

    @cached_property
    def messages(self) -> list[Sent]:
        return [entry for entry in self.entries if isinstance(entry, Sent)]

    @cached_property
    def events(self) -> list[Emitted]:
        return [entry for entry in self.entries if isinstance(entry, Emitted)]

    def spans(self, time_ns: int) -> bool:
        return self.has_background and self.start_ns <= time_ns <= self.end_ns

    @cached_property
    def actions(self) -> set[Action]:
        """The messages and events to show.

        Heartbeats, and what all nodes tell all others, would take most rows. They are shown only as causes or evidence.
        """
        wanted: list[Action] = [*self.cited, *self.fault_targets, *self.events_after_healing, *self.milestone_events]
        messages = [message for message in self.messages if not message.is_periodic and self._includes(message)]
        wanted += [message for message in messages if not _is_all_to_all(message)]
        events = [event for event in self.events if event.row.event in self.shown_events]
        threads = self.threads.union(action.thread for action in self.cited if action.thread is not None)
        found = with_causes([*wanted, *filter(self._includes, events)], threads)
        # News of a leader concerns every operation. So it is shown with its message, whichever operation sent that.
        news = [event for event in events if self.spans(event.row.time) and self._tells_of_a_leader(event)]
        bearers = {cause for event in news for cause in event.causes}
        found.update(news, bearers, (event for event in events if not bearers.isdisjoint(event.causes)))
        # An arrow to one node would suggest that the others got nothing.
        arrived = [action for action in found if isinstance(action, Sent) and action.delivered_ns is not None]
        alike = {each for message in arrived for each in message.round if each.thread == message.thread}
        return found | with_causes(alike - found, self.threads)

    @cached_property
    def cited(self) -> list[Action]:
        """The messages and events of the evidence."""
        messages = [message for message in self.messages if message.row.id in self.evidence.messages]
        return [*messages, *(event for event in self.events if event.row.id in self.evidence.events)]

    @cached_property
    def milestone_events(self) -> list[Emitted]:
        ids = {event_id for milestone in self.milestones for event_id in milestone.events}
        return [event for event in self.events if event.row.id in ids]

    @cached_property
    def fault_targets(self) -> list[Action]:
        """For each fault that has one: what fired its trigger, the first message that it picked, or who obeyed it."""
        return [action for fault in self.faults if (action := next(self._target_of(fault), None))]

    @cached_property
    def events_after_healing(self) -> list[Emitted]:
        """For each side of a healed partition: an early event that the other side caused without being asked.

        It is the one most like those of the followed operations. None is needed if these go on, or a leader changes.
        """
        partition = next((fault for fault in self.faults if len(fault.row.groups) == 2), None)
        events = [event for event in self.events if event.row.event in self.shown_events]
        followed = [event for event in events if event.thread in self.threads]
        shown = [*followed, *filter(self._tells_of_a_leader, events)]
        if partition is None or any(partition.end_ns <= event.row.time <= self.end_ns for event in shown):
            return []
        values = set().union(*(_values(event) for event in followed))
        later = [
            event for event in events if partition.end_ns <= event.row.time <= self.end_ns and event.thread is None
        ]
        found = []
        for side in partition.row.groups:
            news = [event for event in later if event.row.node in side and _has_sender_outside(event, side)]
            if news:
                found.append(max(news[:MAX_CANDIDATES], key=lambda event: len(values & _values(event))))
        return found

    def _includes(self, action: Action) -> bool:
        """Return whether a message or an event belongs to a followed thread, or to the background of the time span."""
        if action.thread is not None:
            return action.thread in self.threads
        return self.spans(action.row.time) and action.name not in self._names_per_operation

    def _tells_of_a_leader(self, event: Emitted) -> bool:
        return event.row.event in self.leader_events or "leader" in event.row.fields

    def _target_of(self, fault: FaultPeriod) -> Iterator[Action]:
        row = fault.row
        if row.fault.single_messages():
            yield from (message for message in self.messages if row.occurrence in message.faults)
        actions = [entry for entry in self.entries if isinstance(entry, Action)]
        near = [action for action in actions if abs(action.row.time - fault.start_ns) <= MAX_TRIGGER_NS]
        for action in sorted(near, key=lambda action: abs(action.row.time - fault.start_ns)):
            node = action.row.process if isinstance(action, Sent) else action.row.node
            is_trigger = action.name == "point_reached" or (row.fired_by, row.trigger) == (node, action.name)
            obeys = isinstance(row.fault, Operator) and node in row.targets and action.row.time >= fault.start_ns
            if is_trigger or (obeys and isinstance(action, Emitted) and "gid" in action.row.fields):
                yield action

    @cached_property
    def _names_per_operation(self) -> set[str]:
        """The messages and events that many operations cause. In the background, one is late work for one of them."""
        named_threads = {(entry.name, entry.thread) for entry in self.entries if isinstance(entry, Action)}
        thread_counts = Counter(name for name, _ in named_threads)
        return {name for name, count in thread_counts.items() if count > 2 * MAX_SCRIPTED_CALLS}


def choose_excerpt(recording: Recording, failed: CheckResult | None) -> Excerpt:
    """Return the excerpt of a failed check, or without one that of the first fault. Raises BadInput for a bad log."""
    excerpt = excerpt_of_failure(recording, failed) if failed else _excerpt_of_first_fault(recording)
    excerpt = replace(excerpt, milestones=() if failed else milestones_of(recording))
    if failed:
        excerpt = _with_earlier_faults(excerpt, _related_faults(recording, excerpt))
    workload = workload_calls(recording)
    # A service that only elects a leader has no operations either, but its plan is too long to show from the start.
    if is_scripted(recording) and not (failed and len(recorded_steps(recording)) > MAX_STEPS_OF_SMALL_PLAN):
        excerpt = replace(excerpt, start_ns=0, calls=excerpt.calls | _by_index(_without_crowds(workload)))
    early = [] if failed or is_scripted(recording) else _early_calls(recording, excerpt)
    excerpt = _with_named_calls(_with_logs(recording, excerpt, early), calls_of(recording))

    victim = _first_thread(excerpt.fault_targets) if excerpt.faults else _thread_with_a_loss(excerpt, workload)
    threads = [*excerpt.threads, *_evidence_threads(excerpt), *([] if victim is None else [victim])]
    # A second operation adds nothing if the victim reaches the same milestone.
    reached = {event.name for event in excerpt.events if victim is not None and event.thread == victim}
    threads += [
        each.thread for each in excerpt.milestone_events if each.thread is not None and each.name not in reached
    ]
    chosen = [*excerpt.calls.values(), *(call for call in workload if call.invoked.index in threads)]
    if not is_scripted(recording):
        chosen += _telling_calls(recording, excerpt, early, victim)
        chosen += [] if failed else _rival(excerpt, _by_index(chosen), _by_index(workload))
    calls = _by_index(chosen)

    # How a node answered a final read does not explain what it answered.
    threads += [index for index, call in calls.items() if not call.invoked.final]
    end_ns = excerpt.end_ns if failed or excerpt.faults else max((call.ended_ns for call in chosen), default=MARGIN_NS)
    return replace(excerpt, end_ns=end_ns, calls=calls, threads=frozenset(threads))


def excerpt_of_operations(recording: Recording, missed: CheckResult) -> Excerpt:
    """Return the excerpt of a missed threshold: one operation that missed it, with its causes and its fault.

    It has no background, because an election that merely happened at the same time would seem to be the cause.
    """
    cited = [finding for finding in missed.evidence if finding.operations]
    excerpt = excerpt_of_failure(recording, CheckResult(missed.result, evidence=cited[:1]))
    excerpt = _with_logs(recording, excerpt, early=())
    return replace(excerpt, threads=frozenset(excerpt.calls), has_background=False)


def _with_logs(recording: Recording, excerpt: Excerpt, early: Sequence[Call]) -> Excerpt:
    """Return the excerpt with the log entries around its time span, operations, evidence, milestones and early calls."""
    calls = excerpt.calls.values()
    first_ns = min([excerpt.start_ns, *(call.invoked.time for call in calls)]) - MARGIN_NS
    last_ns = max([excerpt.end_ns + 2 * MARGIN_NS, excerpt.evidence.last_ns, *(call.ended_ns for call in calls)])
    spans = [(first_ns, last_ns)]
    spans += [
        (at_ns, at_ns + 1) for fault in excerpt.faults for at_ns in (fault.start_ns, fault.end_ns) if at_ns < first_ns
    ]
    spans += [(each.time_ns - MARGIN_NS, each.time_ns + MARGIN_NS // 5) for each in excerpt.milestones]
    if early:
        spans.append((min(call.invoked.time for call in early), early[-1].ended_ns + MARGIN_NS // 5))
    info = recording.info
    leader_events = frozenset(filter(None, [info.leader_event, info.stepped_down_event]))
    return replace(
        excerpt,
        entries=[entry for span in merge_spans(spans) for entry in entries_between(recording, *span)],
        shown_events=leader_events.union(info.event_captions, info.milestones, [VARIABLES_CHANGED]),
        leader_events=leader_events,
    )


def _is_all_to_all(message: Sent) -> bool:
    senders = {each.row.process for each in message.round}
    return len(senders) > 1 and senders <= {each.row.dest for each in message.round}


def _has_sender_outside(event: Emitted, side: Sequence[str]) -> bool:
    return any(isinstance(cause, Sent) and cause.row.process not in side for cause in event.causes)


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
    # An instant command at time 0 only sets the stage.
    faults = [fault for fault in phases.faults if fault.end_ns > 0] or list(phases.faults)
    faults = faults[: MAX_FAULTS if is_scripted(recording) else 1]
    if not faults:
        return Excerpt(0, MARGIN_NS, faults)

    end_ns = max(fault.end_ns for fault in faults)
    before_later_faults_ns = [fault.start_ns - 1 for fault in phases.faults if fault.start_ns > end_ns]
    return Excerpt(faults[0].start_ns, min([end_ns + MARGIN_NS, *before_later_faults_ns[:1]]), faults)


def excerpt_of_failure(recording: Recording, check: CheckResult) -> Excerpt:
    """Return the faults to blame and the evidence to draw, without reading the log of messages."""
    phases = Phases.of(recording)
    calls = _cited_calls(recording, check)
    times_ns = [finding.time_ns for finding in check.evidence if finding.time_ns is not None]
    times_ns += [row.time for call in calls for row in call.rows]
    in_run_ns = [time_ns for time_ns in times_ns if time_ns < phases.end_ns]
    first_ns, last_ns = min(in_run_ns, default=0), max(in_run_ns, default=phases.end_ns)
    # Final reads and missed deadlines reveal damage only when the run ends. A fault after `last_ns` may have done it.
    is_seen_at_the_end = len(in_run_ns) < len(times_ns) or not times_ns or check.overdue is not None
    faults = _faults_to_blame(phases, check, first_ns, last_ns, is_seen_at_the_end=is_seen_at_the_end)

    ends_ns = [fault.end_ns + MARGIN_NS for fault in faults if is_seen_at_the_end]
    # A fault that is active from time 0 is a condition of the whole run, and does not begin the excerpt.
    starts_ns = [fault.start_ns for fault in faults if fault.start_ns > 0]
    findings = check.evidence[:MAX_FINDINGS]
    evidence = Cited(
        calls=frozenset(_by_index(calls)),
        events=frozenset(event for finding in findings for event in finding.events[:2]),
        messages=frozenset(number for finding in findings for number in finding.messages[:2]),
        last_ns=max(times_ns, default=0),
    )
    start_ns = min(starts_ns, default=0) if faults else first_ns
    return Excerpt(start_ns, max([last_ns, *ends_ns]), faults, _by_index(calls), evidence)


def _related_faults(recording: Recording, excerpt: Excerpt) -> Sequence[FaultPeriod]:
    """Return the faults that may have had a part in a failure. In a long plan, the system recovered between steps."""
    steps = recorded_steps(recording)
    if len(steps) <= MAX_STEPS_OF_SMALL_PLAN:
        return Phases.of(recording).faults
    return [fault for step in steps if any(each in excerpt.faults for each in step.faults) for fault in step.faults]


def _with_earlier_faults(excerpt: Excerpt, faults: Sequence[FaultPeriod]) -> Excerpt:
    """Return the excerpt of a failure with all faults that precede its end, if the run has few."""
    if len(faults) > MAX_FAULTS_OF_SMALL_RUN:
        return excerpt
    end_ns = max(excerpt.end_ns, excerpt.evidence.last_ns)
    added = [fault for fault in faults if fault.start_ns <= end_ns and fault not in excerpt.faults]
    near_ns = [fault.start_ns for fault in added if fault.start_ns >= excerpt.end_ns - MAX_PRELUDE_NS]
    start_ns = min([excerpt.start_ns, *near_ns])
    return replace(excerpt, start_ns=start_ns, faults=[*excerpt.faults, *added], shows_each_fault=True)


def _cited_calls(recording: Recording, check: CheckResult) -> list[Call]:
    """Return the few operations of the evidence that explain a failure best."""
    by_row = {row.index: call for call in calls_of(recording) for row in call.rows}
    cited_lists = [finding.operations for finding in check.evidence if finding.operations]
    cited: list[int] = []
    if check.contradiction is not None:
        # The impossible answer, and the write that it missed. Unless that write was confirmed before, it takes other
        # operations to rule the answer out, such as a read that had seen the write.
        missed, stuck = check.contradiction.missed, check.contradiction.stuck
        write, answer = None if missed is None else by_row.get(missed), by_row.get(stuck)
        is_enough = write and answer and write.outcome == "ok" and write.ended_ns <= answer.invoked.time
        cited = [
            *([] if missed is None else [missed]),
            *([] if is_enough else check.contradiction.involved[-3:]),
            stuck,
        ]
    elif check.cycle is not None:
        cited = [step.before for step in check.cycle.steps[:MAX_FINDINGS]]
    elif cited_lists:
        # Findings of one check are much alike. The first shows the damage, and the last often how it was noticed.
        direct = (rows for rows in cited_lists if rows[0] in by_row and _went_to_leader(recording, by_row[rows[0]]))
        cited = [*next(direct, cited_lists[0])[:2], cited_lists[-1][-1]]
    return [by_row[index] for index in cited if index in by_row]


def _faults_to_blame(
    phases: Phases, check: CheckResult, first_ns: int, last_ns: int, *, is_seen_at_the_end: bool
) -> list[FaultPeriod]:
    """Return the faults that the check names, or else those active during its evidence, or else the nearest one."""
    occurrences = {occurrence for finding in check.evidence for occurrence in finding.faults}
    named = [fault for fault in phases.faults if fault.row.occurrence in occurrences]
    begun = [fault for fault in phases.faults if fault.start_ns <= last_ns]
    active = [fault for fault in begun if fault.end_ns >= first_ns]
    upcoming = phases.faults[len(begun) :] if is_seen_at_the_end else ()
    return list(named or active or upcoming[:1] or begun[-1:])[-MAX_FAULTS:]


def _went_to_leader(recording: Recording, call: Call) -> bool:
    """Return whether a client asked a leader. Such an operation needs no forwarding, and so fewer rows."""
    terms = [term for term in terms_of(recording) if term.node == call.node]
    return any(term.start_ns <= call.invoked.time < term.end_ns for term in terms)


# 2. The operations to follow.


def _with_named_calls(excerpt: Excerpt, calls: Sequence[Call]) -> Excerpt:
    """Return the excerpt with the operations whose commands its cited events name, as further evidence."""
    threads = {thread_of_command(event, excerpt.messages) for event in excerpt.cited if isinstance(event, Emitted)}
    named = _by_index(call for call in calls if call.invoked.index in threads)
    evidence = replace(excerpt.evidence, calls=excerpt.evidence.calls.union(named))
    return replace(excerpt, calls=named | excerpt.calls, evidence=evidence, threads=frozenset(named))


def _without_crowds(calls: Sequence[Call]) -> list[Call]:
    """Return the calls, but of several that race only the first two to succeed: a winner, and one that it outran."""
    kept: list[Call] = []
    for call in sorted(calls, key=lambda call: (call.outcome != "ok", call.ended_ns)):
        rivals = [other for other in kept if other.invoked.time <= call.invoked.time < other.ended_ns]
        if len(rivals) < MAX_RIVALS:
            kept.append(call)
    return kept


def _rival(excerpt: Excerpt, calls: dict[int, Call], workload: dict[int, Call]) -> list[Call]:
    """Return the first operation that raced with one of these and names its ballot."""
    for message in excerpt.messages:
        outrun = workload.get(message.thread) if message.thread is not None else None
        winners = [call for source in message.sources for index, call in calls.items() if index == source.thread]
        if outrun and any(call != outrun and outrun.invoked.time < call.ended_ns for call in winners):
            return [outrun]
    return []


def _early_calls(recording: Recording, excerpt: Excerpt) -> list[Call]:
    """Return the first operations that were served under the leader that the excerpt begins with, in order of answer."""
    since_ns = max((term.start_ns for term in terms_of(recording) if term.start_ns < excerpt.start_ns), default=0)
    served = [call for call in workload_calls(recording) if call.is_answered and call.invoked.time >= since_ns]
    return sorted(served, key=lambda call: call.ended_ns)[:MAX_CANDIDATES]


def _telling_calls(recording: Recording, excerpt: Excerpt, early: Sequence[Call], victim: Thread) -> list[Call]:
    """Return the operations to follow besides the evidence and the victim, the most important first."""
    requests, hit = _requests_by_thread(recording, excerpt)
    eventful = {event.thread for event in excerpt.events if event.row.event in excerpt.shown_events}

    def most_telling(calls: Sequence[Call], hit: set[Thread]) -> list[Call]:
        def worth(call: Call) -> tuple[bool, bool, int, bool, bool]:
            thread = call.invoked.index
            # Among equals, one with an argument usually shows more than a read.
            return (
                _went_to_leader(recording, call),
                thread in hit,
                len(requests[thread]),
                thread in eventful,
                call.invoked.value is not None,
            )

        return [max(calls[:MAX_CANDIDATES], key=worth)] if calls else []

    during = [
        call
        for call in workload_calls(recording)
        if excerpt.start_ns <= call.ended_ns and call.due_ns <= excerpt.end_ns
    ]
    takeover = next((term for term in terms_of(recording) if excerpt.start_ns < term.start_ns <= excerpt.end_ns), None)
    says_enough = victim is not None or excerpt.evidence.calls or excerpt.evidence.events
    served, unserved = [], []
    is_explained = victim is not None and excerpt.evidence.last_ns
    if excerpt.faults and not is_explained and (takeover or not says_enough):
        since_ns = takeover.start_ns if takeover else excerpt.start_ns
        successes = [call for call in during if call.due_ns > since_ns and call.outcome == "ok"]
        at_new_leader = [call for call in successes[:MAX_CANDIDATES] if takeover and call.node == takeover.node]
        served = most_telling(at_new_leader or successes, hit)
        if victim is None and not excerpt.evidence.last_ns:
            since_ns = excerpt.start_ns - MAX_OVERDUE_NS
            unserved = [call for call in during if not call.is_in_time and call.due_ns > since_ns]
            if served and not unserved and not takeover:
                served += most_telling(_conflicting(served[0], successes, excerpt.faults[0]), hit)

    # An exchange that few operations cause is no routine. Its first run settles something, as a ballot of Paxos does.
    counts = Counter(name for call in early for name in requests[call.invoked.index])
    shown = {name for name, count in counts.items() if count > len(recording.info.nodes)}
    if victim is None:
        shown &= set().union(*(requests[call.invoked.index] for call in served))
    normal = most_telling([call for call in early if call.outcome == "ok"] or early, set())
    is_needed = any(requests[call.invoked.index] - shown for call in normal) or not (excerpt.faults or says_enough)
    if not is_needed:
        return [*served, *unserved[:1]]
    if takeover:  # Beside an election and two operations, only a short one has room.
        unserved = sorted(unserved[:MAX_CANDIDATES], key=lambda call: len(requests[call.invoked.index]))[:1]
    return [*normal, *served, *most_telling(unserved, hit)] or during[:1]


def _requests_by_thread(recording: Recording, excerpt: Excerpt) -> tuple[defaultdict[Thread, set[str]], set[Thread]]:
    """Return the types that nodes sent each other for each thread, and the threads that a fault or a loss hit."""
    requests: defaultdict[Thread, set[str]] = defaultdict(set)
    hit: set[Thread] = set()
    for message in _requests_between_nodes(recording, excerpt):
        requests[message.thread].add(message.row.type)
        hit.update([message.thread] if message.faults or message.lost_because else [])
    return requests, hit


def _conflicting(first: Call, calls: Sequence[Call], fault: FaultPeriod) -> list[Call]:
    """Return the operations that do the same to the same key, but on another side of a partition."""

    def target(call: Call) -> object:
        value = call.invoked.value
        return call.invoked.f, value[:1] if isinstance(value, list) else None

    others = {node for group in fault.row.groups if first.node not in group for node in group}
    beyond = (call for call in calls if call.node in others and call.ended_ns < fault.end_ns)
    return [call for call in beyond if target(call) == target(first)]


def _requests_between_nodes(recording: Recording, excerpt: Excerpt) -> list[Sent]:
    """Return the messages that are no answers, and that make their operation worth following."""
    nodes = set(recording.info.nodes)
    return [each for each in excerpt.messages if not each.request and {each.row.process, each.row.dest} <= nodes]


def _first_thread(actions: Iterable[Action]) -> Thread:
    return next((action.thread for action in actions if action.thread is not None), None)


def _thread_with_a_loss(excerpt: Excerpt, calls: Sequence[Call]) -> Thread:
    """Return the first operation that succeeded although the network lost one of its messages, if there is one."""
    successes = {call.invoked.index for call in calls if call.outcome == "ok"}
    threads = (message.thread for message in excerpt.messages if message.lost_because == "loss")
    return next((thread for thread in threads if thread in successes), None)


def _evidence_threads(excerpt: Excerpt) -> list[int]:
    """Return the first two threads that caused an event of the evidence."""
    events = [event for event in excerpt.events if event.row.id in excerpt.evidence.events]
    return list(dict.fromkeys(event.thread for event in events if event.thread is not None))[:2]
