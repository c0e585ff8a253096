"""Which messages the consumers of queues and logs miss, and which are lost.

A read *misses* a message that was acknowledged before the read began, and that it should have returned. But a dequeue
or a poll returns only some of the messages, so an absent one is not always missed. Only two answers can miss one:

    enqueue a, ok                   dequeue finds the queue empty      misses a
    send a, b at offsets 0, 1       poll from 0 returns only b         misses a
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable
from operator import attrgetter

from chaosctl.analysis.facts.data.decoding import Access, decoded_history
from chaosctl.analysis.facts.data.log_messages import polled_logs, sent_messages
from chaosctl.analysis.facts.data.values import hashable, hashable_set
from chaosctl.analysis.facts.visibility.accesses import (
    Read,
    Visibility,
    Write,
    acknowledged_before,
    acknowledged_between,
    acknowledged_by_key,
)
from chaosctl.analysis.facts.visibility.deferred import date_effects, excuse_early_reads
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import BEFORE_FIRST_ROW
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME


def compare_queue(recording: Recording) -> Visibility:
    """Compare the dequeues of each queue with its enqueues. If one cannot be decoded, it might explain any other."""
    history = decoded_history(recording)
    accesses_by_key = {} if history.undecodable or history.ambiguous else grouped(history.accesses, attrgetter("key"))
    visibility = Visibility([], [], lost=set(), reads_whole_keys=False)
    for queue in map(_compare_one_queue, accesses_by_key.values()):
        visibility.writes += queue.writes
        visibility.reads += queue.reads
        visibility.lost |= queue.lost
        visibility.unverified |= queue.unverified
    visibility.writes.sort(key=attrgetter("invocation_index"))
    visibility.reads.sort(key=attrgetter("invocation_index"))
    return visibility


def _compare_one_queue(accesses: list[Access]) -> Visibility:
    """Compare the dequeues of a queue with its enqueues.

    A dequeue that finds nothing misses the messages that were waiting during all of it. A message is lost if it was
    waiting at the last such dequeue, and never came out.

    A dequeue without an answer may have taken a message, and we do not know which. So each of them excuses one
    absent message, the oldest first, and the count of the others is a lower bound.
    """
    writes = []
    reads = []
    empty_reads = []
    for access in accesses:
        if access.verb == "enqueue" and access.call.outcome == "ok":
            writes.append(Write(access.call, access.key, hashable(access.written)))
        elif access.shown or access.is_empty:
            reads.append(Read(access.call, access.key, access.shown))
        if access.is_empty:
            empty_reads.append(reads[-1])
    dequeues = _Dequeues(accesses, reads)
    last_waiting = _mark_missed(empty_reads, writes, dequeues)
    date_effects(writes, reads)
    excuse_early_reads(reads)
    for read in reads:
        if len(read.missed) <= dequeues.unanswered_before(read.call.last.index):
            read.missed = []

    never_dequeued = {write for write in writes if not dequeues.has_returned(write)}
    absent = sorted(never_dequeued.intersection(last_waiting), key=lambda write: write.ack_index)
    lost = set(absent[dequeues.unanswered_count :])
    # Any other message that never came out may be lost too, or may still be in the queue.
    return Visibility(writes, reads, lost, unverified=never_dequeued - lost, reads_whole_keys=False)


def compare_logs(recording: Recording) -> Visibility:
    """Compare the polls of Kafka-style logs with their sends.

    A poll may stop early. So it misses only the messages that it skips, or all from its offset on if it returns none.
    """
    sent = [message for message in sent_messages(recording) if message.call.outcome != "fail"]
    offsets = {Write(message.call, message.key, hashable(message.value)): message.offset for message in sent}
    writes = list(offsets)
    writes_by_key = acknowledged_by_key(writes)

    reads = []
    for log in polled_logs(recording):
        first_offset = log.first_offset
        if first_offset is None:
            continue
        last_offset = max(log.offsets, default=END_OF_TIME)
        read = Read(log.call, log.key, log.values)
        returned_values = hashable_set(read.values)
        for write in acknowledged_before(writes_by_key[log.key], log.call):
            if first_offset <= offsets[write] <= last_offset and write.value not in returned_values:
                read.missed.append(write)
        reads.append(read)
    return Visibility(writes, reads, _skipped_by_final_polls(reads), reads_whole_keys=False)


def _skipped_by_final_polls(reads: list[Read]) -> set[Write]:
    """Return the writes that a node's final poll missed, and no later one returned. Each shows a part of the log."""
    missed: defaultdict[tuple[str, Hashable], set[Write]] = defaultdict(set)  # By node and key.
    for read in reads:
        if not read.call.invoked.final:
            continue
        node = read.call.node
        returned_values = hashable_set(read.values)
        still_missing = {write for write in missed[node, read.key] if write.value not in returned_values}
        missed[node, read.key] = still_missing.union(read.missed)
    return set().union(*missed.values())


class _Dequeues:
    """When each message left a queue. All indexes are those of rows in the history."""

    def __init__(self, accesses: list[Access], reads: list[Read]) -> None:
        self._first_index_by_message: dict[Hashable, int] = {}
        for read in reads:
            for message in read.values:
                self._first_index_by_message.setdefault(hashable(message), read.invocation_index)
        self._unanswered_indexes: list[int] = []
        """When each call without a response began, once for each message that it may have taken."""
        for access in accesses:
            if access.verb != "enqueue" and access.call.outcome == "info":
                most_taken = len(accesses) if access.verb == "drain" else 1
                self._unanswered_indexes += [access.call.invoked.index] * most_taken
        self.unanswered_count = len(self._unanswered_indexes)

    def has_returned(self, write: Write) -> bool:
        return write.value in self._first_index_by_message

    def not_taken_by(self, index: int, writes: list[Write]) -> list[Write]:
        """Return the messages that no dequeue had begun to take by this row."""
        return [write for write in writes if self._first_index_by_message.get(write.value, END_OF_TIME) > index]

    def unanswered_before(self, index: int) -> int:
        """Count the dequeues that began before this row and got no answer."""
        return bisect_left(self._unanswered_indexes, index)


def _mark_missed(empty_reads: list[Read], writes: list[Write], dequeues: _Dequeues) -> list[Write]:
    """Set `missed` of the dequeues that found nothing. Return the messages that were waiting when the last began."""
    acknowledged = sorted(writes, key=attrgetter("ack_index"))
    waiting: list[Write] = []
    previous_start = BEFORE_FIRST_ROW
    for read in empty_reads:
        start, end = read.invocation_index, read.call.last.index
        waiting = dequeues.not_taken_by(start, waiting + acknowledged_between(acknowledged, previous_start, start))
        previous_start = start

        waiting_throughout = dequeues.not_taken_by(end, waiting)
        if len(waiting_throughout) > dequeues.unanswered_before(end):
            read.missed = waiting_throughout
    return waiting
