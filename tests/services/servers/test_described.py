"""Systems that a `System` subclass describes: the built-in ones on real servers, and one from a user's file.

Built-in experiments such as "etcd/partition" reproduce published findings, and state their own expected verdict.
The later tests start no server: they check the errors for a system that is missing or wrongly configured.
"""

import os
import re
import sys
import uuid
from pathlib import Path
from unittest.mock import Mock

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.cli.running import run_one
from chaosctl.experiment import library
from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.planning import load_plan
from chaosctl.services.experiment.connections import transport_of
from chaosctl.services.network.namespaces import why_namespaces_are_forbidden
from chaosctl.services.servers import SYSTEMS
from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import BadInput, MissingRequirement
from tests.conftest import HANG_TIMEOUT_S, Run
from tests.runner.runtimes.leftovers import MARK_VARIABLE, wait_for_leftovers

EXAMPLES = Path(__file__).parents[3] / "examples"
STANDALONE_REDIS = EXAMPLES / "redis" / "alone.toml"

EVERY_FAULT = (
    '{ kind = "partition", shape = "isolate", target = "leader", at = "1s", duration = "2s" }',
    '{ kind = "partition", shape = "one-way", from = "n1", to = "rest", at = "4s", duration = "1s" }',
    '{ kind = "partition", shape = "bridge", target = "n2", at = "6s", duration = "1s" }',
    '{ kind = "crash", target = "leader", at = "8s", restart_after = "1s" }',
    '{ kind = "pause", target = "leader", at = "11s", duration = "1500ms" }',
    '{ kind = "delay", amount = "20ms", at = "14s", duration = "1s" }',
    '{ kind = "bandwidth", bytes_per_second = 100000, at = "16s", duration = "1s" }',
    '{ kind = "reset", target = "leader", at = "17100ms", duration = "500ms" }',
    '{ kind = "crash", target = "all", at = "18s", restart_after = "100ms" }',
)


@pytest.fixture
def run_file(tmp_path, monkeypatch):
    """Run a file on real servers, and check that it leaves no process. Skip if they are missing, except in CI."""
    mark = uuid.uuid4().hex
    monkeypatch.setenv(MARK_VARIABLE, mark)

    def run(path, *overrides):
        overrides = (f"system.service.start_timeout={HANG_TIMEOUT_S}s", *overrides)
        try:
            plan = load_plan(path, seed=1, overrides=overrides, simulate=False)
        except BadInput as missing:
            is_server_unavailable = re.search("is (not )?installed", str(missing))  # It is missing, or too old.
            if not is_server_unavailable or os.environ.get("CHAOSCTL_SERVERS") == "required":
                raise
            pytest.skip(str(missing))
        try:
            return Run(run_one(plan, tmp_path, simulate=False))
        except MissingRequirement as missing:  # A container may forbid to mount disks.
            pytest.skip(str(missing))

    yield run
    assert wait_for_leftovers(mark) == []


def first_experiment_of(system):
    return next(name for name in library.experiment_names() if name.startswith(f"{system}/"))


SYSTEMS_WITH_EXPERIMENTS = sorted({name.partition("/")[0] for name in library.experiment_names()}.intersection(SYSTEMS))


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("system", SYSTEMS_WITH_EXPERIMENTS)
def test_a_real_system_ends_as_published(run_file, system):
    """One experiment reaches the code of a system. scripts/write_findings.py reproduces every published finding."""
    run = run_file(library.find_experiment(first_experiment_of(system)))
    assert run.as_expected, run.why
    report = CliRunner().invoke(app, ["report", str(run.finished.folder)]).stdout
    assert f"{system} {run.finished.plan.subject.system_class.version()}" in report


@pytest.mark.processes
@pytest.mark.conformance
def test_a_database_is_serializable_through_a_crash(run_file):
    crash = 'faults=[{ kind = "crash", target = "all", at = "1s", restart_after = "100ms" }]'
    run = run_file(library.find_experiment("mariadb/serializable"), crash)
    assert run.as_expected, run.why


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize(
    ("server", "nodes", "options", "workload", "operation"),
    [
        ("etcd", 3, "", "key-value", "delete"),
        ("zookeeper", 3, "write_first = true", "key-value", "delete"),
        ("redis-sentinel", 1, 'appendfsync = "always"', "key-value", "delete"),
        ("redis-sentinel", 1, 'appendfsync = "always"', "g-set", "remove"),
        ("postgresql", 1, "", "g-set", "remove"),
        ("mariadb", 1, "", "g-set", "remove"),
    ],
)
def test_what_a_server_has_deleted_stays_deleted_through_a_crash(run_file, server, nodes, options, workload, operation):
    Path("deletes.toml").write_text(f"""
        duration = "3s"
        wait_for_recovery = true
        system = {{ nodes = {nodes}, service = {{ kind = "{server}", options = {{ {options} }} }} }}
        workload = {{ kind = "{workload}", rate = 40, timeout = "10s", options.{operation}s = 0.2 }}
        faults = [{{ kind = "crash", target = "all", at = "1500ms", restart_after = "200ms" }}]
    """)
    run = run_file(Path("deletes.toml").absolute())
    assert run.verdict == "pass", run.why
    assert run.finished.verdict.checks["no-resurrection"].result == "pass"
    recording = run.finished.recording
    crash_ns = min(row.time for row in recording.faults if row.phase == "applied")
    deleted_ns = [row.time for row in recording.operations if row.f == operation and row.type == "ok"]
    assert min(deleted_ns) < crash_ns < max(deleted_ns)


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize("network", ["streams", "packets"])
def test_etcd_is_linearizable_under_every_fault(run_file, network):
    if network == "packets" and (refused := why_namespaces_are_forbidden()):
        pytest.skip(refused)
    overrides = ("duration=20s", f"faults=[{', '.join(EVERY_FAULT)}]", f"system.service.network={network}")
    run = run_file(library.find_experiment("etcd/partition"), *overrides)
    assert run.as_expected, run.why


@pytest.mark.processes
@pytest.mark.conformance
def test_a_user_defined_system_exposes_lost_writes_in_redis(run_file):
    assert run_file(STANDALONE_REDIS).violated == {"durability", "linearizable"}


@pytest.mark.processes
@pytest.mark.conformance
def test_the_grpc_example_passes(run_file):
    run = run_file(EXAMPLES / "grpc" / "grpc.toml")
    assert run.as_expected, run.why


@pytest.mark.processes
@pytest.mark.conformance
def test_the_grpc_example_loses_writes_without_a_file(run_file):
    run = run_file(EXAMPLES / "grpc" / "grpc.toml", 'system.service.options.database=":memory:"')
    assert "linearizable" in run.violated


GRPC_AS_HTTP = f"""
[system]
nodes = 1

[system.service]
start = ["{sys.executable}", "{EXAMPLES}/grpc/store.py", "{{listen:50051}}", ":memory:"]
ready = "http://{{listen:50051}}/health"
start_timeout = "{HANG_TIMEOUT_S}s"
operations.read = {{ get = "/{{key}}" }}
operations.write = {{ put = "/{{key}}", body = "{{value}}" }}
"""


@pytest.mark.processes
@pytest.mark.thorough
def test_http_requests_to_a_grpc_server_lead_to_the_example():
    Path("http.toml").write_text(GRPC_AS_HTTP)
    result = CliRunner().invoke(app, ["run", "http.toml"])
    assert result.exit_code == 3, result.output
    assert re.search(
        r"speaks only HTTP/2.*examples/grpc and docs/reference/servers\.md", " ".join(result.output.split())
    )


FAILS_AS_ERLANG_DOES = """
from chaosctl.services.servers.system import System

class Erlang(System):
    ports = (5672,)
    workloads = ("queue",)
    connect = enqueue = dequeue = lambda *_arguments: open("/")

    def start(self):
        return [["sh", "-c", "echo '{error,<<110,111,10,112,111,108,105,99,121>>,<<1,255>>}' >&2; exit 1"]]
"""


@pytest.mark.processes
@pytest.mark.thorough
def test_the_last_words_of_an_erlang_vm_are_quoted_as_text():
    Path("erlang.py").write_text(FAILS_AS_ERLANG_DOES)
    Path("erlang.toml").write_text('duration = "1s"\nfaults = []\nsystem = { nodes = 1, service.kind = "erlang.py" }')
    result = CliRunner().invoke(app, ["run", "erlang.toml"])
    assert result.exit_code == 3, result.output
    assert '{error,"no policy",<<1,255>>}' in result.output


@pytest.mark.linux
def test_only_packet_faults_need_namespaces(monkeypatch):
    monkeypatch.setattr(
        "chaosctl.services.deployment.subject.why_namespaces_are_forbidden",
        lambda: "Linux forbids it. Run: sudo sysctl",
    )
    store = EXAMPLES / "kvd" / "majority.toml"
    loss = 'faults=[{ kind = "loss" }]'

    assert transport_of(load_plan(store, seed=1, overrides=(), simulate=False).experiment) == "streams"
    with pytest.raises(BadInput, match=r"faults\[0\]\.kind: .* Run: sudo sysctl"):
        load_plan(store, seed=1, overrides=(loss,), simulate=False)


def test_a_missing_driver_is_not_called_a_missing_server(monkeypatch):
    monkeypatch.setattr(load_system("etcd"), "programs", {})
    monkeypatch.setattr(load_system("etcd"), "drivers", {"no_such_driver": "no-such-driver"})
    with pytest.raises(BadInput, match=r"the Python driver for etcd is not installed\. Run: .* no-such-driver"):
        load_plan(library.find_experiment("etcd/partition"), seed=1, overrides=(), simulate=False)


def test_a_missing_server_names_its_package(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(BadInput, match=r"etcd is not installed\. Run: (apt-get install etcd-server|brew install etcd)"):
        load_plan(library.find_experiment("etcd/partition"), seed=1, overrides=(), simulate=False)


@pytest.mark.thorough
def test_an_unsupported_option_names_the_required_version(monkeypatch, tmp_path):
    server = tmp_path / "nats-server"
    server.write_text("#!/bin/sh\necho nats-server: v2.9.10")
    server.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(BadInput, match=r"options\.sync_interval: needs nats-server 2\.10 or newer, but 2\.9\.10 is"):
        load_plan(library.find_experiment("nats/power-cut-always"), seed=1, overrides=(), simulate=False)
    server.write_text("#!/bin/sh\necho nats-server: v2.10.0")
    load_plan(library.find_experiment("nats/power-cut-always"), seed=1, overrides=(), simulate=False)


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("service", "other_tables", "message"),
    [
        ('kind = "ectd"', "", 'Did you mean "etcd"?'),
        ('kind = "mine.py"', "", "no such file: "),
        ('kind = "etcd"\nready = "http://{listen:1}/"', "", "cannot be combined with `kind`"),
        ('kind = "etcd"\noptions = { serialisable = true }', "", 'Did you mean "serializable"?'),
        ('kind = "etcd"', '[workload]\nkind = "bank"', "Valid: key-value and lock"),
        ('kind = "rabbitmq"\nnetwork = "streams"', "", 'must be "packets" for this system'),
        ('kind = "etcd"\nnetwork = "streams"', '[[faults]]\nkind = "loss"', 'needs network = "packets"'),
        ('kind = "etcd"', '[[faults]]\nkind = "duplicate"\nmessage = "write"', "would have to execute them twice"),
    ],
)
def test_an_invalid_system_gets_one_helpful_error(service, other_tables, message):
    text = f'name = "mine"\nduration = "12s"\n[system.service]\n{service}\n{other_tables}\n'
    with pytest.raises(BadInput) as raised:
        load(text, catalogue())
    assert message in str(raised.value)
    assert len(raised.value.diagnostics) == 1


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("import no_such_module", "ModuleNotFoundError"),
        ("x = 1", "must have one class"),
        ("from chaosctl import System\nclass Mine(System): ...", "Mine needs `ports`"),
    ],
)
def test_a_file_that_describes_no_system_is_an_error(tmp_path, text, message):
    (tmp_path / "mine.py").write_text(text)
    with pytest.raises(BadInput, match=message):
        load_system(str(tmp_path / "mine.py"))


def test_zookeeper_keeps_its_first_session_if_the_second_fails(monkeypatch):
    """An abandoned session would connect again for ever, from a thread of its own."""
    zookeeper = load_system("zookeeper")(node=None, options=None, timeout=1)
    monkeypatch.setattr(zookeeper, "_open_session", Mock(side_effect=["first", TimeoutError, "second", "third"]))

    with pytest.raises(TimeoutError):
        zookeeper.connect()

    assert zookeeper.connect() == ("first", "second")
