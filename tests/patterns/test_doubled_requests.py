"""A duplicated request has one effect, or none if the original was refused.

A scripted write has the value `[key, value]`. The first two writes are delayed and duplicated, and a third
overwrites key 0. The `simulate` fixture (tests/conftest.py) runs an experiment, given as TOML or by its name in
experiments/ or tests/experiments/.
"""

import pytest

STORES = ("single", "quorum-register", "primary-backup", "no-partition", "multi-paxos", "raft")

LATE_COPY = """
name = "late-copy"
duration = "1500ms"
seed = 1
[system]
pattern = "{pattern}"
nodes = 3
[workload]
clients = 4
timeout = "300ms"
script = [
  {{ at = "{at}", node = "n1", f = "write", value = [0, 1] }},
  {{ at = "{at}", node = "n1", f = "write", value = [1, 1] }},
  {{ at = "900ms", node = "n1", f = "write", value = [0, 2] }},
]
[[faults]]
kind = "delay"
match = {{ message = "write", count = 2 }}
amount = "{delay}"
[[faults]]
kind = "duplicate"
match = {{ message = "write", count = 2 }}
{extra_fault}
"""

CRASH = """
[[faults]]
kind = "crash"
target = "n1"
at = "550ms"
duration = "50ms"
"""


@pytest.mark.parametrize("pattern", STORES)
@pytest.mark.parametrize(
    ("at", "delay", "extra_fault"),
    [("1ms", "600ms", ""), ("500ms", "700ms", ""), ("500ms", "700ms", CRASH)],
    ids=["refused", "done", "done-before-a-crash"],
)
def test_late_duplicate_of_a_write_has_no_second_effect(pattern, at, delay, extra_fault, simulate):
    run = simulate(LATE_COPY.format(pattern=pattern, at=at, delay=delay, extra_fault=extra_fault))
    assert not run.violated, run.why
