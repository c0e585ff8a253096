"""Semantic checks of an administrator's steps: the `actions` of a service, and the faults `operator` and `command`.

An action has one of four *forms*: an HTTP request, a command in `run`, an upgrade in `start`, or a built-in method of
the server's class. Which forms are allowed depends on who starts the node:

    the service has      a request    run    start    a method of its class
    start                yes          yes    yes
    kind                              yes             yes
    endpoints            yes
    a container          yes
    a container, kind                                 yes
"""

import re
from collections.abc import Sequence
from enum import StrEnum

from chaosctl.experiment.placeholders import ADDRESS_WORDS, HOST, PID, node_placeholders
from chaosctl.experiment.suggestions import join_names, unknown_name_text
from chaosctl.experiment.targets import Target, target_names
from chaosctl.experiment.toml.positions import KeyPath, path_text
from chaosctl.experiment.validation.scope import FOLLOWER, LEADER_TARGETS, Scope
from chaosctl.services.experiment.connections import ports_of, transport_of
from chaosctl.services.experiment.model import HTTP_METHODS, ActionTable, ServiceExperiment, ServiceSystem, ServiceTable
from chaosctl.services.experiment.systems import PLACEHOLDER_KIND, SystemClass, system_loader
from chaosctl.services.experiment.validation.requests import check_placeholders, check_request

NAME_SYNTAX = re.compile(r"[A-Za-z][\w-]{0,39}", re.ASCII)
"""The valid names of actions. They are restricted because they become part of the names of faults."""


class _Form(StrEnum):
    """The forms of an action, each with what an error calls it."""

    REQUEST = "a request"
    RUN = "`run`"
    START = "`start`"
    BUILT_IN = "a built-in action"


KEYS_BY_FORM = {
    _Form.REQUEST: (
        *HTTP_METHODS,
        "body",
        "headers",
        "success",
        "refused",
        "indeterminate",
        "same",
        "timeout",
        "leader_only",
    ),
    _Form.RUN: ("run", "timeout", "leader_only"),
    _Form.START: ("start", "kill_after"),
    _Form.BUILT_IN: ("timeout", "leader_only"),
}
"""The keys that each form of action reads, beside `exclude`."""


def check_actions(
    scope: Scope[ServiceExperiment],
    service_name: str,
    request_names: Sequence[str] = (),
    server_class: SystemClass | None = None,
) -> None:
    """Report the errors in the actions of a service. `request_names` are the placeholders of its requests."""
    service = scope.experiment.system.services[service_name]
    for name, action in service.actions.items():
        path = ("system", "services", service_name, "actions", name)
        if scope.diagnostics.has_error_at(*path):
            continue
        if not NAME_SYNTAX.fullmatch(name):
            problem = 'is not a valid name. Use letters, digits, "-" and "_", such as "take-snapshot".'
            scope.diagnostics.add(path, problem, at_key=True)
        elif problem := _form_error(name, action, service, server_class):
            scope.diagnostics.add(path, problem, at_key=True)
        else:
            _check_keys(scope, action, service, request_names, path)


def check_operator(scope: Scope[ServiceExperiment], action: str, target: Target | None, path: KeyPath) -> None:
    """Check that every node which an `operator` fault may choose has its action. `path` is that of the fault."""
    system = scope.experiment.system
    known = sorted({name for service in system.services.values() for name in service.actions})
    if scope.diagnostics.has_error_at("system"):
        return
    targeted = _targeted(system, target)  # Empty if the fault has no `target`, and so hits the node of its trigger.
    possible = _targeted(system, target or "all")
    is_leader_only = any(each.actions[action].leader_only for each in possible.values() if action in each.actions)
    if not known:
        table = path_text(system.path_of(next(iter(system.services))))
        scope.diagnostics.add((*path, "command"), f'unknown action "{action}". Declare it in [{table}.actions].')
    elif action not in known:
        scope.diagnostics.add((*path, "command"), unknown_name_text("action", action, known))
    elif lacking := [name for name, service in targeted.items() if action not in service.actions]:
        problem = f'may be a node of {join_names(lacking)}, which has no action "{action}". Name a service that has it.'
        scope.diagnostics.add((*path, "target"), problem)
    elif is_leader_only and target_names(target) != ["leader"]:
        scope.diagnostics.add((*path, "target"), f'must be "leader", because the action "{action}" has `leader_only`.')


def check_command_fault(
    scope: Scope[ServiceExperiment], words: list[str], target: Target | None, path: KeyPath
) -> None:
    """Check the placeholders in a program of a `command` fault, which runs outside the networks of the nodes."""
    system = scope.experiment.system
    if target is None:
        for match in node_placeholders(words):
            scope.diagnostics.add(path, f"{match[0]} needs a `target`, the node whose placeholders the command gets.")
        return

    is_private = system.kind_by_service or system.compose or transport_of(scope.experiment) == "packets"
    for match in node_placeholders(words):
        if match["port"] and is_private:
            advice = 'Declare an action with `run` or a request, and use kind = "operator".'
            scope.diagnostics.add(path, f"cannot reach {match[0]}, which is in a private network. {advice}")
    if not scope.diagnostics.has_error_at(*path) and not scope.diagnostics.has_error_at("system"):
        host = (HOST,) if system.outlives_run else ()
        check_placeholders(scope, words, (*host, *scope.service_placeholders()), path)
        for service in _targeted(system, target).values():
            _check_ports(scope, words, service, path)


def _forms(action: ActionTable) -> list[_Form]:
    """Return the forms whose keys an action sets. A valid action has exactly one."""
    has_form = {_Form.REQUEST: action.path_by_method(), _Form.RUN: action.run, _Form.START: action.start}
    return [form for form in has_form if has_form[form]] or [_Form.BUILT_IN]


def _form_error(name: str, action: ActionTable, service: ServiceTable, server_class: SystemClass | None) -> str:
    """Return the error if an action has several forms, or a form that its service does not allow. Else return ""."""
    forms = _forms(action)
    if len(forms) > 1:
        return f"has {' and '.join(forms)}. Make an action of each."
    (form,) = forms
    if form is _Form.BUILT_IN:
        # When we check a recorded run, the user's class is not loaded, so we cannot look up its built-in actions.
        return "" if service.kind == PLACEHOLDER_KIND else _built_in_error(name, server_class)
    if service.kind and service.container:
        return f"cannot use {form} for a server in a container. Use a command fault."
    if service.kind and form is not _Form.RUN:
        return f"cannot be {form} beside `kind`, which already describes the system. Use `run`."
    if (service.endpoints or service.container) and form is not _Form.REQUEST:
        nodes = "a container" if service.container else "nodes that chaosctl did not start"
        return f"cannot use {form} for {nodes}. Use a request, or a command fault."
    return ""


def _built_in_error(name: str, server_class: SystemClass | None) -> str:
    """Return the error if the server's class has no built-in action of this name, and otherwise ""."""
    if server_class is None:
        return 'needs a request such as post = "/compact", or `run`, or `start`.'
    if not server_class.actions:
        return "needs `run`."
    if name not in server_class.actions:
        return f"{unknown_name_text('action', name, server_class.actions)} One of your own needs `run`."
    return ""


def _check_keys(
    scope: Scope[ServiceExperiment],
    action: ActionTable,
    service: ServiceTable,
    request_names: Sequence[str],
    path: KeyPath,
) -> None:
    (form,) = _forms(action)
    for key in action.model_dump(exclude_defaults=True, warnings=False):
        if key not in (*KEYS_BY_FORM[form], "exclude"):
            scope.diagnostics.add((*path, key), f"has no effect on {form}. Remove it.", at_key=True)

    if scope.experiment.system.has_leader_request:
        tells_leader = service.leader is not None  # The request of another service does not help.
    else:
        tells_leader = scope.can_ask_service_for_leader  # Through the class of the server.
    if action.leader_only and not tells_leader:
        scope.diagnostics.add(
            (*path, "leader_only"), "needs a `leader` request, which identifies the leader.", at_key=True
        )

    addresses = () if service.kind else scope.service_placeholders()
    if action.run:
        check_placeholders(scope, action.run, (PID, *addresses), (*path, "run"))
        _check_ports(scope, action.run, service, (*path, "run"))
    elif action.start:
        check_placeholders(scope, action.start, addresses, (*path, "start"))
    elif action.path_by_method():
        check_request(scope, action, request_names, path)


def _check_ports(scope: Scope[ServiceExperiment], words: list[str], service: ServiceTable, path: KeyPath) -> None:
    """Report an address at which no program of the service listens."""
    # Ports are derived from placeholders. Keep only the actions that start a program, because a wrong port in any other
    # action would otherwise count as a port of the service.
    upgrades = {name: action for name, action in service.actions.items() if action.start}
    programs = service.model_copy(update={"actions": upgrades})
    ports = ports_of(programs, scope.experiment.system, system_loader(scope.catalogue))
    for match in node_placeholders(words):
        if match["word"] in ADDRESS_WORDS and match["port"] and int(match["port"]) not in ports:
            valid = f" Valid: {join_names([str(port) for port in ports])}." if ports else ""
            scope.diagnostics.add(path, f"{match[0]} names a port that the service does not have.{valid}")


def _targeted(system: ServiceSystem, target: Target | None) -> dict[str, ServiceTable]:
    """Return the services from whose nodes a target may choose, by name."""
    replicas = system.replicas()
    nodes = system.node_names()
    nodes_by_word = dict.fromkeys((*LEADER_TARGETS, FOLLOWER), system.leader_candidates())
    nodes_by_word |= {node: [node] for node in nodes} | replicas
    chosen: set[str] = set()
    for word in target_names(target):
        chosen.update(nodes_by_word.get(word, nodes))  # Any other word, such as "all", may choose every node.
    return {name: system.services[name] for name in replicas if chosen.intersection(replicas[name])}
