"""Queues: what was acknowledged comes out, nothing else does; and where that is promised, once and in order.

`total-queue` is Jepsen's of that name (jepsen.checker/total-queue): messages may come twice and in any order, as from
every broker that delivers at least once. Jepsen drains the queue in the end and calls lost what has not come by then;
here a message is lost only if the queue was found empty after it had been acknowledged.
"""

import re
from bisect import bisect_left
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any, ClassVar

from msgspec.structs import replace

from chaosctl.checkers.check import operation_evidence, value_text
from chaosctl.checkers.linearizable_models import Model, Queue
from chaosctl.checkers.objects import has_keys, objects_of, who
from chaosctl.checkers.values import hashable
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import no_answer, too_few
from chaosctl.verdict.result import CheckResult, Rank, passed, untested, violated

MOST_SHOWN = 3
"""Of lost messages so many are shown."""

EMPTY = re.compile(r"empty|exhausted|no.?messages?|nothing", re.IGNORECASE)
"""What a refused dequeue says, as its error or its value, if there was nothing in the queue; or it says nothing."""


@dataclass
class Messages:
    """What became of a queue's messages, by their values; each of these lists is in order of time."""

    sent: dict[Any, list[Call]] = field(default_factory=lambda: defaultdict(list))
    received: dict[Any, list[Call]] = field(default_factory=lambda: defaultdict(list))
    found_empty: list[Call] = field(default_factory=list)
    unanswered: int = 0
    """Dequeues whose client heard no answer: each may have taken a message."""

    @property
    def missing(self) -> list[Call]:
        """Return the acknowledged messages that did not come out, of equal ones the last."""
        missing = []
        for value, calls in self.sent.items():
            oks = [call for call in calls if call.outcome == "ok"]
            missing += oks[len(self.received.get(value, ())) :]
        return sorted(missing, key=lambda call: call.invoked.index)

    @property
    def lost(self) -> list[Call]:
        """Return those that are missing although a later dequeue found the queue empty."""
        last_empty = max((call.invoked.index for call in self.found_empty), default=-1)
        return [call for call in self.missing if call.last.index < last_empty]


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
        """Return the verdict on the recording; unknown where messages may be in a queue still."""
        calls = calls_of(recording)
        keyed = has_keys(calls, self._model)
        queues, invented = [], []
        for key, of in objects_of(calls, self._model).items():
            queues.append(messages := _messages_of(of, keyed=keyed))
            there = set(hashable(recording.declared.held_at_first(key) or []))
            invented += [
                each[0]
                for value, each in messages.received.items()
                if value not in there and not _was_sent(messages, value, each[0])
            ]
        twice = [each for messages in queues for each in _repeated(messages)]
        late = [each for messages in queues for each in _out_of_order(messages)]
        missing = sum(len(messages.missing) for messages in queues)
        losing = [messages for messages in queues if len(messages.lost) > messages.unanswered]
        acknowledged = sum(call.invoked.f == "enqueue" and call.outcome == "ok" for call in calls)
        counts = {
            "acknowledged": acknowledged,
            "received": sum(len(each) for messages in queues for each in messages.received.values()),
            "lost": sum(len(messages.lost) for messages in losing),
            "duplicated": len(twice),
            "reordered": len(late),
            "never_sent": len(invented),
        }
        if invented:
            found = _invented(invented[0])
        elif losing:
            found = _lost(losing[0], counts["lost"], acknowledged)
        elif self.is_strict and twice:
            found = _came_twice(twice[0])
        elif self.is_strict and late:
            found = _reordered(*late[0])
        elif not counts["received"]:
            found = too_few(recording, "Nothing was compared: no client received a message.")
        elif any(messages.lost for messages in queues):
            unanswered = sum(messages.unanswered for messages in queues)
            found = no_answer(
                recording, f"Missing messages: {missing}. Unanswered dequeues ({unanswered}) may have taken them."
            )
        elif missing:
            found = untested(
                f"Acknowledged messages that may still be in the queue: {missing}. No later dequeue found it empty. "
                "Dequeue until it is empty."
            )
        else:
            more = f" {len(twice)} came more than once, {len(late)} out of order." if twice or late else ""
            found = passed(f"All {acknowledged} acknowledged messages came out of the queue.{more}")
        return replace(found, counts=counts)


class FifoQueue(TotalQueue):
    """Every acknowledged message leaves the queue once, and in order."""

    rank: ClassVar[Rank] = Rank.DATA
    is_strict: ClassVar[bool] = True


class SingleDelivery:
    """No message leaves the queue twice."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:enqueue", "ok:dequeue")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on all messages that clients received."""
        calls = calls_of(recording)
        keyed = has_keys(calls, Queue())
        queues = [_messages_of(of, keyed=keyed) for of in objects_of(calls, Queue()).values()]
        if twice := [each for messages in queues for each in _repeated(messages)]:
            return _came_twice(twice[0])
        if received := sum(len(messages.received) for messages in queues):
            return passed("No message came out of the queue twice.", received=received)
        return too_few(recording, "No client received a message.")


def _messages_of(calls: list[Call], *, keyed: bool) -> Messages:
    """Return the messages of one queue; `keyed`: values name the queue, too."""
    messages = Messages()
    for call in calls:
        value = (call.result or [None, None])[1] if keyed else call.result
        if call.invoked.f == "enqueue":
            messages.sent[hashable(call.invoked.value[1] if keyed else call.invoked.value)].append(call)
        elif call.invoked.f == "dequeue":
            _note(messages, call, [] if value is None else [value])
        else:
            _note(messages, call, value or [])
    for each in messages.received.values():
        each.sort(key=lambda call: call.last.index)
    return messages


def _note(messages: Messages, call: Call, values: list[Any]) -> None:
    """Note what a dequeue received, and whether it found the queue empty: a drain does in the end."""
    for value in values:
        messages.received[hashable(value)].append(call)
    if call.outcome == "info":
        messages.unanswered += 1
    elif call.outcome == "ok":
        if not values or call.invoked.f == "drain":
            messages.found_empty.append(call)
    elif not call.error or EMPTY.search(call.error):
        messages.found_empty.append(call)


def _value(call: Call) -> Any:
    return call.invoked.value if call.invoked.f == "enqueue" else call.result


def _was_sent(messages: Messages, value: Any, received: Call) -> bool:
    """Return whether some client had sent a message by the time it came out, and was not refused."""
    return any(
        call.outcome != "fail" and call.invoked.index < received.last.index for call in messages.sent.get(value, ())
    )


def _out_of_order(messages: Messages) -> list[tuple[Call, Call, Call, Call]]:
    """Return for each message that came late: its two calls, and those of one that was sent later and came before.

    Only where it is certain: each call had ended before the next one began, and no value was sent twice.
    """
    pairs = [
        (calls[0], messages.received[value][0])
        for value, calls in messages.sent.items()
        if len(calls) == 1 and calls[0].completed is not None and value in messages.received
    ]
    pairs.sort(key=lambda pair: pair[0].invoked.index)
    # Of all that was sent from a place on, the one that was received first.
    first: list[tuple[Call, Call]] = []
    for pair in reversed(pairs):
        first.append(pair if not first or pair[1].last.index < first[-1][1].last.index else first[-1])
    first.reverse()
    sent = [pair[0].invoked.index for pair in pairs]
    late = []
    for enqueue, dequeue in pairs:
        place = bisect_left(sent, enqueue.last.index)
        if place < len(first) and first[place][1].last.index < dequeue.invoked.index:
            late.append((enqueue, dequeue, *first[place]))
    return late


def _repeated(messages: Messages) -> list[list[Call]]:
    """Return the dequeues of each message that came out more often than it was sent."""
    return [
        calls for value, calls in messages.received.items() if len(calls) > max(1, len(messages.sent.get(value, ())))
    ]


def _invented(received: Call) -> CheckResult:
    what = f"{who(received)} received {value_text(_value(received))}, which no client had sent"
    return violated(f"{what}.", operation_evidence(received.last, what))


def _lost(messages: Messages, count: int, acknowledged: int) -> CheckResult:
    """Return the conviction, with evidence from one queue that lost some."""
    shown = [
        operation_evidence(call.last, f"{who(call)} sent {value_text(_value(call))}: ok")
        for call in messages.lost[:MOST_SHOWN]
    ]
    empty = max(messages.found_empty, key=lambda call: call.invoked.index)
    why = f"{count} of {acknowledged} acknowledged messages never came out of the queue."
    return violated(why, *shown, operation_evidence(empty.last, f"{who(empty)} found the queue empty"))


def _came_twice(calls: list[Call]) -> CheckResult:
    why = f"{value_text(_value(calls[0]))} came out of the queue {len(calls)} times."
    return violated(why, *(operation_evidence(call.last, f"{who(call)} received it") for call in calls[:MOST_SHOWN]))


def _reordered(enqueue: Call, dequeue: Call, later: Call, before: Call) -> CheckResult:
    value, other = value_text(_value(enqueue)), value_text(_value(later))
    why = f"{other} came out of the queue before {value}, and was sent after it."
    first, second = (
        operation_evidence(call.last, f"{who(call)} received {each}")
        for call, each in ((before, other), (dequeue, value))
    )
    return violated(why, first, second)
