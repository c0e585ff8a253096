"""Completeness and accuracy of failure detectors.

A detector is complete if it suspects every crashed node, and eventually accurate if in the end it trusts every running
one (Chandra and Toueg, 1996). Times are in ms.
"""

import pytest

from chaosctl.analysis.checks import load_check
from chaosctl.support.units import NS_PER_MS
from tests.analysis.fault_rows import fault_row
from tests.analysis.metrics.run_builder import RunBuilder

CRASH_MS = 2000
RESTART_MS = 6000
GRACE_MS = 1000
DEFAULTS = {"placement": {"monitor": ("n1", "n3"), "watched": ("n2",)}, "grace": GRACE_MS / 1000}


def monitored_run(*events: tuple[int, str, str], **info_fields) -> RunBuilder:
    """Return a run of 10 s in which n1 and n3 monitor n2. Events are (time in ms, node, name)."""
    run = RunBuilder(**(DEFAULTS | info_fields))
    return run.with_monitoring(*events)


N2_CRASHES = ((CRASH_MS, "n2", "killed"), (RESTART_MS, "n2", "started"), (RESTART_MS + 50, "n2", "ready"))
N3_NOTICES = ((CRASH_MS + 200, "n3", "suspected"), (RESTART_MS + 100, "n3", "trusted"))
N1_RESTARTS = ((2100, "n1", "killed"), (3000, "n1", "ready"))


def judge(check: str, run: RunBuilder) -> str:
    return load_check(check).judge(run.recording).result


def test_a_run_without_a_crash_is_complete():
    assert judge("strong-completeness", monitored_run()) == "pass"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        pytest.param([(CRASH_MS + 200, "n1", "suspected"), (RESTART_MS + 100, "n1", "trusted")], "pass", id="in time"),
        pytest.param([(CRASH_MS - 100, "n1", "suspected")], "pass", id="already suspected"),
        pytest.param([(CRASH_MS + GRACE_MS + 100, "n1", "suspected")], "fail", id="too late"),
        pytest.param(
            [(CRASH_MS + 200, "n1", "suspected"), (4000, "n1", "trusted"), (4500, "n1", "suspected")],
            "fail",
            id="trusted in between",
        ),
        pytest.param([*N1_RESTARTS, (3000 + GRACE_MS - 100, "n1", "suspected")], "pass", id="in time after a restart"),
        pytest.param([*N1_RESTARTS, (3000 + GRACE_MS + 100, "n1", "suspected")], "fail", id="too late after a restart"),
        pytest.param([(2100, "n1", "killed"), (5500, "n1", "ready")], "pass", id="the monitor was down itself"),
    ],
)
def test_crashed_node_is_suspected(events, verdict):
    """While n2 is down, n1 must suspect it within the grace period, counted from the crash or from its own restart."""
    run = monitored_run(*sorted([*events, *N2_CRASHES, *N3_NOTICES]))
    assert judge("strong-completeness", run) == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        pytest.param([], "pass", id="never suspected"),
        pytest.param([(9000, "n1", "suspected"), (9800, "n1", "trusted")], "pass", id="trusted again"),
        pytest.param([(9700, "n1", "suspected")], "pass", id="suspected only at the very end"),
        pytest.param([(9000, "n1", "suspected")], "fail", id="suspected for the whole grace period"),
        pytest.param([(9000, "n1", "suspected"), (9100, "n2", "killed")], "pass", id="the node then crashed"),
        pytest.param(
            [(8000, "n1", "suspected"), (9100, "n1", "killed"), (9200, "n1", "ready")],
            "pass",
            id="a restart ends the monitor's suspicion",
        ),
    ],
)
def test_running_node_is_trusted_at_the_end(events, verdict):
    assert judge("eventual-accuracy", monitored_run(*events)) == verdict


@pytest.mark.parametrize("check", ["strong-completeness", "eventual-accuracy"])
def test_unknown_without_monitors(check):
    assert judge(check, monitored_run(placement={"voter": ("n1",)})) == "unknown"


@pytest.mark.parametrize(
    ("node", "pauses_ms", "events", "verdict"),
    [
        pytest.param("n1", [(1900, 6500)], [], "pass", id="paused throughout"),
        pytest.param("n1", [(2400, 5000)], [(5500, "n1", "suspected")], "pass", id="in time after the pause"),
        pytest.param("n1", [(2400, 5000)], [(5700, "n1", "suspected")], "fail", id="too late after the pause"),
        pytest.param("n1", [(1900, 4000), (3000, 5500)], [], "pass", id="pauses overlap"),
        pytest.param("n1", [(at, at + 10) for at in range(2000, 6000, 500)], [], "fail", id="many short pauses"),
        pytest.param("n1", [(1900, 6500)], N1_RESTARTS, "pass", id="a restart does not end the pause"),
        pytest.param("n1", [(2500, 6500)], N1_RESTARTS, "pass", id="the pause began while it was down"),
        pytest.param("n3", [(2500, 6500)], [], "fail", id="another monitor is paused"),
    ],
)
def test_only_the_time_in_which_a_monitor_runs_counts(node, pauses_ms, events, verdict):
    run = monitored_run(*sorted([*events, *N2_CRASHES, *N3_NOTICES]))
    for number, times_ms in enumerate(pauses_ms):
        pause = {"occurrence": number, "name": "pause", "kind": "pause", "targets": [node]}
        for phase, time_ms in zip(("applied", "healed"), times_ms, strict=True):
            run.recording.faults.append(fault_row(time=time_ms * NS_PER_MS, phase=phase, **pause))
    assert judge("strong-completeness", run) == verdict
