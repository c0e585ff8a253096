"""Shrink keeps what makes a run fail, and nothing else.

In PLANTED, the manager sends its decision before it logs it. Only the fault "guilty" is needed to show that.
The other faults, the slow link, and most nodes and clients are there to be removed.
"""

import json
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.model import Experiment
from chaosctl.recording.files.verdict_document import CheckResult, Verdict, VerdictDocument
from chaosctl.reports.searches.shrink_screen import shrink_screen
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.search.shrink import Budget, ShrinkResult, save, shrink
from chaosctl.search.shrink.real_system import CONFIRMATION_RUNS
from chaosctl.support.errors import BadInput
from tests.patterns.runs import with_script

PLANTED = """
name = "planted"
duration = "1500ms"
seed = 2
[system]
pattern = "two-phase-commit"
nodes = 5
broken = "log-after-send"
options = { accounts = 30, balance = 1000 }
[[network.links]]
from = "resource-manager"
to = "transaction-manager"
latency = { distribution = "exponential", mean = "3ms" }
[workload]
clients = 10
rate = 40
timeout = "500ms"
options = { accounts = 30 }
[[faults]]
name = "doubled"
kind = "duplicate"
probability = 0.1
at = "300ms"
duration = "500ms"
from = "transaction-manager"
to = "resource-manager"
[[faults]]
name = "guilty"
kind = "crash"
when = { failpoint = "n1/transaction-manager.send.commit:post", nth = 13 }  # The first commit message of a transfer.
restart_after = "600ms"
[[faults]]
name = "cut"
kind = "partition"
groups = [["n5"], ["rest"]]
at = "1200ms"
duration = "100ms"
[[faults]]
name = "late"
kind = "delay"
after = "cut"
from = "n2"
to = "n1"
amount = "20ms"
duration = "50ms"
"""

PLANTED_SEED = 2

REAL_SYSTEM = """
name = "x"
duration = "4s"
system = { command = ["node"] }
workload = { kind = "echo" }
"""


def load_planted(*overrides: str) -> Experiment:
    return load(PLANTED, catalogue(), overrides=overrides)


@pytest.fixture(scope="module")
def shrunk() -> ShrinkResult:
    """Shrink PLANTED with its own seed, once for all tests."""
    return shrink(load_planted(), PLANTED_SEED, Budget())


@pytest.mark.conformance
def test_only_what_the_failure_needs_is_left(shrunk: ShrinkResult) -> None:
    minimal = shrunk.experiment
    assert [fault.name for fault in minimal.faults] == ["guilty"]
    assert (minimal.system.nodes, minimal.network.links) == (3, [])
    assert 1 <= len(minimal.workload.script) <= 3


@pytest.mark.conformance
def test_result_fails_until_the_bug_is_fixed(shrunk: ShrinkResult, tmp_path: Path) -> None:
    file = save(shrunk, tmp_path)["file"]
    assert CliRunner().invoke(app, ["run", "--simulate", "-q", file]).exit_code == 1
    assert CliRunner().invoke(app, ["run", "--simulate", "-q", "--set", 'system.broken=""', file]).exit_code == 0


@pytest.mark.conformance
def test_changes_are_listed_only_on_request(shrunk: ShrinkResult, tmp_path: Path) -> None:
    document = save(shrunk, tmp_path)
    assert "network.links" not in str(shrink_screen(document, None).notes)
    assert "network.links" in str(shrink_screen(document, None, show_all=True).notes)


@pytest.mark.conformance
@pytest.mark.parametrize("budget", [Budget(work=1), Budget(runs=4)], ids=["work", "runs"])
def test_spent_budget_leaves_the_smallest_run_so_far_and_says_so(budget: Budget, tmp_path: Path) -> None:
    document = save(shrink(load_planted(), PLANTED_SEED, budget), tmp_path)
    assert document["runs"] <= 6  # Each stage may begin one run.
    assert "atomic-commit" in document["violates"]
    assert shrink_screen(document, None).commands[-1].text.startswith("chaosctl shrink ")


@pytest.mark.thorough
def test_a_run_that_does_not_fail_is_not_shrunk() -> None:
    with pytest.raises(BadInput, match="no check fails in simulation"):
        shrink(load_planted("system.nodes=3", "duration=50ms", "faults=[]"), 1, Budget())


@pytest.mark.conformance
def test_command_prints_the_resulting_file(tmp_path: Path) -> None:
    file = tmp_path / "planted.toml"
    file.write_text(PLANTED, encoding="utf-8")
    run = CliRunner().invoke(app, ["run", "--simulate", "--quiet", str(file), "--results", str(tmp_path)])
    assert run.exit_code == 1
    command = ["shrink", "planted", "--limit", "20", "--results", str(tmp_path), "--json"]

    result = CliRunner().invoke(app, command)

    assert result.exit_code == 0, result.output
    document = json.loads(result.stdout)
    assert "atomic-commit" in document["violates"]
    assert load_file(document["file"], catalogue()).duration <= 1.5


def test_real_system_must_fail_in_most_attempts(monkeypatch) -> None:
    """The system fails whenever it runs for at least 1 s, and otherwise in every fourth run."""
    runs = count()
    workloads = []

    def run(plan, _results):
        assert all(plan.workload is not used for used in workloads), "a workload remembers its run, such as its locks"
        workloads.append(plan.workload)
        is_flaky_failure = next(runs) % 4 == 0
        valid = "fail" if plan.experiment.duration >= 1 or is_flaky_failure else "pass"
        verdict = VerdictDocument(verdict=valid, checks={"echo": CheckResult(Verdict(valid), "wrong")}, why="wrong")
        return SimpleNamespace(interrupted=False, verdict=verdict)

    monkeypatch.setattr("chaosctl.search.shrink.real_system.run_slow_enough", run)

    minimal = shrink(load(REAL_SYSTEM, catalogue()), 1, Budget())

    assert 1 <= minimal.experiment.duration < 2
    assert minimal.confirmed == CONFIRMATION_RUNS


@pytest.mark.parametrize(("good_runs", "confirmations"), [(2, 0), (5, 2)], ids=["searching", "confirming"])
def test_ctrl_c_stops_at_once_and_keeps_the_result(monkeypatch, tmp_path, good_runs, confirmations) -> None:
    plans = []

    def run(plan, _results):
        plans.append(plan)
        verdict = VerdictDocument(verdict="fail", checks={"echo": CheckResult(Verdict.FAIL, "wrong")}, why="wrong")
        return SimpleNamespace(interrupted=len(plans) == good_runs + 1, verdict=verdict)

    monkeypatch.setattr("chaosctl.search.shrink.real_system.run_slow_enough", run)

    try:
        minimal = shrink(load(REAL_SYSTEM, catalogue()), 1, Budget(runs=3))
    except KeyboardInterrupt:
        pytest.fail("the result was lost")

    document = save(minimal, tmp_path)
    assert len(plans) == good_runs + 1
    assert document["confirmed"] == {"failed": confirmations, "runs": confirmations}
    assert "0 of 0" not in shrink_screen(document, None).answer


# Random faults of messages.

NOT_IDEMPOTENT = """
name = "random"
duration = "600ms"
grace = "300ms"
system = { pattern = "outbox", nodes = 3, broken = "not-idempotent" }
workload = { rate = 50 }
"""
"""The receiver applies a transfer again if its message comes twice. One transfer and one message are enough."""


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("chance", "kind"),
    [
        ('faults=[{ kind = "loss", probability = "30%" }]', "loss"),
        ('network={ loss = "20%", latency = { distribution = "exponential", mean = "2ms" } }', "loss"),
        ('network.links=[{ from = "participant", duplicate = "30%" }]', "duplicate"),
    ],
)
def test_random_faults_become_the_message_that_matters(chance: str, kind: str) -> None:
    minimal = shrink(load(NOT_IDEMPOTENT, catalogue(), overrides=[chance]), 1, Budget()).experiment

    assert len(minimal.workload.script) <= 3  # The healthy load is among them.
    assert [(fault.kind, fault.probability, fault.match.count) for fault in minimal.faults] == [(kind, 1, 1)]
    assert (minimal.network.loss, minimal.network.links) == (0, [])


@pytest.mark.thorough
@pytest.mark.parametrize(
    "experiment",
    [
        "single/no-fault",
        "txn-store/crash",
        "eventual/set-partition",
        "split-brain/even-split-majority-quorum",
        "base/microservices",
    ],
)
def test_every_operation_of_a_history_can_be_scripted(simulate, experiment: str) -> None:
    short = ["duration=300ms", "grace=10ms", "faults=[]", "expect.thresholds=[]"]

    def sent(run):
        return [row for row in run.finished.recording.operations if row.type == "invoke" and not row.final][:20]

    def content(row):
        """Leave out the number that the workload gives to each order and each account entry."""
        return row.f, (row.value | {"number": 0} if isinstance(row.value, dict) else row.value)

    original = simulate(experiment, overrides=short)
    steps = []
    for number, row in enumerate(sent(original)):
        value = original.finished.plan.workload.part(Scripts).script_value(row.f, row.value)
        steps.append({"at": f"{number}ms", "node": row.node, "f": row.f} | ({} if value is None else {"value": value}))
    scripted = simulate(experiment, overrides=[*short, with_script(*steps)])

    assert [content(row) for row in sent(scripted)] == [content(row) for row in sent(original)]
