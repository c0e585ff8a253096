"""`chaosctl list`: what can be named is shown, all of it or of one kind."""

import json
import os
import subprocess
import sys

import pytest
import typer
from typer.testing import CliRunner

from chaosctl.catalogue import catalogue
from chaosctl.cli.listing import list_


def run(*arguments, columns=80):
    app = typer.Typer()
    app.command()(list_)
    return CliRunner().invoke(app, arguments, env={"COLUMNS": str(columns)})


def test_everything_that_an_experiment_may_name_is_listed():
    known = catalogue()
    listed = json.loads(run("--json").stdout)
    for kind in ("patterns", "workloads", "faults", "checks"):
        assert [row["name"] for row in listed[kind]] == list(getattr(known, kind))
    assert {row["name"] for row in listed["metrics"]} == set(known.metrics())


@pytest.mark.parametrize("kind", ["patterns", "workloads", "faults", "checks", "metrics"])
def test_every_name_has_a_text_that_says_what_it_is(kind):
    rows = json.loads(run(kind, "--json").stdout)[kind]
    assert [row["name"] for row in rows if len(row["text"]) < 20] == []


def test_the_overview_is_one_page_that_fits_the_terminal():
    lines = run().stdout.splitlines()
    assert len(lines) <= 24
    assert max(map(len, lines)) <= 80
    assert next(line for line in lines if "two-phase-commit" in line).split()[0] == "transactions"


@pytest.mark.parametrize("kind", ["experiments", "patterns", "workloads", "faults", "checks", "metrics"])
def test_one_kind_is_shown_with_one_whole_line_per_name(kind):
    rows = list(json.loads(run(kind, "--json").stdout).values())[-1]
    lines = run(kind).stdout.splitlines()
    assert [line[2:].split()[0] for line in lines[: len(rows)]] == [row["name"] for row in rows]
    assert not any(line.endswith("...") for line in lines)


def test_in_a_terminal_lines_are_as_wide_as_that():
    shown, terminal = os.openpty()
    command = [sys.executable, "-m", "chaosctl", "list", "faults"]
    subprocess.run(command, stdout=terminal, env=os.environ | {"COLUMNS": "80"}, check=True)
    lines = os.read(shown, 4096).decode().splitlines()
    assert 60 < max(map(len, lines)) <= 80


def test_one_experiment_of_each_folder_is_marked_to_start_with():
    assert "* raft-election/leader-crash " in run("experiments").stdout


def test_one_name_is_shown_with_what_a_file_may_say_of_it():
    shown = run("faults", "crash").stdout
    assert "restart_after  Time until the restart" in shown
    assert "partition" not in shown


@pytest.mark.parametrize("kind", ["patterns", "workloads"])
def test_every_option_says_what_it_does(kind):
    rows = json.loads(run(kind, "--json").stdout)[kind]
    silent = [(row["name"], option) for row in rows for option, said in row["options"].items() if not said["meaning"]]
    assert silent == []


def test_a_pattern_lists_what_a_fault_can_wait_for():
    (row,) = json.loads(run("patterns", "raft", "--json").stdout)["patterns"]
    assert "request_vote" in row["when"]["message"]
    assert "became_leader" in row["when"]["event"]
    assert "voter.vote" in row["when"]["point"]


def test_figures_are_another_name_for_metrics():


def test_a_kind_or_name_that_is_none_is_refused():
    assert run("fauls").exit_code == 2
    assert "crash" in str(run("faults", "crahs").exception)
