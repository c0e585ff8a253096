"""Files with `[system.services]`: their default faults, and the errors that the loader finds.

Most tests change the example `SHOP`. Its programs api, relay and worker use the servers db and broker. A
placeholder such as `{db:5432}` stands for the address of a service.
"""

import os
import re
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.placeholders import write_filled
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.planning import load_plan
from chaosctl.runner.subjects import subject_of
from chaosctl.services.experiment.default_plan import default_plan
from chaosctl.services.servers import SYSTEMS
from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import BadInput
from chaosctl.support.masking import mask

ROOT = Path(__file__).parents[3]
SHOP = ROOT / "examples/shop/outbox.toml"


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["shop/outbox", "shop/dual-write", "celery/early-ack", "celery/late-ack"])
def test_examples_round_trip(name):
    experiment = load_file(ROOT / f"examples/{name}.toml", catalogue())
    assert load(dump(experiment), catalogue()) == experiment


def test_the_documentation_shows_the_example_as_it_is():
    assert (ROOT / "examples/tickets/tickets.toml").read_text() in (ROOT / "docs/your-application.md").read_text()


def test_default_faults_reach_each_link_and_each_running_service():
    names = {fault.name for fault in load_file(SHOP, catalogue()).faults}
    assert {f"reset-{program}-to-{server}" for program in ("relay", "worker") for server in ("db", "broker")} <= names
    assert {f"crash-{service}" for service in ("db", "broker", "api", "relay", "worker")} <= names
    assert "migrate" not in str(names)


def test_a_stub_gets_faults_only_on_the_calls_to_it():
    stub = 'system.services.bank={ start = ["bank", "{port:80}"], stub = true }'
    faults = load_file(SHOP, catalogue(), [stub, 'system.environment.BANK="{bank:80}"']).faults
    names = {fault.name for fault in faults}
    assert {"reset-worker-to-bank", "flaky-from-bank"} <= names
    assert "reset-bank-to-db" not in names
    for crash in (fault for fault in faults if fault.kind == "crash"):
        assert "bank" not in crash.target
        assert "all" not in crash.target


def test_each_replica_of_a_service_that_is_left_out_keeps_its_links():
    overrides = ["system.services.worker.exclude=true", "system.services.worker.replicas=2"]
    (partition,) = (each for each in load_file(SHOP, catalogue(), overrides).faults if each.name == "isolate-db")
    assert all({"worker-1", "worker-2"} <= set(group) for group in partition.groups)


@pytest.mark.thorough
def test_a_recorded_application_loads_without_the_file_that_describes_its_server():
    recorded = dump(load_file(SHOP, catalogue())).replace('kind = "redis"', 'kind = "missing.py"')
    assert load(recorded, replace(catalogue(), is_for_recording=True)).system.services["broker"].kind == "recorded"


def test_a_service_that_is_left_out_gets_no_fault():
    faults = load_file(SHOP, catalogue(), ["system.services.broker.exclude=true"]).faults
    assert {"outage-db", "burst-to-db", "half-open"} <= {fault.name for fault in faults}
    for fault in faults:
        if fault.kind == "partition":
            assert all("broker" in group for group in fault.groups)
        else:
            assert fault.target != "all"
            assert "broker" not in str(fault)


@pytest.mark.thorough
@pytest.mark.parametrize("table", ["system.service", "system.services.api"])
@pytest.mark.parametrize(
    ("operations", "check"),
    [
        ('{ read.get = "/{key}", write.put = "/{key}/{value}" }', "linearizable"),
        ('{ enqueue.post = "/{value}", dequeue.post = "/" }', "at-most-once"),
        ('{ pay = { post = "/{id}", retries = 2 } }\n[expect.effects]\npaid.get = "/paid"', "effects"),
    ],
    ids=["key-value", "queue", "own operations with effects"],
)
def test_operations_decide_the_checks_in_both_forms_of_a_service(table, operations, check):
    text = f"""
        name = "mine"
        [{table}]
        start = ["api"]
        ready = "http://{{listen:80}}"
        replicas = 2
        setup = [{{ post = "/users" }}]
        operations = {operations}
    """
    experiment = load(text, catalogue())

    assert check in subject_of(experiment).check_names
    assert len(experiment.system.node_names()) == 2
    assert load(dump(experiment), catalogue()) == experiment


def test_operations_need_effects_unless_a_server_shows_their_changes():
    assert load_file(SHOP, catalogue(), ["expect={}"]).has_own_requests
    api = '{ start = ["api"], ready = "http://{listen:80}/", operations.order = { post = "/" } }'
    with pytest.raises(BadInput, match=re.escape("[expect.effects]")):
        load_file(SHOP, catalogue(), ["expect={}", "system.environment={}", f"system.services={{ api = {api} }}"])


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("override", "message"),
    [
        ('system.environment.DATABASE="{db:5433}"', "write {db:5432}"),
        ('system.environment.BROKER="{brokr:6379}"', 'Did you mean "broker:6379"'),
        ("system.services.db.kind=postgres", 'Did you mean "postgresql"'),
        ('workload.scenario=["test", "{uri}"]', 'Did you mean "url"'),
        ('workload.scenario=["test", "{db:5432}"]', "a scenario sends only HTTP"),
        ("system.services.api.entry=true", "needs workload.scenario"),
        ('expect.accept={ "order, race: stock" = "WHY" }', "needs the reason"),
        ("system.services.broker.replicas=2", "must be 1"),
        ("system.services.db.options.isolation=linear", "serializable"),
        ('system.services.api.endpoints=["http://a:80"]', "cannot be combined with services that chaosctl starts"),
        ("system.services.broker.folder=here", "cannot be combined with `kind`"),
        ('system.services.second_db={ kind = "mariadb" }', "needs `service`"),
        ("system.services.api.operations.order.retrys=1", 'Did you mean "retries"'),
        ("system.services.api.headers={}", "has no ID"),
        ('system.services.api={ start = ["api"], operations.order.post = "/{id}" }', "needs `ready`"),
        ('system.services={ a.start = ["a"], b = { start = ["b"], once = true, after = "a" } }', "with `ready`."),
        ('expect.outcomes.done=["paymnt"]', 'Did you mean "payment"'),
        ('faults=[{ kind = "crash", target = "workr" }]', 'Did you mean "worker"'),
        ('faults=[{ kind = "loss", target = "db" }]', "Use a reset"),
        ('faults=[{ kind = "delay", target = "db" }]', "needs `amount`"),
        ('faults=[{ kind = "delay", message = "COMMIT", duration = "1s" }]', 'needs `amount` to delay "COMMIT"'),
        ('faults=[{ kind = "crash", target = { random = "workr" } }]', 'Did you mean "worker"'),
        ('faults=[{ kind = "duplicate", from = "clients" }]', "execute them twice"),
    ],
)
def test_an_error_says_what_to_write(override, message):
    with pytest.raises(BadInput, match=re.escape(message)):
        load_file(SHOP, catalogue(), [override])


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("value", ["1", "[]", "{}", "{ a = 1 }", "{ a = {} }"])
def test_a_value_of_the_wrong_type_causes_no_traceback(value):
    service_keys = ("", ".db", ".db.kind", ".api.replicas", ".api.operations", ".api.start", ".api.once")
    other_keys = ("system.environment", "expect.effects", "expect.pending", "expect.outcomes", "workload")
    for key in (*(f"system.services{key}" for key in service_keys), *other_keys):
        with suppress(BadInput):
            load_file(SHOP, catalogue(), [f"{key}={value}"])


@pytest.mark.thorough
@pytest.mark.parametrize("kind", SYSTEMS)
def test_every_server_can_stand_beside_an_application(kind):
    port = load_system(kind).ports[0]
    overrides = [f"system.services.more.kind={kind}", f'system.environment.MORE="{{more:{port}}}"']
    experiment = load_file(SHOP, catalogue(), [*overrides, 'expect={ effects.paid.command = ["true"] }'])
    assert {"crash-more", "reset-worker-to-more"} <= {fault.name for fault in experiment.faults}


@pytest.mark.parametrize(
    ("override", "message"),
    [
        ('faults=[{ kind = "crash", target = "db", when.message = "COMMIT" }]', "needs labels"),
        ('faults=[{ kind = "reset", match.message = "COMMIT" }]', "needs labels"),
        ("system.services.db.network=streams", "all share one network"),
    ],
)
def test_packets_exclude_what_needs_streams(override, message):
    with pytest.raises(BadInput, match=message):
        load_file(SHOP, catalogue(), ["system.services.api.network=packets", override])


@pytest.mark.thorough
def test_a_missing_server_names_its_package(monkeypatch):
    monkeypatch.setattr("chaosctl.services.servers.system.find_program", lambda _name: "")
    with pytest.raises(BadInput, match=r"(apt-get|brew) install postgresql"):
        load_plan(SHOP, seed=1, overrides=[], simulate=False)


def test_an_application_cannot_be_simulated():
    with pytest.raises(BadInput, match="cannot be simulated"):
        load_plan(SHOP, seed=1, overrides=[], simulate=True)


WITH_FILE = """
name = "mine"
[system.services]
db = { kind = "postgresql" }
api = { start = ["true"], files = { "conf/app.ini" = "app.ini.in" }, ready = "http://{listen:80}/" }
[workload]
scenario = ["true"]
"""


def load_with_template(folder, template):
    (folder / "app.ini.in").write_text(template)
    (folder / "app.toml").write_text(WITH_FILE)
    return load_file(folder / "app.toml", catalogue())


def test_a_configuration_file_declares_links_and_keeps_its_secrets(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "environ", dict(os.environ))
    experiment = load_with_template(tmp_path, "HOST = {db:5432}\nPASSWORD = hunter22\n")
    assert "reset-api-to-db" in {fault.name for fault in experiment.faults}
    assert "hunter22" not in dump(experiment) + mask("cannot log in with hunter22")
    (tmp_path / "app.ini.in").unlink()
    assert load(dump(experiment), catalogue()) == experiment


def test_an_unknown_placeholder_of_a_configuration_file_is_shown_with_its_line(tmp_path):
    with pytest.raises(BadInput, match=r'app.ini.in:2:8: unknown placeholder \{dv:5432\}. Did you mean "db:5432"'):
        load_with_template(tmp_path, "FORMAT = {asctime}\nHOST = {dv:5432}\n")


def test_a_configuration_file_keeps_its_own_braces(tmp_path, monkeypatch):
    monkeypatch.setenv("MODE", "{data}")
    own = '{asctime} {{title}} ${host} {"a": {}} {a: 1}\r\n'
    (tmp_path / "in").write_text(own + "{db:5432|port} {data} ${MODE} {{name}} $${MODE}")
    write_filled(str(tmp_path / "in"), tmp_path / "out", {"db:5432": "host:7", "data": "/d", "name": "api"})
    assert (tmp_path / "out").read_bytes().decode() == own + "7 /d {data} {name} ${MODE}"


def test_variables_work_in_every_text_and_stay_out_of_results_where_they_may_be_secret(tmp_path, monkeypatch):
    variables = {"APP": str(tmp_path), "WAIT": "7s", "LEVEL": "serializable", "PROGRAM": "true", "KEY": "hunter22"}
    monkeypatch.setattr(os, "environ", os.environ | variables)
    (tmp_path / "app.toml").write_text("""
        name = "mine"
        recovery_timeout = "${WAIT}"
        workload = { scenario = ["${PROGRAM}", "${KEY}", "${BASE_URL}"], folder = "${APP}", timeout = "${WAIT}" }
        expect.effects.order.sql = "SELECT '${KEY}'"
        [system.services]
        db = { kind = "postgresql", options.isolation = "${LEVEL}" }
        api = { start = ["${PROGRAM}", "${KEY}", "{db:5432}"], folder = "${APP}", ready = "http://{listen:80}/" }
    """)
    experiment = load_file(tmp_path / "app.toml", catalogue())
    assert experiment.recovery_timeout == experiment.workload.timeout == 7
    assert experiment.workload.folder == experiment.system.services["api"].folder == str(tmp_path)
    assert experiment.workload.scenario == ["true", "${KEY}", "${BASE_URL}"]
    assert "hunter22" not in dump(experiment)

    del os.environ["WAIT"]
    with pytest.raises(BadInput, match=r"app.toml:3:\d+: recovery_timeout: the environment variable WAIT is not set"):
        load_file(tmp_path / "app.toml", catalogue())


@pytest.mark.parametrize(("loss", "has_half_open"), [(0, True), (0.01, False)])
def test_the_default_plan_of_one_named_program_fits_its_transport(loss, has_half_open):
    text = f"""
        name = "lossy"
        network.loss = {loss}
        [system.services.store]
        start = ["./store", "{{listen:8080}}", "{{peers:8080}}"]
        ready = "http://{{listen:8080}}/"
        replicas = 3
        operations = {{ read = {{ get = "/{{key}}" }}, write = {{ put = "/{{key}}", body = "{{value}}" }} }}
    """
    assert ("half-open" in {fault.kind for fault in load(text, catalogue()).faults}) == has_half_open


def test_the_default_plan_says_that_it_does_not_split_a_cluster():
    def left_out(*overrides):
        return list(default_plan(load_file(SHOP, catalogue(), overrides)).left_out)

    assert left_out("system.services.api.replicas=3") == ["operator"]
    peers = 'system.services.api.environment.PEERS="{peers:8080}"'
    assert left_out("system.services.api.replicas=3", peers) == ["faults between the replicas of api", "operator"]


def test_a_command_fault_takes_its_times_from_variables_but_keeps_its_words(monkeypatch):
    monkeypatch.setenv("LENGTH", "2s")
    fault = '{ kind = "command", at = "1s", duration = "${LENGTH}", start = ["echo", "${LENGTH}"], end = ["true"] }'
    (loaded,) = load_file(SHOP, catalogue(), [f"faults=[{fault}]"]).faults
    assert (loaded.duration.high, loaded.start) == (2, ["echo", "${LENGTH}"])
