"""Decides what the response of an HTTP service means for the operation that a client sent.

| answer                                                          | the operation          |
| --------------------------------------------------------------- | ---------------------- |
| 2xx                                                             | succeeded              |
| 307, 308                                                        | goes to `Location`     |
| 2xx without `success`; 4xx but 408; `refused`; no connection    | failed                 |
| 5xx, 408, another 3xx; no answer, or an incomplete one          | is indeterminate       |

A failed operation raises Refused, and an indeterminate one raises Indeterminate. Before the run, the runner tries the
operations without faults. In this preflight, errors also say what to correct in the experiment file.
"""

import json
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from urllib.parse import quote

import msgspec

from chaosctl.adapter.expectation import Expectation
from chaosctl.adapter.json_paths import ABSENT, find, suggest
from chaosctl.experiment.placeholders import Values, as_text, fill, fill_text, stands_alone
from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import READ_ONLY, VALUE_FIELDS, Indeterminate, Refused
from chaosctl.text import as_sentence

BAD_REQUEST = frozenset({400, 401, 403, 404, 405, 406, 410, 411, 415, 422})
"""Statuses that a correct request does not get: the file is wrong, or the service is."""

CONDITIONAL = {"cas": (400, 404, 422), "transfer": (400, 422), "release": (400, 403, 404, 410, 422), "acquire": ()}
"""Operations that a healthy service may refuse, with the statuses of BAD_REQUEST that can mean this."""

REDIRECTS = (HTTPStatus.TEMPORARY_REDIRECT, HTTPStatus.PERMANENT_REDIRECT)
"""The redirects that keep method and body."""

NOT_HANDLED = frozenset({*REDIRECTS, HTTPStatus.TOO_MANY_REQUESTS})
"""Statuses that tell the client to ask elsewhere or later."""


class Request(msgspec.Struct, frozen=True):
    """The template of a request, and how to read its answer. `experiment.model.Request` explains the fields."""

    method: str
    path: str
    body: object = None
    headers: dict[str, str] = {}
    answer: str = ""
    missing: int | str | None = None
    refused: list[int] = []
    success: object = None
    same: list[str] = []

    def render_path(self, values: Values) -> str:
        """Return the path with percent-encoded values in place of its placeholders."""
        return fill_text(self.path, values, partial(quote, safe=""))

    def render_body(self, values: Values) -> bytes | None:
        """Return the body to send: a text as it is, everything else as JSON."""
        if self.body is None:
            return None
        if isinstance(self.body, str) and not stands_alone(self.body, values):
            return fill_text(self.body, values).encode()
        return json.dumps(fill(self.body, values)).encode()

    def is_success(self, document: object, values: Values) -> bool:
        """Return whether a response body has equal values at all paths of `same`, and matches `success`."""
        if self.same:
            first, *others = [find(document, path) for path in self.same]
            if first is ABSENT or any(other != first for other in others):
                return False
        return self.success is None or _matches(document, fill(self.success, values))


class Exchange(msgspec.Struct, frozen=True):
    """A request that was sent, and its response."""

    name: str
    """The workload's operation, or "login". Empty in an application, whose operation names have no fixed meaning."""
    request: Request
    values: Values
    status: int
    document: object
    """The parsed body of the response."""
    summarize: Callable[[], str]
    """Builds `summary`. Masking is slow, and only errors need it."""

    @property
    def summary(self) -> str:
        """Request and response in one line, without secrets. Every error begins with it."""
        return self.summarize()

    @property
    def has_missing_status(self) -> bool:
        """Whether the status means that the key does not exist, or that the queue is empty."""
        return self.status == self.request.missing

    def result(self, expected: Expectation | None) -> object:
        """Return the value of the operation, or None if it has none. Raises Refused or Indeterminate.

        `expected` is set only in the preflight.
        """
        value = ABSENT if self.has_missing_status else self._value()
        is_missing = self.has_missing_status or (value is ABSENT and self.request.missing == "absent")
        if is_missing:
            value = None
        if expected is not None:
            self._check_expectation(value, expected)
        if is_missing and self.name != "dequeue":  # An empty queue is no error.
            raise Refused(self.summary, ErrorCode.KEY_DOES_NOT_EXIST)
        if value is ABSENT:
            why = f'{self.summary} has no "{self.request.answer}"'
            raise Mismatch(self.name, why) if self.name in READ_ONLY else Indeterminate(why)
        return value

    def token(self) -> str:
        """Return the token in the response to a login. Raises Refused or Indeterminate."""
        self.raise_unless_accepted()
        path = self.request.answer
        token = find(self.document, path)
        if token is ABSENT:
            hint = suggest(self.document, path, lambda value: isinstance(value, str))
            raise Mismatch(self.name, f'{self.summary} has no "{path}".{hint}')
        if path and not as_text(token).isprintable():
            raise Mismatch(self.name, f"{self.summary}: the token has control characters")
        return " ".join(as_text(token or "").split())

    def raise_unless_accepted(self) -> None:
        """Raise Refused or Indeterminate unless a login or a setup request has succeeded."""
        if self.status not in (HTTPStatus.FOUND, HTTPStatus.SEE_OTHER):  # A form sets its cookie and redirects.
            self.raise_for_status()
        self.raise_for_body()

    def raise_for_status(self) -> None:
        """Raise Refused or Indeterminate unless the status is 2xx."""
        status = self.status
        if status in self.request.refused or status in NOT_HANDLED:
            raise Refused(self.summary)
        if status in BAD_REQUEST and status not in CONDITIONAL.get(self.name, ()):
            raise Mismatch(self.name, self.summary, status=status)
        if 400 <= status < 500 and status != HTTPStatus.REQUEST_TIMEOUT:
            raise Refused(self.summary, ErrorCode.PRECONDITION_FAILED)
        if not 200 <= status < 300:
            raise Indeterminate(self.summary)

    def raise_for_body(self) -> None:
        """Raise Refused if the body does not match `success`, or Indeterminate if it is empty or of another shape."""
        if self.request.is_success(self.document, self.values):
            return
        why = f"{self.summary} does not match `success`"
        has_paths = isinstance(self.request.success, dict) or bool(self.request.same)
        has_other_shape = has_paths and not isinstance(self.document, dict | list)
        if self.document is None or has_other_shape:
            raise Indeterminate(why)
        if self.name in CONDITIONAL:
            raise Refused(why, ErrorCode.PRECONDITION_FAILED)
        raise Refused(why)

    def _value(self) -> object:
        """Return the value at `answer` of a successful response, which may be ABSENT."""
        self.raise_for_status()
        self.raise_for_body()
        return find(self.document, self.request.answer) if self.name in VALUE_FIELDS else None

    def _check_expectation(self, value: object, expected: Expectation) -> None:
        """Raise Mismatch for an unexpected value, and suggest a better `answer` if the body has one."""
        if expected.fits(value) or (value is None and expected.may_be_missing):
            return
        path = self.request.answer
        hint = ""
        if value is not None or self.request.missing == "absent":
            hint = suggest(self.document, path, expected.fits)
        if not hint and value is ABSENT and expected.may_be_missing:
            hint = ' If this answer means that nothing is there, set missing = "absent".'
        place = f'at "{path}"' if path else "as the whole answer"
        raise Mismatch(self.name, f"{self.summary}: expected {expected} {place}.{hint}", has_hint=bool(hint))


class Mismatch(Refused):
    """A request of the experiment file does not fit the service. `name` is its operation, or "login"."""

    def __init__(self, name: str, why: str, *, status: int | None = None, has_hint: bool = False) -> None:
        super().__init__(why, ErrorCode.NOT_SUPPORTED)
        self._name = name
        self._status = status
        self._has_hint = has_hint

    def explain(self, table: str, after: str) -> str:
        """Return the error with its key in `table`. `after` is the operation that wrote the expected value, if any."""
        error = as_sentence(str(self))
        if self._name == "login":
            return f"{table}.{error}"  # These errors start with "login:".
        if after and not self._has_hint:
            error += f" Correct the path of `{self._name}` or `{after}`."
        elif self._status == HTTPStatus.NOT_FOUND and self._name in ("read", "dequeue"):
            error += " If nothing is there yet, set missing = 404."
        return f"{table}.operations.{self._name}: {error}"


def _matches(actual: object, wanted: object) -> bool:
    """Compare two values as text. If `wanted` is a table, its keys are paths into `actual`."""
    if isinstance(wanted, dict):
        return all(_matches(find(actual, path), value) for path, value in wanted.items())
    return actual is not ABSENT and as_text(actual) == as_text(wanted)
