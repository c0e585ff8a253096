"""A setting that a server rejects is an error at its line in the file of the application, and not of the trials."""

import pytest

from chaosctl.runner.planning import load_plan
from chaosctl.runner.real_time import run_on_processes
from chaosctl.support.errors import BadInput
from tests.services.servers.installed import require
from tests.services.servers.plans import plan_with


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(
    ("kind", "right", "wrong"),
    [
        ("postgresql", "jit = false", "max_prepared_transaction = 5"),
        ("mariadb", "general_log = false", "max_conections = 5"),
        ("redis", 'save = "60 1"', 'maxmemory-policy = "never"'),
        ("etcd", "pre-vote = true", "snapshot-cont = 5"),
        ("nats", '"jetstream.max_file_store" = 100000000', "max_paylod = 5"),
        ("rabbitmq", "heartbeat = 5", "consumer_timout = 5"),
    ],
)
def test_the_setting_that_a_server_rejects_is_named(tmp_path, kind, right, wrong):
    require(kind)
    with pytest.raises(BadInput, match=r"app.toml:8:.* rejects it"):
        run_on_processes(plan_with(tmp_path, kind, right, wrong), tmp_path)


@pytest.mark.conformance
@pytest.mark.processes
def test_a_rejected_setting_of_a_single_service_is_named(tmp_path):
    require("etcd")
    file = tmp_path / "etcd.toml"
    file.write_text('name = "etcd"\n[system.service]\nkind = "etcd"\nsettings.snapshot-cont = 5')
    with pytest.raises(BadInput, match=r"etcd.toml:4:.* rejects it"):
        run_on_processes(load_plan(file, seed=1, overrides=(), simulate=False), tmp_path)
