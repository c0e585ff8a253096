"""Writes what the warm-up has seen into the record `WarmUp`, which is what the plan and the oracle know of it."""

import re
from http import HTTPStatus

from chaosctl.applications.execution.harness import Harness, ObservedRun
from chaosctl.applications.execution.scenario.playback import ScenarioStep
from chaosctl.applications.execution.warm_up.usual_messages import unreachable_writes, usual_messages
from chaosctl.applications.records.warm_up import KnownEffect, KnownRequest, KnownService
from chaosctl.applications.reference.table_names import tables_among
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.experiment.application_model import EffectQuery
from chaosctl.services.traffic.labels import mask_name


def describe_request(step: ScenarioStep, runs: list[ObservedRun], resized_tables: list[str], harness: Harness) -> None:
    """Add a step with its usual messages, and note what trials of it will not be able to test.

    `resized_tables` have grown or shrunk while the scenario ran for the first time. From them, the oracle notices a
    request that changes a table only once.
    """
    warm_up = harness.reference.warm_up
    if not any(each.has_stages for each in runs):
        warm_up.notes.append(f"Whether {step.name} can be rolled back: it could not be read at each commit.")
    if step.outage_status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        warm_up.notes.append(f"A success of {step.name}, which gets {step.status} without any fault.")
    all_messages = [each.messages for each in runs]
    for kind in unreachable_writes(all_messages, usual_messages(all_messages, harness.client), harness.client):
        warm_up.gaps.append(f"No fault can target a write of {step.name}, because its label is never the same: {kind}.")
    usual = usual_messages([_relevant_messages(step, each) for each in runs], harness.client)
    messages = {str(message): message for message in usual}
    program = harness.client.system.services[step.program]
    # A request to a stub or a left-out service gets no trials, unless the file names that way into the application.
    is_way_in = program.entry or step.scenario.operation
    request = KnownRequest(
        name=step.name,
        status=step.status,
        is_operation=bool(step.scenario.operation),
        is_only_passed_on=(program.stub or program.exclude) and not is_way_in,
        is_safe=step.is_safe,
        is_idempotent=step.is_idempotent,
        is_async=step.is_async,
        messages=list(messages.values()),
        first_tables=sorted(tables_among(resized_tables, step.first_writes)),
    )
    warm_up.requests.append(request)


def describe_application(harness: Harness) -> None:
    """Add the services, their links, the declared effects and the tables."""
    application, warm_up = harness.application, harness.reference.warm_up
    system = application.experiment.system
    queries = application.queries
    readable = {*queries.services_that_answer("tables"), *queries.services_that_answer("backlog")}
    called = {step.program for step in harness.steps()}
    called |= {dest for _source, dest in harness.client.links}
    for name, nodes in system.replicas().items():
        table = system.services[name]
        service = KnownService(role="api" if name in called else "worker", replicas=len(nodes))
        if table.exclude:
            service.role = "left out"
        elif table.kind:
            service.role = "server"
        elif table.stub:
            service.role = "stub"
        service.why_it_forgets = system.why_forgetful_by_service().get(name, "")
        service.is_readable = name in readable
        warm_up.services[name] = service
    warm_up.links = sorted(harness.client.links)
    if harness.client.relay.has_tunnelled:
        warm_up.notes.append("What the scenario sends through a WebSocket. It was only forwarded.")
    if application.experiment.expect.outcomes:
        warm_up.notes.append("[expect.outcomes], which only a run under load checks.")
    warm_up.effects = {
        name: KnownEffect(may_repeat=effect.times == "at-least-once", tables=_sources_of(effect, harness))
        for name, effect in application.experiment.expect.effects.items()
    }
    warm_up.tables = sorted(harness.watcher.table_names())
    warm_up.columns = sorted(harness.watcher.column_names())
    warm_up.filled_columns = sorted(harness.watcher.filled_columns)
    warm_up.too_large = sorted(harness.watcher.too_large)


def _relevant_messages(step: ScenarioStep, run: ObservedRun) -> list[LabelledMessage]:
    """Return the messages at which a fault can change the result. Work that no trial can see is left out."""
    return [message for message in run.messages if step.is_async or message.time_ns <= run.answered_ns]


def _sources_of(effect: EffectQuery, harness: Harness) -> list[str]:
    """Return the tables, keys or stubs from which an effect is read. A command may read the log of any stub."""
    if effect.redis and len(effect.redis) > 1:
        key = effect.redis[1]  # It follows the name of the command.
        return [mask_name(key.encode())]
    if effect.sql:
        words = set(re.findall(r"[\w.]+", effect.sql))
        server = harness.application.queries.service_of(effect)  # With several servers, a table is named "db/orders".
        return sorted(table for table in harness.watcher.table_names() if table.removeprefix(f"{server}/") in words)
    if effect.redis:  # A command without a key.
        return []
    stubs = [name for name, service in harness.reference.warm_up.services.items() if service.role == "stub"]
    if effect.service in stubs:
        return [effect.service]
    return stubs if effect.command else []
