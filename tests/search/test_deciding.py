"""The command `Decide` of an unknown simulation gives a verdict, and changes no more than it must."""

import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.values import toml_text
from chaosctl.support.errors import ExitCode
from tests.reports.printed import suggested_commands

pytestmark = pytest.mark.thorough

CRASH = {"kind": "crash", "target": "n1", "at": "600ms"}


def file_with(pattern="single", rate=20, faults=(), thresholds=(), **system):
    return {
        "duration": "1500ms",
        "system": {"pattern": pattern, **system},
        "workload": {"rate": rate},
        "faults": list(faults),
        "expect": {"thresholds": list(thresholds)},
    }


def decide_arguments(file):
    """Return the arguments of the command that an unknown run of this file suggests, or None."""
    Path("e.toml").write_text("".join(f"{key} = {toml_text(value)}\n" for key, value in file.items()))
    result = CliRunner().invoke(app, ["run", "--simulate", "--seed", "1", "e.toml"])
    assert result.exit_code == ExitCode.UNKNOWN, result.output
    *decide, _more = suggested_commands(result.stdout)
    return shlex.split(decide[0]) if decide else None


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("file", "changed_keys", "exit_code"),
    [
        pytest.param(
            file_with(rate=5, thresholds=["downtime < 100ms"]), {"workload.rate"}, ExitCode.PASSED, id="few requests"
        ),
        pytest.param(
            file_with(faults=[{"kind": "loss", "at": "600ms", "duration": "500ms", "probability": "1%"}]),
            set(),
            ExitCode.PASSED,
            id="a loss that missed",
        ),
        pytest.param(
            file_with(faults=[CRASH, {"kind": "pause", "target": "n1", "at": "700ms", "duration": "100ms"}]),
            {"faults[1].at"},
            ExitCode.PASSED,
            id="a pause of a dead node",
        ),
        pytest.param(
            file_with(
                "primary-backup",
                faults=[{"kind": "pause", "target": "primary", "at": "600ms", "duration": "100ms"}],
                thresholds=["failover-time < 1s"],
            ),
            {"duration", "faults[0].duration"},
            ExitCode.REGRESSED,
            id="no failover",
        ),
    ],
)
def test_the_command_gives_a_verdict(file, changed_keys, exit_code):
    arguments = decide_arguments(file)
    assert {each.partition("=")[0] for each in arguments if "=" in each} == changed_keys
    assert CliRunner().invoke(app, arguments).exit_code == exit_code


@pytest.mark.conformance
def test_there_is_no_command_if_none_would_decide():
    assert decide_arguments(file_with(rate=200, thresholds=["downtime < 1ms"])) is None
