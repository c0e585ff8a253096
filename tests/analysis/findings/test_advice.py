"""Advice works when followed: each test provokes an unknown result, does what its reason says, and gets a result.

`follow` takes the verdict's settings, or else the words of its advice. It fails on advice that it cannot read.
"""

import re
import shlex

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.verdict_document import VerdictDocument
from tests.patterns.runs import transfer, with_faults, with_script
from tests.reports.printed import suggested_commands

MAX_ROUNDS = 2
"""One piece of advice may uncover the next problem."""


def follow(verdict: VerdictDocument, experiment: Experiment) -> list[str]:
    """Return the overrides that do what a reason advises."""
    if verdict.settings:
        return list(verdict.settings)
    why = verdict.why
    if later := re.search(r'Add (\d+) s to "duration" and to "at" of each fault', why):
        shift_s = int(later[1])
        starts = [f"faults[{number}].at={fault.at.low + shift_s}s" for number, fault in enumerate(experiment.faults)]
        return [f"duration={experiment.duration + shift_s}s", *starts]
    script = as_written(experiment.workload).get("script", [])
    changes = {
        "Add operations to workload.script": f"workload.script={toml_text([*script, transfer(1, at='1s')])}",
        "change workload.options": "workload.options={}",
        "Change `when` in workload.script": with_script(transfer(1)),
        "Remove this check from expect.checks": "expect.checks=[]",
        "or remove this check": "expect.checks=[]",
        "Lower when.nth": "faults[0].when.nth=1",
        "Raise its probability": "faults[0].probability=50%",
        "Reduce workload.rate": f"workload.rate={(experiment.rate or 0) / 4}",
        "Choose a target that is running": "faults[1].target=n3",
        "Change its `when`": 'faults[0].when={ message = "commit" }',
        "set `max` to the longest that you would accept": 'expect.thresholds=["downtime <= 1s"]',
        "Change its `match`": "faults[0].match.nth=1",
    }
    overrides = [override for advice, override in changes.items() if advice in why]
    assert overrides, f"no advice in: {why}"
    return overrides


def experiment_with(pattern: str, nodes: int = 3) -> str:
    return (
        f'name = "advice"\nduration = "1100ms"\nworkload.rate = 40\n[system]\npattern = "{pattern}"\nnodes = {nodes}\n'
    )


STORE = experiment_with("single")
BANK = experiment_with("two-phase-commit")
RAFT = experiment_with("raft")
WORKERS = experiment_with("leader-workers")
FIRST_DECISION = {"when": {"failpoint": "transaction-manager.decision:pre"}, "restart_after": "50ms"}
CRASH = {"kind": "crash", "target": "n1"}
PAUSE = {"kind": "pause", "target": "n1"}
SHORT_ELECTION_TIMEOUTS = ("system.options.election_timeout_min=20ms", "system.options.election_timeout_max=25ms")
ACCEPTS_CONFLICTS = 'expect.thresholds=["lost-writes <= 100"]'
LOSSY = ("workload.rate=50", "network.loss=30%", 'network.latency={ distribution = "exponential", mean = "2ms" }')
LOSS = {"kind": "loss", "at": "601ms"}

PROVOCATIONS = {
    "no operation": (STORE, "workload.rate=0"),
    "few operations": (BANK, "workload.rate=1", "duration=100ms", "grace=1ms", "workload.options.audits=0.7"),
    "only reads": (BANK, "workload.rate=200", "workload.options.audits=1"),
    "script that aborts": (BANK, with_script(transfer(10**9))),
    "script within a fault": (BANK, with_script(transfer(1)), with_faults(CRASH | {"restart_after": "300ms"})),
    "script that never starts": (
        BANK,
        with_script({"when": {"message": "commit"}, "node": "n1", "f": "audit"}),
    ),
    "short timeout": (STORE, "workload.timeout=1ms"),
    "slow disk": (STORE, "workload.timeout=10ms", "workload.rate=5", "disk.sync=80ms", "workload.options.reads=0"),
    "short timeouts of nodes": (RAFT, "network.latency=30ms", *SHORT_ELECTION_TIMEOUTS),
    "fault during start-up": (RAFT, "duration=300ms", "workload.rate=100", with_faults(CRASH | {"at": "30ms"})),
    "short settle": ("eventual/partition", "settle=1ms", "grace=1ms", "duration=1200ms", ACCEPTS_CONFLICTS),
    "lossy network": (experiment_with("outbox"), "duration=150ms", "grace=100ms", "seed=1", *LOSSY),
    "late trigger": (BANK, with_faults(CRASH | {"when": {"message": "commit", "nth": 900}, "restart_after": "50ms"})),
    "rare loss": (STORE, with_faults(LOSS | {"probability": 1e-9})),
    "slow worker": (WORKERS, "system.options.task_time=20ms", "workload.rate=150"),
    "slow worker before a fault": (
        WORKERS,
        "duration=4s",
        "system.options.task_time=20ms",
        "workload.rate=100",
        with_faults(CRASH | {"at": "3s"}),
    ),
    "default rate too high": (WORKERS, "disk.sync=9ms", "workload={}"),
    "crash within a crash": (
        STORE,
        with_faults(
            CRASH | {"at": "600ms", "restart_after": "300ms"}, CRASH | {"at": "700ms", "restart_after": "50ms"}
        ),
    ),
    "pause within a pause": (
        STORE,
        with_faults(PAUSE | {"at": "700ms", "duration": "50ms"}, PAUSE | {"at": "600ms", "duration": "300ms"}),
    ),
    "slow processor": (STORE, "cpu.message=20ms", "duration=3s"),
    "target is down": (
        STORE,
        with_faults(
            CRASH | {"target": "n2"},
            {"kind": "clock", "target": "n2", "offset": "1s", "at": "100ms", "duration": "100ms"},
        ),
    ),
    "trigger that never fires": (
        BANK,
        with_faults(CRASH | {"when": {"message": "commit", "from": "n2"}, "restart_after": "50ms"}),
    ),
    "point that is too rare": (BANK, with_faults(CRASH | FIRST_DECISION | {"at": "600ms"}), "faults[0].when.nth=900"),
    "rare requests": (STORE, "workload.rate=5", 'expect.thresholds=["downtime < 100ms"]'),
    "no downtime at all": (STORE, 'expect.thresholds=["downtime <= 0"]'),
    "short recovery": (
        RAFT,
        "grace=1ms",
        "recovery_timeout=1ms",
        with_faults(CRASH | {"target": "all", "at": "800ms"}),
    ),
    "late match": (STORE, with_faults(LOSS | {"match": {"message": "read", "nth": 900}})),
}


def run_after_advice(simulate, experiment, *overrides):
    """Return the first decided run, or else the last one. The experiment must be undecided at first."""
    run = simulate(experiment, seed=1, overrides=list(overrides))
    assert run.verdict == "unknown"
    for _ in range(MAX_ROUNDS):
        overrides += tuple(follow(run.finished.verdict, run.finished.plan.experiment))
        run = simulate(experiment, seed=1, overrides=list(overrides))
        if run.verdict != "unknown":
            break
    return run


@pytest.mark.rows(ci=2)
@pytest.mark.thorough
@pytest.mark.parametrize("name", PROVOCATIONS)
def test_following_advice_gives_a_result(simulate, name):
    run = run_after_advice(simulate, *PROVOCATIONS[name])
    assert run.verdict == "pass", run.why


LOST_CONFIRMATION = {"kind": "loss", "at": "601ms", "match": {"message": "delivered"}, "duration": "400ms"}


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize(
    "obstacle",
    [
        ["faults[0].probability=1e-9"],
        ["faults[0].match.nth=900"],
        ['faults[0].when={ message = "deliver", nth = 900 }'],
        ["workload.rate=0"],
        ["workload.timeout=1ms", "faults[0].probability=1e-9"],
    ],
    ids=str,
)
def test_following_advice_uncovers_a_planted_bug(simulate, obstacle):
    planted = ("system.broken=not-idempotent", with_faults(LOST_CONFIRMATION))
    assert run_after_advice(simulate, experiment_with("outbox"), *planted, *obstacle).verdict == "fail"


@pytest.mark.thorough
def test_a_fault_after_the_decision_has_an_effect_with_the_advised_start(simulate):
    def verdict(start):
        overrides = [f"workload.options.start={start}", with_faults(LOSS | {"message": "prepare", "probability": 0.5})]
        return simulate(experiment_with("paxos"), seed=1, overrides=overrides).finished.verdict

    assert verdict("0s").why.endswith('set workload.options.start = "0.601s".')
    assert verdict("0.601s").verdict == "pass"


@pytest.mark.thorough
def test_a_reason_says_only_what_was_seen_if_no_change_is_sure_to_help(simulate):
    run = simulate(STORE, seed=1, overrides=[with_faults(LOSS | {"duration": "1ns"})])
    assert run.finished.verdict.why.endswith("while clients sent 0 operations.")


@pytest.mark.thorough
def test_a_participant_that_waits_for_ever_is_not_offered_more_time(simulate):
    faults = with_faults(CRASH | {"when": {"failpoint": "transaction-manager.decision:pre#9"}, "restart_after": "50ms"})
    checks = simulate(
        BANK, seed=1, overrides=["system.broken=no-termination-protocol", "system.options.accounts=2", faults]
    ).finished.verdict.checks
    assert checks["progress"].result != "pass"
    assert "recovery_timeout =" not in checks["progress"].why


def test_a_script_is_never_advised_to_run_longer(simulate):
    run = simulate("two-phase-commit/log-after-send")
    assert [check.why for check in run.finished.verdict.checks.values() if "Set duration" in check.why] == []


@pytest.mark.rows(ci=slice(1, 3))
@pytest.mark.thorough
@pytest.mark.parametrize("results", [[], ["--results", "my results"]], ids=["default folder", "other folder"])
@pytest.mark.parametrize("experiment", ["two-phase-commit/log-after-send", "two-phase-commit/explore"])
def test_suggested_commands_run(tmp_path, monkeypatch, experiment, results):
    monkeypatch.chdir(tmp_path)
    commands = [["run", "--simulate", *results, experiment]]
    for command in commands:  # The list grows by what each output suggests.
        result = CliRunner().invoke(app, command)
        assert result.exit_code == 0, (command, result.output)
        suggested = map(shlex.split, suggested_commands(result.stdout))
        commands += [arguments for arguments in suggested if arguments not in commands]
    assert len(commands) > 1


@pytest.mark.thorough
def test_a_threshold_that_expects_any_downtime_is_asked_for_a_length(simulate):
    run = simulate(STORE, seed=1, overrides=['expect.thresholds=["downtime > 0"]'])
    assert run.verdict == "unknown"
    assert "set `min` to the shortest" in run.why
    assert simulate(STORE, seed=1, overrides=['expect.thresholds=["downtime > 500ms"]']).verdict == "fail"
