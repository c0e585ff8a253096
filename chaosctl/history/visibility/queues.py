"""What the consumers of queues and logs miss. Each read returns only a part of the messages."""

from bisect import bisect_left

from chaosctl.history.calls import answered, calls_of
from chaosctl.history.downtimes import NEVER
from chaosctl.history.recording import Recording
from chaosctl.history.visibility.accesses import (
    ONLY_KEY,
    Read,
    Visibility,
    Write,
    acknowledged_before,
    acknowledged_between,
    acknowledged_by_key,
    hash_key,
    hash_keys,
    keyed_writes,
)
from chaosctl.history.visibility.losses import missed_by_final_reads


def of_queue(recording: Recording) -> Visibility:
    """Compare the dequeues of a queue with its enqueues.

    A dequeue that finds nothing misses the waiting messages, unless unanswered dequeues may have taken them all.
    A message is lost if it was waiting at the last such dequeue, and never came out.
    """
    writes = [Write(call, ONLY_KEY, hash_key(call.invoked.value)) for call in answered(recording, "enqueue")]
    dequeues = answered(recording, "dequeue")
    reads = [Read(call, ONLY_KEY, [] if call.result is None else [call.result]) for call in dequeues]
    # Positions in the history: the first dequeue of each message, and the dequeues without an answer.
    dequeued_at = {hash_key(value): read.begun for read in reversed(reads) for value in read.values}
    unanswered = [call.invoked.index for call in calls_of(recording, "dequeue") if call.outcome == "info"]

    acknowledged = acknowledged_by_key(writes)[ONLY_KEY]
    since = -1
    waiting: list[Write] = []  # The messages in the queue at the position `since`.
    empty_reads = [read for read in reads if not read.values]
    for read in empty_reads:
        waiting += acknowledged_between(acknowledged, since, read.begun)
        since = read.begun
        waiting = [write for write in waiting if dequeued_at.get(write.value, NEVER) > since]
        missed = [write for write in waiting if dequeued_at.get(write.value, NEVER) > read.call.last.index]
        unanswered_so_far = bisect_left(unanswered, read.call.last.index)
        if len(missed) > unanswered_so_far:
            read.missed = missed

    missing = {write for write in writes if write.value not in dequeued_at}
    lost = missing.intersection(waiting)
    if len(lost) <= len(unanswered):  # Each unanswered dequeue may have taken one.
        lost = set()
    return Visibility(writes, reads, lost, is_exact=lost == missing)


def of_logs(recording: Recording) -> Visibility:
    """Compare the polls of Kafka-style logs with their sends.

    A poll asks for `{key: offset}` and gets `{key: [[offset, message], ...]}`. It may stop early. So it misses only
    the messages that it skips, or all from its offset on if it returns none.
    """
    writes = keyed_writes(recording, "send")
    by_key = acknowledged_by_key(writes)
    reads = []
    offsets = {write: write.call.result for write in writes}
    for call in answered(recording, "poll"):
        for key, first in call.invoked.value.items():
            log = call.result.get(key, [])
            read = Read(call, key, [message for _, message in log])
            last = max((offset for offset, _ in log), default=NEVER)
            shown = hash_keys(read.values)
            earlier = acknowledged_before(by_key[key], call)
            read.missed = [write for write in earlier if first <= offsets[write] <= last and write.value not in shown]
            reads.append(read)
    return Visibility(writes, reads, missed_by_final_reads(reads))
