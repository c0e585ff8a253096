"""Takes apart the operations of registers, sets, counters and queues, by the declaration of their workload.

    declaration             operation                     access
    register with keys      write ["x", [1, 2]]           key "x", argument [1, 2]
    register without keys   write ["x", [1, 2]]           the only key, argument ["x", [1, 2]]
    set without keys        read, ok with [1, 2]          shows 1 and 2
    queue without keys      dequeue, ok with [1, 2]       shows the one message [1, 2]

The form of a value never decides what it means, so any JSON is a legal key or value. But a dequeue of null may be a
message or an empty queue, and only the rest of the history can tell which. Other data types have their decoders in
`micro_ops.py`, `log_messages.py`, `locks.py`, `records/records.py` and `transactions/account_entries.py`.
"""

import dataclasses
import re
from bisect import bisect_left
from collections.abc import Hashable, Sequence
from operator import attrgetter
from typing import Any

import msgspec

from chaosctl.analysis.facts.data.undeclared import declaration_of
from chaosctl.analysis.facts.data.values import hashable, is_integer, is_pair
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording, RunInfo, cached_per_recording
from chaosctl.recording.records import BEFORE_FIRST_ROW, Operation
from chaosctl.recording.semantics import VERBS, DataType, Semantics, Verb, verb_of
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME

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
    is_ambiguous: bool = False
    """Whether it is a dequeue of null that may have taken such a message, or found the queue empty."""

    @property
    def written(self) -> Any:
        """The value, element, amount or message that an update stores or removes."""
        return self.argument[1] if self.verb == "cas" else self.argument


class DecodedHistory(msgspec.Struct):
    """The calls that act on a workload's objects, in order of invocation."""

    accesses: list[Access]
    undecodable: list[Call]
    """The updates and the successful reads whose values do not have the declared form."""

    @property
    def ambiguous(self) -> list[Call]:
        return [access.call for access in self.accesses if access.is_ambiguous]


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
    if semantics.data_type == "queue":
        _decode_null_messages(recording, history.accesses)
    return history


def split_recording(recording: Recording) -> dict[Hashable, Recording]:
    """Return the history of each key as one without keys, for a check that knows only a single object."""
    info = recording.info
    semantics = msgspec.structs.replace(declaration_of(recording), is_keyed=False)
    recordings = {}
    for key, accesses in grouped(decoded_history(recording).accesses, attrgetter("key")).items():
        rows = []
        for access in accesses:
            for row in access.call.rows:
                is_answer = row.type == "ok" and access.verb in READING_VERBS
                rows.append(msgspec.structs.replace(row, value=access.answer if is_answer else access.argument))
        rows.sort(key=attrgetter("index"))
        own = msgspec.structs.replace(info, semantics=semantics, initial=info.initial_value(key), initial_by_key={})
        recordings[key] = with_rows(recording, rows, own)
    return recordings


def with_rows(recording: Recording, operations: list[Operation], info: RunInfo) -> Recording:
    """Return the recording with another history and its declaration."""
    return dataclasses.replace(
        recording,
        operations=operations,
        info=info,
        # The model checker ignores a check that touches the message log, and a plain copy of this field would do so.
        messages=lambda: recording.messages(),  # noqa: PLW0108 - see above.
    )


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
        case ("register", "write" | "delete") | ("set", "add" | "remove") | ("queue", "enqueue"):
            return True
        case "register", "cas":
            return is_pair(argument)
        case "counter", "add":
            return is_integer(argument)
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


def _decode_null_messages(recording: Recording, accesses: list[Access]) -> None:
    """Decide for each dequeue of null whether it took a message of null, found nothing, or may have done either.

    It found nothing if no null was sent before its response. Otherwise it took a message if the clients report an
    empty queue as a failure, or if a null must have been waiting: more were acknowledged before it began than the
    other calls can have taken.
    """
    is_empty_a_failure = any(access.is_empty and access.call.outcome == "fail" for access in accesses)
    for key, own in grouped(accesses, attrgetter("key")).items():
        first_sent_row, acknowledged_rows = _sent_nulls(recording.info.initial_value(key) or [], own)
        dequeues = [each for each in own if _is_dequeue_of_null(each) and each.call.last.index > first_sent_row]
        if not dequeues:
            continue
        taker_rows = sorted([each.call.invoked.index for each in dequeues] + _other_takers_of_null(own))
        for dequeue in dequeues:
            waiting = bisect_left(acknowledged_rows, dequeue.call.invoked.index)
            takers = bisect_left(taker_rows, dequeue.call.last.index)  # The dequeue itself is one of them.
            dequeue.is_empty = False
            if is_empty_a_failure or takers <= waiting:
                dequeue.shown = (None,)
            else:
                dequeue.is_ambiguous = True


def _sent_nulls(initial: list[Any], accesses: list[Access]) -> tuple[int, list[int]]:
    """Return the first row at which a null may have entered a queue, and the rows by which each one certainly had."""
    sent_rows = [BEFORE_FIRST_ROW] * initial.count(None)
    acknowledged_rows = list(sent_rows)
    for access in accesses:
        call = access.call
        if access.verb != "enqueue" or access.written is not None or call.outcome == "fail":
            continue
        sent_rows.append(call.invoked.index)
        if call.outcome == "ok" and not call.is_deferred:
            acknowledged_rows.append(call.last.index)
    return min(sent_rows, default=END_OF_TIME), sorted(acknowledged_rows)


def _is_dequeue_of_null(access: Access) -> bool:
    return access.verb == "dequeue" and access.call.outcome == "ok" and access.answer is None


def _other_takers_of_null(accesses: list[Access]) -> list[int]:
    """Return the row at which each drain and each indeterminate dequeue began, once for each null that it may have."""
    rows = []
    for access in accesses:
        if access.verb != "enqueue" and access.call.outcome == "info":
            most_taken = len(accesses) if access.verb == "drain" else 1
        else:
            most_taken = access.shown.count(None)
        rows += [access.call.invoked.index] * most_taken
    return rows
