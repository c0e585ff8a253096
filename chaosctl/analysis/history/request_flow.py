"""The path of one request through an application: its messages, and the faults that it met.

An application consists of several services, such as an API, a database and a worker. Reports draw the path between
them as a sequence diagram.

An *exchange* is a command with its answer, a whole transaction, or a delivery with its acknowledgement. If any message
of an exchange carries the request's ID, all its messages belong to the request. So the INSERT that has the ID also
brings in its BEGIN and COMMIT.

Some work refers to the request only by another key, such as the number of a row, and is usually not found. The
exception is the message at which a trial aims its fault, which is always included.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from chaosctl.analysis.history.effects import attempts_of
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.findings import CheckResult
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import END_OF_TIME, FaultRow, MessageRow
from chaosctl.analysis.history.trials import TrialEnded

CLIENT = "client"


class Hop(msgspec.Struct, frozen=True, kw_only=True):
    """One message between two services. All replicas have the name of their service, and all clients are CLIENT."""

    start_ns: int
    sender: str
    receiver: str
    label: str
    """What the message is in its protocol, such as "COMMIT"."""
    is_answer: bool
    commits: bool
    """Whether it asks for a lasting change, or confirms one."""
    is_lost: bool
    fault: FaultRow | None
    """The fault that lost or delayed it."""
    is_repeated: bool
    """Whether it looks like a retry: it follows a fault, and an earlier exchange had the same message."""
    is_routine: bool
    """Whether it tells a reader nothing: a BEGIN or a plain confirmation that arrived."""


Step = Hop | FaultPeriod
"""A fault is a step of its own if it hit none of the messages."""


class RequestFlow(NamedTuple):
    """The steps of one request, including its retries, in order of time."""

    id: str
    steps: list[Step]
    faults: list[FaultPeriod]
    """All faults in the steps."""


def request_flow(recording: Recording, request_id: str) -> RequestFlow:
    """Return the flow of a request, given the ID that its client chose or the ID in its answer.

    It has no steps if no message carried the ID. Raises BadInput if the message log is damaged.
    """
    messages = _messages_of_request(recording, _ids_of_request(recording, request_id))
    if not messages:
        return RequestFlow(request_id, steps=[], faults=[])

    faults = _faults_of_request(Phases.of(recording).faults, messages)
    hops = list(_hops_of(recording, messages, faults))
    shown_on_hops = {hop.fault.occurrence for hop in hops if hop.fault}
    steps: list[Step] = [*hops, *(fault for fault in faults if fault.row.occurrence not in shown_on_hops)]
    return RequestFlow(request_id, sorted(steps, key=lambda step: step.start_ns), faults)


def first_request(recording: Recording, failed: CheckResult | None) -> RequestFlow | None:
    """Return the flow of the first request in the evidence of a check, or else of the first since a fault began.

    It is None if the run has no application, or if no message carried that ID. Raises BadInput for a damaged log.
    """
    if recording.info.workload != "application":
        return None
    attempts = attempts_of(recording)
    id_by_row = {attempt.row.index: attempt.key for attempt in attempts}
    cited = [index for evidence in (failed.evidence if failed else ()) for index in evidence.operations]
    ids = [id_by_row[index] for index in cited if index in id_by_row]
    if not ids:
        start_ns = Phases.of(recording).faults_start_ns or 0
        ids = [attempt.key for attempt in attempts if attempt.row.time > start_ns]
    flow = request_flow(recording, str(ids[0])) if ids else None
    return flow if flow and flow.steps else None


# Finding the messages and faults of a request in the logs.


class _Message(msgspec.Struct):
    """The rows of one message, joined."""

    sent: MessageRow
    is_first_with_id: bool
    """Whether it brought the request's ID into its exchange."""
    fault_occurrences: set[int] = set()
    is_lost: bool = False


_Exchange = tuple[int, int]
"""A connection, and the number of an exchange on it."""


def _exchange_of(sent: MessageRow) -> _Exchange:
    """Identify an exchange within the run. Clients have no connection: each of their messages stands alone."""
    number = sent.exchange if sent.connection else sent.id
    return sent.connection, number


def _ids_of_request(recording: Recording, request_id: str) -> set[str]:
    """Return the ID that the client chose, and those in the answers to it."""
    acknowledged = [attempt for attempt in attempts_of(recording) if attempt.row.type == "ok"]
    client_id = next((attempt.key for attempt in acknowledged if attempt.row.value == request_id), request_id)
    answered_ids = {str(attempt.row.value) for attempt in acknowledged if attempt.key == client_id}
    return {str(client_id), *answered_ids}


def _first_rows_with_id(recording: Recording, request_ids: set[str]) -> dict[_Exchange, MessageRow]:
    """Return the exchanges of a request, each with its first message that has an ID or that the trial's fault hit."""
    first_rows: dict[_Exchange, MessageRow] = {}
    hit_message_id = _message_hit_in_trial(recording, request_ids)
    for row in recording.messages():
        was_hit = row.id == hit_message_id and row.status == "sent"
        if was_hit or request_ids.intersection(row.ids):
            first_rows.setdefault(_exchange_of(row), row)
    return first_rows


def _messages_of_request(recording: Recording, request_ids: set[str]) -> list[_Message]:
    """Return the messages of a request's exchanges. The ID may appear late in one, so this reads the log twice."""
    first_with_id = _first_rows_with_id(recording, request_ids)

    # An exchange may begin long before the request, as when a worker waits on an empty queue. So leave out all
    # messages from before the ID first appeared.
    start_ns = min((row.time for row in first_with_id.values()), default=0)
    messages: dict[int, _Message] = {}
    for row in recording.messages():
        if row.status == "sent" and row.time >= start_ns and _exchange_of(row) in first_with_id:
            is_first_with_id = row.id == first_with_id[_exchange_of(row)].id
            messages[row.id] = _Message(row, is_first_with_id)
        message = messages.get(row.id)
        if message is not None:
            message.fault_occurrences.update(row.faults)
            message.is_lost |= row.status == "dropped"
    return list(messages.values())


def _message_hit_in_trial(recording: Recording, request_ids: set[str]) -> int | None:
    """Return the number of the first message that the fault of this request's trial hit, if it had a trial."""
    trials = [event.trial for event in events_of(recording, TrialEnded)]
    if not any(trial.key in request_ids and not trial.missed for trial in trials):
        return None

    sent_ns = min(
        (attempt.sent_ns for attempt in attempts_of(recording) if attempt.key in request_ids), default=END_OF_TIME
    )
    # Trials do not overlap, so the first fault after the request was sent belongs to this trial.
    fault = next((fault.row for fault in Phases.of(recording).faults if fault.start_ns >= sent_ns), None)
    if fault is None:
        return None
    return next((row.id for row in recording.messages() if fault.occurrence in row.faults), None)


def _faults_of_request(faults: Sequence[FaultPeriod], messages: Sequence[_Message]) -> list[FaultPeriod]:
    """Return the faults during the request. Without any, return the next crash of a node that it had reached.

    Such a crash may have erased work that the node had accepted, but not yet done or saved.
    """
    start_ns = messages[0].sent.time
    end_ns = messages[-1].sent.time
    hitting_occurrences = {number for message in messages for number in message.fault_occurrences}
    unfinished_faults = [fault for fault in faults if fault.end_ns >= start_ns]
    concurrent = [
        fault for fault in unfinished_faults if fault.start_ns <= end_ns or fault.row.occurrence in hitting_occurrences
    ]
    if concurrent:
        return concurrent

    reached_nodes = {message.sent.dest for message in messages}
    crashes = [
        fault
        for fault in unfinished_faults
        if fault.row.kind == "crash" and reached_nodes.intersection(fault.row.targets)
    ]
    return crashes[:1]


def _hops_of(recording: Recording, messages: Iterable[_Message], faults: Sequence[FaultPeriod]) -> Iterator[Hop]:
    """Yield a hop for each message."""
    services = {node: service for service, nodes in recording.info.placement.items() for node in nodes}
    first_exchanges: dict[tuple[str, str, str], _Exchange] = {}  # By sender, receiver and type of message.
    for message in messages:
        sent = message.sent
        sender = services.get(sent.process, CLIENT)
        receiver = services.get(sent.dest, CLIENT)
        first_exchange = first_exchanges.setdefault((sender, receiver, sent.type), _exchange_of(sent))
        follows_fault = any(fault.start_ns <= sent.time for fault in faults)
        yield Hop(
            start_ns=sent.time,
            sender=sender,
            receiver=receiver,
            label=sent.type,
            is_answer=sent.is_answer,
            commits=sent.commits,
            is_lost=message.is_lost,
            fault=next((fault.row for fault in faults if fault.row.occurrence in message.fault_occurrences), None),
            is_repeated=first_exchange != _exchange_of(sent) and follows_fault,
            is_routine=_is_routine(message),
        )


def _is_routine(message: _Message) -> bool:
    """Return whether a message is a BEGIN or a plain confirmation that neither met a fault nor brought the ID."""
    if message.fault_occurrences or message.is_lost or message.is_first_with_id:
        return False
    return message.sent.type.startswith(("BEGIN", "answer to "))  # Errors and empty answers have other labels.
