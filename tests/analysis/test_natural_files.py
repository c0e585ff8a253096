"""An ordinary file gets a verdict, and a recount from the history agrees with it."""

import json
import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

import chaosctl
from chaosctl.cli.app import app
from chaosctl.experiment.values import toml_text
from chaosctl.support.errors import ExitCode
from tests.analysis.natural_files import natural_file
from tests.analysis.recount import History
from tests.reports.printed import suggested_commands

pytestmark = pytest.mark.thorough

ROUNDING = 0.002


def run_file(file):
    Path("e.toml").write_text("".join(f"{key} = {toml_text(value)}\n" for key, value in file.items()))
    return chaosctl.run("e.toml", simulate=True, results="results")


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("number", range(48))
def test_a_recount_agrees_with_the_numbers_and_the_verdicts(number):
    file = natural_file(number)
    run = run_file(file)
    history = History(run.folder, float(file["duration"][:-1]), float(file["workload"]["timeout"][:-1]))

    assert [name for name, check in run.checks.items() if check.result != "pass"] == []
    if file["workload"]["kind"] == "bank":
        balances = {name: amount for read in history.final_reads for name, amount in read.result.items()}
        assert sum(balances.values()) == 100 * len(balances)

    at_least, at_most = history.downtime()
    downtime = run.metrics.find("downtime")
    assert downtime.bounds[0] <= at_most + ROUNDING
    assert downtime.bounds[1] >= max(at_least, history.longest_gap_of_anyone()) - ROUNDING
    assert run.metrics.find("availability").value == pytest.approx(history.availability(), abs=0.01)
    low_ms, high_ms = history.p99_ms()
    assert run.metrics.find("latency-p99").value >= low_ms - ROUNDING

    ranges = {
        "downtime": (at_least, at_most),
        "availability": (history.availability(),) * 2,
        "latency-p99": (low_ms, high_ms),
    }
    verdict = json.loads((run.folder / "verdict.json").read_text("utf-8"))
    for threshold in verdict["thresholds"]:
        low, high = ranges[threshold["metric"]]
        may_pass = high >= threshold["min"] - 0.01 if threshold["min"] else low <= threshold["max"]
        may_fail = low < threshold["min"] + 0.01 if threshold["min"] else high >= threshold["max"]
        assert {"pass": may_pass, "fail": may_fail, "unknown": threshold["metric"] == "downtime"}[threshold["result"]]

    if run.verdict == "unknown":
        decide, _more = suggested_commands(CliRunner().invoke(app, ["run", "--simulate", "e.toml"]).stdout)
        assert CliRunner().invoke(app, shlex.split(decide)).exit_code in (ExitCode.PASSED, ExitCode.REGRESSED)
