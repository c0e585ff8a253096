"""What a run has used of its bounds, such as two timers and a crash. What is left of them is its *budget*.

Both are four counts in one integer, with a byte for each of the `Bounds`, so that a single operation adds or compares
all four. For example, `2 * TIMER + CRASH` is 0x0102.
"""

from collections.abc import Iterable, Iterator

from chaosctl.search.verify.scope import Bounds

Cost = int

TIMER = 1
CRASH = 1 << 8
DUPLICATE = 1 << 16
SLOW_SYNC = 1 << 24

CRASHES_AND_SLOW_SYNCS = 0xFF * CRASH + 0xFF * SLOW_SYNC
"""A mask that keeps only these two counts."""

_HIGH_BITS = 0x80808080


def budget_of(bounds: Bounds) -> Cost:
    return int.from_bytes(bytes(bounds), "little")


def fits(cost: Cost, budget: Cost) -> bool:
    """Return whether each of the four counts in `cost` is at most the same count in `budget`.

    We set the high bit of each byte of the budget, and subtract. A byte loses that bit only if its cost is too high.
    """
    return ((budget | _HIGH_BITS) - cost) & _HIGH_BITS == _HIGH_BITS


def fit_together(costs: Iterable[Cost], budget: Cost) -> bool:
    for cost in costs:  # One at a time, because a sum could overflow into the next byte.
        if not fits(cost, budget):
            return False
        budget -= cost
    return True


def lowest_costs(costs: set[Cost]) -> Iterator[Cost]:
    """Yield each cost that no other one undercuts. There may be several: one timer is not cheaper than one crash."""
    for cost in sorted(costs):
        if not any(other != cost and fits(other, cost) for other in costs):
            yield cost
