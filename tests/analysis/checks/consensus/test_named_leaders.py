"""`leader-agreement` for a polled service. n1 leads first, a fault lasts from 1 s to 2 s, and the run ends at 10 s."""

import json

import pytest

from tests.analysis.checks.recording_builder import MS, RecordingBuilder
from tests.analysis.verdict.runner_events import runner_event


def says(node, leader=None, own_id=None):
    """Return the event of an answer. The node's own ID comes first, as it may in `same`."""
    values = {"a": own_id or f"id-{node[:2]}"} | ({"b": f"id-{leader}"} if leader else {})
    return f"{node} leader_answer values={json.dumps(values, separators=(',', ':'))};"


def agreement(events):
    info = {"leader_event": "became_leader", "stepped_down_event": "stepped_down", "has_leader_request": True}
    events = f"@0 n1 became_leader term=0; {says('n1', 'n1')} {events}"
    run = RecordingBuilder(events, subject_kind="service", recovery_timeout_ns=4000 * MS, **info)
    return run.fault(1000, 2000).check("leader-agreement")


HEALTHY = says("n2", "n1") + says("n3", "n1")
NOBODY = says("n2") + says("n3")
FAILOVER = f"@1500 n1 stepped_down; {says('n1', 'n2')} n2 became_leader term=0; {says('n2', 'n2')}"
RESTART = "@1000 !n3 killed; @2000 !n3 started incarnation=1; !n3 ready incarnation=1;"


@pytest.mark.parametrize(
    "events",
    [
        HEALTHY,
        f"{HEALTHY} {FAILOVER} {says('n3')} @7000 {says('n3', 'n2')}",
        f"{HEALTHY} {RESTART} {says('n3/1', 'n1', own_id='new')}",
        f"{NOBODY} @5000 {HEALTHY}",
    ],
)
def test_followers_may_learn_their_leader_late(events):
    assert agreement(events).result == "pass"


@pytest.mark.parametrize(
    ("events", "names"),
    [
        (f"{HEALTHY} {RESTART} {says('n3/1')}", "n3: none"),
        (f"{HEALTHY} @1500 {NOBODY}", "n2: none, n3: none"),
        (f"{HEALTHY} {FAILOVER}", "n2: n2, n3: n1"),
        (f"{HEALTHY} @1500 {says('n3', 'n9')}", 'n3: "id-n9"'),
        (f"{HEALTHY} @1500 n3 leader_answer values={{}}", "n3: none"),  # It hangs.
        (says("n2", "n3") + says("n3", "n2"), "n2: n3, n3: n2"),
    ],
)
def test_a_follower_without_the_right_leader_fails(events, names):
    result = agreement(events)
    assert result.result == "fail"
    assert names in result.why


@pytest.mark.parametrize(
    "events",
    [
        "",
        NOBODY,
        says("n2", "n2") + says("n3", "n3"),
        says("n2", "none") + says("n3", "none"),
        f"{NOBODY} {FAILOVER}",
        f"{NOBODY} @1500 {says('n3', 'n1')} {says('n3')}",
        says("n2", "n1", own_id="7") + says("n2", "n1", own_id="8"),
    ],
    ids=["no values", "null", "its own name", "no node", "only a successor", "only in a fault", "counters"],
)
def test_a_field_in_which_healthy_followers_name_nobody_is_not_judged(events):
    result = agreement(events)
    assert result.result == "unknown"
    assert "names the leader" in result.why


def test_a_node_that_stays_down_is_not_said_to_disagree():
    unserved = [{"node": "n3", "kind": "read", "error": "refused", "is_required": True}]
    given_up = runner_event(
        "not_recovered", 6000, unserved=unserved, since_ns=2000 * MS, until_ns=6000 * MS, timeout_ns=1
    )
    result = agreement(f"{HEALTHY} @1500 n3 leader_answer values={{}}; {given_up}")
    assert (result.result, "n3" in result.why, "n2" in result.why) == ("fail", True, False)


def test_a_node_that_responds_to_no_poll_is_not_said_to_disagree():
    result = agreement(f"{HEALTHY} @1500 n3 leader_silent; n3 leader_answer values={{}};")
    assert (result.result, "n3" in result.why, "n2" in result.why) == ("fail", True, False)
