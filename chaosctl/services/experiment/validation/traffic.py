"""Checks that the network settings and the link faults of a file suit the traffic of its services.

Not every fault and network setting can be applied to a service. chaosctl carries the requests of clients as whole
messages, but the traffic between the nodes only as TCP streams or IP packets. So `loss = 0.1` between nodes needs
`network = "packets"`, and a client has no connection that could be reset. If the file names the `endpoints` of nodes
that already run, only faults of the kinds "command" and "operator" can reach them.

In an application, chaosctl also reads the TCP streams, and gives each message a *label* such as "INSERT payments". Only
then can a fault select single messages between services.
"""

from chaosctl.experiment.fault_table import FaultNeed, FaultTable
from chaosctl.experiment.suggestions import join_names
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.scope import Scope
from chaosctl.faults.link_faults import Duplicate, LinkFault, Status
from chaosctl.services.experiment.connections import packet_settings, ports_of, transport_of
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.services.experiment.systems import system_loader
from chaosctl.support.answer_labels import AnswerKind

NEEDS_LABELS = 'needs labels, which messages have only with network = "streams".'
_NO_DUPLICATES = "cannot affect the requests of clients: the service would have to execute them twice."
NEEDS_START = "needs `start`: chaosctl did not start the nodes at these `endpoints`."


def client_messages(experiment: ServiceExperiment) -> tuple[str, ...]:
    """Return the types of the requests of clients and of their answers, or () if the file has no operations."""
    operations = experiment.system.operations()
    if not operations:
        return ()
    answers = [f"{name}_ok" for name in operations]
    return (*operations, *answers, "error")


def check_network_settings(scope: Scope[ServiceExperiment]) -> None:
    """Report the network settings that cannot be applied to these services.

    For example, `loss` between nodes needs packets, and the requests of clients can never be duplicated.
    """
    experiment = scope.experiment
    transport = transport_of(experiment)
    for path in packet_settings(experiment):
        if experiment.system.outlives_run:
            if path[0] != "faults":  # `unmet_needs` has better advice for faults.
                scope.diagnostics.add(path, NEEDS_START, at_key=True)
        elif experiment.system.compose:
            scope.diagnostics.add(path, "does not apply to containers. Use a reset with `probability`.", at_key=True)
        elif transport == "streams":
            problem = 'needs network = "packets" in a service. Use a reset with `probability` for TCP streams.'
            scope.diagnostics.add(path, problem, at_key=True)
    if experiment.network.regions and experiment.system.outlives_run:
        scope.diagnostics.add(("network", "regions"), NEEDS_START, at_key=True)
    for number, rule in enumerate(experiment.network.links):
        if rule.duplicate and rule.selects_clients:
            scope.diagnostics.add(("network", "links", number, "duplicate"), _NO_DUPLICATES, at_key=True)


def check_labels(scope: Scope[ServiceExperiment]) -> None:
    """Report each fault that names a label although the traffic travels as packets, which have no labels."""
    experiment = scope.experiment
    services = experiment.system.services
    if len(services) == 1 or transport_of(experiment) != "packets":
        return
    for number, fault in enumerate(experiment.faults):
        messages = []
        if fault.when:
            messages.append(fault.when.message)
        if isinstance(fault, LinkFault):
            messages.append(fault.message_type)
        if any(message not in (None, *client_messages(experiment)) for message in messages):
            scope.diagnostics.add(("faults", number), NEEDS_LABELS, at_key=True)


def check_port(scope: Scope[ServiceExperiment], fault: FaultTable, path: KeyPath) -> None:
    """Report a `port` that no service has, or whose traffic does not pass the TCP proxy."""
    system = scope.experiment.system
    if isinstance(fault, LinkFault) and fault.needs_packets:
        problem = f'works only for TCP streams, but "{fault.kind}" affects packets.'
        scope.diagnostics.add(path, f"{problem} Use a partition, a delay or a reset.", at_key=True)
    elif transport_of(scope.experiment) == "packets":
        problem = 'works only with network = "streams", but these nodes exchange packets.'
        scope.diagnostics.add(path, f"{problem} Remove it to affect all ports.", at_key=True)
    elif not system.compose:  # A container may listen at ports that no file declares.
        ports: set[int] = set()
        for service in system.services.values():
            ports.update(ports_of(service, system, system_loader(scope.catalogue)))
        if fault.selected_port() not in ports:
            valid = f" Valid: {join_names([str(port) for port in sorted(ports)])}." if ports else ""
            scope.diagnostics.add(path, f"no service has the port {fault.selected_port()}.{valid}")


def check_link_fault(scope: Scope[ServiceExperiment], fault: LinkFault, path: KeyPath) -> None:
    """Report a fault that does not suit the traffic which it selects.

    Between the nodes of a single service, chaosctl sees only streams or packets. So a fault that names a message
    type can only mean the requests of clients. In an application, a type may also be the label of a message
    between services.
    """
    selects_links_of_nodes = not (fault.selects_messages or fault.names_only_clients)
    may_select_label = scope.has_labels and fault.selects_messages
    is_of_clients = fault.message_type in client_messages(scope.experiment)
    selects_label = scope.has_labels and fault.message_type and not is_of_clients

    if fault.needs_connections and not (selects_links_of_nodes or may_select_label):
        scope.diagnostics.add(path, "affects connections between nodes only. Use a loss for clients.", at_key=True)
    if fault.holds_messages() and selects_label:
        problem = f'needs `amount` to delay "{fault.message_type}", because between services only a whole link is held.'
        scope.diagnostics.add(path, f"{problem} Or select that link with `from` and `to` alone.", at_key=True)
    if isinstance(fault, Duplicate) and not selects_links_of_nodes:
        scope.diagnostics.add((*path, "kind"), f'"duplicate" {_NO_DUPLICATES}')
    if isinstance(fault, Status) and FaultNeed.LABELS not in scope.unmet_needs():
        _check_status(scope, fault, path)

    if fault.match is not None and fault.match.message is None:
        if scope.has_labels:
            meaning = 'a label such as "INSERT payments"'
        else:
            meaning = "a client's operation: chaosctl cannot see individual messages between the nodes of a service"
        problem = f"needs `message`, {meaning}."
        scope.diagnostics.add((*path, "match"), f"{problem} Or use `from` and `to`.", at_key=True)


def _check_status(scope: Scope[ServiceExperiment], fault: Status, path: KeyPath) -> None:
    """Report a status fault that selects an answer, or a message of a client."""
    label = fault.message_type
    if fault.when and fault.selects_only_its_trigger():
        label = fault.when.message
    if label is None:
        return
    is_answer = f"{AnswerKind.OK} " in label  # Other words may come first, as in the label of a part of an answer.
    if is_answer or label in client_messages(scope.experiment):
        problem = (
            'responds to a call from one service to another. Name its label, such as "POST /pay" or "SMTP message".'
        )
        scope.diagnostics.add(path, problem, at_key=True)
