"""A file may name only checks that can apply to its workload and its system."""

import pytest

from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput

pytestmark = pytest.mark.thorough


def rejected_checks(text: str, names: list[str], key: str = "checks") -> set[str]:
    try:
        load(f'duration = "1s"\n{text}\nexpect = {{ verdict = "fail", {key} = {names} }}', catalogue())
    except BadInput as error:
        return {diagnostic.what.split()[0] for diagnostic in error.diagnostics}
    return set()


@pytest.mark.parametrize("key", ["checks", "violates"])
@pytest.mark.parametrize(
    ("text", "suitable", "unsuitable"),
    [
        ('system.pattern = "outbox"', "idempotency", "fifo-queue linearizable serializable election-safety"),
        ('system.pattern = "raft"', "linearizable durability", "conservation mutual-exclusion no-stuck-messages"),
        ('system.pattern = "bully"', "election-safety", "durability read-your-writes"),
        ('system.pattern = "bully"', "eventual-leader", "agreement adoption valid-transitions eventual-accuracy"),
        ('system.pattern = "paxos"', "agreement adoption", "eventual-leader majority-available failover-completes"),
        ('system.pattern = "primary-backup"', "linearizable", "leader-completeness no-lost-update leader-steps-down"),
        ('system.pattern = "leader-workers"', "idempotency fencing", "no-overdraft"),
        ('system.pattern = "eventual"\nworkload.kind = "set"', "no-resurrection", "counter-bounds monotonic-reads"),
        ('system.command = ["node"]\nworkload.kind = "queue"', "fifo-queue linearizable", "set-full kafka"),
    ],
)
def test_check_that_cannot_apply_is_an_error_of_the_file(text, suitable, unsuitable, key):
    assert rejected_checks(text, [*suitable.split(), *unsuitable.split()], key) == set(unsuitable.split())


@pytest.mark.rows(ci=3)
@pytest.mark.parametrize("pattern", ["outbox", "raft", "lease", "paxos", "txn-store", "split-brain", "orders"])
def test_no_rejected_check_could_have_decided_a_run(simulate, pattern):
    text = f'system.pattern = "{pattern}"\n'
    recording = simulate(text, seed=1, overrides=["duration=500ms"]).finished.recording
    rejected = rejected_checks(text, list(catalogue().all_checks))
    assert {judge_check(name, recording).result for name in rejected} == {"unknown"}
