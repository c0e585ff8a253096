"""`single` with the bank and the shop: a transfer or an order is one local transaction."""

import pytest

from tests.patterns.runs import with_faults

SINGLE = """
duration = "1s"
grace = "300ms"
disk.sync = "5ms"
system = { pattern = "single", nodes = 1, options = { accounts = 4, items = 3, customers = 10, balance = 30 } }
workload = { rate = 40, timeout = "200ms" }
"""

CRASH = {"kind": "crash", "target": "n1", "at": "500ms", "duration": "100ms"}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("kind", ["bank", "order"])
@pytest.mark.parametrize("nodes", [1, 2])
def test_a_crash_and_duplicates_leave_each_request_whole_and_applied_once(kind, nodes, simulate):
    faults = with_faults(CRASH, {"kind": "duplicate", "probability": 0.5})
    run = simulate(SINGLE, overrides=[f"workload.kind={kind}", f"system.nodes={nodes}", faults])

    assert run.verdict == "pass", run.why
    assert run.events("committed")


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["bank", "order"])
def test_a_wiped_disk_fails_although_the_totals_stay_right(kind, simulate):
    run = simulate(SINGLE, overrides=[f"workload.kind={kind}", with_faults(CRASH | {"disk": "wipe"})])

    assert run.violated == {"response-matches-outcome"}
