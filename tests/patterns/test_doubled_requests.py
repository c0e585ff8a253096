"""A client's request that the network brings twice has one effect, or none where it was refused."""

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
amount = "{late}"
[[faults]]
kind = "duplicate"
match = {{ message = "write", count = 2 }}
{more}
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
    ("at", "late", "more"),
    [("1ms", "600ms", ""), ("500ms", "700ms", ""), ("500ms", "700ms", CRASH)],
    ids=["refused", "done", "done-before-a-crash"],
)
def test_write_whose_copy_comes_later_than_the_next_write_has_one_effect(pattern, at, late, more, simulate):
    run = simulate(LATE_COPY.format(pattern=pattern, at=at, late=late, more=more))
    assert not run.violated, run.why
