"""Rejects the faults and network settings that chaosctl cannot apply to a service, such as a database or a web server.

chaosctl carries the requests of clients as whole messages, but the traffic between the nodes only as TCP streams or IP
packets. So `loss = 0.1` between nodes needs `network = "packets"`, and a client has no connection that could be reset.
If the file names the `endpoints` of nodes that already run, only a fault of the kind "command" can reach them.
"""

from chaosctl.experiment.model import FaultTable, Match
from chaosctl.experiment.service import affects_clients, packet_settings, transport_of
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.fault_order import has_end
from chaosctl.experiment.validation.scope import Scope

_NO_DUPLICATES = "cannot affect the requests of clients: the service would have to do them twice."
_NEEDS_START = "needs `start`: chaosctl did not start the nodes at these `endpoints`."


def check_service_network(scope: Scope) -> None:
    """Check what `[network]` and `[[faults]]` demand of the network between services."""
    _check_packet_settings(scope)
    _check_labels(scope)
    _check_client_links(scope)


def check_stepwise(scope: Scope) -> None:
    """Check that `stepwise` faults can run one at a time: each must start by itself, happen once, and end.

    Trials are stepwise too, but have rules of their own in faults.py.
    """
    if not scope.experiment.stepwise or scope.experiment.has_trials:
        return
    for number, fault in enumerate(scope.experiment.faults):
        repeats = fault.every or fault.count
        has_own_start = (fault.at or fault.when) and not fault.after
        if repeats or not has_own_start or not has_end(scope, fault):
            problem = "with `stepwise`, a fault needs `at` or `when`, a `duration`, and no `every`, `count` or `after`."
            scope.diagnostics.add(("faults", number), problem, at_key=True)


def _check_packet_settings(scope: Scope) -> None:
    """Report settings such as `loss` if chaosctl does not carry the packets between the nodes."""
    experiment = scope.experiment
    for path in packet_settings(experiment):
        if _has_endpoints(scope):
            if path[0] != "faults":  # `check_service_fault` has better advice for faults.
                scope.diagnostics.add(path, _NEEDS_START, at_key=True)
        elif experiment.system.compose:
            scope.diagnostics.add(path, "does not apply to containers. Use a reset with `probability`.", at_key=True)
        elif transport_of(experiment) == "streams":
            problem = 'needs network = "packets" in a service. Use a reset with `probability` for TCP streams.'
            scope.diagnostics.add(path, problem, at_key=True)


def _has_endpoints(scope: Scope) -> bool:
    return any(service.endpoints for service in scope.experiment.system.services.values())


def _check_labels(scope: Scope) -> None:
    """Report what needs the labels of messages between services, if these travel as packets."""
    experiment = scope.experiment
    services = experiment.system.services
    if len(services) == 1 or transport_of(experiment) != "packets":
        return
    problem = 'needs labels, which messages have only with network = "streams".'
    if experiment.has_trials:
        name = next(name for name, service in services.items() if service.network)
        scope.diagnostics.add(("system", "services", name, "network"), f"following one request {problem}")
        return
    for number, fault in enumerate(experiment.faults):
        for selector in (fault, fault.when, getattr(fault, "match", None)):
            if getattr(selector, "message", None) not in (None, *scope.messages):
                scope.diagnostics.add(("faults", number), problem, at_key=True)


def _check_client_links(scope: Scope) -> None:
    """Report link rules that would duplicate the requests of clients."""
    for number, rule in enumerate(scope.experiment.network.links):
        if rule.duplicate and rule.selects_clients:
            scope.diagnostics.add(("network", "links", number, "duplicate"), _NO_DUPLICATES, at_key=True)


def check_service_fault(scope: Scope, fault: FaultTable, path: KeyPath) -> None:
    """Report a fault that cannot affect a service.

    Between the nodes of a single service, chaosctl sees only streams or packets. So a fault that names a message type
    can only mean the requests of clients. In an application, chaosctl also sees the messages between the services.
    """
    if _has_endpoints(scope) and fault.kind != "command":
        scope.diagnostics.add((*path, "kind"), f"{_NEEDS_START} Use a command fault.")
        return

    if scope.experiment.system.compose and getattr(fault, "disk", "keep") != "keep":
        scope.diagnostics.add((*path, "disk"), "does not apply to a container, which keeps its files in a crash.")

    lacks_amount = fault.kind == "delay" and all(
        getattr(fault, key, None) is None for key in ("amount", "latency", "race")
    )
    if lacks_amount and not scope.diagnostics.has_error_at(*path):
        scope.diagnostics.add(path, "needs `amount` or `latency` for a service. Or use a partition.", at_key=True)

    match = getattr(fault, "match", None)
    selects_messages = bool(match or getattr(fault, "message", None))
    hits_single_messages = scope.has_labels and selects_messages
    if fault.needs_connections and affects_clients(fault) and not hits_single_messages:
        scope.diagnostics.add(path, "affects connections between nodes only. Use a loss for clients.", at_key=True)
    is_on_packets = transport_of(scope.experiment) == "packets"
    if fault.kind == "half-open" and is_on_packets:
        scope.diagnostics.add((*path, "kind"), 'needs network = "streams". Use a partition with a power cut.')
    if getattr(fault, "burst", None) and (is_on_packets or not scope.has_labels):
        scope.diagnostics.add((*path, "burst"), 'needs an application with network = "streams".', at_key=True)
    if fault.kind == "duplicate" and affects_clients(fault):
        scope.diagnostics.add((*path, "kind"), f'"duplicate" {_NO_DUPLICATES}')

    if isinstance(match, Match) and match.message is None:
        if scope.has_labels:
            meaning = 'a label such as "INSERT payments"'
        else:
            meaning = "a client's operation: chaosctl sees no single messages between the nodes of a service"
        problem = f"needs `message`, {meaning}."
        scope.diagnostics.add((*path, "match"), f"{problem} Or use `from` and `to`.", at_key=True)
