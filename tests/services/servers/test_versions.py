"""A server is started as its version requires. The programs are stand-ins that only tell their version."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from chaosctl.experiment import library
from chaosctl.runner.planning import load_plan
from chaosctl.services.servers import mariadb, rabbitmq
from chaosctl.services.servers.system import ServerNode
from chaosctl.support.errors import BadInput


@pytest.fixture
def install_rabbitmq(tmp_path, monkeypatch):
    """Return a function that installs a version, in a folder whose name has another one."""

    def install(version):
        home = tmp_path / "python3.11"
        (home / "plugins" / f"rabbit_common-{version}").mkdir(parents=True)
        (home / "sbin").mkdir()
        for program in ("rabbitmq-server", "erl"):
            (home / "sbin" / program).touch(mode=0o755)
        monkeypatch.setenv("PATH", str(home / "sbin"), prepend=":")
        monkeypatch.setattr(rabbitmq.socket, "create_connection", Mock())  # Every node seems to listen.

    return install


@pytest.mark.parametrize(
    ("version", "queue", "has_policy", "arguments"),
    [
        ("3.10.8", None, True, {}),
        ("3.13.7", "quorum", True, {"x-queue-type": "quorum"}),
        ("4.2.5", None, False, {"x-queue-type": "quorum"}),
        ("4.2.5", "quorum", False, {"x-queue-type": "quorum"}),
    ],
)
def test_the_queue_is_replicated_in_a_way_that_the_version_has(
    install_rabbitmq, tmp_path, version, queue, has_policy, arguments
):
    install_rabbitmq(version)
    addresses = {port: f"127.0.0.1:{port}" for port in rabbitmq.RabbitMq.ports}
    node = ServerNode("n1", ["n1"], str(tmp_path), addresses, {"n1": addresses})
    server = rabbitmq.RabbitMq(node, rabbitmq.RabbitMqOptions(queue=queue), timeout=1)
    channel = Mock()

    server.start()
    server.is_ready(channel)

    assert server.version() == version
    assert bool(json.loads((tmp_path / "definitions.json").read_text())["policies"]) == has_policy
    assert channel.queue_declare.call_args_list[0].kwargs["arguments"] == arguments


@pytest.mark.linux
def test_mirrors_are_refused_with_rabbitmq_4(install_rabbitmq, monkeypatch):
    pytest.importorskip("amqp")
    install_rabbitmq("4.2.5")
    monkeypatch.setattr("chaosctl.services.deployment.subject.why_namespaces_are_forbidden", lambda: "")
    with pytest.raises(BadInput, match=r'options\.queue: "mirrored" needs RabbitMQ 3, but 4\.2\.5 is installed'):
        load_plan(library.find_experiment("rabbitmq/mirrored"), seed=1, overrides=(), simulate=False)


@pytest.mark.parametrize(
    ("is_on", "flag"), [(True, "--innodb-snapshot-isolation=ON"), (False, "--loose-innodb-snapshot-isolation=OFF")]
)
def test_snapshot_isolation_is_never_left_to_the_default_of_the_version(tmp_path, monkeypatch, is_on, flag):
    monkeypatch.setattr(mariadb, "run_as", lambda _user: [])
    Path(tmp_path, "mariadb").mkdir()  # As after the first start.
    node = ServerNode("n1", ["n1"], str(tmp_path), {mariadb.PORT: "127.0.0.1:1"}, {})
    (command,) = mariadb.MariaDb(node, mariadb.MariaDbOptions(innodb_snapshot_isolation=is_on), timeout=1).start()
    assert [word for word in command if "innodb-snapshot" in word] == [flag]
