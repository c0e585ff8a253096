"""Checks for message queues: no message is lost or invented and, if the queue promises it, repeated or reordered.

`total-queue` follows jepsen.checker/total-queue. Jepsen calls every message lost that has not arrived by the end. Here
it is lost only if a dequeue found the queue empty after the message was acknowledged.

For example, after "a" and then "b" were enqueued and acknowledged, one client dequeues:

    a              b is *missing*: it may still be in the queue, so the result is unknown
    a, empty       b is *lost*
    a, ?, empty    the unanswered dequeue may have taken b, so the result is unknown
    a, b, c        c is *invented*
    a, a, b        a is *duplicated*, which `total-queue` allows
    b, a           a is *overtaken*, which `total-queue` allows

A *drain* is an operation that dequeues until the queue is empty, and returns all messages that it took.
"""

import re
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Self

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Timing
from chaosctl.analysis.checks.consistency.objects import has_keys, objects_of
from chaosctl.analysis.checks.evidence import MAX_EXAMPLES, caller_name, operation_evidence, value_text
from chaosctl.analysis.checks.linearizability.models import Model, Queue
from chaosctl.analysis.checks.needs import CompleteRun, Sent, Succeeded
from chaosctl.analysis.checks.values import hashable
from chaosctl.analysis.history.calls import Call, calls_of, successful_calls
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import too_few_answers, too_few_operations
from chaosctl.analysis.verdict.result import CheckResult, Harm, Rank, passed, untested, violated

EMPTY_QUEUE_ERROR = re.compile(r"empty|exhausted|no.?messages?|nothing", re.IGNORECASE)
"""Errors with which a failed dequeue reports an empty queue."""


class TotalQueue:
    """Every acknowledged message leaves the queue, and no unknown one does.

    Repeated and reordered messages are counted but do not fail this check. Use `fifo-queue` for queues that promise
    more. A message is lost if a later dequeue found the queue empty.
    """

    harm = Harm("message lost or invented", counted_as=("lost-writes",), is_main=False)
    rank = Rank.DATA
    timing = Timing.END_OF_RUN  # A message may still come out after a dequeue has found the queue empty.
    needs = (Sent("enqueue"), CompleteRun())

    def __init__(self, model: Model | None = None) -> None:
        self._model = model or Queue()

    def judge(self, recording: Recording) -> CheckResult:
        queues = _queue_histories(recording, self._model)
        tally = QueueTally.of(recording, queues)
        result = self.find_violation(tally) or _judge_completeness(recording, queues, tally)
        return replace(result, counts=tally.counts(), tells_loss=tally.lost_count > 0)

    def find_violation(self, tally: "QueueTally") -> CheckResult | None:
        """Report the worst anomaly that this check forbids."""
        if tally.invented:
            return _report_invented(tally.invented[0])
        if tally.lossy_queues:
            return _report_lost(tally)
        if tally.lost_initial:
            return violated(f"{value_text(tally.lost_initial[0])} was in the queue at the start, and never came out.")
        return None


class FifoQueue(TotalQueue):
    """Every acknowledged message leaves the queue once, and in order."""

    harm = Harm("message lost, doubled or out of order", counted_as=("lost-writes", "doubled-writes"), is_main=False)

    def find_violation(self, tally: "QueueTally") -> CheckResult | None:
        if violation := super().find_violation(tally):
            return violation
        if tally.duplicates:
            return _report_duplicated(tally.duplicates)
        return _report_reordered(tally.reorderings[0]) if tally.reorderings else None


class SingleDelivery:
    """No message leaves the queue twice."""

    harm = Harm("message delivered twice", counted_as=("doubled-writes",), is_main=False)
    rank = Rank.DATA
    timing = Timing.NODE_ORDER
    needs = (Succeeded("enqueue"), Succeeded("dequeue"))

    def judge(self, recording: Recording) -> CheckResult:
        queues = _queue_histories(recording, Queue())
        if duplicates := [duplicate for queue in queues for duplicate in queue.duplicates()]:
            return _report_duplicated(duplicates)

        received = sum(len(queue.received) for queue in queues)
        if not received:
            return too_few_operations(recording, "No client received a message.")
        return passed("No message came out of the queue twice.", received=received)


class _Received(NamedTuple):
    """A message, and the dequeues and drains that returned it."""

    message: Hashable
    dequeues: list[Call]


class _Duplicate(NamedTuple):
    """A message that came out more than `allowed` times. Its `dequeues` are in the order of their answers."""

    message: Hashable
    dequeues: list[Call]
    allowed: int

    @property
    def first_excess_dequeue(self) -> Call:
        return self.dequeues[self.allowed]


class _Delivery(NamedTuple):
    """The two operations of one message."""

    enqueue: Call
    dequeue: Call


class _Reordering(NamedTuple):
    """The `overtaker` was sent after the `overtaken` message, but received before it."""

    overtaken: _Delivery
    overtaker: _Delivery


@dataclass
class _QueueHistory:
    """The enqueues and dequeues of one queue by message, each list in order of time."""

    initial: tuple[Hashable, ...]
    """The messages that the queue held at the start."""
    sent: dict[Hashable, list[Call]] = field(default_factory=lambda: defaultdict(list))
    received: dict[Hashable, list[Call]] = field(default_factory=lambda: defaultdict(list))
    empty_dequeues: list[Call] = field(default_factory=list)
    """The dequeues that found the queue empty."""
    unanswered_dequeue_count: int = 0
    """How many dequeues and drains got no answer. Each may have taken a message that no client saw."""
    has_unanswered_drain: bool = False
    """Whether a drain got no answer. Such a drain may have taken any number of messages."""

    def record_dequeue(self, call: Call, messages: list[object]) -> None:
        """Record what a dequeue or drain received, and whether it found the queue empty."""
        for message in messages:
            self.received[hashable(message)].append(call)
        if call.outcome == "info":
            self.unanswered_dequeue_count += 1
            self.has_unanswered_drain |= call.invoked.f == "drain"
        elif _shows_empty_queue(call, messages):
            self.empty_dequeues.append(call)

    @property
    def missing(self) -> list[Call]:
        """The acknowledged enqueues whose messages no client received."""
        initial_counts = Counter(self.initial)
        missing = []
        for message, enqueues in self.sent.items():
            acknowledged = [call for call in enqueues if call.outcome == "ok"]
            # Messages may be equal. Each dequeue accounts for one of them, beginning with the initial ones.
            times_received = max(0, len(self.received.get(message, ())) - initial_counts[message])
            missing += acknowledged[times_received:]
        return sorted(missing, key=lambda call: call.invoked.index)

    @property
    def missing_from_empty_queue(self) -> list[Call]:
        """The missing messages that were acknowledged before a dequeue found the queue empty.

        They are lost, unless unanswered dequeues took them.
        """
        last_empty_row = max((call.invoked.index for call in self.empty_dequeues), default=-1)
        return [call for call in self.missing if call.last.index < last_empty_row]

    @property
    def has_lost_messages(self) -> bool:
        """Whether the queue lacks more messages than its unanswered dequeues can have taken."""
        return not self.has_unanswered_drain and len(self.missing_from_empty_queue) > self.unanswered_dequeue_count

    def invented(self) -> Iterator[_Received]:
        """Yield each message that was neither there at the start nor enqueued before."""
        initial = set(self.initial)
        for message, dequeues in self.received.items():
            enqueues = (call for call in self.sent.get(message, ()) if call.outcome != "fail")
            if message not in initial and not any(call.invoked.index < dequeues[0].last.index for call in enqueues):
                yield _Received(message, dequeues)

    def lost_initial(self) -> list[Hashable]:
        """Return the initial messages that never came out, although a dequeue found the queue empty.

        The list is empty if unanswered dequeues can have taken all messages that are absent.
        """
        if not self.empty_dequeues or self.has_unanswered_drain:
            return []
        received_counts = Counter({message: len(dequeues) for message, dequeues in self.received.items()})
        missing = list((Counter(self.initial) - received_counts).elements())
        absent_count = len(missing) + len(self.missing_from_empty_queue)
        return missing if absent_count > self.unanswered_dequeue_count else []

    def reorderings(self) -> list[_Reordering]:
        """Return each overtaken message, with one that overtook it.

        Only certain cases count: both values were sent only once, and neither the enqueues nor the dequeues overlap.
        """
        initial_counts = Counter(self.initial)
        deliveries = []
        for message, enqueues in self.sent.items():
            dequeues = self.received.get(message, [])[initial_counts[message] :]  # Equal initial messages leave first.
            if len(enqueues) == 1 and dequeues:
                deliveries.append(_Delivery(enqueues[0], dequeues[0]))
        deliveries.sort(key=lambda delivery: delivery.enqueue.invoked.index)

        # Message B overtakes message A if B was sent after A was acknowledged, and B came out before the dequeue of A
        # began. We need not try every later message as B: if any of them overtook A, then so did the one that was
        # received first. first_received[i] is the delivery that was received first among deliveries[i:].
        first_received = list(deliveries)
        for i in reversed(range(len(deliveries) - 1)):
            candidates = first_received[i + 1], deliveries[i]
            first_received[i] = min(candidates, key=lambda delivery: delivery.dequeue.last.index)

        enqueue_rows = [delivery.enqueue.invoked.index for delivery in deliveries]
        reorderings = []
        for delivery in deliveries:
            if delivery.enqueue.outcome != "ok":
                continue  # An unanswered enqueue may take effect at any later time, so nothing can overtake it.
            first_sent_later = bisect_left(enqueue_rows, delivery.enqueue.last.index)
            if first_sent_later == len(deliveries):
                continue
            rival = first_received[first_sent_later]
            if rival.dequeue.last.index < delivery.dequeue.invoked.index:
                reorderings.append(_Reordering(overtaken=delivery, overtaker=rival))
        return reorderings

    def duplicates(self) -> list[_Duplicate]:
        """Return each message that came out more often than it went in.

        A message that never went in is reported as invented. It counts as a duplicate only if it came out again.
        """
        initial_counts = Counter(self.initial)
        repeated = []
        for message, dequeues in self.received.items():
            times_sent = sum(call.outcome != "fail" for call in self.sent.get(message, ()))
            allowed = max(1, initial_counts[message] + times_sent)
            if len(dequeues) > allowed:
                repeated.append(_Duplicate(message, sorted(dequeues, key=lambda call: call.last.index), allowed))
        return repeated


class QueueTally(NamedTuple):
    """The anomalies and totals of all queues in a history."""

    invented: list[_Received]
    lossy_queues: list[_QueueHistory]
    lost_initial: list[Hashable]
    duplicates: list[_Duplicate]
    reorderings: list[_Reordering]
    acknowledged_count: int
    received_count: int

    @classmethod
    def of(cls, recording: Recording, queues: list[_QueueHistory]) -> Self:
        invented: list[_Received] = []
        lost_initial: list[Hashable] = []
        duplicates: list[_Duplicate] = []
        reorderings: list[_Reordering] = []
        received_count = 0
        for queue in queues:
            invented += queue.invented()
            lost_initial += queue.lost_initial()
            duplicates += queue.duplicates()
            reorderings += queue.reorderings()
            received_count += sum(len(dequeues) for dequeues in queue.received.values())
        return cls(
            invented=invented,
            lossy_queues=[queue for queue in queues if queue.has_lost_messages],
            lost_initial=lost_initial,
            duplicates=duplicates,
            reorderings=reorderings,
            acknowledged_count=len(successful_calls(recording, "enqueue")),
            received_count=received_count,
        )

    @property
    def lost_count(self) -> int:
        return sum(len(queue.missing_from_empty_queue) for queue in self.lossy_queues)

    def counts(self) -> dict[str, int]:
        return {
            "acknowledged": self.acknowledged_count,
            "received": self.received_count,
            "lost": self.lost_count,
            "duplicated": len(self.duplicates),
            "reordered": len(self.reorderings),
            "never_sent": len(self.invented),
        }


def _judge_completeness(recording: Recording, queues: list[_QueueHistory], tally: QueueTally) -> CheckResult:
    """Pass a history without violations only if every acknowledged message was received."""
    missing = sum(len(queue.missing) for queue in queues)
    if not tally.received_count:
        return too_few_operations(recording, "Nothing was compared: no client received a message.")
    if any(queue.missing_from_empty_queue for queue in queues):
        unanswered = sum(queue.unanswered_dequeue_count for queue in queues)
        why = f"Missing messages: {missing}. Unanswered dequeues ({unanswered}) may have taken them."
        return too_few_answers(recording, why)
    if missing:
        reason = f"Acknowledged messages that may still be in the queue: {missing}. No later dequeue found it empty."
        return untested(reason).with_advice("Dequeue until it is empty.")
    why = f"All {tally.acknowledged_count} acknowledged messages came out of the queue."
    if tally.duplicates or tally.reorderings:
        why += f" {len(tally.duplicates)} came more than once, {len(tally.reorderings)} out of order."
    return passed(why)


# From calls to the history of each queue.


def _queue_histories(recording: Recording, model: Model) -> list[_QueueHistory]:
    calls = calls_of(recording)
    keyed = has_keys(calls, model)

    def without_queue_name(value: Any) -> Any:
        if not keyed:
            return value
        return value[1] if value else None

    queues = []
    for key, queue_calls in objects_of(calls, model).items():
        queue = _QueueHistory(initial=hashable(recording.info.initial_value(key) or []))
        for call in queue_calls:
            result = without_queue_name(call.result)
            if call.invoked.f == "enqueue":
                queue.sent[hashable(without_queue_name(call.invoked.value))].append(call)
            elif call.invoked.f == "dequeue":
                queue.record_dequeue(call, [] if result is None else [result])
            else:  # A drain, whose result is a list of messages.
                queue.record_dequeue(call, result or [])
        for dequeues in queue.received.values():
            dequeues.sort(key=lambda call: call.last.index)
        queues.append(queue)
    return queues


def _shows_empty_queue(call: Call, messages: list[object]) -> bool:
    """Return whether a dequeue or drain with a known outcome found the queue empty."""
    if call.outcome == "ok":
        return not messages or call.invoked.f == "drain"  # A drain stops only at an empty queue.
    # Some clients report an empty queue as a failure. Any other error says nothing about the queue.
    return not call.error or EMPTY_QUEUE_ERROR.search(call.error) is not None


# Reports.


def _report_invented(received: _Received) -> CheckResult:
    dequeue = received.dequeues[0]
    text = f"{caller_name(dequeue)} received {value_text(received.message)}, which no client had sent"
    return violated(f"{text}.", operation_evidence(dequeue.last, text))


def _report_lost(tally: QueueTally) -> CheckResult:
    """Report how many messages all queues have lost, with evidence from the first queue that lost any.

    The evidence ends with the earliest dequeue that found this queue empty while it should have held a lost message.
    """
    why = f"{tally.lost_count} of {tally.acknowledged_count} acknowledged messages never came out of the queue."
    if excused := sum(queue.unanswered_dequeue_count for queue in tally.lossy_queues):
        why += f" Unanswered dequeues explain at most {excused} of them."

    queue = tally.lossy_queues[0]
    absent = sorted(queue.missing_from_empty_queue, key=lambda call: call.last.index)
    # Skip the oldest absent messages, because the unanswered dequeues may have taken them.
    lost = absent[queue.unanswered_dequeue_count :]
    empty = next(call for call in queue.empty_dequeues if call.invoked.index > lost[0].last.index)
    evidence = [
        operation_evidence(call.last, f"{caller_name(call)} sent {value_text(call.invoked.value)}: ok")
        for call in lost[:MAX_EXAMPLES]
        if call.last.index < empty.invoked.index
    ]
    return violated(why, *evidence, operation_evidence(empty.last, f"{caller_name(empty)} found the queue empty"))


def _report_duplicated(duplicates: list[_Duplicate]) -> CheckResult:
    """Report the message that was the first to come out too often.

    The evidence ends with the first dequeue too many, so that the report blames the fault before that dequeue.
    """
    message, calls, allowed = min(duplicates, key=lambda each: each.first_excess_dequeue.last.index)
    why = f"{value_text(message)} came out of the queue {len(calls)} times."
    up_to_first_excess = calls[: allowed + 1]
    cited = up_to_first_excess[-MAX_EXAMPLES:]
    evidence = (operation_evidence(call.last, f"{caller_name(call)} received it") for call in cited)
    finding = violated(why, *evidence, duplicated=len(duplicates))
    return replace(finding, doubled_count=len(duplicates))


def _report_reordered(reordering: _Reordering) -> CheckResult:
    overtaken, overtaker = reordering
    overtaken_text = value_text(overtaken.enqueue.invoked.value)
    overtaker_text = value_text(overtaker.enqueue.invoked.value)
    why = f"{overtaker_text} came out of the queue before {overtaken_text}, and was sent after it."
    first = operation_evidence(overtaker.dequeue.last, f"{caller_name(overtaker.dequeue)} received {overtaker_text}")
    second = operation_evidence(overtaken.dequeue.last, f"{caller_name(overtaken.dequeue)} received {overtaken_text}")
    return violated(why, first, second)
