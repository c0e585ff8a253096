"""When operations are due in a workload with a `rate`.

The times depend on the seed alone, and not on the system's answers. A load generator that waits for answers sends least
while the system is at its worst, and so hides the outage that it should measure. Gil Tene calls this coordinated
omission ("How NOT to Measure Latency", 2013).
"""

from collections.abc import Iterator
from itertools import count
from random import Random

from chaosctl.support.units import NS_PER_S

ARRIVALS_PER_BLOCK = 4


def arrivals(rate: float, random: Random) -> Iterator[int]:
    """Yield ascending times in nanoseconds for ever, `rate` per second.

    Time is divided into equal blocks, and each block has the same number of arrivals at random times. At a rate of 100,
    each block of 40 ms has four.

    Evenly spaced operations would rarely overlap, and so would find few races. Fully random times (a Poisson process)
    do overlap, but the number of operations during an outage would depend on luck. With blocks, operations overlap, and
    an outage of half the run still meets half of them.
    """
    block_ns = ARRIVALS_PER_BLOCK / rate * NS_PER_S
    for block in count():
        for offset in sorted(random.random() for _ in range(ARRIVALS_PER_BLOCK)):
            yield round((block + offset) * block_ns)
