"""How likely it is that a *streak*, several missed operations without a success between them, arose by chance.

Five failures in a row have a chance of 0.05 ** 5 in a healthy system, so they show an outage. But if half of all
operations fail, as with a dead shard, five in a row will fail sooner or later: in a run with 10 streaks, the chance is
about 10 * 0.5 ** 5, or 0.3. Such a system is *degraded*, which is not an outage: see `degradation.py`.

So we estimate the error rate from nearby streaks. Only comparable failures count:

- Failures at the clients of one dead node do not explain failures at other clients.
- Failures after one fault do not explain failures after the next fault.
- Responses that are a little slow do not explain a long silence.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Sequence
from itertools import chain
from math import log
from typing import NamedTuple

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.metrics.demand import Demand
from chaosctl.analysis.metrics.outage_estimate import OutageEstimate
from chaosctl.analysis.metrics.silences import Silence, Silences

MIN_CHANCE = 0.001
"""A streak counts as an outage if the probability that it arose by chance is below this."""

STRAY_CHANCE = 0.05
"""The error rate that even a healthy system may have. So it takes `MIN_MISSED` in a row to show an outage."""

MIN_MISSED = 3
"""The length of the shortest streak whose probability in a healthy system is below `MIN_CHANCE`."""

NEARBY_SILENCES = (10, 100)
"""How many silences on each side of a streak we look at, to estimate the error rate at that time.

Both numbers are tried. The smaller one suits a system that was degraded briefly, and the larger one rare errors.
"""

MIN_STREAKS = 3
"""With this many streaks close together, a system counts as degraded. Fewer streaks count as separate outages."""


class Streak(NamedTuple):
    """Some or all of the operations that were missed in one silence."""

    silence: Silence
    calls: list[Call]
    begins_with_hang: bool

    def weight_by_home(self) -> Counter[str]:
        """Return for how many failures the streak counts at the clients of each node.

        One long hang is as much evidence as several failures, so it brings a short streak up to `MIN_MISSED`.
        """
        weights = Counter(call.home for call in self.calls)
        if self.begins_with_hang:
            weights[self.calls[0].home] += max(0, MIN_MISSED - len(self.calls))
        return weights


def may_be_chance(streak: Streak, outage: OutageEstimate, silences: Silences, demand: Demand) -> bool:
    """Return whether a streak may be chance and not this `outage`, judging by the `silences` around it."""
    weights = streak.weight_by_home()
    if weights.total() < MIN_MISSED:
        return True
    for reach in NEARBY_SILENCES:
        comparable = _comparable_silences(silences.near(outage.at_most, reach), streak.calls[0], outage, demand)
        if len(comparable) < MIN_STREAKS:
            continue
        others = [silence.missed for silence in comparable.values() if silence is not streak.silence]
        # The keys are the numbers of the silences, and silence n follows the nth success.
        error_rate = _share_that_fails(others, result_count=max(comparable) - min(comparable))

        degraded_homes = {call.home for call in chain(*others)}
        weight_at_degraded = sum(weights[home] for home in degraded_homes)
        weight_at_healthy = weights.total() - weight_at_degraded
        chance = error_rate**weight_at_degraded * STRAY_CHANCE**weight_at_healthy
        if not weight_at_healthy:
            chance *= len(silences.with_misses)  # Each streak of the run could have grown that long.
        if chance >= MIN_CHANCE:
            return True
    return False


def are_too_many_for_chance(failure_count: int, count: int, usual_share: float) -> bool:
    """Return whether chance hardly explains so many failures of `count`. Their ratio must exceed the usual one.

    This is the Chernoff bound on the tail of the binomial distribution.
    """
    success_count = count - failure_count

    def log_likelihood(share: float) -> float:
        return failure_count * log(share) + success_count * log(1 - share)

    return log_likelihood(usual_share) - log_likelihood(failure_count / count) < log(MIN_CHANCE)


def is_as_bad_as(call: Call, wait_ns: int) -> bool:
    """Return whether an operation failed, or took more than half as long as a wait."""
    return not call.has_result or 2 * call.elapsed_ns > wait_ns


def _comparable_silences(
    by_number: dict[int, Silence], example: Call, outage: OutageEstimate, demand: Demand
) -> dict[int, Silence]:
    """Return the silences that missed an operation like `example`, which was missed in this outage.

    An operation is alike if it followed the same fault, and either failed or waited for over half of the outage.
    """
    wait_ns = outage.end_ns - outage.start_ns

    def faults_before(call: Call) -> int:
        return bisect_right(demand.fault_starts_ns, demand.attributed_time_ns(call))

    fault_count = faults_before(example)

    def is_alike(call: Call) -> bool:
        return is_as_bad_as(call, wait_ns) and faults_before(call) == fault_count

    return {number: silence for number, silence in by_number.items() if any(map(is_alike, silence.missed))}


def _share_that_fails(streaks: Sequence[Sequence[Call]], result_count: int) -> float:
    """Estimate the probability that an operation is missed, from streaks and the number of successes between them."""
    missed_count = sum(map(len, streaks))
    # A few errors that lie close together do not show a system in which most operations fail.
    count = missed_count + max(result_count, min(NEARBY_SILENCES))
    # There are two estimates: the ratio of missed operations, and the ratio of successes that a streak follows. They
    # agree if failures are independent. The second estimate is lower if the streaks are real outages.
    error_rate = min(missed_count / count, len(streaks) / result_count)
    return (error_rate * count + MIN_MISSED) / (count + MIN_MISSED)  # Add failures, as small samples are noisy.
