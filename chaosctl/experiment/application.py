"""Facts about an application in `[system.services]`: its ports, which service answers a query, and its default faults.

Applications lose or repeat work between two steps, such as a commit and a publish. So the default faults break one
link at a time while the others work. Then single messages get lost or come late, so that a server has done what its
client believes to have failed. Crashes come last, because a restart also repairs a stuck program.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from chaosctl.experiment.default_plan import FAILOVER_S, MAX_DELAY_S, RESET_S, RESTART_S, DefaultPlan, Step, fit_steps
from chaosctl.experiment.model import Component, Query, System
from chaosctl.experiment.placeholders import WITH_PORT, placeholders
from chaosctl.experiment.values import duration_text

WORKLOAD = "application"

DEFAULT_RATE = 10
"""Operations per second. Each causes many messages, and a single worker must keep up."""

SERVER_PORTS = {"postgresql": 5432, "mariadb": 3306, "redis": 6379, "rabbitmq": 5672}

FLAKY_SHARE, FLAKY_S = 0.15, 5.0
"""A flaky link resets at this share of its messages. On a broken one, no transaction gets as far as its COMMIT."""


def ports_of(service: Component, system: System) -> tuple[int, ...]:
    """Return the numbers of the ports at which other services can reach this one."""
    if service.kind:
        return (SERVER_PORTS[service.kind],)
    found = placeholders([service.model_dump(warnings=False), system.environment])
    return tuple(sorted({int(match["port"]) for match in found if match["port"] and match["word"] in WITH_PORT}))


def services_for(query: Query, system: System) -> list[str]:
    """Return the services that can answer a query."""
    (source,) = query.sources()
    kinds = {"sql": ("postgresql", "mariadb"), "redis": ("redis",), "queue": ("rabbitmq",)}.get(source, (None,))
    return [
        name
        for name, service in system.services.items()
        if service.kind in kinds and not service.once and (service.ready or source != "get")
    ]


def application_plan(system: Mapping[str, Any], timeout_s: float, duration_s: float | None) -> DefaultPlan:
    """Return the default faults for a `[system]` table as the file has it, which may not be valid yet."""
    return fit_steps(list(_steps(system, min(timeout_s + 0.5, MAX_DELAY_S))), {}, duration_s)


def _steps(system: Mapping[str, Any], late_s: float) -> Iterator[Step]:
    tables = system["services"].items()
    services = {name: table for name, table in tables if isinstance(table, dict) and not table.get("once")}
    programs = [name for name, table in services.items() if "kind" not in table]
    uses = {
        name: {match["word"] for match in placeholders([services[name], system.get("environment")])} - {name}
        for name in programs
    }
    for callee in services:
        callers = [name for name in programs if callee in uses[name]]
        for caller in callers:
            yield Step(f"reset-{caller}-to-{callee}", 3, 2 * RESET_S, {"kind": "reset", "from": caller, "to": callee})
        if callers:
            answers = {"from": callee, "to": callers}
            flaky = {"kind": "reset", "probability": FLAKY_SHARE}
            yield Step(f"flaky-to-{callee}", 1, FLAKY_S, flaky | {"from": callers, "to": callee})
            yield Step(f"flaky-from-{callee}", 1, FLAKY_S, flaky | answers)
            yield Step(f"delay-from-{callee}", 4, late_s, {"kind": "delay", "amount": duration_text(late_s), **answers})
            yield Step(f"isolate-{callee}", 5, FAILOVER_S, {"kind": "partition", "groups": [[callee], ["rest"]]})
    for name in sorted(services, key=lambda name: name in programs):
        yield Step(f"crash-{name}", 2, RESTART_S, {"kind": "crash", "target": name})
    yield Step("crash-all", 0, RESTART_S, {"kind": "crash", "target": "all"})
