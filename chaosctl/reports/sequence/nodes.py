"""The sequence diagram of a run on nodes: a pattern, a user's node program, or servers.

It shows a *scene*. For a failure, that is the faults that led to it, the operations and events of the evidence, and the
violation. Otherwise it is the first fault and the recovery. Of the many operations in that time it follows a few: the
one that the fault hit, those of the evidence, and the first that was served again. What the nodes did on their own,
such as an election, is shown too.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

from chaosctl.analysis.history.calls import Call, calls_of, workload_calls
from chaosctl.analysis.history.downtimes import own_exits
from chaosctl.analysis.history.files.findings import CheckResult
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import FaultRow, Operation
from chaosctl.analysis.history.request_flow import CLIENT
from chaosctl.node.messages import RUNNER
from chaosctl.reports.sequence.captions import answer_words, request_words, words_for
from chaosctl.reports.sequence.diagram import Arrow, Diagram, Lifeline, Note, NoteKind, Rank, Step
from chaosctl.reports.sequence.faults import MAX_TRIGGER_NS, fault_notes
from chaosctl.reports.sequence.threads import Delivered, Emitted, Entry, Sent, Thread, entries_between
from chaosctl.support.units import NS_PER_MS

FAR_CLIENT = f"{CLIENT} "
"""All clients share a lifeline. But if a partition is drawn as a wall, those behind it have a second one."""

MAX_NODES = 7
MAX_FINDINGS = 4
MAX_FAULTS = 5
MAX_EXPLAINED_TURNS = 6

MAX_SCRIPTED_CALLS = 6
"""A run with no more operations than this is shown with all of them."""

MARGIN_NS = 500 * NS_PER_MS
"""How long before a scene the logs are read, and how long after a fault the nodes' recovery counts as part of it."""

MIN_LATE_NS = 20 * NS_PER_MS
"""A message that a fault delayed for longer gets a second row where it arrives."""


@dataclass
class Scene:
    """The part of a run that a diagram shows."""

    start_ns: int
    end_ns: int
    """The background is shown between these times. Operations and evidence may lie outside."""
    faults: list[FaultPeriod]
    calls: dict[int, Call] = field(default_factory=dict)
    """The operations to follow, by the index of their invocation."""
    evidence_calls: set[int] = field(default_factory=set)
    evidence_events: set[str] = field(default_factory=set)
    evidence_messages: set[int] = field(default_factory=set)
    last_ns: int = 0
    """The time of the last evidence."""

    def follow(self, calls: Iterable[Call]) -> None:
        self.calls |= {call.invoked.index: call for call in calls}


def diagram_of_nodes(recording: Recording, failed: CheckResult | None) -> Diagram:
    """Return the diagram of a failed check, or without one that of the first fault. Raises BadInput for a bad log."""
    phases = Phases.of(recording)
    scene = _scene_of_failure(recording, phases, failed) if failed else _scene_of_first_fault(recording, phases)
    workload = workload_calls(recording)
    if len(workload) <= MAX_SCRIPTED_CALLS:
        scene.follow(workload)
        scene.start_ns = 0
    first_ns = min([scene.start_ns, *(call.invoked.time for call in scene.calls.values())])
    last_ns = max([scene.end_ns + 2 * MARGIN_NS, scene.last_ns, *(call.ended_ns for call in scene.calls.values())])
    entries = entries_between(recording, first_ns - MARGIN_NS, last_ns)

    hit = _hit_thread(entries, scene) if scene.faults else _thread_with_a_loss(entries, workload)
    if hit and not failed and len(workload) > MAX_SCRIPTED_CALLS:
        scene.calls.clear()
    threads = {*hit, *_evidence_threads(entries, scene)}
    scene.follow(call for call in workload if call.invoked.index in threads)
    if scene.faults and not hit:
        scene.follow(_calls_of_outage(recording, scene))
    # How a node answered a final read does not explain what it answered.
    threads.update(index for index, call in scene.calls.items() if not call.invoked.final)

    wall = next((fault for fault in scene.faults if len(fault.row.groups) == 2), None)
    steps = list(_Drawing(recording, scene, threads, wall, entries).steps())
    lifelines = _lifelines(recording, steps, wall)
    names = [lifeline.name for lifeline in lifelines]
    hidden_nodes = ", some nodes" if len(recording.info.nodes) > MAX_NODES else ""
    far_side = [position for position, name in enumerate(names) if wall and name in wall.row.groups[1]]
    return Diagram(
        lifelines=lifelines,
        steps=list(_on_lifelines(steps, names)),
        caption=f"Heartbeats, polls{hidden_nodes} and other operations are left out.",
        faults=phases.faults,
        terms=terms_of(recording),
        wall=(far_side[0], wall) if wall and far_side and far_side[0] else None,
    )


# Choosing the scene.


def _scene_of_first_fault(recording: Recording, phases: Phases) -> Scene:
    calls = workload_calls(recording)
    faults = list(phases.faults[: MAX_FAULTS if len(calls) <= MAX_SCRIPTED_CALLS else 1])
    if not faults:
        first_served = [call for call in calls if call.is_answered][:1]
        followed = calls if len(calls) <= MAX_SCRIPTED_CALLS else first_served or calls[:1]
        end_ns = max((call.ended_ns for call in followed), default=MARGIN_NS)
        return Scene(0, end_ns, faults, {call.invoked.index: call for call in followed})

    end_ns = max(fault.end_ns for fault in faults)
    next_start_ns = [fault.start_ns - 1 for fault in phases.faults if fault.start_ns > end_ns][:1]
    return Scene(faults[0].start_ns, min([end_ns + MARGIN_NS, *next_start_ns]), faults)


def _scene_of_failure(recording: Recording, phases: Phases, check: CheckResult) -> Scene:
    # Findings of one check are much alike. The first shows the damage, and the last often how it was noticed.
    by_row = {row.index: call for call in calls_of(recording) for row in call.rows}
    cited_lists = [finding.operations for finding in check.evidence if finding.operations]
    direct = (rows for rows in cited_lists if rows[0] in by_row and _went_to_leader(recording, by_row[rows[0]]))
    cited = [*next(direct, cited_lists[0])[:2], cited_lists[-1][-1]] if cited_lists else []
    if check.contradiction is not None:
        # The impossible answer, and the write that it missed or else the operations that rule it out.
        missed = check.contradiction.missed
        cited = [*(check.contradiction.involved[-3:] if missed is None else [missed]), check.contradiction.stuck]
    calls = [by_row[index] for index in cited if index in by_row]

    times_ns = [finding.time_ns for finding in check.evidence if finding.time_ns is not None]
    times_ns += [row.time for call in calls for row in call.rows]
    early_ns = [time_ns for time_ns in times_ns if time_ns < phases.end_ns]
    first_ns, decisive_ns = min(early_ns, default=0), max(early_ns, default=phases.end_ns)
    # Final reads only reveal damage, and what is overdue is only missed at the end. The next fault may be to blame.
    is_seen_at_the_end = len(early_ns) < len(times_ns) or not times_ns or check.overdue is not None

    named = {occurrence for finding in check.evidence for occurrence in finding.faults}
    begun = [fault for fault in phases.faults if fault.start_ns <= decisive_ns]
    active = [fault for fault in begun if fault.end_ns >= first_ns]
    following = phases.faults[len(begun) :][:1] if is_seen_at_the_end else ()
    faults = [fault for fault in phases.faults if fault.row.occurrence in named] or active or following or begun[-1:]
    faults = list(faults[-MAX_FAULTS:])

    ends_ns = [fault.end_ns + MARGIN_NS for fault in faults if is_seen_at_the_end]
    return Scene(
        # A fault that is active from time 0 is a condition of the whole run, and does not begin the scene.
        start_ns=min([fault.start_ns for fault in faults if fault.start_ns > 0] or [0 if faults else first_ns]),
        end_ns=max([decisive_ns, *ends_ns]),
        faults=faults,
        calls={call.invoked.index: call for call in calls},
        evidence_calls={call.invoked.index for call in calls},
        evidence_events={event for finding in check.evidence[:MAX_FINDINGS] for event in finding.events[:2]},
        evidence_messages={number for finding in check.evidence[:MAX_FINDINGS] for number in finding.messages[:2]},
        last_ns=max(times_ns, default=0),
    )


def _went_to_leader(recording: Recording, call: Call) -> bool:
    """Return whether a client asked a leader. Such an operation needs no forwarding, and so fewer rows."""
    terms = [term for term in terms_of(recording) if term.node == call.invoked.node]
    return any(term.start_ns <= call.invoked.time < term.end_ns for term in terms)


def _calls_of_outage(recording: Recording, scene: Scene) -> list[Call]:
    """Return the first operation that the faults left unserved, and the first that shows the recovery."""
    during = [
        call for call in workload_calls(recording) if scene.start_ns <= call.ended_ns and call.due_ns <= scene.end_ns
    ]
    # An operation that was overdue long before the fault failed for another reason.
    unserved = [call for call in during if not call.is_in_time and call.due_ns > scene.start_ns - MARGIN_NS // 10][:1]
    takeover = next((term for term in terms_of(recording) if scene.start_ns < term.start_ns <= scene.end_ns), None)
    if takeover is not None:
        since_ns, node = takeover.start_ns, takeover.node
    elif scene.evidence_calls or scene.evidence_events:
        return []
    else:
        since_ns, node = (unserved[0].due_ns, unserved[0].invoked.node) if unserved else (scene.start_ns, "")
    served = [call for call in during if call.due_ns > since_ns and call.outcome == "ok"]
    # An operation with an argument usually changes something, and so shows more than a read.
    served = sorted(served[:20], key=lambda call: (call.invoked.node != node, call.invoked.value is None))
    return served[:1] if scene.last_ns else unserved + served[:1]


def _hit_thread(entries: Sequence[Entry], scene: Scene) -> list[int]:
    """Return the first thread that a fault aimed at, if any: by a point, a message, or an operator's command."""
    events = [entry for entry in entries if isinstance(entry, Emitted)]
    at_points = [event.thread for event in events if event.row.event == "point_reached"]
    occurrences = {fault.row.occurrence for fault in scene.faults if "match" in fault.row.details}
    on_links = [entry.thread for entry in entries if isinstance(entry, Sent) and entry.faults & occurrences]
    commands = [fault for fault in scene.faults if fault.row.kind == "operator"]
    commanded = [
        event.thread
        for event in events
        for fault in commands
        if "gid" in event.row.fields
        and event.row.node in fault.row.targets
        and 0 <= event.row.time - fault.start_ns <= MAX_TRIGGER_NS
    ]
    return [thread for thread in at_points + on_links + commanded if thread is not None][:1]


def _thread_with_a_loss(entries: Sequence[Entry], calls: Sequence[Call]) -> list[int]:
    """Return the first operation that succeeded although the network lost one of its messages, if there is one."""
    successes = {call.invoked.index for call in calls if call.outcome == "ok"}
    threads = [entry.thread for entry in entries if isinstance(entry, Sent) and entry.lost_because == "loss"]
    return [thread for thread in threads if thread in successes][:1]


def _evidence_threads(entries: Sequence[Entry], scene: Scene) -> list[int]:
    events = [entry for entry in entries if isinstance(entry, Emitted) and entry.row.id in scene.evidence_events]
    return list(dict.fromkeys(event.thread for event in events if event.thread is not None))[:2]


# Drawing it.


class _Drawing:
    """Turns the entries of a scene into steps."""

    def __init__(
        self, recording: Recording, scene: Scene, threads: set[int], wall: FaultPeriod | None, entries: Sequence[Entry]
    ) -> None:
        self._info = recording.info
        self._scene = scene
        self._threads = threads
        self._entries = entries
        self._terms = terms_of(recording)
        self._own_exits = {(event.node, event.time) for event in own_exits(recording)}
        self._far_side = wall.row.groups[1] if wall else []
        self._faults = {fault.row.occurrence: fault for fault in Phases.of(recording).faults}
        self._clients = {row.client for row in recording.operations}

        messages = [entry for entry in entries if isinstance(entry, Sent)]
        followed = [message for message in messages if message.thread in scene.calls]
        self._requests = {message.thread: message for message in followed if message.row.process in self._clients}
        self._replies = {message.thread: message for message in followed if message.row.dest in self._clients}

        events = [entry for entry in entries if isinstance(entry, Emitted)]
        self._events = [event.row for event in events]
        self._event_counts = Counter(event.row.event for event in events)
        # If many operations cause rows of one name, such a row in the background is late work for one of them.
        named_threads = {(message.row.type, message.thread) for message in messages}
        named_threads |= {(event.row.event, event.thread) for event in events}
        thread_counts = Counter(name for name, _ in named_threads)
        self._per_operation = {name for name, count in thread_counts.items() if count > 2 * MAX_SCRIPTED_CALLS}

        self._explaining = {message.row.id for message in self._causes_of_turns(events, messages)}

    def _causes_of_turns(self, events: Sequence[Emitted], messages: Sequence[Sent]) -> Iterator[Sent]:
        """Yield the exchanges by which a node won or lost the lead. These matter even if they are periodic.

        A node wins by a request to several nodes with their answers, and loses by one message with a newer term.
        """
        info = self._info
        turns = [event for event in events if event.row.event in (info.leader_event, info.stepped_down_event)]
        candidates = [message for message in messages if message.row.type not in info.periodic_messages]
        for event in [turn for turn in turns if self._is_in_scene(turn.row.time)][:MAX_EXPLAINED_TURNS]:
            if event.row.event == info.stepped_down_event:
                own_terms = [
                    term.term for term in self._terms if term.node == event.row.node and term.start_ns < event.row.time
                ]
                newer = [message for message in event.received if _term_of(message) > max(own_terms, default=0)]
                yield from newer[:1]
            elif received := [message for message in event.received if message.row.type not in info.periodic_messages]:
                first = (received[-1].request or received[-1]).row
                for message in candidates:
                    asked = (message.request or message).row
                    is_same = (asked.process, asked.type) == (first.process, first.type)
                    if is_same and abs(asked.time - first.time) < NS_PER_MS:
                        yield message

    def steps(self) -> Iterator[Step]:
        unread = {row.index: call for call in self._scene.calls.values() for row in call.rows}
        for position, entry in enumerate(self._entries):
            match entry:
                case Operation() if entry.index in unread:
                    yield self._operation_step(entry, unread.pop(entry.index))
                case FaultRow():
                    yield from self._fault_steps(entry)
                case Sent() if entry.lost_because in ("loss", "cut") and entry is self._replies.get(entry.thread):
                    client = FAR_CLIENT if entry.row.process in self._far_side else CLIENT
                    arrow = self._arrow(entry, entry.row.time, "", is_late=False)
                    yield replace(arrow, receivers=(client,), lost=frozenset([client]), topic="")
                case Sent() if self._is_shown(entry):
                    yield self._arrow(entry, entry.row.time, "delayed" if _is_late(entry) else "", is_late=False)
                case Delivered(message=message) if self._is_shown(message):
                    yield from self._arrival(entry)
                case Emitted() if not self._is_passing_state(position, entry):
                    yield from self._event_steps(entry)
        # The scene was too long to read whole.
        for row in sorted((row for call in unread.values() for row in call.rows), key=lambda row: row.index):
            if call := unread.pop(row.index, None):
                yield self._operation_step(row, call)

    def _is_in_scene(self, time_ns: int, thread: Thread = None, name: str = "") -> bool:
        is_background = thread is None and name not in self._per_operation
        return thread in self._threads or (is_background and self._scene.start_ns <= time_ns <= self._scene.end_ns)

    def _is_passing_state(self, position: int, event: Emitted) -> bool:
        """Return whether this is the decision or the preparation of a local transaction, which commits at once."""
        row = event.row
        later = [entry.row for entry in self._entries[position + 1 : position + 5] if isinstance(entry, Emitted)]
        return row.event in ("decided", "prepared") and any(
            (other.event, other.node, other.fields.get("gid")) == ("committed", row.node, row.fields.get("gid"))
            and other.time - row.time < NS_PER_MS // 2
            for other in later
        )

    def _operation_step(self, row: Operation, call: Call) -> Step:
        index = call.invoked.index
        rank = Rank.ESSENTIAL if index in self._scene.evidence_calls else Rank.TURN
        client = FAR_CLIENT if call.invoked.node in self._far_side else CLIENT
        if row.type == "invoke":
            request = self._requests.get(index)
            return Arrow(
                time_ns=row.time,
                senders=(client,),
                receivers=(row.node,),
                label=request_words(call),
                arrived_ns=(request and request.delivered_ns) or 0,
                lost=frozenset([row.node] if request and request.lost_because else []),
                rank=rank,
            )
        label = answer_words(call)
        reply = self._replies.get(index)
        if reply is not None and reply.delivered_ns is not None and reply.delivered_ns <= row.time:
            sender = reply.row.process
        elif row.is_answer:
            sender = row.node or call.invoked.node
        else:
            return Note(time_ns=row.time, lifelines=(client,), text=label, rank=rank)
        return Arrow(
            time_ns=row.time,
            senders=(sender,),
            receivers=(client,),
            label=label,
            is_answer=True,
            is_marked=index in self._scene.evidence_calls,
            rank=rank,
        )

    def _fault_steps(self, row: FaultRow) -> Iterator[Step]:
        fault = self._faults.get(row.occurrence)
        if fault is None or row.phase not in ("applied", "healed"):
            return
        is_of_scene = fault in self._scene.faults and row.time <= max(self._scene.end_ns, self._scene.last_ns)
        if is_of_scene or self._is_in_scene(row.time):
            yield from fault_notes(fault, row, self._info.nodes, self._events, is_essential=is_of_scene)

    def _is_shown(self, message: Sent) -> bool:
        row = message.row
        if row.process == row.dest or not self._clients.isdisjoint((row.process, row.dest)):
            return False
        is_wanted = row.id in self._scene.evidence_messages or row.id in self._explaining
        return is_wanted or (not message.is_periodic and self._is_in_scene(row.time, message.thread, row.type))

    def _arrow(self, message: Sent, time_ns: int, remark: str, *, is_late: bool) -> Arrow:
        row = message.row
        faults = [self._faults[number].row for number in message.faults if number in self._faults]
        is_aimed_at = any("message" in (fault.details.get("match") or {}) for fault in faults)
        is_clue = is_aimed_at or is_late or row.id in self._explaining or message.thread in self._scene.evidence_calls
        rank = Rank.CLUE if is_clue else Rank.STEP
        return Arrow(
            time_ns=time_ns,
            senders=(row.process,),
            receivers=(row.dest,),
            label=words_for(row.type, message.fields, self._info.message_captions.get(row.type)),
            arrived_ns=time_ns if remark else message.delivered_ns or 0,
            lost=frozenset([row.dest] if message.lost_because else []),
            remark=remark,
            is_marked=bool(remark),
            is_answer=row.in_reply_to is not None,
            rank=Rank.ESSENTIAL if row.id in self._scene.evidence_messages else rank,
            topic=row.type,
        )

    def _arrival(self, delivery: Delivered) -> Iterator[Arrow]:
        """Yield an arrow if a message arrives again, or so late that its first row no longer shows when."""
        message = delivery.message
        if delivery.time_ns != message.delivered_ns:
            yield self._arrow(message, delivery.time_ns, "duplicate", is_late=True)
        elif _is_late(message):
            yield self._arrow(message, delivery.time_ns, "arrives only now", is_late=True)

    def _event_steps(self, event: Emitted) -> Iterator[Note]:
        row = event.row
        if row.role == RUNNER:
            if row.event == "exited" and (row.node, row.time) in self._own_exits and self._is_in_scene(row.time):
                text = "exits on its own"
                yield Note(time_ns=row.time, lifelines=(row.node,), text=text, kind="fault", rank=Rank.ESSENTIAL)
            return

        caption = self._info.event_captions.get(row.event)
        is_evidence = row.id in self._scene.evidence_events
        kinds: dict[str | None, NoteKind] = {
            self._info.leader_event: "leads",
            self._info.stepped_down_event: "steps-down",
        }
        is_of_leader = row.event in kinds
        # What happens only once or twice per node matters, whichever operation set it off.
        per_node = self._event_counts[row.event] / len(self._info.nodes)
        is_rare = per_node <= 2 and "gid" not in row.fields
        thread = None if is_of_leader or (is_rare and event.thread not in self._threads) else event.thread
        is_telling = is_of_leader or (caption and row.fields.get("leader") != row.node)  # Not "n4 follows n4".
        if is_evidence or (is_telling and self._is_in_scene(row.time, thread, "" if is_of_leader else row.event)):
            rank = Rank.TURN if is_of_leader else Rank.CLUE if is_rare and per_node <= 1 else Rank.STEP
            yield Note(
                time_ns=row.time,
                lifelines=(row.node,),
                text=words_for(row.event, row.fields, caption),
                kind=kinds.get(row.event, "event"),
                is_evidence=is_evidence,
                rank=Rank.ESSENTIAL if is_evidence else rank,
                topic=row.event,
            )


def _term_of(message: Sent) -> int:
    term = message.fields.get("term", message.fields.get("epoch"))
    return term if isinstance(term, int) else 0


def _is_late(message: Sent) -> bool:
    return bool(message.faults) and (message.delivered_ns or 0) - message.row.time > MIN_LATE_NS


def _on_lifelines(steps: Sequence[Step], names: Sequence[str]) -> Iterator[Step]:
    """Leave out what concerns only nodes without a lifeline."""
    for step in steps:
        shown = tuple(name for name in step.lifelines if name in names)
        if shown == step.lifelines:
            yield step
        elif shown and isinstance(step, Note):
            yield replace(step, lifelines=shown)


def _lifelines(recording: Recording, steps: Sequence[Step], wall: FaultPeriod | None) -> list[Lifeline]:
    """Return the clients and the busiest nodes, each side of a partition together."""
    info = recording.info
    weights: Counter[str] = Counter()
    for step in steps:
        weights.update(dict.fromkeys(step.lifelines, 100 ** (Rank.REPEAT - step.rank)))
    names = [name for name in dict.fromkeys([*info.nodes, *weights]) if name not in (CLIENT, FAR_CLIENT)]
    if len(names) > MAX_NODES:
        busiest = sorted(names, key=lambda name: -weights[name])[:MAX_NODES]
        names = [name for name in names if name in busiest]
    if wall is not None:
        names.sort(key=lambda name: name in wall.row.groups[1])

    start_ns = steps[0].time_ns if steps else 0
    leaders = {term.node for term in terms_of(recording) if term.start_ns < start_ns <= term.end_ns}
    # Roles that every node has do not tell the nodes apart. Beside "leader", the main role stands for all.
    roles = [role for role, nodes in info.placement.items() if len(nodes) < len(info.nodes)] or list(info.placement)
    lifelines = []
    for name in names:
        own_roles = tuple(role for role in roles if name in info.placement[role])[: 1 if info.leader_event else None]
        lifelines.append(Lifeline(name, ("leader",) if name in leaders else own_roles))
    return [Lifeline(CLIENT)] * (CLIENT in weights) + lifelines + [Lifeline(FAR_CLIENT)] * (FAR_CLIENT in weights)
