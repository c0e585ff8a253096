"""Messages and syncs per operation, counted by hand.

`Written`, in `tests/metrics/written.py`, builds the recordings. Its times are in ms.
"""

from chaosctl.metrics import measure_all
from tests.metrics.written import FINAL_READ_MS, Written


def by_phase(run, name):
    """Return the value of a metric in each phase."""
    return {row.phase: row.value for row in measure_all(run.recording).values_of(name)}


def test_only_messages_between_nodes_during_the_workload_count():
    run = Written().call(0, 1).call(10, 1).call(20, 1, "fail:abort")
    run.message(5, "n1", "n2").message(6, "n1", "n3").message(7, "n2", "n1", src="c1")
    run.message(5, "n1", "n1").message(5, "c1", "n1").message(5, "n1", "c1").message(6, "n2", "n1", "delivered")
    run.message(-5, "n1", "n2").message(FINAL_READ_MS, "n1", "n2")  # Outside the workload.
    assert by_phase(run, "messages-per-operation")["all"] == 3 / 2


def test_unobservable_costs_have_no_value():
    run = Written(pattern="", is_service=True).call(0, 1).message(0, "c1", "n1")
    assert by_phase(run, "messages-per-operation") == by_phase(run, "syncs-per-operation") == {}


def test_syncs_count_in_their_phase():
    run = Written().fault(1000, 2000).call(10, 1).call(1500, 1).call(2500, 1)
    for time in (5, 1200, 1300, 1400):
        run.event(time, "n1", "synced", role="runner", writes=1)
    assert by_phase(run, "syncs-per-operation") == {"all": 4 / 3, "before": 1, "faults": 3, "after": 0}
