"""Splitting a run into phases, and its nodes into the sides of a partition.

Times are in ms. `Phases` takes and returns ns.
"""

import pytest

from chaosctl.analysis.facts.run.phases import Phases
from tests.analysis.metrics.run_builder import END_MS, MS, RunBuilder


def phases_of(run):
    return Phases.of(run.recording)


def test_a_run_without_faults_has_one_phase():
    phases = phases_of(RunBuilder())
    assert [phases.phase_at(ms * MS) for ms in (-5, 0, END_MS - 1)] == ["before"] * 3
    assert [phases.spans(phase) for phase in ("before", "faults", "after")] == [[(0, END_MS * MS)], [], []]


def test_faults_that_overlap_are_one_span():
    phases = phases_of(RunBuilder().fault(1000, 2000).fault(1500, 5000))
    phase_by_ms = {999: "before", 1000: "faults", 3000: "faults", 4999: "faults", 5000: "after"}
    assert {ms: phases.phase_at(ms * MS) for ms in phase_by_ms} == phase_by_ms
    assert phases.spans("after") == [(5000 * MS, END_MS * MS)]


def test_fault_without_an_end_lasts_to_the_end_of_the_run():
    assert phases_of(RunBuilder().fault(1000, None)).spans("faults") == [(1000 * MS, END_MS * MS)]


def test_a_fault_that_never_started_has_no_phase():
    run = RunBuilder().fault(1000, None)
    run.recording.faults[0].phase = "never"
    assert phases_of(run).faults_start_ns is None


def test_an_interrupted_run_ends_at_its_last_row():
    run = RunBuilder().call(100, 50).event(3000, "n1", "voted")
    run.recording.complete = False
    assert phases_of(run).end_ns == 3000 * MS


def test_sides_exist_only_during_the_partition():
    phases = phases_of(RunBuilder(nodes=5).fault(1000, 2000, "partition", groups=[["n1", "n2"], ["n3", "n4", "n5"]]))
    assert [phases.side_at(node, 1500 * MS) for node in ("n2", "n3")] == ["minority", "majority"]
    assert [phases.side_at("n3", ms * MS) for ms in (999, 2000)] == [None, None]


def test_even_split_has_no_majority():
    phases = phases_of(RunBuilder(nodes=4).fault(0, 1000, "partition", groups=[["n1", "n2"], ["n3", "n4"]]))
    assert {phases.side_at(f"n{i}", 500 * MS) for i in (1, 2, 3, 4)} == {"minority"}


def test_there_are_no_sides_without_clean_groups():
    phases = phases_of(RunBuilder().fault(0, 1000, "partition", cuts=[["n1", "n2"]]))
    assert phases.side_at("n1", 500 * MS) is None


def test_overlapping_partitions_intersect_their_groups():
    run = RunBuilder(nodes=5).fault(0, 3000, "partition", groups=[["n1", "n2"], ["n3", "n4", "n5"]])
    phases = phases_of(run.fault(1000, 2000, "partition", groups=[["n1", "n2", "n3"], ["n4", "n5"]]))
    assert [phases.side_at("n3", ms * MS) for ms in (500, 1500, 2500)] == ["majority", "minority", "majority"]


@pytest.mark.parametrize("phase", ["all", "before", "faults", "after"])
def test_a_phase_that_took_no_time_has_no_span(phase):
    phases = phases_of(RunBuilder(end_ms=2000).fault(0, 0))
    assert (not phases.spans(phase)) == (phase in {"before", "faults"})
