"""Turns the calls to stubs into `Change`s, because a payment or a mail is as much a result of a request as a row."""

from collections.abc import Iterator
from urllib.parse import parse_qsl

from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.records.changes import CALL_LABEL, Change
from chaosctl.applications.reference.cells import Flattener
from chaosctl.applications.reference.rows import change_of
from chaosctl.faults.network.labelled import SMTP_MESSAGE, LabelledMessage
from chaosctl.services.traffic.labels import UNREAD_REQUEST
from chaosctl.support.answer_labels import AnswerKind


class StubCalls:
    """The calls since `clear`. It must see every labelled message."""

    def __init__(self, client: TrialClient) -> None:
        self._client = client
        self._stubs = {name for name, service in client.system.services.items() if service.stub}
        self._messages: list[LabelledMessage] = []

    def saw_message(self, message: LabelledMessage) -> None:
        callee = self._client.service_of(message.source if message.is_answer else message.dest)
        # In a protocol that we cannot read, one call may take any number of messages, so we cannot count its calls.
        if callee in self._stubs and message.label != UNREAD_REQUEST:
            self._messages.append(message)

    def clear(self) -> None:
        self._messages.clear()

    def changes(self, flattener: Flattener) -> Iterator[Change]:
        """Yield the calls that may change something, have reached a stub, and were not refused."""
        messages = self._messages
        # A call and its answer share a connection, and the number of their exchange on it.
        refused = {(each.connection, each.exchange) for each in messages if each.label.startswith(AnswerKind.ERROR)}
        for call in messages:
            is_served = call.is_delivered and (call.connection, call.exchange) not in refused
            if call.commits and is_served and not call.is_answer:
                yield self._change_of(call, flattener)

    def _change_of(self, call: LabelledMessage, flattener: Flattener) -> Change:
        _, stub, label = self._client.kind_of(call)
        body = parsed_body(call.body)
        change = change_of(flattener, "mail" if label == SMTP_MESSAGE else "call", stub, None, {"body": body})
        assert change, "a new row is a change"
        change.cells[CALL_LABEL] = None, label
        # A call is foreign if it has only IDs of earlier requests, and settled if their work should have been over.
        change.is_foreign = bool(call.ids) and call.ids.isdisjoint(flattener.own_ids) and call.ids <= self._client.ids
        change.is_settled = change.is_foreign and call.ids.isdisjoint(flattener.unsettled_ids)
        change.idempotency_key = call.idempotency_key
        return change


def parsed_body(body: bytes) -> object:
    """Return the body of a request in a form that the `Flattener` can split into cells."""
    text = body.decode(errors="replace")
    if text.startswith(("{", "[")):  # JSON, which the flattener parses.
        return text
    return dict(parse_qsl(text)) or text
