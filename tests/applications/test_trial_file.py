"""A file of trials takes its system from the application's file, and nothing that would hide a failure.

A trial sends one request, and injects a fault at one of its messages. The application `SHOP` expects to fail.
"""

import shutil
from pathlib import Path

import jsonschema
import pytest
import tomli
from typer.testing import CliRunner

from chaosctl.applications.experiment.trial_file import trial_file
from chaosctl.applications.experiment.trials import TRIALS, MessageTrigger, ResetTrial
from chaosctl.applications.records.encoding import decode, encode
from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.cli.app import app
from chaosctl.cli.schema import schema
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.shrink.reduction import Reduction
from chaosctl.support.errors import BadInput

SHOP = Path(__file__).resolve().parents[2] / "examples/shop/dual-write.toml"

TRIAL = f"""name = "trial"
application = "{SHOP}"
[[trials]]
request = "order"
kind = "reset"
when = {{ from = "api", to = "broker", message = "RPUSH payments" }}
"""


@pytest.mark.thorough
def test_a_failure_that_the_application_expects_is_not_inherited():
    expect = load(TRIAL, catalogue()).expect
    assert (expect.verdict, list(expect.effects)) == ("pass", ["order", "payment"])


@pytest.mark.thorough
def test_a_copy_beside_another_checkout_tests_that_checkout(tmp_path):
    shutil.copy(SHOP, tmp_path)
    experiment = load(TRIAL, catalogue(), file=str(tmp_path / "trial.toml"))
    assert experiment.system.services["api"].folder == str(tmp_path)


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("right", "wrong", "line_and_message"),
    [
        ("dual-write", "gone", ":2:.*no such file"),
        ('"order"', '"ordre"', ':4:.*"order"'),
        ('request = "order"', "", ":3:.*request: is missing"),
        ("[[trials]]", "set = 1\n[[trials]]", ":3:.*must be a list"),
        ("[[trials]]", 'set = ["expect.thresholds=[]"]\n[[trials]]', ":3:.*has no effect"),
        ("application =", "aplication =", ':2:.*Did you mean "application"'),
    ],
    ids=["missing application", "misspelt request", "no request", "set is no list", "idle set", "misspelt subject"],
)
def test_an_error_points_to_the_trial_file(right, wrong, line_and_message):
    with pytest.raises(BadInput, match=line_and_message):
        load(TRIAL.replace(right, wrong), catalogue())


AT_JOB = 'when = { from = "api", to = "broker", message = "RPUSH payments" }'
PAUSE = f'{AT_JOB}, target = "api", by = "pause"'
KEYS = {
    "reset": AT_JOB,
    "half-open": AT_JOB,
    "hold": f'{AT_JOB}, until = "compensation"',
    "race": f'{AT_JOB}, against = "another-user", until = "poll"',
    "crash": 'target = "db", restart_after = "12s"',
    "failover": PAUSE,
}


def file_with(*trials):
    """Return a file with these trials, each a kind and its further keys, from line 3 on."""
    tables = [f'{{ kind = "{kind}", request = "order", {keys} }},' for kind, keys in trials]
    return "\n".join([f'application = "{SHOP}"', "trials = [", *tables, "]"])


@pytest.mark.thorough
@pytest.mark.parametrize("kind", TRIALS)
def test_each_kind_survives_a_regression_test_a_saved_run_and_a_record(kind):
    text = file_with((kind, f'{KEYS[kind]}, name = "a", count = 2'))
    experiment = load(text, catalogue())
    (trial,) = experiment.trials
    assert type(trial) is TRIALS[kind]
    assert load(trial_file("a", str(SHOP), [], trial), catalogue()).trials == [trial]
    assert load(dump(experiment), catalogue()) == experiment
    assert decode(encode(PlannedTrial(name="a", fault=trial)), PlannedTrial).fault == trial


@pytest.mark.thorough
def test_an_editor_accepts_each_kind_and_no_key_of_another():
    validator = jsonschema.Draft202012Validator(schema(catalogue()))
    assert validator.is_valid(tomli.loads(file_with(*KEYS.items())))
    assert not validator.is_valid(tomli.loads(file_with(("half-open", KEYS["hold"]))))


def test_the_saved_run_of_a_search_is_a_file_of_trials_although_it_lists_none():
    saved = dump(load(trial_file("a", str(SHOP), [], None), catalogue()))
    assert "trials = []" in saved
    assert load(saved, catalogue()).subject_name == "trials"


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("kind", "keys", "message"),
    [
        ("rase", KEYS["race"], 'unknown trial "rase". Did you mean "race"'),
        ("reset", f'{AT_JOB}, until = "timeout"', "belongs to hold and race. Valid: kind"),
        ("reset", f'{AT_JOB}, at = "1s"', 'unknown key "at"'),
        ("reset", 'when = { event = "a", message = "b" }', 'unknown key "event"'),
        ("reset", 'when = { from = "apy", message = "a" }', 'Did you mean "api"'),
        ("reset", "count = 3", "when: is missing"),
        ("hold", f'{AT_JOB}, until = "poll"', "until: "),
        ("hold", 'when = { message = "answer to POST /pay" }, until = "compensation"', "only a call has retries"),
        ("race", f'{AT_JOB}, againts = "itself"', 'Did you mean "against"'),
        ("race", f'{AT_JOB}, against = "order"', 'Write "itself"'),
        ("race", f'{AT_JOB}, against = "cancel"', 'unknown operation "cancel"'),
        ("crash", 'target = "random", restart_after = "1s"', 'unknown service "random"'),
        ("crash", 'target = "db"', "restart_after: is missing"),
        ("failover", f'{AT_JOB}, target = "worker", by = "pause"', "a message of the `target`"),
        ("failover", PAUSE.replace('"api"', '"worker"'), "program with `replicas`"),
    ],
)
def test_a_wrong_trial_gets_one_error_with_its_place(kind, keys, message):
    with pytest.raises(BadInput, match=rf":[23]:\d+: trials\[0\].*{message}") as error:
        load(file_with((kind, keys)), catalogue())
    assert len(error.value.diagnostics) == 1


@pytest.mark.thorough
@pytest.mark.parametrize("text", ["1", "true", "1.50", "2031-05-01"])
def test_set_keeps_a_plain_value_as_written_if_its_key_takes_a_string(text):
    overrides = [f"system.environment.DEBUG={text}", "system.services.api.replicas=3"]
    application = load_file(SHOP, catalogue(), overrides)
    inherited = load(trial_file("a", str(SHOP), overrides, None), catalogue())
    for system in (application.system, inherited.system):
        assert (system.environment["DEBUG"], system.services["api"].replicas) == (text, 3)


def test_two_trials_cannot_have_one_name():
    with pytest.raises(BadInput, match=r':4:.*two trials have the name "a"'):
        load(file_with(*[("reset", f'{AT_JOB}, name = "a"')] * 2), catalogue())


@pytest.mark.thorough
@pytest.mark.parametrize(
    "line",
    [
        *('duration = "1s"', 'grace = "1s"', "wait_for_recovery = true"),
        *(f"workload.{key} = 2" for key in ("rate", "clients", "max_clients", "burst", "partition_writes")),
        *(f"workload.{key} = []" for key in ("stages", "script")),
        *('workload.arrivals = "even"', "workload.hang_up = true", "workload.options = {}"),
    ],
)
def test_a_key_of_the_load_is_rejected(line):
    with pytest.raises(BadInput, match=r":1:.*unknown key.*This file is for the trials"):
        load(f"{line}\n{TRIAL}", catalogue())


def test_a_file_with_faults_is_told_to_write_trials():
    with pytest.raises(BadInput, match=r":3:.*Write \[\[trials\]\]") as error:
        load(TRIAL.replace("[[trials]]", "[[faults]]"), catalogue())
    assert len(error.value.diagnostics) == 1


@pytest.mark.thorough
@pytest.mark.parametrize("value", ["true", "[]"])
@pytest.mark.parametrize("system", ['system.pattern = "raft"', 'system.service.kind = "etcd"'])
def test_a_pattern_or_a_service_has_no_trials(system, value):
    with pytest.raises(BadInput, match=r':1:.*unknown key "trials"'):
        load(f"trials = {value}\n{system}", catalogue())


@pytest.mark.thorough
def test_validate_lists_the_trials():
    Path("two.toml").write_text(file_with(*[("crash", KEYS["crash"])] * 2))
    output = CliRunner().invoke(app, ["validate", "two.toml"]).stdout
    assert all(text in output for text in ("2 trials", "\ncrash\n", 'restart_after = "12s"'))


def test_shrinking_leaves_only_the_trial_that_fails():
    reduction = Reduction(
        load(file_with(*KEYS.items()), catalogue()), lambda each: any(trial.kind == "reset" for trial in each.trials)
    )
    reduction.reduce_once()
    assert [trial.kind for trial in reduction.smallest.trials] == ["reset"]


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["shop-" * 40, "a" + "ü" * 99, "a" * 99 + ".b", 'POST /*/{id}: "${X}"\\\x7f\n'])
def test_a_written_file_can_be_loaded_whatever_its_finding_is_called(name):
    trial = ResetTrial(request="order", when=MessageTrigger(source="api", dest="broker", message="SET {a}:*"))
    assert load(trial_file(name, str(SHOP), [], trial, description=name), catalogue()).description == name
