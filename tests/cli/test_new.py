"""`chaosctl new` writes valid files, and overwrites none."""

import re

import pytest
import typer
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.cli.new import new
from chaosctl.experiment.library import find_experiment
from chaosctl.experiment.load import load_file
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput


@pytest.fixture
def run_new():
    """Return a function that runs `chaosctl new` in `tmp_path`."""
    app = typer.Typer(pretty_exceptions_enable=False)
    app.command()(new)
    return lambda *arguments: CliRunner().invoke(app, arguments)


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("pattern", catalogue().patterns)
def test_the_file_validates_for_every_pattern(pattern, run_new):
    assert run_new("my-split", "--pattern", pattern).exit_code == 0
    experiment = load_file("my-split.toml", catalogue())
    assert (experiment.name, experiment.system.pattern) == ("my-split", pattern)


@pytest.mark.thorough
@pytest.mark.parametrize("pattern", catalogue().patterns)
def test_every_option_in_the_file_may_be_uncommented(pattern, run_new, tmp_path):
    run_new("x", "-p", pattern)
    file = tmp_path / "x.toml"
    lines = file.read_text().splitlines()
    header = next(index for index, line in enumerate(lines) if line.startswith("[system.options]"))
    option_lines = range(header + 1, lines.index("", header))

    for index in option_lines:
        lines[index] = lines[index].removeprefix("# ")
    file.write_text("\n".join(lines))

    assert len(load_file(file, catalogue()).system.options) == len(option_lines)


def test_existing_file_is_not_overwritten(run_new, tmp_path):
    (tmp_path / "x.toml").write_text("mine")
    result = run_new("x", "-p", "raft-election")
    assert isinstance(result.exception, BadInput)
    assert (tmp_path / "x.toml").read_text() == "mine"


@pytest.mark.parametrize(
    ("name", "pattern", "hint"),
    [
        ("x", "raft-electio", 'Did you mean "raft-election"'),
        ("a b", "raft-election", "letters, digits and hyphens"),
        ("no/such/folder/x", "raft-election", "no such directory: no/such/folder"),
    ],
)
def test_invalid_name_is_rejected(name, pattern, hint, run_new):
    result = run_new(name, "-p", pattern)
    assert isinstance(result.exception, BadInput)
    assert hint in str(result.exception)


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("example", ["records", "service", "release", "application", "pattern"])
def test_an_example_has_a_program_and_valid_experiments(example, run_new, tmp_path):
    experiments = re.findall(r"[\w-]+\.toml", run_new(example).stdout)
    assert experiments
    assert list(tmp_path.glob("*.py"))
    for name in set(experiments):
        load_file(name, catalogue())


def test_one_existing_file_prevents_the_whole_example(run_new, tmp_path):
    (tmp_path / "majority.toml").write_text("mine")
    assert isinstance(run_new("service").exception, BadInput)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"majority.toml": "mine"}


def test_a_misspelt_example_gets_a_suggestion(run_new):
    assert 'Did you mean "service"' in str(run_new("servise").exception)


@pytest.mark.conformance
@pytest.mark.parametrize(("source", "code"), [("self.node_id", 1), ("self.nodes[-1]", 0)], ids=["bug", "fix"])
def test_the_pattern_fails_until_it_is_fixed_as_its_comment_says(source, code, run_new, tmp_path):
    run_new("pattern")
    program = tmp_path / "chain.py"
    program.write_text(program.read_text().replace("source = self.node_id", f"source = {source}"))
    result = CliRunner().invoke(app, ["run", "--simulate", "chain.toml"], catch_exceptions=False)
    assert result.exit_code == code, result.output


def test_a_built_in_experiment_is_copied_under_its_own_name(run_new, tmp_path):
    assert run_new("split-brain/no-quorum").exit_code == 0
    copy = load_file(tmp_path / "no-quorum.toml", catalogue())
    original = load_file(find_experiment("split-brain/no-quorum"), catalogue())
    assert copy.name == "no-quorum"
    assert copy.model_dump(exclude={"name"}) == original.model_dump(exclude={"name"})
    assert "Did you mean raft/crash?" in str(run_new("raft/crsh").exception)


@pytest.mark.conformance
@pytest.mark.parametrize("more", [[], ["--set", "expect.thresholds=[]"]])
def test_a_demonstration_that_is_fixed_says_so(more):
    demonstration = ["run", "--simulate", "split-brain/no-quorum", *more]
    broken = CliRunner().invoke(app, demonstration)
    fixed = CliRunner().invoke(app, [*demonstration, "--set", "system.options.quorum=majority"])
    assert (broken.exit_code, fixed.exit_code) == (0, 1)
    assert "PASS" not in fixed.output.splitlines()[0]
    assert [bool(re.search(r"[0-9] acknowledged writes", each.output)) for each in (broken, fixed)] == [True, False]
