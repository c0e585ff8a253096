"""A correct system never fails for too little time to recover: the run waits longer, or proves nothing.

The leader crashes 200 ms before the workload ends.
"""

import pytest

LATE_LEADER_CRASH = """
name = "late-crash"
duration = "{duration}"
[system]
pattern = "{pattern}"
nodes = 5
{options}
[workload]
clients = 5
rate = 20
[[faults]]
kind = "crash"
target = "leader"
at = "{at}"
restart_after = "100ms"
"""

LONG_TIMEOUTS = {
    "raft-election": 'heartbeat_interval = "100ms", election_timeout_min = "2s", election_timeout_max = "4s"',
    "bully": 'heartbeat_interval = "500ms", failure_timeout = "3s", response_timeout = "1s"',
    "primary-backup": 'heartbeat_interval = "500ms", request_timeout = "3s"',
}


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", LONG_TIMEOUTS)
def test_long_timeouts_extend_the_time_to_recover(pattern, simulate):
    options = f"options = {{ {LONG_TIMEOUTS[pattern]} }}"
    text = LATE_LEADER_CRASH.format(duration="15s", at="14800ms", pattern=pattern, options=options)
    assert simulate(text, seed=1).verdict == "pass"


@pytest.mark.thorough
def test_short_grace_period_does_not_fail(simulate):
    text = LATE_LEADER_CRASH.format(duration="2s", at="1800ms", pattern="raft-election", options="")
    assert simulate(text, seed=1).verdict == "pass"
    run = simulate(text, seed=1, overrides=['grace="0s"'])
    assert run.verdict == "pass", "the runner waits until the system serves again"


def test_a_shorter_grace_period_still_shows_lost_data(simulate):
    run = simulate("primary-backup/ack-before-fsync", overrides=['grace="10ms"'])
    assert run.verdict == "fail"
