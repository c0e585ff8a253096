"""Sends the operations of the workload `records`, whose keys are the service's own IDs.

An ID goes back to the service exactly as it came: the text "7" does not become a number, and no ID gets a prefix.
"""

from hashlib import blake2b
from urllib.parse import unquote
from uuid import UUID

import msgspec

from chaosctl.experiment.placeholders import PlaceholderValues
from chaosctl.services.adapter.http import doubts
from chaosctl.services.adapter.http.exchange import Exchange, RequestMismatch
from chaosctl.services.adapter.http.json_paths import WHOLE_BODY, header_named_by, is_id, suggest_path, verbatim_at
from chaosctl.services.adapter.http.operations import (
    KEYS_PER_PREFIX,
    OperationBody,
    StandardOperations,
    raise_unless_done,
)
from chaosctl.services.adapter.http.options import HttpOptions
from chaosctl.services.adapter.http.preflight import Expectation, is_preflight
from chaosctl.services.adapter.http.session import HttpSession
from chaosctl.services.adapter.http.statuses import NO_SUCH_RESOURCE_STATUSES
from chaosctl.services.servers.system import Indeterminate

VALUES_PER_RUN = 10 * KEYS_PER_PREFIX
"""No run has more values, so a number beyond this distance from its offset is not one of them."""


class RecordOperations(StandardOperations):
    """Creates, reads, updates, deletes and lists records.

    A service that outlives the run still lists the values of earlier runs. So it gets each value with an offset that is
    new for each run, which clients never see.
    """

    def __init__(self, options: HttpOptions) -> None:
        read = options.operations["read"]
        if read.missing is None:  # The preflight reads a record at this path, so these cannot mean that it is wrong.
            read = msgspec.structs.replace(read, missing=list(map(int, NO_SUCH_RESOURCE_STATUSES)))
        super().__init__(msgspec.structs.replace(options, operations=options.operations | {"read": read}))
        self._offset = options.key_prefix * KEYS_PER_PREFIX

    def _placeholder_values(self, session: HttpSession, operation: OperationBody) -> PlaceholderValues:
        values = dict(super()._placeholder_values(session, operation))
        if "key" in operation and operation["type"] != "create":
            values["key"] = operation["key"]
        if "value" in operation:
            value = operation["value"] + self._offset
            # Every node's adapter derives the same `{id}`, so all attempts of a write share it.
            digest = blake2b(f"{self.options.run_id} {value}".encode(), digest_size=16).digest()
            values |= {"value": value, "id": str(UUID(bytes=digest, version=4))}
        return values

    def _result_of(self, session: HttpSession, operation: OperationBody, expected: Expectation | None) -> object:
        if operation["type"] == "create":
            return self._create(session, operation)
        if expected:
            written = [value + self._offset for value in expected.written if isinstance(value, int)]
            expected = msgspec.structs.replace(expected, written=[*written])
        result = super()._result_of(session, operation, expected)
        if not self._offset:
            return result
        if operation["type"] == "list" and isinstance(result, list):
            return [value - self._offset for value in result if self._is_of_this_run(value)]
        if not isinstance(result, int) or isinstance(result, bool):
            return result
        if self._is_of_this_run(result):
            return result - self._offset
        # We never sent a number without the offset, but the checks would take it for a value of a client.
        return str(result) if 0 <= result < VALUES_PER_RUN else result

    def _is_of_this_run(self, value: object) -> bool:
        return type(value) is int and 0 <= value - self._offset < VALUES_PER_RUN

    def _create(self, session: HttpSession, operation: OperationBody) -> object:
        """Create a record, and return its ID. Without `extract`, that is the `{key}` that we have sent."""
        exchange = self.send(session, operation)
        path = exchange.request.extract
        header = header_named_by(path)
        needs_body = bool(path) and header is None
        doubts.note_cut_body(exchange, needs_value=needs_body)
        statuses_meaning_no = self._statuses_meaning_no(operation)
        raise_unless_done("create", exchange, statuses_meaning_no=statuses_meaning_no, needs_value=needs_body)
        doubts.note_unusual_success("create", exchange)
        if not path:
            return exchange.values["key"]

        found = _last_segment(exchange.response.header(header)) if header else verbatim_at(exchange.document, path)
        if is_id(found) and found != "":
            return found
        why = f'{exchange.summary} has no ID at "{path}".'
        raise RequestMismatch(why, hint=_hint_for_id(exchange)) if is_preflight(operation) else Indeterminate(why)


def _last_segment(url: str | None) -> str:
    """Return the last segment of a URL's path: "a b" for "/notes/a%20b/?view=full"."""
    path = (url or "").partition("#")[0].partition("?")[0]
    return unquote(path.rstrip("/").rpartition("/")[2])


def _hint_for_id(exchange: Exchange) -> str:
    if exchange.document and is_id(exchange.document):
        return f' If the whole body is the ID, write extract = "{WHOLE_BODY}".'
    if hint := suggest_path(exchange.document, exchange.request.extract, is_id):
        return hint
    return ' Did you mean extract = "header:Location"?' if exchange.response.location else ""
