"""The sequence diagram of a run on nodes: a pattern, a user's node program, or servers.

scene.py chooses the part of the run, and this module turns its log entries into arrows and notes:

    an operation    an arrow from the client, and one back, or a note if no answer came
    a message       an arrow where it was sent, and another if it arrived late or twice
    an event        a note on its node
    a fault         a note where it begins, and one where it ends

Each gets a `Rank`, by which diagram.py later decides what to leave out. words.py has their words.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import takewhile
from typing import NamedTuple

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.downtimes import own_exits
from chaosctl.analysis.history.files.findings import CheckResult
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.phases import Phases
from chaosctl.analysis.history.recording import Recording, RunInfo
from chaosctl.analysis.history.records import EventRow, FaultRow, Operation
from chaosctl.analysis.history.request_flow import CLIENT
from chaosctl.node.messages import RUNNER
from chaosctl.reports.fault_text import describe_fault
from chaosctl.reports.sequence.diagram import Arrow, Diagram, Lifeline, Note, NoteKind, Rank, Step, Wall
from chaosctl.reports.sequence.scene import Scene, choose_scene
from chaosctl.reports.sequence.threads import Delivered, Emitted, Entry, Sent
from chaosctl.reports.sequence.words import answer_words, circumstances_of, request_words, words_for
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_MS

FAR_CLIENT = f"{CLIENT} "
"""All clients share a lifeline. Only those behind a `Wall` have a second one, whose name looks the same."""

MAX_NODES = 7

MIN_LATE_NS = 20 * NS_PER_MS
"""A message that a fault delayed for longer gets a second row where it arrives."""

MAX_LOCAL_COMMIT_NS = NS_PER_MS // 2
MAX_LOCAL_COMMIT_ENTRIES = 4
"""A transaction that commits this soon after it was prepared or decided has asked no other node."""


class NodeFault(NamedTuple):
    """How a fault is drawn on the lifelines of its targets."""

    kind: NoteKind
    start_words: str
    end_words: str


NODE_FAULTS = {
    "crash": NodeFault("fault", "crash", "restart"),
    "pause": NodeFault("pause", "pause", "resumes"),
    "stall": NodeFault("pause", "one task stalls", "the stalled task resumes"),
}


def diagram_of_nodes(recording: Recording, failed: CheckResult | None) -> Diagram:
    """Return the diagram of a failed check, or without one that of the first fault. Raises BadInput for a bad log."""
    scene = choose_scene(recording, failed)
    split = next((fault for fault in scene.faults if len(fault.row.groups) == 2), None)
    far_side = split.row.groups[1] if split else ()

    steps = list(_steps_of(recording, scene, far_side))
    steps = [*_opening(recording, min((step.time_ns for step in steps), default=0)), *steps]
    lifelines = _lifelines(recording, steps, far_side)
    names = [lifeline.name for lifeline in lifelines]
    near_count = next((position for position, name in enumerate(names) if name in far_side), 0)
    hidden_nodes = ", some nodes" if len(recording.info.nodes) > MAX_NODES else ""
    return Diagram(
        lifelines=lifelines,
        steps=list(_on_lifelines(steps, names)),
        caption=f"Heartbeats, polls{hidden_nodes} and other operations are left out.",
        faults=Phases.of(recording).faults,
        terms=terms_of(recording),
        wall=Wall(near_count, split) if split and near_count else None,
    )


def _steps_of(recording: Recording, scene: Scene, far_side: Sequence[str]) -> Iterator[Step]:
    """Yield the arrows and notes in order of time."""
    arrows = _Arrows(recording, scene, far_side)
    notes = _Notes(recording, scene)
    undrawn = {row.index: (row, call) for call in scene.calls.values() for row in call.rows}
    for position, entry in enumerate(scene.entries):
        match entry:
            case Operation() if entry.index in undrawn:
                yield arrows.of_operation(*undrawn.pop(entry.index))
            case Sent():
                yield from arrows.of_departure(entry)
            case Delivered():
                yield from arrows.of_arrival(entry)
            case FaultRow():
                yield from notes.of_fault(entry)
            case Emitted():
                following = scene.entries[position + 1 : position + 1 + MAX_LOCAL_COMMIT_ENTRIES]
                if not _commits_at_once(entry.row, following):
                    yield from notes.of_event(entry)
    for index in sorted(undrawn):  # The scene was too long to read whole.
        yield arrows.of_operation(*undrawn[index])


# Arrows: operations and messages.


class _Arrows:
    """Draws what travels between lifelines. The messages of a client are drawn as its operations."""

    def __init__(self, recording: Recording, scene: Scene, far_side: Sequence[str]) -> None:
        self._scene = scene
        self._far_side = far_side
        self._captions = recording.info.message_captions
        self._clients = {row.client for row in recording.operations}
        self._faults_at_a_type = {row.occurrence for row in recording.faults if _aims_at_a_message_type(row)}
        followed = [message for message in scene.messages if message.thread in scene.calls]
        self._requests = {message.thread: message for message in followed if message.row.process in self._clients}
        self._replies = {message.thread: message for message in followed if message.row.dest in self._clients}

    def of_operation(self, row: Operation, call: Call) -> Step:
        """Return the step of an operation's invocation or completion."""
        thread = call.invoked.index
        is_evidence = thread in self._scene.evidence.calls
        rank = Rank.ESSENTIAL if is_evidence else Rank.TURN
        client = self._client_at(call.invoked.node)
        if row.type == "invoke":
            request = self._requests.get(thread)
            return Arrow(
                time_ns=row.time,
                senders=(client,),
                receivers=(row.node,),
                label=request_words(call),
                arrived_ns=(request and request.delivered_ns) or 0,
                lost=frozenset([row.node] if request and request.lost_because else []),
                is_of_request=True,
                rank=rank,
            )
        reply = self._replies.get(thread)
        if reply is not None and reply.delivered_ns is not None and reply.delivered_ns <= row.time:
            sender = reply.row.process
        elif row.is_answer:
            sender = row.node or call.invoked.node
        else:
            return Note(time_ns=row.time, lifelines=(client,), text=answer_words(call), rank=rank)
        return Arrow(
            time_ns=row.time,
            senders=(sender,),
            receivers=(client,),
            label=answer_words(call),
            is_answer=True,
            is_marked=is_evidence,
            is_of_request=True,
            rank=rank,
        )

    def of_departure(self, message: Sent) -> Iterator[Arrow]:
        """Yield the arrow of a message between nodes, or of a lost reply, which no operation shows."""
        if message.lost_because in ("loss", "cut") and message is self._replies.get(message.thread):
            client = self._client_at(message.row.process)
            arrow = self._arrow(message)
            yield replace(arrow, receivers=(client,), lost=frozenset([client]), is_of_request=True, topic="")
        elif self._is_shown(message):
            arrow = self._arrow(message)
            yield _with_remark(arrow, "delayed", arrow.time_ns) if _is_late(message) else arrow

    def of_arrival(self, delivery: Delivered) -> Iterator[Arrow]:
        """Yield an arrow if a message arrives again, or so late that its first row no longer shows when."""
        message = delivery.message
        is_duplicate = delivery.time_ns != message.delivered_ns
        if (is_duplicate or _is_late(message)) and self._is_shown(message):
            arrow = self._arrow(message)
            remark = "duplicate" if is_duplicate else "arrives only now"
            yield _with_remark(replace(arrow, rank=min(arrow.rank, Rank.CLUE)), remark, delivery.time_ns)

    def _client_at(self, node: str) -> str:
        return FAR_CLIENT if node in self._far_side else CLIENT

    def _is_shown(self, message: Sent) -> bool:
        row, scene = message.row, self._scene
        if row.process == row.dest or row.process in self._clients or row.dest in self._clients:
            return False
        is_wanted = row.id in scene.evidence.messages or row.id in scene.leadership_messages
        return is_wanted or (not message.is_periodic and scene.includes(row.type, row.time, message.thread))

    def _arrow(self, message: Sent) -> Arrow:
        row = message.row
        return Arrow(
            time_ns=row.time,
            senders=(row.process,),
            receivers=(row.dest,),
            label=words_for(row.type, message.fields, self._captions.get(row.type)),
            arrived_ns=message.delivered_ns or 0,
            lost=frozenset([row.dest] if message.lost_because else []),
            is_answer=row.in_reply_to is not None,
            rank=self._rank(message),
            topic=row.type,
        )

    def _rank(self, message: Sent) -> Rank:
        scene = self._scene
        if message.row.id in scene.evidence.messages:
            return Rank.ESSENTIAL
        is_aimed_at = bool(message.faults & self._faults_at_a_type)
        is_clue = is_aimed_at or message.row.id in scene.leadership_messages or message.thread in scene.evidence.calls
        return Rank.CLUE if is_clue else Rank.STEP


def _aims_at_a_message_type(fault: FaultRow) -> bool:
    return fault.phase == "applied" and "message" in (fault.details.get("match") or {})


def _is_late(message: Sent) -> bool:
    return bool(message.faults) and (message.delivered_ns or 0) - message.row.time > MIN_LATE_NS


def _with_remark(arrow: Arrow, remark: str, time_ns: int) -> Arrow:
    """Return a marked arrow that shows one moment of a message, and so takes no time itself."""
    return replace(arrow, time_ns=time_ns, arrived_ns=time_ns, remark=remark, is_marked=True)


# Notes: faults and events.


class _Notes:
    """Draws what happens to nodes, and what they report."""

    def __init__(self, recording: Recording, scene: Scene) -> None:
        self._info = recording.info
        self._scene = scene
        self._faults = {fault.row.occurrence: fault for fault in Phases.of(recording).faults}
        self._own_exits = {(event.node, event.time) for event in own_exits(recording)}
        self._event_counts = Counter(event.row.event for event in scene.events)

    def of_fault(self, row: FaultRow) -> Iterator[Note]:
        """Yield the note for the `row` at which a fault was applied or healed, if it has one."""
        scene, fault = self._scene, self._faults.get(row.occurrence)
        if fault is None or row.phase not in ("applied", "healed"):
            return
        is_of_scene = fault in scene.faults and row.time <= max(scene.end_ns, scene.evidence.last_ns)
        if not is_of_scene and not scene.spans(row.time):
            return

        rank = Rank.ESSENTIAL if is_of_scene else Rank.TURN
        is_start = row.phase == "applied"
        targets = tuple(fault.row.targets)
        is_aimed = "match" in fault.row.details  # The arrows show what such a fault did.
        if (style := NODE_FAULTS.get(row.kind)) and set(targets).issubset(self._info.nodes):
            if is_start:
                text = printable(style.start_words + circumstances_of(row, [event.row for event in scene.events]))
                yield Note(time_ns=row.time, lifelines=targets, text=text, kind=style.kind, rank=rank)
            else:
                yield Note(time_ns=row.time, lifelines=targets, text=style.end_words, kind="recovery", rank=rank)
        elif is_start:
            text = describe_fault(row, self._info.nodes)
            yield Note(time_ns=row.time, text=text, kind="fault", rank=Rank.REPEAT if is_aimed else rank)
        elif not is_aimed and row.kind not in ("operator", "command"):
            text = "The partition heals" if row.kind == "partition" else printable(f'The fault "{row.name}" ends')
            yield Note(time_ns=row.time, text=text, kind="recovery", rank=rank)

    def of_event(self, event: Emitted) -> Iterator[Note]:
        """Yield the note of an event, if it is shown. Of the runner's events, only an unexpected exit is."""
        row = event.row
        if row.role == RUNNER:
            if row.event == "exited" and (row.node, row.time) in self._own_exits and self._scene.spans(row.time):
                text = "exits on its own"
                yield Note(time_ns=row.time, lifelines=(row.node,), text=text, kind="fault", rank=Rank.ESSENTIAL)
        elif (rank := self._event_rank(event)) is not None:
            yield Note(
                time_ns=row.time,
                lifelines=(row.node,),
                text=words_for(row.event, row.fields, self._info.event_captions.get(row.event)),
                kind=self._event_kind(row),
                is_evidence=row.id in self._scene.evidence.events,
                rank=rank,
                topic=row.event,
            )

    def _event_kind(self, row: EventRow) -> NoteKind:
        if row.event == self._info.stepped_down_event:
            return "steps-down"
        return "leads" if row.event == self._info.leader_event else "event"

    def _event_rank(self, event: Emitted) -> Rank | None:
        """Return the rank of a node's event, or None if it is not shown."""
        row, scene = event.row, self._scene
        if row.id in scene.evidence.events:
            return Rank.ESSENTIAL
        if self._event_kind(row) != "event":
            return Rank.TURN if scene.spans(row.time) else None
        if not self._info.event_captions.get(row.event) or row.fields.get("leader") == row.node:  # "n4 follows n4"
            return None

        # What happens only once or twice per node matters, whichever operation set it off. So it counts as background.
        per_node = self._event_counts[row.event] / len(self._info.nodes)
        is_rare = per_node <= 2 and not _is_of_transaction(row)
        thread = None if is_rare and event.thread not in scene.threads else event.thread
        if not scene.includes(row.event, row.time, thread):
            return None
        return Rank.CLUE if is_rare and per_node <= 1 else Rank.STEP


def _is_of_transaction(row: EventRow) -> bool:
    return "gid" in row.fields  # The global ID of a transaction, as in XA.


def _commits_at_once(row: EventRow, following: Sequence[Entry]) -> bool:
    """Return whether an event is the decision or the preparation of a local transaction. Its commit says it all."""
    commits = [entry.row for entry in following if isinstance(entry, Emitted) and entry.row.event == "committed"]
    return row.event in ("decided", "prepared") and any(
        (commit.node, commit.fields.get("gid")) == (row.node, row.fields.get("gid"))
        and commit.time - row.time < MAX_LOCAL_COMMIT_NS
        for commit in commits
    )


def _opening(recording: Recording, start_ns: int) -> Iterator[Note]:
    """Yield what the nodes had settled before the diagram begins, such as a chosen value.

    That is their last kind of event, if no node had it twice. With a leader, the headings say enough.
    """
    captions = {} if recording.info.leader_event else recording.info.event_captions
    earlier = takewhile(lambda row: row.time < start_ns, recording.events if captions else ())
    rows = [row for row in earlier if captions.get(row.event) and not _is_of_transaction(row)]
    alike = [row for row in rows if row.event == rows[-1].event]
    if alike and len(alike) == len({row.node for row in alike}):
        first = alike[0]
        text = words_for(first.event, first.fields, captions[first.event])
        yield Note(time_ns=first.time, lifelines=(first.node,), text=text, rank=Rank.TURN)


# Lifelines.


def _on_lifelines(steps: Sequence[Step], names: Sequence[str]) -> Iterator[Step]:
    """Leave out what concerns only nodes without a lifeline."""
    for step in steps:
        shown = tuple(name for name in step.lifelines if name in names)
        if shown == step.lifelines:
            yield step
        elif shown and isinstance(step, Note):
            yield replace(step, lifelines=shown)


def _lifelines(recording: Recording, steps: Sequence[Step], far_side: Sequence[str]) -> list[Lifeline]:
    """Return the clients and the busiest nodes, each side of a partition together."""
    info = recording.info
    weights: Counter[str] = Counter()
    for step in steps:  # One step outweighs many of the next lower rank.
        weights.update(dict.fromkeys(step.lifelines, 100 ** (Rank.REPEAT - step.rank)))
    names = [name for name in dict.fromkeys([*info.nodes, *weights]) if name not in (CLIENT, FAR_CLIENT)]
    if len(names) > MAX_NODES:
        busiest = sorted(names, key=lambda name: -weights[name])[:MAX_NODES]
        names = [name for name in names if name in busiest]
    names.sort(key=lambda name: name in far_side)

    start_ns = steps[0].time_ns if steps else 0
    leaders = {term.node for term in terms_of(recording) if term.start_ns < start_ns <= term.end_ns}
    lifelines = [Lifeline(name, _roles_of(name, leaders, info)) for name in names]
    near_clients = [Lifeline(CLIENT)] if CLIENT in weights else []
    far_clients = [Lifeline(FAR_CLIENT)] if FAR_CLIENT in weights else []
    return [*near_clients, *lifelines, *far_clients]


def _roles_of(node: str, leaders: set[str], info: RunInfo) -> tuple[str, ...]:
    """Return the words below a node's name. `leaders` lead when the diagram begins."""
    if node in leaders:
        return ("leader",)
    # Roles that every node has do not tell the nodes apart. Beside "leader", the main role stands for all.
    telling = [role for role, nodes in info.placement.items() if len(nodes) < len(info.nodes)]
    own_roles = tuple(role for role in telling or info.placement if node in info.placement[role])
    if any(role in telling and leaders.intersection(info.placement[role]) for role in own_roles[:1]):
        return ("standby",)  # One of the few nodes that can replace the leader.
    return own_roles[:1] if info.leader_event else own_roles
