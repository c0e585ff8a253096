"""Fills in the keys that an experiment with services may omit.

Each default follows from those before it. For a file that has only a service with the operations `read` and `write`:

    workload.kind = "key-value"         # The workload that sends these operations.
    expect.checks = ["linearizable"]    # Its check. `expect.promise` could select a weaker one.
    faults = [...]                      # The default plan (default_plan.py), with the `duration` that it needs.
    stepwise = true                     # The service must recover from each fault before the next one starts.

If the service has a `kind`, such as "etcd", the class of that system brings defaults of its own.

This runs on raw TOML before validation, so values of the wrong type are skipped here and reported later.
"""

from collections.abc import Collection
from contextlib import suppress

import msgspec

from chaosctl.experiment import application
from chaosctl.experiment.catalogue import Catalogue, SystemClass
from chaosctl.experiment.default_plan import DEFAULT_RATE, DefaultPlan, default_plan
from chaosctl.experiment.model import (
    APPLICATION_WORKLOAD,
    CLIENT_TIMEOUT_S,
    MAX_NODES,
    SINGLE_SERVICE_NAME,
    NetworkTable,
    SystemTable,
    replica_names,
)
from chaosctl.experiment.promises import promised_checks
from chaosctl.experiment.service import (
    DEFAULT_CHECKS,
    INTERFACES,
    Transport,
    packet_keys,
    select_transport,
    service_tables,
)
from chaosctl.experiment.suggestions import nearest_name
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.tables import TableBuilder
from chaosctl.experiment.toml.type_hints import is_share
from chaosctl.experiment.values import TomlTable, duration_text, parse_duration, parse_share

CAS_SHARE = 0.2
"""The default share of compare-and-set operations."""

DEQUEUE_SHARE = 0.3
"""Dequeues are rarer than enqueues by default, so that faults hit a non-empty queue."""

DEFAULT_DURATION = "30s"
"""Only for a file with faults of its own. The default plan lasts as long as its faults need."""

DEFAULT_NODE_COUNT = 3

SERVER_START_TIMEOUT = "2m"
"""For a server beside the user's programs."""

EVENTUAL_SETTLE_TIME = "10s"
"""How long the replicas of an eventually consistent service get to converge before the final reads."""


def add_service_defaults(data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    """Add the nodes, then the workload with its checks, and last the faults and times, which depend on both."""
    workload = data.setdefault("workload", {})
    if not isinstance(workload, dict) or not isinstance(data.setdefault("expect", {}), dict):
        return
    if isinstance(workload.get("kind"), list | dict):  # Unhashable, so the look-ups below would raise.
        return

    tested_class = _add_system_defaults(data, catalogue, diagnostics)
    network = data.setdefault("network", {})
    if isinstance(network, dict):
        network.setdefault("latency", "0s")  # Real programs have a latency of their own, which is the one to report.

    uses_default_plan = "faults" not in data and "script" not in workload  # A script gets no faults by default.
    workload.setdefault("hang_up", True)  # Clients of a real service see their connection break when a node is killed.
    if "scenario" in workload:
        _add_entry(data["system"])
        workload.setdefault("timeout", application.SCENARIO_TIMEOUT)
    if _has_own_requests(data):
        workload.setdefault("kind", APPLICATION_WORKLOAD)
    if tested_class:
        _add_server_workload(data, tested_class)
    else:
        _add_program_workload(data, uses_default_plan=uses_default_plan)

    if "eventual" in _promises(data):
        data.setdefault("settle", EVENTUAL_SETTLE_TIME)
    if uses_default_plan:
        _add_default_plan(data, catalogue, diagnostics)
    data.setdefault("duration", DEFAULT_DURATION)


# `[system]`.


def _add_system_defaults(data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> SystemClass | None:
    """Add the keys of `[system]` and of its services. Return the class of the server that is tested, if any."""
    system = data["system"]
    services = service_tables(system)
    if "nodes" in system and list(services) != [SINGLE_SERVICE_NAME]:
        diagnostics.add(("system", "nodes"), "cannot stand beside `services`. Set their `replicas`.", at_key=True)
    if _has_named_programs(system) or _has_own_requests(data):
        system.setdefault("on_exit", "restart")  # Many programs exit when they lose a connection.

    classes = {name: catalogue.find_system(service.get("kind")) for name, service in services.items()}
    for name, server_class in classes.items():
        if server_class:
            _add_server_defaults(services[name], server_class, is_tested=len(services) == 1)
    if len(services) != 1:
        return None
    ((name, server_class),) = classes.items()
    _add_node_count(data, name, server_class)
    return server_class


def _add_entry(system: TomlTable) -> None:
    """Choose the program that gets the requests of the scenario, if the file does not and only one can."""
    services = service_tables(system)
    candidates = application.entry_candidates(system)
    if len(candidates) == 1 and not any(service.get("entry") for service in services.values()):
        services[candidates[0]]["entry"] = True


def _add_server_defaults(service: TomlTable, server_class: SystemClass, *, is_tested: bool) -> None:
    """Add the keys that follow from the class that a service's `kind` names."""
    if isinstance(options := service.get("options"), dict):
        # The class reads these options as the file has them, so "20%" must be a number by then.
        shares = {field.name for field in msgspec.structs.fields(server_class.Options) if is_share(field.type)}
        options.update({name: parse_share(options[name]) for name in shares & options.keys()})
    if is_tested or service.get("replicas", 1) != 1:  # The defaults of a class are for its cluster.
        for key, value in server_class.defaults.items():
            service.setdefault(key, value)
    if not is_tested:
        service.setdefault("start_timeout", SERVER_START_TIMEOUT)


def _add_node_count(data: TomlTable, name: str, server_class: SystemClass | None) -> None:
    """Add the number of nodes of the only service, where its `replicas`, its `endpoints` or its class tell it."""
    system = data["system"]
    service = system["services"][name]
    table, key = (system, "nodes") if name == SINGLE_SERVICE_NAME else (service, "replicas")
    if isinstance(service.get("replicas"), int):
        table.setdefault(key, service["replicas"])
    endpoints = service.get("endpoints")
    if isinstance(endpoints, list) and endpoints:
        table.setdefault(key, len(endpoints))
        data.setdefault("faults", [])  # chaosctl cannot isolate programs that it did not start.
    if server_class and not server_class.is_cluster:
        table.setdefault(key, 1)


# `[workload]` and the checks that follow from it.


def _add_server_workload(data: TomlTable, server_class: SystemClass) -> None:
    """Add the first workload of a tested server, and the checks that it promises to pass."""
    kind = data["workload"].get("kind") or next(iter(server_class.workloads), None)
    if kind not in INTERFACES:
        return
    data["workload"]["kind"] = kind
    checks = _checks(kind, _promises(data), is_strict=False)
    if kind.startswith("txn-"):
        (server,) = service_tables(data["system"]).values()
        checks += _isolation_checks(server, server_class)
    data["expect"].setdefault("checks", list(checks))


def _add_program_workload(data: TomlTable, *, uses_default_plan: bool) -> None:
    """Add the workload that fits the operations of the user's program, its mix of operations, and its checks."""
    workload = data["workload"]
    operations = _first_operations(data["system"])
    kind = workload.get("kind") or _infer_workload(operations)
    if kind is None or kind not in INTERFACES:
        return
    workload["kind"] = kind
    if isinstance(operations, dict):
        _add_operation_mix(workload, operations, is_stepwise=bool(data.get("stepwise", uses_default_plan)))
    data["expect"].setdefault("checks", list(_checks(kind, _promises(data), is_strict=uses_default_plan)))


def _checks(workload: str, promises: list[str], *, is_strict: bool) -> tuple[str, ...]:
    """Return the checks of a service whose file names none.

    Promises can also make the checks stricter: a queue that does not promise "at-least-once" must deliver only once.
    A file without any promise is held to that only if it `is_strict`.
    """
    checks = promised_checks(workload, promises) if promises or is_strict else None
    return checks or DEFAULT_CHECKS.get(workload, ())


def _infer_workload(operations: object) -> str | None:
    """Return the first workload that fits the table `operations`, if any."""
    names = set(operations) if isinstance(operations, dict) else set()
    return next((kind for kind, interface in INTERFACES.items() if interface.fits(names)), None)


def _add_operation_mix(workload: TomlTable, operations: TomlTable, *, is_stepwise: bool) -> None:
    """Make clients send every operation of the file, and keep a backlog in a queue."""
    options = workload.setdefault("options", {})
    if not isinstance(options, dict):
        return
    if workload["kind"] == "key-value" and "cas" in operations:
        options.setdefault("cas", CAS_SHARE)
    # A stepwise run holds back the dequeues before each fault, so its queue is full enough anyway.
    if workload["kind"] == "queue" and not is_stepwise:
        options.setdefault("dequeues", DEQUEUE_SHARE)


def _isolation_checks(service: TomlTable, system_class: SystemClass) -> tuple[str, ...]:
    """Return the check for the isolation level that the service's options select, if any."""
    try:
        options = msgspec.convert(service.get("options", {}), system_class.Options)
        level = system_class.isolation_level(options)
    except msgspec.ValidationError:  # Validation reports invalid options.
        return ()
    return (level,) if level else ()


# `[[faults]]`.


def default_plan_for(
    system: TomlTable, transport: Transport, timeout_s: float, promises: Collection[str], duration_s: float | None
) -> DefaultPlan:
    """Return the default faults for a `[system]` table: between several services, or else within the only one."""
    is_on_packets = transport == "packets"
    if len(service_tables(system)) > 1 or system.get("compose"):  # A container can have no power cut.
        return application.application_plan(system, timeout_s, promises, duration_s, is_on_packets=is_on_packets)
    return default_plan(_node_names(system) or ["n1"], timeout_s, promises, duration_s, is_on_packets=is_on_packets)


def _add_default_plan(data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
    """Add the default faults of a service, with the times and the rate that they need."""
    system = data["system"]
    timeout_s = _seconds_or_none(data["workload"].get("timeout")) or CLIENT_TIMEOUT_S
    builder = TableBuilder(catalogue, Diagnostics(diagnostics.file), {}, SystemTable)  # Its errors are reported later.
    network = builder.build(NetworkTable, data["network"] if isinstance(data["network"], dict) else {})
    named = [service.get("network") for service in service_tables(system).values()]
    transport = select_transport(named, packet_keys(network), is_compose=bool(system.get("compose")))
    plan = default_plan_for(system, transport, timeout_s, _promises(data), _seconds_or_none(data.get("duration")))
    _add_faults_and_times(data, plan, diagnostics)
    if not _node_names(system):
        data["faults"] = []  # Their targets would only add follow-up errors to the one in `nodes`.

    workload = data["workload"]
    if workload.get("kind") != APPLICATION_WORKLOAD:  # That gets its rate in the warm-up.
        workload.setdefault("rate", DEFAULT_RATE)
    checks_text = str(data["expect"].get("checks"))  # As text, because the value may not be a list.
    if workload.get("kind") == "g-counter" and "counter-current" in checks_text:
        # `settle` is the idle time before the final reads. A counter that is always current needs none to converge.
        data.setdefault("settle", "0s")


def _add_faults_and_times(data: TomlTable, plan: DefaultPlan, diagnostics: Diagnostics) -> None:
    if not plan.faults:
        diagnostics.add(("duration",), "is too short for any default fault. Remove it, or write faults = [].")
    data["faults"] = plan.faults
    data.setdefault("duration", duration_text(plan.duration_s))
    data.setdefault("stepwise", True)
    if data["stepwise"]:
        # `grace` lets the workload go on after the faults, so that the system can recover. The last step did that.
        data.setdefault("grace", "0s")


# Reading keys that may have any type.


def _has_named_programs(system: TomlTable) -> bool:
    """Return what `SystemTable.has_named_programs` will be."""
    services = service_tables(system)
    return len(services) > 1 or any(name != SINGLE_SERVICE_NAME and "kind" not in services[name] for name in services)


def _has_own_requests(data: TomlTable) -> bool:
    """Return whether requests are judged by what they cause, and not as the operations of a standard workload.

    Without effects and a scenario, the operations must be none of the standard ones, and a server must show changes.
    """
    if data["expect"].get("effects") or "scenario" in data["workload"]:
        return True
    operations = _first_operations(data["system"])
    if not isinstance(operations, dict) or "kind" in data["workload"]:
        return False
    standard_names = [name for interface in INTERFACES.values() for name in interface.operations]
    is_standard = any(name in standard_names or nearest_name(name, standard_names) for name in operations)
    return not is_standard and any("kind" in service for service in service_tables(data["system"]).values())


def _first_operations(system: TomlTable) -> object:
    """Return the `operations` of the first service that has any, or None."""
    for service in service_tables(system).values():
        if service.get("operations"):
            return service["operations"]
    return None


def _promises(data: TomlTable) -> list[str]:
    """Return `expect.promise`, which is one name or a list of names."""
    promise = data["expect"].get("promise", [])
    return [str(name) for name in promise] if isinstance(promise, list) else [str(promise)]


def _node_names(system: TomlTable) -> list[str]:
    """Return the nodes of the first service. Empty if `nodes` or `replicas` is invalid."""
    name, service = next(iter(service_tables(system).items()), (SINGLE_SERVICE_NAME, {}))
    if name != SINGLE_SERVICE_NAME:
        replicas = service.get("replicas", 1)
        return replica_names(name, min(replicas, MAX_NODES)) if isinstance(replicas, int) else []
    nodes = system.get("nodes", DEFAULT_NODE_COUNT)
    if isinstance(nodes, int):  # Validation rejects a huge count later. Until then, it must not fill the memory.
        return [f"n{number + 1}" for number in range(min(nodes, MAX_NODES))]
    if isinstance(nodes, list) and all(isinstance(name, str) for name in nodes):
        return nodes
    return []


def _seconds_or_none(value: object) -> float | None:
    with suppress(ValueError):
        return parse_duration(value)
    return None
