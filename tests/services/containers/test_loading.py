"""What an experiment takes from a Compose file. Compose reads each file, but no container starts."""

import os
import shlex
import stat
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.compose.credentials import hide_project_secrets
from chaosctl.experiment.compose.project import read_project
from chaosctl.experiment.compose.servers import Login, access_to, kind_of
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput
from chaosctl.support.masking import mask
from tests.conftest import every_third
from tests.services.containers.conftest import SHOP

API = {"image": "api", "ports": ["80:8000"]}

EXPERIMENT = """
name = "project"
system.compose = "compose.yaml"
system.services.api.operations.order = { post = "/orders/{id}" }
expect.effects.order = { get = "/orders", service = "api" }
"""


@pytest.fixture(autouse=True)
def _secrets_stay_in_their_test(monkeypatch):
    monkeypatch.setattr(os, "environ", dict(os.environ))


def write_project(services, **top_level):
    Path("compose.yaml").write_text(yaml.safe_dump({"services": {"api": API} | services, **top_level}))
    return Path("compose.yaml").absolute()


def load_project(services, *overrides, **top_level):
    write_project(services, **top_level)
    return load(EXPERIMENT, catalogue(), file="chaos.toml", overrides=overrides)


def test_the_shop_has_the_services_order_and_links_of_its_compose_file():
    experiment = load_file(SHOP / "compose.toml", catalogue(), ["system.environment.COMPOSE_PROFILES=outbox"])
    system = experiment.system

    assert system.servers() == {"db": "postgresql", "broker": "redis"}
    assert system.services["api"].ready == "http://{listen:8080}"
    assert system.services_in_start_order() == [["broker", "db"], ["migrate"], ["api", "relay", "worker"]]
    assert system.replicas()["api"] == ["api-1", "api-2"]
    assert {"reset-api-to-db", "reset-worker-to-broker", "crash-relay"} <= {fault.name for fault in experiment.faults}


def test_a_saved_experiment_loads_without_docker_and_has_no_password(monkeypatch):
    experiment = load_file(SHOP / "compose.toml", catalogue())
    monkeypatch.setitem(os.environ, "PATH", "")

    assert load(dump(experiment), catalogue()) == experiment
    assert "only-for-development" not in dump(experiment)


SECRET_FILE = {"environment": {"POSTGRES_PASSWORD_FILE": "/run/secrets/word"}, "secrets": ["word"]}
MYSQL_ROOT = {"MYSQL_ROOT_PASSWORD": "a$$b", "MYSQL_DATABASE": "shop"}


@pytest.mark.parametrize(
    ("server", "url", "kind", "port", "login"),
    every_third(
        [
            ({"image": "own"}, "postgres://me:p%40ss@db:6432/shop", "postgresql", 6432, ("me", "p@ss", "shop")),
            ({"image": "postgis/postgis:16", **SECRET_FILE}, "", "postgresql", None, ("postgres", "x1", "postgres")),
            ({"image": "mysql:8", "environment": MYSQL_ROOT}, "", "mariadb", None, ("root", "a$b", "shop")),
            ({"image": "valkey/valkey", "command": "--port 7 --requirepass x2"}, "", "redis", 7, ("", "x2", "")),
            ({"image": "own", "ports": ["5673:5672"]}, "", "rabbitmq", None, ("guest", "guest", "/")),
            ({"image": "rabbitmq:3-management"}, "amqp://a:b@db//", "rabbitmq", None, ("a", "b", "/")),
            ({"image": "postgres", "command": "psql -U postgres -f seed.sql"}, "", None, None, None),
            ({"image": "postgrest/postgrest"}, "http://db:3000", None, None, None),
        ]
    ),
)
def test_a_server_is_recognised_with_its_login(server, url, kind, port, login):
    Path("word.txt").write_text("x1\n")
    services = {"db": server, "api": API | {"environment": {"URL": url}}}
    project = read_project([write_project(services, secrets={"word": {"file": "word.txt"}})], {})

    assert kind_of(project.services["db"], project) == kind
    if kind:
        assert access_to(project.services["db"], project, kind, url=None) == (port, Login(*login))


def test_the_file_can_overrule_each_guess():
    services = {"cache": {"image": "redis"}, "db": {"image": "own"}, "init": {"image": "own"}, "all": {"image": "own"}}
    overrides = ['system.services.cache.kind=""', "system.services.db.kind=mariadb", "system.services.init.once=false"]
    system = load_project(services, *overrides, 'system.skip=["all_"]').system

    assert system.servers() == {"db": "mariadb"}
    assert system.node_names() == ["api", "cache", "db", "init"]


def test_what_could_touch_real_data_is_refused_all_at_once():
    os.makedirs("sockets/postgresql")
    os.mknod("sockets/postgresql/.s.PGSQL.5432", stat.S_IFSOCK)
    services = {
        "report": {"image": "own", "volumes": ["./sockets:/tmp:ro"]},
        "proxy": {"image": "own", "volumes": ["/var/run/docker.sock:/var/run/docker.sock:ro"]},
        "agent": {"image": "own", "network_mode": "host", "privileged": True},
        "db": {"image": "postgres", "volumes": ["real:/var/lib/postgresql/data"]},
    }
    with pytest.raises(BadInput) as error:
        load_project(services, volumes={"real": {"external": True}})

    for part in ("docker.sock", "network_mode: host", "privileged", 'external volume "real"', 'skip=["proxy"]'):
        assert part in str(error.value)
    assert "sockets, where sockets of this machine are" in str(error.value)


def test_a_compose_file_can_be_validated_without_a_scenario():
    write_project({})
    assert CliRunner().invoke(app, ["validate", "compose.yaml"]).exit_code == 0

    write_project({"agent": {"image": "own", "pid": "host"}})
    refusal = CliRunner().invoke(app, ["validate", "compose.yaml"])
    assert (refusal.exit_code, "pid: host" in refusal.output) == (2, True)


def test_new_application_writes_a_valid_experiment_beside_a_compose_file():
    write_project({"db": {"image": "postgres"}, "agent": {"image": "own", "pid": "host"}})

    assert CliRunner().invoke(app, ["new", "application"]).exit_code == 0

    system = load_file("chaos.toml", catalogue()).system
    assert (system.node_names(), system.client_facing_services()) == (["api", "db"], ["api"])


def test_a_compose_file_with_two_http_ports_asks_which_gets_the_requests():
    file = write_project({"admin": {"image": "own", "ports": ["9000"]}})
    scenario = 'workload.scenario=["true"]'
    with pytest.raises(BadInput, match="which service gets the requests") as error:
        load_file(file, catalogue(), [scenario])

    answer = shlex.split(str(error.value).rpartition("--set ")[2])[0]
    assert load_file(file, catalogue(), [scenario, answer]).system.client_facing_services() == ["admin"]


def test_secrets_are_masked_but_no_word_that_results_show_anyway():
    environment = {
        "POSTGRES_USER": "shop",
        "POSTGRES_PASSWORD": "shop",
        "STRIPE_KEY": "sk_test_4eC39",
        "MAIL_URL": "smtp://me:hunter22@mail",
        "REQUIRE_TOKEN": "false",
        "ROUTING_KEY": "orders",
    }
    services = {"db": {"image": "redis", "environment": environment, "command": "--requirepass sesame77"}}
    hide_project_secrets(read_project([write_project(services)], {}))

    assert mask("INSERT shop_orders: false") == "INSERT shop_orders: false"
    assert [word for word in ("sk_test_4eC39", "hunter22", "sesame77") if word in mask(word)] == []


def test_compose_passes_on_the_secrets_of_a_build():
    Path("token").write_text("npm_7Hq2x")
    services = {"web": {"build": {"context": ".", "secrets": ["npm", "pip"]}}}
    file = write_project(services, secrets={"npm": {"file": "token"}, "pip": {"environment": "PIP"}})
    hide_project_secrets(read_project([file], {"PIP": "pypi-9Zk3"}))

    assert [word for word in ("npm_7Hq2x", "pypi-9Zk3") if word in mask(word)] == []
