"""Describes the operations of clients in words, for the reasons and the evidence of the consistency checks.

Clients have names such as c5, and nodes such as n5. For example:

    c5 wrote 42 to key 1 through n5
    c2 replaced 42 with 7 in key 1 through n3, no answer
    c1 read 7 from key 1 through n2
    c4 completed dequeue through n1: "a"
"""

from collections.abc import Hashable
from typing import Any

from chaosctl.analysis.checks.evidence import client_name, value_text
from chaosctl.analysis.checks.linearizability.models import MODELS
from chaosctl.analysis.checks.values import hashable
from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.registers import is_key_value_pair

OPERATIONS_WITH_RESULT = frozenset().union(*(model.result_operations for model in MODELS.values()))
"""Operations whose result is always shown, even if it is null."""


def caller_name(call: Call) -> str:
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
    has_result = _has_result_to_show(call)

    node = call.last.node or call.invoked.node
    through = f" through {node}" if node else ""
    request = f if argument is None else f"{f} {value_text(argument)}"
    no_answer_mark = ", no answer" if mark_unanswered and not is_answered else ""

    def key_text(preposition: str) -> str:
        """Return " to key 1" for the preposition "to", or nothing if the call has no key."""
        return f" {preposition} key {value_text(key)}" if _starts_with_key(call.invoked.value, key) else ""

    caller = caller_name(call)
    if f in ("write", "put") and not has_result:
        return f"{caller} wrote {value_text(argument)}{key_text('to')}{through}{no_answer_mark}"
    if f == "cas" and is_key_value_pair(argument) and not has_result:
        old, new = map(value_text, argument)
        return f"{caller} replaced {old} with {new}{key_text('in')}{through}{no_answer_mark}"
    if not is_answered:
        to_node = f" to {node}" if node else ""
        return f"{caller} sent {request}{key_text('for')}{to_node} and got no answer"
    if f in ("read", "get"):
        return f"{caller} read {value_text(result)}{key_text('from')}{through}"
    completion = f"{caller} completed {request}{key_text('on')}{through}"
    return f"{completion}: {value_text(result)}" if has_result else completion


def read_text(read: Call) -> str:
    """Describe a successful read of [key, value] by its node: "n1 returned 5 for key 1"."""
    key, value = read.result
    return f"{read.invoked.node} returned {value_text(value)} for key {value_text(key)}"


def read_summary(read: Call) -> str:
    """Like `read_text`, but give only the size of a set."""
    key, value = read.result
    if isinstance(value, list):
        return f"{read.invoked.node} returned {len(value)} elements for key {value_text(key)}"
    return read_text(read)


def _has_result_to_show(call: Call) -> bool:
    """Return whether the result adds anything. That of a write is usually null or a copy of its argument."""
    if call.outcome != "ok":
        return False
    return call.invoked.f in OPERATIONS_WITH_RESULT or call.result not in (None, call.invoked.value)


def _starts_with_key(value: Any, key: Hashable) -> bool:
    return key is not None and is_key_value_pair(value) and hashable(value[0]) == key


def _without_key(value: Any, key: Hashable) -> Any:
    """Return the value of `[key, value]`, and anything else unchanged."""
    return value[1] if _starts_with_key(value, key) else value
