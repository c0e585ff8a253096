"""Chooses the *scene*: the part of a run on nodes that its sequence diagram shows.

1. The time span. For a failure, it reaches from the faults to blame to the evidence. Otherwise it covers the first
   fault and the recovery.
2. The few operations to follow: those of the evidence, and the one that a fault aimed at. If the faults aimed at none,
   the first that they left unserved and the first that was served again.

A *thread* is an operation with all that it caused, and the *background* is what nodes did on their own (threads.py).
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from chaosctl.analysis.history.calls import Call, calls_of, workload_calls
from chaosctl.analysis.history.files.findings import CheckResult
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.reports.sequence.threads import Emitted, Entry, Sent, Thread, entries_between
from chaosctl.support.units import NS_PER_MS

# A scene shows only this many of each.
MAX_FINDINGS = 4
MAX_FAULTS = 5

MAX_SCRIPTED_CALLS = 6
"""A run with no more operations than this counts as *scripted*, and is shown from its start with all of them."""

MARGIN_NS = 500 * NS_PER_MS
"""How long before a scene the logs are read, and how long after a fault the nodes' recovery counts as part of it."""

MAX_OVERDUE_NS = 50 * NS_PER_MS
"""An operation that was due even earlier before a fault has failed for another reason."""

MAX_TRIGGER_NS = 5 * NS_PER_MS
"""An event so close to the start of a fault has triggered it, or is the reaction to it."""


@dataclass(frozen=True)
class Cited:
    """What the evidence of a failed check cites, by index or ID. It is empty if no check failed."""

    calls: frozenset[int] = frozenset()
    events: frozenset[str] = frozenset()
    messages: frozenset[int] = frozenset()
    last_ns: int = 0
    """The time of the last evidence."""


@dataclass(frozen=True)
class Scene:
    """The part of a run that a diagram shows. `entries` and `threads` are empty until the logs are read."""

    start_ns: int
    end_ns: int
    """The background is shown between these times. Operations and evidence may lie outside."""
    faults: list[FaultPeriod]
    calls: dict[int, Call] = field(default_factory=dict)
    """The operations to follow, by the index of their invocation."""
    evidence: Cited = Cited()
    entries: Sequence[Entry] = ()
    """All that the logs have in and around the scene."""
    threads: frozenset[int] = frozenset()
    """The threads whose messages and events are shown."""

    @cached_property
    def messages(self) -> list[Sent]:
        return [entry for entry in self.entries if isinstance(entry, Sent)]

    @cached_property
    def events(self) -> list[Emitted]:
        return [entry for entry in self.entries if isinstance(entry, Emitted)]

    def spans(self, time_ns: int) -> bool:
        return self.start_ns <= time_ns <= self.end_ns

    def includes(self, name: str, time_ns: int, thread: Thread) -> bool:
        """Return whether a message or event of this name belongs to a followed thread, or to the background."""
        if thread is not None:
            return thread in self.threads
        return self.spans(time_ns) and name not in self._names_per_operation

    @cached_property
    def _names_per_operation(self) -> set[str]:
        """The messages and events that many operations cause. In the background, one is late work for one of them."""
        named_threads = {(message.row.type, message.thread) for message in self.messages}
        named_threads |= {(event.row.event, event.thread) for event in self.events}
        thread_counts = Counter(name for name, _ in named_threads)
        return {name for name, count in thread_counts.items() if count > 2 * MAX_SCRIPTED_CALLS}


def choose_scene(recording: Recording, failed: CheckResult | None) -> Scene:
    """Return the scene of a failed check, or without one that of the first fault. Raises BadInput for a bad log."""
    scene = scene_of_failure(recording, failed) if failed else _scene_of_first_fault(recording)
    scene = _with_logs(recording, scene)

    workload = workload_calls(recording)
    victim = _thread_aimed_at(scene) if scene.faults else _thread_with_a_loss(scene, workload)
    threads = {thread for thread in [*_evidence_threads(scene), victim] if thread is not None}

    # So far, a long run that passed follows at most one ordinary operation. A victim shows more, and replaces it.
    calls = dict(scene.calls) if failed or _is_scripted(recording) or victim is None else {}
    calls |= _by_index(call for call in workload if call.invoked.index in threads)
    if scene.faults and victim is None:
        calls |= _by_index(_calls_of_outage(recording, scene))

    # How a node answered a final read does not explain what it answered.
    threads.update(index for index, call in calls.items() if not call.invoked.final)
    return replace(scene, calls=calls, threads=frozenset(threads))


def _with_logs(recording: Recording, scene: Scene) -> Scene:
    """Return the scene with the log entries around its time span, its operations and its evidence."""
    if _is_scripted(recording):
        scene = replace(scene, start_ns=0, calls=scene.calls | _by_index(workload_calls(recording)))
    calls = scene.calls.values()
    first_ns = min([scene.start_ns, *(call.invoked.time for call in calls)])
    last_ns = max([scene.end_ns + 2 * MARGIN_NS, scene.evidence.last_ns, *(call.ended_ns for call in calls)])
    return replace(scene, entries=entries_between(recording, first_ns - MARGIN_NS, last_ns))


def _is_scripted(recording: Recording) -> bool:
    return len(workload_calls(recording)) <= MAX_SCRIPTED_CALLS


def _by_index(calls: Iterable[Call]) -> dict[int, Call]:
    return {call.invoked.index: call for call in calls}


# 1. The time span, with its faults and evidence.


def _scene_of_first_fault(recording: Recording) -> Scene:
    phases = Phases.of(recording)
    calls = workload_calls(recording)
    faults = list(phases.faults[: MAX_FAULTS if _is_scripted(recording) else 1])
    if not faults:
        first_served = [call for call in calls if call.is_answered][:1]
        followed = calls if _is_scripted(recording) else (first_served or calls[:1])
        end_ns = max((call.ended_ns for call in followed), default=MARGIN_NS)
        return Scene(0, end_ns, faults, _by_index(followed))

    end_ns = max(fault.end_ns for fault in faults)
    before_later_faults_ns = [fault.start_ns - 1 for fault in phases.faults if fault.start_ns > end_ns]
    return Scene(faults[0].start_ns, min([end_ns + MARGIN_NS, *before_later_faults_ns[:1]]), faults)


def scene_of_failure(recording: Recording, check: CheckResult) -> Scene:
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
    # A fault that is active from time 0 is a condition of the whole run, and does not begin the scene.
    starts_ns = [fault.start_ns for fault in faults if fault.start_ns > 0]
    findings = check.evidence[:MAX_FINDINGS]
    evidence = Cited(
        calls=frozenset(_by_index(calls)),
        events=frozenset(event for finding in findings for event in finding.events[:2]),
        messages=frozenset(number for finding in findings for number in finding.messages[:2]),
        last_ns=max(times_ns, default=0),
    )
    start_ns = min(starts_ns, default=0) if faults else first_ns
    return Scene(start_ns, max([last_ns, *ends_ns]), faults, _by_index(calls), evidence)


def _cited_calls(recording: Recording, check: CheckResult) -> list[Call]:
    """Return the few operations of the evidence that explain a failure best."""
    by_row = {row.index: call for call in calls_of(recording) for row in call.rows}
    cited_lists = [finding.operations for finding in check.evidence if finding.operations]
    cited: list[int] = []
    if check.contradiction is not None:
        # The impossible answer, and the write that it missed or else the operations that rule it out.
        missed = check.contradiction.missed
        cited = [*(check.contradiction.involved[-3:] if missed is None else [missed]), check.contradiction.stuck]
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
    terms = [term for term in terms_of(recording) if term.node == call.invoked.node]
    return any(term.start_ns <= call.invoked.time < term.end_ns for term in terms)


# 2. The operations to follow.


def _calls_of_outage(recording: Recording, scene: Scene) -> list[Call]:
    """Return the first operation that the faults left unserved, and the first that shows the recovery."""
    during = [
        call for call in workload_calls(recording) if scene.start_ns <= call.ended_ns and call.due_ns <= scene.end_ns
    ]
    unserved = [call for call in during if not call.is_in_time and call.due_ns > scene.start_ns - MAX_OVERDUE_NS][:1]
    takeover = next((term for term in terms_of(recording) if scene.start_ns < term.start_ns <= scene.end_ns), None)
    if takeover is not None:
        since_ns, node = takeover.start_ns, takeover.node
    elif scene.evidence.calls or scene.evidence.events:
        return []  # The evidence says enough.
    else:
        since_ns, node = (unserved[0].due_ns, unserved[0].invoked.node) if unserved else (scene.start_ns, "")
    served = [call for call in during if call.due_ns > since_ns and call.outcome == "ok"]
    # Of the first few, prefer one at that node, and one with an argument: it usually shows more than a read.
    served = sorted(served[:20], key=lambda call: (call.invoked.node != node, call.invoked.value is None))
    return served[:1] if scene.evidence.last_ns else unserved + served[:1]


def _thread_aimed_at(scene: Scene) -> Thread:
    """Return the first thread that a fault aimed at, if any: by a point, a message, or an operator's command."""
    at_points = [event.thread for event in scene.events if event.row.event == "point_reached"]
    aimed = {fault.row.occurrence for fault in scene.faults if "match" in fault.row.details}
    on_links = [message.thread for message in scene.messages if message.faults & aimed]
    commands = [fault for fault in scene.faults if fault.row.kind == "operator"]
    commanded = [event.thread for event in scene.events if any(_obeys(event, command) for command in commands)]
    return next((thread for thread in at_points + on_links + commanded if thread is not None), None)


def _obeys(event: Emitted, command: FaultPeriod) -> bool:
    """Return whether an event is what a node did with a transaction (`gid`) at an operator's command."""
    row = event.row
    is_reaction = row.node in command.row.targets and 0 <= row.time - command.start_ns <= MAX_TRIGGER_NS
    return is_reaction and "gid" in row.fields


def _thread_with_a_loss(scene: Scene, calls: Sequence[Call]) -> Thread:
    """Return the first operation that succeeded although the network lost one of its messages, if there is one."""
    successes = {call.invoked.index for call in calls if call.outcome == "ok"}
    threads = (message.thread for message in scene.messages if message.lost_because == "loss")
    return next((thread for thread in threads if thread in successes), None)


def _evidence_threads(scene: Scene) -> list[int]:
    """Return the first two threads that caused an event of the evidence."""
    events = [event for event in scene.events if event.row.id in scene.evidence.events]
    return list(dict.fromkeys(event.thread for event in events if event.thread is not None))[:2]
