"""The path of a trial's request through the application, which reports draw as a sequence diagram.

The application is otherwise idle during a trial, so all messages of the request are known, also those without its ID.

A *trial* sends one request with one fault, and a *reference run* sends it without. A *flow* is the list of its
messages.
"""

from collections.abc import Iterator, Sequence

from chaosctl.analysis.facts.requests.request_flow import Annotator, JoinedMessage, RequestFlow, flow_of, join_rows
from chaosctl.applications.records.events import ReferenceRunEnded, TrialEnded, WarmedUp
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.reference.behavior import is_like
from chaosctl.applications.reference.table_names import bare_name
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import MessageRow


def trial_flow(recording: Recording, position: int, subjects: Sequence[str]) -> RequestFlow:
    """Return the flow of the trial at this position in the recording, or an empty flow if there is no such trial.

    `subjects` are the tables, stubs and effects that the trial has left wrong. The flow marks the messages that touch
    them. Raises BadInput for a damaged log.
    """
    trials = [event.trial for event in events_of(recording, TrialEnded)]
    if not 0 <= position < len(trials):
        return RequestFlow("", steps=[], faults=[])
    trial = trials[position]
    wanted = set(trial.observation.messages)
    messages = join_rows(row for row in recording.messages() if row.id in wanted)
    return flow_of(recording, trial.injection.key, messages, _TrialAnnotator(recording, messages, trial, subjects))


class _TrialAnnotator(Annotator):
    """Knows the retries of a trial, the statuses that its client got, and the tables that it has left wrong.

    Some trials are *races*: a fault holds one request in a program while a second overtakes it. To keep the two apart,
    that program is called "first" or "second", after the request that a message belongs to.
    """

    def __init__(
        self, recording: Recording, messages: Sequence[JoinedMessage], trial: Trial, subjects: Sequence[str]
    ) -> None:
        super().__init__(recording)
        self._second_messages = set(trial.injection.second_messages)
        held = next((message.sent for message in messages if message.fault_occurrences), None)
        # This is None unless the trial is a race whose second request has caused messages.
        self._racing_service = self._program_of(held, recording) if held and self._second_messages else None
        self._statuses = dict(_statuses(recording, messages, trial))
        self._retries = [] if trial.race else [request.sent.id for request in _requests_in(messages)[1:]]
        self._wrong_tables = set(map(bare_name, subjects))

    def ends_of(self, sent: MessageRow) -> tuple[str, str]:
        request = "second" if sent.id in self._second_messages else "first"
        sender, receiver = (request if name == self._racing_service else name for name in super().ends_of(sent))
        return sender, receiver

    def label_of(self, sent: MessageRow) -> str:
        return self._statuses.get(sent.id) or super().label_of(sent)

    def is_retry(self, sent: MessageRow) -> bool:
        return sent.id in self._retries

    def touches_wrong_data(self, sent: MessageRow) -> bool:
        # A label such as "UPDATE orders" names its table. A stub, which stands in for an outside service, is the
        # receiver.
        names = map(bare_name, (*sent.type.split(), self.service_of(sent.dest)))
        return not sent.is_answer and not self._wrong_tables.isdisjoint(names)

    def _program_of(self, held: MessageRow, recording: Recording) -> str:
        """Return the program in which the two requests race, which is one end of the held message.

        That is usually the sender. But if the message comes from a server, or is the answer to a program's call, it is
        the receiver, because the service that answers is the same for both requests.
        """
        sender, receiver = self.service_of(held.process), self.service_of(held.dest)
        is_server = any(event.warm_up.role_of(sender) == "server" for event in events_of(recording, WarmedUp))
        is_answer_to_program = held.is_answer and held.connection  # An answer to a client has no `connection`.
        return receiver if is_server or is_answer_to_program else sender


def _requests_in(messages: Sequence[JoinedMessage]) -> list[JoinedMessage]:
    """Return the requests of clients. Unlike the calls between services, they have no `connection`."""
    return [message for message in messages if not (message.sent.connection or message.sent.is_answer)]


def _statuses(recording: Recording, messages: Sequence[JoinedMessage], trial: Trial) -> Iterator[tuple[int, str]]:
    """Yield the ID and the label of each answer that a client got.

    The label is the answer's status. If a success differs from the answers in the reference runs, the label says so,
    because an HTML form may refuse with status 200.
    """
    reference_runs = [event.reference_run for event in events_of(recording, ReferenceRunEnded)]
    for position, (request, answer) in enumerate(zip(_requests_in(messages), trial.answers, strict=False)):
        # Outside a race, each further answer belongs to a retry of the same request.
        name = trial.requests[position if trial.race else 0]
        usual = [reference_run.answers[0] for reference_run in reference_runs if reference_run.requests == [name]]
        label = answer.status
        if usual and not (answer.is_error or answer.is_refusal or is_like(answer, usual)):
            usual_text = "answer" if answer.status == usual[0].status else usual[0].status
            label += f", not the usual {usual_text}"
        if request.answer and not request.answer.is_lost:
            yield request.answer.sent.id, label
