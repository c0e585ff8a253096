"""Tells the user what to correct in the experiment file if an operation goes wrong in the preflight.

No fault is active then. So if a read does not return what was just written, the file is probably wrong:

    system.service.operations.read: GET /kv/7: status 200 '{"value": 5}': expected the written value 5 at "val".
    Did you mean extract = "value"?

The runner sends an `Expectation` along with the operation. Only the adapter sees the whole body, so only it can suggest
a better JSON path.
"""

import json
from http import HTTPStatus
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.services.adapter.http.exchange import Exchange, RequestMismatch
from chaosctl.services.adapter.http.json_paths import ABSENT, leaves_of, suggest_path
from chaosctl.services.adapter.padding import value_named_by
from chaosctl.support.text import as_sentence

Shape = Literal["a number", "a list", "a table of numbers"]
"""The kinds of value that operations return, in the words of the error message."""


class Expectation(msgspec.Struct, frozen=True):
    """What the preflight expects an operation to return.

    For example, it writes 5 and then reads with `Expectation("a number", written=[5], after="write")`.
    """

    shape: Shape
    written: list[object] = []
    """The values that the preflight has written so far. If there are any, the result must be or contain one of them."""
    after: str = ""
    """The name of an earlier operation whose value must be there by now, if any."""
    has_pages: bool = False
    """Whether so many values were written that a list which lacks some of them must have a next page."""
    is_deleted: bool = False
    """Whether the key was deleted, and its reads have had time to show that."""

    @property
    def may_be_missing(self) -> bool:
        """Whether the service may answer that it has no value, because no earlier operation must have stored one."""
        return not self.after

    def __str__(self) -> str:
        if not self.written:
            return self.shape
        value = f"the written value {self.written[-1]}"
        return f"a list with {value}" if self.shape == "a list" else value

    def fits(self, value: object) -> bool:
        """Return whether a value is as expected."""
        if self.written:
            if self.shape == "a list":
                return isinstance(value, list) and any(_is_number(item) and item in self.written for item in value)
            if isinstance(value, str) and value_named_by(value) in self.written:
                return True  # If its padding is damaged, the file is still right, and the checks blame the service.
            return not isinstance(value, bool) and value in self.written  # In Python, True equals 1.
        match self.shape:
            case "a number":
                return _is_number(value)
            case "a list":
                return isinstance(value, list)
            case "a table of numbers":
                return isinstance(value, dict) and all(map(_is_number, value.values()))

    def check(self, value: object, exchange: Exchange) -> None:
        """Raise RequestMismatch unless the value of an exchange fits. None means that the service has no value."""
        is_missing = value is None or (value == [] and self.shape == "a list")
        if self.fits(value) or (is_missing and self.may_be_missing):
            return
        path = exchange.request.extract
        place = f'at "{path}"' if path else "as the whole response"
        raise RequestMismatch(f"{exchange.summary}: expected {self} {place}.", hint=self._hint_for(value, exchange))

    def _hint_for(self, value: object, exchange: Exchange) -> str:
        """Return a sentence that says how to correct the request after an unexpected value, or "" if we cannot tell."""
        hint = ""
        # None usually means that the service has no value, and then no other path helps. But with missing = "absent",
        # a wrong path gives None too.
        if value is not None or any(item.lacks_answer for item in exchange.request.matchers.missing):
            hint = suggest_path(exchange.document, exchange.request.extract, self.fits)
        if not hint and value is ABSENT and self.may_be_missing:
            hint = ' If this response means that no value exists, set missing = "absent".'
        if not hint and isinstance(value, str) and self.may_be_missing:
            hint = ' If this response means that no value exists, set missing = { contains = "a part of it" }.'
        return hint


class PreflightOrder(NamedTuple):
    """What the runner says about an operation of the preflight."""

    expected: Expectation | None
    """None if the operation returns no value."""
    must_succeed: bool
    """Whether the service has no reason to refuse, as for a cas from the current value."""

    @classmethod
    def of(cls, body: dict[str, Any]) -> "PreflightOrder":
        expected = msgspec.convert(body["preflight"], Expectation) if body["preflight"] else None
        return cls(expected, must_succeed=bool(body.get("is_valid")))


def is_preflight(body: dict[str, Any]) -> bool:
    """Return whether the body of a client's message has a `PreflightOrder`."""
    return "preflight" in body


def check_soft_delete(before: Exchange, after: Exchange) -> None:
    """Raise RequestMismatch if the read of a deleted key has a value, and a field that may mark it as deleted.

    `before` is a read from before the delete. If nothing marks the value, the file is right and the checks will fail.
    """
    old_values = leaves_of(before.document)
    for path, value in leaves_of(after.document).items():
        old_value = old_values.get(path)
        is_other_word = _is_word(old_value) and _is_word(value) and old_value != value
        if is_other_word or (value and not old_value):
            # A time or a number differs for each key, and the empty text matches all but null.
            is_constant = value is True or _is_word(value)
            matcher = json.dumps(value) if is_constant else '{ contains = "" }'
            item = f"{{ {path if path.isidentifier() else json.dumps(path)} = {matcher} }}"
            hint = f" If this response means that no value exists, add {item} to `missing`."
            raise RequestMismatch(f"{after.summary} still has a value after its delete.", hint=hint)


def _is_word(value: object) -> bool:
    return isinstance(value, str) and value.replace("_", "").isalpha()


def with_advice(mismatch: RequestMismatch, operation: str, expected: Expectation | None) -> str:
    """Return an error as a sentence. If it has no hint of its own, add what usually helps."""
    error = as_sentence(str(mismatch))
    if operation == "list" and not mismatch.hint:
        advice = "Correct its path." if mismatch.status else "Correct `extract`, or set `next` if it has pages."
        return f"{error} {advice}" if expected and (expected.after or mismatch.status) else error
    if expected and expected.after and not mismatch.hint:
        return f"{error} Correct the path of `{operation}` or `{expected.after}`."
    if mismatch.status == HTTPStatus.NOT_FOUND and operation in ("read", "dequeue"):
        return f"{error} If no value exists yet, set missing = 404."
    if expected and expected.written and not mismatch.hint:
        return f"{error} No fault was injected yet. Make `{operation}` in your file return what was written."
    return error


def _is_number(value: object) -> bool:
    return type(value) in (int, float)  # `isinstance` would accept a bool.
