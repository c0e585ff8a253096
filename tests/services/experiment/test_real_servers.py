"""What a file may say about the answers, addresses, actions and clock of a real server."""

from pathlib import Path

import pytest

from chaosctl.experiment.placeholders import fill_text
from chaosctl.faults.node_faults import Clock, Operator
from chaosctl.runner.planning import load_plan
from chaosctl.services.experiment.connections import transport_of
from chaosctl.support.errors import BadInput

START = 'start = ["true", "{listen:80}", "{peers:80}"]\nready = "http://{listen:80}"\n'
LEADER = 'leader = { get = "/" }\n'
ACTION = 'actions.compact = { post = "/compact", leader_only = true }\n'
FAULT = '[[faults]]\ntarget = "n1"\nat = "1s"\n'
CLOCK = FAULT + 'kind = "clock"\n'


def load(keys):
    file = Path("store.toml").absolute()
    file.write_text(f"""[system.service]
operations.read = {{ get = "/{{key}}" }}
operations.write = {{ put = "/{{key}}", body = "{{value}}" }}
{keys}""")
    return load_plan(file, seed=1, overrides=[], simulate=False).experiment


@pytest.mark.rows(quick=4)
@pytest.mark.parametrize(
    ("keys", "error"),
    [
        (START + 'leader = { get = "/", success = { status = 1 } }', 'write "1"'),
        (START + 'leader = { get = "/", success = "absent" }', "only in `missing`"),
        (START + 'leader = { get = "/", success = "200" }', "Write 200 without quotes"),
        (START + 'leader = { get = "/", refused = [421, "503"] }', "Write 503 without quotes"),
        (START + 'leader = { get = "/", refused = "5xx" }', "List the statuses"),
        (START + 'leader = { get = "/", refused = {} }', "every response"),
        (START + 'leader = { get = "/", refused.contains = ["a", "b"] }', "needs one text"),
        (START + 'leader = { get = "/", indeterminate = "{nmae}" }', "unknown placeholder"),
        (START + 'leader = { get = "/{name|host}" }', "unknown encoding"),
        (START + 'leader = { get = "/", extract = "$.a[" }', "extract: invalid JSONPath"),
        (START + 'leader = { get = "/", same = ["a", "$[?@.a = 1]"] }', "same: invalid JSONPath"),
        (START + 'leader = { get = "/", success = { "$[a" = 1 } }', "success: invalid JSONPath"),
        (START + """leader = { get = "/", extract = "$['{name}']" }""", "cannot have a placeholder"),
        (START + ACTION, "needs a `leader` request"),
        (START + LEADER + ACTION + FAULT + 'kind = "operator"\ncommand = "compact"', 'must be "leader"'),
        (START + CLOCK + "drift = 0.1", "can only jump"),
        ('endpoints = ["http://localhost:1"]\n' + CLOCK + 'offset = "1s"', "Use a command fault"),
    ],
)
def test_what_cannot_work_is_refused_with_the_reason(keys, error):
    with pytest.raises(BadInput, match=error):
        load(keys)


def test_the_default_plan_keeps_an_action_at_the_leader_and_steps_no_clock():
    faults = load(START + LEADER + ACTION).faults
    assert {fault.target for fault in faults if isinstance(fault, Operator)} == {"leader"}
    assert not any(isinstance(fault, Clock) for fault in faults)


def test_an_address_has_a_host_and_a_port():
    values = {"self:80": "10.0.0.1:81", "peers:80": "10.0.0.2:80,10.0.0.3:80"}
    assert fill_text("{self:80|host} {self:80|port} {peers:80|host}", values) == "10.0.0.1 81 10.0.0.2,10.0.0.3"


@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.linux
def test_nodes_that_know_each_other_by_host_get_hosts_of_their_own():
    assert transport_of(load(START.replace("peers:80", "peers:80|host"))) == "packets"
