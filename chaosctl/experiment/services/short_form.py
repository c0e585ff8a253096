"""`[system.service]`, the short form of `[system.services.service]`.

Loading expands it, so later code knows only `system.services`. Whether the file gives its service a name decides three
things, which loading stores as `ServiceNames`:

                          [system.service]            [system.services.api]
    its nodes             those of `system.nodes`     api-1, api-2, ... by its `replicas`
    a role for faults     only with own requests      api
    an application        only with own requests      unless it is a server

Errors still name the user's own keys, and a saved experiment has the form of the user's file.
"""

from collections.abc import Collection, Mapping

from chaosctl.experiment.model import SINGLE_SERVICE_NAME, Experiment, ServiceNames
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.values import TomlTable

_SHORT_PATH = ("system", "service")


def expand_short_form(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Move `[system.service]` of a parsed file into `[system.services]`."""
    system = data.get("system")
    if not isinstance(system, dict) or not isinstance(system.get("service"), dict):
        return
    table = system.pop("service")
    if "services" in system:
        diagnostics.add(_SHORT_PATH, "cannot stand beside `services`. Give it a name there.", at_key=True)
        return
    system["services"] = {SINGLE_SERVICE_NAME: table}

    path = ("system", "services", SINGLE_SERVICE_NAME)
    diagnostics.written_by_path |= {path[:-1]: _SHORT_PATH, path: _SHORT_PATH}
    if "nodes" in system and "replicas" not in table:
        diagnostics.written_by_path[*path, "replicas"] = ("system", "nodes")


def write_short_form(system: TomlTable) -> None:
    """Undo `expand_short_form` in a valid `[system]` table."""
    if is_short_form(system.get("services", ())):
        system["service"] = system.pop("services")[SINGLE_SERVICE_NAME]


def is_short_form(services: Collection[str]) -> bool:
    return list(services) == [SINGLE_SERVICE_NAME]


def written_path(services: Collection[str], name: str) -> tuple[str, ...]:
    """Return where a file with these services has the table of one."""
    return _SHORT_PATH if is_short_form(services) else ("system", "services", name)


def has_named_programs(kind_by_service: Mapping[str, str | None]) -> bool:
    """Return whether these services are an application: several, or a program with a name of its own."""
    kinds = list(kind_by_service.values())
    return len(kinds) > 1 or not (all(kinds) or is_short_form(kind_by_service))


def with_service_names(experiment: Experiment) -> Experiment:
    """Return the experiment with the names of its nodes and roles. Its tables may still have errors."""
    services = experiment.system.services
    running = {name: service.replicas or 1 for name, service in services.items() if not service.once}
    own_nodes = {} if is_short_form(services) else {name: _node_names(name, count) for name, count in running.items()}
    names = ServiceNames(
        own_nodes=own_nodes,
        roles=tuple(running if experiment.has_own_requests else own_nodes),
        paths={name: written_path(services, name) for name in services},
        has_named_programs=has_named_programs({name: service.kind for name, service in services.items()}),
    )
    return experiment.model_copy(update={"system": experiment.system.with_names(names)})


def _node_names(service: str, count: int) -> list[str]:
    """Return `api-1`, `api-2` and so on, or `api` if there is only one."""
    return [service] if count == 1 else [f"{service}-{number}" for number in range(1, count + 1)]


def service_tables(system: TomlTable) -> dict[str, TomlTable]:
    """Return the services of a `[system]` table that may not be valid, without those that are no tables."""
    services = system.get("services")
    tables = services.items() if isinstance(services, dict) else ()
    return {name: table for name, table in tables if isinstance(table, dict)}
