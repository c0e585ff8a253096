"""Decides what the response of an HTTP service means for the operation that a client sent.

| answer                                                          | the operation          |
| --------------------------------------------------------------- | ---------------------- |
| 2xx                                                             | succeeded              |
| 307, 308                                                        | goes to `Location`     |
| 2xx without `success`; 4xx but 408; `refused`; no connection    | failed                 |
| 5xx, 408, another 3xx; no answer, or an incomplete one          | is indeterminate       |

`success` and `refused` are keys of the request in the experiment file; see `RequestTemplate`.

A failed operation certainly changed nothing, and raises Refused. An *indeterminate* one may have changed something, and
raises Indeterminate. The difference matters: the checks blame the service if a failed write shows up later.

In the preflight, errors also say what to correct in the experiment file.
"""

import json
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import Literal
from urllib.parse import quote

import msgspec

from chaosctl.experiment.services.placeholders import PlaceholderValues, as_text, fill, fill_text, stands_alone
from chaosctl.node.messages import ErrorCode
from chaosctl.services.adapter.http.json_paths import ABSENT, suggest_path, value_at
from chaosctl.services.servers.system import READ_ONLY_OPERATIONS, VALUE_FIELDS, Indeterminate, Refused
from chaosctl.support.text import as_sentence

Shape = Literal["a number", "a list", "a table of numbers"]
"""The kinds of value that operations return, in the words of the error message."""


BAD_REQUEST_STATUSES = frozenset({400, 401, 403, 404, 405, 406, 410, 411, 415, 422})
"""Statuses that a correct request does not get: the file is wrong, or the service is."""

REFUSABLE_OPERATIONS = frozenset({"cas", "transfer", "acquire", "release"})
"""Operations that a healthy service may refuse, such as a transfer from an empty account."""

REFUSAL_STATUSES = {"cas": (400, 404, 422), "transfer": (400, 422), "release": (400, 403, 404, 410, 422)}
"""The BAD_REQUEST_STATUSES that services commonly use for such a refusal. There they are no sign of a wrong request."""

APPLICATION_OPERATION = "application"
"""The `Exchange.name` of every operation whose name the user has chosen, such as "order".

Such a name may happen to be "transfer". This one replaces it, so that the rules for the bank's transfer do not apply.
"""

REDIRECT_STATUSES = (HTTPStatus.TEMPORARY_REDIRECT, HTTPStatus.PERMANENT_REDIRECT)
"""The redirects that keep method and body."""

TRY_AGAIN_STATUSES = frozenset({*REDIRECT_STATUSES, HTTPStatus.TOO_MANY_REQUESTS})
"""Statuses that tell the client to ask elsewhere or later."""


class Expectation(msgspec.Struct, frozen=True):
    """What the preflight expects an operation to return.

    For example, it writes 5 and then reads with `Expectation("a number", written=[5], after="write")`. The runner sends
    this along with the operation. Only the adapter sees the whole body, so only it can suggest a better JSON path.
    """

    shape: Shape
    written: list[object] = []
    """The values that the preflight has written so far. If there are any, the operation must return one of them."""
    after: str = ""
    """The name of an earlier operation whose value must be there by now, if any."""

    @property
    def may_be_missing(self) -> bool:
        """Whether the service may answer that it has no value, because no earlier operation must have stored one."""
        return not self.after

    def __str__(self) -> str:
        return f"the written value {self.written[-1]}" if self.written else self.shape

    def fits(self, value: object) -> bool:
        """Return whether a value is as expected."""
        if self.written:
            return not isinstance(value, bool) and value in self.written  # In Python, True equals 1.
        match self.shape:
            case "a number":
                return _is_number(value)
            case "a list":
                return isinstance(value, list)
            case "a table of numbers":
                return isinstance(value, dict) and all(map(_is_number, value.values()))


class RequestTemplate(msgspec.Struct, frozen=True):
    """A request of the experiment file with its placeholders, such as `{key}`, and how to read its response."""

    method: str
    path: str
    body: object = None
    headers: dict[str, str] = {}
    answer: str = ""
    """The JSON path of the operation's value. Empty for the whole body."""
    missing: int | str | None = None
    """The status for a key that does not exist, or "absent" if the body then has nothing at `answer`."""
    refused: list[int] = []
    """Further statuses which mean that nothing was changed."""
    success: object = None
    """What the body of a successful response is, or a table of JSON paths with the values that it has there."""
    same: list[str] = []
    """JSON paths at which a successful response has equal values."""

    def render_path(self, values: PlaceholderValues) -> str:
        """Return the path with percent-encoded values in place of its placeholders."""
        return fill_text(self.path, values, partial(quote, safe=""))

    def render_body(self, values: PlaceholderValues) -> bytes | None:
        """Return the body to send: a text as it is, everything else as JSON."""
        if self.body is None:
            return None
        if isinstance(self.body, str) and not stands_alone(self.body, values):
            return fill_text(self.body, values).encode()
        return json.dumps(fill(self.body, values)).encode()

    def is_success(self, document: object, values: PlaceholderValues) -> bool:
        """Return whether a response body has equal values at all paths of `same`, and matches `success`."""
        if self.same:
            first, *others = [value_at(document, path) for path in self.same]
            if first is ABSENT or any(other != first for other in others):
                return False
        return self.success is None or _matches_success(document, fill(self.success, values))


class Exchange(msgspec.Struct, frozen=True):
    """A request that was sent, and its response."""

    name: str
    """An operation of the workload such as "cas", or "login", "setup" or APPLICATION_OPERATION."""
    request: RequestTemplate
    values: PlaceholderValues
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

        Two cases look alike. A value is *missing* if the service says that there is none, in the way that the request's
        `missing` describes. It is ABSENT if the body has nothing at `answer`, which is otherwise an error.
        """
        value = None
        is_missing = self.has_missing_status
        if not is_missing:
            self.raise_for_status()
            self.raise_for_body()
            if self.name in VALUE_FIELDS:
                value = value_at(self.document, self.request.answer)
        if value is ABSENT and self.request.missing == "absent":
            value = None
            is_missing = True

        if expected is not None:
            self._check_expectation(value, expected)
        if is_missing and self.name != "dequeue":  # An empty queue is no error.
            raise Refused(self.summary, ErrorCode.KEY_DOES_NOT_EXIST)
        if value is ABSENT:
            why = f'{self.summary} has no "{self.request.answer}"'
            if self.name in READ_ONLY_OPERATIONS:
                raise RequestMismatch(self.name, why)
            raise Indeterminate(why)  # It may have changed something, and we cannot tell what.
        return value

    def token(self) -> str:
        """Return the token in the response to a login. Raises Refused or Indeterminate."""
        self.raise_unless_accepted()
        path = self.request.answer
        token = value_at(self.document, path)
        if token is ABSENT:
            hint = suggest_path(self.document, path, lambda value: isinstance(value, str))
            raise RequestMismatch(self.name, f'{self.summary} has no "{path}".{hint}')
        if path and not as_text(token).isprintable():
            raise RequestMismatch(self.name, f"{self.summary}: the token has control characters")
        return " ".join(as_text(token or "").split())  # The token goes into a header, so it must be one line.

    def raise_unless_accepted(self) -> None:
        """Raise Refused or Indeterminate unless a login or a setup request has succeeded."""
        if self.status not in (HTTPStatus.FOUND, HTTPStatus.SEE_OTHER):  # A form sets its cookie and redirects.
            self.raise_for_status()
        self.raise_for_body()

    def raise_for_status(self) -> None:
        """Raise Refused or Indeterminate unless the status is 2xx.

        A plain Refused counts as an outage. With PRECONDITION_FAILED, it counts as the "no" of a healthy service.
        """
        status = self.status
        if status in self.request.refused or status in TRY_AGAIN_STATUSES:
            raise Refused(self.summary)
        if status in BAD_REQUEST_STATUSES and status not in REFUSAL_STATUSES.get(self.name, ()):
            raise RequestMismatch(self.name, self.summary, status=status)
        if 400 <= status < 500 and status != HTTPStatus.REQUEST_TIMEOUT:
            raise Refused(self.summary, ErrorCode.PRECONDITION_FAILED)
        if not 200 <= status < 300:
            raise Indeterminate(self.summary)

    def raise_for_body(self) -> None:
        """Raise Refused or Indeterminate unless the body matches `success` and `same`.

        With `success = {ok = true}`, the body `{"ok": false}` is the service's "no", so the operation failed. An empty
        body or an HTML page says neither yes nor no, so the operation is indeterminate.
        """
        if self.request.is_success(self.document, self.values):
            return
        keys = [f"`{key}`" for key in ("success", "same") if getattr(self.request, key) not in (None, [], ())]
        why = f"{self.summary} does not match {' and '.join(keys)}"
        has_paths = isinstance(self.request.success, dict) or bool(self.request.same)
        has_other_shape = has_paths and not isinstance(self.document, dict | list)
        if self.document is None or has_other_shape:
            raise Indeterminate(why)
        if self.name in REFUSABLE_OPERATIONS:
            raise Refused(why, ErrorCode.PRECONDITION_FAILED)
        raise Refused(why)

    def _check_expectation(self, value: object, expected: Expectation) -> None:
        """Raise RequestMismatch for an unexpected value, and suggest a better `answer` if the body has one."""
        if expected.fits(value) or (value is None and expected.may_be_missing):
            return
        path = self.request.answer
        hint = self._hint_for(value, expected)
        place = f'at "{path}"' if path else "as the whole answer"
        raise RequestMismatch(self.name, f"{self.summary}: expected {expected} {place}.{hint}", has_hint=bool(hint))

    def _hint_for(self, value: object, expected: Expectation) -> str:
        """Return a sentence that says how to correct the request after an unexpected value, or "" if we cannot tell."""
        hint = ""
        # None usually means that the service has no value, and then no other path helps. But with missing = "absent",
        # a wrong path gives None too.
        if value is not None or self.request.missing == "absent":
            hint = suggest_path(self.document, self.request.answer, expected.fits)
        if not hint and value is ABSENT and expected.may_be_missing:
            hint = ' If this answer means that nothing is there, set missing = "absent".'
        return hint


class RequestMismatch(Refused):
    """A request of the experiment file does not fit the service. `name` is its operation, or "login"."""

    def __init__(self, name: str, why: str, *, status: int | None = None, has_hint: bool = False) -> None:
        super().__init__(why, ErrorCode.NOT_SUPPORTED)
        self._name = name
        self._status = status
        self._has_hint = has_hint

    def explain(self, table: str, writer: str | None) -> str:
        """Return the error, prefixed with the key to correct, such as "system.service.operations.read".

        `table` is the service's table in the file. `writer` is the operation that wrote the expected value, if any.
        """
        error = as_sentence(str(self))
        if self._name == "login":
            return f"{table}.{error}"  # These errors start with "login:".
        if writer and not self._has_hint:
            error += f" Correct the path of `{self._name}` or `{writer}`."
        elif self._status == HTTPStatus.NOT_FOUND and self._name in ("read", "dequeue"):
            error += " If nothing is there yet, set missing = 404."
        return f"{table}.operations.{self._name}: {error}"


def _is_number(value: object) -> bool:
    return type(value) in (int, float)  # `isinstance` would accept a bool.


def _matches_success(actual: object, expected: object) -> bool:
    """Compare two values as text. If `expected` is a table, its keys are paths into `actual`."""
    if isinstance(expected, dict):
        return all(_matches_success(value_at(actual, path), value) for path, value in expected.items())
    return actual is not ABSENT and as_text(actual) == as_text(expected)
