"""How long a write takes to be visible everywhere, on histories small enough to check by hand. Times are in ms."""

import pytest

from tests.analysis.metrics.run_builder import FINAL_READ_MS, MS, RunBuilder
from tests.analysis.metrics.stores import Store
from tests.analysis.metrics.values import AtLeast, Between, claim, claims_by_phase


def with_write(acknowledged_ms=1000):
    """Return a run with one write of 1, so that a read of None misses it."""
    return Store().write(acknowledged_ms - 10, 1)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("reads", "expected"),
    [
        pytest.param([(1500, "n1", 1)], 0, id="never missed"),
        pytest.param([(1200, "n1", None), (1400, "n1", None), (1490, "n1", 1)], Between(0.4, 0.5), id="one node"),
        pytest.param(
            [(1200, "n1", None), (1400, "n2", None), (1490, "n2", 1), (1690, "n1", 1)],
            Between(0.4, 0.7),
            id="two nodes",
        ),
        pytest.param([(1400, "n1", None), (1490, "n1", 1), (1990, "n2", 1)], Between(0.4, 1), id="a rarely read node"),
        pytest.param([(0, "n2", None), (1400, "n1", None), (1490, "n1", 1)], Between(0.4, 0.5), id="no longer read"),
        pytest.param([(1400, "n1", None), (1490, "n2", 1)], AtLeast(0.4), id="never seen to arrive"),
    ],
)
def test_a_write_arrives_between_its_last_miss_and_the_next_read_of_every_node(reads, expected):
    store = with_write()
    for at_ms, node, value in reads:
        store.read(at_ms, value, node=node)
    assert claim(store, "convergence-time") == expected


def test_rare_reads_do_not_prove_that_an_eventually_consistent_store_has_no_lag():
    store = Store(allows_stale_reads=True).write(990, 1).read(2990, 1)
    assert claim(store, "convergence-time") == Between(0, 2)


def test_a_phase_gets_its_own_part_of_both_bounds():
    store = with_write().fault(900, 1300).read(1400, None).read(1490, 1).read(FINAL_READ_MS, 1, final=True)
    assert claims_by_phase(store, "convergence-time") == [Between(0.4, 0.5), 0, 0.3, Between(0.1, 0.2)]


def test_a_fault_may_have_ended_as_soon_as_its_slow_command_was_launched():
    store = with_write().fault(900, 2000, "command", keys={"start": ["cut"], "end": ["heal"]})
    end = {"step": "end", "words": ["heal"], "launched_ns": 1100 * MS, "returned_ns": 2000 * MS}
    store.read(1400, None).read(1490, 1).event(2000, "n1", "command_ran", role="runner", occurrence=0, **end)
    *_, after = claims_by_phase(store, "convergence-time")
    assert after == Between(0, 0.4)


def test_only_acknowledged_writes_have_to_converge():
    assert claim(Store().write(0, 1, outcome="info:net-timeout").read(100, 1), "convergence-time") is None


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("versions", "expected"),
    [
        pytest.param([(990, "n1", 1), (995, "n2", 1)], 0, id="before the acknowledgement"),
        pytest.param([(990, "n1", 1), (1300, "n2", 1)], Between(0, 0.3), id="after it"),
        pytest.param(
            [(0, "n1", 0), (0, "n2", 0), (1000, "n1", 1), (1300, "n2", 1)], Between(0, 0.3), id="an old agreement"
        ),
        pytest.param([(0, "n2", 0), (990, "n1", 1)], Between(0, 4), id="only the read tells"),
    ],
)
def test_a_write_has_arrived_once_all_replicas_report_one_version(versions, expected):
    store = with_write().read(4990, 1)
    for at_ms, node, version in versions:
        store.event(at_ms, node, "stored", key=0, version=version)
    assert claim(store, "convergence-time") == expected


def test_versions_do_not_outweigh_a_final_read_that_misses_the_write():
    store = with_write().read(0, None).read(9000, None, final=True).event(995, "n1", "stored", key=0, version=1)
    assert claim(store, "convergence-time") == AtLeast(8)


@pytest.mark.parametrize(
    ("acknowledged_ms", "has_versions", "expected"),
    [(8000, False, Between(1.5, 4)), (9000, False, Between(0.5, 1)), (9000, True, Between(0.5, 2))],
)
def test_without_versions_a_write_from_the_grace_period_is_followed_until_the_load_ends(
    acknowledged_ms, has_versions, expected
):
    store = with_write(acknowledged_ms).read(9500, None).read(11_990, 1, final=True)
    if has_versions:
        store.event(11_000, "n1", "stored", key=0, version=1)
    assert claim(store, "convergence-time") == expected


def test_a_rarely_read_key_does_not_make_a_write_that_waited_for_the_repair_look_ordinary():
    store = with_write(7500).fault(1000, 8000, is_cut_short=True).read(7900, None).read(8100, 1)
    store.call(2000, 10, f="write", value=["rare", 1]).call(7000, 10, value=["rare", 1])
    assert claim(store, "convergence-time") == AtLeast(0.4)


def test_a_write_that_no_read_missed_may_still_have_waited_for_the_repair():
    store = with_write(7500).fault(1000, 8000, is_cut_short=True).read(9000, 1)
    store.event(7495, "n1", "stored", key=0, version=1).event(8100, "n2", "stored", key=0, version=1)
    assert claim(store, "convergence-time") == AtLeast(0)


def test_an_order_converges_when_it_is_settled():
    run = RunBuilder().call(1000, 10, f="order", value={"number": 7})
    assert claim(run, "convergence-time") is None
    assert claim(run.event(0, "n1", "stocked", item=1, left=5), "convergence-time") == AtLeast(9)
    assert claim(run.event(1300, "n1", "settled", order=7, status="paid"), "convergence-time") == 0.3


@pytest.mark.parametrize(
    ("repairs_ms", "expected"), [([], AtLeast(9)), ([999], AtLeast(9)), ([1000], 0), ([500, 1100, 1300], 0.3)]
)
def test_damage_lasts_until_a_repair_that_follows_it(repairs_ms, expected):
    run = RunBuilder().event(1000, "n2", "damaged", gid="g", kind="missing")
    for at_ms in repairs_ms:
        run.event(at_ms, "n1", "repaired", gid="g", kind="missing")
    assert claim(run, "convergence-time") == expected
