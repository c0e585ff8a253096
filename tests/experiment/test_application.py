"""Files with `[system.services]`: their default faults, and the errors that the loader finds."""

import re
from contextlib import suppress
from pathlib import Path

import pytest

from chaosctl.adapter.servers import SERVERS
from chaosctl.catalogue import catalogue
from chaosctl.cli.plans import load_plan
from chaosctl.errors import BadInput
from chaosctl.experiment.application import SERVER_PORTS
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load, load_file

ROOT = Path(__file__).parents[2]
SHOP = ROOT / "examples/shop/outbox.toml"


@pytest.mark.parametrize("name", ["shop/outbox", "shop/dual-write", "celery/early-ack", "celery/late-ack"])
def test_examples_round_trip(name):
    experiment = load_file(ROOT / f"examples/{name}.toml", catalogue())
    assert load(dump(experiment), catalogue()) == experiment


def test_the_documentation_shows_the_example_as_it_is():
    assert SHOP.read_text() in (ROOT / "docs/your-application.md").read_text()


def test_default_faults_reach_each_link_and_each_running_service():
    names = {fault.name for fault in load_file(SHOP, catalogue()).faults}
    assert {f"reset-{program}-to-{server}" for program in ("relay", "worker") for server in ("db", "broker")} <= names
    assert {f"crash-{service}" for service in ("db", "broker", "api", "relay", "worker")} <= names
    assert "migrate" not in str(names)


def test_placeholders_name_the_ports_of_the_servers():
    assert {kind: server.ports[0] for kind, server in SERVERS.items()} == SERVER_PORTS


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("{db:5432}", "{db:5433}", "write {db:5432}"),
        ("{broker:6379}", "{brokr:6379}", 'Did you mean "broker:6379"'),
        ('"postgresql" }', '"postgres" }', 'Did you mean "postgresql"'),
        ('"redis" }', '"redis", replicas = 2 }', "cannot stand beside `kind`"),
        ('"redis" }', '"mariadb" }', "needs `service`"),
        ("retries", "retrys", 'Did you mean "retries"'),
        ('"{id}"', '"1"', "has no ID"),
        ("ready =", "# ready =", "needs `ready`"),
        ("[expect.pending]", '[expect.outcomes]\ndone = ["paymnt"]\n[expect.pending]', 'Did you mean "payment"'),
        ("description", 'faults = [{ kind = "crash", target = "workr" }]\ndescription', 'Did you mean "worker"'),
        ("description", 'faults = [{ kind = "loss", target = "db" }]\ndescription', "Use a reset"),
    ],
)
def test_an_error_says_what_to_write(old, new, message):
    with pytest.raises(BadInput, match=re.escape(message)):
        load(SHOP.read_text().replace(old, new), catalogue())


@pytest.mark.parametrize("value", ["1", "[]", "{}", "{ a = 1 }", "{ a = {} }"])
def test_a_value_of_the_wrong_type_causes_no_traceback(value):
    service_keys = ("", ".db", ".db.kind", ".api.replicas", ".api.operations", ".api.start", ".api.once")
    others = ("system.environment", "expect.effects", "expect.pending", "expect.outcomes", "workload")
    for key in (*(f"system.services{key}" for key in service_keys), *others):
        with suppress(BadInput):
            load_file(SHOP, catalogue(), [f"{key}={value}"])


def test_a_missing_server_names_its_package(monkeypatch):
    monkeypatch.setattr("chaosctl.systems.system.find_program", lambda _name: "")
    with pytest.raises(BadInput, match="apt-get install postgresql"):
        load_plan(SHOP, seed=1, overrides=[], simulate=False)


def test_an_application_cannot_be_explored():
    with pytest.raises(BadInput, match="cannot be simulated or explored"):
        load_plan(SHOP, seed=1, overrides=[], simulate=True)
