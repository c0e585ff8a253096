"""A report says so if a fault has caught no transaction, and its advice makes the same fault catch one.

A transaction that is caught waits until the fault ends, so the right answers follow from the length of the fault.
"""

from pathlib import Path

import pytest
import tomli
from typer.testing import CliRunner

from chaosctl.analysis.metrics.vulnerable_step import CAUGHT_NONE, missed_step
from chaosctl.cli.app import app
from tests.patterns.runs import transfer, with_faults, with_script
from tests.reports.printed import unwrapped

METRICS = {
    "two-phase-commit": "in-doubt-time",
    "tcc": "in-doubt-time",
    "saga": "convergence-time",
    "transactional-message": "convergence-time",
    "outbox": "convergence-time",
}
OUTAGE_S = 1
CRASH = {"kind": "crash", "at": "300ms", "restart_after": "1s"}
PAUSE = {"kind": "pause", "at": "300ms", "duration": "1s"}
PARTITION = {"kind": "partition", "at": "300ms", "duration": "1s"}
FAULTS = {
    "crash-n1": CRASH | {"target": "n1"},
    "crash-n3": CRASH | {"target": "n3"},
    "crash-all": CRASH | {"target": "all"},
    "crash-random": CRASH | {"target": "random"},
    "pause-n1": PAUSE | {"target": "n1"},
    "pause-n3": PAUSE | {"target": "n3"},
    "isolate-n1": PARTITION | {"shape": "isolate", "target": "n1"},
    "isolate-n3": PARTITION | {"groups": [["n3"], ["rest"]]},
    "halves": PARTITION | {"groups": [["n1", "n2"], ["rest"]]},
}


def experiment(pattern):
    return f'duration = "2500ms"\nsystem = {{ pattern = "{pattern}", nodes = 4 }}\nworkload = {{ rate = 40 }}\n'


def advised_keys(advice):
    return tomli.loads(advice.removeprefix("set ").replace(" and ", "\n"))


def check_statement_and_advice(simulate, pattern, fault, *overrides):
    """Return whether the fault has missed."""
    run = simulate(experiment(pattern), 1, [with_faults(fault), *overrides])
    missed = missed_step(run.finished.recording)
    waited_s = run.metric(METRICS[pattern])
    if missed is None:
        assert waited_s > OUTAGE_S / 5, "the fault looks cheap"
        return False
    assert waited_s < OUTAGE_S / 2, "the fault has caught a transaction"

    aimed = simulate(experiment(pattern), 1, [with_faults(fault | advised_keys(missed.advice)), *overrides])
    assert aimed.metric(METRICS[pattern]) > 0.99 * OUTAGE_S, missed.advice
    assert missed_step(aimed.finished.recording) is None
    return True


@pytest.mark.conformance
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("pattern", METRICS)
def test_a_fault_shows_the_cost_or_gets_advice_that_does(simulate, pattern, fault):
    check_statement_and_advice(simulate, pattern, FAULTS[fault])


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("fault", ["crash-n1", "pause-n1", "isolate-n1", "crash-all"])
@pytest.mark.parametrize("pattern", METRICS)
def test_a_fault_after_the_only_transfer_is_aimed_at_it(simulate, pattern, fault):
    node = "n2" if pattern == "transactional-message" else "n1"
    script = with_script(transfer(10) | {"node": node})

    assert check_statement_and_advice(simulate, pattern, FAULTS[fault], "workload={}", script)


@pytest.mark.thorough
def test_a_transfer_that_runs_into_the_end_of_a_fault_was_caught(simulate):
    script = with_script(transfer(1), transfer(1, at="1200ms"))
    run = simulate(experiment("outbox"), 1, ["workload={}", script, with_faults(CRASH | {"target": "n2"})])

    assert missed_step(run.finished.recording) is None


def test_a_partition_that_cannot_block_a_transaction_gets_no_advice(simulate):
    between_participants = with_faults(PARTITION | {"shape": "link", "from": "n2", "to": "n3"})
    run = simulate(experiment("tcc"), 1, ["workload={}", with_script(transfer(1)), between_participants])

    assert missed_step(run.finished.recording) is None


@pytest.mark.thorough
@pytest.mark.processes
def test_each_report_of_the_low_number_says_why_it_is_low():
    threshold = 'expect.thresholds = [{ metric = "in-doubt-time", max = "1s" }]'
    system = 'system = { pattern = "two-phase-commit", nodes = 4 }'
    lines = ['duration = "2s"', system, with_script(transfer(1)), with_faults(FAULTS["crash-n3"]), threshold]
    Path("xa.toml").write_text("\n".join(lines))
    commands = [
        "run --simulate xa.toml",
        "report",
        "sweep xa.toml --seeds 2 --workers 1",
        "compare xa.toml --seeds 2 --vary system.pattern=two-phase-commit,tcc --all",
    ]
    for command in commands:
        output = CliRunner().invoke(app, command, env={"COLUMNS": "80"}).output
        assert CAUGHT_NONE in unwrapped(output), output
        if not command.startswith("run"):  # Its screen leaves the advice to the report.
            assert 'when = { event = "prepared", node = "n3" } and at = "0s"' in unwrapped(output), output

    CliRunner().invoke(app, "report xa --html")
    assert any(CAUGHT_NONE in page.read_text() for page in Path("results/xa").rglob("*.html"))
