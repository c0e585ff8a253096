"""Guarantees and costs of a saga, one transfer at a time.

n1 orchestrates. The account a0 is on n2 and a1 on n3, and both open with 100. A `gid` identifies a transfer,
and `GID/back` its compensation. A point, such as `n1/role.decision:pre`, is the moment before (`pre`) or after
(`post`) a step of a role.
"""

import pytest

from tests.patterns.runs import (
    crash_at,
    final_balances,
    sent_messages,
    stall_at,
    syncing_nodes,
    transfer,
    types_between_nodes,
    with_faults,
    with_script,
)

SAGA = """
name = "one-transfer"
duration = "1s"
seed = 1
[system]
pattern = "saga"
nodes = 3
options = { accounts = 4, max_balance = 110 }
[workload]
clients = 3
timeout = "700ms"
"""
ACCEPTED_TRANSFER = with_script(transfer(10))
REFUSED_TRANSFER = with_script(transfer(11))  # a1 starts at 100, so this exceeds its limit.

MUTE_N2_AFTER_ITS_STEP = {
    "kind": "partition",
    "shape": "one-way",
    "from": "n2",
    "when": {"message": "execute", "to": "n3"},
    "duration": "400ms",
}


def test_transfer_between_two_nodes_takes_four_messages_and_four_syncs(simulate):
    run = simulate(SAGA, overrides=[ACCEPTED_TRANSFER])
    assert types_between_nodes(run) == ["execute", "done"] * 2
    assert len(syncing_nodes(run)) == 4
    assert final_balances(run) == {"a0": 90, "a1": 110}


def test_transfer_is_undone_and_fails_if_its_last_step_is_refused(simulate):
    run = simulate(SAGA, overrides=[REFUSED_TRANSFER])
    assert run.outcomes("transfer") == ["fail"]
    assert [event["gid"] for event in run.events("committed")] == ["c1-1", "c1-1/back"]
    assert final_balances(run) == {"a0": 100, "a1": 100}


@pytest.mark.thorough
@pytest.mark.parametrize("point", ["begin:post", "rpc.execute:post", "end:pre", "end:post"])
def test_orchestrator_resumes_its_steps_after_a_crash(point, simulate):
    run = simulate(SAGA, overrides=[ACCEPTED_TRANSFER, with_faults(crash_at(f"n1/orchestrator.{point}"))])
    assert run.verdict != "fail", run.why
    assert final_balances(run) == {"a0": 90, "a1": 110}


def test_restarted_orchestrator_retries_a_step_that_times_out(simulate):
    """The last step may be done already, so a timeout of the repeated first step must not start a compensation."""
    faults = with_faults(crash_at("n1/orchestrator.end:pre"), MUTE_N2_AFTER_ITS_STEP)
    run = simulate(SAGA, overrides=[ACCEPTED_TRANSFER, faults])
    executed_at = [row.dest for row in sent_messages(run) if row.type == "execute"]
    assert executed_at[:4] == ["n2", "n3", "n2", "n2"]
    assert run.verdict != "fail", run.why
    assert final_balances(run) == {"a0": 90, "a1": 110}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("point", ["decision:pre", "decision:post", "rpc.compensate:post"])
def test_orchestrator_resumes_compensation_after_a_crash(point, simulate):
    run = simulate(SAGA, overrides=[REFUSED_TRANSFER, with_faults(crash_at(f"n1/orchestrator.{point}"))])
    assert run.verdict != "fail", run.why
    assert final_balances(run) == {"a0": 100, "a1": 100}


@pytest.mark.thorough
@pytest.mark.parametrize("step", ["step:pre", "step:post", "refuse:post", "compensate:pre", "compensate:post"])
@pytest.mark.parametrize("node", ["n2", "n3"])
def test_participant_crash_repeats_no_effect(node, step, simulate):
    run = simulate(SAGA, overrides=[REFUSED_TRANSFER, with_faults(crash_at(f"{node}/participant.{step}"))])
    assert run.verdict != "fail", run.why
    assert final_balances(run) == {"a0": 100, "a1": 100}


def test_step_is_not_refused_once_a_duplicate_has_executed_it(simulate):
    """While the refusal stalls, a second transfer makes room in a1, and the repeated step succeeds."""
    script = with_script(transfer(11), transfer(5, source="a1", dest="a0", at="230ms"))
    run = simulate(SAGA, overrides=[script, with_faults(stall_at("n3/participant.refuse:pre", "300ms"))])
    assert final_balances(run) == {"a0": 94, "a1": 106}
    assert "error" not in types_between_nodes(run)
