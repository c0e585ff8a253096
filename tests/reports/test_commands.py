"""A suggested `chaosctl run` can be pasted into a shell, and writes to the folder that --results named."""

import json
import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.library import find_experiment
from tests.reports.printed import suggested_commands


def assert_suggestion_keeps_the_folder(command):
    """Run a command and then the `chaosctl run` that it suggests. The folder's name has a space, to test quoting."""
    output = CliRunner().invoke(app, [*command.split(), "--results", "my runs"]).output
    runs = [each for each in suggested_commands(output) if each.startswith("run ")]
    assert runs, output
    earlier_verdicts = set(Path().rglob("verdict.json"))

    CliRunner().invoke(app, shlex.split(runs[0]))

    new_verdicts = set(Path().rglob("verdict.json")) - earlier_verdicts
    assert {path.parts[0] for path in new_verdicts} == {"my runs"}


@pytest.mark.conformance
@pytest.mark.parametrize(
    "command",
    [
        "explore two-phase-commit/explore --set system.broken=no-termination-protocol --workers 1",
        "shrink paxos/no-accept-quorum --limit 1",
    ],
)
def test_command_suggested_by_a_search_keeps_the_results_folder(command):
    assert_suggestion_keeps_the_folder(command)


@pytest.mark.conformance
def test_command_suggested_by_a_regression_keeps_the_results_folder():
    Path("one.toml").write_bytes(find_experiment("two-phase-commit/explore").read_bytes())
    CliRunner().invoke(app, ["run", "--simulate", "--save-baseline", "one.toml"])
    file = Path("one.baseline.json")
    baseline = json.loads(file.read_text())
    baseline["metrics"]["throughput/all"] = [1e6] * len(baseline["seeds"])  # More than any run reaches.
    file.write_text(json.dumps(baseline))

    assert_suggestion_keeps_the_folder("run --simulate --baseline one.toml")
