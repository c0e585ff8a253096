"""Consistency metrics of replicated stores, on histories small enough to check by hand.

Siblings are concurrent values that one read returns together. Times are in ms.
"""

from random import Random

import pytest

from chaosctl.experiment.values import toml_text
from tests.analysis.metrics.run_builder import FINAL_READ_MS, RunBuilder
from tests.analysis.metrics.stores import Store
from tests.analysis.metrics.values import AtLeast, claim, claim_of, claims_by_phase

WALL_CLOCKS = 'duration = "2s"\nsystem.pattern = "eventual"\nsystem.options.timestamps = "wall"\n'


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("store", "stale_share"),
    [
        pytest.param(Store().write(0, 1, took_ms=30).write(20, 2, took_ms=30).read(60, 1), 0, id="concurrent writes"),
        pytest.param(
            Store().write(0, 1, outcome="info:net-timeout").write(20, 2).read(40, 1),
            0,
            id="an indeterminate write may take effect late",
        ),
        pytest.param(Store().write(0, 1).write(20, 2, outcome="fail:x").read(40, 1), 0, id="the overwrite failed"),
        pytest.param(
            Store(keeps_siblings=True).write(0, 1).write(20, 2).read(40, {"siblings": [1, 2]}), 0, id="an old sibling"
        ),
    ],
)
def test_a_read_is_stale_only_after_an_acknowledged_overwrite(store, stale_share):
    assert store.value("stale-reads") == stale_share


def test_siblings_are_counted_in_one_answer():
    assert Store(keeps_siblings=True).write(0, 1).write(0, 2).read(40, {"siblings": [1, 2]}).value("siblings") == 2


def two_sides(winner_ms: int) -> Store:
    """One side writes 2 and then 4. The other has seen only 1 when it writes 3, and overwrites that with 5 later."""
    store = Store()
    for at_ms, value, seen in sorted([(0, 1, None), (40, 2, 1), (80, 4, 2), (winner_ms, 3, 1), (300, 5, 3)]):
        store.write(at_ms, value).report_replacement(at_ms, value, seen=[seen])
    return store.read(FINAL_READ_MS, 5, final=True)


@pytest.mark.parametrize("has_stale_read", [False, True])
@pytest.mark.parametrize(("winner_ms", "lost"), [(20, 2), (60, 1), (85, 0), (100, 0)])
def test_the_loser_of_a_conflict_is_lost_if_the_winner_is_older(winner_ms, lost, has_stale_read):
    store = two_sides(winner_ms).report_conflict(200, 4, winner=3)
    if has_stale_read:
        store.read(150, 1)
    assert store.value("lost-writes") == lost


@pytest.mark.parametrize(("final_value", "lost"), [(1, 2), (None, 3), (999, 1)])
def test_a_corrupt_value_has_replaced_only_the_last_write(final_value, lost):
    store = Store().write(0, 1).write(20, 2).write(40, 3).read(FINAL_READ_MS, final_value, final=True)
    assert store.value("lost-writes") == lost


def test_a_write_that_no_other_has_replaced_is_lost():
    assert two_sides(winner_ms=100).read(150, 1).value("lost-writes") == 2


def test_a_later_write_does_not_hide_an_erased_one():
    store = two_sides(winner_ms=100).event(150, "n1", "killed", "runner")
    assert store.event(200, "n1", "started", "runner", wiped=True).value("lost-writes") == 2


def test_a_slow_write_does_not_hide_that_an_older_one_has_won():
    store = Store().write(0, 2, took_ms=100).write(20, 1).write(40, 3).write(300, 4)
    store.report_conflict(90, 3, winner=2).report_conflict(200, 2, winner=1).report_replacement(300, 4, seen=[1])
    assert store.read(FINAL_READ_MS, 4, final=True).value("lost-writes") == 1


def test_siblings_lose_nothing():
    store = Store(keeps_siblings=True).write(0, 1).write(0, 2).read(FINAL_READ_MS, {"siblings": [1, 2]}, final=True)
    assert store.report_replacement(0, 1, seen=[]).report_replacement(0, 2, seen=[]).value("lost-writes") == 0


def test_acknowledged_writes_that_an_old_primary_discards_are_lost():
    store = Store().write(0, 1).write(20, 2).write(40, 3).write(60, 4, outcome="info:net-timeout")
    for number in (1, 2, 3, 4):
        store.event(20 * number - 15, "n1", "sequenced", sequence=number, key=0, value=number)
    store.event(500, "n1", "discarded", base=1).write(600, 5).read(FINAL_READ_MS, 5, final=True)
    assert store.value("lost-writes") == 2  # The backup had 1, and 4 was not acknowledged.


def test_history_order_breaks_ties_in_time():
    store = Store().write(0, 1, process=9).write(10, 2, process=9).read(40, 1)
    assert store.value("stale-reads") == 1


def test_unrelated_events_with_the_same_names_are_ignored():
    store = Store().fault(100, 200, kind="partition").write(0, 1).read(FINAL_READ_MS, 1, final=True)
    for name in ("discarded", "stored", "replaced", "superseded"):
        store.event(150, "n1", name, role="theirs", values=3)
    assert store.value("convergence-time") is None
    assert store.value("lost-writes") == 0
    assert Store().event(150, "n1", "discarded", role="server", writes=1).value("lost-writes") is None


@pytest.mark.thorough
@pytest.mark.rows(ci=4)
@pytest.mark.parametrize("seed", range(12))
def test_skewed_clocks_lose_exactly_the_writes_that_an_earlier_timestamp_outranks(simulate, seed):
    """No client reads, and a last write hides every loss from the final reads."""
    random = Random(seed)
    offsets_ms = {"n1": 0, "n2": random.choice([-330, 250]), "n3": random.choice([-170, 410])}
    writes = [(at_ms, random.choice(list(offsets_ms))) for at_ms in range(100, 1100, 100)] + [(1900, "n1")]
    faults = [
        {"kind": "clock", "target": node, "offset": f"{offsets_ms[node]}ms", "at": "10ms"} for node in ("n2", "n3")
    ]
    script = [{"at": f"{at_ms}ms", "node": node, "f": "write", "value": [0, at_ms]} for at_ms, node in writes]
    run = simulate(f"{WALL_CLOCKS}faults = {toml_text(faults)}\nworkload.script = {toml_text(script)}", seed)

    stamps = [at_ms + offsets_ms[node] for at_ms, node in writes]
    outranked = sum(stamp < max(stamps[: number + 1]) for number, stamp in enumerate(stamps))
    assert run.metric("lost-writes") == outranked
    assert ("durability" in run.violated) == (outranked > 0)


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("latency", ["1ms", "30ms"])
@pytest.mark.parametrize("replicas", ["n=3", "n=2", "n=2 ask=quorum"])
def test_exact_clocks_give_stale_reads_but_lose_no_write(simulate, replicas, latency):
    text = f"""{WALL_CLOCKS}
        workload = {{ rate = 80, options = {{ keys = 2 }} }}
        network.latency = {{ distribution = "exponential", mean = "{latency}" }}
        faults = [{{ kind = "partition", shape = "isolate", target = "n1", at = "500ms", duration = "1s" }}]
    """
    run = simulate(text, seed=1, overrides=[f"system.options.{option}" for option in replicas.split()])
    assert (run.verdict, run.metric("lost-writes")) == ("pass", 0)
    assert run.metric("stale-reads") > 0


@pytest.mark.thorough
def test_a_stale_read_counts_for_the_side_of_its_node():
    store = Store().fault(1000, 2000, "partition", groups=[["n1"], ["n2", "n3"]]).write(0, 1).write(20, 2)
    store.read(500, 2).read(1100, 1).read(1200, 2).read(1300, 2, node="n2").read(FINAL_READ_MS, 1, final=True)
    assert [claim(store, "stale-reads", side=side) for side in ("", "minority", "majority")] == [1 / 4, 1 / 2, 0]
    assert claims_by_phase(store, "stale-reads") == [1 / 4, 0, 1 / 3, None]


def test_siblings_are_those_of_the_worst_read_under_load():
    store = (
        Store(keeps_siblings=True)
        .fault(1000, 2000)
        .write(0, 1)
        .write(0, 2)
        .write(0, 3)
        .read(40, {"siblings": [1, 2]})
        .read(2500, 2)
    )
    store.read(1500, {"siblings": []}).read(FINAL_READ_MS, {"siblings": [1, 2, 3]}, final=True)
    assert claims_by_phase(store, "siblings") == [2, 2, None, 1]


def test_no_loss_is_proven_only_by_a_final_read_and_only_for_acknowledged_writes():
    store = Store().write(0, 1, outcome="info:net-timeout").write(20, 2).write(40, 3).read(60, 3)
    assert claim(store, "lost-writes") is None
    lost = store.read(FINAL_READ_MS, 3, final=True).metric("lost-writes")
    assert (claim_of(lost), lost.samples) == (0, 2)


def test_a_write_that_a_crash_rolled_back_is_lost_without_a_final_read():
    store = Store().fault(1000, 2000, targets=["n1"]).write(0, 1).write(20, 2).read(3000, 1)
    assert store.value("lost-writes") == store.value("lost-writes", phase="before") == 1


@pytest.mark.parametrize(("next_value", "lost"), [(3, 0), (2, 1), (1, 2), (None, 3)])
def test_a_key_that_is_only_missing_for_a_moment_has_lost_none_of_its_overwritten_writes(next_value, lost):
    store = Store().fault(1000, 2000, targets=["n1"]).write(0, 1).write(20, 2).write(40, 3)
    store.read(2100, None).read(2200, next_value).write(2300, 4).read(FINAL_READ_MS, 4, final=True)
    assert store.value("lost-writes") == lost


def test_the_losses_of_a_counter_belong_to_no_phase():
    store = Store("counter").call(0, 10, f="increment", value=[0, 1]).read(FINAL_READ_MS, 0, final=True)
    assert claims_by_phase(store, "lost-writes") == [1, AtLeast(0), None, None]


@pytest.mark.parametrize(("left", "stale"), [(4, 0), (5, 1)])
def test_a_page_of_a_shop_is_stale_if_any_stock_level_is(left, stale):
    run = RunBuilder().call(100, 10, f="browse", value={"item": 1, "left": {"n1": 5, "n2": left}})
    assert claim(run, "stale-reads") is None
    run.event(0, "n1", "stocked", item=1, left=5).event(0, "n2", "stocked", item=1, left=5)
    assert claim(run.event(50, "n2", "sold", item=1, left=4), "stale-reads") == stale
