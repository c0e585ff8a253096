"""What an experiment takes from a Compose file. Compose reads each file, but no container starts."""

import os
import re
import shlex
import stat
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.services.compose.credentials import hide_project_secrets
from chaosctl.services.compose.project import read_project
from chaosctl.services.compose.servers import access_to, kind_of
from chaosctl.services.containers.container import Login
from chaosctl.support.errors import BadInput
from chaosctl.support.masking import mask
from tests.services.containers.conftest import SHOP, docker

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
    Path("compose.yaml").write_text(yaml.safe_dump({"services": {"api": API} | services, **top_level}, sort_keys=False))
    return Path("compose.yaml").absolute()


def load_project(services, *overrides, **top_level):
    write_project(services, **top_level)
    return load(EXPERIMENT, catalogue(), file="chaos.toml", overrides=overrides)


@pytest.mark.thorough
def test_the_shop_has_the_services_order_and_links_of_its_compose_file():
    experiment = load_file(SHOP / "compose.toml", catalogue(), ["system.environment.COMPOSE_PROFILES=outbox"])
    system = experiment.system

    assert system.backing_server_nodes() == {"db": "postgresql", "broker": "redis"}
    assert system.services["api"].ready == "http://{listen:8080}"
    assert system.services_in_start_order() == [["db", "broker"], ["migrate"], ["api", "worker", "relay"]]
    assert system.replicas()["api"] == ["api-1", "api-2"]
    assert {"reset-api-to-db", "reset-worker-to-broker", "crash-relay"} <= {fault.name for fault in experiment.faults}


@pytest.mark.thorough
def test_a_saved_experiment_loads_without_docker_and_has_no_password(monkeypatch):
    experiment = load_file(SHOP / "compose.toml", catalogue())
    monkeypatch.setitem(os.environ, "PATH", "")

    assert load(dump(experiment), catalogue()) == experiment
    assert "only-for-development" not in dump(experiment)


SECRET_FILE = {"environment": {"POSTGRES_PASSWORD_FILE": "/run/secrets/word"}, "secrets": ["word"]}
MYSQL_ROOT = {"MYSQL_ROOT_PASSWORD": "a$$b", "MYSQL_DATABASE": "shop"}


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize(
    ("server", "url", "kind", "port", "login"),
    [
        ({"image": "own"}, "postgres://me:p%40ss@db:6432/shop", "postgresql", 6432, ("me", "p@ss", "shop")),
        ({"image": "postgis/postgis:16", **SECRET_FILE}, "", "postgresql", None, ("postgres", "x1", "postgres")),
        ({"image": "mysql:8", "environment": MYSQL_ROOT}, "", "mariadb", None, ("root", "a$b", "shop")),
        ({"image": "valkey/valkey", "command": "--port 7 --requirepass x2"}, "", "redis", 7, ("", "x2", "")),
        ({"image": "own", "ports": ["5673:5672"]}, "", "rabbitmq", None, ("guest", "guest", "/")),
        ({"image": "rabbitmq:3-management"}, "amqp://a:b@db//", "rabbitmq", None, ("a", "b", "/")),
        ({"image": "postgres", "command": "psql -U postgres -f seed.sql"}, "", None, None, None),
        ({"image": "postgrest/postgrest"}, "http://db:3000", None, None, None),
    ],
)
def test_a_server_is_recognised_with_its_login(server, url, kind, port, login):
    Path("word.txt").write_text("x1\n")
    services = {"db": server, "api": API | {"environment": {"URL": url}}}
    project = read_project([write_project(services, secrets={"word": {"file": "word.txt"}})], {})

    assert kind_of(project.services["db"], project) == kind
    if kind:
        assert access_to(project.services["db"], project, kind, url=None) == (port, Login(*login))


STAGES = """\
ARG BASE=postgres
FROM --platform=linux/amd64 docker.io/${BASE}:16 AS server
ENV POSTGRES_USER=shop \\
    POSTGRES_PASSWORD="x3"
FROM server AS backup
CMD ["sh", "/backup.sh"]
FROM server
"""


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("server", "kind"),
    [
        ({"build": "."}, "postgresql"),
        ({"build": {"context": ".", "args": {"BASE": "valkey/valkey"}}}, "redis"),
        ({"build": {"context": ".", "target": "backup"}, "image": "postgres"}, None),
        ({"build": {"dockerfile_inline": 'FROM debian\nCMD ["/usr/sbin/mariadbd"]'}}, "mariadb"),
        ({"image": "own", "command": "redis-server --save ''"}, "redis"),
        ({"image": "own", "command": "./wait-for.sh postgres ./api"}, None),
        ({"image": "our/store"}, "postgresql"),
    ],
)
def test_a_server_is_recognised_by_what_its_image_runs(server, kind, request):
    Path("Dockerfile").write_text(STAGES)
    docker("tag", "postgres:15", "our/store")
    request.addfinalizer(lambda: docker("rmi", "our/store"))
    project = read_project([write_project({"db": server})], {})

    assert kind_of(project.services["db"], project) == kind
    if server == {"build": "."}:
        assert access_to(project.services["db"], project, kind, url=None) == (None, Login("shop", "x3", "shop"))


@pytest.mark.conformance
@pytest.mark.parametrize("name", ["create-invoices", "migrate", "worker"])
def test_only_the_file_and_never_the_name_says_whether_a_service_runs_once(name):
    def service(*overrides, **settings):
        return load_project({name: {"image": "own", **settings}}, *overrides).system.services[name]

    assert not service().once
    assert service(restart="on-failure").container.may_finish
    assert not service(restart="always").container.may_finish
    assert not service(f"system.services.{name}.once=false").container.may_finish


@pytest.mark.thorough
def test_the_file_can_overrule_each_guess():
    services = {"cache": {"image": "redis"}, "db": {"image": "own"}, "init": {"image": "own"}, "all": {"image": "own"}}
    overrides = ['system.services.cache.kind=""', "system.services.db.kind=mariadb", "system.services.init.once=false"]
    system = load_project(services, *overrides, 'system.skip=["all_"]').system

    assert system.backing_server_nodes() == {"db": "mariadb"}
    assert system.node_names() == ["api", "cache", "db", "init"]


@pytest.mark.thorough
def test_all_programs_wait_for_a_command_before_start_except_those_that_it_needs():
    services = {
        "api": API | {"depends_on": ["vault"]},
        "worker": {"image": "own"},
        "vault": {"image": "own"},
        "db": {"image": "postgres"},
    }
    experiment = load_project(services, *(f'system.services.{name}.before_start=["up"]' for name in ("api", "vault")))

    order = [["db"], ["vault-before-start"], ["vault"], ["api-before-start"], ["api", "worker"]]
    assert experiment.system.services_in_start_order() == order
    assert load(dump(experiment), catalogue()) == experiment


@pytest.mark.thorough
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

    for part in ("docker.sock", "network_mode: host", "privileged", 'external volume "real"'):
        assert part in str(error.value)
    assert "sockets, which contains sockets of the host" in str(error.value)


@pytest.mark.thorough
def test_a_compose_file_can_be_validated_without_a_scenario():
    write_project({})
    assert CliRunner().invoke(app, ["validate", "compose.yaml"]).exit_code == 0

    write_project({"agent": {"image": "own", "pid": "host"}})
    refusal = CliRunner().invoke(app, ["validate", "compose.yaml"])
    assert (refusal.exit_code, "pid: host" in refusal.output) == (2, True)


@pytest.mark.thorough
def test_new_application_writes_a_valid_experiment_beside_a_compose_file():
    write_project({"db": {"image": "postgres"}, "agent": {"image": "own", "pid": "host"}})

    assert CliRunner().invoke(app, ["new", "application"]).exit_code == 0

    system = load_file("chaos.toml", catalogue()).system
    assert (system.node_names(), system.client_facing_services()) == (["api", "db", "agent"], ["api"])


def follow_advice(*options):
    """Validate compose.yaml, and do what each error says first. Return the system that results."""
    options = list(options)
    for _ in range(3):
        result = CliRunner().invoke(app, ["validate", "compose.yaml", *options])
        if result.exit_code == 0:
            return load_file("compose.yaml", catalogue(), ['workload.scenario=["true"]', *options[1::2]]).system
        if second_file := re.search(r"Save this as (\S+): (.*)", result.output):
            Path(second_file[1]).write_text(second_file[2])
        options += shlex.split(re.search(r"chaosctl explore (.*) \.\.\.", result.output)[1])
    pytest.fail(result.output)


ENGINE_SOCKET = {"volumes": ["/var/run/docker.sock:/var/run/docker.sock:ro"]}


@pytest.mark.thorough
def test_the_advice_keeps_every_container_that_the_user_has_not_skipped():
    unsafe = [
        ENGINE_SOCKET,
        {"volumes": ["real:/uploads"]},
        {"build": ".", "privileged": True},
        {"network_mode": "host", "ipc": "host"},
        {"network_mode": "service:api"},
        {"devices": ["/dev/fuse:/dev/fuse"], "security_opt": ["systempaths=unconfined"]},
        {"volumes_from": ["container:real"]},
    ]
    workers = {f"worker{number}": {"image": "own"} | settings for number, settings in enumerate(unsafe)}
    api = API | {"cap_drop": ["ALL"], "cap_add": ["CHOWN", "NET_ADMIN"]}
    file = write_project({"api": api, "docs": {"image": "own"}} | workers, volumes={"real": {"external": True}})

    assert follow_advice("--set", 'system.skip=["docs"]').node_names() == ["api", *workers]
    assert read_project([file, file.with_name("chaos.yaml")], {}).services["api"].settings["cap_add"] == ["CHOWN"]


@pytest.mark.thorough
def test_the_advice_keeps_an_unsafe_application_and_its_server():
    api = API | ENGINE_SOCKET | {"privileged": True, "depends_on": ["db"]}
    db = {"image": "postgres", "volumes": ["real:/var/lib/postgresql/data"]}
    write_project(
        {"api": api, "db": db, "agent": {"image": "own", "pid": "host"}}, volumes={"real": {"external": True}}
    )
    Path("compose.override.yml").write_text("services: {worker: {image: own}}")

    assert CliRunner().invoke(app, ["new", "application"]).exit_code == 0
    assert load_file("chaos.toml", catalogue()).system.node_names() == ["api", "db", "agent", "worker"]
    assert follow_advice().node_names() == ["api", "db", "agent", "worker"]


BUILT = {"build": ".", "depends_on": ["db"]}


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("services", "entry", "port"),
    [
        (
            {"api": {"image": "n8n", "ports": ["5678:5678"]}, "mongo": {"image": "mongo", "ports": ["28017"]}},
            "api",
            5678,
        ),
        ({"api": {"image": "own", "ports": ["5678", "8000"]}}, "api", 8000),
        ({"api": {"image": "own", "expose": [3000]}}, "api", 3000),
        (
            {
                "docs": {"build": ".", "ports": ["9000"]},
                "web": BUILT | {"ports": ["8000"]},
                "flower": BUILT | {"ports": ["5555"]},
                "db": {"image": "redis"},
            },
            "web",
            8000,
        ),
    ],
)
def test_the_port_that_is_taken_or_advised_first_is_the_applications(services, entry, port):
    write_project(services)

    system = follow_advice()

    assert system.client_facing_services() == [entry]
    assert system.services[entry].ready == f"http://{{listen:{port}}}"


@pytest.mark.thorough
@pytest.mark.parametrize("api", ["{url}", "{api:8000}"])
def test_a_scenario_can_call_each_service_that_it_names(api):
    write_project({"api": {"image": "own", "ports": ["8000"]}, "stock": {"image": "own", "ports": ["9000"]}})

    system = load_file("compose.yaml", catalogue(), [f'workload.scenario=["curl", "{api}", "{{stock:9000}}"]']).system

    assert system.http_programs() == ["api", "stock"]


@pytest.mark.thorough
def test_the_advice_invents_no_port():
    write_project({"api": {"image": "own"}})

    assert "api.ready=http://{listen:PORT}" in CliRunner().invoke(app, ["validate", "compose.yaml"]).output


@pytest.mark.thorough
@pytest.mark.parametrize("names", [["docker-compose.local.yml"], ["local.yml", "production.yml"], ["dev/compose.yml"]])
def test_new_application_finds_a_compose_file_of_any_name(names):
    Path("dev").mkdir()
    Path("render.yaml").write_text("services:\n  # Of another tool.\n  - type: web\n")
    for name in names:
        Path(name).write_text(yaml.safe_dump({"services": {"api": API}}))

    result = CliRunner().invoke(app, ["new", "application"])
    if len(names) > 1:
        CliRunner().invoke(app, shlex.split(re.search("chaosctl (new .*)", str(result.exception))[1]))

    assert load_file("chaos.toml", catalogue()).system.compose_files == [str(Path(names[0]).absolute())]
    assert not list(Path().glob("*.py"))


@pytest.mark.thorough
def test_a_list_of_files_says_that_it_leaves_the_override_file_out(capsys):
    for name in ("docker-compose.override.yml", "second.yaml"):
        Path(name).write_text("services: {worker: {image: own}}")

    assert "worker" in load_project({}).system.services
    assert not capsys.readouterr().err
    load_project({}, 'system.compose=["compose.yaml", "second.yaml"]')
    assert "docker-compose.override.yml is not read" in capsys.readouterr().err


@pytest.mark.thorough
def test_a_variable_that_is_not_set_is_named(capsys):
    Path("compose.override.yaml").write_text("services: {worker: {image: own, command: [work, '${QUEUE_OF_NOBODY}']}}")
    load_project({})
    assert "QUEUE_OF_NOBODY" in capsys.readouterr().err


@pytest.mark.thorough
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


@pytest.mark.thorough
def test_compose_passes_on_the_secrets_of_a_build():
    Path("token").write_text("npm_7Hq2x")
    services = {"web": {"build": {"context": ".", "secrets": ["npm", "pip"]}}}
    file = write_project(services, secrets={"npm": {"file": "token"}, "pip": {"environment": "PIP"}})
    hide_project_secrets(read_project([file], {"PIP": "pypi-9Zk3"}))

    assert [word for word in ("npm_7Hq2x", "pypi-9Zk3") if word in mask(word)] == []


@pytest.mark.thorough
def test_the_url_of_a_server_may_have_any_valid_port():
    services = {"db": {"image": "postgres"}}
    load_project(services, 'system.services.db.url="postgresql://db:65535/shop"')
    with pytest.raises(BadInput, match="must be the URL of a server"):
        load_project(services, 'system.services.db.url="postgresql://db:65536/shop"')


@pytest.mark.thorough
@pytest.mark.parametrize("action", ['{ post = "/tidy" }', '{ run = ["true"] }'])
def test_a_server_in_a_container_gets_no_advice_that_is_refused_too(action):
    with pytest.raises(BadInput, match="Use a command fault"):
        load_project({"db": {"image": "postgres"}}, f"system.services.db.actions.tidy={action}")
