"""A comparison begins with the largest difference that a client can feel, and claims none that chance explains."""

import re
from random import Random

import pytest

from chaosctl.experiment.load import load
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.ci.markdown import compare_markdown
from chaosctl.reports.html.compare_page import compare_page
from chaosctl.reports.screen.layout import COLUMNS, ROWS, screen_text
from chaosctl.reports.searches.compare_answer import answer_of
from chaosctl.reports.searches.compare_screen import compare_screen, names_of
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.compare.document import as_document
from tests.conftest import SHORT_PAXOS
from tests.search.compare.comparisons import comparison_of, label, make_result

GOOD_AND_BAD = {
    "lost-writes": (0, 1),
    "downtime": (0.3, 0.4),
    "availability": (0.9, 0.7),
    "latency-p50": (2, 20),
    "throughput": (900, 3),
    "messages-per-operation": (1, 1000),
}
"""In the order of their importance, although each differs more than the one before it."""


def column_of(seeds=10, **arguments):
    return [make_result(seed, **arguments) for seed in range(seeds)]


def told(*columns, named=()):
    """Return the metric, the worse and the better column of each difference in the answer."""
    document = as_document(comparison_of(*columns), named)
    answer = answer_of(document, names_of(document))
    return [(each.metric, each.worse, each.better) for each in answer.contrasts]


def screen_of(*columns, named=()):
    return compare_screen(as_document(comparison_of(*columns), named))


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("first", range(len(GOOD_AND_BAD)))
def test_the_answer_is_the_most_important_difference_even_with_one_seed(first):
    names = list(GOOD_AND_BAD)[first:]
    good, bad = ({f"{name}/all": GOOD_AND_BAD[name][side] for name in names} for side in (0, 1))
    assert told(column_of(1, **good), column_of(1, **bad))[0] == (names[0], 1, 0)


def test_a_loss_in_one_seed_comes_before_a_latency_in_all():
    fast = [make_result(seed, lost_writes__all=lost, latency_p50__all=2) for seed, lost in enumerate([0, 46, 0])]
    slow = column_of(3, lost_writes__all=0, latency_p50__all=20)
    answer = screen_of(fast, slow).answer
    assert answer.index("46") < answer.index("latency")


def test_the_page_has_the_answer_of_the_screen(tmp_path):
    document = as_document(comparison_of(column_of(1, lost_writes__all=0), column_of(1, lost_writes__all=46)))
    assert compare_screen(document).answer in compare_page(document, tmp_path).partition("<table")[0]


def test_too_few_seeds_are_a_note_with_a_number_that_suffices():
    def notes_with(seeds):
        return screen_of(column_of(seeds, throughput__all=1), column_of(seeds, throughput__all=2)).notes

    (note,) = notes_with(3)
    assert not notes_with(int(re.search(r"--seeds (\d+)", note.text)[1]))


def test_medians_of_seeds_that_overlap_are_no_answer():
    one, other = (
        [make_result(seed, downtime__all=s) for seed, s in enumerate(each)] for each in ([1, 2, 9], [3, 4, 5])
    )
    assert not told(one, other)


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
    assert not told(column_of(throughput__all=30), column_of(throughput__all=30.01))


def test_a_lower_bound_is_never_the_lower_value():
    unended = column_of(downtime__all=1)
    for result in unended:
        result.lower_bounds = ("downtime/all",)
    assert not told(unended, column_of(downtime__all=2))
    assert "≥ 1.00 s" in screen_of(unended, column_of(downtime__all=0.5)).answer


def test_the_length_of_a_timeout_is_not_given_as_a_latency():
    hung = column_of(latency_p95__all=902)
    for result in hung:
        result.lower_bounds = result.timeouts = ("latency-p95/all",)
    screen = screen_of(hung, column_of(latency_p95__all=6))
    assert screen.table.rows == [["latency-p95", "timed out", "6 ms"]]
    assert "timed out" in screen.answer
    assert "902" not in screen.answer


def test_a_busy_machine_makes_no_difference():
    disturbed = column_of(throughput__all=1)
    for result in disturbed:
        result.is_disturbed = True
    assert not told(disturbed, column_of(throughput__all=2))
    (note,) = screen_of(disturbed, column_of(throughput__all=2)).notes
    assert re.findall(r"column-\d", note.text) == ["column-0"]


def test_a_trade_off_takes_two_sentences():
    safe = column_of(lost_writes__all=0, downtime__all=0.1, availability__all=0.6)
    fast = column_of(lost_writes__all=46, downtime__all=0.2, availability__all=1)
    assert told(safe, fast) == [("lost-writes", 1, 0), ("availability", 0, 1)]


def test_an_outage_on_one_side_is_not_told_without_the_opposite_one():
    left = column_of(downtime__all__minority=2, downtime__all__majority=0, latency_p50__all=9)
    right = column_of(downtime__all__minority=0, downtime__all__majority=1, latency_p50__all=1)
    assert told(left, right, named=["latency-p50"]) == [("downtime", 0, 1), ("downtime", 1, 0)]


def test_a_named_metric_has_a_row_even_if_it_is_equal_and_other_equal_ones_have_none():
    column = column_of(1, availability__all=1, leader_changes__all=3)
    assert [row[0] for row in screen_of(column, column).table.rows] == ["availability"], "it is always there"
    assert screen_of(column, column, named=["leader-changes"]).table.rows[1:] == [["leader-changes", "3", "3"]]


def test_a_named_metric_shows_an_outage_that_all_variants_share():
    column = column_of(availability__all=0.7, availability__faults=0.08)
    table = screen_of(column, column, named=["availability"]).table
    assert [row[1:] for row in table.rows] == [["70 %", "70 %"], ["8 %", "8 %"]]


def test_a_rare_loss_is_not_hidden_by_the_median():
    rare = [*column_of(9, lost_writes__all=0), make_result(9, "fail", lost_writes__all=5)]
    screen = screen_of(column_of(lost_writes__all=0), rare)
    assert screen.answer.startswith("column-1")
    [(name, *cells)] = screen.table.rows
    assert (name, [re.findall(r"\d+", cell) for cell in cells]) == ("lost-writes", [["0"], ["0", "5"]])


def test_a_failure_is_named_although_other_variants_differ_more():
    screen = screen_of(
        *(column_of(throughput__all=rate, verdict="fail" if rate == 2 else "pass") for rate in (1, 2, 3))
    )
    assert screen.answer.startswith("column-1")
    assert screen.gate[0][:2] == (Verdict.FAIL, "column-1")


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(("count", "length"), [(7, 8), (2, 70), (3, 30), (10, 20)])
def test_many_or_long_variants_fit_a_terminal_in_one_table(count, length):
    columns = [column_of(1, downtime__all=number + 1, throughput__all=number) for number in range(count)]
    comparison = comparison_of(*columns)
    for number, column in enumerate(comparison.columns):
        column.label = label(str(number).rjust(length, "x"))
    lines = screen_text(compare_screen(as_document(comparison))).splitlines()
    assert len(lines) <= ROWS
    assert max(map(len, lines)) <= COLUMNS
    assert all(any(f" {number + 1}.00 s" in line for line in lines[3:]) for number in range(count))


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("seeds", [4, 20])
@pytest.mark.parametrize("is_worse_first", [False, True])
def test_only_a_difference_beyond_the_tolerance_is_rated(seeds, is_worse_first, tmp_path):
    good = column_of(seeds, latency_p50__faults=180, downtime__all=0.13)
    bad = column_of(seeds, latency_p50__faults=182, downtime__all=5.04)
    document = as_document(comparison_of(bad, good) if is_worse_first else comparison_of(good, bad))
    ratings = {metric["metric"]: metric["values"][1]["rating"] for metric in document["metrics"]}
    assert ratings == {"latency-p50": "", "downtime": "better" if is_worse_first else "worse"}
    assert re.findall(">(better|worse)</strong>", compare_page(document, tmp_path)) == [ratings["downtime"]]


@pytest.mark.parametrize(
    ("rates", "is_logarithmic"), [((10, 20, 30), False), ((0, 50, 100), False), ((1, 10, 100), True)]
)
def test_a_chart_has_a_log_scale_only_for_values_that_span_a_factor_of_ten(rates, is_logarithmic, tmp_path):
    comparison = comparison_of(*(column_of(throughput__all=rate) for rate in rates))
    for column, rate in zip(comparison.columns, rates, strict=True):
        column.label = label(str(rate), key="rate")
    page = compare_page(as_document(comparison), tmp_path)
    left, middle, right = map(float, re.findall(r'<svg x="([\d.]+)%"', page))
    assert middle == pytest.approx((left + right) / 2)
    assert ("rate (log scale)" in page) == is_logarithmic


def test_each_value_with_a_threshold_is_shown_even_if_it_is_equal():
    thresholds = '["latency-p99 < 400ms", "throughput > 1/s for propose", "messages-per-operation < 50"]'
    same = {"latency_p99__all": 123, "throughput__all__propose": 77, "messages_per_operation__all": 31}
    comparison = comparison_of(column_of(1, downtime__all=1, **same), column_of(1, downtime__all=2, **same))
    for column in comparison.columns:
        column.experiment = load(SHORT_PAXOS, catalogue(), overrides=[f"expect.thresholds={thresholds}"])
    document = as_document(comparison)
    for text in (screen_text(compare_screen(document)), compare_markdown(document)):
        assert all(text.count(value) == 2 for value in ("123 ms", "77/s", " 31")), text


def test_markdown_has_a_row_for_each_variant_in_which_a_name_stays_text():
    comparison = comparison_of(column_of(1, downtime__all=1), column_of(1, downtime__all=2))
    comparison.columns[1].label = label("a|b\n<i>*c*")
    rows = [line for line in compare_markdown(as_document(comparison)).splitlines() if line.startswith("|")]
    assert [len(re.findall(r"(?<!\\)\|", row)) for row in rows] == [4] * 4
    assert not re.search(r"(?<!\\)[<*]", rows[-1])
