"""Latency distributions: their means, and the samples drawn from them."""

from math import inf
from random import Random

import pytest

from chaosctl.experiment.latency import mean_ns, sampler
from chaosctl.experiment.model import (
    Constant,
    Exponential,
    Latency,
    Lognormal,
    Mixture,
    Normal,
    Pareto,
    Uniform,
)
from chaosctl.support.units import NS_PER_S

EXPONENTIAL = Exponential.model_validate({"mean": "4ms"})
SLOW = Constant.model_validate({"mean": "100ms"})

LATENCIES = {
    "constant": (SLOW, 100e6),
    "uniform": (Uniform.model_validate({"min": "2ms", "max": "3ms"}), 2.5e6),
    "normal": (Normal.model_validate({"mean": "5ms", "deviation": "1ms"}), 5e6),
    "normal-cut-in-half": (Normal.model_validate({"mean": "0ms", "deviation": "10ms"}), 3.9894e6),
    "lognormal": (Lognormal.model_validate({"median": "2ms", "sigma": 0.5}), 2.2663e6),
    "exponential": (EXPONENTIAL, 4e6),
    "pareto": (Pareto.model_validate({"min": "1ms", "alpha": 4.0}), 1.3333e6),
    "mixture": (
        Mixture.model_validate({"of": [{"weight": 3.0, "latency": EXPONENTIAL}, {"weight": 1.0, "latency": SLOW}]}),
        28e6,
    ),
}
"""By name, a distribution and its mean in ns. Samples are in seconds."""

every_latency = pytest.mark.parametrize("latency", [latency for latency, _mean in LATENCIES.values()], ids=LATENCIES)


@pytest.mark.parametrize(("latency", "expected_ns"), LATENCIES.values(), ids=LATENCIES.keys())
def test_mean_matches_the_formula(latency: Latency, expected_ns: float) -> None:
    assert mean_ns(latency) == pytest.approx(expected_ns, rel=1e-3)


@every_latency
def test_samples_match_the_mean_and_are_not_negative(latency: Latency) -> None:
    draw = sampler(latency)
    random = Random(7)
    draws = [draw(random) for _ in range(20_000)]
    assert min(draws) >= 0
    assert sum(draws) / len(draws) * NS_PER_S == pytest.approx(mean_ns(latency), rel=0.04)


@every_latency
def test_sampler_keeps_no_state(latency: Latency) -> None:
    draw = sampler(latency)
    draw(Random(1))  # A cached second value, as in random.gauss, would show below.
    one, other = Random(3), Random(3)
    assert [draw(one) for _ in range(20)] == [draw(other) for _ in range(20)]


def test_mixture_draws_each_part_by_its_weight() -> None:
    fast = Constant.model_validate({"mean": "1ms"})
    mixture = Mixture.model_validate({"of": [{"weight": 9.0, "latency": fast}, {"weight": 1.0, "latency": SLOW}]})
    draw = sampler(mixture)
    random = Random(1)
    draws = [draw(random) for _ in range(10_000)]
    share_of_slow = draws.count(max(draws)) / len(draws)
    assert max(draws) == 0.1
    assert share_of_slow == pytest.approx(1 / (9 + 1), rel=0.15)


def test_pareto_tail_without_a_mean_reports_infinity() -> None:
    assert mean_ns(Pareto.model_validate({"min": "1ms", "alpha": 1.0})) == inf
