"""Each server gets its `settings`, and one that it rejects is an error at its line."""

import pytest

from chaosctl.runner.planning import load_plan
from chaosctl.runner.run import run_on_processes
from chaosctl.support.errors import BadInput
from tests.applications.execution.test_scenarios import require


def plan_with(folder, kind, *settings):
    """The settings begin in line 7 of the application's file."""
    (folder / "app.toml").write_text(
        f"""name = "app"
workload.scenario = ["true"]
system.services.api = {{ start = ["false", "{{port:80}}"], ready = "http://{{listen:80}}/" }}
[system.services.db]
kind = "{kind}"
[system.services.db.settings]
"""
        + "\n".join(settings)
    )
    (folder / "trials.toml").write_text('name = "trials"\napplication = "app.toml"')
    return load_plan(folder / "trials.toml", seed=1, overrides=(), simulate=False)


@pytest.mark.parametrize(
    ("setting", "problem"),
    [
        ("port = 1", "is set by chaosctl"),
        ('transaction-isolation = "SERIALIZABLE"', "Use options.isolation"),
        ('"--ansi" = true', "bare name"),
        ("a.b = 1", "in quotes"),
        ('a = "1\\n2"', "one line"),
    ],
)
def test_a_setting_that_cannot_work_needs_no_server_to_say_so(tmp_path, setting, problem):
    with pytest.raises(BadInput, match=f"app.toml:7:.*{problem}"):
        plan_with(tmp_path, "mariadb", setting)


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(
    ("kind", "right", "wrong"),
    [
        ("postgresql", "jit = false", "max_prepared_transaction = 5"),
        ("postgresql", "temp_file_limit = -1", 'lock_timeout = "soon"'),
        ("mariadb", "general_log = false", "max_conections = 5"),
        ("mariadb", "max_connections = 50", 'sql_mode = "LAX"'),
        ("redis", 'save = "60 1"', 'maxmemory-policy = "never"'),
        ("redis-sentinel", "lazyfree-lazy-expire = true", "max-memory = 5"),
        ("etcd", "pre-vote = true", "snapshot-cont = 5"),
        ("nats", '"jetstream.max_file_store" = 100000000', "max_paylod = 5"),
        ("rabbitmq", "heartbeat = 5", "consumer_timout = 5"),
    ],
)
def test_the_setting_that_a_server_rejects_is_named(tmp_path, kind, right, wrong):
    require(kind)
    with pytest.raises(BadInput, match=r"app.toml:8:.* rejects it"):
        run_on_processes(plan_with(tmp_path, kind, right, wrong), tmp_path)
