"""Latency distributions: their means, and the samples drawn from them."""

from random import Random

import pytest

from chaosctl.experiment.latency import sampler, typical_s
from chaosctl.experiment.model import (
    Constant,
    Exponential,
    Latency,
    Lognormal,
    Uniform,
)
from chaosctl.support.units import NS_PER_S

EXPONENTIAL = Exponential.model_validate({"mean": "4ms"})
SLOW = Constant.model_validate({"mean": "100ms"})

LATENCIES = {
    "constant": (SLOW, 100e6),
    "uniform": (Uniform.model_validate({"min": "2ms", "max": "3ms"}), 2.5e6),
    "lognormal": (Lognormal.model_validate({"median": "2ms", "sigma": 0.5}), 2.2663e6),
    "exponential": (EXPONENTIAL, 4e6),
}
"""By name, a distribution and its mean in ns. Samples are in seconds."""

every_latency = pytest.mark.parametrize("latency", [latency for latency, _mean in LATENCIES.values()], ids=LATENCIES)


@pytest.mark.parametrize(("latency", "expected_ns"), LATENCIES.values(), ids=LATENCIES.keys())
def test_mean_matches_the_formula(latency: Latency, expected_ns: float) -> None:
    assert typical_s(latency) * NS_PER_S == pytest.approx(expected_ns, rel=1e-3)


@pytest.mark.thorough
@every_latency
def test_samples_match_the_mean_and_are_not_negative(latency: Latency) -> None:
    draw = sampler(latency)
    random = Random(7)
    draws = [draw(random) for _ in range(20_000)]
    assert min(draws) >= 0
    assert sum(draws) / len(draws) == pytest.approx(typical_s(latency), rel=0.04)


@every_latency
def test_sampler_keeps_no_state(latency: Latency) -> None:
    draw = sampler(latency)
    draw(Random(1))  # A cached second value, as in random.gauss, would show below.
    one, other = Random(3), Random(3)
    assert [draw(one) for _ in range(20)] == [draw(other) for _ in range(20)]
