"""Finds the requests of the load that got a 429 only because chaosctl's own requests had used up a rate limit.

We do not know the limit. But each own request that the service has accepted has taken the place of at most one other.
So we take the first 429 of the load, with all that follow within one *window*, which is the longest `Retry-After` of
the run. This *burst* is our doing if the same nodes have accepted at least as many own requests since a window before:

    own requests    ++++++++++++                   +
    the load        +  +  +  +  x  x  x  +  +  +  +  x x x x x x
                                |-window-|           |-window-|
                                crowded out          these count

A fault may be the cause too, as when a node sheds its load after a restart. So until one burst has shown that there is
a rate limit, own requests from before the last fault explain nothing.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter

from chaosctl.recording.records import Operation


def find_crowded_out(
    limited: Sequence[Operation], accepted: Iterable[Operation], fault_starts_ns: Sequence[int]
) -> list[Operation]:
    """Return those completions of the load with a 429 that our own `accepted` completions explain."""
    window_ns = max((row.retry_after for row in limited), default=0)
    rivals = sorted(accepted, key=_response_ns)
    spent: set[int] = set()  # The rivals that have explained a 429 already.
    found: list[Operation] = []
    for burst in _bursts(limited, window_ns):
        start_ns = burst[0].time
        since_ns = start_ns - window_ns
        if not found:
            since_ns = max([since_ns, *(fault_ns for fault_ns in fault_starts_ns if fault_ns <= start_ns)])
        first = bisect_left(rivals, since_ns, key=_response_ns)
        stop = bisect_right(rivals, start_ns + window_ns, key=_response_ns)
        nodes = {row.node for row in burst}
        unspent = [row.index for row in rivals[first:stop] if row.node in nodes and row.index not in spent]
        if len(unspent) >= len(burst):
            spent.update(unspent[: len(burst)])
            found += burst
    return found


def _bursts(limited: Iterable[Operation], window_ns: int) -> list[list[Operation]]:
    bursts: list[list[Operation]] = []
    for row in sorted(limited, key=attrgetter("time")):
        if not bursts or row.time >= bursts[-1][0].time + window_ns:
            bursts.append([])
        bursts[-1].append(row)
    return bursts


def _response_ns(row: Operation) -> int:
    """The rows of the preflight have the time 0, and `waited` tells how much earlier they were."""
    return row.time - row.waited
