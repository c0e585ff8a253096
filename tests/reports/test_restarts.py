"""Reports tell when a real program really stopped, restarted and became ready, and not when its fault planned that."""

import re

import pytest

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.reports.screen.notes import notes_of
from chaosctl.reports.timeline.facts import facts_about_nodes
from tests.analysis.metrics.run_builder import END_MS, MS, RunBuilder

PASSED = {"verdict": "pass", "as_expected": True}


def service(*events):
    """Return a run with these events (ms, node, name) of the runner."""
    run = RunBuilder(2, pattern="", subject_kind="service", workload="register", leader_event=None)
    for event in events:
        run.event(*event, "runner")
    return run


def terminated(*events):
    """Return a run in which both nodes get SIGTERM from 1 s to 2 s. n2 exits in time."""
    stops = [(1000, "n1", "stop_requested"), (1000, "n2", "stop_requested")]
    run = service(*stops, (1100, "n2", "exited"), (2000, "n2", "started"), *events)
    return run.fault(1000, 2000, targets=["n1", "n2"], keys={"signal": "TERM"})


def restarts_ms(run):
    return [(fact.time_ns // MS, *fact.nodes) for fact in facts_about_nodes(run.recording) if fact.kind == "recovery"]


def numbers_in_notes(run, label):
    return [re.findall(r"\b[\d.]+(?= s)", note.text) for note in notes_of(run) if note.label == label]


KILLED = [(4000, "n1", "killed"), (4020, "n1", "exited"), (4020, "n1", "started")]


@pytest.mark.parametrize(
    ("events", "end_ms", "restarts", "troubles"),
    [
        ([(1500, "n1", "exited"), (2000, "n1", "started")], 2000, [(2000, "n1", "n2")], []),
        ([(3000, "n1", "exited"), (3000, "n1", "started")], 3000, [(2000, "n2"), (3000, "n1")], []),
        (KILLED, 4020, [(2000, "n2"), (4020, "n1")], [["3"]]),
        ([], END_MS, [(2000, "n2")], []),
    ],
    ids=["in time", "late", "killed", "never"],
)
def test_a_graceful_shutdown_lasts_until_its_nodes_restart(store, events, end_ms, restarts, troubles):
    run = store(terminated(*events), PASSED)
    assert Phases.of(run.recording).spans("faults") == [(1000 * MS, end_ms * MS)]
    assert sorted(restarts_ms(run)) == restarts
    assert numbers_in_notes(run, "Trouble") == troubles


def test_a_crash_during_a_shutdown_is_not_blamed_on_the_node_and_delays_its_restart(store):
    run = store(terminated(*KILLED[:2], (5000, "n1", "started")).fault(4000, 5000, targets=["n1"]), PASSED)
    assert restarts_ms(run) == [(2000, "n2"), (5000, "n1")]
    assert not numbers_in_notes(run, "Trouble")


@pytest.mark.parametrize(
    ("ready_ms", "outage_end_ms", "is_paused", "notes"),
    [
        (6000, 6000, False, [["1", "4"]]),
        (2500, 2500, False, []),
        (2500, 6000, False, []),
        (6000, 5000, False, []),
        (6000, 6000, True, []),
    ],
    ids=["slow start", "quick start", "outage after the start", "served without it", "paused"],
)
def test_the_start_up_is_told_if_it_is_most_of_the_outage(store, ready_ms, outage_end_ms, is_paused, notes):
    run = service((1000, "n1", "killed"), (2000, "n1", "started"), (ready_ms, "n1", "ready"))
    run.fault(1000, 2000, targets=["n1"])
    if is_paused:
        run.fault(2100, 5900, "pause", targets=["n1"])
    for at_ms in range(0, 8000, 100):
        run.call(at_ms, 5, "fail:connection-refused" if 1000 <= at_ms < outage_end_ms else "ok")
    assert numbers_in_notes(store(run, PASSED), "Startup") == notes
