"""The harm and the downtime on the first screen of a user's short file follow from the design, and not from names."""

import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app

pytestmark = pytest.mark.thorough

OWN_CHECK = """
from chaosctl import Damage, violated

class Seats:
    needs = ()

    def judge(self, recording):
        return violated("Seat 7 has two tickets.", duplicated=88, lost=3, exits=1){damage}
"""


def screen(text, exit_code=0):
    Path("case.toml").write_text(f'duration = "1500ms"\nseed = 1\n{text}')
    result = CliRunner().invoke(app, ["run", "--simulate", "case.toml"], env={"COLUMNS": "200"})
    assert result.exit_code == exit_code, result.output
    return result.stdout


@pytest.mark.parametrize(
    ("system", "group", "who_goes_on"),
    [
        ('"raft", nodes = 5, roles.voter = ["n1", "n2", "n3"]', '"n1", "n2"', "the majority"),
        ('"raft", nodes = 4', '"n1", "n2"', None),
        ('"split-brain", nodes = 4, options.tie_breaker = "n1"', '"n1", "n2"', "the majority"),
        (
            '"multi-paxos", nodes = 4, options = { prepare_quorum = 3, accept_quorum = 2 }',
            '"leader", "follower"',
            "the majority",
        ),
        ('"quorum-register", nodes = 3, options = { r = 1, w = 3 }', '"n1"', None),
        ('"primary-backup", nodes = 2, options.mode = "asynchronous"', '"n2"', "the side that stayed available"),
        ('"two-phase-commit", nodes = 3', '"n1"', None),
    ],
)
def test_the_system_is_down_for_a_whole_partition_unless_a_side_goes_on(system, group, who_goes_on):
    text = screen(
        f"""
        system = {{ pattern = {system} }}
        workload.rate = 50
        faults = [{{ kind = "partition", groups = [[{group}], ["rest"]], at = "400ms", duration = "1s" }}]
        expect.thresholds = [{{ metric = "downtime", max = "600ms" }}]
        """,
        exit_code=0 if who_goes_on else 1,
    )
    assert bool(re.search(rf"( s|no outage seen) for {who_goes_on} ", text)) == bool(who_goes_on)
    assert ("majority" in text) == (who_goes_on == "the majority")


@pytest.mark.parametrize(
    ("damage", "answer"),
    [("", "Seat 7 has two tickets"), ('.with_damage(Damage(2, "seat", "sold twice"))', "2 seats sold twice")],
)
def test_a_users_check_states_its_damage_and_its_counts_mean_nothing(damage, answer):
    Path("seats.py").write_text(OWN_CHECK.format(damage=damage))
    text = screen('system.pattern = "single"\nexpect.checks = ["seats.py"]', exit_code=1)
    assert f"consistency   {answer} (1 of " in text
    assert "doubled" not in text
    assert "duplicated" not in text


def test_a_damage_without_a_number_is_bad_input():
    Path("seats.py").write_text(OWN_CHECK.format(damage='.with_damage(Damage("two", "seat", "sold twice"))'))
    screen('system.pattern = "single"\nexpect.checks = ["seats.py"]', exit_code=2)


@pytest.mark.parametrize(
    "system",
    [
        'system = { pattern = "leader-workers", options.task_time = "100ms" }\nworkload.rate = 60',
        'system.pattern = "outbox"\ndisk.sync = "60ms"\nworkload.rate = 100',
    ],
    ids=["tasks", "messages"],
)
def test_a_backlog_that_still_drains_is_an_overload_and_no_loss(system):
    text = " ".join(screen(system, exit_code=4).split())
    assert "backlog was still draining" in text
    assert " lost " not in text


def test_the_final_restart_does_not_prolong_an_outage_that_had_ended():
    text = screen('system.pattern = "split-brain"\nfaults = [{ kind = "crash", target = "leader", at = "500ms" }]')
    assert ">=" not in text


def test_a_crash_of_the_majority_hits_the_voters():
    system = 'system = { pattern = "raft", nodes = 7, roles.voter = ["n1", "n2", "n3"] }\nworkload.rate = 20'
    text = screen(f'{system}\nfaults = [{{ kind = "crash", target = "majority", at = "500ms", duration = "1s" }}]')
    assert re.search("availability +0 % during faults", text)


def test_a_threshold_on_lost_writes_names_the_fault_that_lost_them():
    text = screen(
        """
        system = { pattern = "eventual", nodes = 3 }
        faults = [{ name = "split", kind = "partition", groups = [["n1"], ["rest"]], at = "400ms", duration = "1s" }]
        expect.thresholds = [{ metric = "lost-writes", max = 0 }]
        """,
        exit_code=1,
    )
    assert re.search("fault +split: ", text)


@pytest.mark.parametrize(("f", "is_fault_blamed"), [("read", True), ("write", False)])
def test_a_fault_is_blamed_unless_the_operations_of_the_threshold_miss_it_anyway(f, is_fault_blamed):
    """Nine in ten operations are reads, so only the writes never reach the throughput."""
    text = screen(
        f"""
        system.pattern = "single"
        workload = {{ rate = 100, options = {{ reads = 0.9, cas = 0 }} }}
        faults = [{{ kind = "crash", target = "n1", at = "500ms", duration = "900ms" }}]
        expect.thresholds = [{{ metric = "throughput", f = "{f}", min = 60 }}]
        """,
        exit_code=1,
    )
    assert (", so throughput" in text) == is_fault_blamed
    assert ("also fails without any fault" in " ".join(text.split())) != is_fault_blamed
