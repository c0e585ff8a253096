"""Utilization, queues and overloads, from samples of 100 ms that are written by hand. Times are in ms."""

import pytest

from tests.analysis.metrics.run_builder import MS, RunBuilder
from tests.analysis.metrics.values import AtLeast, claim, claims_by_phase


def add_sample(run, end_ms, node="n1", *, busy_ms=100, queue=0, dropped=0):
    usage = {"length_ns": 100 * MS, "busy_ns": busy_ms * MS, "queue": queue, "wait_ns": 0, "dropped": dropped}
    return run.event(end_ms, node, "cpu_used", role="runner", **usage)


def test_the_worst_node_stands_for_the_system():
    run = RunBuilder()
    add_sample(run, 100, "n1", busy_ms=0, queue=7)
    add_sample(run, 100, "n2", busy_ms=20, queue=3)
    add_sample(run, 200, "n1", busy_ms=0, queue=1)
    add_sample(run, 200, "n2", busy_ms=60, queue=2)
    assert [claim(run, "utilization", node=node) for node in ("", "n1", "n2")] == [0.4, 0, 0.4]
    assert [claim(run, "queue-length", node=node) for node in ("", "n1", "n2")] == [7, 7, 3]
    assert claim(run, "overload-time") == 0


@pytest.mark.parametrize(("end_ms", "expected"), [(1049, [1, 1, None, None]), (1050, [1, None, 1, None])])
def test_a_sample_counts_in_the_phase_of_its_middle(end_ms, expected):
    run = add_sample(RunBuilder().fault(1000, 2000), end_ms)
    assert claims_by_phase(run, "utilization") == expected


@pytest.mark.parametrize(("is_repaired", "expected"), [(False, 0.2), (True, AtLeast(0.2))])
def test_simultaneous_overloads_count_once_and_the_repair_cuts_them_off(is_repaired, expected):
    run = RunBuilder().fault(7000, 8000, is_cut_short=is_repaired)
    for end_ms, node in [(7900, "n1"), (7900, "n2"), (8000, "n2")]:
        add_sample(run, end_ms, node, dropped=1)
    assert claim(run, "overload-time") == expected


def test_one_overload_that_lasts_until_the_load_ends_makes_the_total_a_lower_bound():
    run = RunBuilder().call(0, 1).call(9910, 10, "fail:temporarily-unavailable")
    add_sample(run, 1000, "n2", dropped=1)
    add_sample(run, 10_000, "n1", dropped=1)
    assert claim(run, "overload-time") == AtLeast(0.2)
