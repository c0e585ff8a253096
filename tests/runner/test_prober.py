"""Only what a probe shows is an outage: no stray failure of the workload, and none from before the wait."""

from random import Random
from unittest.mock import Mock

import pytest
import trio

from chaosctl.recording.records import Operation
from chaosctl.runner.health import Health
from chaosctl.runner.prober import Prober
from chaosctl.runner.routes import MustServe
from chaosctl.runner.workloads.operation_types import OperationTypes
from chaosctl.runner.workloads.workload import Invocation


def workload_with(**probing_methods):
    probing = Mock(kind_of=lambda call: call.f, **probing_methods)
    return Mock(part=lambda _kind: probing, operation_types=OperationTypes(), operations=())


@pytest.mark.parametrize("stuck", [[], ["2"]])
def test_only_a_key_without_any_answer_is_unserved(stuck):
    workload = workload_with(keys_of=lambda call: [call.value])
    health = Health(workload, MustServe.EVERY_NODE, is_removed=lambda _node: False)
    now_ns = 0

    def read_all(failing):
        for key in "012":
            row = Operation(index=0, time=now_ns, process=0, type="fail" if key in failing else "ok", f="read")
            health.saw_outcome(Invocation("read", key), "n1", now_ns, row)

    async def finish_round(_pause_ns):
        nonlocal now_ns
        now_ns += 1
        read_all(failing=[str(now_ns % 2), *stuck])  # The keys 0 and 1 fail in turns.

    read_all(failing=[])
    read_all(failing=["0", *stuck])
    prober = Prober(health, Mock(), workload, Mock(now_ns=lambda: now_ns), Random(0), finish_round)

    assert [failure.key for failure in trio.run(prober.probe_keys, 45)] == stuck


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(("first_round_with_write", "unserved"), [(0, ["write"]), (5, ["write"]), (1000, [])])
def test_an_old_failure_counts_only_if_a_probe_repeats_it(first_round_with_write, unserved):
    workload = workload_with(keys_of=lambda _call: [])
    workload.next = lambda *_: Invocation("write" if len(rounds) >= first_round_with_write else "read", 1)
    health = Health(workload, MustServe.EVERY_NODE, is_removed=lambda _node: False)
    rounds = []

    def send(call, node):
        row = Operation(index=0, time=0, process=0, type="fail" if call.f == "write" else "ok", f=call.f)
        health.saw_outcome(call, node, 0, row)

    async def finish_round(pause_ns):
        rounds.append(pause_ns)

    send(Invocation("write", 1), "n1")
    prober = Prober(health, Mock(send_probe=send), workload, Mock(now_ns=lambda: len(rounds)), Random(0), finish_round)

    assert [failure.kind for failure in trio.run(prober.probe_routes, health.unproven_routes, 3)] == unserved


@pytest.mark.parametrize(("leader", "unserved"), [("n2", []), (None, ["n1", "n2"])])
def test_a_key_that_a_follower_rejects_is_tried_at_the_other_nodes(leader, unserved):
    workload = workload_with(keys_of=lambda call: [call.value], probe_key=Invocation)
    workload.configure_mock(nodes=["n1", "n2"])
    health = Health(workload, MustServe.EVERY_NODE_OR_LEADER, is_removed=lambda _node: False)
    rounds = []

    def send(call, node, leader=leader):
        outcome = {"type": "ok"} if node == leader else {"type": "fail", "error": ["temporarily-unavailable"]}
        health.saw_outcome(call, node, 0, Operation(index=0, time=len(rounds), process=0, f=call.f, **outcome))

    async def finish_round(pause_ns):
        rounds.append(pause_ns)

    send(Invocation("write", 1), "n1", leader="n1")
    send(Invocation("write", 1), "n1")
    prober = Prober(health, Mock(send_probe=send), workload, Mock(now_ns=lambda: len(rounds)), Random(0), finish_round)

    assert [failure.node for failure in trio.run(prober.probe_keys, 3)] == unserved


@pytest.mark.parametrize("stuck", [set(), {2}, set(range(400))], ids=["none", "one", "all"])
def test_keys_that_recover_do_not_prolong_the_wait_and_unprobed_ones_do_not_count(stuck):
    workload = workload_with(keys_of=lambda call: [call.value], probe_key=Invocation)
    health = Health(workload, MustServe.EVERY_NODE, is_removed=lambda _node: False)
    rounds, probed = [], set()

    def report(key, outcome):
        row = Operation(index=0, time=len(rounds), process=0, type=outcome, f="read")
        health.saw_outcome(Invocation("read", key), "n1", 0, row)

    def send(call, _node):
        probed.add(call.value)
        report(call.value, "fail" if call.value in stuck else "ok")

    async def finish_round(pause_ns):
        rounds.append(pause_ns)

    for key in range(400):
        report(key, "ok")
        report(key, "fail")
    prober = Prober(health, Mock(send_probe=send), workload, Mock(now_ns=lambda: len(rounds)), Random(0), finish_round)

    assert {int(failure.key) for failure in trio.run(prober.probe_keys, 10)} == stuck & probed
    assert len(rounds) == 10
