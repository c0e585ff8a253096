"""Checks for message queues: no message is lost or invented and, if the queue promises it, repeated or reordered.

`total-queue` follows jepsen.checker/total-queue. Jepsen calls every message lost that has not arrived by the end. Here
it is lost only if a dequeue found the queue empty after the message was acknowledged.

For example, after "a" and then "b" were enqueued and acknowledged, one client dequeues:

    a           b is *missing*: it may still be in the queue, so the result is unknown
    a, empty    b is *lost*
    a, b, c     c is *invented*
    a, a, b     a is *duplicated*, which `total-queue` allows
    b, a        a is *overtaken*, which `total-queue` allows
"""

import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from msgspec.structs import replace

from chaosctl.checkers.check import operation_evidence, value_text
from chaosctl.checkers.linearizable_models import Model, Queue
from chaosctl.checkers.objects import has_keys, objects_of
from chaosctl.checkers.sentences import who
from chaosctl.checkers.values import hashable
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import no_answer, too_few
from chaosctl.verdict.result import CheckResult, Rank, passed, untested, violated

MAX_SHOWN_CALLS = 3

EMPTY_QUEUE_ERROR = re.compile(r"empty|exhausted|no.?messages?|nothing", re.IGNORECASE)
"""Errors with which a failed dequeue reports an empty queue."""


class TotalQueue:
    """Every acknowledged message leaves the queue, and no unknown one does.

    Repeated and reordered messages are counted but do not fail this check. Use `fifo-queue` for queues that promise
    more. A message is lost if a later dequeue found the queue empty.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("f:enqueue", "complete")
    is_strict: ClassVar[bool] = False

    def __init__(self, model: Model | None = None) -> None:
        self._model = model or Queue()

    def judge(self, recording: Recording) -> CheckResult:
        tally = _Tally(recording, self._model)
        result = self._violation(tally) or _judge_completeness(recording, tally)
        return replace(result, counts=tally.counts())

    def _violation(self, tally: "_Tally") -> CheckResult | None:
        if tally.invented:
            return _invented(tally.invented[0])
        if tally.lossy_queues:
            return _lost(tally.lossy_queues[0], tally.lost, tally.acknowledged)
        if self.is_strict and tally.duplicates:
            return _duplicated(tally.duplicates[0])
        if self.is_strict and tally.overtaken:
            return _reordered(*tally.overtaken[0])
        return None


class FifoQueue(TotalQueue):
    """Every acknowledged message leaves the queue once, and in order."""

    rank: ClassVar[Rank] = Rank.DATA
    is_strict: ClassVar[bool] = True


class SingleDelivery:
    """No message leaves the queue twice."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:enqueue", "ok:dequeue")

    def judge(self, recording: Recording) -> CheckResult:
        calls = calls_of(recording)
        keyed = has_keys(calls, Queue())
        queues = [_messages_of(queue_calls, keyed=keyed) for queue_calls in objects_of(calls, Queue()).values()]
        if duplicates := [dequeues for messages in queues for dequeues in _repeated(messages)]:
            return _duplicated(duplicates[0])
        if received := sum(len(messages.received) for messages in queues):
            return passed("No message came out of the queue twice.", received=received)
        return too_few(recording, "No client received a message.")


@dataclass
class _Messages:
    """The enqueues and dequeues of one queue by message, each list in order of time."""

    sent: dict[Hashable, list[Call]] = field(default_factory=lambda: defaultdict(list))
    received: dict[Hashable, list[Call]] = field(default_factory=lambda: defaultdict(list))
    found_empty: list[Call] = field(default_factory=list)
    unanswered: int = 0
    """Number of indeterminate dequeues. Each may have taken a message."""

    @property
    def missing(self) -> list[Call]:
        """The acknowledged enqueues whose messages no client received."""
        missing = []
        for value, calls in self.sent.items():
            acknowledged = [call for call in calls if call.outcome == "ok"]
            times_received = len(self.received.get(value, ()))
            missing += acknowledged[times_received:]
        return sorted(missing, key=lambda call: call.invoked.index)

    @property
    def lost(self) -> list[Call]:
        """The missing messages that were acknowledged before a dequeue found the queue empty."""
        last_empty = max((call.invoked.index for call in self.found_empty), default=-1)
        return [call for call in self.missing if call.last.index < last_empty]


class _Delivery(NamedTuple):
    enqueue: Call
    dequeue: Call


class _Tally:
    """The anomalies and totals of all queues in a history."""

    def __init__(self, recording: Recording, model: Model) -> None:
        calls = calls_of(recording)
        keyed = has_keys(calls, model)
        self.queues: list[_Messages] = []
        self.invented: list[Call] = []
        for key, queue_calls in objects_of(calls, model).items():
            queue = _messages_of(queue_calls, keyed=keyed)
            self.queues.append(queue)
            initial = hashable(recording.info.initial_value(key) or [])
            self.invented += _never_sent(queue, initial=set(initial))

        self.duplicates = [dequeues for queue in self.queues for dequeues in _repeated(queue)]
        self.overtaken = [pair for queue in self.queues for pair in _out_of_order(queue)]
        self.lossy_queues = [queue for queue in self.queues if len(queue.lost) > queue.unanswered]
        """Queues that lack more messages than their indeterminate dequeues can have taken."""
        self.lost = sum(len(queue.lost) for queue in self.lossy_queues)
        self.acknowledged = len(answered(recording, "enqueue"))
        self.received = sum(len(dequeues) for queue in self.queues for dequeues in queue.received.values())

    def counts(self) -> dict[str, int]:
        return {
            "acknowledged": self.acknowledged,
            "received": self.received,
            "lost": self.lost,
            "duplicated": len(self.duplicates),
            "reordered": len(self.overtaken),
            "never_sent": len(self.invented),
        }


def _judge_completeness(recording: Recording, tally: _Tally) -> CheckResult:
    """Pass a history without violations only if every acknowledged message was received."""
    missing = sum(len(queue.missing) for queue in tally.queues)
    if not tally.received:
        return too_few(recording, "Nothing was compared: no client received a message.")
    if any(queue.lost for queue in tally.queues):
        unanswered = sum(queue.unanswered for queue in tally.queues)
        why = f"Missing messages: {missing}. Unanswered dequeues ({unanswered}) may have taken them."
        return no_answer(recording, why)
    if missing:
        return untested(
            f"Acknowledged messages that may still be in the queue: {missing}. No later dequeue found it empty. "
            "Dequeue until it is empty."
        )
    why = f"All {tally.acknowledged} acknowledged messages came out of the queue."
    if tally.duplicates or tally.overtaken:
        why += f" {len(tally.duplicates)} came more than once, {len(tally.overtaken)} out of order."
    return passed(why)


def _messages_of(calls: list[Call], *, keyed: bool) -> _Messages:
    """Index the calls of one queue. With `keyed`, values are `[queue, message]`."""
    messages = _Messages()
    for call in calls:
        value = _message_in(call.result, keyed=keyed)
        if call.invoked.f == "enqueue":
            sent = _message_in(call.invoked.value, keyed=keyed)
            messages.sent[hashable(sent)].append(call)
        elif call.invoked.f == "dequeue":
            _record_dequeue(messages, call, [] if value is None else [value])
        else:  # A drain returns a list of messages.
            _record_dequeue(messages, call, value or [])
    for dequeues in messages.received.values():
        dequeues.sort(key=lambda call: call.last.index)
    return messages


def _message_in(value: Any, *, keyed: bool) -> Any:
    """Return an argument or a result without the name of its queue. None if there is no result."""
    if not keyed:
        return value
    return value[1] if value else None


def _record_dequeue(messages: _Messages, call: Call, values: list[object]) -> None:
    """Record what a dequeue or drain received. A successful drain always ends at an empty queue."""
    for value in values:
        messages.received[hashable(value)].append(call)
    if call.outcome == "info":
        messages.unanswered += 1
    elif call.outcome == "ok":
        if not values or call.invoked.f == "drain":
            messages.found_empty.append(call)
    elif not call.error or EMPTY_QUEUE_ERROR.search(call.error):
        messages.found_empty.append(call)


def _value(call: Call) -> object:
    return call.invoked.value if call.invoked.f == "enqueue" else call.result


def _never_sent(messages: _Messages, initial: set[Hashable]) -> Iterator[Call]:
    """Yield the first dequeue of each message that was neither there at the start nor enqueued before."""
    for value, (dequeue, *_) in messages.received.items():
        enqueues = (call for call in messages.sent.get(value, ()) if call.outcome != "fail")
        if value not in initial and not any(call.invoked.index < dequeue.last.index for call in enqueues):
            yield dequeue


def _out_of_order(messages: _Messages) -> list[tuple[_Delivery, _Delivery]]:
    """Return each overtaken message, with one that overtook it.

    Only certain cases count: both values are unique, and neither the enqueues nor the dequeues overlap.
    """
    deliveries = [
        _Delivery(calls[0], messages.received[value][0])
        for value, calls in messages.sent.items()
        if len(calls) == 1 and calls[0].completed is not None and value in messages.received
    ]
    deliveries.sort(key=lambda delivery: delivery.enqueue.invoked.index)

    earliest = list(deliveries)  # earliest[i] is the first to be received among deliveries[i:].
    for i in reversed(range(len(earliest) - 1)):
        earliest[i] = min(earliest[i + 1], earliest[i], key=lambda delivery: delivery.dequeue.last.index)

    # Of all messages sent after one was acknowledged, it is enough to look at the first to be received.
    sent = [delivery.enqueue.invoked.index for delivery in deliveries]
    overtaken = []
    for delivery in deliveries:
        later = bisect_left(sent, delivery.enqueue.last.index)
        if later < len(earliest) and earliest[later].dequeue.last.index < delivery.dequeue.invoked.index:
            overtaken.append((delivery, earliest[later]))
    return overtaken


def _repeated(messages: _Messages) -> list[list[Call]]:
    """Return the dequeues of each message that came out more often than it was sent."""
    repeated = []
    for value, dequeues in messages.received.items():
        times_sent = len(messages.sent.get(value, ()))
        if len(dequeues) > max(1, times_sent):  # An initial message comes out once without being sent.
            repeated.append(dequeues)
    return repeated


def _invented(received: Call) -> CheckResult:
    what = f"{who(received)} received {value_text(_value(received))}, which no client had sent"
    return violated(f"{what}.", operation_evidence(received.last, what))


def _lost(messages: _Messages, count: int, acknowledged: int) -> CheckResult:
    """Report `count` lost messages, with evidence from one queue."""
    shown = [
        operation_evidence(call.last, f"{who(call)} sent {value_text(_value(call))}: ok")
        for call in messages.lost[:MAX_SHOWN_CALLS]
    ]
    empty = max(messages.found_empty, key=lambda call: call.invoked.index)
    why = f"{count} of {acknowledged} acknowledged messages never came out of the queue."
    return violated(why, *shown, operation_evidence(empty.last, f"{who(empty)} found the queue empty"))


def _duplicated(calls: list[Call]) -> CheckResult:
    why = f"{value_text(_value(calls[0]))} came out of the queue {len(calls)} times."
    return violated(
        why, *(operation_evidence(call.last, f"{who(call)} received it") for call in calls[:MAX_SHOWN_CALLS])
    )


def _reordered(late: _Delivery, early: _Delivery) -> CheckResult:
    value = value_text(_value(late.enqueue))
    other = value_text(_value(early.enqueue))
    why = f"{other} came out of the queue before {value}, and was sent after it."
    first = operation_evidence(early.dequeue.last, f"{who(early.dequeue)} received {other}")
    second = operation_evidence(late.dequeue.last, f"{who(late.dequeue)} received {value}")
    return violated(why, first, second)
