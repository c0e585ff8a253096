"""Facts about an application in `[system.services]`: its ports, which service answers a query, and its default faults.

Applications lose or repeat work between two steps, such as a commit and a publish. So the default faults break one
link at a time while the others work. Then single messages get lost or come late, so that a server has done what its
client believes to have failed. Crashes come last, because a restart also repairs a stuck program.

Services are of three sorts. A *server* is a database or broker that chaosctl starts from its `kind`. A *program* is the
user's own code. A *stub* is a program that stands in for an outside API, so only the calls to it get faults.
"""

from collections.abc import Collection, Iterator

from chaosctl.experiment.default_plan import (
    FAILOVER_S,
    RESET_S,
    RESTART_S,
    DefaultPlan,
    Step,
    delay_beyond,
    fit_steps,
)
from chaosctl.experiment.model import Query, Service, System
from chaosctl.experiment.placeholders import WITH_PORT, placeholders
from chaosctl.experiment.values import TomlTable, duration_text

WORKLOAD = "application"
"""The workload that sends an application's own operations."""

DEFAULT_RATE = 10
"""Operations per second. Each causes many messages, and a single worker must keep up."""

SERVER_PORTS = {"postgresql": 5432, "mariadb": 3306, "redis": 6379, "rabbitmq": 5672}

SERVERS_BY_QUERY = {"sql": ("postgresql", "mariadb"), "redis": ("redis",), "queue": ("rabbitmq",)}
"""The kinds of servers that answer each kind of query. Other queries go to programs, whose `kind` is None."""

FLAKY_S = 5.0
"""How long a link stays flaky."""

FLAKY_SHARE = 0.15
"""A flaky link resets at this share of its messages. On a broken one, no transaction gets as far as its COMMIT."""


def ports_of(service: Service, system: System) -> tuple[int, ...]:
    """Return the numbers of the ports at which other services can reach this one."""
    if service.kind:
        return (SERVER_PORTS[service.kind],) if service.kind in SERVER_PORTS else ()
    # A program declares a port by using it in a placeholder, such as {listen:8080}.
    ports = set()
    for placeholder in placeholders([service.model_dump(warnings=False), system.environment]):
        if placeholder["port"] and placeholder["word"] in WITH_PORT:
            ports.add(int(placeholder["port"]))
    return tuple(sorted(ports))


def address_fields(system: System) -> tuple[str, ...]:
    """Return the placeholders for the addresses of named services, such as "db:5432"."""
    running = {name: service for name, service in system.services.items() if not service.once}
    return tuple(f"{name}:{port}" for name, service in running.items() for port in ports_of(service, system))


def services_for(query: Query, system: System) -> list[str]:
    """Return the services that can answer a query."""
    (source,) = query.sources()
    kinds = SERVERS_BY_QUERY.get(source, (None,))
    names = []
    for name, service in system.all_services().items():
        if service.kind not in kinds or service.once:
            continue
        has_http_address = service.ready or service.endpoints
        if has_http_address or source != "get":
            names.append(name)
    return names


def application_plan(
    system: TomlTable, timeout_s: float, promises: Collection[str], duration_s: float | None
) -> DefaultPlan:
    """Return the default faults for a `[system]` table as the file has it, which may not be valid yet."""
    left_out = {"crash": 'the file says promise = "no-durability"'} if "no-durability" in promises else {}
    steps = [step for step in _steps(system, delay_beyond(timeout_s)) if step.keys["kind"] not in left_out]
    return fit_steps(steps, left_out, duration_s)


def _steps(system: TomlTable, late_s: float) -> Iterator[Step]:
    """Yield the faults in the order in which they run. `late_s` is a delay after which clients have timed out."""
    tables = system["services"].items()
    services = {name: table for name, table in tables if isinstance(table, dict) and not table.get("once")}
    stubs = [name for name, table in services.items() if table.get("stub")]
    servers = [name for name, table in services.items() if "kind" in table]
    programs = [name for name in services if name not in (*servers, *stubs)]

    for callee in services:
        callers = [name for name in programs if name != callee and _knows_address(system, name, callee)]
        if callers:
            yield from _link_faults(callers, callee, late_s)
            # A service in both groups keeps all its links, so a stub still reaches its database.
            callee_side = [name for name in services if name not in callers]
            caller_side = [name for name in services if name != callee]
            groups = [callee_side, caller_side] if stubs else [[callee], ["rest"]]
            yield Step(f"isolate-{callee}", {"kind": "partition", "groups": groups}, FAILOVER_S, priority=5)

    for name in (*servers, *programs):
        yield Step(f"crash-{name}", {"kind": "crash", "target": name}, RESTART_S, priority=2)
    everything = [*servers, *programs] if stubs else "all"
    yield Step("crash-all", {"kind": "crash", "target": everything}, RESTART_S, priority=0)


def _knows_address(system: TomlTable, caller: str, callee: str) -> bool:
    """Return whether the caller's table or the shared environment has a placeholder such as `{callee:5432}`."""
    templates = [system["services"][caller], system.get("environment")]
    return any(match["word"] == callee for match in placeholders(templates))


def _link_faults(callers: list[str], callee: str, late_s: float) -> Iterator[Step]:
    """Yield the faults on the links between a service and the programs that use it."""
    for caller in callers:
        reset = {"kind": "reset", "from": caller, "to": callee}
        yield Step(f"reset-{caller}-to-{callee}", reset, 2 * RESET_S, priority=3)
    requests = {"from": callers, "to": callee}
    answers = {"from": callee, "to": callers}
    flaky = {"kind": "reset", "probability": FLAKY_SHARE}
    delay = {"kind": "delay", "amount": duration_text(late_s)}
    yield Step(f"flaky-to-{callee}", flaky | requests, FLAKY_S, priority=1)
    yield Step(f"flaky-from-{callee}", flaky | answers, FLAKY_S, priority=1)
    yield Step(f"delay-from-{callee}", delay | answers, late_s, priority=4)
