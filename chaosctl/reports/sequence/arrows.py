"""Turns the operations and messages of a scene into arrows.

    an operation    an arrow from the client, and one back, or a note if no answer came
    a message       an arrow where it was sent, and another if it arrived late or twice

Periodic messages such as heartbeats get no arrow, unless they are evidence or made a leader step down.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import FaultRow, Operation
from chaosctl.analysis.history.request_flow import CLIENT
from chaosctl.reports.sequence.scene import Scene
from chaosctl.reports.sequence.steps import Arrow, Note, Rank, Step
from chaosctl.reports.sequence.threads import Delivered, Emitted, Sent
from chaosctl.reports.sequence.words import answer_words, request_words, words_for
from chaosctl.support.units import NS_PER_MS

FAR_CLIENT = f"{CLIENT} "
"""All clients share a lifeline. Those on the far side of a partition have a second, whose name looks the same."""

MIN_LATE_NS = 20 * NS_PER_MS
"""A message that a fault delayed for longer gets a second row where it arrives."""

MAX_LEADER_CHANGES = 6


class Arrows:
    """Draws what travels between lifelines. The messages of a client are drawn as its operations."""

    def __init__(self, recording: Recording, scene: Scene, far_side: Sequence[str]) -> None:
        self._scene = scene
        self._far_side = far_side
        self._captions = recording.info.message_captions
        self._clients = {row.client for row in recording.operations}
        self._faults_at_a_type = {row.occurrence for row in recording.faults if _aims_at_a_message_type(row)}
        self._leadership_messages = {message.row.id for message in _causes_of_leader_changes(recording, scene)}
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
                arrived_ns=(request.delivered_ns or 0) if request else 0,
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
        is_wanted = row.id in scene.evidence.messages or row.id in self._leadership_messages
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
        is_of_evidence = message.thread in scene.evidence.calls
        return Rank.CLUE if is_aimed_at or is_of_evidence or message.row.id in self._leadership_messages else Rank.STEP


def _aims_at_a_message_type(fault: FaultRow) -> bool:
    return fault.phase == "applied" and "message" in (fault.details.get("match") or {})


def _is_late(message: Sent) -> bool:
    return bool(message.faults) and (message.delivered_ns or 0) - message.row.time > MIN_LATE_NS


def _with_remark(arrow: Arrow, remark: str, time_ns: int) -> Arrow:
    """Return a marked arrow that shows one moment of a message, and so takes no time itself."""
    return replace(arrow, time_ns=time_ns, arrived_ns=time_ns, remark=remark, is_marked=True)


# The messages that explain a change of leader.


def _causes_of_leader_changes(recording: Recording, scene: Scene) -> Iterator[Sent]:
    """Yield the votes by which a node won the lead, and the message with a newer term by which it lost it."""
    info = recording.info
    names = info.leader_event, info.stepped_down_event
    changes = [event for event in scene.events if event.row.event in names and scene.spans(event.row.time)]
    for change in changes[:MAX_LEADER_CHANGES]:
        if change.row.event == info.stepped_down_event:
            yield from _news_of_later_term(recording, change)
        else:
            yield from _winning_exchange(change, scene.messages, info.periodic_messages)


def _news_of_later_term(recording: Recording, resignation: Emitted) -> Iterator[Sent]:
    """Yield the message that made a leader step down, if there is one."""
    row = resignation.row
    own_terms = [term.term for term in terms_of(recording) if term.node == row.node and term.start_ns < row.time]
    for message in resignation.received:
        term = message.fields.get("term", message.fields.get("epoch"))
        if isinstance(term, int) and term > max(own_terms, default=0):
            yield message
            return


def _winning_exchange(victory: Emitted, messages: Sequence[Sent], periodic_types: Sequence[str]) -> Iterator[Sent]:
    """Yield the request whose answer made a node the leader, its copies to other nodes, and all their answers."""
    received = [message for message in victory.received if message.row.type not in periodic_types]
    if not received:
        return
    winning = (received[-1].request or received[-1]).row
    for message in messages:
        request = (message.request or message).row
        is_alike = (request.process, request.type) == (winning.process, winning.type)
        if is_alike and abs(request.time - winning.time) < NS_PER_MS and message.row.type not in periodic_types:
            yield message
