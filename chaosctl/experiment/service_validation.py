"""What `[system.service]` means together with the rest of its file, and what the file need not say.

The operations decide the workload, and the workload the checks. Without `[[faults]]`, the default plan runs.
"""

import re
from typing import Any

from chaosctl.experiment.model import (
    METHODS,
    FaultTable,
    Match,
    Operations,
    Request,
    Service,
)
from chaosctl.experiment.options import check_options, refuse_dates
from chaosctl.experiment.placeholders import BASE64, WITH_PORT, WITHOUT_PORT, placeholders
from chaosctl.experiment.promises import PROMISES, promises_for
from chaosctl.experiment.scope import Known, described_system, is_own_file
from chaosctl.experiment.service import USES, affects_clients, needing_packets
from chaosctl.experiment.suggestions import listing, nearest, suggestion, unknown
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.masking import expand, references

ENDPOINT = re.compile(r"https?://[^/?#\s]+")

_TWICE = "cannot affect the requests of clients: the service would have to do them twice."


def check_service(known: Known) -> None:
    """Note what is wrong in `[system.service]`, and what else in the file cannot work with a service."""
    _check_plan(known)
    service = known.experiment.system.service
    if service is None:
        return
    path: KeyPath = ("system", "service")
    if service.kind is not None:
        _check_kind(known, service, path)
    else:
        if service.options:
            known.diagnostics.add((*path, "options"), "needs `kind`, the system that has them.", at_key=True)
        _check_words(known, service, path)
        _check_endpoints(known, service, path)
        _check_operations(known, service.operations, (*path, "operations"))
    for place in needing_packets(known.experiment):
        if service.endpoints and place[0] != "faults":
            known.diagnostics.add(
                place, "needs `start`: chaosctl did not start the nodes at these `endpoints`.", at_key=True
            )
        elif service.network == "streams":
            known.diagnostics.add(place, 'needs network = "packets" in [system.service].', at_key=True)
    for number, rule in enumerate(known.experiment.network.links):
        if rule.duplicate and rule.is_of_clients:
            known.diagnostics.add(("network", "links", number, "duplicate"), _TWICE, at_key=True)
    for number, fault in enumerate(known.experiment.faults):
        _check_fault(known, fault, ("faults", number))


def _check_plan(known: Known) -> None:
    """Note promises that do not fit the workload, and faults that cannot run one at a time."""
    experiment, diagnostics = known.experiment, known.diagnostics
    if experiment.system.service is None:
        for path, value in ((("stepwise",), experiment.stepwise), (("expect", "promise"), experiment.expect.promise)):
            if value:
                diagnostics.add(path, "needs [system.service].", at_key=True)
        return
    valid = promises_for(experiment.workload.kind or "")
    for name in experiment.expect.promises:
        if name not in valid:
            unfit = f'"{name}" does not fit these operations. Valid: {listing(valid)}.'
            diagnostics.add(("expect", "promise"), unfit if name in PROMISES else unknown("promise", name, valid))
    for number, fault in enumerate(experiment.faults if experiment.stepwise else ()):
        if fault.when or fault.every or fault.after or not (fault.at and fault.duration):
            what = "with `stepwise`, a fault needs `at` and `duration`, and cannot have `when`, `every` or `after`."
            diagnostics.add(("faults", number), what, at_key=True)


def _check_kind(known: Known, service: Service, path: KeyPath) -> None:
    """Note a system that there is not, and what it cannot do."""
    diagnostics, system = known.diagnostics, described_system(service.kind, known.catalogue)
    if system is None:
        missing = f"no such file: {service.kind}." if is_own_file(service.kind) else ""
        diagnostics.add((*path, "kind"), missing or unknown("system", service.kind or "", known.catalogue.systems))
        return
    of_requests = ("headers", "operations", "login", "leader", "ca_file", "tls_name")
    for key in ("start", "folder", "ready", "endpoints", "environment", *of_requests):
        if getattr(service, key) != Service.model_fields[key].get_default():
            diagnostics.add(
                (*path, key), "cannot stand beside `kind`, which already describes the system.", at_key=True
            )
    if service.network != (needed := system.defaults.get("network", service.network)):
        diagnostics.add((*path, "network"), f'must be "{needed}" for this system.')
    if not system.is_cluster and known.experiment.system.nodes != 1:
        diagnostics.add(("system", "nodes"), f"must be 1: nodes of {service.kind} would not know each other.")
    check_options(system.Options, service.options, (*path, "options"), diagnostics)
    if wrong := [name for name in system.workloads if name not in USES]:
        diagnostics.add((*path, "kind"), f"{system.__name__}.workloads: {unknown('workload', wrong[0], tuple(USES))}")
        return
    workload = known.experiment.workload.kind
    if workload is not None and workload not in system.workloads:
        what = f'this system cannot have the workload "{workload}". Valid: {listing(system.workloads)}.'
        diagnostics.add(("workload", "kind"), what)


def _check_words(known: Known, service: Service, path: KeyPath) -> None:
    """Note misspelt placeholders, and addresses that are none."""
    diagnostics = known.diagnostics
    for key in ("start", "folder", "ready", "environment"):
        _check_placeholders(known, getattr(service, key), (), (*path, key))
    if use := USES.get(known.experiment.workload.kind or ""):
        fields = {field for name in service.operations.given() for field in use.fields.get(name, ())}
        _check_placeholders(known, service.headers, (*sorted(fields), "id", *_login_fields(known)), (*path, "headers"))
    if service.login and not diagnostics.touches(*path, "login"):
        _check_request(known, service.login, (), (*path, "login"))
    if service.leader and not diagnostics.touches(*path, "leader"):
        _check_request(known, service.leader, _login_fields(known), (*path, "leader"))
    for match in placeholders(service.member):
        if match["name"] not in (words := ("address", "name", "number")):
            diagnostics.add((*path, "member"), f"unknown placeholder {match[0]}.{suggestion(match['word'], words)}")
    if service.ready is not None and not re.match(r"https?://\{(listen|self):[0-9]+\}(/|$)", service.ready):
        diagnostics.add((*path, "ready"), 'must be an address such as "http://{listen:8080}/health".')
    if "{address}" not in service.member:
        diagnostics.add((*path, "member"), 'must contain {address}, such as "{name}=http://{address}".')


def _check_endpoints(known: Known, service: Service, path: KeyPath) -> None:
    """Note a service that is neither started nor already there, or both, and addresses that are none."""
    if known.diagnostics.touches(*path):
        return
    if service.endpoints is None:
        for key in ("start", "ready"):
            if getattr(service, key) is None:
                known.diagnostics.add(
                    (*path, key), "is missing. Or name the `endpoints` of a running service.", at_key=True
                )
        return
    if given := [key for key in ("start", "folder", "ready", "environment", "network") if getattr(service, key)]:
        what = "cannot stand beside `endpoints`: chaosctl does not start these nodes."
        known.diagnostics.add((*path, given[0]), what, at_key=True)
    for number, endpoint in enumerate(service.endpoints):
        if not (references(expand(endpoint)) or ENDPOINT.fullmatch(expand(endpoint))):  # `run` reports unset ones.
            what = 'must be an address without a path, such as "http://10.0.0.1:8080".'
            known.diagnostics.add((*path, "endpoints", number), what)
    if known.nodes is not None and len(known.nodes) != len(service.endpoints):
        known.diagnostics.add(("system", "nodes"), f"must be {len(service.endpoints)}, one for each endpoint.")


def _login_fields(known: Known) -> tuple[str, ...]:
    service = known.experiment.system.service
    return ("token",) if service and service.login else ()


def _check_operations(known: Known, operations: Operations, path: KeyPath) -> None:
    """Note operations that the workload lacks or does not know, and fields that an operation does not have."""
    kind, given = known.experiment.workload.kind, operations.given()
    if known.diagnostics.touches(*path):
        return
    if kind is None:
        uses = "; ".join(f"{listing(tuple(use.fields))} ({name})" for name, use in USES.items())
        wrong = "do not fit together" if given else "are missing"
        known.diagnostics.add(path, f"{wrong}. Choose those of one workload: {uses}.", at_key=True)
        return
    if kind not in USES:
        if kind in known.catalogue.workloads:
            what = f'a service cannot have the workload "{kind}". Valid: {listing(tuple(USES))}.'
            known.diagnostics.add(("workload", "kind"), what)
        return
    use = USES[kind]
    for name, request in given.items():
        if name not in use.fields:
            known.diagnostics.add((*path, name), f"{kind} has no such operation. Remove it.", at_key=True)
        else:
            _check_request(known, request, (*use.fields[name], "id", *_login_fields(known)), (*path, name))
    optional = {name for name in use.optional if not known.experiment.workload.options.get(name)}
    for name in use.fields:
        if name not in given and name not in optional:
            known.diagnostics.add(path, f"{name} is missing: clients of {kind} use it.", at_key=True)


def _check_request(known: Known, request: Request, fields: tuple[str, ...], path: KeyPath) -> None:
    if len(request.methods()) != 1:
        known.diagnostics.add(path, f"needs exactly one of {', '.join(METHODS)}.", at_key=True)
    for method, target in request.methods().items():
        if not target.startswith("/"):
            known.diagnostics.add((*path, method), 'must be a path, such as "/kv/{key}".')
        _check_placeholders(known, target, tuple(field for field in fields if field != "token"), (*path, method))
    for key in ("body", "headers", "success"):
        _check_placeholders(known, getattr(request, key), fields, (*path, key))
        refuse_dates(getattr(request, key), (*path, key), known.diagnostics)
    if (encoding := request.answer.partition("|")[2]) not in ("", BASE64):
        known.diagnostics.add((*path, "answer"), unknown("encoding", encoding, (BASE64,)))
    if request.missing not in (None, *range(200, 600)) and not (request.missing == "absent" and request.answer):
        known.diagnostics.add((*path, "missing"), 'must be a status such as 404, or "absent" together with `answer`.')
    if len(request.same) == 1:
        known.diagnostics.add((*path, "same"), "needs at least two places to compare.")


def _check_placeholders(known: Known, template: Any, fields: tuple[str, ...], path: KeyPath) -> None:
    """Note placeholders that are neither one of `fields` nor a node's, or have the wrong form."""
    if isinstance(template, dict | list):
        for key, value in template.items() if isinstance(template, dict) else enumerate(template):
            _check_placeholders(known, value, fields, (*path, key))
        return
    valid = (*fields, *WITH_PORT, *WITHOUT_PORT)
    for match in placeholders(template):
        word = match["word"]
        if word == "token" and word not in valid:
            known.diagnostics.add(path, "{token} needs `login`, and belongs in a header or body: paths end up in logs.")
        elif word not in valid:
            literal = "" if nearest(word, valid) else f" For the text itself, write {{{match[0]}}}."
            known.diagnostics.add(path, f"unknown placeholder {{{word}}}.{suggestion(word, valid)}{literal}")
        elif (word in WITH_PORT) != bool(match["port"]):
            known.diagnostics.add(path, f"write {{{word}:8080}}." if word in WITH_PORT else f"write {{{word}}}.")
        elif word == "peer" and path[-2] != "start":
            known.diagnostics.add(path, f"{match[0]} repeats an argument of `start`. Write {{peers:{match['port']}}}.")
        elif match["encoding"] not in (None, BASE64):
            known.diagnostics.add(path, unknown("encoding", match["encoding"], (BASE64,)))


def _check_fault(known: Known, fault: FaultTable, path: KeyPath) -> None:
    """Note a fault that cannot affect a service, or that waits for messages of nodes, whose content nobody reads."""
    service = known.experiment.system.service
    if service is not None and service.endpoints and fault.kind != "command":
        what = "needs `start`: chaosctl did not start the nodes at these `endpoints`. Use a command fault."
        known.diagnostics.add((*path, "kind"), what)
        return
    if fault.kind == "reset" and affects_clients(fault):
        known.diagnostics.add(path, "affects connections between nodes only. Use a loss for clients.", at_key=True)
    if fault.kind == "duplicate" and affects_clients(fault):
        known.diagnostics.add((*path, "kind"), f'"duplicate" {_TWICE}')
    without = all(getattr(fault, key, None) is None for key in ("amount", "latency"))
    if fault.kind == "delay" and without and not known.diagnostics.touches(*path):
        known.diagnostics.add(path, "needs `amount` or `latency` for a service. Or use a partition.", at_key=True)
    match = getattr(fault, "match", None)
    if isinstance(match, Match) and match.message is None:
        what = "needs `message`, a client's operation: chaosctl sees no single messages between the nodes of a service."
        known.diagnostics.add((*path, "match"), f"{what} Or use `from` and `to`.", at_key=True)
