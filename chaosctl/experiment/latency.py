"""Draws delays from the latency distributions of experiment files, and computes their means.

The network draws a delay for each message. The means tell how slow a network is, and so how much the default timeouts
must grow (timeouts.py).

Samplers keep no state, so equal generators give equal samples. That is why they use `normalvariate` and not `gauss`,
which caches every second value.
"""

from bisect import bisect_right
from collections.abc import Callable
from functools import partial
from itertools import accumulate
from math import ceil, erf, exp, fsum, inf, pi, sqrt
from random import Random
from statistics import fmean

import msgspec

from chaosctl.experiment.model import (
    Constant,
    Experiment,
    Exponential,
    Latency,
    Lognormal,
    Mixture,
    Normal,
    Pareto,
    Uniform,
)
from chaosctl.support.units import NS_PER_S

MIN_LATENCY_S = 0.001
"""Timers of real processes cannot tell a shorter latency from none."""

MAX_LOCAL_ROUND_TRIP_S = 0.02
"""The default timeouts of patterns and clients suit round trips up to this length."""


ESTIMATE_SAMPLES = 1000
"""How many delays are drawn to estimate a typical one, if the mean is infinite."""

Sampler = Callable[[Random], float]
"""Draws a delay in seconds, never below zero."""


class ConstantSampler(msgspec.Struct, frozen=True):
    """The sampler of a constant latency. It is a class, so that the network can recognize it and skip the call."""

    seconds: float

    def __call__(self, _random: Random) -> float:
        return self.seconds


def sampler(latency: Latency) -> Sampler:
    """Return a picklable sampler for a distribution."""
    match latency:
        case Constant(mean=mean):
            return ConstantSampler(mean)
        case Uniform(min=low, max=high):
            return partial(_uniform, low, high)
        case Mixture():
            return _mixture_sampler(latency)
    return _tailed_sampler(latency)


def mean_ns(latency: Latency) -> float:
    """Return the distribution's mean in nanoseconds; infinite for a Pareto tail with alpha up to 1."""
    return _mean_s(latency) * NS_PER_S


def typical_s(latency: Latency) -> float:
    """Return the mean, at least MIN_LATENCY_S.

    A Pareto distribution with `alpha` up to 1 has an infinite mean, although most of its delays are short. Then we use
    the mean of a sample without its slowest tenth. The sample has a fixed seed, so every run gets the same result.
    """
    mean = mean_ns(latency) / NS_PER_S
    if mean == inf:
        draw = sampler(latency)
        random = Random(0)
        samples = sorted(draw(random) for _ in range(ESTIMATE_SAMPLES))
        slowest_tenth = ESTIMATE_SAMPLES // 10
        mean = fmean(samples[:-slowest_tenth])
    return max(mean, MIN_LATENCY_S)


def round_trip_s(experiment: Experiment) -> float:
    """Return how long an answer from another node takes: there and back, with a disk sync in between."""
    return 2 * typical_s(experiment.network.latency) + experiment.disk.sync


def timeout_factor(experiment: Experiment) -> int:
    """Return by which factor default timeouts grow on the experiment's network; 1 on a local one."""
    ratio = round_trip_s(experiment) / MAX_LOCAL_ROUND_TRIP_S
    return ceil(round(ratio, 6))  # Floating-point error must not lift a whole ratio to the next number.


def _tailed_sampler(latency: Latency) -> Sampler:
    """Return the sampler of a distribution that has no upper bound."""
    match latency:
        case Normal(mean=mean, deviation=deviation):
            return partial(_normal, mean, deviation)
        case Lognormal(median=median, sigma=sigma):
            return partial(_lognormal, median, sigma)
        case Exponential(mean=mean):
            return partial(_exponential, mean)
        case Pareto(min=low, alpha=alpha):
            return partial(_pareto, low, alpha)
    raise ValueError(f"unknown distribution {latency.distribution!r}")


def _mixture_sampler(mixture: Mixture) -> Sampler:
    samplers = [sampler(share.latency) for share in mixture.of]
    cumulative_weights = list(accumulate(share.weight for share in mixture.of))
    return partial(_mixture, samplers, cumulative_weights)


# These are module-level functions and not closures, so that samplers can be pickled.


def _uniform(low: float, high: float, random: Random) -> float:
    return random.uniform(low, high)


def _normal(mean: float, deviation: float, random: Random) -> float:
    return max(0.0, random.normalvariate(mean, deviation))


def _lognormal(median: float, sigma: float, random: Random) -> float:
    return median * random.lognormvariate(0.0, sigma)


def _exponential(mean: float, random: Random) -> float:
    return mean * random.expovariate(1.0)


def _pareto(low: float, alpha: float, random: Random) -> float:
    return low * random.paretovariate(alpha)


def _mixture(samplers: list[Sampler], cumulative_weights: list[float], random: Random) -> float:
    """Pick one sampler by weight, and draw from it. The weights 9 and 1 are given as [9, 10]."""
    position = random.random() * cumulative_weights[-1]
    index = bisect_right(cumulative_weights, position, hi=len(samplers) - 1)  # Rounding may reach the total weight.
    return samplers[index](random)


def _mean_s(latency: Latency) -> float:
    match latency:
        case Constant(mean=mean) | Exponential(mean=mean):
            return mean
        case Uniform(min=low, max=high):
            return (low + high) / 2
        case Normal(mean=mean, deviation=deviation):
            return _rectified_normal_mean(mean, deviation)
        case Lognormal(median=median, sigma=sigma):
            return median * exp(sigma**2 / 2)
        case Pareto(min=low, alpha=alpha):
            return low * alpha / (alpha - 1) if alpha > 1 else inf
        case Mixture(of=shares):
            total_weight = fsum(share.weight for share in shares)
            return fsum(share.weight * _mean_s(share.latency) for share in shares) / total_weight
    raise ValueError(f"unknown distribution {latency.distribution!r}")


def _rectified_normal_mean(mean: float, deviation: float) -> float:
    """Return the mean of a normal distribution whose negative draws count as zero (a "rectified Gaussian").

    It is `mean * cdf(z) + deviation * pdf(z)`, with the cdf and pdf of the standard normal distribution.
    """
    if not deviation:
        return mean
    z = mean / deviation
    share_above_zero = (1 + erf(z / sqrt(2))) / 2
    return mean * share_above_zero + deviation * exp(-(z**2) / 2) / sqrt(2 * pi)
