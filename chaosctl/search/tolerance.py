"""How large a difference between two medians must be to count, for comparisons and for baselines.

A statistical test cannot decide that: 2 ms more than 180 ms in every seed is no chance, but is no answer either.
"""

DEFAULT_TOLERANCE = 0.05
"""How much worse a median may be, as a fraction of the better one, unless `expect.tolerance` says otherwise.

So a latency of 200 ms may rise to 210 ms. For an availability, the fraction applies to the share of operations that
fail: 80 % may fall to 79 %, and from 100 %, every significant drop counts.
"""

EPSILON = 1e-9
"""Keeps a rounding error from pushing a difference beyond the tolerance."""


def tolerated_difference(reference: float, tolerance: float, unit: str, better: str) -> float:
    """Return how much worse than `reference` a median may be, in the unit of its metric."""
    is_share_of_successes = unit == "share" and better == "higher"
    scale = 1 - reference if is_share_of_successes else abs(reference)
    return tolerance * scale + EPSILON
