"""With `hang_up`, clients notice a crash at once instead of waiting for their timeout.

The outcome "fail" says that a request had no effect, and "info" that it may have had one.

The fixture `simulate`, in `tests/conftest.py`, runs a whole experiment in virtual time.
"""

import pytest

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
hang_up = {hang_up}
[disk]
sync = "6ms"
[[faults]]
kind = "crash"
target = "n1"
at = "1s"
restart_after = "200ms"
"""


MS = 1_000_000
RESTART_NS = (1000 + 200) * MS  # `at` plus `restart_after`
SOON_NS = 300 * MS  # Far below the timeout.


def ended_by_timeout(run):
    return [row for row in run.finished.recording.operations if row.error == ["net-timeout"]]


def answered_soon_after_the_restart(run):
    rows = run.finished.recording.operations
    return [row for row in rows if row.type == "ok" and RESTART_NS < row.time < RESTART_NS + SOON_NS]


def test_clients_that_hang_up_ask_a_node_as_soon_as_it_is_back(simulate):
    run = simulate(EXPERIMENT.format(hang_up="true"))
    assert run.verdict == "pass"
    assert not ended_by_timeout(run)
    assert answered_soon_after_the_restart(run)


def test_without_hang_up_clients_wait_for_their_timeouts(simulate):
    run = simulate(EXPERIMENT.format(hang_up="false"))
    assert ended_by_timeout(run)
    assert not answered_soon_after_the_restart(run)


SHORT = EXPERIMENT.replace("3s", "1300ms").replace('timeout = "2s"', 'timeout = "250ms"')
DUPLICATES = """
[[faults]]
kind = "duplicate"
probability = 1.0
"""


@pytest.mark.parametrize(
    ("hang_up", "extra_faults", "outcomes"),
    [
        ("true", "", {"connection-broken": "info", "connection-refused": "fail"}),
        # A duplicate may reach the restarted node:
        ("true", DUPLICATES, {"connection-broken": "info", "net-timeout": "info"}),
        ("false", "", {"net-timeout": "info"}),
    ],
)
def test_a_request_fails_only_if_it_never_reached_a_running_node(simulate, hang_up, extra_faults, outcomes):
    experiment = SHORT.format(hang_up=hang_up) + extra_faults
    outcomes_by_error = {}
    for seed in range(5):
        for row in simulate(experiment, seed).finished.recording.operations:
            error = row.error[0] if row.error else ""
            if row.f == "write" and error.startswith(("conn", "net")):
                outcomes_by_error.setdefault(error, set()).add(row.type)
    assert outcomes_by_error == {error: {outcome} for error, outcome in outcomes.items()}
