"""What a report skips in a busy run changes neither the story of its diagram nor the table of states."""

import pytest

from chaosctl.recording.events import EventIndex
from chaosctl.recording.files.log_parts import Focus
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.html import states
from chaosctl.reports.sequence.excerpt import logs
from chaosctl.reports.sequence.excerpt.choose import excerpt_of_first_fault
from tests.reports.sequence.rows import assert_has_rows, rows_as_text

pytestmark = pytest.mark.thorough

EXPERIMENT = """
name = "busy"
seed = 1
duration = "3s"
grace = "500ms"
system = { pattern = "raft" }
workload = { rate = 200 }
faults = [{ kind = "crash", target = "leader", at = "1s", duration = "1500ms" }]
"""


@pytest.fixture
def run(simulated):
    return read_run(simulated(EXPERIMENT).folder)


@pytest.mark.conformance
def test_a_busy_excerpt_traces_less_and_still_shows_the_failover(run, monkeypatch):
    whole = excerpt_of_first_fault(run.recording)
    monkeypatch.setattr(logs, "MAX_TRACED_CALLS", 100)
    assert len(excerpt_of_first_fault(run.recording).logs.entries) < len(whole.logs.entries) * 2 / 3
    story = [r"n\d crash", r".* request vote", r".* vote yes", r"n\d becomes leader", r"n\d>client ok", r"n\d restart"]
    assert_has_rows(rows_as_text(run), story)


@pytest.mark.conformance
def test_the_states_at_a_few_times_are_those_that_all_events_give(run):
    recording = run.recording
    nodes = set(recording.info.nodes)
    all_times_ns = sorted({row.time for row in recording.events})
    few_times_ns = all_times_ns[::300]

    def cells_at_few_times(times_ns):
        changes = states.states_at(recording, set(times_ns), nodes, set()).changes
        return [{(each.node, each.column): each.value for each in changes if each.time_ns <= at} for at in few_times_ns]

    expected = cells_at_few_times(all_times_ns)
    assert expected[-1]
    assert cells_at_few_times(few_times_ns) == expected


@pytest.mark.conformance
def test_the_index_gives_all_events_in_focus(run):
    index = run.recording.events
    assert isinstance(index, EventIndex)
    events = list(index)
    for middle in range(100, len(events) - 100, 500):
        wanted = events[middle - 100 : middle + 100]
        found = list(index.in_focus(Focus([(events[middle].time, events[middle].time)], margin=100)))
        first = found.index(wanted[0])
        assert found[first : first + len(wanted)] == wanted
