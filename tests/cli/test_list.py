"""`chaosctl list`: the overview, the list of one kind, and the page of one name."""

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
    """Run `chaosctl list` with these arguments, with its output piped."""
    app = typer.Typer()
    app.command()(list_)
    return CliRunner().invoke(app, arguments, env={"COLUMNS": str(columns)})


def entries(kind):
    """Return the rows that `chaosctl list KIND --json` prints."""
    return json.loads(run(kind, "--json").stdout)[kind]


def test_whole_catalogue_is_listed():
    known = catalogue()
    listed = json.loads(run("--json").stdout)
    for kind in ("patterns", "workloads", "faults", "checks"):
        assert [row["name"] for row in listed[kind]] == list(getattr(known, kind))
    assert {row["name"] for row in listed["metrics"]} == set(known.metrics())


@pytest.mark.parametrize("kind", ["patterns", "workloads", "faults", "checks", "metrics"])
def test_every_name_has_a_description(kind):
    for row in entries(kind):
        assert len(row["text"]) >= 20, row["name"]


def test_overview_fits_one_page():
    lines = run().stdout.splitlines()
    assert len(lines) <= 24
    assert max(map(len, lines)) <= 80

    group_line = next(line for line in lines if "two-phase-commit," in line)
    assert group_line.split()[0] == "transactions"


@pytest.mark.parametrize("kind", ["experiments", "patterns", "workloads", "faults", "checks", "metrics"])
def test_piped_lines_are_not_truncated(kind):
    rows = list(json.loads(run(kind, "--json").stdout).values())[-1]
    lines = run(kind).stdout.splitlines()
    names = [line[2:].split()[0] for line in lines[: len(rows)]]  # The first two columns may hold a star.
    assert names == [row["name"] for row in rows]
    assert not any(line.endswith("...") for line in lines)


def test_lines_fit_the_terminal():
    shown, terminal = os.openpty()
    command = [sys.executable, "-m", "chaosctl", "list", "faults"]
    subprocess.run(command, stdout=terminal, env=os.environ | {"COLUMNS": "80"}, check=True)
    lines = os.read(shown, 4096).decode().splitlines()
    assert 60 < max(map(len, lines)) <= 80


def test_each_folder_has_a_starred_experiment():
    assert "* raft-election/leader-crash " in run("experiments").stdout


def test_page_of_a_name_shows_its_keys():
    shown = run("faults", "crash").stdout
    assert "restart_after  Time until the restart" in shown
    assert "partition" not in shown


@pytest.mark.parametrize("kind", ["patterns", "workloads"])
def test_every_option_has_a_description(kind):
    for row in entries(kind):
        for name, option in row["options"].items():
            assert option["meaning"], f"{row['name']}: {name}"


def test_pattern_lists_its_triggers():
    (row,) = json.loads(run("patterns", "raft", "--json").stdout)["patterns"]
    assert "request_vote" in row["when"]["message"]
    assert "became_leader" in row["when"]["event"]
    assert "voter.vote" in row["when"]["point"]


@pytest.mark.parametrize(
    ("term", "experiment"),
    [
        ("XA", "two-phase-commit/manager-crash"),
        ("CAP", "cap/multi-paxos"),
        ("BASE", "base/together"),
        ("TCC", "tcc/manager-crash"),
        ("local message table", "outbox/sender-crash"),
        ("hot standby", "leader-workers/hot-automatic"),
        ("cold standby", "leader-workers/cold-automatic"),
    ],
)
def test_a_textbook_term_leads_to_its_experiment(term, experiment):
    assert any(term in line and experiment in line for line in run().stdout.splitlines())
    found = run(*term.lower().split()).stdout
    assert experiment in found
    assert "raft-election/" not in found


def test_unknown_kind_or_name_is_rejected():
    for word in ("fauls", "fault"):
        error = run(word).exception
        assert error.exit_code == 2
        assert 'Did you mean "faults"?' in str(error)
    assert "crash" in str(run("faults", "crahs").exception)
