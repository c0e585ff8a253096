"""Defaults and error messages for `[system.service]`.

These tests only load TOML, and start nothing. Braces, as in `{key}` or `{listen:8080}`, are chaosctl's
placeholders.
"""

import pytest

from chaosctl.catalogue import catalogue
from chaosctl.errors import BadInput
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load

READ = 'read = { get = "/kv/{key}", missing = 404 }'
WRITE = 'write = { put = "/kv/{key}", body = "{value}" }'

PROGRAM = 'name = "mine"\nduration = "2s"\nsystem = { command = ["./mine"], nodes = 3 }\nworkload.kind = "echo"\n'


def service(operations=f"{READ}\n{WRITE}", *, start='"./kvd", "{listen:8080}"', top="", more=""):
    """Return a file with a service. `top` adds lines at its top level, and `more` to `[system.service]`."""
    return f"""name = "mine"
duration = "12s"
{top}
[system.service]
start = [{start}]
ready = "http://{{listen:8080}}/health"
{more}
[system.service.operations]
{operations}
"""


def running(endpoints, nodes="", faults="[]"):
    """Return a file with a service that chaosctl does not start."""
    return f"""name = "mine"
duration = "12s"
faults = {faults}
[system]
{nodes}
[system.service]
endpoints = [{endpoints}]
[system.service.operations]
{READ}
{WRITE}
"""


SINGLE = 'name = "mine"\nduration = "12s"\n[system.service]\nkind = "mariadb"\n'


def test_a_standalone_server_defaults_to_one_node():
    assert load(SINGLE, catalogue()).system.nodes == 1


@pytest.mark.parametrize(
    ("kind", "options", "promised"),
    [
        ("postgresql", "", "read-committed"),
        ("postgresql", 'isolation = "repeatable-read"', "snapshot-isolation"),  # As its manual says.
        ("postgresql", 'isolation = "serializable"', "serializable"),
        ("mariadb", "", "repeatable-read"),
        ("mariadb", "innodb_snapshot_isolation = true", "snapshot-isolation"),
    ],
)
def test_the_isolation_level_selects_the_check(kind, options, promised):
    experiment = load(f"{SINGLE.replace('mariadb', kind)}options = {{ {options} }}", catalogue())
    assert experiment.expect.checks == [promised]


@pytest.mark.parametrize(
    ("operations", "workload", "checks"),
    [
        (f"{READ}\n{WRITE}", "key-value", ["linearizable"]),
        (
            'read = { get = "/total" }\nadd = { post = "/total", body = "{delta}" }',
            "g-counter",
            ["counter-sums", "counter-current"],
        ),
        (
            'enqueue = { post = "/queue", body = "{value}" }\ndequeue = { delete = "/queue/first" }',
            "queue",
            ["total-queue", "single-delivery"],
        ),
        (
            'acquire = { post = "/lock", body = "{owner}" }\nrelease = { delete = "/lock/{owner}" }',
            "lock",
            ["mutual-exclusion", "fencing-tokens", "free-lock-granted"],
        ),
        ('txn = { post = "/txn", body = "{txn}", answer = "txn" }', "txn-list-append", []),
        (
            'audit = { get = "/accounts" }\ntransfer = { post = "/from/{from}/to/{to}", body = "{amount}" }',
            "bank",
            ["conservation", "ack-truth", "no-overdraft"],
        ),
    ],
)
def test_the_operations_decide_the_workload_and_its_checks(operations, workload, checks):
    experiment = load(service(operations), catalogue())
    assert (experiment.workload.kind, experiment.expect.checks) == (workload, checks)
    assert load(dump(experiment), catalogue()) == experiment


@pytest.mark.parametrize(
    ("expect", "checks"), [("", ["unique-ids"]), ('expect = { checks = ["answers"] }', ["answers"])]
)
def test_the_workload_of_a_program_decides_its_checks_unless_the_file_does(expect, checks):
    text = f'name = "mine"\nduration = "1s"\n{expect}\nsystem.command = ["./node"]\nworkload.kind = "unique-ids"'
    assert load(text, catalogue()).expect.checks == checks


@pytest.mark.parametrize(
    ("top", "kinds"),
    [
        ("", "reset delay partition pause keep lose-unsynced"),
        ("system.nodes = 2", "reset delay partition pause keep lose-unsynced"),
        ("system.nodes = 25", "reset delay partition pause keep lose-unsynced"),
        ("system.nodes = 1", "pause keep lose-unsynced"),
        ('expect.promise = "no-fsync"', "reset delay partition pause keep"),
        ('expect.promise = ["eventual", "no-durability"]', "reset delay partition pause"),
        ('duration = "3s"', "keep lose-unsynced"),
    ],
)
def test_a_file_without_faults_gets_those_that_apply(top, kinds):
    experiment = load(service(top=top).replace('duration = "12s"', ""), catalogue())
    # A crash is listed by what it does to the disk: "keep" or "lose-unsynced".
    assert {getattr(fault, "disk", fault.kind) for fault in experiment.faults} == set(kinds.split())
    assert experiment.duration < 30
    assert load(dump(experiment), catalogue()) == experiment


def test_an_empty_list_of_faults_stays_empty():
    without = load(service(top="faults = []"), catalogue())
    assert without.faults == []
    assert load(dump(without), catalogue()) == without


def test_a_running_service_has_a_node_for_each_endpoint_and_no_faults():
    experiment = load(running('"http://10.0.0.1:8080", "http://10.0.0.2:8080"'), catalogue())
    assert (experiment.system.node_names(), experiment.faults) == (["n1", "n2"], [])
    assert load(dump(experiment), catalogue()) == experiment


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (service(READ), "operations: do not fit together"),
        (service(f"{READ}\n{WRITE}\nred.get = '/'"), 'unknown operation "red". Did you mean "read"?'),
        (service(f'{READ}\nwrite = {{ put = "/kv/{{kee}}" }}'), 'unknown placeholder {kee}. Did you mean "key"?'),
        (service(f'{READ}\nwrite = {{ put = "kv" }}'), "must be a path"),
        (service(f'{READ}\nwrite = {{ body = "{{value}}" }}'), "needs exactly one of get, put"),
        (service(start='"./kvd", "{lisen:8080}"'), 'unknown placeholder {lisen}. Did you mean "listen"?'),
        (service(start='"./kvd", "{colour}"'), "For the text itself, write {{colour}}"),
        (service(more='headers.X = "{vaule}"'), 'unknown placeholder {vaule}. Did you mean "value"?'),
        (service(more='headers.X = "{key|base46}"'), 'Did you mean "base64"?'),
        (service(more='headers.X = "{token}"'), "needs `login`"),
        (service(more='environment.X = "{peer:8080}"'), "Write {peers:8080}"),
        (f'{PROGRAM}faults = [{{ kind = "crash", target = "n1", signal = "TERM" }}]', "needs a service"),
        (service(start='"./kvd", "{peers}"'), "write {peers:8080}"),
        (service(top='workload = { kind = "shop" }'), 'a service cannot have the workload "shop"'),
        (service(top='system.command = ["./kvd"]'), "only one of them"),
        (service(top="network = { loss = 0.1 }", more='network = "streams"'), 'needs network = "packets"'),
        (service(top='faults = [{ kind = "crash", when = { message = "vote" } }]'), 'has no message "vote"'),
        (service(top='faults = [{ kind = "crash", target = "leader" }]'), 'does not know the "leader"'),
        (service(top='faults = [{ kind = "delay", amount = "1ms", match = { nth = 3 } }]'), "no single messages"),
        (service(top='faults = [{ kind = "delay", latency = 20 }]'), "must be a duration with a unit"),
        (service().replace("start =", "strat ="), 'unknown key "strat". Did you mean "start"?'),
        (service(more='endpoints = ["http://10.0.0.1:80"]'), "cannot stand beside `endpoints`"),
        (running('"10.0.0.1:8080"'), "must be an address without a path"),
        (running('"http://a:80", "http://b:80"', "nodes = 3"), "must be 2, one for each endpoint"),
        (running('"http://a:80"', faults='[{ kind = "crash", target = "n1" }]'), "Use a command fault"),
        (
            f'{PROGRAM}faults = [{{ kind = "crash", target = "n1", disk = "lose-unsynced" }}]',
            "needs a service or a pattern",
        ),
        (SINGLE.replace("[system.service]", "[system]\nnodes = 3\n[system.service]"), "must be 1"),
        (service().replace("12s", "1s"), "is too short for any default fault"),
        (service(top='expect.promise = "eventaul"'), 'Did you mean "eventual"?'),
        (service(top='expect.promise = "at-least-once"'), "does not fit these operations"),
        (service(top='stepwise = true\nfaults = [{ kind = "reset" }]'), "needs `at` or `when`, a `duration`"),
    ],
)
def test_an_invalid_service_gets_one_helpful_error(text, message):
    with pytest.raises(BadInput) as raised:
        load(text, catalogue())
    assert message in str(raised.value)
    assert len(raised.value.diagnostics) == 1


def test_text_for_a_choice_of_numbers_is_an_input_error():
    text = 'name = "x"\n[system.service]\nkind = "galera"\noptions.wsrep_sync_wait = "on"'
    with pytest.raises(BadInput, match='must be one of 0, 1, not "on"'):
        load(text, catalogue())
