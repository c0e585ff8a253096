"""How unlikely failures must be to count as an outage, or as a partial one (`degradation.py`)."""

from math import log

MIN_CHANCE = 0.001
"""Failures count if the probability that they arose by chance is below this."""

STRAY_CHANCE = 0.05
"""The error rate that even a healthy system may have."""

MIN_STREAKS = 3
"""With this many streaks close together, a system counts as degraded. Fewer streaks count as separate outages."""


def are_too_many_for_chance(failure_count: int, count: int, usual_share: float) -> bool:
    """Return whether chance hardly explains so many failures of `count`. Their ratio must exceed the usual one.

    This is the Chernoff bound on the tail of the binomial distribution.
    """
    success_count = count - failure_count

    def log_likelihood(share: float) -> float:
        return failure_count * log(share) + success_count * log(1 - share)

    return log_likelihood(usual_share) - log_likelihood(failure_count / count) < log(MIN_CHANCE)
