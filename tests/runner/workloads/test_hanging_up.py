"""With `hang_up`, clients notice a crash at once instead of waiting for their timeout.

The outcome "fail" says that a request had no effect, and "info" that it may have had one.
"""

import pytest

from chaosctl.support.units import NS_PER_MS

EXPERIMENT = """
name = "hangs-up"
duration = "3s"
grace = "500ms"
seed = 4
[system]
pattern = "single"
nodes = 1
[workload]
kind = "key-value"
clients = 2
max_clients = 2
rate = 200
timeout = "2s"
hang_up = true
[disk]
sync = "6ms"
[[faults]]
kind = "crash"
target = "n1"
at = "1s"
restart_after = "200ms"
"""


NO_HANG_UP = "workload.hang_up=false"
RESTART_NS = (1000 + 200) * NS_PER_MS  # `at` plus `restart_after`
SOON_NS = 300 * NS_PER_MS  # Far below the timeout.


def timed_out_operations(run):
    return [row for row in run.finished.recording.operations if row.error == ["net-timeout"]]


def successes_soon_after_the_restart(run):
    rows = run.finished.recording.operations
    return [row for row in rows if row.type == "ok" and RESTART_NS < row.time < RESTART_NS + SOON_NS]


@pytest.mark.thorough
def test_clients_that_hang_up_ask_a_node_as_soon_as_it_is_back(simulate):
    run = simulate(EXPERIMENT)
    assert run.verdict == "pass"
    assert not timed_out_operations(run)
    assert successes_soon_after_the_restart(run)


@pytest.mark.thorough
def test_without_hang_up_clients_wait_for_their_timeouts(simulate):
    run = simulate(EXPERIMENT, overrides=[NO_HANG_UP])
    assert timed_out_operations(run)
    assert not successes_soon_after_the_restart(run)


SHORT_TIMEOUT = ["duration=1300ms", "workload.timeout=250ms"]
CRASH_AND_DUPLICATES = """faults=[
    { kind = "crash", target = "n1", at = "1s", restart_after = "200ms" },
    { kind = "duplicate", probability = 1.0 },
]"""
CONNECTION_ERRORS = {"connection-broken", "connection-refused", "net-timeout"}
SEEDS = range(5)
"""Several runs, because a single crash may find no write under way."""


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        pytest.param([], {"connection-broken": {"info"}, "connection-refused": {"fail"}}, id="hang up"),
        pytest.param(
            [CRASH_AND_DUPLICATES],
            {"connection-broken": {"info"}, "net-timeout": {"info"}},
            id="a duplicate may reach the restarted node",
        ),
        pytest.param([NO_HANG_UP], {"net-timeout": {"info"}}, id="no hang up"),
    ],
)
def test_a_request_fails_only_if_it_never_reached_a_running_node(simulate, overrides, expected):
    outcomes_by_error = {}
    for seed in SEEDS:
        run = simulate(EXPERIMENT, seed, overrides=[*SHORT_TIMEOUT, *overrides])
        for row in run.finished.recording.operations:
            if row.f == "write" and row.error and row.error[0] in CONNECTION_ERRORS:
                outcomes_by_error.setdefault(row.error[0], set()).add(row.type)

    assert outcomes_by_error == expected
