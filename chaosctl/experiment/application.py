"""Facts about an application in `[system.services]`: its ports, which service answers a query, and its default faults.

A *stub* is a program that stands in for an outside API, so only the calls to it get faults. A service with
`leave_out` gets none at all. A program with `once`, such as a migration, ends before the others start, so it has no
address and gets no faults.

Applications lose or repeat work between two steps, such as a commit and a publish. So the default faults disturb the
links to one service at a time, while the other links work:

1. All connections are reset. One step of a program fails while the other step succeeds.
2. The link is *flaky*: it resets at some messages only. Then the answers come late. In both cases a server may have
   done what its client believes to have failed.
3. A *burst* of resets empties a pool that loses a connection at each error.
4. A partition separates the service from its callers.

Then all connections are left half-open at once, and each server has an *outage*: a crash that outlasts the retries of
its clients. Programs crash last, because a restart would repair one that an earlier fault has left stuck.
"""

from collections.abc import Collection, Iterator

from chaosctl.experiment.catalogue import LoadSystem
from chaosctl.experiment.default_plan import (
    FAILOVER_S,
    NEEDS_STREAMS,
    QUICK_RESTART_S,
    RESET_LENGTH_S,
    DefaultPlan,
    UnscheduledFault,
    delay_beyond,
    fit_to_duration,
    half_open,
)
from chaosctl.experiment.model import QueryTable, ServiceTable, SystemTable
from chaosctl.experiment.placeholders import ADDRESS_WORDS, placeholders
from chaosctl.experiment.service import service_tables
from chaosctl.experiment.values import TomlTable, duration_text

SCENARIO_TIMEOUT = "5s"
"""The default `workload.timeout` with a scenario, whose requests include slow ones such as a sign-up."""

FLAKY_S = 5.0
"""How long a link stays flaky."""

FLAKY_SHARE = 0.15
"""A flaky link resets its connection at this share of its messages.

If it did so at every message, each transaction would fail at its first statement, and no fault would ever hit a COMMIT.
"""


BURST_RESETS = 25
"""More resets than common pools have connections: 10 in node-postgres and HikariCP, 15 in SQLAlchemy."""

BURST_S = 3.0

OUTAGE_S = 12.0
"""Longer than common clients retry: BullMQ gives up after 6 s, and ioredis after about 10 s."""


def ports_of(service: ServiceTable, system: SystemTable, load_system: LoadSystem) -> tuple[int, ...]:
    """Return the numbers of the ports at which other services can reach this one."""
    if service.kind:
        return tuple(load_system(service.kind).ports)
    # A program declares a port by using it in a placeholder, such as {listen:8080}.
    ports = set()
    for placeholder in placeholders([service.model_dump(warnings=False), system.environment]):
        if placeholder["port"] and placeholder["word"] in ADDRESS_WORDS:
            ports.add(int(placeholder["port"]))
    return tuple(sorted(ports))


def services_for(query: QueryTable, system: SystemTable, load_system: LoadSystem) -> list[str]:
    """Return the services that can answer a query of `[expect]`. The query must have exactly one source, as `sql`."""
    (source,) = query.sources()
    return [name for name in system.replicas() if source in _sources_of(system.services[name], load_system)]


def _sources_of(service: ServiceTable, load_system: LoadSystem) -> Collection[str]:
    if service.kind:
        return tuple(load_system(service.kind).queries)
    has_http_address = service.ready or service.endpoints
    return ("command", "get") if has_http_address else ("command",)


def entry_candidates(system: TomlTable) -> list[str]:
    """Return the programs that may get the requests of a scenario: they serve HTTP, and no other program calls them."""
    programs = {name: table for name, table in service_tables(system).items() if not table.get("stub")}
    serving = [name for name, table in programs.items() if table.get("ready") or table.get("endpoints")]
    called = {
        name for name in serving for caller in programs if caller != name and _knows_address(system, caller, name)
    }
    return [name for name in serving if name not in called] or serving


def application_plan(
    system: TomlTable, timeout_s: float, promises: Collection[str], duration_s: float | None, *, is_on_packets: bool
) -> DefaultPlan:
    """Return the default faults for a `[system]` table as the file has it, which may not be valid yet."""
    left_out = {"crash": 'the file says promise = "no-durability"'} if "no-durability" in promises else {}
    for name, table in service_tables(system).items():
        if table.get("leave_out"):
            left_out[f"faults of {name}"] = "the file says leave_out = true"
        elif _has_peers(table):
            left_out[f"faults between the replicas of {name}"] = "the default faults hit only links between services"
    if is_on_packets:
        left_out |= dict.fromkeys(("burst", "half-open"), NEEDS_STREAMS)
    faults = _default_faults(system, delay_beyond(timeout_s))
    # Each reason names a kind of fault, or one of its keys.
    applicable_faults = [
        fault for fault in faults if left_out.keys().isdisjoint([fault.settings["kind"], *fault.settings])
    ]
    return fit_to_duration(applicable_faults, left_out, duration_s)


def _default_faults(system: TomlTable, delay_s: float) -> Iterator[UnscheduledFault]:
    """Yield the faults in the order in which they run. `delay_s` is a delay after which clients have timed out."""
    services = {name: table for name, table in service_tables(system).items() if not table.get("once")}
    spared = [name for name, table in services.items() if table.get("stub") or table.get("leave_out")]
    servers = [name for name, table in services.items() if "kind" in table and name not in spared]
    programs = [name for name in services if name not in (*servers, *spared)]

    callees = []
    for callee in (name for name, table in services.items() if not table.get("leave_out")):
        callers = [name for name in programs if name != callee and _knows_address(system, name, callee)]
        if not callers:
            continue
        callees.append(callee)
        yield from _link_faults(callers, callee, delay_s)

        groups = _groups_that_separate(list(services), callers, callee) if spared else [[callee], ["rest"]]
        yield UnscheduledFault(f"isolate-{callee}", {"kind": "partition", "groups": groups}, FAILOVER_S, rank=5)

    if callees:
        yield half_open(programs, callees)
    for name in servers:
        yield UnscheduledFault(f"outage-{name}", {"kind": "crash", "target": name}, OUTAGE_S, rank=6)
    for name in (*servers, *programs):
        yield UnscheduledFault(f"crash-{name}", {"kind": "crash", "target": name}, QUICK_RESTART_S, rank=2)
    crash_all_target = [*servers, *programs] if spared else "all"
    yield UnscheduledFault("crash-all", {"kind": "crash", "target": crash_all_target}, QUICK_RESTART_S, rank=0)


def _groups_that_separate(services: list[str], callers: list[str], callee: str) -> list[list[str]]:
    """Return the groups of a partition that cuts only the links between `callers` and `callee`.

    To isolate the callee from everybody would also cut off a stub that uses it, and stubs must not get faults. A
    service that is in both groups keeps all its links. So if `api` and a stub both use `db`, the groups are
    [db, stub] and [api, stub].
    """
    callee_side = [name for name in services if name not in callers]
    caller_side = [name for name in services if name != callee]
    return [callee_side, caller_side]


def _knows_address(system: TomlTable, caller: str, callee: str) -> bool:
    """Return whether the caller has a placeholder such as `{callee:5432}`, or the Compose file links the two."""
    if isinstance(container := system["services"][caller].get("container"), dict):
        return callee in container.get("uses", ())
    templates = [system["services"][caller], system.get("environment")]
    return any(match["word"] == callee for match in placeholders(templates))


def _has_peers(service: TomlTable) -> bool:
    """Return whether the replicas of a service talk to each other."""
    knows_peers = any(match["word"] in ("peer", "peers", "members") for match in placeholders(service))
    return service.get("replicas", 1) != 1 and (knows_peers or bool(service.get("kind")))


def _link_faults(callers: list[str], callee: str, delay_s: float) -> Iterator[UnscheduledFault]:
    """Yield the faults on the links between a service and the programs that use it."""
    for caller in callers:
        reset = {"kind": "reset", "from": caller, "to": callee}
        yield UnscheduledFault(f"reset-{caller}-to-{callee}", reset, 2 * RESET_LENGTH_S, rank=3)

    request_direction = {"from": callers, "to": callee}
    answer_direction = {"from": callee, "to": callers}
    flaky = {"kind": "reset", "probability": FLAKY_SHARE}
    delay = {"kind": "delay", "amount": duration_text(delay_s)}
    yield UnscheduledFault(f"flaky-to-{callee}", flaky | request_direction, FLAKY_S, rank=1)
    yield UnscheduledFault(f"flaky-from-{callee}", flaky | answer_direction, FLAKY_S, rank=1)
    yield UnscheduledFault(f"delay-from-{callee}", delay | answer_direction, delay_s, rank=4)
    burst = {"kind": "reset", "burst": BURST_RESETS}
    yield UnscheduledFault(f"burst-to-{callee}", burst | request_direction, BURST_S, rank=5)
