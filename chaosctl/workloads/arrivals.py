"""When operations are due in a workload with a `rate`. The times depend on the seed alone.

A load generator that waits for answers sends least while the system is at its worst, and so hides the outage that it
should measure. Gil Tene calls this coordinated omission ("How NOT to Measure Latency", 2013).
"""

from collections.abc import Iterator
from itertools import count
from random import Random

ARRIVALS_PER_BLOCK = 4


def arrivals(rate: float, random: Random) -> Iterator[int]:
    """Yield ascending times in nanoseconds for ever, `rate` per second.

    Time is divided into equal blocks, and each block has the same number of arrivals at random times. So operations
    come close enough to race, as in a Poisson process, but an outage of half the run meets half of the operations.
    """
    block_ns = ARRIVALS_PER_BLOCK / rate * 1e9
    for block in count():
        for offset in sorted(random.random() for _ in range(ARRIVALS_PER_BLOCK)):
            yield round((block + offset) * block_ns)
