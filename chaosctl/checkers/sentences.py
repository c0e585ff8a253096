"""Describes calls in words, for the reasons and the evidence of checks."""

from collections.abc import Hashable
from typing import Any

from chaosctl.checkers.check import client_name, value_text
from chaosctl.checkers.linearizable_models import MODELS
from chaosctl.checkers.values import hashable
from chaosctl.history.calls import Call
from chaosctl.history.registers import is_pair

ANSWERING = frozenset().union(*(model.answers for model in MODELS.values()))
"""Operations whose result is always shown, even if it is null."""


def who(call: Call) -> str:
    """Return the name of a call's client, such as "c5" or "process 4"."""
    return client_name(call.invoked)


def call_text(call: Call, key: Hashable = None, *, mark_unanswered: bool = True) -> str:
    """Return a successful or unanswered call as a sentence: "c5 wrote 42 to key 1 through n5".

    The call must not have failed: such a call had no effect, and the consistency checks leave it out of every order.
    Pass `key` if the values are `[key, value]`. `mark_unanswered` adds ", no answer" to an unanswered write.
    """
    f = call.invoked.f
    argument = _without_key(call.invoked.value, key)
    result = _without_key(call.result, key)
    is_answered = call.outcome == "ok"
    has_result = is_answered and (f in ANSWERING or call.result not in (None, call.invoked.value))

    node = call.last.node or call.invoked.node
    through = f" through {node}" if node else ""
    request = f if argument is None else f"{f} {value_text(argument)}"
    unanswered = ", no answer" if mark_unanswered and not is_answered else ""

    def key_text(preposition: str) -> str:
        return f" {preposition} key {value_text(key)}" if _starts_with_key(call.invoked.value, key) else ""

    if f in ("write", "put") and not has_result:
        return f"{who(call)} wrote {value_text(argument)}{key_text('to')}{through}{unanswered}"
    if f == "cas" and is_pair(argument) and not has_result:
        old, new = map(value_text, argument)
        return f"{who(call)} replaced {old} with {new}{key_text('in')}{through}{unanswered}"
    if not is_answered:
        to_node = f" to {node}" if node else ""
        return f"{who(call)} sent {request}{key_text('for')}{to_node} and got no answer"
    if f in ("read", "get"):
        return f"{who(call)} read {value_text(result)}{key_text('from')}{through}"
    completed = f"{who(call)} completed {request}{key_text('on')}{through}"
    return f"{completed}: {value_text(result)}" if has_result else completed


def _starts_with_key(value: Any, key: Hashable) -> bool:
    return key is not None and is_pair(value) and hashable(value[0]) == key


def _without_key(value: Any, key: Hashable) -> Any:
    """Return the value of `[key, value]`, and anything else unchanged."""
    return value[1] if _starts_with_key(value, key) else value
