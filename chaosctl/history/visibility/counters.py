"""What the reads of counters miss: enough increments to explain a sum that is too low or too high."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import accumulate

from chaosctl.history.calls import answered, calls_of
from chaosctl.history.recording import Recording
from chaosctl.history.visibility.accesses import (
    ONLY_KEY,
    Read,
    Visibility,
    Write,
    acknowledged_before,
    acknowledged_by_key,
    keyed_writes,
)


def of_counter(recording: Recording) -> Visibility:
    writes = [
        Write(call, ONLY_KEY, call.invoked.value) for call in calls_of(recording, "add") if call.outcome != "fail"
    ]
    return _sums(recording, writes, [Read(call, ONLY_KEY, [call.result]) for call in answered(recording, "read")])


def of_counters(recording: Recording) -> Visibility:
    reads = [Read(call, str(call.result[0]), [call.result[1] or 0]) for call in answered(recording, "read")]
    return _sums(recording, keyed_writes(recording, "increment"), reads)


def _sums(recording: Recording, writes: list[Write], reads: list[Read]) -> Visibility:
    """A sum does not say which increments it lacks, so assume the best: the newest, and in a final read the fewest."""
    writes = [write for write in writes if isinstance(write.value, int)]
    reads = [read for read in reads if isinstance(read.values[0], int)]
    is_exact = True
    for key, acknowledged in acknowledged_by_key(writes).items():
        invoked = [write for write in writes if write.key == key]
        acknowledged_up, acknowledged_down = _totals(acknowledged)
        invoked_up, invoked_down = _totals(invoked)
        for read in (read for read in reads if read.key == key):
            earlier = acknowledged_before(acknowledged, read.call)
            begun = bisect_left(invoked, read.call.last.index, key=lambda write: write.begun)
            value = read.values[0] - (recording.info.initial_value(key) or 0)
            # Acknowledged increments must count. All others that began before the read ended may count.
            lowest = acknowledged_up[len(earlier)] + invoked_down[begun]
            highest = acknowledged_down[len(earlier)] + invoked_up[begun]
            gap = min(max(value, lowest), highest) - value  # The distance to the nearest sum that misses nothing.
            if gap and read.call.invoked.final:
                earlier.sort(key=lambda write: abs(write.value))
                is_exact = False
            read.missed = list(_covering(gap, reversed(earlier)))
            read.oldest_hidden = acknowledged[0] if read.missed else None
    lost = {write for read in reads if read.call.invoked.final for write in read.missed}
    return Visibility(writes, reads, lost, is_exact)


def _totals(writes: list[Write]) -> tuple[list[int], list[int]]:
    """Return the running totals of the positive and of the negative increments, from 0."""
    up = accumulate((max(0, write.value) for write in writes), initial=0)
    down = accumulate((min(0, write.value) for write in writes), initial=0)
    return list(up), list(down)


def _covering(gap: int, writes: Iterable[Write]) -> Iterator[Write]:
    """Yield the first increments with the sign of `gap`, until they add up to it."""
    left = abs(gap)
    for write in writes:
        if left <= 0:
            return
        if write.value * gap > 0:
            left -= abs(write.value)
            yield write
