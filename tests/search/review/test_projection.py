"""A projected time contains the true one, and a time that follows no whole multiple gives none."""

from random import Random

import pytest

from chaosctl.search.review.projection import ValueRange, gaps_to_simulate, project


def measured(true_s, real, random):
    runs = {}
    for gaps in gaps_to_simulate(real, 2, has_long_options=len(real) > 1):
        runs[gaps] = ValueRange(true_s(gaps) - random.uniform(0, 0.5), true_s(gaps) + random.uniform(0, 0.5))
    return runs


def test_projection_contains_the_true_time():
    for seed in range(200):
        random = Random(seed)
        real = tuple(random.choice([1, 5, 300, 14_400]) for _ in range(random.randint(1, 3)))
        multiples = [random.choice([0, 0, 1, 2]) for _ in real]

        def true_s(gaps, multiples=multiples):
            return 0.7 + sum(multiple * gap for multiple, gap in zip(multiples, gaps, strict=True))

        seconds = project(measured(true_s, real, random), real).seconds
        assert true_s(real) - 0.5 <= seconds.low <= true_s(real) <= seconds.high <= true_s(real) + 0.5, seed


@pytest.mark.parametrize(
    "true_s",
    [
        pytest.param(lambda gaps: 1 + sum(gaps) / 2, id="half-of-the-fault"),
        pytest.param(lambda gaps: 1 + max(0, sum(gaps) - 11), id="begins-late"),
        pytest.param(lambda gaps: min(3 * gaps[0], sum(gaps)), id="three-timeouts"),
    ],
)
def test_time_without_a_whole_multiple_is_unknown(true_s):
    real = (30, 1770)
    assert all(project(measured(true_s, real, Random(seed)), real) is None for seed in range(20))
