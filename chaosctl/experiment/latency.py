"""Draws delays from the latency distributions of experiment files, and computes their means.

The network draws a delay for each message. The means tell how slow a network is, and so how much the default timeouts
must grow (timeouts.py).

Samplers keep no state, so equal generators give equal samples.
"""

from collections.abc import Callable
from functools import partial
from math import exp
from random import Random

import msgspec

from chaosctl.experiment.model import Constant, Exponential, Latency, Lognormal, Uniform

MIN_LATENCY_S = 0.001
"""Timers of real processes cannot tell a shorter latency from none."""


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
        case Lognormal(median=median, sigma=sigma):
            return partial(_lognormal, median, sigma)
        case Exponential(mean=mean):
            return partial(_exponential, mean)
    raise ValueError(f"unknown distribution {latency.distribution!r}")


def typical_s(latency: Latency) -> float:
    """Return the distribution's mean, but at least MIN_LATENCY_S."""
    return max(mean_s(latency), MIN_LATENCY_S)


def mean_s(latency: Latency) -> float:
    match latency:
        case Constant(mean=mean) | Exponential(mean=mean):
            pass
        case Uniform(min=low, max=high):
            mean = (low + high) / 2
        case Lognormal(median=median, sigma=sigma):
            mean = median * exp(sigma**2 / 2)
        case _:
            raise ValueError(f"unknown distribution {latency.distribution!r}")
    return mean


# These are module-level functions and not closures, so that samplers can be pickled.


def _uniform(low: float, high: float, random: Random) -> float:
    return random.uniform(low, high)


def _lognormal(median: float, sigma: float, random: Random) -> float:
    return median * random.lognormvariate(0.0, sigma)


def _exponential(mean: float, random: Random) -> float:
    return mean * random.expovariate(1.0)
