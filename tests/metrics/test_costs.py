"""Messages and syncs per operation, counted by hand."""

from chaosctl.metrics import measure_all
from tests.metrics.written import Written


def by_phase(run, name):
    return {row.phase: row.value for row in measure_all(run.recording).values_of(name)}


def test_traffic_is_what_nodes_send_to_other_nodes_during_the_workload():
    run = Written().call(0, 1).call(10, 1).call(20, 1, "fail:abort")
    run.message(5, "n1", "n2").message(6, "n1", "n3").message(7, "n2", "n1", src="c1")
    run.message(5, "n1", "n1").message(5, "c1", "n1").message(5, "n1", "c1").message(6, "n2", "n1", "delivered")
    run.message(-5, "n1", "n2").message(9000, "n1", "n2")
    assert by_phase(run, "messages-per-operation")["all"] == 3 / 2


def test_costs_that_chaosctl_cannot_see_are_not_zero():
    run = Written(pattern="", is_service=True).call(0, 1).message(0, "c1", "n1")
    assert by_phase(run, "messages-per-operation") == by_phase(run, "syncs-per-operation") == {}


def test_syncs_count_in_their_phase():
    run = Written().fault(1000, 2000).call(10, 1).call(1500, 1).call(2500, 1)
    for time in (5, 1200, 1300, 1400):
        run.event(time, "n1", "synced", role="runner", writes=1)
    assert by_phase(run, "syncs-per-operation") == {"all": 4 / 3, "before": 1, "faults": 3, "after": 0}
