"""A comparison begins with its largest differences, and claims none that chance explains."""

import re
from random import Random

import pytest

from chaosctl.reports.html.compare_page import compare_page
from chaosctl.reports.searches.compare_answer import sentences
from chaosctl.reports.searches.compare_text import render, render_markdown
from chaosctl.reports.wording.symbols import ASCII
from chaosctl.search.compare.document import as_document
from tests.search.compare.comparisons import comparison_of, label, make_result

ANSWER = "With hotspot=1, tcc completed 487 operations per second, and xa only 125"


def column_of(seeds=10, **arguments):
    return [make_result(seed, **arguments) for seed in range(seeds)]


def contention(seeds=10, named=()):
    rates = {("xa", "1"): 125, ("xa", "8"): 900, ("tcc", "1"): 487, ("tcc", "8"): 450}
    columns = [
        column_of(seeds, throughput__all=rate, leader_changes__all=10 if name == "xa" else 11, availability__all=1)
        for (name, _), rate in rates.items()
    ]
    comparison = comparison_of(*columns)
    for column, (name, hot) in zip(comparison.columns, rates, strict=True):
        column.label = label(name) + label(hot, key="hotspot")
    return as_document(comparison, named)


def test_every_format_begins_with_the_largest_difference():
    document = contention()
    assert render(document, ASCII, 120).startswith(ANSWER)
    assert render_markdown(document).replace("\\", "").startswith(ANSWER)
    assert ANSWER in compare_page(document, {}).partition("<table")[0]


def test_a_setting_with_another_winner_is_named():
    assert sentences(contention())[1:] == ["With hotspot=8, tcc completed 450 operations per second, and xa 900."]


def test_named_metrics_come_first_whatever_they_show():
    document = contention(named=["leader-changes", "availability", "lost-writes"])
    assert sentences(document) == [
        "With hotspot=1, tcc had 11 successful elections, and xa 10 (medians of 10 seeds).",
        "The medians of availability do not clearly differ. Any difference is negligible, or may be noise.",
        "lost-writes was not compared: fewer than two variants measured it.",
    ]
    rows = re.findall(r'<th scope="row">([\w-]+)', compare_page(document, {}))
    assert {"leader-changes", "availability", "throughput"} <= set(rows)


def test_too_few_seeds_are_named_with_a_number_that_suffices():
    (sentence,) = sentences(contention(seeds=3))
    assert sentence.startswith("3 seeds are too few")
    assert sentences(contention(seeds=int(re.search(r"--seeds (\d+)", sentence)[1])))[0].startswith(ANSWER)


@pytest.mark.thorough
def test_equal_systems_show_no_difference():
    """Ten variants make 45 tests. If each had a level of 5 %, about half of the comparisons would claim something."""
    random = Random(1)
    comparison = comparison_of(*[[]] * 10)
    claims = 0
    for _ in range(20):
        for column in comparison.columns:
            column.results = {seed: make_result(seed, throughput__all=random.random()) for seed in range(12)}
        claims += bool(as_document(comparison)["differences"])
    assert claims <= 1


def test_a_tiny_shift_in_every_seed_is_no_difference():
    document = as_document(comparison_of(column_of(throughput__all=30), column_of(throughput__all=30.01)))
    assert "no median clearly differs" in sentences(document)[0]


def test_a_lower_bound_is_never_the_lower_value():
    unended = column_of(recovery_after_fault__all=1)
    for result in unended:
        result.lower_bounds = ("recovery-after-fault/all",)
    assert not as_document(comparison_of(unended, column_of(recovery_after_fault__all=2)))["differences"]
    assert (
        "in at least 1 s" in sentences(as_document(comparison_of(unended, column_of(recovery_after_fault__all=0.5))))[0]
    )


def test_a_busy_machine_makes_no_difference():
    disturbed = column_of(throughput__all=1)
    for result in disturbed:
        result.is_disturbed = True
    (sentence,) = sentences(as_document(comparison_of(disturbed, column_of(throughput__all=2))))
    assert sentence.startswith("Only 0 of 10 runs")


def test_a_fast_variant_that_failed_is_marked():
    document = as_document(comparison_of(column_of(throughput__all=1), column_of(verdict="fail", throughput__all=2)))
    assert sentences(document)[0].startswith("column-1, which failed, completed 2 operations")
    assert '<b>column-1</b> <span class="pill fail">' in compare_page(document, {})


def test_a_trade_off_takes_two_sentences():
    safe = column_of(lost_writes__all=0, availability__faults__minority=0, latency_p95__faults=500)
    fast = column_of(lost_writes__all=46, availability__faults__minority=1, latency_p95__faults=2)
    assert sentences(as_document(comparison_of(safe, fast))) == [
        "column-1 lost 46 acknowledged writes, and column-0 none (medians of 10 seeds).",
        "In return, column-1 served 100 % of the operations on the minority side during faults, and column-0 none.",
    ]


def test_a_rare_loss_is_not_called_none():
    rare = [*column_of(9, lost_writes__all=0), make_result(9, "fail", lost_writes__all=1)]
    (sentence,) = sentences(as_document(comparison_of(rare, column_of(lost_writes__all=46))))
    assert "column-0, which failed in 1 of 10 seeds, lost 0 " in sentence


def test_a_failure_is_named_although_other_variants_differ_more():
    columns = [column_of(throughput__all=rate, verdict="fail" if rate == 2 else "pass") for rate in (1, 2, 3)]
    assert sentences(as_document(comparison_of(*columns)))[-1] == "column-1 failed."


def test_a_variant_named_none_gets_its_own_verb():
    comparison = comparison_of(column_of(availability__all=0), column_of(availability__all=1))
    comparison.columns[0].label = label("none")
    assert 'and the variant "none" served 0 % of the operations' in sentences(as_document(comparison))[0]


def test_the_downtime_comes_before_its_failover_and_a_latency_that_is_only_a_timeout():
    hot = column_of(downtime__all=0.31, failover_time__all=0.27, latency_p50__faults=6)
    cold = column_of(downtime__all=1.78, failover_time__all=1.77, latency_p50__faults=902)
    for result in cold:
        result.lower_bounds = ("latency-p50/faults",)
    document = as_document(comparison_of(hot, cold))
    document["highlight"] = ["failover-time"]
    assert sentences(document)[0].startswith("column-1 was down for 1.78 s, and column-0 for only 0.31 s")


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("seeds", [4, 20])
@pytest.mark.parametrize("is_worse_first", [False, True])
def test_page_and_terminal_call_only_a_difference_beyond_the_tolerance_worse(seeds, is_worse_first):
    good = column_of(seeds, latency_p50__faults=180, downtime__all=0.13)
    bad = column_of(seeds, latency_p50__faults=182, downtime__all=5.04)
    document = as_document(comparison_of(bad, good) if is_worse_first else comparison_of(good, bad))
    ratings = {metric["metric"]: metric["values"][1]["rating"] for metric in document["metrics"]}
    assert ratings == {"latency-p50": "", "downtime": "better" if is_worse_first else "worse"}
    assert compare_page(document, {}).count("<em>worse</em>") == 1


@pytest.mark.parametrize(
    ("rates", "is_logarithmic"), [((10, 20, 30), False), ((0, 50, 100), False), ((1, 10, 100), True)]
)
def test_a_chart_has_a_log_scale_only_for_values_that_span_a_factor_of_ten(rates, is_logarithmic):
    comparison = comparison_of(*(column_of(throughput__all=rate) for rate in rates))
    for column, rate in zip(comparison.columns, rates, strict=True):
        column.label = label(str(rate), key="rate")
    page = compare_page(as_document(comparison), {})
    left, middle, right = map(float, re.findall(r'<circle cx="([\d.]+)"', page))
    assert middle == pytest.approx((left + right) / 2)
    assert ("rate (log scale)" in page) == is_logarithmic
