"""`--help` names every command in its group, and explains every option in a few words."""

import pytest
from typer.main import get_command
from typer.testing import CliRunner

from chaosctl import __version__
from chaosctl.cli.app import app
from chaosctl.cli.help import COMMANDS


def run(*words):
    return CliRunner().invoke(app, words, env={"COLUMNS": "80"})


def test_help_lists_every_command_except_node():
    named = [line.split()[0] for line in run("--help").stdout.splitlines() if line.startswith("  ") and line.split()]
    assert set(COMMANDS) - set(named) == {"node"}


@pytest.mark.parametrize("name", COMMANDS)
def test_options_have_short_help_and_a_metavar(name):
    command = get_command(app).get_command(None, name)
    for parameter in command.params:
        if parameter.param_type_name == "option":
            assert 2 <= len(parameter.help.split()) <= 12, parameter.name
    assert "<" not in run(name, "--help").stdout


def test_help_fits_the_terminal():
    assert max(map(len, run("--help").stdout.splitlines())) <= 80


def test_the_version_is_shown():
    assert run("--version").stdout == f"chaosctl {__version__}\n"
