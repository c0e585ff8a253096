"""The sequence diagram of a run on nodes: a pattern, a user's node program, or servers.

scene.py chooses what is shown, and this module turns that into arrows and notes. Each gets a `Rank`, by which
diagram.py later decides what to leave out. A *wall* is a partition into two sides, drawn between their lifelines.
A *turn* is a node's winning or losing the lead.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import takewhile
from typing import Any

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.downtimes import own_exits
from chaosctl.analysis.history.files.findings import CheckResult
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording, RunInfo
from chaosctl.analysis.history.records import FaultRow, Operation
from chaosctl.analysis.history.request_flow import CLIENT
from chaosctl.node.messages import RUNNER, error_name
from chaosctl.reports.sequence.diagram import Arrow, Diagram, Lifeline, Note, NoteKind, Rank, Step
from chaosctl.reports.sequence.faults import fault_notes
from chaosctl.reports.sequence.scene import MAX_SCRIPTED_CALLS, Scene, choose_scene
from chaosctl.reports.sequence.threads import Delivered, Emitted, Sent, Thread
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_MS

FAR_CLIENT = f"{CLIENT} "
"""All clients share a lifeline. But if a partition is drawn as a wall, those behind it have a second one."""

MAX_NODES = 7
MAX_EXPLAINED_TURNS = 6


MIN_LATE_NS = 20 * NS_PER_MS
"""A message that a fault delayed for longer gets a second row where it arrives."""


MAX_VALUE_CHARS = 28
MAX_ITEMS = 4
MAX_DEPTH = 3
MAX_DEFAULT_FIELDS = 2

UNINFORMATIVE_FIELDS = frozenset({"type", "src", "msg_id", "in_reply_to", "client", "client_msg_id", "gid"})

_FIELD = re.compile(r"\{(\w+)(?:\.(\w+))?\}")


def diagram_of_nodes(recording: Recording, failed: CheckResult | None) -> Diagram:
    """Return the diagram of a failed check, or without one that of the first fault. Raises BadInput for a bad log."""
    scene = choose_scene(recording, failed)
    wall = next((fault for fault in scene.faults if len(fault.row.groups) == 2), None)
    steps = list(_Drawing(recording, scene, wall).steps())
    steps[:0] = _opening(recording, min((step.time_ns for step in steps), default=0))
    lifelines = _lifelines(recording, steps, wall)
    names = [lifeline.name for lifeline in lifelines]
    hidden_nodes = ", some nodes" if len(recording.info.nodes) > MAX_NODES else ""
    # The wall stands before the first lifeline of the far side. With none to its left, it is not drawn.
    wall_position = next((position for position, name in enumerate(names) if wall and name in wall.row.groups[1]), 0)
    return Diagram(
        lifelines=lifelines,
        steps=list(_on_lifelines(steps, names)),
        caption=f"Heartbeats, polls{hidden_nodes} and other operations are left out.",
        faults=Phases.of(recording).faults,
        terms=terms_of(recording),
        wall=(wall_position, wall) if wall and wall_position else None,
    )


def words_for(name: str, fields: Mapping[str, Any], caption: str | None) -> str:
    """Return the caption with its fields filled in. Without one, return the name and the first fields.

        caption                            fields                         words
        "vote {granted}, term {term}"      granted = true, term = 2       vote yes, term 2
        none                               type = "ack", slot = 7         ack, slot 7

    Captions come from run.json, and fields from the nodes. Both are untrusted, so `str.format` is not used.
    """
    if name == "error" and isinstance(fields.get("code"), int):
        return error_name(fields["code"])
    if caption is None:
        telling = [
            (key, value) for key, value in fields.items() if key not in UNINFORMATIVE_FIELDS and type(value) is not dict
        ]
        clauses = [f"{key} {value_text(value)}" for key, value in telling if value_text(value)][:MAX_DEFAULT_FIELDS]
        return printable(", ".join([name.replace("_", " "), *clauses]))

    def fill(field: re.Match[str]) -> str:
        value = fields.get(field[1])
        if field[2]:  # "{held.task}"
            value = value.get(field[2]) if isinstance(value, dict) else None
        return value_text(value)

    first, *others = caption.split(", ")
    clauses = [clause for clause in others if all(map(fill, _FIELD.finditer(clause)))]
    return printable(", ".join(_FIELD.sub(fill, clause).strip() for clause in [first, *clauses]))


def value_text(value: Any, depth: int = 0) -> str:
    """Return a JSON value in few words, such as "yes", "a0 -10", or "2.n1" for a ballot. It is "" for an empty one."""
    match value:
        case None:
            return ""
        case bool():
            return "yes" if value else "no"
        case [int(number), str(node)]:
            text = f"{number}.{node}"
        case list() | dict() if depth == MAX_DEPTH:
            text = "..."
        case dict():
            text = " ".join(f"{key} {value_text(item, depth + 1)}" for key, item in list(value.items())[:MAX_ITEMS])
            text += " ..." * (len(value) > MAX_ITEMS)
        case list() if len(value) > MAX_ITEMS:
            text = f"{len(value)} items"
        case list():
            items = [value_text(item, depth + 1) or "?" for item in value]
            text = f"[{' '.join(items)}]" if items else ""
        case _:
            text = str(value)
    return printable(text, MAX_VALUE_CHARS)


class _Drawing:
    """Turns the entries of a scene into steps."""

    def __init__(self, recording: Recording, scene: Scene, wall: FaultPeriod | None) -> None:
        self._info = recording.info
        self._scene = scene
        self._terms = terms_of(recording)
        self._own_exits = {(event.node, event.time) for event in own_exits(recording)}
        self._far_side = wall.row.groups[1] if wall else []
        self._faults = {fault.row.occurrence: fault for fault in Phases.of(recording).faults}
        self._clients = {row.client for row in recording.operations}

        messages = [entry for entry in scene.entries if isinstance(entry, Sent)]
        followed = [message for message in messages if message.thread in scene.calls]
        self._requests = {message.thread: message for message in followed if message.row.process in self._clients}
        self._replies = {message.thread: message for message in followed if message.row.dest in self._clients}

        events = [entry for entry in scene.entries if isinstance(entry, Emitted)]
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
        for turn in [turn for turn in turns if self._is_in_scene(turn.row.time)][:MAX_EXPLAINED_TURNS]:
            if turn.row.event == info.stepped_down_event:
                yield from self._news_of_later_term(turn)
            else:
                yield from self._winning_exchange(turn, messages)

    def _news_of_later_term(self, turn: Emitted) -> list[Sent]:
        """Return the message that made a leader step down, if there is one."""
        row = turn.row
        own_terms = [term.term for term in self._terms if term.node == row.node and term.start_ns < row.time]
        return [message for message in turn.received if _term_of(message) > max(own_terms, default=0)][:1]

    def _winning_exchange(self, turn: Emitted, messages: Sequence[Sent]) -> Iterator[Sent]:
        """Yield the request whose answer made a node the leader, its copies to other nodes, and all their answers."""
        periodic_types = self._info.periodic_messages
        received = [message for message in turn.received if message.row.type not in periodic_types]
        if not received:
            return
        decisive = (received[-1].request or received[-1]).row
        for message in messages:
            request = (message.request or message).row
            is_alike = (request.process, request.type) == (decisive.process, decisive.type)
            if is_alike and abs(request.time - decisive.time) < NS_PER_MS and message.row.type not in periodic_types:
                yield message

    def steps(self) -> Iterator[Step]:
        """Yield the arrows and notes in order of time."""
        unread = {row.index: call for call in self._scene.calls.values() for row in call.rows}
        for position, entry in enumerate(self._scene.entries):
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
        """Return whether a message or event of this name belongs to a followed thread, or to the scene's background."""
        is_background = thread is None and name not in self._per_operation
        return thread in self._scene.threads or (
            is_background and self._scene.start_ns <= time_ns <= self._scene.end_ns
        )

    def _is_passing_state(self, position: int, event: Emitted) -> bool:
        """Return whether this is the decision or the preparation of a local transaction, which commits at once."""
        row = event.row
        later = [entry.row for entry in self._scene.entries[position + 1 : position + 5] if isinstance(entry, Emitted)]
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
                label=_request_words(call),
                arrived_ns=(request and request.delivered_ns) or 0,
                lost=frozenset([row.node] if request and request.lost_because else []),
                rank=rank,
            )
        label = _answer_words(call)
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
        """Return whether a message between two nodes gets an arrow. Those of clients are drawn as operations."""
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
        # What happens only once or twice per node matters, whichever operation set it off.
        per_node = self._event_counts[row.event] / len(self._info.nodes)
        is_rare = per_node <= 2 and "gid" not in row.fields
        if is_evidence:
            is_shown, rank = True, Rank.ESSENTIAL
        elif row.event in kinds:
            is_shown, rank = self._is_in_scene(row.time), Rank.TURN
        else:
            is_telling = bool(caption) and row.fields.get("leader") != row.node  # Not "n4 follows n4".
            thread = None if is_rare and event.thread not in self._scene.threads else event.thread
            is_shown = is_telling and self._is_in_scene(row.time, thread, row.event)
            rank = Rank.CLUE if is_rare and per_node <= 1 else Rank.STEP
        if is_shown:
            yield Note(
                time_ns=row.time,
                lifelines=(row.node,),
                text=words_for(row.event, row.fields, caption),
                kind=kinds.get(row.event, "event"),
                is_evidence=is_evidence,
                rank=rank,
                topic=row.event,
            )


def _opening(recording: Recording, start_ns: int) -> Iterator[Note]:
    """Yield what the nodes had settled before the diagram begins, such as a chosen value.

    That is their last kind of event, if no node had it twice. With a leader, the headings say enough.
    """
    captions = {} if recording.info.leader_event else recording.info.event_captions
    earlier = takewhile(lambda row: row.time < start_ns, recording.events if captions else ())
    rows = [row for row in earlier if captions.get(row.event) and "gid" not in row.fields]
    alike = [row for row in rows if row.event == rows[-1].event]
    if alike and len(alike) == len({row.node for row in alike}):
        first = alike[0]
        text = words_for(first.event, first.fields, captions[first.event])
        yield Note(time_ns=first.time, lifelines=(first.node,), text=text, rank=Rank.TURN)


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
    for step in steps:  # One step outweighs many of the next lower rank.
        weights.update(dict.fromkeys(step.lifelines, 100 ** (Rank.REPEAT - step.rank)))
    names = [name for name in dict.fromkeys([*info.nodes, *weights]) if name not in (CLIENT, FAR_CLIENT)]
    if len(names) > MAX_NODES:
        busiest = sorted(names, key=lambda name: -weights[name])[:MAX_NODES]
        names = [name for name in names if name in busiest]
    if wall is not None:
        names.sort(key=lambda name: name in wall.row.groups[1])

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
    return own_roles[: 1 if info.leader_event else None]


def _request_words(call: Call) -> str:
    """Return "propose 7", or "write key 1: 36" for an operation on one of several keys."""
    match call.invoked.f, call.invoked.value:
        case "read" | "write" | "cas" as f, [int() | str() as key, value]:
            return printable(f"{f} key {value_text(key)}: {value_text(value)}".removesuffix(": "))
    return printable(f"{call.invoked.f} {value_text(call.invoked.value)}".strip())


def _answer_words(call: Call) -> str:
    """Return "ok: 36", without what only repeats the request, or "read: timeout". An error often comes late."""
    if call.outcome != "ok":
        return printable(f"{call.invoked.f}: {call.error or 'no answer'}")
    request, result = call.invoked.value, call.result
    if isinstance(request, dict) and isinstance(result, dict):
        result = {key: value for key, value in result.items() if request.get(key) != value}
    elif isinstance(request, list) and result == request:
        result = None
    elif call.invoked.f == "read" and isinstance(request, list) and isinstance(result, list) and len(result) == 2:
        result = "nothing" if result[1] is None else result[1]
    if isinstance(result, int | str) and call.invoked.f in ("read", "propose"):
        return f"ok: value {value_text(result)}"  # A bare number would look like a status code.
    return f"ok: {value_text(result)}" if value_text(result) else "ok"
