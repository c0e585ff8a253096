"""The names of a workload and of its operations are only labels: no verdict and no metric depends on them."""

import dataclasses
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.analysis.verdict.decide import judge
from chaosctl.experiment.load import load
from chaosctl.recording.files.measurements import RunMetrics
from chaosctl.recording.files.verdict_document import VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.workloads import WORKLOADS
from chaosctl.support.errors import BadInput
from tests.analysis.checks.record_services import CHECKS, Service, Simulation
from tests.conftest import text_of

SUFFIX = "-renamed"


def forgetful(*checks: str) -> str:
    """Return an experiment in which the only node loses all its data."""
    return f"""
    name = "forgetful"
    seed = 1
    duration = "1s"
    system = {{ pattern = "{Path(__file__).with_name("forgetful.py").as_posix()}", nodes = 1 }}
    workload = {{ rate = 60, timeout = "200ms" }}
    faults = [{{ kind = "crash", target = "n1", at = "500ms", duration = "100ms" }}]
    expect = {{ checks = {list(checks)} }}
    """


# For each workload: an experiment, and the check that its bug violates, if it has one.
CASES = {
    "g-set": (forgetful("set-full", "set-no-stale-reads"), "set-full"),
    "bank": ("saga/not-idempotent", "conservation"),
    "echo": (forgetful("echo"), None),
    "unique-ids": (forgetful("unique-ids"), "unique-ids"),
    "broadcast": (forgetful("set-full"), "set-full"),
    "g-counter": (forgetful("counter-bounds", "counter-no-stale-reads"), "counter-no-stale-reads"),
    "pn-counter": (forgetful("counter-bounds"), "counter-bounds"),
    "kafka": (forgetful("kafka"), "kafka"),
    "queue": (forgetful("total-queue", "at-most-once", "fifo-queue"), "total-queue"),
    "lock": (forgetful("mutual-exclusion", "fencing-tokens", "free-lock-granted"), "fencing-tokens"),
    "key-value": ("single/ack-before-fsync", "durability"),
    "set": ("eventual/lossy", None),
    "counter": ("eventual/lossy", None),
    "leadership": ("raft-election/vote-counter", "elected-by-quorum"),
    "fenced-work": ("bully/no-fencing", "fencing"),
    "consensus": ("paxos/no-accept-quorum", "agreement"),
    "suspects": ("failure-detector/suspects-forever", "eventual-accuracy"),
    "tasks": ("leader-workers/not-idempotent", "idempotency"),
    "order": ("saga/order-crash", None),
    "account": ("split-brain/ack-before-replication", "replicated-before-ack"),
    "shop": ("orders/not-idempotent", "idempotency"),
    "txn-list-append": ("txn-store/lost-update", "snapshot-isolation"),
    "txn-rw-register": ("txn-store/registers", None),
}

ONLY_FOR_SERVICES = {"none", "application", "records"}
"""A service cannot have a workload of the user."""


def write_subclass(workload: str) -> str:
    """Write a user's file with a subclass that changes nothing, and return its path."""
    module, name = WORKLOADS[workload].split(":")
    file = Path("mine.py").absolute()
    file.write_text(f"from {module} import {name}\n\n\nclass Mine({name}):\n    pass\n", encoding="utf-8")
    return file.as_posix()


def with_renamed_operations(recording: Recording) -> Recording:
    def renamed(name: str) -> str:
        return name if name == "broadcast" else name + SUFFIX  # For this name, reports call an element a message.

    info = recording.info
    verbs = {renamed(name): verb for name, verb in info.semantics.verbs.items()}
    traffic = replace(info.load, read_only=tuple(map(renamed, info.load.read_only)))
    return dataclasses.replace(
        recording,
        info=replace(info, semantics=replace(info.semantics, verbs=verbs), load=traffic),
        operations=[replace(row, f=renamed(row.f)) for row in recording.operations],
    )


def findings(verdict: VerdictDocument, metrics: RunMetrics) -> object:
    """Return both as plain data, with the original names of the operations."""
    encoded = msgspec.json.encode({"verdict": verdict, "metrics": dict(metrics)})
    return msgspec.json.decode(encoded.replace(SUFFIX.encode(), b""))


def test_every_workload_has_a_case():
    assert CASES.keys() == WORKLOADS.keys() - ONLY_FOR_SERVICES


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, 2))
@pytest.mark.parametrize("workload", CASES)
def test_a_subclass_with_other_names_gets_the_same_verdict_and_metrics(simulate, workload):
    experiment, violated_check = CASES[workload]
    built_in = simulate(experiment, overrides=[f'workload.kind="{workload}"'])
    if violated_check:
        assert violated_check in built_in.violated
    else:
        assert built_in.verdict == "pass"
    expected = findings(built_in.finished.verdict, built_in.finished.metrics)

    mine = simulate(experiment, overrides=[f'workload.kind="{write_subclass(workload)}"']).finished
    assert findings(mine.verdict, mine.metrics) == expected

    recording = with_renamed_operations(mine.recording)
    metrics = measure_all(recording, ())
    verdict = judge(recording, mine.plan.experiment.expect, mine.plan.subject.check_names, metrics)
    assert findings(verdict, metrics) == expected


@pytest.mark.thorough
@pytest.mark.rows(ci=2)
@pytest.mark.parametrize("bug", ["", "forgets deletes", "forgets records", "forgets requests", "forgets its index"])
def test_records_with_other_names_get_the_same_results_and_metrics(bug):
    def results(recording: Recording) -> bytes:
        checks = {name: judge_check(name, recording) for name in CHECKS}
        verdicts = {name: (check.result, check.why, check.counts) for name, check in checks.items()}
        return msgspec.json.encode([verdicts, dict(measure_all(recording, ()))]).replace(SUFFIX.encode(), b"")

    built_in = Simulation(Service(bug=bug), seed=1).run().recording()
    mine = dataclasses.replace(built_in, info=replace(built_in.info, workload="mine.py"))
    assert results(with_renamed_operations(mine)) == results(built_in)


@pytest.mark.parametrize("workload", ["key-value", "g-set", "pn-counter", "kafka", "txn-list-append", "set"])
def test_a_node_gets_the_same_default_checks_with_a_subclass(workload):
    def default_checks(kind: str) -> list[str]:
        text = f'duration = "1s"\nsystem = {{ command = ["node"], nodes = 1 }}\nworkload = {{ kind = "{kind}" }}\n'
        return list(load(text, catalogue()).expect.checks)

    assert default_checks(write_subclass(workload)) == default_checks(workload)


def test_a_subclass_may_not_use_more_accounts_than_its_pattern_has():
    overrides = [f'workload.kind="{write_subclass("bank")}"', "workload.options.accounts=99"]
    with pytest.raises(BadInput, match=r"system\.options\.accounts"):
        load(text_of("saga/not-idempotent"), catalogue(), overrides=overrides)
