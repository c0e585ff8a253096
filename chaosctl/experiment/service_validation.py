"""Semantic checks of `[system.service]`, and of the faults and network settings that a service cannot support.

A service is defined in one of three ways: by the `kind` of a supported system, by a `start` command, or by the
`endpoints` of running nodes. Each way allows different keys.
"""

import re

from chaosctl.experiment.model import FaultTable, Match, Service
from chaosctl.experiment.options import check_options
from chaosctl.experiment.placeholders import placeholders
from chaosctl.experiment.promises import PROMISES, promises_for
from chaosctl.experiment.request_validation import check_placeholders, check_ready, check_request
from chaosctl.experiment.scope import Scope, find_system, is_own_file
from chaosctl.experiment.service import INTERFACES, affects_clients, packet_settings
from chaosctl.experiment.suggestions import listing, suggestion, unknown
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.masking import expand, references

ENDPOINT = re.compile(r"https?://[^/?#\s]+")

SERVICE: KeyPath = ("system", "service")

START_KEYS = ("start", "folder", "ready", "environment")
"""The keys that say how chaosctl starts a node."""

HTTP_KEYS = ("endpoints", "headers", "operations", "login", "leader", "ca_file", "tls_name")
"""The keys that say how clients use a node."""

MEMBER_FIELDS = ("address", "name", "number")

_NO_DUPLICATES = "cannot affect the requests of clients: the service would have to do them twice."
_NEEDS_START = "needs `start`: chaosctl did not start the nodes at these `endpoints`."


def check_service(scope: Scope) -> None:
    """Report all errors that concern the service, including keys that need a service if there is none."""
    _check_promises(scope)
    _check_stepwise(scope)
    service = scope.experiment.system.service
    if service is None:
        return
    if service.kind is not None:
        _check_kind(scope, service, service.kind)
    else:
        _check_http_service(scope, service)
    _check_packet_settings(scope, service)
    check_client_links(scope)
    for number, fault in enumerate(scope.experiment.faults):
        _check_fault(scope, service, fault, ("faults", number))


def check_client_links(scope: Scope) -> None:
    """Report link rules that would duplicate the requests of clients."""
    for number, rule in enumerate(scope.experiment.network.links):
        if rule.duplicate and rule.is_of_clients:
            scope.diagnostics.add(("network", "links", number, "duplicate"), _NO_DUPLICATES, at_key=True)


def _check_promises(scope: Scope) -> None:
    """Check that only a service makes promises, and that they fit its workload."""
    experiment = scope.experiment
    path = ("expect", "promise")
    if experiment.system.services or not experiment.system.has_services:
        if experiment.expect.promise:
            advice = " Set `times` of an effect." if experiment.system.services else ""
            scope.diagnostics.add(path, f"needs [system.service].{advice}", at_key=True)
        return
    valid = promises_for(experiment.workload.kind or "")
    for name in experiment.expect.promises:
        if name not in PROMISES:
            scope.diagnostics.add(path, unknown("promise", name, valid))
        elif name not in valid:
            scope.diagnostics.add(path, f'"{name}" does not fit these operations. Valid: {listing(valid)}.')


def _check_stepwise(scope: Scope) -> None:
    """Check that `stepwise` faults can run one at a time."""
    if not scope.experiment.stepwise:
        return
    if not scope.experiment.system.has_services:
        scope.diagnostics.add(("stepwise",), "needs [system.service].", at_key=True)
        return
    for number, fault in enumerate(scope.experiment.faults):
        if fault.when or fault.every or fault.after or not (fault.at and fault.duration):
            problem = "with `stepwise`, a fault needs `at` and `duration`, and cannot have `when`, `every` or `after`."
            scope.diagnostics.add(("faults", number), problem, at_key=True)


# A service with a `kind`


def _check_kind(scope: Scope, service: Service, kind: str) -> None:
    """Check that `kind` names a system, and that this supports the network, nodes, options and workload."""
    diagnostics = scope.diagnostics
    system = find_system(kind, scope.catalogue)
    if system is None:
        problem = f"no such file: {kind}." if is_own_file(kind) else unknown("system", kind, scope.catalogue.systems)
        diagnostics.add((*SERVICE, "kind"), problem)
        return
    for key in (*START_KEYS, *HTTP_KEYS):
        if getattr(service, key) != Service.model_fields[key].get_default():
            problem = "cannot stand beside `kind`, which already describes the system."
            diagnostics.add((*SERVICE, key), problem, at_key=True)
    network = system.defaults.get("network", service.network)
    if service.network != network:
        diagnostics.add((*SERVICE, "network"), f'must be "{network}" for this system.')
    if not system.is_cluster and scope.experiment.system.nodes != 1:
        diagnostics.add(("system", "nodes"), f"must be 1: nodes of {kind} would not know each other.")
    check_options(system.Options, service.options, (*SERVICE, "options"), diagnostics)
    _check_supported_workloads(scope, system.__name__, system.workloads)


def _check_supported_workloads(scope: Scope, class_name: str, supported: tuple[str, ...]) -> None:
    """Check that the workloads of a system's class exist, and include that of the experiment."""
    workload = scope.experiment.workload.kind
    if invalid := [name for name in supported if name not in INTERFACES]:
        problem = unknown("workload", invalid[0], tuple(INTERFACES))
        scope.diagnostics.add((*SERVICE, "kind"), f"{class_name}.workloads: {problem}")
    elif workload is not None and workload not in supported:
        problem = f'this system cannot have the workload "{workload}". Valid: {listing(supported)}.'
        scope.diagnostics.add(("workload", "kind"), problem)


# An HTTP service, with `start` or `endpoints`


def _check_http_service(scope: Scope, service: Service) -> None:
    if service.options:
        scope.diagnostics.add((*SERVICE, "options"), "needs `kind`, the system that has them.", at_key=True)
    for key in START_KEYS:
        check_placeholders(scope, getattr(service, key), (), (*SERVICE, key))
    check_ready(scope, service.ready, (*SERVICE, "ready"))
    _check_headers(scope, service)
    _check_login_and_leader(scope, service)
    _check_member(scope, service.member)
    if not scope.diagnostics.has_error_at(*SERVICE):  # An invalid key would also count as missing.
        if service.endpoints is None:
            _require_start(scope, service)
        else:
            _check_endpoints(scope, service, service.endpoints)
    if not scope.diagnostics.has_error_at(*SERVICE, "operations"):
        _check_workload(scope, service)


def _check_headers(scope: Scope, service: Service) -> None:
    """Check the headers that all requests share. They may use the placeholders of any operation."""
    interface = INTERFACES.get(scope.experiment.workload.kind or "")
    if interface is not None:
        arguments = {field for name in service.operations.given() for field in interface.fields.get(name, ())}
        fields = (*sorted(arguments), "id", *_login_fields(service))
        check_placeholders(scope, service.headers, fields, (*SERVICE, "headers"))


def _check_login_and_leader(scope: Scope, service: Service) -> None:
    if service.login and not scope.diagnostics.has_error_at(*SERVICE, "login"):
        check_request(scope, service.login, (), (*SERVICE, "login"))
    if service.leader and not scope.diagnostics.has_error_at(*SERVICE, "leader"):
        check_request(scope, service.leader, _login_fields(service), (*SERVICE, "leader"))


def _check_member(scope: Scope, template: str) -> None:
    """Check the template for one node in a list such as `{members:7000}`."""
    path = (*SERVICE, "member")
    for match in placeholders(template):
        if match["name"] not in MEMBER_FIELDS:
            scope.diagnostics.add(path, f"unknown placeholder {match[0]}.{suggestion(match['word'], MEMBER_FIELDS)}")
    if "{address}" not in template:
        scope.diagnostics.add(path, 'must contain {address}, such as "{name}=http://{address}".')


def _require_start(scope: Scope, service: Service) -> None:
    for key in ("start", "ready"):
        if getattr(service, key) is None:
            problem = "is missing. Or name the `endpoints` of a running service."
            scope.diagnostics.add((*SERVICE, key), problem, at_key=True)


def _check_endpoints(scope: Scope, service: Service, endpoints: list[str]) -> None:
    """Require one valid endpoint per node, and no key that is about starting nodes."""
    if conflicting := [key for key in (*START_KEYS, "network") if getattr(service, key)]:
        problem = "cannot stand beside `endpoints`: chaosctl does not start these nodes."
        scope.diagnostics.add((*SERVICE, conflicting[0]), problem, at_key=True)
    for number, endpoint in enumerate(endpoints):
        address = expand(endpoint)
        has_unset_variable = bool(references(address))  # Only `chaosctl run` needs the environment.
        if not has_unset_variable and not ENDPOINT.fullmatch(address):
            problem = 'must be an address without a path, such as "http://10.0.0.1:8080".'
            scope.diagnostics.add((*SERVICE, "endpoints", number), problem)
    if scope.nodes is not None and len(scope.nodes) != len(endpoints):
        scope.diagnostics.add(("system", "nodes"), f"must be {len(endpoints)}, one for each endpoint.")


def _check_workload(scope: Scope, service: Service) -> None:
    """Check that the file names or implies a workload for services, and has its operations."""
    kind = scope.experiment.workload.kind
    if kind is None:
        choices = "; ".join(f"{listing(tuple(interface.fields))} ({name})" for name, interface in INTERFACES.items())
        problem = "do not fit together" if service.operations.given() else "are missing"
        advice = f"Choose those of one workload: {choices}."
        scope.diagnostics.add((*SERVICE, "operations"), f"{problem}. {advice}", at_key=True)
    elif kind in INTERFACES:
        _check_operations(scope, service, kind)
    elif kind in scope.catalogue.workloads:  # validation.py reports an unknown one.
        problem = f'a service cannot have the workload "{kind}". Valid: {listing(tuple(INTERFACES))}.'
        scope.diagnostics.add(("workload", "kind"), problem)


def _check_operations(scope: Scope, service: Service, workload: str) -> None:
    """Check that the operations are exactly those that the workload sends, and that each request is valid."""
    path = (*SERVICE, "operations")
    interface = INTERFACES[workload]
    requests = service.operations.given()
    for name, request in requests.items():
        if name in interface.fields:
            check_request(scope, request, (*interface.fields[name], "id", *_login_fields(service)), (*path, name))
        else:
            scope.diagnostics.add((*path, name), f"{workload} has no such operation. Remove it.", at_key=True)
    for name in interface.fields:
        is_sent = name not in interface.optional or scope.experiment.workload.options.get(name)
        if is_sent and name not in requests:
            scope.diagnostics.add(path, f"{name} is missing: clients of {workload} use it.", at_key=True)


def _login_fields(service: Service) -> tuple[str, ...]:
    return ("token",) if service.login else ()


# Network and faults


def _check_packet_settings(scope: Scope, service: Service) -> None:
    """Report settings such as `loss` if chaosctl does not carry the packets between the nodes."""
    for setting in packet_settings(scope.experiment):
        if service.endpoints and setting[0] != "faults":  # `_check_fault` has better advice for faults.
            scope.diagnostics.add(setting, _NEEDS_START, at_key=True)
        elif service.network == "streams":
            scope.diagnostics.add(setting, 'needs network = "packets" in [system.service].', at_key=True)


def _check_fault(scope: Scope, service: Service, fault: FaultTable, path: KeyPath) -> None:
    """Report a fault that cannot affect a service. chaosctl cannot see single messages between its nodes."""
    if service.endpoints and fault.kind != "command":
        scope.diagnostics.add((*path, "kind"), f"{_NEEDS_START} Use a command fault.")
        return
    if fault.kind == "reset" and affects_clients(fault):
        scope.diagnostics.add(path, "affects connections between nodes only. Use a loss for clients.", at_key=True)
    if fault.kind == "duplicate" and affects_clients(fault):
        scope.diagnostics.add((*path, "kind"), f'"duplicate" {_NO_DUPLICATES}')
    lacks_amount = all(getattr(fault, key, None) is None for key in ("amount", "latency"))
    if fault.kind == "delay" and lacks_amount and not scope.diagnostics.has_error_at(*path):
        scope.diagnostics.add(path, "needs `amount` or `latency` for a service. Or use a partition.", at_key=True)
    match = getattr(fault, "match", None)
    if isinstance(match, Match) and match.message is None:
        problem = (
            "needs `message`, a client's operation: chaosctl sees no single messages between the nodes of a service."
        )
        scope.diagnostics.add((*path, "match"), f"{problem} Or use `from` and `to`.", at_key=True)
