"""Percentiles of latency, which failed operations must not flatter. The timeout is 1 s, and times are in ms."""

from math import inf

import pytest

from chaosctl.analysis.metrics.clients import latency_percentile_ms
from chaosctl.analysis.metrics.demand import Slice
from tests.analysis.metrics.run_builder import RunBuilder
from tests.analysis.metrics.values import AtLeast, claim, claim_of

TIMEOUT = (1000, "info:net-timeout")
UNSENT = (0, "fail:not-sent")
OVER_THE_TIMEOUT = AtLeast(1000.000001)


def with_latencies(successes_ms, failures=()):
    """Return a run with these successes, and later these failures, each as (time taken, outcome)."""
    run = RunBuilder()
    for took_ms in successes_ms:
        run.call(0, took_ms)
    for took_ms, outcome in failures:
        run.call(2000, took_ms, outcome)
    return run


def test_percentiles_are_by_nearest_rank():
    run = with_latencies(range(200, 0, -1))
    assert [claim(run, f"latency-{name}") for name in ("p50", "p95", "p99", "max")] == [100, 190, 198, 200]
    percentiles = [latency_percentile_ms(run.recording, Slice("all"), percent) for percent in (0, 0.5, 0.6, 100, 101)]
    assert percentiles == [0, 1, 2, 200, inf]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("failure", "expected", "counted_as", "samples"),
    [
        pytest.param((20, "fail:abort"), 20, "left_out", 2, id="no slower than a success"),
        pytest.param((900, "fail:abort"), 900, "slow_errors", 3, id="an error came back"),
        pytest.param((25, "info:timeout"), AtLeast(25), "slow_errors", 3, id="the node timed out"),
        pytest.param(TIMEOUT, OVER_THE_TIMEOUT, "timed_out", 3, id="the client timed out"),
        pytest.param((1500, "info:net-timeout"), AtLeast(1500), "timed_out", 3, id="the client waited longer"),
    ],
)
def test_a_failure_counts_if_its_client_had_to_wait(failure, expected, counted_as, samples):
    slowest = with_latencies([10, 20], [failure]).metric("latency-max")
    assert (claim_of(slowest), slowest.samples) == (expected, samples)
    assert slowest.extra.pop("is_timeout", False) == slowest.extra.pop("at_least", False)
    assert slowest.extra == {counted_as: 1}


def test_a_response_that_came_later_than_a_timeout_is_a_lower_bound_and_no_timeout():
    slowest = with_latencies([10, 20], [TIMEOUT, (1800, "ok")]).metric("latency-max")
    assert (claim_of(slowest), slowest.is_timeout) == (AtLeast(1800), False)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("successes_ms", "failures", "expected"),
    [
        pytest.param([10], [TIMEOUT], 10, id="half time out"),
        pytest.param([500], [TIMEOUT] * 2, OVER_THE_TIMEOUT, id="most time out"),
        pytest.param([], [TIMEOUT], OVER_THE_TIMEOUT, id="all time out"),
        pytest.param([], [(5, "fail:abort")], None, id="all fail at once"),
        pytest.param([10], [(100, "info:timeout"), TIMEOUT], AtLeast(100), id="the quicker of two that gave up"),
        pytest.param([10], [(5, "fail:abort")] * 2, 10, id="most fail at once"),
        pytest.param([10], [UNSENT], 10, id="half are not sent"),
        pytest.param([10] * 50, [UNSENT] * 51, AtLeast(10), id="most are not sent"),
        pytest.param([10], [UNSENT, TIMEOUT], AtLeast(10), id="most are not sent or time out"),
    ],
)
def test_the_median_is_a_lower_bound_if_failures_could_decide_it(successes_ms, failures, expected):
    assert claim(with_latencies(successes_ms, failures), "latency-p50") == expected


@pytest.mark.thorough
@pytest.mark.parametrize(("is_repaired", "expected"), [(False, 500), (True, AtLeast(500))])
def test_a_response_that_waited_for_the_repair_gives_a_lower_bound(is_repaired, expected):
    run = with_latencies([10] * 3).fault(6000, 8000, "pause", targets=["n1"], is_cut_short=is_repaired)
    run.call(7210, 800).call(7510, 500).call(7510, 500)
    assert claim(run, "latency-p50") == 10
    assert claim(run, "latency-p50", phase="faults") == AtLeast(500)  # Nothing succeeded during the pause.
    run.call(6100, *TIMEOUT)  # It is longer, but does not show that such waits end by themselves.
    assert claim(run, "latency-p50") == expected


def test_a_response_of_the_usual_speed_has_not_waited_for_the_repair():
    run = with_latencies([10] * 3).fault(6000, 8000, "loss", is_cut_short=True).call(7995, 10)
    assert claim(run, "latency-max") == 10
