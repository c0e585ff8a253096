"""The scope of services, with the semantic checks of the tables in `[system.services]`.

One of four keys defines a service, and decides which other keys it may have:

    kind = "etcd"                             # A system that chaosctl knows. It needs no commands or requests.
    start = ["./kvd", "{listen:8080}"]        # The user's program, which chaosctl starts.
    endpoints = ["http://10.0.0.1:8080"]      # The user's program, which already runs.
    container = { service = "api" }           # A service of a Compose project, which may also have a `kind`.

Clients send a program's `operations`. Either their names fit a standard workload, as `read` and `write` do, or
`[expect.effects]` says what each one must cause.

Not every fault and network setting can be applied to a service. chaosctl carries the requests of clients as whole
messages, but the traffic between the nodes only as TCP streams or IP packets. So `loss = 0.1` between nodes needs
`network = "packets"`, and a client has no connection that could be reset. If the file names the `endpoints` of nodes
that already run, only a fault of the kind "command" can reach them.
"""

import re
from collections.abc import Iterable

from chaosctl.experiment.catalogue import Catalogue, SystemClass
from chaosctl.experiment.model import APPLICATION_WORKLOAD, Experiment, FaultTable, Match, ServiceTable, is_client
from chaosctl.experiment.placement import place_services
from chaosctl.experiment.services.connections import affects_clients, packet_settings, ports_of, transport_of
from chaosctl.experiment.services.defaults import add_service_defaults
from chaosctl.experiment.services.placeholders import ADDRESS_WORDS, PROPERTY_WORDS, placeholders
from chaosctl.experiment.services.workloads import INTERFACES, PROMISES, STANDARD_OPERATIONS, promises_for
from chaosctl.experiment.suggestions import join_names, nearest_name, suggestion, unknown_name_text
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.fault_order import has_end
from chaosctl.experiment.validation.files import check_files
from chaosctl.experiment.validation.options import check_options
from chaosctl.experiment.validation.requests import check_placeholders, check_ready, check_request
from chaosctl.experiment.validation.scope import RESERVED_NODE_NAMES, SUBJECT_KEYS, Scope, Selection
from chaosctl.experiment.values import TomlTable
from chaosctl.support.masking import expand, references

START_KEYS = ("start", "folder", "ready", "environment", "files")
"""The keys that say how chaosctl starts a node."""

HTTP_KEYS = ("endpoints", "headers", "operations", "setup", "login", "leader", "ca_file", "tls_name")
"""The keys that say how clients use a node."""

HTTP_WORKLOADS = (APPLICATION_WORKLOAD, *INTERFACES)
"""The workloads that clients can send as HTTP requests."""

HOST_KEYS = ("start", "after", "folder", "files", "endpoints", "network")
"""The keys that a container cannot have."""

ONCE_KEYS = ("once", "after", "start", "container", "folder", "environment", "files", "start_timeout")
"""The only keys of a program that runs once, such as a migration."""

RESERVED_SERVICE_NAMES = (*RESERVED_NODE_NAMES, *ADDRESS_WORDS, *PROPERTY_WORDS, "id", "token")
"""A service's name is also a target of faults and a placeholder, so it must not already be one of those."""

MEMBER_PLACEHOLDERS = ("address", "name", "number")
"""The placeholders that the template in `member` may use."""

ENDPOINT_SYNTAX = re.compile(r"https?://[^/?#\s]+")

SERVER_URL_SYNTAX = re.compile(r"[\w+]+://([^/@\[\]]*@)?[\w.-]*(:[0-9]{1,4}|:[1-5][0-9]{4})?(/.*)?")


_NO_DUPLICATES = "cannot affect the requests of clients: the service would have to do them twice."
_NEEDS_START = "needs `start`: chaosctl did not start the nodes at these `endpoints`."


class ServicesScope(Scope):
    """`[system.services]`. Each named service is a role."""

    own_keys = (
        ("system", "environment"),
        ("system", "skip"),
        ("system", "allow"),
        ("stepwise",),
        ("expect", "promise"),
    )
    _owner_of_names = "chaosctl sees only the requests of clients to a service. It"  # "... has no message"

    def __init__(
        self, experiment: Experiment, catalogue: Catalogue, diagnostics: Diagnostics, selection: Selection
    ) -> None:
        super().__init__(experiment, catalogue, diagnostics, selection)
        system = experiment.system
        self.roles = tuple(system.nodes_by_service_role())
        self.has_labels = experiment.is_application
        if operations := system.operations():  # Without labels, chaosctl sees only these requests and their answers.
            self.operations = tuple(operations)
            self.messages = (*operations, *(f"{name}_ok" for name in operations), "error")
        if experiment.workload.scenario:  # Only a run shows its requests.
            self.operations = None
        tested_class = catalogue.find_system(system.tested_server and system.tested_server.kind)
        self.can_ask_service_for_leader = tested_class.has_leader() if tested_class else system.has_leader_request
        self._leader_advice = " Or add `term_led`." if tested_class else " Or add a `leader` request to the service."

    @classmethod
    def add_defaults(cls, data: TomlTable, catalogue: Catalogue, diagnostics: Diagnostics) -> None:
        add_service_defaults(data, catalogue, diagnostics)

    def check_subject(self) -> None:
        _check_promises(self)
        _check_stepwise(self)
        system = self.experiment.system
        for key in ("skip", "allow"):
            if getattr(system, key) and not system.compose:
                self.diagnostics.add(("system", key), SUBJECT_KEYS["system", key], at_key=True)
        if system.environment and not any(service.start or service.container for service in system.services.values()):
            self.diagnostics.add(("system", "environment"), SUBJECT_KEYS["system", "environment"], at_key=True)
        if len(system.services) != 1 and self.diagnostics.has_error_at("system", "services"):
            return  # Services refer to each other, so one invalid table would cause follow-up errors in the others.

        check_placeholders(self, system.environment, self.service_placeholders(), ("system", "environment"))
        for name, service in system.services.items():
            path = ("system", "services", name)
            _check_name(self, name, path)
            _check_fits_other_services(self, service, path)
            _check_after(self, service, (*path, "after"))
            _check_container(self, service, path)
            if service.kind is None:
                _check_program(self, name)
            else:
                _check_server(self, name, service.kind)
        if not system.client_facing_services() and not self.experiment.workload.scenario:
            problem = (
                'no service gets requests. Add workload.scenario, or operations.order = { post = "/orders/{id}" }.'
            )
            self.diagnostics.add(("system", "services"), problem, at_key=True)
        _check_packet_settings(self)
        _check_labels(self)
        _check_client_links(self)

    def check_fault(self, fault: FaultTable, path: KeyPath) -> None:
        self._reject_pattern_values(fault, path)
        _check_service_fault(self, fault, path)

    def service_placeholders(self) -> tuple[str, ...]:
        system = self.experiment.system
        addresses = []
        for name in system.replicas() if system.has_named_programs and not system.compose else ():
            service = system.services[name]
            if not service.kind or self.catalogue.find_system(service.kind):
                addresses += [f"{name}:{port}" for port in ports_of(service, system, self.catalogue.load_system)]
        return tuple(addresses)

    def _serving_nodes(self) -> tuple[str, ...]:
        return place_services(self.experiment.system).serving_nodes


# Any service.


def is_reserved_name(name: str) -> bool:
    return name in RESERVED_SERVICE_NAMES or is_client(name)


def _check_promises(scope: Scope) -> None:
    """Check that the weaker guarantees in `expect.promise` fit the workload."""
    experiment = scope.experiment
    path = ("expect", "promise")
    valid_names = promises_for(experiment.workload.kind or "")
    for name in experiment.expect.promises:
        if name not in PROMISES:
            scope.diagnostics.add(path, unknown_name_text("promise", name, valid_names))
        elif name not in valid_names:
            advice = " Or set `times` of an effect." if experiment.expect.effects else ""
            problem = f'"{name}" does not fit these operations. Valid: {join_names(valid_names)}.'
            scope.diagnostics.add(path, problem + advice)


def _check_name(scope: Scope, name: str, path: KeyPath) -> None:
    # A placeholder such as {db:5432} cannot have a hyphen, but containers need no placeholders.
    syntax = r"[A-Za-z][\w-]{0,62}" if scope.experiment.system.compose else r"[A-Za-z]\w{0,39}"
    if is_reserved_name(name):
        scope.diagnostics.add(path, f'"{name}" is a reserved name. Use another one.', at_key=True)
    elif not re.fullmatch(syntax, name, re.ASCII):
        problem = 'is not a valid name. Use letters, digits and "_", such as "mail_worker".'
        scope.diagnostics.add(path, problem, at_key=True)


def _check_fits_other_services(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    """Check the keys that need other services, exclude them, or must agree with them."""
    experiment = scope.experiment
    if len(experiment.system.services) == 1:
        _reject_keys(scope, service, ("once", "stub", "leave_out"), path, "needs other services, in [system.services].")
        if service.replicas and scope.nodes and service.replicas != len(scope.nodes) and not service.once:
            scope.diagnostics.add((*path, "replicas"), "differs from `system.nodes`. Remove one of them.")
        return

    _reject_keys(scope, service, ("endpoints",), path, "cannot stand beside services that chaosctl starts.")
    if service.once:
        other_keys = [key for key in ServiceTable.model_fields if key not in ONCE_KEYS]
        _reject_keys(scope, service, other_keys, path, "cannot stand beside `once`.")
    elif service.network not in (None, transport := transport_of(experiment)):
        scope.diagnostics.add((*path, "network"), f'is "{transport}" for another service, and all share one network.')


def _check_after(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    programs = [name for name, table in scope.experiment.system.services.items() if table.ready]
    if service.after is None:
        return
    if not service.once:
        scope.diagnostics.add(path, "needs once = true.", at_key=True)
    elif service.after not in programs:
        scope.diagnostics.add(path, f"must be a program with `ready`.{suggestion(service.after, programs)}")


def _check_container(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    """Check that the keys for containers appear only in a Compose project, and those for other programs never."""
    system = scope.experiment.system
    if not system.compose:
        _reject_keys(scope, service, ("container", "url"), path, "needs `system.compose`.")
        return
    _reject_keys(scope, service, HOST_KEYS, path, "does not apply to a container. Change the Compose file instead.")
    if service.container and not set(service.container.needs) <= system.services.keys():
        scope.diagnostics.add((*path, "container"), "is set by chaosctl. Remove it.", at_key=True)
    if service.url and not (service.kind and SERVER_URL_SYNTAX.fullmatch(service.url)):
        scope.diagnostics.add((*path, "url"), 'must be the URL of a server, such as "postgresql://app:secret@db/shop".')
    if system.tested_server:
        scope.diagnostics.add(("system", "compose"), "has only a server. chaosctl needs a program that uses it.")


def _reject_keys(scope: Scope, service: ServiceTable, keys: Iterable[str], path: KeyPath, problem: str) -> None:
    """Report `problem` at each of these keys that differs from its default."""
    for key in keys:
        if getattr(service, key) != ServiceTable.model_fields[key].get_default():
            scope.diagnostics.add((*path, key), problem, at_key=True)


# Servers, with a `kind`.


def _check_server(scope: Scope, name: str, kind: str) -> None:
    """Check that `kind` names a server, and that this supports the network, nodes and options."""
    diagnostics = scope.diagnostics
    system = scope.experiment.system
    service = system.services[name]
    path = ("system", "services", name)
    server_class = scope.catalogue.find_system(kind)
    if server_class is None:
        diagnostics.add((*path, "kind"), unknown_name_text("system", kind, scope.catalogue.systems))
        return

    problem = "cannot stand beside `kind`, which already describes the system."
    _reject_keys(scope, service, (*START_KEYS, *HTTP_KEYS, "member", "stub", "entry"), path, problem)
    check_options(server_class.Options, service.options, (*path, "options"), diagnostics)

    is_one_node = len(system.replicas().get(name, [name])) == 1
    if not server_class.is_cluster and not is_one_node:
        diagnostics.add((*path, "replicas"), f"must be 1: nodes of {kind} would not know each other.")
    # If the class names a network, its cluster works with no other.
    network = server_class.defaults.get("network", service.network)
    if service.network != network and (system.tested_server or not is_one_node):
        diagnostics.add((*path, "network"), f'must be "{network}" for this system.')
    if system.tested_server:
        _check_supported_workloads(scope, server_class, (*path, "kind"))


def _check_supported_workloads(scope: Scope, server_class: SystemClass, path: KeyPath) -> None:
    """Check that the workloads of a server's class exist, and include that of the experiment."""
    workload = scope.experiment.workload.kind
    supported = server_class.workloads
    if not supported:
        scope.diagnostics.add(path, f"{server_class.__name__} has no `workloads`, so it can only serve your programs.")
    elif invalid := [name for name in supported if name not in INTERFACES]:
        problem = unknown_name_text("workload", invalid[0], tuple(INTERFACES))
        scope.diagnostics.add(path, f"{server_class.__name__}.workloads: {problem}")
    elif workload is not None and workload not in supported:
        problem = f'this system cannot have the workload "{workload}". Valid: {join_names(supported)}.'
        scope.diagnostics.add(("workload", "kind"), problem)


# Programs, with `start` or `endpoints`.


def _check_program(scope: Scope, name: str) -> None:
    """Check how a program starts and, if clients talk to it, that its operations suit their workload."""
    system = scope.experiment.system
    service = system.services[name]
    path = ("system", "services", name)
    _reject_keys(scope, service, ("options",), path, "needs `kind`, the system that has them.")
    for key in ("start", "folder", "ready", "environment"):
        check_placeholders(scope, getattr(service, key), scope.service_placeholders(), (*path, key))
    check_files(scope, service, (*path, "files"))
    check_ready(scope, service.ready, (*path, "ready"))
    _check_headers(scope, service, (*path, "headers"))
    _check_login_leader_and_setup(scope, service, path)
    _check_member_template(scope, service.member, (*path, "member"))
    if not scope.diagnostics.has_error_at(*path):  # An invalid key would also count as missing.
        if service.endpoints is None:
            _require_start(scope, service, path)
        else:
            _check_endpoints(scope, service, service.endpoints, path)
    has_errors = any(scope.diagnostics.has_error_at(*path, key) for key in ("kind", "operations"))
    if name in system.client_facing_services() and not has_errors:
        _check_workload(scope, service, (*path, "operations"))


def _check_headers(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    """Check the headers that all requests share. They may use the placeholders of any operation."""
    if scope.experiment.workload.kind in HTTP_WORKLOADS:
        arguments: set[str] = set()
        for operation in service.operations:
            arguments.update(_argument_placeholders(scope, operation))
        check_placeholders(scope, service.headers, (*sorted(arguments), *_shared_placeholders(scope, service)), path)


def _check_login_leader_and_setup(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    has_error = scope.diagnostics.has_error_at
    extra_names = _shared_placeholders(scope, service)
    if service.login and not has_error(*path, "login"):
        check_request(scope, service.login, extra_names=(), path=(*path, "login"))
    if service.leader and not has_error(*path, "leader"):
        check_request(scope, service.leader, extra_names, (*path, "leader"))
    if not has_error(*path, "setup"):
        for number, request in enumerate(service.setup):
            check_request(scope, request, extra_names, (*path, "setup", number))


def _check_member_template(scope: Scope, template: str, path: KeyPath) -> None:
    """Check the template for one node in a list such as `{members:7000}`."""
    for match in placeholders(template):
        if match["name"] not in MEMBER_PLACEHOLDERS:
            scope.diagnostics.add(
                path, f"unknown placeholder {match[0]}.{suggestion(match['word'], MEMBER_PLACEHOLDERS)}"
            )
    if "{address}" not in template:
        scope.diagnostics.add(path, 'must contain {address}, such as "{name}=http://{address}".')


def _require_start(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    """Require the keys with which chaosctl starts a program and finds out that it is ready."""
    if service.start is None and service.container is None:
        problem = 'is missing. Or name the `kind` of a server, such as "postgresql", or `endpoints` that already run.'
        scope.diagnostics.add((*path, "start"), problem, at_key=True)
    if service.ready is None and (service.operations or service.setup or service.leader):
        problem = 'is missing. A service with requests needs `ready`, such as "http://{listen:8080}/health".'
        scope.diagnostics.add((*path, "ready"), problem, at_key=True)


def _check_endpoints(scope: Scope, service: ServiceTable, endpoints: list[str], path: KeyPath) -> None:
    """Require one valid endpoint per node, and no key that is about starting nodes."""
    if conflicting := [key for key in (*START_KEYS, "setup", "network") if getattr(service, key)]:
        problem = "cannot stand beside `endpoints`: chaosctl does not start these nodes."
        scope.diagnostics.add((*path, conflicting[0]), problem, at_key=True)
    for number, endpoint in enumerate(endpoints):
        address = expand(endpoint)
        has_unset_variable = bool(references(address))  # Only `chaosctl run` needs the environment.
        if not has_unset_variable and not ENDPOINT_SYNTAX.fullmatch(address):
            problem = 'must be an address without a path, such as "http://10.0.0.1:8080".'
            scope.diagnostics.add((*path, "endpoints", number), problem)
    if scope.nodes is not None and len(scope.nodes) != len(endpoints):
        scope.diagnostics.add((*path, "replicas"), f"must be {len(endpoints)}, one for each endpoint.")


# The operations of a program, and the workload that sends them.


def _check_workload(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    """Check that the file names or implies a workload for services, and has valid requests for it."""
    workload = scope.experiment.workload.kind
    if workload is None:
        _report_unknown_operations(scope, service, path)
    elif workload in HTTP_WORKLOADS:
        if workload in INTERFACES:
            _check_interface(scope, service, workload, path)
        for name, request in service.operations.items():
            if workload == APPLICATION_WORKLOAD or name in INTERFACES[workload].operations:
                extra_names = (*_argument_placeholders(scope, name), *_shared_placeholders(scope, service))
                check_request(scope, request, extra_names, (*path, name))
    elif workload in scope.catalogue.workloads:  # tables.py reports an unknown one.
        problem = f'a service cannot have the workload "{workload}". Valid: {join_names(tuple(INTERFACES))}.'
        scope.diagnostics.add(("workload", "kind"), problem)


def _report_unknown_operations(scope: Scope, service: ServiceTable, path: KeyPath) -> None:
    """Report operations that nothing could judge: they have no effects, and fit no workload."""
    advice = 'Or say in [expect.effects] what they must cause, such as order = { sql = "SELECT key FROM orders" }.'
    unknown_names = [name for name in service.operations if name not in STANDARD_OPERATIONS]
    misspelt_names = [name for name in unknown_names if nearest_name(name, STANDARD_OPERATIONS)]
    for name in misspelt_names:
        problem = unknown_name_text("operation", name, STANDARD_OPERATIONS)
        scope.diagnostics.add((*path, name), f"{problem} {advice}", at_key=True)
    if misspelt_names:
        return

    choices = "; ".join(f"{join_names(interface.operations)} ({name})" for name, interface in INTERFACES.items())
    problem = "do not fit together" if service.operations else "are missing"
    scope.diagnostics.add(path, f"{problem}. Choose those of one workload: {choices}. {advice}", at_key=True)


def _check_interface(scope: Scope, service: ServiceTable, workload: str, path: KeyPath) -> None:
    """Check that the operations are exactly those that the workload sends."""
    interface = INTERFACES[workload]
    requests = service.operations
    for name in requests:
        if name not in interface.operations:
            scope.diagnostics.add((*path, name), f"{workload} has no such operation. Remove it.", at_key=True)
    for name in interface.operations:
        # Clients send an optional operation if the workload's option of the same name gives it a share: `cas = 0.2`.
        is_sent = name not in interface.optional or scope.experiment.workload.options.get(name)
        if is_sent and name not in requests:
            scope.diagnostics.add(path, f"{name} is missing: clients of {workload} use it.", at_key=True)


def _argument_placeholders(scope: Scope, operation: str) -> tuple[str, ...]:
    """Return the placeholders that the workload fills in for an operation."""
    interface = INTERFACES.get(scope.experiment.workload.kind or "")
    return (*interface.arguments_by_operation.get(operation, ()), "id") if interface else ("id",)


def _shared_placeholders(scope: Scope, service: ServiceTable) -> tuple[str, ...]:
    """Return the placeholders that every request after the login may have."""
    addresses = scope.service_placeholders()
    return ("token", *addresses) if service.login else addresses


# What `[network]` and `[[faults]]` demand of services.


def _check_stepwise(scope: Scope) -> None:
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
            if path[0] != "faults":  # `_check_service_fault` has better advice for faults.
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


def _check_service_fault(scope: Scope, fault: FaultTable, path: KeyPath) -> None:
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
