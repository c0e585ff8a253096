"""A small file cannot ask for unbounded memory or time. The keys come from the declarations, so new ones are tried."""

import math
from pathlib import Path
from typing import Annotated, get_args, get_origin

import pytest
from pydantic import TypeAdapter, ValidationError

from chaosctl.cli.schema import tables_within
from chaosctl.experiment.load import load
from chaosctl.experiment.model import DISTRIBUTIONS
from chaosctl.experiment.toml.type_hints import is_duration, union_members
from chaosctl.experiment.validation.options import option_keys
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.run import run_in_simulation
from chaosctl.support.errors import BadInput
from tests.conftest import plan_of

HUGE = 2**63 - 1
NUMBERS = [-HUGE, 0, 1, HUGE, 10**400, 5e-324, 1e308, math.inf, math.nan]
DURATIONS = ["0s", "0.1ns", "1ns", "1000h", "1001h"]

ONLY_COMPARED = {
    *("seed", "nth", "Match.count", "follower", "database", "operations"),
    *(
        "Threshold.min",
        "Threshold.max",
        "Reset.burst",
        "batch",
        "snapshot",
        "max_balance",
        "max_attempts",
        "max_checks",
    ),
}
"""A run only compares something with these keys, so a huge value costs nothing."""

CHECKED_BY_LOADER = {"nodes", "n", "r", "w", "prepare_quorum", "accept_quorum", "value_size"}


def extremes_of(annotation) -> list:
    members = union_members(annotation)
    if any(map(is_duration, members)):
        return DURATIONS
    types = {get_args(member)[0] if get_origin(member) is Annotated else member for member in members}
    return NUMBERS if types & {int, float} else []


def type_of(field):
    return Annotated[field.annotation, *field.metadata] if field.metadata else field.annotation


def accepts(annotation, value) -> bool:
    try:
        TypeAdapter(annotation).validate_python(value)
    except ValidationError:
        return False
    return True


@pytest.mark.thorough
def test_every_number_that_sizes_something_declares_a_limit():
    names = catalogue()
    roots = [names.load_scope(subject).model for subject in names.subjects]
    unlimited = set()
    for table in tables_within([*roots, *map(names.load_fault, names.faults), *DISTRIBUTIONS.values()]):
        for key, field in table.model_fields.items():
            if extremes_of(type_of(field)) and any(accepts(type_of(field), each) for each in (HUGE, "1001h")):
                unlimited.add((key, f"{table.__name__}.{key}"))

    structs = [names.load_pattern(name).options for name in names.patterns]
    for struct in (*structs, *map(names.workload_options, names.workloads)):
        keys = option_keys(struct)
        unlimited |= {(key, f"{struct.__name__}.{key}") for key in keys.annotations if keys.accepts(key, HUGE)}
    assert [each for each in unlimited if (ONLY_COMPARED | CHECKED_BY_LOADER).isdisjoint(each)] == []


def file_of(pattern: str, lines: str = "") -> str:
    return f'system.pattern = "{pattern}"\n{lines}'


def keys_of_patterns():
    """Yield each numeric key of a pattern's file, with its extremes and the overrides that it needs."""
    names = catalogue()
    root = names.load_scope("pattern").model
    tables = [("", root, [])]
    for key in ("system", "network", "workload", "disk", "cpu", "verify", "expect"):
        context = ["cpu.message=1ms"] if key == "cpu" else ["workload.retries=1"]
        tables.append((f"{key}.", union_members(root.model_fields[key].annotation)[0], context))
    lognormal = 'network.latency={ distribution = "lognormal", median = "1ms", sigma = 1.0 }'
    tables.append(("network.latency.", DISTRIBUTIONS["lognormal"], [lognormal]))
    for kind in names.faults:
        fault = names.load_fault(kind)
        tables.append(("faults[0].", fault, ["duration=3s", f'faults=[{{ kind = "{kind}", {fault.example} }}]']))
    for prefix, table, context in tables:
        for key, field in table.model_fields.items():
            yield prefix + (field.alias or key), extremes_of(type_of(field)), context

    pattern_by_workload = {}
    for name in names.patterns:
        pattern = names.load_pattern(name)
        pattern_by_workload |= dict.fromkeys(pattern.workloads, name)
        for key, annotation in option_keys(pattern.options).annotations.items():
            context = [f"system.pattern={name}"]
            if mode := pattern.options().missing_mode(key):
                above_zero = 1 if option_keys(pattern.options).accepts(mode.option, 1) else "100ms"
                context.append(f"system.options.{mode.option}={mode.value or above_zero}")
            yield f"system.options.{key}", extremes_of(annotation), context
    for kind, name in pattern_by_workload.items():
        context = [f"system.pattern={name}", f"workload.kind={kind}"]
        if kind == "order":
            context.append("system.options={ items = 2, customers = 2 }")
        for key, annotation in option_keys(names.workload_options(kind)).annotations.items():
            yield f"workload.options.{key}", extremes_of(annotation), context


@pytest.mark.conformance
@pytest.mark.parametrize(("key", "extremes", "context"), [row for row in keys_of_patterns() if row[1]])
def test_extreme_of_a_key_is_rejected_or_gets_a_verdict(key, extremes, context):
    for value in extremes:
        if (key, value) == ("settle", "1000h"):
            continue  # The file states this wait itself.
        try:
            plan = plan_of(file_of("raft"), overrides=["duration=500ms", "workload.rate=5", *context, f"{key}={value}"])
        except BadInput:
            continue
        assert run_in_simulation(plan, None).verdict


def error_of(text: str):
    with pytest.raises(BadInput) as raised:
        load(text, catalogue())
    (error,) = raised.value.diagnostics
    return error


@pytest.mark.parametrize(
    ("lines", "path", "limit"),
    [
        ('disk.sync = "1000h"', "disk.sync", "6 h"),
        ('network.latency = "1h"', "network", "6 h"),
        ('workload.timeout = "1h"', "workload.timeout", "6 h"),
        ('workload.timeout = "0.1ns"', "workload.timeout", "1ns"),
        ('workload = { retries = 20, backoff = "1s" }', "workload.backoff", "6 h"),
        ('duration = "1000h"', "duration", "500,000"),
        ('duration = "1m"\nworkload.rate = 500_000', "workload.rate", "500,000"),
        ('system.options.heartbeat_interval = "1ns"', "system.options.heartbeat_interval", "1,000,000"),
        ('faults = [{ kind = "loss", every = "2us", duration = "1us" }]', "faults[0].every", "10000"),
        ("workload.clients = 10_000", "workload.clients", "500,000"),
    ],
)
def test_error_gives_the_limit_at_the_key_that_exceeds_it(lines, path, limit):
    text = file_of("raft", lines)
    error = error_of(text)
    assert (error.path, error.line) == (path, len(text.splitlines()))
    assert limit in error.what


@pytest.mark.parametrize(
    "lines", ['duration = "1h"\nsystem.nodes = 5', 'system.options.retry_interval = "1000h"', 'network.latency = "10s"']
)
def test_long_run_or_slow_network_within_the_limits_is_valid(lines):
    assert load(file_of("saga", lines), catalogue())


@pytest.mark.parametrize(("latency", "is_rejected"), [("0s", True), ("1ns", True), ("100us", False)])
def test_closed_loop_without_latency_is_not_simulated(latency, is_rejected):
    plan = plan_of(file_of("single", f'workload.clients = 1\nnetwork.latency = "{latency}"'))
    assert ("500,000" in plan.subject.why_not_simulated(Path("loop.toml"))) == is_rejected


CRASH = 'kind = "crash", target = "n1", at = "1s"'
RESTART = '{ kind = "restart", target = "n1", at = "2s" }'


@pytest.mark.parametrize(
    ("lines", "path"),
    [
        (f'faults = [{{ {CRASH}, restart_after = "100ms" }}, {RESTART}]', "faults[1].kind"),
        ('faults = [{ kind = "crash", target = "each", every = "2s", duration = "1s" }]', "faults[0]"),
        ('faults = [{ kind = "promote", target = "n1" }]', "faults[0].kind"),
        ('expect.thresholds = ["downtime < 500"]', "expect.thresholds[0]"),
    ],
)
def test_error_points_at_a_key_that_the_user_has_written(lines, path):
    assert error_of(file_of("raft", lines)).path == path
