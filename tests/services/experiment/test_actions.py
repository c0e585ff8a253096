"""Which actions the default plan tries, and the errors in actions and in their faults. Nothing is started."""

import re

import pytest

from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.services.experiment.default_plan import default_plan
from chaosctl.services.experiment.step import steps_of
from chaosctl.support.errors import BadInput
from tests.services.experiment.service_files import assert_survives_a_dump, service_file

COMPACT = 'actions.compact = { post = "/compact" }'
AT_LEADER = 'actions.compact = { post = "/compact", leader_only = true }'
UPGRADE = 'actions.upgrade = { start = ["./kvd2", "{listen:8080}", "--join {peer:8080}"] }'
LEADER = 'leader = { get = "/leader" }'
ETCD = '[system.service]\nkind = "etcd"\n'
APPLICATION = """
[system.services.api]
start = ["./api", "{listen:80}", "{db:5432}"]
ready = "http://{listen:80}/"
replicas = 2
operations.order = { post = "/orders/{id}" }
actions.flush = { post = "/flush" }
[system.services.db]
kind = "postgresql"
"""


def service(keys, top_level="", **more):
    return service_file(service_keys=keys, top_level=top_level, duration="", **more)


def action_steps(file):
    """Return the steps of the default plan that have an action, as "compact n1" or "compact n1, crash n3"."""
    experiment = load(file, catalogue())
    assert_survives_a_dump(experiment)
    return [
        ", ".join(f"{getattr(fault, 'command', fault.kind)} {fault.target}" for fault in step.faults)
        for step in steps_of(experiment.faults)
        if step.fault.kind == "operator"
    ]


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("file", "steps"),
    [
        (service(COMPACT), ["compact n1", "compact n1, crash n3", "compact n3"]),
        (service(COMPACT, "system.nodes = 1"), ["compact n1", "compact n1, crash n1", "compact n1"]),
        (service(f"{COMPACT}\n{LEADER}"), ["compact leader", "compact n1, crash n3", "compact n3"]),
        (service(f"{COMPACT}\n{LEADER}", operations=""), ["compact leader", "compact n1, crash n3", "compact n3"]),
        (service(f"{AT_LEADER}\n{LEADER}"), ["compact leader", "compact leader, crash n3", "compact leader"]),
        (
            service(f"{UPGRADE}\n{COMPACT}"),
            ["compact n1", "compact n1, crash n3", "compact n3", "upgrade n1", "upgrade n3, crash n1"],
        ),
        (service(f"{UPGRADE}\n{COMPACT}", 'expect.promise = "no-durability"'), ["compact n1", "compact n3"]),
        (ETCD + "actions.defragment.exclude = true", ["compact leader", "compact n1, crash n3", "compact n3"]),
        (APPLICATION, ["flush api-1", "flush api-1, crash api-2", "flush api-2"]),
    ],
)
def test_the_default_plan_does_each_safe_action_under_load_before_a_crash_and_at_the_last_node(file, steps):
    assert action_steps(file) == steps


@pytest.mark.parametrize("nodes", [1, 2])
def test_no_restart_follows_the_last_run_of_an_action(nodes):
    *_, restart, action = load(service(COMPACT, f"system.nodes = {nodes}"), catalogue()).faults
    assert (restart.kind, action.kind, action.target) == ("crash", "operator", f"n{nodes}")


def test_the_plan_says_why_it_leaves_an_action_out():
    keys = f'{UPGRADE}\nactions.wipe = {{ post = "/wipe", exclude = true }}'
    left_out = default_plan(load(service(keys, 'expect.promise = "no-durability"'), catalogue())).left_out
    assert "exclude = true" in left_out["action-wipe"]
    assert "no-durability" in left_out["action-upgrade"]


def operator(keys):
    return f'faults = [{{ kind = "operator", at = "1s", {keys} }}]\n'


def command(keys):
    return f'faults = [{{ kind = "command", {keys} }}]\n'


ENDPOINTS = service("").replace('start = ["./kvd", "{listen:8080}"]\nready = "http://{listen:8080}/health"', "{keys}")
ENDPOINTS = ENDPOINTS.replace("{keys}", 'endpoints = ["http://10.0.0.1:80"]\nactions.a.run = ["true"]')


@pytest.mark.rows(quick=5)
@pytest.mark.parametrize(
    ("file", "problem"),
    [
        (service("actions.a = {}"), "needs a request such as"),
        (service('actions.a = { post = "/", run = ["true"] }'), "has a request and `run`"),
        (service('actions.a = { post = "/", get = "/" }'), "needs exactly one of"),
        (service('actions."a b" = { post = "/" }'), "is not a valid name"),
        (service('actions.a = { run = ["true"], body = "x" }'), "a.body: has no effect on `run`"),
        (service('actions.a = { post = "/", kill_after = "1s" }'), "a.kill_after: has no effect on a request"),
        (service('actions.a = { start = ["x"], timeout = "1s" }'), "a.timeout: has no effect on `start`"),
        (service('actions.a = { run = ["kill", "{pdi}"] }'), 'Did you mean "pid"?'),
        (service('actions.a = { start = ["x", "{pid}"] }'), "{pid} exists only in the `run`"),
        (service('actions.a = { post = "/{key}" }'), "unknown placeholder {key}"),
        (service('actions.a = { run = ["curl", "{listen:80}"] }'), "does not have. Valid: 8080."),
        (service('actions.a = { start = ["x", { n1 = "1" }] }'), "has no value for n2"),
        (ENDPOINTS, "cannot use `run` for nodes that chaosctl did not start"),
        (ETCD + "actions.compcat.exclude = true", 'Did you mean "compact"?'),
        (ETCD + 'actions.a.start = ["etcd2"]', "cannot be `start` beside `kind`"),
        (service("", operator('command = "a", target = "n1"')), "Declare it in [system.service.actions]."),
        (service(COMPACT, operator('command = "compcat", target = "n1"')), 'Did you mean "compact"?'),
        (service(COMPACT, operator('command = "compact", target = "n1", arguments.a = "b"')), "commands of patterns"),
        (operator('command = "flush", target = "random"') + APPLICATION, 'db, which has no action "flush"'),
        (service("", command('start = ["curl", "{listen:8080}"]')), "{listen:8080} needs a `target`"),
        (service("", command('start = ["true"], target = "n1"')), "neither command has a placeholder"),
        (service("", command('start = ["kill", "{pid}"], target = "n1"')), "{pid} exists only in the `run`"),
        (service("", command('start = ["ssh", "{host}"]')), "{host} needs a `target`"),
        (service("", command('start = ["ssh", "{host}"], target = "n1"')), "for a service with `endpoints`"),
        (command('start = ["curl", "{listen:2379}"], target = "n1"') + ETCD, "private network"),
    ],
)
def test_an_action_or_a_fault_that_could_not_work_is_rejected(file, problem):
    with pytest.raises(BadInput, match=re.escape(problem)):
        load(file, catalogue())


def test_braces_that_are_no_placeholders_of_a_node_stay_in_a_command():
    (fault,) = load(service("", command('start = ["awk", "{print}"]')), catalogue()).faults
    assert fault.start == ["awk", "{print}"]
