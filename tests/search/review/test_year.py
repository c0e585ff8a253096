"""The year of a design, from cells whose figures the test draws."""

import random

import pytest

from chaosctl.experiment.model import Threshold
from chaosctl.experiment.review import YearlyFault, two_faults_s
from chaosctl.search.review.year import year_of
from tests.reports.searches.review_cells import at_least, cell_of, exactly, harm

YEAR_MINUTES = 525_960
FOUR_NINES = Threshold(metric="availability", min=0.9999)
"""It allows 52.596 bad minutes."""


def fault(per_year, duration_s=600):
    return YearlyFault("fault", per_year, duration_s, {})


def cell(verdict="pass", **keys):
    return cell_of("design", "fault", verdict, keys)


def result_of(faults, seeds_by_fault):
    [judged] = year_of(faults, seeds_by_fault, [FOUR_NINES])["thresholds"]
    assert bool(judged["why"]) == (judged["result"] != "pass")
    return judged["result"]


def test_the_verdict_of_a_year_holds_whichever_seeds_come_true():
    draw = random.Random(0)
    results = set()
    for _ in range(300):
        faults = [fault(draw.choice([0.2, 1, 4])) for _ in range(draw.randint(1, 4))]
        truths = [[draw.uniform(0, 20) for _ in range(draw.choice([1, 1, 5]))] for _ in faults]
        cells = [[cell(bad_minutes={"low": 0.9 * each, "high": 1.1 * each}) for each in seeds] for seeds in truths]
        bad_minutes = sum(each.per_year * draw.choice(seeds) for each, seeds in zip(faults, truths, strict=True))
        availability = 1 - bad_minutes / YEAR_MINUTES

        bounds = year_of(faults, cells, [])["availability"]
        assert bounds["low"] <= availability <= bounds["high"]
        assert result_of(faults, cells) in ("unknown", "pass" if availability >= 0.9999 else "fail")
        results.add(result_of(faults, cells))
    assert results == {"pass", "unknown", "fail"}


@pytest.mark.parametrize(
    ("first", "second", "result"),
    [
        (exactly(13), cell(), "pass"),
        (exactly(13.2), cell(), "fail"),
        ({"low": 13, "high": 13.2}, cell(), "unknown"),
        (exactly(1), cell("unknown"), "unknown"),
        (exactly(1), cell("fail", bad_minutes=at_least(1)), "unknown"),
        (exactly(1), cell("unknown", bad_minutes=None), "unknown"),
        (exactly(14), cell("unknown", bad_minutes=None), "fail"),
    ],
)
def test_four_nines_allow_52_bad_minutes(first, second, result):
    assert result_of([fault(4), fault(1)], [[cell(bad_minutes=first)], [second]]) == result


def test_a_year_sums_the_rpo_unless_a_loss_has_none():
    lossy, lossless = cell(lost_writes=exactly(9), rpo_s=exactly(300)), cell(rpo_s=None)
    assert year_of([fault(4), fault(2)], [[lossy], [lossless]], [])["rpo_s"] == exactly(1200)
    assert year_of([fault(4)], [[lossy | {"rpo_s": None}]], [])["rpo_s"] is None


def test_permanent_damage_leaves_the_convergence_of_a_year_without_an_upper_bound():
    harms = [harm("convergence-time", exactly(7))]
    cells = [[cell(harms=harms)], [cell("fail", harms=harms, permanent_damage="money lost")]]
    assert year_of([fault(4), fault(1)], cells, [])["harms_s"]["convergence-time"] == at_least(28)


def test_only_different_faults_overlap():
    month_s = YEAR_MINUTES * 60 / 12
    assert two_faults_s([fault(3, month_s)]) == 0
    assert two_faults_s([fault(3, month_s), fault(4, month_s)]) == pytest.approx(month_s)
