"""Messages and syncs per operation, counted by hand. Times are in ms."""

import pytest

from tests.analysis.metrics.run_builder import FINAL_READ_MS, RunBuilder
from tests.analysis.metrics.values import claim


def values_by_phase(run, name):
    """Return the value of a metric in each phase."""
    return {row.phase: row.value for row in run.metrics().values_of(name)}


def test_only_messages_between_nodes_during_the_workload_count():
    run = RunBuilder()
    run.call(at_ms=0, took_ms=1).call(at_ms=10, took_ms=1)  # Two successes.
    run.call(at_ms=20, took_ms=1, outcome="fail:abort")

    run.message(5, "n1", "n2").message(6, "n1", "n3")  # These two count.
    run.message(7, "n2", "n1", src="c1")  # So does one that a node forwards for a client.
    run.message(5, "n1", "n1")  # From a node to itself.
    run.message(5, "c1", "n1").message(5, "n1", "c1")  # From and to a client.
    run.message(6, "n2", "n1", status="delivered")  # Only the sending counts.
    run.message(-5, "n1", "n2").message(FINAL_READ_MS, "n1", "n2")  # Outside the workload.

    assert values_by_phase(run, "messages-per-operation")["all"] == 3 / 2


def test_unobservable_costs_have_no_value():
    run = RunBuilder(pattern="", subject_kind="service", sees_disks=False).call(0, 1).message(0, "c1", "n1")
    assert values_by_phase(run, "messages-per-operation") == values_by_phase(run, "fsyncs-per-operation") == {}


def test_syncs_count_in_their_phase():
    run = RunBuilder().fault(from_ms=1000, to_ms=2000)
    for at_ms in (10, 1500, 2500):  # One operation in each phase.
        run.call(at_ms, took_ms=1)
    for at_ms in (5, 1200, 1300, 1400):
        run.event(at_ms, "n1", "synced", role="runner", writes=1)

    assert values_by_phase(run, "fsyncs-per-operation") == {"all": 4 / 3, "before": 1, "faults": 3, "after": 0}


@pytest.mark.parametrize(("sees_disks", "syncs"), [(True, 0), (False, 2)])
def test_syncs_are_measured_if_they_are_visible_or_reported(sees_disks, syncs):
    run = RunBuilder(sees_disks=sees_disks).call(0, 10)
    for at_ms in range(syncs):
        run.event(at_ms, "n1", "synced", role="runner")
    assert claim(run, "fsyncs-per-operation") == syncs


def test_messages_are_not_measured_without_a_log():
    run = RunBuilder(election_messages=("vote",)).call(0, 1).event(5, "n1", "became_leader", term=1)
    assert not {"messages-per-operation", "messages-per-election"}.intersection(run.metrics())


def test_an_election_has_no_cost_if_its_messages_are_not_declared():
    run = RunBuilder().message(1, "n1", "n2").event(5, "n1", "became_leader", term=1)
    assert claim(run, "messages-per-election") is None
