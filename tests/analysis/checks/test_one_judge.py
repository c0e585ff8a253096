"""The checks of final reads agree with `durability` and `lost-writes` on which acknowledged writes are lost."""

from __future__ import annotations

from random import Random

import pytest

from chaosctl import Semantics
from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.search.baselines.definitions import redefined
from tests.analysis.checks.recording_builder import RecordingBuilder

FINAL_READ_MS = 20_000
CHECK_BY_WORKLOAD = {"g-set": "set-full", "g-counter": "counter-bounds"}


def with_final_reads(run: RecordingBuilder, **elements_by_node: list[int] | None) -> RecordingBuilder:
    """Add a final read of each node, which times out for None. A counter returns the sum of the elements."""
    is_counter = run.recording().info.data_type == "counter"
    for node, elements in elements_by_node.items():
        result = sum(elements or ()) if is_counter else elements
        outcome = "info:net-timeout" if elements is None else "ok"
        run.call("read", FINAL_READ_MS, FINAL_READ_MS + 1, outcome, result=result, node=node, final=True)
    return run


@pytest.mark.parametrize("seed", range(5))
def test_what_only_a_standby_lacks_is_not_counted_as_lost(seed):
    random = Random(seed)
    lost, unreplicated = random.randint(2, 9), random.randint(2, 9)
    run = RecordingBuilder(nodes=2, workload="g-set", fixed_leader="n1")
    for element in range(30):
        run.then("add", value=element, result=element)
    on_primary = random.sample(range(30), 30 - lost)
    with_final_reads(run, n1=on_primary, n2=on_primary[unreplicated:])

    assert lost_writes(run.recording()).lost_count == lost
    for check in ("set-full", "no-lost-update", "durability"):
        assert run.check(check).counts["lost"] == lost, check
    result = run.check("set-full")
    assert [damage.amount for damage in result.damage] == [lost, unreplicated]
    assert result.why.startswith(f"{lost} of 30 ")


@pytest.mark.parametrize("workload", CHECK_BY_WORKLOAD)
@pytest.mark.parametrize(("on_n1", "lost", "verdict"), [([1], 0, "unknown"), ([], 1, "fail")])
def test_only_what_a_silent_node_acknowledged_may_still_be_there(workload, on_n1, lost, verdict):
    run = RecordingBuilder(nodes=2, workload=workload).then("add", value=1).then("add", value=2, node="n2")
    with_final_reads(run, n1=on_n1, n2=None)
    assert lost_writes(run.recording()).lost_count == lost
    for check in (CHECK_BY_WORKLOAD[workload], "no-lost-update", "durability"):
        assert run.check(check).result == verdict, check


@pytest.mark.parametrize(("workload", "verdict"), [("g-set", "unknown"), ("g-counter", "pass")])
def test_a_final_read_need_not_have_an_add_that_it_overlaps(workload, verdict):
    run = RecordingBuilder(nodes=1, workload=workload).then("add", value=1)
    with_final_reads(run.call("add", FINAL_READ_MS - 5, FINAL_READ_MS + 5, value=2), n1=[1])
    assert run.check(CHECK_BY_WORKLOAD[workload]).result == verdict


def test_a_final_read_need_not_have_a_write_that_it_overlaps():
    run = RecordingBuilder(nodes=1, workload="key-value", promises=("eventual",)).then("write", value=[0, 1])
    run.call("write", FINAL_READ_MS - 5, FINAL_READ_MS + 5, value=[0, 2])
    run.call("read", FINAL_READ_MS, FINAL_READ_MS + 1, value=[0, None], result=[0, 1], final=True)
    assert run.check("eventual-consistency").result == run.check("durability").result == "pass"


@pytest.mark.parametrize(("final", "lost"), [(2, 0), (1, 1)])
def test_a_write_that_nothing_replaced_is_lost_only_if_an_older_one_won(final, lost):
    events = "n1 replaced key=0 value=1 values=[]; n2 replaced key=0 value=2 values=[]"
    run = RecordingBuilder(events, semantics=Semantics.with_usual_names("register"))
    run.then("write", value=[0, 1]).then("write", value=[0, 2], node="n2")
    run.call("read", FINAL_READ_MS, FINAL_READ_MS + 1, value=[0, None], result=[0, final], final=True)
    result = run.check("no-lost-update")
    assert result.result == "fail"
    assert result.counts["lost"] == lost_writes(run.recording()).lost_count == lost


@pytest.mark.parametrize(("on_n2", "expected"), [([2], []), (None, ["lost-writes"])])
def test_an_old_count_of_a_counter_with_a_silent_node_is_not_compared(on_n2, expected):
    run = RecordingBuilder(nodes=2, workload="g-counter").then("add", value=2, node="n2")
    assert (
        redefined(["lost-writes"], {"lost-writes": 2}, with_final_reads(run, n1=[], n2=on_n2).recording()) == expected
    )
