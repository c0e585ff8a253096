"""Completeness and accuracy of failure detectors.

A detector is complete if it suspects every crashed node, and eventually accurate if in the end it trusts every
running one (Chandra and Toueg, 1996).

`Written`, in `tests/metrics/written.py`, builds the recordings. Its times are in ms.
"""

import pytest

from chaosctl.checkers import load
from tests.metrics.written import Written

CRASH_MS, RESTART_MS = 2000, 6000
GRACE_MS = 1000
DEFAULTS = {"placement": {"monitor": ("n1", "n3"), "watched": ("n2",)}, "grace": GRACE_MS / 1000}


def monitored_run(*events: tuple[int, str, str], **declared) -> Written:
    """Return a run of 10 s in which n1 and n3 monitor n2. Events are (time in ms, node, name)."""
    run = Written(**(DEFAULTS | declared))
    for node in ("n1", "n2", "n3"):
        run.event(0, node, "ready", role="runner")
    for at_ms, node, event in events:
        if event in ("killed", "started", "ready"):
            run.event(at_ms, node, event, role="runner")
        else:
            run.event(at_ms, node, event, of="n2")
    return run


SEEN_BY_N3 = ((CRASH_MS + 200, "n3", "suspected"), (RESTART_MS + 100, "n3", "trusted"))


@pytest.mark.parametrize(
    ("verdict", "events"),
    [
        ("pass", []),
        ("pass", [(CRASH_MS + 200, "n1", "suspected"), (RESTART_MS + 100, "n1", "trusted")]),
        ("pass", [(CRASH_MS - 100, "n1", "suspected")]),
        ("fail", [(CRASH_MS + GRACE_MS + 100, "n1", "suspected")]),
        ("fail", [(CRASH_MS + 200, "n1", "suspected"), (4000, "n1", "trusted"), (4500, "n1", "suspected")]),
        ("pass", [(2100, "n1", "killed"), (3000, "n1", "ready"), (3000 + GRACE_MS - 100, "n1", "suspected")]),
        ("fail", [(2100, "n1", "killed"), (3000, "n1", "ready"), (3000 + GRACE_MS + 100, "n1", "suspected")]),
        ("pass", [(2100, "n1", "killed"), (5500, "n1", "ready")]),
    ],
)
def test_crashed_node_is_suspected(verdict, events):
    """While n2 is down, n1 must suspect it within the grace period, counted from the crash or from its own restart."""
    if events:  # The row without events is a run without a crash.
        crash = [(CRASH_MS, "n2", "killed"), (RESTART_MS, "n2", "started"), (RESTART_MS + 50, "n2", "ready")]
        events = sorted([*events, *crash, *SEEN_BY_N3])
    run = monitored_run(*events)
    assert load("strong-completeness").judge(run.recording).valid == verdict


@pytest.mark.parametrize(
    ("verdict", "events"),
    [
        ("pass", []),
        ("pass", [(9000, "n1", "suspected"), (9800, "n1", "trusted")]),
        ("pass", [(9700, "n1", "suspected")]),
        ("fail", [(9000, "n1", "suspected")]),
        ("pass", [(9000, "n1", "suspected"), (9100, "n2", "killed")]),
        ("pass", [(8000, "n1", "suspected"), (9100, "n1", "killed"), (9200, "n1", "ready")]),
    ],
)
def test_running_node_is_trusted_at_the_end(verdict, events):
    assert load("eventual-accuracy").judge(monitored_run(*events).recording).valid == verdict


@pytest.mark.parametrize("check", ["strong-completeness", "eventual-accuracy"])
def test_unknown_without_monitors(check):
    assert load(check).judge(monitored_run(placement={"voter": ("n1",)}).recording).valid == "unknown"
