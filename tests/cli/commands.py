"""Runs commands of chaosctl in the process of the test, and writes the files that they read."""

import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.support.errors import ExitCode

ON_PROCESSES = [pytest.mark.processes, pytest.mark.thorough]


def run_chaosctl(line, *, exit_code=0):
    """Run a chaosctl command line, assert its exit code, and return its output."""
    result = CliRunner().invoke(app, shlex.split(line), catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def stdout_of(command, exit_code=ExitCode.PASSED):
    """Run a command on a terminal of 100 columns, assert its exit code, and return only its standard output."""
    result = CliRunner().invoke(app, command.split(), env={"COLUMNS": "100"}, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.stdout


def chaosctl(words):
    """Run a command, and return its result whatever the exit code or exception."""
    return CliRunner().invoke(app, words.split())


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
