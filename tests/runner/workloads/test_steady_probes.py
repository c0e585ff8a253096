"""Probes of rare operations decide a limit on downtime, and leave the load as it is."""

import pytest

from chaosctl.node.messages import ErrorCode, RpcError
from chaosctl.patterns.transactions.txn_store import TxnStore
from chaosctl.recording.calls import calls_of, workload_calls

pytestmark = pytest.mark.thorough

LIMIT = 'expect.thresholds=["downtime < 500ms"]'

RARE_READS = """
duration = "3s"
system = { pattern = "quorum-register" }
workload = { rate = 50, sticky = true, options = { reads = 0.05 } }
faults = [{ kind = "crash", target = "n2", at = "1s", restart_after = "1500ms" }]
"""

RARE_WRITES = """
duration = "3s"
system = { pattern = "eventual", options = { w = 3, handoff = false } }
workload = { rate = 50, options = { reads = 0.999 } }
faults = [{ kind = "crash", target = "n3", at = "1s", restart_after = "1500ms" }]
"""
"""With `w = 3`, no write can succeed during the 1.5 s of the crash."""

RARE_CAS = """
duration = "3s"
system = { pattern = "raft" }
workload = { rate = 50, options = { cas = 0.01 } }
faults = [{ kind = "crash", target = "leader", at = "1s", restart_after = "1s" }]
"""


def probes_of(run):
    return [call for call in calls_of(run.recording) if call.invoked.steady]


@pytest.mark.conformance
def test_rare_reads_are_probed_if_a_limit_needs_them(simulate):
    plain = simulate(RARE_READS, seed=1).finished
    limited = simulate(RARE_READS, seed=1, overrides=[LIMIT]).finished

    assert plain.metrics.find("downtime", f="read").upper_bound > 0.5
    assert limited.metrics.find("downtime", f="read").upper_bound < 0.5
    assert limited.verdict.verdict == "pass"
    assert {call.invoked.f for call in probes_of(limited)} == {"read"}
    due_ns = [[call.due_ns for call in workload_calls(run.recording)] for run in (plain, limited)]
    assert due_ns[0] == due_ns[1]


def test_a_read_that_the_load_never_sends_is_probed(simulate):
    run = simulate(RARE_READS, seed=1, overrides=[LIMIT, "workload.options.reads=0.0005"]).finished
    assert run.metrics.find("downtime", f="read").upper_bound < 0.5


@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("kind", ["key-value", "set", "counter"])
@pytest.mark.parametrize(("w", "verdict"), [(3, "fail"), (1, "pass")])
def test_an_outage_of_rare_writes_misses_the_limit(simulate, kind, w, verdict):
    overrides = [LIMIT, f"workload.kind={kind}", f"system.options.w={w}"]
    run = simulate(RARE_WRITES, seed=1, overrides=overrides).finished

    assert run.verdict.verdict == verdict
    at_least, at_most = run.verdict.thresholds[0].bounds
    assert at_least <= (1.5 if w == 3 else 0) <= at_most
    keys_of_others = {call.invoked.value[0] for call in calls_of(run.recording) if not call.invoked.steady}
    assert keys_of_others.isdisjoint(call.invoked.value[0] for call in probes_of(run))


def test_probes_use_only_the_keys_of_the_file_if_it_allows_no_others(simulate):
    run = simulate(RARE_WRITES, seed=1, overrides=[LIMIT, "workload.options.canaries=0"]).finished
    assert run.verdict.thresholds[0].result == "fail"
    assert {call.invoked.value[0] for call in probes_of(run)} == set(range(5))


@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("target", "result"), [("leader", "pass"), ("majority", "fail")])
def test_a_limit_on_a_rare_cas_is_decided(simulate, target, result):
    experiment = RARE_CAS.replace('"leader"', f'"{target}"').replace('after = "1s"', 'after = "1800ms"')
    run = simulate(experiment, seed=1, overrides=['expect.thresholds=["downtime < 1s for cas"]']).finished

    assert run.verdict.verdict == result
    assert any(call.invoked.f == "cas" and call.outcome == "ok" for call in probes_of(run))


@pytest.mark.parametrize(
    ("pattern", "options", "kinds"),
    [
        ("split-brain", "{ reads = 0.98, deposits = 0.01 }", {"deposit", "withdraw"}),
        ("two-phase-commit", "{ audits = 0.99 }", {"transfer"}),
    ],
)
def test_probes_without_keys_violate_no_check(simulate, pattern, options, kinds):
    experiment = f'duration = "2s"\nsystem.pattern = "{pattern}"\nworkload = {{ rate = 50, options = {options} }}'
    run = simulate(experiment, seed=1, overrides=[LIMIT]).finished

    assert {call.invoked.f for call in probes_of(run)} == kinds
    assert run.verdict.verdict == "pass"


@pytest.mark.conformance
def test_writes_that_are_not_rare_get_no_probes(simulate):
    run = simulate(RARE_WRITES, seed=1, overrides=[LIMIT, "workload={ rate = 100, options.reads = 0.6 }"]).finished
    assert [call for call in probes_of(run) if call.invoked.f != "read"] == []


@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("w", "result"), [(3, "fail"), (1, "pass")])
def test_a_closed_loop_probes_its_rare_writes(simulate, w, result):
    load = "workload={ clients = 3, options.reads = 0.99999 }"
    overrides = [LIMIT, load, f"system.options.w={w}", "network.latency=10ms"]
    assert simulate(RARE_WRITES, seed=1, overrides=overrides).finished.verdict.thresholds[0].result == result


@pytest.mark.conformance
@pytest.mark.parametrize("reads", [0.5, 0.9999])
@pytest.mark.parametrize(("read_only_until_s", "verdict"), [(3, "fail"), (0, "pass")])
def test_read_only_transactions_hide_no_outage_of_writes(simulate, monkeypatch, reads, read_only_until_s, verdict):
    execute = TxnStore.execute

    async def execute_unless_read_only(store, operations):
        if 1 <= store.now() < read_only_until_s and any(operation.f != "r" for operation in operations):
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "read-only")
        return await execute(store, operations)

    monkeypatch.setattr(TxnStore, "execute", execute_unless_read_only)
    experiment = f"""
        duration = "4s"
        system.pattern = "txn-store"
        workload = {{ rate = 100, options.reads = {reads} }}
        expect.thresholds = ["downtime < 500ms", "downtime < 500ms for txn"]
    """
    run = simulate(experiment, seed=1).finished

    assert [each.result for each in run.verdict.thresholds] == [verdict, verdict]
    assert run.verdict.verdict == verdict
