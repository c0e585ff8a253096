"""Fencing tokens: the executor, the resource, and both under each election.

The leader's executor writes to a shared resource, with its term as a token. The resource refuses tokens older
than one it has seen.

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

import pytest

from chaosctl.node.messages import ErrorCode, RpcError
from chaosctl.patterns.elections.bully import BULLY, BullyOptions
from chaosctl.patterns.elections.fencing import Executor, Resource, Work, WorkOk, Write, Written
from chaosctl.patterns.elections.leadership import WhoLeads, WhoLeadsOk
from tests.patterns.fake_calls import FakeCalls

pytestmark = pytest.mark.thorough

NODES = ["n1", "n2", "n3", "n4", "n5", "n6"]
ELECTIONS = ("bully", "ring", "raft-election", "lease")
UNAVAILABLE = f"^{ErrorCode.TEMPORARILY_UNAVAILABLE.value}:"
"""Matches the text of an RpcError with this code."""


class ExecutorCalls(FakeCalls):
    """Answers each RPC from a table that maps (node, message type) to a reply or an error."""

    def answer_with(self, answers: dict) -> None:
        self.answers = answers

    async def rpc(self, dest, body, _timeout, _answer):
        self.log.append(("rpc", dest, body))
        answer = self.answers[dest, type(body)]
        if isinstance(answer, RpcError):
            raise answer
        return answer


async def start_role(kind: type, name: str = "n1") -> tuple:
    calls = ExecutorCalls(name, NODES, BullyOptions(), [])
    calls.placement = {role: tuple(hosts) for role, hosts in BULLY.place(NODES, {"resource": ["n6"]}).items()}
    role = kind(calls)
    await role.start()
    return role, calls


# The executor and the resource.


@pytest.mark.trio
async def test_executor_uses_the_local_term_as_its_token():
    role, calls = await start_role(Executor)
    calls.answer_with({("n1", WhoLeads): WhoLeadsOk(leader="n1", term=9), ("n6", Write): Written(position=4)})
    await role.on_work(Work(src="c1", msg_id=3))
    assert ("rpc", "n6", Write(token=9, client="c1", client_msg_id=3)) in calls.log
    assert calls.replied == [WorkOk(holder="n1", token=9, position=4)]


@pytest.mark.trio
async def test_follower_forwards_work_at_most_once():
    role, calls = await start_role(Executor)
    done = WorkOk(holder="n5", token=9, position=4)
    calls.answer_with({("n1", WhoLeads): RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, leader="n5"), ("n5", Work): done})
    await role.on_work(Work(src="c1"))
    assert calls.replied == [done]
    with pytest.raises(RpcError, match=UNAVAILABLE):
        await role.on_work(Work(src="n2", forwarded=True))


@pytest.mark.trio
async def test_executor_writes_nothing_if_the_leader_query_times_out():
    role, calls = await start_role(Executor)
    calls.answer_with({("n1", WhoLeads): RpcError(ErrorCode.TIMEOUT, "timeout")})
    with pytest.raises(RpcError, match=UNAVAILABLE):
        await role.on_work(Work(src="c1"))
    assert not [entry for entry in calls.log if isinstance(entry[2], Write)]


@pytest.mark.trio
async def test_resource_refuses_old_tokens_across_restarts():
    role, calls = await start_role(Resource, "n6")
    await role.on_write(Write(src="n1", token=5))
    await role.on_write(Write(src="n2", token=9))
    for resource in (role, Resource(calls)):
        await resource.start()
        with pytest.raises(RpcError, match="token 5"):
            await resource.on_write(Write(src="n1", token=5))
    assert calls.replied == [Written(position=1), Written(position=2)]


def test_resource_can_be_placed_apart():
    placement = BULLY.place(NODES, {"resource": ["n6"]})
    assert placement == {"member": NODES[:5], "executor": NODES[:5], "resource": ["n6"]}
    assert BULLY.place(NODES, {})["member"] == NODES


# Whole runs.


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", ELECTIONS)
def test_isolated_leader_does_no_damage(pattern, simulate):
    run = simulate("elections/partial-partition", seed=2, overrides=[f"system.pattern='{pattern}'"])
    assert run.verdict == "pass"
    assert run.metric("unfenced-writes") == 0


@pytest.mark.conformance
def test_fencing_refuses_the_writes_of_a_second_leader(simulate):
    damaged = simulate("bully/no-fencing")
    fenced = simulate("bully/both-sides-work")
    majority_rule = simulate("bully/two-sides-work")
    assert (damaged.verdict, fenced.verdict, majority_rule.verdict) == ("fail", "pass", "pass")
    assert damaged.metric("unfenced-writes") > 10
    assert fenced.metric("unfenced-writes") == 0
    assert fenced.metric("fenced-writes") > 10
    assert (majority_rule.metric("unfenced-writes"), majority_rule.metric("fenced-writes")) == (0, 0)
