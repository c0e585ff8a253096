"""The building blocks of metrics. `duration` ends at 8 s, and the grace period at 10 s. Times are in ms."""

import pytest

from chaosctl.analysis.metrics.metric import Interval, Observed, counts_by_phase, longest_duration, longest_part_s
from tests.analysis.metrics.run_builder import END_MS, MS, RunBuilder
from tests.analysis.metrics.values import AtLeast, claim_of


def with_fault(from_ms=1000, to_ms=2000):
    return Observed(RunBuilder().fault(from_ms, to_ms).recording)


def wait(from_ms, to_ms=None):
    """Return a wait, which is still open at the end of the run if it has no `to_ms`."""
    return Interval(from_ms * MS, (to_ms or END_MS) * MS, is_open=to_ms is None)


@pytest.mark.parametrize(
    ("time_ns", "of_rates", "of_anomalies"),
    [
        (-1, (), ()),
        (0, ("all", "before"), ("all", "before")),
        (8000 * MS - 1, ("all", "after"), ("all", "after")),
        (8000 * MS, ("after",), ("all", "after")),
        (END_MS * MS, (), ("all", "after")),
    ],
)
def test_only_anomalies_count_for_the_whole_run_after_its_duration(time_ns, of_rates, of_anomalies):
    observed = with_fault()
    assert (observed.phases_at(time_ns), observed.phases_of_anomaly(time_ns)) == (of_rates, of_anomalies)


def test_an_interval_never_ends_before_it_starts():
    observed = with_fault()
    assert observed.interval(5, 3) == Interval(5, 5)
    assert observed.interval(11_000 * MS, None) == Interval(11_000 * MS, 11_000 * MS, is_open=True)


@pytest.mark.parametrize(
    ("waits", "expected"),
    [
        pytest.param([], 0, id="no wait"),
        pytest.param([wait(9900)], AtLeast(0.1), id="nothing to compare with"),
        pytest.param([wait(8001, 8102), wait(9000, 9001), wait(9900)], 0.101, id="a longer one ended"),
        pytest.param([wait(8001, 8101), wait(9900)], AtLeast(0.1), id="an equal one ended"),
        pytest.param([wait(8000, 9000), wait(9900)], AtLeast(1), id="the longer one began under the faults"),
        pytest.param([wait(8001, 11_001), wait(8000), wait(9900)], AtLeast(3), id="an open one began under the faults"),
    ],
)
def test_an_open_wait_gives_a_lower_bound_unless_it_is_ordinary_work(waits, expected):
    assert claim_of(longest_duration(with_fault(), waits)) == expected


@pytest.mark.parametrize(("healed_ms", "last_phase"), [(END_MS - 1 / MS, "after"), (END_MS, "faults")])
def test_the_end_of_the_run_cuts_off_only_the_last_phase(healed_ms, last_phase):
    observed = with_fault(1000, healed_ms)
    for phase in ("before", "faults", "after"):
        assert observed.may_be_longer([wait(500)], phase) == (phase == last_phase)


@pytest.mark.parametrize(("healed_ms", "parts_s"), [(2000, [0.5, 1, 10]), (END_MS, [0.5, 9, 0])])
def test_the_part_of_a_wait_after_the_faults_may_outlast_the_grace_period(healed_ms, parts_s):
    observed = with_fault(1000, healed_ms)
    waits = [wait(500, 12_000), wait(900, 1100)]
    assert [longest_part_s(observed, waits, phase) for phase in ("before", "faults", "after")] == parts_s


@pytest.mark.parametrize(
    ("times_ns", "counts"), [([5], {"all": 1, "faults": 1}), ([-5], {"all": 1, "before": 1, "faults": 0})]
)
def test_a_phase_without_length_has_a_count_only_if_something_happened_in_it(times_ns, counts):
    values = counts_by_phase(with_fault(0, None), times_ns, samples=3)
    assert {value.phase: claim_of(value) for value in values} == counts
