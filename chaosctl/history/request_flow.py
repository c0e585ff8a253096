"""The path of one request through an application: its messages, and the faults that it met.

A message belongs to a request if any message of its exchange carries the request's ID. An exchange is a command with
its answer, a whole transaction, or a delivery with its acknowledgement. Work that refers to the request only by another
key, such as the number of a row, is found only where the fault of its trial hit it.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from chaosctl.errors import BadInput
from chaosctl.history.downtimes import NEVER
from chaosctl.history.effects import attempts_of
from chaosctl.history.events import events_of
from chaosctl.history.folder import StoredRun
from chaosctl.history.phases import Occurrence, Phases
from chaosctl.history.recording import Recording
from chaosctl.history.records import FaultRow, MessageRow
from chaosctl.history.trials import TrialEnded

CLIENT = "client"


class Hop(msgspec.Struct, frozen=True, kw_only=True):
    """One message between two services. All replicas have the name of their service, and all clients are CLIENT."""

    start_ns: int
    sender: str
    receiver: str
    label: str
    is_answer: bool
    commits: bool
    is_lost: bool
    fault: FaultRow | None
    """The fault that lost or delayed it."""
    is_repeated: bool
    """Whether it follows a fault, and an earlier exchange had the same message."""
    is_routine: bool
    """Whether it tells a reader nothing: a BEGIN or a plain confirmation that arrived."""


Step = Hop | Occurrence
"""A fault is a step of its own if it hit none of the messages."""


class RequestFlow(NamedTuple):
    """The steps of one request, including its retries, in order of time."""

    id: str
    steps: list[Step]
    faults: list[Occurrence]
    """All faults in the steps."""


def request_flow(recording: Recording, request_id: str) -> RequestFlow:
    """Return the flow of the request with this `{id}`, or with this ID in its answer.

    It has no steps if no message carried the ID. Raises BadInput if the message log is damaged.
    """
    messages = _messages(recording, _all_ids(recording, request_id))
    if not messages:
        return RequestFlow(request_id, steps=[], faults=[])
    faults = _faults_met(Phases.of(recording).occurrences, messages)
    hops = list(_hops(recording, messages, faults))
    marked = {hop.fault.occurrence for hop in hops if hop.fault}
    steps: list[Step] = [*hops, *(fault for fault in faults if fault.row.occurrence not in marked)]
    return RequestFlow(request_id, sorted(steps, key=lambda step: step.start_ns), faults)


def failed_request(run: StoredRun) -> RequestFlow | None:
    """Return the flow of the first request in the evidence of the check `effects`, if its messages are known."""
    check = run.verdict.checks.get("effects") if run.verdict else None
    if check is None:
        return None
    keys = {attempt.row.index: attempt.key for attempt in attempts_of(run.recording)}
    named = [keys[index] for evidence in check.evidence for index in evidence.operations if index in keys]
    if not named:
        return None
    try:
        flow = request_flow(run.recording, str(named[0]))
    except BadInput:  # A damaged log must not hide the verdict.
        return None
    return flow if flow.steps else None


class _Message(msgspec.Struct):
    """The rows of one message, joined."""

    sent: MessageRow
    brings_id: bool
    """Whether it is the first of its exchange that has the ID."""
    faults: set[int] = set()
    is_lost: bool = False


_Exchange = tuple[int, int]
"""A connection, and the number of an exchange on it."""


def _exchange(sent: MessageRow) -> _Exchange:
    """Identify an exchange within the run. Clients have no connection: each of their messages stands alone."""
    number = sent.exchange if sent.connection else sent.id
    return sent.connection, number


def _all_ids(recording: Recording, request_id: str) -> set[str]:
    """Return the ID that the client chose, and those in the answers to it."""
    acknowledged = [attempt for attempt in attempts_of(recording) if attempt.row.type == "ok"]
    key = next((attempt.key for attempt in acknowledged if attempt.row.value == request_id), request_id)
    answered_ids = {str(attempt.row.value) for attempt in acknowledged if attempt.key == key}
    return {str(key), *answered_ids}


def _messages(recording: Recording, ids: set[str]) -> list[_Message]:
    """Return the messages of all exchanges that carry one of the IDs.

    This reads the log twice, because the ID may appear late in a transaction.
    """
    first_with_id: dict[_Exchange, MessageRow] = {}
    aimed_at = _hit_in_trial(recording, ids)
    for row in recording.messages():
        if ids.intersection(row.ids) or (row.id == aimed_at and row.status == "sent"):
            first_with_id.setdefault(_exchange(row), row)

    # A worker's blocking read may be far older than the request that it returns.
    start_ns = min((row.time for row in first_with_id.values()), default=0)
    messages: dict[int, _Message] = {}
    for row in recording.messages():
        if row.status == "sent" and row.time >= start_ns and _exchange(row) in first_with_id:
            first = first_with_id[_exchange(row)]
            messages[row.id] = _Message(row, brings_id=row.id == first.id)
        if message := messages.get(row.id):
            message.faults.update(row.faults)
            message.is_lost |= row.status == "dropped"
    return list(messages.values())


def _hit_in_trial(recording: Recording, ids: set[str]) -> int | None:
    """Return the number of the first message that the fault of this request's trial hit, if it had a trial."""
    trials = [event.trial for event in events_of(recording, TrialEnded)]
    if not any(trial.key in ids and not trial.missed for trial in trials):
        return None
    sent_ns = min((attempt.sent_ns for attempt in attempts_of(recording) if attempt.key in ids), default=NEVER)
    # Trials do not overlap, so the next fault is its own.
    fault = next((fault.row for fault in Phases.of(recording).occurrences if fault.start_ns >= sent_ns), None)
    if fault is None:
        return None
    return next((row.id for row in recording.messages() if fault.occurrence in row.faults), None)


def _faults_met(faults: Sequence[Occurrence], messages: Sequence[_Message]) -> list[Occurrence]:
    """Return the faults during the request. Without any, return the next crash of a node that it had reached."""
    start_ns = messages[0].sent.time
    end_ns = messages[-1].sent.time
    hits = {number for message in messages for number in message.faults}
    reached = {message.sent.dest for message in messages}
    not_over = [fault for fault in faults if fault.end_ns >= start_ns]
    during = [fault for fault in not_over if fault.start_ns <= end_ns or fault.row.occurrence in hits]
    crashes = [fault for fault in not_over if fault.row.kind == "crash" and reached.intersection(fault.row.targets)]
    return during or crashes[:1]


def _hops(recording: Recording, messages: Iterable[_Message], faults: Sequence[Occurrence]) -> Iterator[Hop]:
    services = {node: service for service, nodes in recording.info.placement.items() for node in nodes}
    first_exchanges: dict[tuple[str, str, str], _Exchange] = {}
    for message in messages:
        sent = message.sent
        sender = services.get(sent.process, CLIENT)
        receiver = services.get(sent.dest, CLIENT)
        first_exchange = first_exchanges.setdefault((sender, receiver, sent.type), _exchange(sent))
        follows_fault = any(fault.start_ns <= sent.time for fault in faults)
        yield Hop(
            start_ns=sent.time,
            sender=sender,
            receiver=receiver,
            label=sent.type,
            is_answer=sent.is_answer,
            commits=sent.commits,
            is_lost=message.is_lost,
            fault=next((fault.row for fault in faults if fault.row.occurrence in message.faults), None),
            is_repeated=first_exchange != _exchange(sent) and follows_fault,
            is_routine=_is_routine(message),
        )


def _is_routine(message: _Message) -> bool:
    if message.faults or message.is_lost or message.brings_id:
        return False
    return message.sent.type.startswith(("BEGIN", "answer to "))  # Errors and empty answers have other labels.
