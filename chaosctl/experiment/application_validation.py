"""Semantic checks of an application: `[system.services]`, and its effects, outcomes and pending work in `[expect]`."""

import re

from chaosctl.experiment.application import WORKLOAD, ports_of, services_for
from chaosctl.experiment.model import QUERY_SOURCES, Component, Query, is_client
from chaosctl.experiment.placeholders import WITH_PORT, WITHOUT_PORT
from chaosctl.experiment.request_validation import check_placeholders, check_ready, check_request
from chaosctl.experiment.scope import RESERVED, Scope
from chaosctl.experiment.service import packet_settings
from chaosctl.experiment.service_validation import check_client_links
from chaosctl.experiment.suggestions import listing, unknown
from chaosctl.experiment.toml_positions import KeyPath

SERVER_KEYS = ("kind", "start_timeout")
ONCE_KEYS = ("once", "start", "folder", "environment", "start_timeout")

RESERVED_NAMES = (*RESERVED, *WITH_PORT, *WITHOUT_PORT, "id", "token")
"""A service's name is both a target and a placeholder."""


def check_application(scope: Scope) -> None:
    """Report all errors that concern the application, including keys that need one if there is none."""
    experiment, system, diagnostics = scope.experiment, scope.experiment.system, scope.diagnostics
    if diagnostics.has_error_at("system", "services"):
        return
    if not system.services:
        _reject_application_keys(scope)
        return
    if experiment.workload.kind != WORKLOAD:
        diagnostics.add(("workload", "kind"), "cannot be chosen: clients send the `operations` of your services.")
    if not system.operations():
        example = 'operations.order = { post = "/orders/{id}" }'
        diagnostics.add(("system", "services"), f"no service has operations. Add one, such as {example}.", at_key=True)
    check_placeholders(scope, system.environment, _addresses(scope), ("system", "environment"))
    for name, service in system.services.items():
        _check_service(scope, name, service)
        _check_operations(scope, name, service)
    for setting in packet_settings(experiment):
        diagnostics.add(setting, "cannot affect the TCP streams between services. Use a reset with `probability`.")
    check_client_links(scope)
    if not diagnostics.has_error_at("expect"):
        _check_effects(scope)
        _check_outcomes(scope)


def _reject_application_keys(scope: Scope) -> None:
    experiment = scope.experiment
    given = {("expect", key): getattr(experiment.expect, key) for key in ("effects", "outcomes", "pending", "deadline")}
    given["system", "environment"] = experiment.system.environment
    given["workload", "kind"] = experiment.workload.kind == WORKLOAD
    for path, value in given.items():
        if value:
            scope.diagnostics.add(path, "needs [system.services].", at_key=True)


def _addresses(scope: Scope) -> tuple[str, ...]:
    """Return the placeholders for the addresses of all services, such as "db:5432"."""
    system = scope.experiment.system
    return tuple(f"{name}:{port}" for name in system.replicas() for port in ports_of(system.services[name], system))


def _check_service(scope: Scope, name: str, service: Component) -> None:
    diagnostics, path = scope.diagnostics, ("system", "services", name)
    if name in RESERVED_NAMES or is_client(name):
        diagnostics.add(path, f'"{name}" is a reserved name. Use another one.', at_key=True)
    elif not re.fullmatch(r"[A-Za-z][A-Za-z0-9_]{0,39}", name):
        diagnostics.add(path, 'is not a valid name. Use letters, digits and "_", such as "mail_worker".', at_key=True)
    if not service.kind and not service.start:
        diagnostics.add(path, 'needs `start`, or the `kind` of a server, such as "postgresql".', at_key=True)
    if service.kind or service.once:
        allowed = SERVER_KEYS if service.kind else ONCE_KEYS
        for key in sorted(service.model_fields_set - set(allowed)):
            diagnostics.add((*path, key), f"cannot stand beside `{allowed[0]}`.", at_key=True)
    for key in ("start", "folder", "environment"):
        check_placeholders(scope, getattr(service, key), _addresses(scope), (*path, key))
    check_ready(scope, service.ready, (*path, "ready"))


def _check_operations(scope: Scope, name: str, service: Component) -> None:
    diagnostics, path = scope.diagnostics, ("system", "services", name)
    fields = ("id", *(["token"] if service.login else []), *_addresses(scope))
    check_placeholders(scope, service.headers, fields, (*path, "headers"))
    if service.login:
        check_request(scope, service.login, (), (*path, "login"))
    if service.operations and not service.ready:
        diagnostics.add(path, 'needs `ready` for its operations, such as "http://{listen:8080}/health".', at_key=True)
    effects = scope.experiment.expect.effects.values()
    for operation, request in service.operations.items():
        place = (*path, "operations", operation)
        check_request(scope, request, fields, place)
        if scope.experiment.system.operations()[operation] is not request:
            diagnostics.add(place, "another service has an operation of this name. Rename one.", at_key=True)
        if request.missing is not None:
            diagnostics.add((*place, "missing"), "has no meaning in an application. Remove it.", at_key=True)
        has_id = request.answer or "{id" in str([request.methods(), request.body, request.headers, service.headers])
        if not has_id and any(effect.operation in (None, operation) for effect in effects):
            advice = "Send {id}, or set `answer` to the place of the ID. If it has no effects, set their `operation`."
            diagnostics.add(place, f"has no ID. {advice}", at_key=True)


def _check_effects(scope: Scope) -> None:
    expect = scope.experiment.expect
    if not expect.effects:
        problem = 'is missing. Say what an operation must cause, such as order = { sql = "SELECT key FROM orders" }.'
        scope.diagnostics.add(("expect", "effects"), problem, at_key=True)
    for name, effect in expect.effects.items():
        path = ("expect", "effects", name)
        _check_query(scope, effect, path)
        if effect.queue is not None:
            scope.diagnostics.add((*path, "queue"), "lists no IDs. It belongs to [expect.pending].", at_key=True)
        if effect.operation is not None:
            scope.check_operation(effect.operation, (*path, "operation"))
    for name, query in expect.pending.items():
        _check_query(scope, query, ("expect", "pending", name))


def _check_outcomes(scope: Scope) -> None:
    effects = scope.experiment.expect.effects
    for name, parts in scope.experiment.expect.outcomes.items():
        path = ("expect", "outcomes", name)
        if invalid := [part for part in parts if part not in effects]:
            scope.diagnostics.add(path, unknown("effect", invalid[0], tuple(effects)))
        elif not parts:
            scope.diagnostics.add(path, "needs an effect. Otherwise a lost operation would have this outcome.")
        elif len({effects[part].operation for part in parts} - {None}) > 1:
            scope.diagnostics.add(path, "mixes the effects of different operations.")


def _check_query(scope: Scope, query: Query, path: KeyPath) -> None:
    diagnostics = scope.diagnostics
    if len(query.sources()) != 1:
        diagnostics.add(path, f"needs exactly one of {', '.join(QUERY_SOURCES)}.", at_key=True)
        return
    (source,) = query.sources()
    candidates = services_for(query, scope.experiment.system)
    if not candidates:
        diagnostics.add((*path, source), "no service can answer this kind of query.", at_key=True)
    elif query.service is None and len(candidates) > 1 and source != "command":
        diagnostics.add(path, f"needs `service`. Valid: {listing(candidates)}.", at_key=True)
    elif query.service is not None and query.service not in candidates:
        diagnostics.add((*path, "service"), unknown(f"service for `{source}`", query.service, candidates))
    if query.get is not None and not query.get.startswith("/"):
        diagnostics.add((*path, "get"), 'must be a path, such as "/payments".')
    if query.answer and query.get is None:
        diagnostics.add((*path, "answer"), "needs `get`.", at_key=True)
    check_placeholders(scope, query.command or query.get, _addresses(scope), (*path, source))
