"""The path of one request through an application: its messages, and the faults that it met.

Reports draw the path as a sequence diagram. For example, a client sends "POST /pay" to an API, the API sends INSERT and
COMMIT to a database, and a fault loses the answer. That makes four *hops*.

An *exchange* is a command with its answer, a whole transaction, or a delivery with its acknowledgement. If any message
of an exchange carries the request's ID, all its messages belong to the request. So the INSERT that has the ID also
brings in its BEGIN and COMMIT.

Some work refers to the request only by another key, such as the number of a row, and is not found under load. In a
trial (`trials.py`) the application is otherwise idle, so all messages of the request are known.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Literal, NamedTuple

import msgspec

from chaosctl.analysis.history.effects import attempts_of
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.findings import CheckResult
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import FaultRow, MessageRow
from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.records.trials import ReferenceRunEnded, Trial, TrialEnded, WarmedUp
from chaosctl.applications.reference.behavior import bare_name, is_like

CLIENT = "client"

MAX_DECIDING_COMMITS = 4
"""Before the fault, and after it."""

Fate = Literal["confirmed", "empty", "failed", "lost", "unknown"]
_FATES: dict[str, Fate] = {"": "confirmed", "empty ": "empty", "error ": "failed"}
"""By the start of the answer's label."""


class Hop(msgspec.Struct, frozen=True, kw_only=True):
    """One message between two services. All replicas have the name of their service, and all clients are CLIENT."""

    id: int
    start_ns: int
    sender: str
    receiver: str
    label: str
    """What the message is in its protocol, such as "COMMIT"."""
    sql: str
    attempt: int
    """How many retries the client of a trial had sent by then."""
    fate: Fate
    """For a call: what its receiver did with it, whether or not the answer arrived."""
    is_hit: bool
    """Whether a fault met it or its answer."""
    is_deciding: bool
    """Whether it commits a write to what is wrong, or is the last commit before the fault."""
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
    is_clue: bool
    """Whether it writes what a trial has left wrong, or is the first of its kind to read that."""

    @property
    def is_read(self) -> bool:
        return self.label.startswith("SELECT") and not self.commits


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
    return _flow(recording, request_id, messages, None, set())


def trial_flow(recording: Recording, position: int, subjects: Sequence[str]) -> RequestFlow:
    """Return the flow of a trial, given its position and its wrong tables. Raises BadInput for a damaged log."""
    trials = [event.trial for event in events_of(recording, TrialEnded)]
    if not 0 <= position < len(trials):
        return RequestFlow("", steps=[], faults=[])
    trial = trials[position]
    wanted = set(trial.observation.messages)
    messages = _join_rows(row for row in recording.messages() if row.id in wanted)
    return _flow(recording, trial.injection.key, messages, trial, set(map(bare_name, subjects)))


def first_request(recording: Recording, failed: CheckResult | None) -> RequestFlow | None:
    """Return the flow of the first request in the evidence of a check, or else of the first since a fault began.

    It is None if the run has no application, or if no message carried that ID. Raises BadInput for a damaged log.
    """
    if recording.info.workload != "application":
        return None
    if events_of(recording, TrialEnded):
        symptoms = [each.symptom for each in judge_trials(recording, recording.info.ignored_changes)[1]]
        wrong = [(position, symptom.subjects) for position, symptom in enumerate(symptoms) if symptom]
        flow = trial_flow(recording, *next(iter(wrong), (0, [])))
    elif (request_id := _first_request_id(recording, failed)) is not None:
        flow = request_flow(recording, request_id)
    else:
        return None
    return flow if flow.steps else None


def _first_request_id(recording: Recording, failed: CheckResult | None) -> str | None:
    attempts = attempts_of(recording)
    id_by_row = {attempt.row.index: attempt.key for attempt in attempts}
    for evidence in failed.evidence if failed else ():
        for index in evidence.operations:
            if index in id_by_row:
                return str(id_by_row[index])
    start_ns = Phases.of(recording).faults_start_ns or 0
    return next((str(attempt.key) for attempt in attempts if attempt.row.time > start_ns), None)


# Finding the messages and faults of a request in the logs.


class _Message(msgspec.Struct):
    """The rows of one message, joined."""

    sent: MessageRow
    is_first_with_id: bool = False
    """Whether it brought the request's ID into its exchange."""
    fault_occurrences: set[int] = set()
    is_lost: bool = False
    answer: "_Message | None" = None

    @property
    def is_hit(self) -> bool:
        return bool(self.fault_occurrences or (self.answer and self.answer.fault_occurrences))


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


def _messages_of_request(recording: Recording, request_ids: set[str]) -> list[_Message]:
    """Return the messages of a request's exchanges. The ID may appear late in one, so this reads the log twice."""
    first_with_id: dict[_Exchange, MessageRow] = {}
    for row in recording.messages():
        if request_ids.intersection(row.ids):
            first_with_id.setdefault(_exchange_of(row), row)

    # An exchange may begin long before the request, as when a worker waits on an empty queue. So leave out all
    # messages from before the ID first appeared.
    start_ns = min((row.time for row in first_with_id.values()), default=0)
    messages = _join_rows(
        row
        for row in recording.messages()
        if row.status != "sent" or (row.time >= start_ns and _exchange_of(row) in first_with_id)
    )
    for message in messages:
        message.is_first_with_id = message.sent.id == first_with_id[_exchange_of(message.sent)].id
    return messages


def _join_rows(rows: Iterable[MessageRow]) -> list[_Message]:
    """Return the messages that these rows send, with what has become of them."""
    messages: dict[int, _Message] = {}
    for row in rows:
        if row.status == "sent":
            messages[row.id] = _Message(row)
        message = messages.get(row.id)
        if message is not None:
            message.fault_occurrences.update(row.faults)
            message.is_lost |= row.status == "dropped"
    _pair_answers(messages.values())
    return list(messages.values())


def _pair_answers(messages: Iterable[_Message]) -> None:
    waiting: defaultdict[object, list[_Message]] = defaultdict(list)
    for message in messages:
        sent = message.sent
        client = (sent.dest, sent.in_reply_to) if sent.is_answer else (sent.process, sent.msg_id)
        calls = waiting[(_exchange_of(sent), sent.type.split("answer to ", 1)[-1]) if sent.connection else client]
        if not sent.is_answer:
            calls.append(message)
        elif calls:
            calls.pop(0).answer = message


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


# From messages to steps.


def _flow(
    recording: Recording, request_id: str, messages: list[_Message], trial: Trial | None, wrong_tables: set[str]
) -> RequestFlow:
    """Turn each message into a hop, and add the faults that no hop shows."""
    if not messages:
        return RequestFlow(request_id, steps=[], faults=[])
    faults = _faults_of_request(Phases.of(recording).faults, messages)
    hops = list(_hops_of(messages, faults, _Names(recording, messages, trial), wrong_tables, trial))

    shown_on_hops = {hop.fault.occurrence for hop in hops if hop.fault}
    other_faults = [fault for fault in faults if fault.row.occurrence not in shown_on_hops]
    steps: list[Step] = [*hops, *other_faults]
    return RequestFlow(request_id, sorted(steps, key=lambda step: step.start_ns), faults)


class _Names:
    """Names the ends of messages after their services, and the answers to clients after their statuses.

    Some trials are *races*: a fault holds one request in a program while a second overtakes it. To keep the two apart,
    that program is called "first" or "second", after the request that a message belongs to.
    """

    def __init__(self, recording: Recording, messages: Sequence[_Message], trial: Trial | None) -> None:
        self._services = {node: service for service, nodes in recording.info.placement.items() for node in nodes}
        self._second_messages = set(trial.injection.second_messages if trial else ())
        held = next((message.sent for message in messages if message.fault_occurrences), None)
        self._racing_service = self._program_of(held, recording) if held and self._second_messages else None
        self._statuses = dict(_statuses(recording, messages, trial)) if trial else {}

    def _program_of(self, held: MessageRow, recording: Recording) -> str:
        """Return the caller. A server that answers or delivers is the same for both requests."""
        sender, receiver = (self._services.get(node, CLIENT) for node in (held.process, held.dest))
        is_server = any(event.warm_up.role_of(sender) == "server" for event in events_of(recording, WarmedUp))
        return receiver if is_server or (held.is_answer and held.connection) else sender

    def label_of(self, sent: MessageRow) -> str:
        return self._statuses.get(sent.id) or _label_of(sent)

    def of(self, node: str, sent: MessageRow) -> str:
        service = self._services.get(node, CLIENT)
        if service != self._racing_service:
            return service
        return "second" if sent.id in self._second_messages else "first"


def _requests_in(messages: Sequence[_Message]) -> list[_Message]:
    return [message for message in messages if not (message.sent.connection or message.sent.is_answer)]


def _statuses(recording: Recording, messages: Sequence[_Message], trial: Trial) -> Iterator[tuple[int, str]]:
    """Yield the ID and the label of each answer that a client got. A form may refuse with status 200."""
    reference_runs = [event.reference_run for event in events_of(recording, ReferenceRunEnded)]
    for position, (request, answer) in enumerate(zip(_requests_in(messages), trial.answers, strict=False)):
        name = trial.requests[position if trial.race else 0]
        usual = [reference_run.answers[0] for reference_run in reference_runs if reference_run.requests == [name]]
        label = answer.status
        if usual and not (answer.is_error or answer.is_refusal or is_like(answer, usual)):
            label += f", not the usual {'answer' if label == usual[0].status else usual[0].status}"
        if request.answer and not request.answer.is_lost:
            yield request.answer.sent.id, label


def _hops_of(
    messages: Sequence[_Message],
    faults: Sequence[FaultPeriod],
    names: _Names,
    wrong_tables: set[str],
    trial: Trial | None,
) -> Iterator[Hop]:
    retries = [request.sent.id for request in _requests_in(messages)[1:]] if trial and not trial.race else []
    deciding = _deciding_commits(messages, wrong_tables)
    attempt = 0
    first_exchanges: dict[tuple[str, str, str], _Exchange] = {}  # By kind of message.
    for message in messages:
        sent = message.sent
        sender = names.of(sent.process, sent)
        receiver = names.of(sent.dest, sent)
        kind = (sender, receiver, names.label_of(sent))
        is_first_of_kind = kind not in first_exchanges
        first_exchange = first_exchanges.setdefault(kind, _exchange_of(sent))
        follows_fault = any(fault.start_ns <= sent.time for fault in faults)
        is_wrong = _touches(sent, receiver, wrong_tables)
        attempt += sent.id in retries
        yield Hop(
            id=sent.id,
            start_ns=sent.time,
            sender=sender,
            receiver=receiver,
            label=names.label_of(sent),
            sql=sent.sql,
            attempt=attempt,
            fate=_fate_of(message, faults),
            is_hit=message.is_hit,
            is_deciding=sent.id in deciding,
            is_answer=sent.is_answer,
            commits=sent.commits,
            is_lost=message.is_lost,
            fault=next((fault.row for fault in faults if fault.row.occurrence in message.fault_occurrences), None),
            is_repeated=first_exchange != _exchange_of(sent) and follows_fault,
            is_routine=_is_routine(message),
            is_clue=is_wrong and (is_first_of_kind or not sent.type.startswith("SELECT")),
        )


def _touches(sent: MessageRow, receiver: str, tables: set[str]) -> bool:
    return not sent.is_answer and not tables.isdisjoint(map(bare_name, (*sent.type.split(), receiver)))


def _deciding_commits(messages: Sequence[_Message], wrong_tables: set[str]) -> set[int]:
    """Return the IDs of the last commit before the fault, and of the nearest ones that have a wrong table or it."""
    hit = next((position for position, message in enumerate(messages) if message.fault_occurrences), 0)
    exchanges = set()
    for message in messages:
        sent = message.sent
        if message.is_hit or (_touches(sent, sent.dest, wrong_tables) and not sent.type.startswith("SELECT")):
            exchanges.add(_exchange_of(sent))
    before, after = (
        [each.sent for each in part if each.sent.commits and not each.sent.is_answer]
        for part in (messages[:hit][::-1], messages[hit:])
    )
    deciding = before[:1]
    for commits in (before, after):
        deciding += [sent for sent in commits if _exchange_of(sent) in exchanges][:MAX_DECIDING_COMMITS]
    return {sent.id for sent in deciding}


def _fate_of(call: _Message, faults: Sequence[FaultPeriod]) -> Fate:
    if call.answer is None:
        return "lost" if call.is_lost else "unknown"
    fate = _FATES.get(call.answer.sent.type.partition("answer to ")[0], "unknown")
    # A server that does not sync forgets what it has confirmed.
    crashes = [fault for fault in faults if fault.row.kind == "crash" and call.sent.dest in fault.row.targets]
    return "unknown" if fate == "confirmed" and any(call.sent.time <= each.start_ns for each in crashes) else fate


def _is_routine(message: _Message) -> bool:
    """Return whether a message is a BEGIN or a plain answer that neither met a fault nor brought the ID."""
    if message.fault_occurrences or message.is_lost or message.is_first_with_id:
        return False
    return message.sent.type.startswith(("BEGIN", "answer to ", "empty answer to "))


def _label_of(sent: MessageRow) -> str:
    """Return the label of a message. An answer to a client says only how the request has ended."""
    if sent.connection or not sent.is_answer:
        return sent.type
    if http_status := re.search(rb'"status ([0-9]{3})"', bytes(sent.body)):
        return http_status[1].decode()
    return "error" if sent.type == "error" else "ok"
