"""A correct protocol passes although it behaves unlike ours, and its twin with a bug still fails."""

from pathlib import Path

import pytest

import chaosctl

PATTERN = """
from dataclasses import replace

from chaosctl import AlwaysResponding, ErrorCode, RpcError
from chaosctl.patterns.consensus import raft


class Store(raft.ReplicatedStore):
    async def start(self):
        await super().start()
        self.started = self.now()
        if members := {members}:
            self.emit("members_changed", members=members)

    async def ask_leader(self, request, question):
        follows, is_late = self.leader != self.node_id, self.now() > self.started + 0.7
        if {condition}:
            {reaction}
        await super().ask_leader(request, question)


OTHER = replace(raft.RAFT, name="other", grace=0.4, roles={roles}(raft.RAFT.roles | dict(store=Store)))
"""

EXPERIMENT = """
name = "other"
duration = "800ms"
system = { pattern = "other.py", nodes = 3 }
workload = { rate = 30, timeout = "100ms" }
faults = [
    { kind = "delay", target = "n1", amount = "1ms", duration = "300ms" },
    { kind = "partition", shape = "isolate", target = "leader", at = "400ms", duration = "400ms" },
]
"""
"""The first fault starts at time 0, so chaosctl never sees how the healthy system behaves."""

REFUSE = "raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE)"
IGNORE = "return"


def run(condition, reaction, roles="dict", members=None):
    Path("other.py").write_text(PATTERN.format(condition=condition, reaction=reaction, roles=roles, members=members))
    Path("other.toml").write_text(EXPERIMENT)
    return chaosctl.run("other.toml", simulate=True, seed=1)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("condition", "reaction"), [("follows", REFUSE), ("follows and not is_late", IGNORE)])
@pytest.mark.parametrize(("roles", "verdict"), [("dict", "pass"), ("AlwaysResponding", "fail")])
def test_a_node_may_refuse_or_wait_unless_its_pattern_promises_more(condition, reaction, roles, verdict):
    result = run(condition, reaction, roles)
    assert result.verdict == result.checks["progress"].result == verdict, result.why


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("condition", "reaction"),
    [
        ("follows or is_late", REFUSE),
        ("self.node_id == 'n1'", REFUSE),  # The other follower serves.
        ("follows and is_late", "raise RpcError(ErrorCode.TIMEOUT)"),
        ("type(request).__name__ == 'Write'", REFUSE),
    ],
)
def test_a_protocol_that_is_stuck_for_good_fails(condition, reaction):
    result = run(condition, reaction)
    assert result.checks["progress"].result == "fail", result.why


@pytest.mark.thorough
@pytest.mark.parametrize(("members", "verdict"), [(["n1", "n2"], "pass"), (["n1", "n2", "n3"], "fail")])
def test_only_a_removed_node_may_stay_silent(members, verdict):
    progress = run("self.node_id == 'n3'", IGNORE, members=members).checks["progress"]
    assert progress.result == verdict, progress.why
