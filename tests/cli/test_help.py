"""`--help` names every command in its group, and explains every option in a few words."""

import pytest
from typer.main import get_command
from typer.testing import CliRunner

from chaosctl import __version__
from chaosctl.cli.app import COMMANDS, app

TERMINAL_WIDTH = 80


def run_chaosctl(*words):
    return CliRunner().invoke(app, words, env={"COLUMNS": str(TERMINAL_WIDTH)})


def test_help_lists_every_command_except_node():
    lines = run_chaosctl("--help").stdout.splitlines()
    first_words = {line.split()[0] for line in lines if line.startswith("  ") and line.strip()}
    assert set(COMMANDS) - first_words == {"node"}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("name", COMMANDS)
def test_options_have_help_and_a_metavar(name):
    command = get_command(app).get_command(None, name)
    for parameter in command.params:
        if parameter.param_type_name == "option":
            assert len(parameter.help.split()) >= 2, parameter.name
    assert "<" not in run_chaosctl(name, "--help").stdout, "without a metavar, Typer shows the type, as in <str>"


def test_help_fits_the_terminal():
    assert max(map(len, run_chaosctl("--help").stdout.splitlines())) <= TERMINAL_WIDTH


def test_the_version_is_shown():
    assert run_chaosctl("--version").stdout == f"chaosctl {__version__}\n"
