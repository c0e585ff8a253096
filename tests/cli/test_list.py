"""`chaosctl list`: the overview, the list of one kind, and the page of one name."""

import json
import os
import re
import subprocess
import sys

import pytest
import typer
from typer.testing import CliRunner

from chaosctl.cli.listing import list_
from chaosctl.cli.topics import SEARCH_TERMS
from chaosctl.experiment import library
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import ExitCode

TERMINAL_WIDTH = 80
TERMINAL_HEIGHT = 24
MIN_DESCRIPTION_CHARS = 20


def run_list(*arguments):
    """Run `chaosctl list` with these arguments, with its output piped."""
    app = typer.Typer()
    app.command()(list_)
    return CliRunner().invoke(app, arguments, env={"COLUMNS": str(TERMINAL_WIDTH)})


def list_entries(kind):
    """Return the rows that `chaosctl list KIND --json` prints."""
    return json.loads(run_list(kind, "--json").stdout)[kind]


@pytest.mark.thorough
def test_whole_catalogue_is_listed():
    names = catalogue()
    document = json.loads(run_list("--json").stdout)
    for kind in ("patterns", "workloads", "faults"):
        assert [row["name"] for row in document[kind]] == list(getattr(names, kind))
    assert {row["name"] for row in document["metrics"]} == set(names.dimensions_by_metric())


@pytest.mark.thorough
def test_each_check_is_listed_once_in_general_or_with_its_pattern_or_as_a_level():
    checks = list_entries("checks")
    levels = [level for check in checks for level in check.get("levels", ())]
    own_checks = [check for pattern in list_entries("patterns") for check in pattern["own_checks"]]
    general = [check["name"] for check in checks if not check.get("levels")]  # The levels stand under a heading.

    assert sorted([*general, *levels, *own_checks]) == sorted(catalogue().all_checks)
    assert "snapshot-isolation" in levels
    assert "adoption" in own_checks


@pytest.mark.parametrize(("name", "word"), [("snapshot-isolation", "snapshot."), ("adoption", "ballot")])
def test_a_level_and_a_check_of_one_pattern_have_a_page(name, word):
    assert word in run_list("checks", name).stdout


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["patterns", "workloads", "faults", "trials", "checks", "metrics"])
def test_every_name_has_a_description(kind):
    for row in list_entries(kind):
        assert len(row["text"]) >= MIN_DESCRIPTION_CHARS, row["name"]


def test_overview_fits_one_page():
    lines = run_list().stdout.splitlines()
    assert len(lines) <= TERMINAL_HEIGHT
    assert max(map(len, lines)) <= TERMINAL_WIDTH


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["experiments", "patterns", "workloads", "faults", "trials", "checks", "metrics"])
def test_piped_lines_are_not_truncated(kind):
    rows = list_entries(kind)
    lines = run_list(kind).stdout.splitlines()
    names = [line[2:].split()[0] for line in lines[: len(rows)]]  # The first two columns may hold a star.
    assert names == [row["name"] for row in rows]
    assert not any(line.endswith("...") for line in lines)


@pytest.mark.thorough
def test_lines_fit_the_terminal():
    controller, terminal = os.openpty()
    command = [sys.executable, "-m", "chaosctl", "list", "faults"]
    subprocess.run(command, stdout=terminal, env=os.environ | {"COLUMNS": str(TERMINAL_WIDTH)}, check=True)
    lines = os.read(controller, 4096).decode().splitlines()
    assert 60 < max(map(len, lines)) <= TERMINAL_WIDTH


def test_each_folder_has_a_starred_experiment():
    assert "* raft-election/leader-crash " in run_list("experiments").stdout


def test_page_of_a_name_shows_its_keys():
    page = run_list("faults", "crash").stdout
    assert "restart_after  How long the node stays down" in page
    assert "partition" not in page


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["patterns", "workloads"])
def test_every_option_has_a_description(kind):
    for row in list_entries(kind):
        for name, option in row["options"].items():
            assert option["meaning"], f"{row['name']}: {name}"


def test_pattern_lists_the_commands_of_an_operator_with_their_arguments():
    (row,) = json.loads(run_list("patterns", "raft", "--json").stdout)["patterns"]
    assert row["commands"] == {"campaign": {}, "add": {"node": []}, "remove": {"node": []}}
    assert 'command = "remove", arguments = { node = ' in run_list("patterns", "raft").stdout


def test_pattern_lists_its_triggers():
    (row,) = json.loads(run_list("patterns", "raft", "--json").stdout)["patterns"]
    assert "request_vote" in row["when"]["message"]
    assert "became_leader" in row["when"]["event"]
    assert "voter.vote" in row["when"]["failpoint"]


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize(
    ("term", "experiment"),
    [
        ("XA", "two-phase-commit/coordinator-crash"),
        ("CAP", "cap/multi-paxos"),
        ("BASE", "orders/partition"),
        ("Paxos", "paxos/separate-roles"),
        ("split brain", "split-brain/no-quorum"),
        ("split brain", "split-brain/majority-quorum"),
        ("leader and workers", "leader-workers/no-standby"),
        ("message transaction", "transactional-message/producer-crash"),
        ("contention", "transfers/contention"),
        ("TCC", "tcc/lost-try"),
        ("local message table", "outbox/resend"),
        ("hot standby", "leader-workers/hot-automatic"),
        ("cold standby", "leader-workers/cold-automatic"),
    ],
)
def test_a_textbook_term_leads_to_its_experiment(term, experiment):
    search_results, recommended = run_list(*term.lower().split()).stdout.split("Start with:\n")
    assert set(recommended.splitlines()) <= set(run_list().stdout.splitlines())
    commands = " ".join(re.findall(r"chaosctl ([^\\\n]+)", recommended))
    assert experiment in subprocess.check_output(["bash", "-c", f"echo {commands}"], text=True).split()
    assert experiment in search_results
    assert "raft-election/" not in search_results


@pytest.mark.thorough
@pytest.mark.parametrize("word", ["fauls", "fault"])
def test_misspelt_kind_gets_a_suggestion(word):
    error = run_list(word).exception
    assert error.exit_code == ExitCode.BAD_INPUT
    assert 'Did you mean "faults"?' in str(error)


@pytest.mark.thorough
def test_short_name_of_a_system_gets_the_whole_one():
    assert 'Did you mean "postgresql"?' in str(run_list("postgres").exception)


def test_misspelt_name_gets_a_suggestion():
    assert "crash" in str(run_list("faults", "crahs").exception)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("term", "wanted", "unwanted"),
    [
        ("脑裂", "split-brain/majority-quorum", "paxos/"),
        ("脑裂问题", "split-brain/majority-quorum", "paxos/"),
        ("热备", "leader-workers/hot-manual", "leader-workers/cold-"),
        ("中心化", "leader-workers/no-standby", "failover/"),
        ("去中心化", "failover/raft", "leader-workers/"),
        ("消息表", "outbox/not-idempotent", "saga/"),
        ("对账", "outbox/reconciliation", "outbox/lossy"),
        ("BASE理论", "base/microservices", "cap/"),
        ("Soft state", "orders/partition", "cap/"),
    ],
)
def test_search_knows_chinese_terms(term, wanted, unwanted):
    names = [entry["name"] for entry in json.loads(run_list(term, "--json").stdout)["experiments"]]
    assert wanted in names
    assert not any(name.startswith(unwanted) for name in names)


def test_every_search_term_names_existing_experiments():
    names = library.built_in_names()
    prefixes = {prefix for prefixes in SEARCH_TERMS.values() for prefix in prefixes}
    assert [prefix for prefix in prefixes if not any(name.startswith(prefix) for name in names)] == []


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("phrase", "kind", "name"),
    [
        ("leader election", "experiments", "raft-election/leader-crash"),
        ("leader election", "patterns", "bully"),
        ("stale read", "metrics", "stale-reads"),
        ("clock skew", "faults", "clock"),
        ("idempotency", "experiments", "tcc/not-idempotent"),
        ("linearizability", "checks", "linearizable"),
        ("dropping packets", "faults", "loss"),
        ("elections", "patterns", "bully"),
        ("transaction-manager", "patterns", "two-phase-commit"),
    ],
)
def test_search_covers_all_kinds_with_word_forms_and_everyday_words(phrase, kind, name):
    assert name in [entry["name"] for entry in json.loads(run_list(phrase, "--json").stdout)[kind]]
