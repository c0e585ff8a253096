"""A file of trials takes its system from the application's file, and nothing that would hide a failure.

A trial sends one request, and injects a fault at one of its messages. The application `SHOP` expects to fail.
"""

import shutil
from pathlib import Path

import pytest

from chaosctl.applications.experiment.trial_file import trial_file
from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput

SHOP = Path(__file__).resolve().parents[2] / "examples/shop/dual-write.toml"

TRIAL = f"""name = "trial"
application = "{SHOP}"
[[faults]]
request = "order"
kind = "reset"
when = {{ from = "api", to = "broker", message = "RPUSH payments" }}
"""


def test_a_failure_that_the_application_expects_is_not_inherited():
    expect = load(TRIAL, catalogue()).expect
    assert (expect.verdict, list(expect.effects)) == ("pass", ["order", "payment"])


def test_a_copy_beside_another_checkout_tests_that_checkout(tmp_path):
    shutil.copy(SHOP, tmp_path)
    experiment = load(TRIAL, catalogue(), file=str(tmp_path / "trial.toml"))
    assert experiment.system.services["api"].folder == str(tmp_path)


@pytest.mark.parametrize(
    ("right", "wrong", "line_and_message"),
    [
        ("dual-write", "gone", ":2:.*no such file"),
        ('"order"', '"ordre"', ':4:.*"order"'),
        ('request = "order"', "", "needs `request`"),
        ("[[faults]]", "set = 1\n[[faults]]", ":3:.*must be a list"),
    ],
    ids=["missing application", "misspelt request", "no request", "set is no list"],
)
def test_an_error_points_to_the_trial_file(right, wrong, line_and_message):
    with pytest.raises(BadInput, match=line_and_message):
        load(TRIAL.replace(right, wrong), catalogue())


@pytest.mark.parametrize("keys", ['until = "timeout"', 'race = "together"\nwith = "order"', 'race = "twice"'])
def test_a_delay_that_holds_a_message_needs_no_amount(keys):
    assert load(TRIAL.replace('"reset"', '"delay"') + keys, catalogue()).trials


@pytest.mark.parametrize(
    ("program", "keys", "message"),
    [
        ("api", "standby = true", 'needs until = "takeover"'),
        ("api", 'until = "takeover"', "needs a `target`"),
        ("api", 'until = "takeover"\ntarget = "api"\nduration = "1s"', "Remove this key"),
        ("worker", 'until = "takeover"\ntarget = "worker"', "program with `replicas`"),
    ],
)
def test_a_failover_needs_a_message_of_a_program_with_replicas(program, keys, message):
    with pytest.raises(BadInput, match=message):
        load(TRIAL.replace('"api"', f'"{program}"') + keys, catalogue())


@pytest.mark.parametrize("name", ["shop-" * 40, "a" + "ü" * 99, "a" * 99 + ".b", 'POST /*/{id}: "${X}"\\\x7f\n'])
def test_a_written_file_can_be_loaded_whatever_its_finding_is_called(name):
    fault = {"request": "order", "kind": "reset", "when": {"from": "api", "to": "broker", "message": "SET {a}:*"}}
    assert load(trial_file(name, str(SHOP), [], fault, description=name), catalogue()).description == name
