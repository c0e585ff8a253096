"""Semantic checks of `[system.service]`, and of the faults and network settings that a service cannot support.

A service is defined in one of three ways: by the `kind` of a supported system, by a `start` command, or by the
`endpoints` of running nodes. Each way allows different keys.
"""

import re
from typing import Any

from chaosctl.experiment.model import METHODS, FaultTable, Match, Operations, Request, Service
from chaosctl.experiment.options import check_options, reject_dates
from chaosctl.experiment.placeholders import BASE64, PORT, WITH_PORT, WITHOUT_PORT, placeholders
from chaosctl.experiment.promises import PROMISES, promises_for
from chaosctl.experiment.scope import Scope, find_system, is_own_file
from chaosctl.experiment.service import USES, affects_clients, needing_packets
from chaosctl.experiment.suggestions import listing, nearest, suggestion, unknown
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.masking import expand, references

ENDPOINT = re.compile(r"https?://[^/?#\s]+")

_NO_DUPLICATES = "cannot affect the requests of clients: the service would have to do them twice."


def check_service(scope: Scope) -> None:
    """Report all errors that concern the service, including keys that need a service if there is none."""
    _check_plan(scope)
    service = scope.experiment.system.service
    if service is None:
        return
    path: KeyPath = ("system", "service")
    if service.kind is not None:
        _check_kind(scope, service, path)
    else:
        if service.options:
            scope.diagnostics.add((*path, "options"), "needs `kind`, the system that has them.", at_key=True)
        _check_templates(scope, service, path)
        _check_endpoints(scope, service, path)
        _check_operations(scope, service.operations, (*path, "operations"))
    _check_network(scope, service)
    for number, fault in enumerate(scope.experiment.faults):
        _check_fault(scope, fault, ("faults", number))


def _check_network(scope: Scope, service: Service) -> None:
    """Report settings that need packets where there are none, and links that would duplicate client requests."""
    for setting in needing_packets(scope.experiment):
        if service.endpoints and setting[0] != "faults":
            scope.diagnostics.add(
                setting, "needs `start`: chaosctl did not start the nodes at these `endpoints`.", at_key=True
            )
        elif service.network == "streams":
            scope.diagnostics.add(setting, 'needs network = "packets" in [system.service].', at_key=True)
    check_traffic(scope)


def check_traffic(scope: Scope) -> None:
    """Report the link rules and faults that cannot affect the traffic of services."""
    for number, rule in enumerate(scope.experiment.network.links):
        if rule.duplicate and rule.is_of_clients:
            scope.diagnostics.add(("network", "links", number, "duplicate"), _NO_DUPLICATES, at_key=True)


def _check_plan(scope: Scope) -> None:
    """Check that promises fit the workload, and that `stepwise` faults can run one at a time."""
    experiment, diagnostics = scope.experiment, scope.diagnostics
    if experiment.system.services and experiment.expect.promise:
        diagnostics.add(("expect", "promise"), "needs [system.service]. Set `times` of an effect.", at_key=True)
        return
    if not experiment.system.has_services:
        if experiment.stepwise:
            diagnostics.add(("stepwise",), "needs [system.service].", at_key=True)
        if experiment.expect.promise:
            diagnostics.add(("expect", "promise"), "needs [system.service].", at_key=True)
        return
    valid = promises_for(experiment.workload.kind or "")
    for name in experiment.expect.promises:
        if name not in valid:
            unfit = f'"{name}" does not fit these operations. Valid: {listing(valid)}.'
            diagnostics.add(("expect", "promise"), unfit if name in PROMISES else unknown("promise", name, valid))
    if not experiment.stepwise:
        return
    for number, fault in enumerate(experiment.faults):
        if fault.when or fault.every or fault.after or not (fault.at and fault.duration):
            problem = "with `stepwise`, a fault needs `at` and `duration`, and cannot have `when`, `every` or `after`."
            diagnostics.add(("faults", number), problem, at_key=True)


def _check_kind(scope: Scope, service: Service, path: KeyPath) -> None:
    """Check that `kind` names a system, and that this supports the options, nodes and workload."""
    diagnostics, system = scope.diagnostics, find_system(service.kind, scope.catalogue)
    if system is None:
        missing = f"no such file: {service.kind}." if is_own_file(service.kind) else ""
        diagnostics.add((*path, "kind"), missing or unknown("system", service.kind or "", scope.catalogue.systems))
        return
    http_keys = ("headers", "operations", "login", "leader", "ca_file", "tls_name")
    for key in ("start", "folder", "ready", "endpoints", "environment", *http_keys):
        if getattr(service, key) != Service.model_fields[key].get_default():
            diagnostics.add(
                (*path, key), "cannot stand beside `kind`, which already describes the system.", at_key=True
            )
    if service.network != (needed := system.defaults.get("network", service.network)):
        diagnostics.add((*path, "network"), f'must be "{needed}" for this system.')
    if not system.is_cluster and scope.experiment.system.nodes != 1:
        diagnostics.add(("system", "nodes"), f"must be 1: nodes of {service.kind} would not know each other.")
    check_options(system.Options, service.options, (*path, "options"), diagnostics)
    if invalid := [name for name in system.workloads if name not in USES]:
        diagnostics.add((*path, "kind"), f"{system.__name__}.workloads: {unknown('workload', invalid[0], tuple(USES))}")
        return
    workload = scope.experiment.workload.kind
    if workload is not None and workload not in system.workloads:
        problem = f'this system cannot have the workload "{workload}". Valid: {listing(system.workloads)}.'
        diagnostics.add(("workload", "kind"), problem)


def _check_templates(scope: Scope, service: Service, path: KeyPath) -> None:
    """Check the placeholders and addresses outside of the operations."""
    diagnostics = scope.diagnostics
    for key in ("start", "folder", "ready", "environment"):
        check_placeholders(scope, getattr(service, key), (), (*path, key))
    if use := USES.get(scope.experiment.workload.kind or ""):
        fields = {field for name in service.operations.given() for field in use.fields.get(name, ())}
        check_placeholders(scope, service.headers, (*sorted(fields), "id", *_login_fields(scope)), (*path, "headers"))
    if service.login and not diagnostics.has_error_at(*path, "login"):
        check_request(scope, service.login, (), (*path, "login"))
    if service.leader and not diagnostics.has_error_at(*path, "leader"):
        check_request(scope, service.leader, _login_fields(scope), (*path, "leader"))
    for match in placeholders(service.member):
        if match["name"] not in (words := ("address", "name", "number")):
            diagnostics.add((*path, "member"), f"unknown placeholder {match[0]}.{suggestion(match['word'], words)}")
    check_ready(scope, service.ready, (*path, "ready"))
    if "{address}" not in service.member:
        diagnostics.add((*path, "member"), 'must contain {address}, such as "{name}=http://{address}".')


def check_ready(scope: Scope, ready: str | None, path: KeyPath) -> None:
    """Check that `ready` is an address of the node itself."""
    if ready is not None and not re.match(r"https?://\{(listen|self):[0-9]+\}(/|$)", ready):
        scope.diagnostics.add(path, 'must be an address such as "http://{listen:8080}/health".')


def _check_endpoints(scope: Scope, service: Service, path: KeyPath) -> None:
    """Require either `start` and `ready`, or one valid endpoint per node."""
    if scope.diagnostics.has_error_at(*path):
        return
    if service.endpoints is None:
        for key in ("start", "ready"):
            if getattr(service, key) is None:
                scope.diagnostics.add(
                    (*path, key), "is missing. Or name the `endpoints` of a running service.", at_key=True
                )
        return
    if given := [key for key in ("start", "folder", "ready", "environment", "network") if getattr(service, key)]:
        problem = "cannot stand beside `endpoints`: chaosctl does not start these nodes."
        scope.diagnostics.add((*path, given[0]), problem, at_key=True)
    for number, endpoint in enumerate(service.endpoints):
        if not (references(expand(endpoint)) or ENDPOINT.fullmatch(expand(endpoint))):  # `run` reports unset ones.
            problem = 'must be an address without a path, such as "http://10.0.0.1:8080".'
            scope.diagnostics.add((*path, "endpoints", number), problem)
    if scope.nodes is not None and len(scope.nodes) != len(service.endpoints):
        scope.diagnostics.add(("system", "nodes"), f"must be {len(service.endpoints)}, one for each endpoint.")


def _login_fields(scope: Scope) -> tuple[str, ...]:
    service = scope.experiment.system.service
    return ("token",) if service and service.login else ()


def _check_operations(scope: Scope, operations: Operations, path: KeyPath) -> None:
    """Check that the operations are exactly those that the workload sends, and that each request is valid."""
    kind, given = scope.experiment.workload.kind, operations.given()
    if scope.diagnostics.has_error_at(*path):
        return
    if kind is None:
        uses = "; ".join(f"{listing(tuple(use.fields))} ({name})" for name, use in USES.items())
        problem = "do not fit together" if given else "are missing"
        scope.diagnostics.add(path, f"{problem}. Choose those of one workload: {uses}.", at_key=True)
        return
    if kind not in USES:
        if kind in scope.catalogue.workloads:
            problem = f'a service cannot have the workload "{kind}". Valid: {listing(tuple(USES))}.'
            scope.diagnostics.add(("workload", "kind"), problem)
        return
    use = USES[kind]
    for name, request in given.items():
        if name not in use.fields:
            scope.diagnostics.add((*path, name), f"{kind} has no such operation. Remove it.", at_key=True)
        else:
            check_request(scope, request, (*use.fields[name], "id", *_login_fields(scope)), (*path, name))
    optional = {name for name in use.optional if not scope.experiment.workload.options.get(name)}
    for name in use.fields:
        if name not in given and name not in optional:
            scope.diagnostics.add(path, f"{name} is missing: clients of {kind} use it.", at_key=True)


def check_request(scope: Scope, request: Request, fields: tuple[str, ...], path: KeyPath) -> None:
    if len(request.methods()) != 1:
        scope.diagnostics.add(path, f"needs exactly one of {', '.join(METHODS)}.", at_key=True)
    for method, target in request.methods().items():
        if not target.startswith("/"):
            scope.diagnostics.add((*path, method), 'must be a path, such as "/kv/{key}".')
        check_placeholders(scope, target, tuple(field for field in fields if field != "token"), (*path, method))
    for key in ("body", "headers", "success"):
        check_placeholders(scope, getattr(request, key), fields, (*path, key))
        reject_dates(getattr(request, key), (*path, key), scope.diagnostics)
    if (encoding := request.answer.partition("|")[2]) not in ("", BASE64):
        scope.diagnostics.add((*path, "answer"), unknown("encoding", encoding, (BASE64,)))
    if request.missing not in (None, *range(200, 600)) and not (request.missing == "absent" and request.answer):
        scope.diagnostics.add((*path, "missing"), 'must be a status such as 404, or "absent" together with `answer`.')
    if len(request.same) == 1:
        scope.diagnostics.add((*path, "same"), "needs at least two places to compare.")


def check_placeholders(scope: Scope, template: Any, fields: tuple[str, ...], path: KeyPath) -> None:
    """Check that each placeholder is well-formed, and names one of `fields` or a property of the node."""
    if isinstance(template, dict | list):
        for key, value in template.items() if isinstance(template, dict) else enumerate(template):
            check_placeholders(scope, value, fields, (*path, key))
        return
    valid = (*fields, *WITH_PORT, *WITHOUT_PORT)
    for match in placeholders(template):
        word = match["word"]
        if addresses := [field for field in fields if field.startswith(f"{word}:")]:
            if match["name"] not in addresses or match["encoding"] not in (None, PORT):
                scope.diagnostics.add(path, f"write {{{addresses[0]}}}, or {{{addresses[0]}|{PORT}}} for the port.")
        elif word == "token" and word not in valid:
            scope.diagnostics.add(path, "{token} needs `login`, and belongs in a header or body: paths end up in logs.")
        elif word not in valid:
            word = match["name"] if any(field.endswith(f":{match['port']}") for field in fields) else word
            literal = "" if nearest(word, valid) else f" For the text itself, write {{{match[0]}}}."
            scope.diagnostics.add(path, f"unknown placeholder {{{word}}}.{suggestion(word, valid)}{literal}")
        elif (word in WITH_PORT) != bool(match["port"]):
            scope.diagnostics.add(path, f"write {{{word}:8080}}." if word in WITH_PORT else f"write {{{word}}}.")
        elif word == "peer" and path[-2] != "start":
            scope.diagnostics.add(path, f"{match[0]} repeats an argument of `start`. Write {{peers:{match['port']}}}.")
        elif match["encoding"] not in (None, BASE64):
            scope.diagnostics.add(path, unknown("encoding", match["encoding"], (BASE64,)))


def _check_fault(scope: Scope, fault: FaultTable, path: KeyPath) -> None:
    """Report a fault that cannot affect a service. chaosctl cannot see single messages between its nodes."""
    service = scope.experiment.system.service
    if service is not None and service.endpoints and fault.kind != "command":
        problem = "needs `start`: chaosctl did not start the nodes at these `endpoints`. Use a command fault."
        scope.diagnostics.add((*path, "kind"), problem)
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
