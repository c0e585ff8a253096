"""A file in the words of a textbook or another tool gets the line to write, and that line works."""

import re

import pytest

from chaosctl.analysis.history.files.run_lookup import find_runs
from chaosctl.cli.running import run_one
from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput
from tests.conftest import SHORT_PAXOS, plan_of

HEAD = 'name = "x"\nduration = "2s"\n[system]\n'
FAULT = 'pattern = "raft"\n[[faults]]\nat = "1s"\n'


def errors_of(text):
    with pytest.raises(BadInput) as raised:
        load(text, catalogue())
    return raised.value.diagnostics


@pytest.mark.parametrize(
    "body",
    [
        'pattern = "2pc"',
        'pattern = "local-message-table"',
        'pattern = "BASE"',
        FAULT + 'kind = "delay"\ndelay = "300ms"',
        FAULT + 'type = "crash"\nnode = "n1"',
        FAULT + 'kind = "drop"\nrate = 0.3',
        FAULT + 'kind = "partition"\nshape = "isolate"\nnodes = ["n1"]\nheal_after = "500ms"',
        'pattern = "raft"\n[[expect.thresholds]]\nmetric = "outage"\nmax = "500ms"',
    ],
)
def test_line_that_an_error_gives_replaces_the_wrong_one(body):
    lines = (HEAD + body).splitlines()
    for error in errors_of(HEAD + body):
        lines[error.line - 1] = re.fullmatch(r".* Write (.*)\.", error.what)[1]
    load("\n".join(lines), catalogue())


@pytest.mark.parametrize("table", ["", "[system.options]\n", "[system.roles]\n"])
@pytest.mark.parametrize(
    ("pattern", "key", "count", "role"),
    [
        ("paxos", "proposers", 2, "proposer"),
        ("paxos", "acceptors", 5, "acceptor"),
        ("two-phase-commit", "participants", 3, "resource-manager"),
        ("leader-workers", "workers", 3, "worker"),
    ],
)
def test_count_of_a_role_gets_the_list_of_its_nodes(table, pattern, key, count, role):
    head = f'{HEAD}pattern = "{pattern}"\n'
    (error,) = errors_of(f"{head}{table}{key} = {count}")
    roles, nodes = re.search(r"Write (.*) under \[system.roles\](?:, and (.*) under \[system\])?", error.what).groups(
        ""
    )
    assert len(load(f"{head}{nodes}\n[system.roles]\n{roles}", catalogue()).system.roles[role]) == count


@pytest.mark.parametrize("name", ["脑裂", "выборы-2", "चुनाव"])
def test_name_in_any_script_names_its_results(name, tmp_path):
    folder = run_one(plan_of(SHORT_PAXOS.replace("ask", name)), tmp_path, simulate=True).folder
    assert folder.parent == tmp_path / name
    assert [found.resolve() for found in find_runs([name], tmp_path)] == [folder]
