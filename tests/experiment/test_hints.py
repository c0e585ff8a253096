"""One mistake in a valid file gives one error, at a key that the file has, and its hint undoes the mistake."""

import re
from copy import deepcopy

import pytest
import tomli

from chaosctl.experiment.load import load
from chaosctl.experiment.toml.overrides import parse_path
from chaosctl.experiment.toml.positions import path_text
from chaosctl.experiment.values import children, toml_assignments, toml_text
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput

FILES = {
    "pattern": """
        duration = "20s"
        seed = 3
        system = { pattern = "outbox", nodes = 5, broken = "not-idempotent", options.max_attempts = 7 }
        network.latency = "2ms"
        workload = { rate = 20, clients = 4 }
        faults = [
            { name = "first", kind = "crash", target = "n5", at = "10s", duration = "1s" },
            { kind = "loss", after = "first", probability = 0.5, duration = "1s" },
        ]
        expect = { verdict = "fail", violates = ["idempotency"], thresholds = ["availability > 1% during faults"] }
    """,
    "roles": """
        system = { pattern = "leader-workers", roles.worker = 4, options.standby = "cold" }
        faults = [{ kind = "crash", target = "n6", when = { event = "became_leader", nth = 2 } }]
    """,
    "node": """
        duration = "5s"
        system.command = ["./node"]
        workload = { kind = "key-value", options.keys = 2 }
    """,
    "service": """
        [system.service]
        start = ["./store", "{listen:8080}"]
        ready = "http://{listen:8080}/"
        operations.read = { get = "/{key}" }
        operations.write = { put = "/{key}", body = "{value}" }
    """,
}

TABLES = [(), ("system",), ("system", "options"), ("workload",), ("workload", "options"), ("expect",)]


def errors_of(data, overrides=()):
    try:
        load("\n".join(toml_assignments(data)), catalogue(), overrides=overrides)
    except BadInput as error:
        return error.diagnostics
    return []


def keys_in(value, path=()):
    for key, child in children(value):
        if isinstance(key, str):
            yield (*path, key)
        yield from keys_in(child, (*path, key))


def table_at(data, path):
    for step in path:
        data = data[step] if isinstance(step, int) else data.setdefault(step, {})
    return data


def moved(data, source, dest):
    data = deepcopy(data)
    value = table_at(data, source[:-1]).pop(source[-1])
    table_at(data, dest[:-1])[dest[-1]] = value
    return data


def misspellings(data):
    """Yield the path of each key, and the path with a doubled letter."""
    for path in keys_in(data):
        if path[-2:-1] != ("operations",):  # Their names are the user's to choose.
            yield path, (*path[:-1], path[-1][0] + path[-1])


def misplacements(data):
    """Yield the path of each key of the main tables, and its path in each of the others."""
    tables = [table for table in TABLES if "pattern" in data["system"] or table != ("system", "options")]
    for path in keys_in(data):
        if path[:-1] not in (*TABLES, ("network",), ("system", "service")) or path in TABLES or path[-1] == "service":
            continue
        for table in tables:
            if table[-1:] == ("options",) and path[-1] in ("pattern", "command", "kind", "operations"):
                continue  # This key says which options there are.
            if table != path[:-1] and table[: len(path)] != path and path[-1] not in table_at(deepcopy(data), table):
                yield path, (*table, path[-1])


def places_in(hint, path):
    """Return each path that a hint offers for the key at `path`."""
    places = []
    if belongs := re.search(r"It belongs to (.*?)\.( |$)", hint):
        for table in belongs[1].split(" or to "):
            places.append((*(() if "the top" in table else parse_path(table.strip("[]"))), path[-1]))
    if spelling := re.search(r'Did you mean "(.*)"\?', hint):
        places.append((*path[:-1], *parse_path(spelling[1])))
    return places


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("mistakes", [misspellings, misplacements])
@pytest.mark.parametrize("name", FILES)
def test_a_wrong_key_gives_one_error_whose_hint_leads_back(name, mistakes):
    data = tomli.loads(FILES[name])
    assert errors_of(data) == []
    for right, wrong in mistakes(data):
        errors = errors_of(moved(data, right, wrong))
        assert [error.path for error in errors] == [path_text(wrong)]
        assert right in places_in(errors[0].what, wrong), errors[0].what


@pytest.mark.thorough
def test_an_override_in_the_wrong_table_gets_the_whole_key():
    data = tomli.loads(FILES["pattern"])
    for right, wrong in misplacements(data):
        value = toml_text(table_at(data, right[:-1])[right[-1]])
        (error,) = errors_of(data, [f"{path_text(wrong)}={value}"])
        assert error.what.endswith(f'Did you mean "{path_text(right)}"?')


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("value", ["zzz", 99, [1], {"zzz": 1}], ids=toml_text)
def test_a_wrong_value_gives_no_error_at_a_key_that_the_file_lacks(name, value):
    valid = tomli.loads(FILES[name])
    for path in keys_in(valid):
        data = deepcopy(valid)
        table_at(data, path[:-1])[path[-1]] = value
        written = {re.sub(r"\[\d+\]$", "", path_text(each)) for each in keys_in(data)}
        for error in errors_of(data):
            place = re.sub(r"\[\d+\]$", "", error.path)
            assert place in written or re.match("(is|are) missing", error.what), (path, error)


@pytest.mark.rows(quick={"name": ["roles"]})
@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize(
    ("path", "limits"),
    [
        (("limits",), {"max_downtime": 500, "min_availability": 99}),
        (("thresholds",), {"latency": ["p(95)<400"]}),
        (("expect", "thresholds"), {"lost_writes": 0}),
        (("expect", "max_failover_time"), 2),
    ],
    ids=range(4),
)
def test_limits_in_another_form_get_thresholds_that_are_accepted(name, path, limits):
    data = tomli.loads(FILES[name])
    table_at(data, path[:-1])[path[-1]] = limits
    (error,) = errors_of(data)
    assert error.path == path_text(path)

    del table_at(data, path[:-1])[path[-1]]
    table_at(data, ("expect",)).update(tomli.loads(re.search(r"thresholds = \[.*\]", error.what)[0]))
    assert errors_of(data) == []


SERVICE = 'system.service = { start = ["./store", "{listen:8080}"], ready = "http://{listen:8080}/", %s }'


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("text", "path", "ending"),
    [
        ('system = { patern = "raft", replicas = 3 }', "system.replicas", 'Did you mean "nodes"?'),
        ('system = { pattern = "2pc", participants = 3 }', "system.participants", "environment."),
        ('system.kind = "etcd"', "system.kind", "environment."),
        ('system.pattern = "raft"\nduration = 500', "duration", "not 500."),
        ('system.pattern = "raft"\nduration = "500"', "duration", "ns, us, ms, s, m or h."),
        ('system.pattern = "raft"\nexpect.thresholds = "x"', "expect.thresholds", '["downtime < 500ms"], not "x".'),
        (SERVICE % "replicas = 1", "system.service.operations", 'election, add leader = { get = "/leader" }.'),
        (SERVICE % "startup_timeout = 9", "system.service.startup_timeout", '"start_timeout"? It needs another value.'),
        ('system.service.cmd = ["./store"]', "system.service.cmd", 'Did you mean "start"?'),
    ],
    ids=range(9),
)
def test_a_hint_offers_only_what_is_certain(text, path, ending):
    (error,) = [error for error in errors_of(tomli.loads(text)) if error.path == path]
    assert error.what.endswith(ending)
    assert "[expect.effects]" not in error.what


def test_own_operations_get_an_effect_that_is_accepted():
    data = tomli.loads(SERVICE % 'operations.order.post = "/orders/{id}"')
    (error,) = errors_of(data)
    data["expect"] = {"effects": tomli.loads(re.search(r"order = \{.*\}", error.what)[0])}
    assert errors_of(data) == []
