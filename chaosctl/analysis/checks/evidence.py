"""Builds the evidence with which a check explains a failure, and words the times, values and operations in it.

Each piece of `Evidence` is one line of a report, with references to the rows of the recording that support it:

    n2 voted for n1 in term 4 at 0.202 s
    n2 (after restart 1) voted for n3 in term 4 at 0.950 s
"""

from collections.abc import Hashable
from typing import Any, TypedDict, Unpack

from msgspec.structs import replace

from chaosctl.analysis.checks.linearizability.models import OPERATIONS_WITH_RESULT
from chaosctl.analysis.facts.data.tombstones import TOMBSTONE
from chaosctl.analysis.facts.data.values import hashable, is_pair, to_json
from chaosctl.analysis.findings.result import Evidence
from chaosctl.recording.calls import Call
from chaosctl.recording.event_types import RecordedEvent
from chaosctl.recording.events import incarnation_of
from chaosctl.recording.records import Operation
from chaosctl.support.text import shorten
from chaosctl.support.units import NS_PER_S

MAX_EXAMPLES = 3
"""The evidence of a finding lists at most this many similar events or operations."""

MAX_VALUE_CHARS = 60
"""Longer values are shortened."""


# Evidence.


class CitedRows(TypedDict, total=False):
    """The fields of `Evidence` that refer to rows of the recording."""

    operations: tuple[int, ...]
    events: tuple[str, ...]
    messages: tuple[int, ...]
    faults: tuple[int, ...]


def timed_evidence(
    text: str, time_ns: int, suffix: str = "", *, comma: bool = False, **rows: Unpack[CitedRows]
) -> Evidence:
    """Return evidence that reads "TEXT at 1.250 s", followed by `suffix`.

    Set `comma` if the time must be set apart from the text, as in "n1 answered 5, at 1.250 s".
    """
    # A table shows the time in a column of its own, and so uses a second text without it. For a time before 0 we leave
    # that text empty. The table then uses the full text, which explains the negative time with "during startup".
    untimed = f"{text}{suffix}" if time_ns >= 0 else ""
    separator = ", " if comma else " "
    return Evidence(f"{text}{separator}{at_time(time_ns)}{suffix}", time_ns=time_ns, untimed_text=untimed, **rows)


def event_evidence(event: RecordedEvent, text: str, *, comma: bool = False) -> Evidence:
    """Cite an event. The text "voted for n1" becomes "n2 voted for n1 at 0.202 s"."""
    restarts = incarnation_of(event)
    node = f"{event.node} (after restart {restarts})" if restarts else event.node
    cited = timed_evidence(f"{node} {text}", event.time, comma=comma, events=(event.id,) if event.id else ())
    return replace(cited, untimed_text=f"{event.node} {text}", restarts=restarts) if cited.untimed_text else cited


def operation_evidence(operation: Operation, text: str, *, comma: bool = False) -> Evidence:
    """Cite a client's request or the answer to it. Its time is appended to the text."""
    if operation.time == 0 and operation.waited:  # `waited` says how long before the load it was.
        placed = f"{text}, in the preflight" if comma else f"{text} in the preflight"
        return Evidence(placed, operations=(operation.index,), time_ns=0, untimed_text=text)
    return timed_evidence(text, operation.time, comma=comma, operations=(operation.index,))


def client_evidence(operation: Operation, text: str) -> Evidence:
    """Cite an operation in a text that begins with the name of its client."""
    return by_client(operation, operation_evidence(operation, text))


def by_client(operation: Operation, evidence: Evidence) -> Evidence:
    """State that a text begins with the name of this operation's client. "process 3" needs no introduction."""
    return replace(evidence, is_by_client=bool(operation.client))


# Parts of sentences.


def at_time(time_ns: int) -> str:
    """Format a time as "at 1.250 s". Before time 0, the nodes are still starting."""
    if time_ns < 0:
        return time_text(time_ns)
    return f"at {time_text(time_ns)}"


def time_text(time_ns: int) -> str:
    """Format a time as "1.250 s", or as "during startup" if it is negative."""
    return f"{time_ns / NS_PER_S:.3f} s" if time_ns >= 0 else "during startup"


def client_name(operation: Operation) -> str:
    """Return "c3", or "process 3" in an imported history, which has no client names."""
    return operation.client or f"process {operation.process}"


def value_text(value: object) -> str:
    """Format a value as short JSON."""
    return shorten(to_json(value), MAX_VALUE_CHARS)


def command_text(command: object) -> str:
    """Return "write #2 of c1" for a client's command in a replicated log, and any other value as short JSON."""
    match command:
        case {"client": str(client), "number": int(number), "f": str(f)}:
            return f"{f} #{number} of {client}"
    return value_text(command)


def count_text(count: int, noun: str) -> str:
    """Format a count as "1 read" or "2 reads"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


# The operations of clients, in words.


def caller_name(call: Call) -> str:
    """Return the name of a call's client, such as "c5" or "process 4"."""
    return client_name(call.invoked)


def responder_name(call: Call) -> str:
    """Return the node that answered, or the client if the history names no nodes."""
    return call.last.node or caller_name(call)


def key_name(call: Call, key: object) -> str:
    """Return the name of the object on which a call acts: "key 1", or "record 16" with the service's ID as `key`."""
    return f"{call.key_noun} {value_text(key)}"


def call_text(call: Call, key: Hashable = None, *, mark_unanswered: bool = True) -> str:
    """Return a successful or unanswered call as a sentence: "c5 wrote 42 to key 1 through n5".

    The call must not have failed: such a call had no effect, and the consistency checks leave it out of every order.
    Pass `key` if the values are `[key, value]`. `mark_unanswered` adds ", no response" to an unanswered write.

    Clients have names such as c5, and nodes such as n5. For example:

        c5 wrote 42 to key 1 through n5
        c2 replaced 42 with 7 in key 1 through n3, no response
        c1 read 7 from key 1 through n2
        c4 completed dequeue through n1: "a"
    """
    f = call.invoked.f
    verb = call.verb
    argument = _without_key(call.invoked.value, key)
    result = _without_key(call.result, key)
    is_answered = call.outcome == "ok"
    has_result = _has_result_to_show(call)

    node = call.node
    through = f" through {node}" if node else ""
    request = f if argument is None else f"{f} {value_text(argument)}"
    no_answer_mark = ", no response" if mark_unanswered and not is_answered else ""

    def key_text(preposition: str) -> str:
        """Return " to key 1" for the preposition "to", or nothing if the call has no key."""
        return f" {preposition} {key_name(call, key)}" if _starts_with_key(call.invoked.value, key) else ""

    caller = caller_name(call)
    if verb in ("write", "put") and not has_result:
        change = (
            f"deleted{key_text('the value of')}"
            if argument == TOMBSTONE
            else f"wrote {value_text(argument)}{key_text('to')}"
        )
        return f"{caller} {change}{through}{no_answer_mark}"
    if verb == "cas" and is_pair(argument) and not has_result:
        old, new = map(value_text, argument)
        return f"{caller} replaced {old} with {new}{key_text('in')}{through}{no_answer_mark}"
    if not is_answered:
        to_node = f" to {node}" if node else ""
        return f"{caller} sent {request}{key_text('for')}{to_node} and got no response"
    if verb in ("read", "get"):
        return f"{caller} read {value_text(result)}{key_text('from')}{through}"
    completion = f"{caller} completed {request}{key_text('on')}{through}"
    return f"{completion}: {value_text(result)}" if has_result else completion


def _has_result_to_show(call: Call) -> bool:
    """Return whether a call's result tells the reader anything new.

    The result of a write usually does not, because it is null or a copy of the argument.
    """
    if call.outcome != "ok":
        return False
    return call.verb in OPERATIONS_WITH_RESULT or call.result not in (None, call.invoked.value)


def _starts_with_key(value: Any, key: Hashable) -> bool:
    return key is not None and is_pair(value) and hashable(value[0]) == key


def _without_key(value: Any, key: Hashable) -> Any:
    """Return the value of `[key, value]`, and anything else unchanged."""
    return value[1] if _starts_with_key(value, key) else value
