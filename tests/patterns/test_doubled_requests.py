"""A duplicated request has one effect, or none if the original was refused.

The first two writes are delayed and duplicated, and a third overwrites key 0. If a late copy of the first write took
effect again, the final reads would show the old value.
"""

import pytest

from tests.patterns.runs import Table, with_faults, with_script

STORES = ("single", "quorum-register", "primary-backup", "multi-paxos", "raft")

EXPERIMENT = """
name = "late-copy"
duration = "1500ms"
seed = 1
system = { pattern = "single", nodes = 3 }
workload = { clients = 4, timeout = "300ms" }
"""

FIRST_TWO_WRITES = {"message": "write", "count": 2}
CRASH_OF_N1 = {"kind": "crash", "target": "n1", "at": "550ms", "duration": "50ms"}


def write(at: str, key: int, value: int) -> Table:
    return {"at": at, "node": "n1", "f": "write", "value": [key, value]}


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize("pattern", STORES)
@pytest.mark.parametrize(
    ("at", "delay", "other_faults"),
    [
        pytest.param("1ms", "600ms", [], id="refused"),
        pytest.param("500ms", "700ms", [], id="done"),
        pytest.param("500ms", "700ms", [CRASH_OF_N1], id="done-before-a-crash"),
    ],
)
def test_late_duplicate_of_a_write_has_no_second_effect(pattern, at, delay, other_faults, simulate):
    script = with_script(write(at, key=0, value=1), write(at, key=1, value=1), write("900ms", key=0, value=2))
    faults = with_faults(
        {"kind": "delay", "match": FIRST_TWO_WRITES, "amount": delay},
        {"kind": "duplicate", "match": FIRST_TWO_WRITES},
        *other_faults,
    )

    run = simulate(EXPERIMENT, overrides=[f'system.pattern="{pattern}"', script, faults])

    assert not run.violated, run.why
