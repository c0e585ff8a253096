"""Takes apart the operations of registers, sets, counters and queues, by the declaration of their workload.

    declaration             operation                     access
    register with keys      write ["x", [1, 2]]           key "x", argument [1, 2]
    register without keys   write ["x", [1, 2]]           the only key, argument ["x", [1, 2]]
    set without keys        read, ok with [1, 2]          shows 1 and 2
    queue without keys      dequeue, ok with [1, 2]       shows the one message [1, 2]

The form of a value never decides what it means, so any JSON is a legal key or value. The exception is a message of
null, because a dequeue of null says that the queue is empty. Other data types have their decoders in `micro_ops.py`,
`log_messages.py`, `locks.py`, `records/records.py` and `transactions/account_entries.py`.
"""

import re
from collections.abc import Hashable, Sequence
from typing import Any

import msgspec

from chaosctl.analysis.facts.data.undeclared import declaration_of
from chaosctl.analysis.facts.data.values import hashable, is_integer, is_pair
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.semantics import VERBS, DataType, Semantics, Verb, verb_of

ONLY_KEY = ""
"""The key in workloads that have a single object."""

EMPTY_QUEUE_ERROR = re.compile(r"(queue.?(is.)?)?empty|empty.?queue|exhausted|no.?messages?|nothing", re.IGNORECASE)
"""The whole errors with which a dequeue reports an empty queue. "exhausted" is from Jepsen's test of RabbitMQ."""

READING_VERBS: tuple[Verb, ...] = ("read", "dequeue", "drain")
"""The verbs whose result shows the content of an object."""


class Access(msgspec.Struct, gc=False):
    """What one call did to one object. All checks share it, so none may change it."""

    call: Call
    verb: Verb
    key: Hashable
    """The key of its object, made `hashable`."""
    argument: Any = None
    """What an update sent, without the key. For a cas, that is [old, new]."""
    answer: Any = None
    """What a successful read or dequeue returned, without the key."""
    shown: Sequence[Any] = ()
    """The values in `answer`: a register's value or siblings, a set's elements, a counter's sum, or messages."""
    is_empty: bool = False
    """Whether it found nothing in its object, or in the case of a drain, nothing more."""

    @property
    def written(self) -> Any:
        """The value, element, amount or message that an update stores or removes."""
        return self.argument[1] if self.verb == "cas" else self.argument


class DecodedHistory(msgspec.Struct):
    """The calls that act on a workload's objects, in order of invocation."""

    accesses: list[Access]
    undecodable: list[Call]
    """The updates and the successful reads whose values do not have the declared form."""


@cached_per_recording
def decoded_history(recording: Recording) -> DecodedHistory:
    """Decode each call. A read that has no result, and does not name its key either, says nothing and is left out."""
    semantics = declaration_of(recording)
    has_siblings = recording.info.contract.keeps_siblings
    history = DecodedHistory([], [])
    for call in object_calls(recording):
        if call.invoked.f not in semantics.verbs and call.invoked.f in recording.info.load.read_only:
            continue
        verb = verb_of(semantics, call.invoked.f)
        if verb in READING_VERBS:
            access = _decode_read(call, verb, semantics, has_siblings=has_siblings)
        else:
            access = _decode_update(call, verb, semantics)
        if access is not None:
            history.accesses.append(access)
        elif verb != "read" or call.outcome == "ok":
            history.undecodable.append(call)
    return history


def object_calls(recording: Recording) -> list[Call]:
    """Return the calls that act on the workload's objects. A workload may have others, which change nothing."""
    data_type = recording.info.data_type or "none"
    if data_type == "queue":
        return calls_of(recording, *VERBS["queue"], "drain")
    return calls_of(recording, *VERBS[data_type])


def split_key(content: Any, *, is_keyed: bool) -> tuple[Hashable, Any] | None:
    """Return the `hashable` key and the rest of an argument or a result, or None if it lacks its key."""
    if not is_keyed:
        return ONLY_KEY, content
    if not is_pair(content):
        return None
    return hashable(content[0]), content[1]


def _decode_update(call: Call, verb: Verb, semantics: Semantics) -> Access | None:
    parts = split_key(call.invoked.value, is_keyed=semantics.is_keyed)
    if parts is None:
        return None
    key, argument = parts
    if not _is_valid_argument(semantics.data_type, verb, argument):
        return None
    if verb == "delete":
        return Access(call, verb, key)
    return Access(call, verb, key, int(argument) if semantics.data_type == "counter" else argument)


def _is_valid_argument(data_type: DataType, verb: Verb, argument: object) -> bool:
    match data_type, verb:
        case ("register", "write" | "delete") | ("set", "add" | "remove"):
            return True
        case "register", "cas":
            return is_pair(argument)
        case "counter", "add":
            return is_integer(argument)
        case "queue", "enqueue":
            return argument is not None
    return False


def _decode_read(call: Call, verb: Verb, semantics: Semantics, *, has_siblings: bool) -> Access | None:
    request = split_key(call.invoked.value, is_keyed=semantics.is_keyed)
    is_queue = semantics.data_type == "queue"
    if call.outcome != "ok":
        if request is None:
            return None
        return Access(call, verb, request[0], is_empty=is_queue and _fails_as_empty(call))

    # An empty queue may return null without its name.
    response = request if is_queue and call.result is None else split_key(call.result, is_keyed=semantics.is_keyed)
    if response is None:
        return None
    key, _ = request or response
    answer = None if call.result is None else response[1]
    shown = _shown_values(semantics.data_type, verb, answer, has_siblings=has_siblings)
    if shown is None:
        return None
    is_empty = not shown or verb == "drain"  # A drain stops only at an empty queue.
    return Access(call, verb, key, answer=answer, shown=shown, is_empty=is_empty)


def _shown_values(data_type: DataType, verb: Verb, answer: Any, *, has_siblings: bool) -> Sequence[Any] | None:
    """Return the values in an answer, or None if it has the wrong form."""
    if data_type == "counter":
        total = 0 if answer is None else answer  # A counter to which nothing was added may read as null.
        return (int(total),) if is_integer(total) else None
    match data_type, verb, answer:
        case "register" | "set" | "queue", _, None:
            return ()
        case "register", "read", {"siblings": list(siblings)} if has_siblings:
            return siblings
        case ("register", "read", _) | ("queue", "dequeue", _):
            return (answer,)
        case ("set", "read", list(values)) | ("queue", "drain", list(values)):
            return values
    return None


def _fails_as_empty(call: Call) -> bool:
    """Return whether a dequeue or drain has reported an empty queue as a failure, as some clients do."""
    if call.outcome != "fail":
        return False
    reason = call.error or call.last.value  # Some of Jepsen's clients give the reason as the value.
    if isinstance(reason, str):
        return EMPTY_QUEUE_ERROR.fullmatch(reason) is not None
    return call.verb == "dequeue"
