"""Consistency metrics of replicated stores, on histories small enough to check by hand.

Siblings are concurrent values that one read returns together. Times are in ms.
"""

import pytest

from tests.analysis.metrics.run_builder import FINAL_READ_MS, RunBuilder
from tests.analysis.metrics.stores import Store
from tests.analysis.metrics.values import AtLeast, claim, claim_of, claims_by_phase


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
        pytest.param(Store().write(0, 1).write(20, 2).read(40, {"siblings": [1, 2]}), 0, id="an old sibling"),
    ],
)
def test_a_read_is_stale_only_after_an_acknowledged_overwrite(store, stale_share):
    assert store.value("stale-reads") == stale_share


def test_siblings_are_counted_in_one_answer():
    assert Store().write(0, 1).write(0, 2).read(40, {"siblings": [1, 2]}).value("siblings") == 2


@pytest.mark.parametrize(
    ("reads", "lost"),
    [
        pytest.param([], 0, id="a linearizable store could have overwritten both"),
        pytest.param([(55, 4), (90, 3)], 0, id="reads fit that order"),
        pytest.param([(90, 4)], 2, id="a read returns the losing side after the winning write"),
        pytest.param([(55, 1)], 2, id="a read misses the losing side"),
    ],
)
def test_writes_that_lose_a_conflict_are_lost_if_a_client_can_tell(reads, lost):
    """One node writes 2 and then 4. Another has seen only 1 when it writes 3, which wins."""
    store = Store().write(0, 1).write(20, 2).write(40, 4).write(70, 3).read(FINAL_READ_MS, 3, final=True)
    for at_ms, value, seen in [(0, 1, None), (20, 2, 1), (40, 4, 2), (70, 3, 1)]:
        store.report_replacement(at_ms, value, seen=[seen])
    for at_ms, value in reads:
        store.read(at_ms, value)
    assert store.value("lost-writes") == lost


def test_siblings_lose_nothing():
    store = Store().write(0, 1).write(0, 2).read(FINAL_READ_MS, {"siblings": [1, 2]}, final=True)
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
    for name in ("discarded", "stored", "replaced"):
        store.event(150, "n1", name, role="theirs", values=3)
    assert store.value("convergence-time") is None
    assert store.value("lost-writes") == 0
    assert Store().event(150, "n1", "discarded", role="server", writes=1).value("lost-writes") is None


@pytest.mark.thorough
@pytest.mark.parametrize("keys", [1, 3])
def test_lost_writes_can_be_recomputed_from_the_reference(simulate, keys):
    """This follows the words of docs/reference/metrics.md, on the raw rows."""
    run = simulate("cap/eventual", overrides=[f"workload.options.keys={keys}"]).finished
    began, writes, reads = {}, {}, []
    for row in run.recording.operations:
        if row.type == "invoke":
            began[row.process] = row.index
        elif row.type == "ok" and row.f == "write":
            writes[tuple(row.value)] = (began[row.process], row)
        elif row.type == "ok" and row.f == "read":
            reads.append((began[row.process], row))

    in_stale_reads = set()
    for read_index, read in reads:
        returned = tuple(read.value)
        returned_index = writes[returned][1].index if returned in writes else -1
        for write, (write_index, ack) in writes.items():
            if write[0] == returned[0] and returned_index < write_index and ack.index < read_index:
                in_stale_reads |= {write, returned}

    heirs = {write: {write} for write in writes}
    for event in reversed([event.fields for event in run.recording.events if event.event == "replaced"]):
        for value in filter(lambda value: value is not None, event["values"]):
            heirs[event["key"], value] |= heirs[event["key"], event["value"]]
    final = {tuple(read.value) for _, read in reads if read.final}
    lost = [ack for write, (_, ack) in writes.items() if heirs[write] & in_stale_reads and not heirs[write] & final]

    assert run.metrics.value("lost-writes") == len(lost)
    # The smaller side has 2 of 5 nodes for 1.5 s. One side loses most of its writes, and none before the partition.
    assert len(lost) > 10
    assert min(ack.time for ack in lost) > 1e9


@pytest.mark.thorough
def test_a_stale_read_counts_for_the_side_of_its_node():
    store = Store().fault(1000, 2000, "partition", groups=[["n1"], ["n2", "n3"]]).write(0, 1).write(20, 2)
    store.read(500, 2).read(1100, 1).read(1200, 2).read(1300, 2, node="n2").read(FINAL_READ_MS, 1, final=True)
    assert [claim(store, "stale-reads", side=side) for side in ("", "minority", "majority")] == [1 / 4, 1 / 2, 0]
    assert claims_by_phase(store, "stale-reads") == [1 / 4, 0, 1 / 3, None]


def test_siblings_are_those_of_the_worst_read_under_load():
    store = Store().fault(1000, 2000).write(0, 1).write(0, 2).write(0, 3).read(40, {"siblings": [1, 2]}).read(2500, 2)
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


def test_the_losses_of_a_counter_belong_to_no_phase():
    store = Store("counter").call(0, 10, f="increment", value=[0, 1]).read(FINAL_READ_MS, 0, final=True)
    assert claims_by_phase(store, "lost-writes") == [1, AtLeast(0), None, None]


@pytest.mark.parametrize(("left", "stale"), [(4, 0), (5, 1)])
def test_a_page_of_a_shop_is_stale_if_any_stock_level_is(left, stale):
    run = RunBuilder().call(100, 10, f="browse", value={"item": 1, "left": {"n1": 5, "n2": left}})
    assert claim(run, "stale-reads") is None
    run.event(0, "n1", "stocked", item=1, left=5).event(0, "n2", "stocked", item=1, left=5)
    assert claim(run.event(50, "n2", "sold", item=1, left=4), "stale-reads") == stale
