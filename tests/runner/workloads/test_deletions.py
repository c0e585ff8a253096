"""Clients delete only what no write can bring back, and every built-in store serves those deletes."""

from collections import Counter
from random import Random

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.recording.records import NOT_SENT
from chaosctl.runner.workloads.deletions import MAX_OTHER_READS, MAX_STOCK
from chaosctl.runner.workloads.key_value import KeyValueOptions, KeyValueWorkload
from chaosctl.runner.workloads.maelstrom import GSet, GSetOptions
from chaosctl.runner.workloads.parts.around_faults import AroundFaults
from chaosctl.runner.workloads.parts.messaging import Messaging
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.workload import Outcome
from chaosctl.support.errors import BadInput
from tests.conftest import plan_of

NODES = ("n1", "n2", "n3")
STORES = ["single", "primary-backup", "quorum-register", "raft", "multi-paxos"]
OUTCOMES = [Outcome("info", error=["net-timeout"]), Outcome("fail", error=[NOT_SENT]), *[Outcome("ok", [])] * 8]


def key_value(**options):
    return KeyValueWorkload(KeyValueOptions(**options), NODES, {})


def g_set(**options):
    return GSet(GSetOptions(**options), NODES, {})


def served(workload, count):
    """Return the next operations of the load, each of which succeeds before the next one."""
    random = Random(1)
    operations = []
    for _ in range(count):
        operations.append(workload.next(0, random))
        workload.observe(operations[-1], Outcome("ok", []))
    return operations


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("has_keys", [True, False])
def test_a_key_is_deleted_once_after_its_only_write_was_acknowledged(has_keys, seed):
    workload = key_value(deletes=0.2, cas=0.1) if has_keys else g_set(removes=0.2)
    random = Random(seed)
    pending, write_counts, acknowledged, deleted = [], Counter(), set(), set()

    def key_of(operation):
        return operation.value[0] if has_keys else operation.value

    for step in range(600):
        operations = (
            workload.part(AroundFaults).last_writes(3, random) if step % 50 == 0 else [workload.next(0, random)]
        )
        for operation in operations:
            if operation.f in ("delete", "remove"):
                assert key_of(operation) in acknowledged - deleted
                assert write_counts[key_of(operation)] == 1
                deleted.add(key_of(operation))
            elif operation.f != "read":
                assert key_of(operation) not in deleted
                write_counts[key_of(operation)] += 1
        pending += operations
        while len(pending) > 5:
            operation, outcome = pending.pop(random.randrange(len(pending))), random.choice(OUTCOMES)
            workload.observe(operation, outcome)
            if operation.f in ("write", "add") and outcome.type == "ok":
                acknowledged.add(key_of(operation))
            if operation.f in ("delete", "remove") and outcome.type == "fail":
                deleted.remove(key_of(operation))
    assert len(deleted) > 40


@pytest.mark.parametrize("has_keys", [True, False])
def test_over_http_a_key_that_a_fault_has_lost_is_not_deleted(has_keys):
    workload = key_value(deletes=0.1) if has_keys else g_set(removes=0.1)
    workload.part(Messaging).is_over_http = True
    random = Random(1)
    stored = set()

    def serve(operation):
        key = operation.value[0] if has_keys else operation.value
        if operation.f in ("write", "add"):
            stored.add(key)
        elif operation.f != "read":
            stored.remove(key)
        result = [key, 1 if key in stored else None] if has_keys else sorted(stored)
        workload.observe(operation, Outcome("ok", result))
        if probe := workload.part(Probing).follow_up(operation, "n3"):
            serve(probe)

    for _ in range(200):
        serve(workload.next(0, random))
    lost = {key for key in stored if key % 2}
    stored -= lost
    kept = set(stored)
    workload.part(AroundFaults).saw_fault(is_start=True)
    for _ in range(500):
        serve(workload.next(0, random))
    assert kept - stored


def test_deletes_get_their_share_and_leave_writes_for_the_keys_of_the_file():
    operations = served(key_value(deletes=0.1), 2000)
    assert sum(each.f == "delete" for each in operations) == pytest.approx(200, rel=0.2)
    assert sum(each.f == "write" and each.value[0] < 5 for each in operations) == pytest.approx(600, rel=0.2)


def test_a_crash_finds_a_fresh_delete_that_is_read_back_through_every_node():
    workload = key_value(deletes=0.1)
    served(workload, 200)
    workload.part(AroundFaults).read_back()
    delete, *_ = workload.part(AroundFaults).last_writes(1, Random(0))
    assert delete.f == "delete"
    assert {read.node for read in workload.part(AroundFaults).read_back() if read.value == delete.value} == set(NODES)
    assert workload.part(Probing).probe_key("write", delete.value[0]) is None


def test_final_reads_of_a_long_run_are_bounded_and_cover_the_deletes_around_a_fault():
    workload = key_value(deletes=0.5, reads=0)
    before = [each.value[0] for each in served(workload, 3000) if each.f == "delete"]
    workload.part(AroundFaults).saw_fault(is_start=True)
    after = [each.value[0] for each in served(workload, 3000) if each.f == "delete"]
    read = {each.value[0] for each in workload.final()}
    assert read >= {*before[-5:], *after[:5], *after[-5:]}
    assert len(read) < MAX_OTHER_READS + MAX_STOCK + 50 < len(before)


@pytest.mark.parametrize(
    ("workload", "is_checked"),
    [
        ("{}", False),
        ("{ options.deletes = 0.1 }", True),
        ('{ script = [{ at = "1ms", node = "n1", f = "delete", value = 1 }] }', True),
        ('{ kind = "set" }', True),
        ('{ kind = "counter" }', False),
    ],
)
def test_only_a_run_that_deletes_is_checked_for_resurrection(workload, is_checked):
    plan = plan_of(f'duration = "1s"\nsystem.pattern = "eventual"\nworkload = {workload}\n')
    assert ("no-resurrection" in plan.subject.check_names) == is_checked


@pytest.mark.parametrize(
    "workload", ["options.removes = 0.1", 'script = [{ at = "1s", node = "n1", f = "remove", value = 1 }]']
)
def test_a_server_that_cannot_remove_rejects_the_file(workload):
    file = f'duration = "2s"\nfaults = []\nworkload.kind = "g-set"\nworkload.{workload}\nsystem.service.kind = '
    assert "no-resurrection" in plan_of(f'{file}"postgresql"').subject.check_names
    with pytest.raises(BadInput, match="remove"):
        plan_of(f'{file}"nats"')


def test_shares_above_one_are_rejected():
    with pytest.raises(BadInput, match="deletes"):
        plan_of('duration = "1s"\nsystem.pattern = "raft"\nworkload.options.deletes = 0.6\n')


@pytest.mark.conformance
@pytest.mark.parametrize(
    "system",
    [
        '{ pattern = "eventual", options.conflict = "siblings" }',
        '{ pattern = "eventual", options.timestamps = "wall" }',  # Lamport clocks lose writes in a partition.
        '{ pattern = "raft", options.snapshot = 5 }',
        *(f'{{ pattern = "{store}" }}' for store in STORES),
    ],
)
def test_a_store_keeps_deleted_keys_deleted_through_a_crash_and_a_partition(system, simulate):
    run = simulate(f"""
    duration = "2s"
    system = {system}
    workload = {{ rate = 100, options.deletes = 0.2 }}
    faults = [
        {{ kind = "crash", target = "n1", at = "600ms", restart_after = "200ms" }},
        {{ kind = "partition", shape = "isolate", target = "n2", at = "1200ms", duration = "400ms" }},
    ]
    """)
    assert run.verdict == "pass", run.why
    assert run.finished.verdict.checks["no-resurrection"].result == "pass"
    assert run.outcomes("delete").count("ok") > 5


@pytest.mark.thorough
def test_a_random_load_finds_that_keys_come_back_without_tombstones(simulate):
    run = simulate("""
    duration = "2s"
    seed = 1
    system = { pattern = "eventual", broken = "no-tombstones" }
    workload = { rate = 60, options.deletes = 0.2 }
    faults = [{ kind = "crash", target = "n3", at = "600ms", restart_after = "400ms" }]
    """)
    assert "no-resurrection" in run.violated


@pytest.mark.thorough
def test_a_tombstone_wins_even_if_the_clock_of_its_node_is_behind(simulate):
    run = simulate("""
    duration = "1s"
    system = { pattern = "eventual", options.timestamps = "wall" }
    faults = [{ kind = "clock", target = "n2", offset = "-5s", at = "10ms" }]
    workload.script = [
        { at = "100ms", node = "n1", f = "write", value = [0, 7] },
        { at = "300ms", node = "n2", f = "delete", value = 0 },
        { at = "500ms", node = "n3", f = "read", value = 0 },
    ]
    """)
    assert run.outcomes("delete") == ["ok"]
    assert all(row.value[1] is None for row in run.finished.recording.operations if row.f == "read")


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("broken", "exit_code"), [("", 0), ("ack-before-fsync", 1)])
def test_the_model_checker_judges_a_store_that_deletes(broken, exit_code, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "store.toml").write_text(f"""
    duration = "1s"
    system = {{ pattern = "single", nodes = 1, broken = "{broken}" }}
    workload.options.deletes = 0.1
    verify = {{ operations = 3, timers = 0, crashes = 1 }}
    """)
    result = CliRunner().invoke(app, ["verify", "store.toml", "--workers", "1"])
    assert result.exit_code == exit_code, result.output
