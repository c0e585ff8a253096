"""`[system.service]`, the short form of `[system.services.service]`.

Loading expands it, so later code knows only `system.services`. The user should not notice that: errors still name the
keys as the file has them, and a saved experiment has the short form again.
"""

from collections.abc import Collection

from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.values import TomlTable

SINGLE_SERVICE_NAME = "service"

_SHORT_PATH = ("system", "service")


def expand_short_form(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Move `[system.service]` of a parsed file into `[system.services]`."""
    system = data.get("system")
    if not isinstance(system, dict) or not isinstance(system.get("service"), dict):
        return
    table = system.pop("service")
    if "services" in system:
        diagnostics.add(_SHORT_PATH, "cannot be combined with `services`. Give it a name there.", at_key=True)
        return
    system["services"] = {SINGLE_SERVICE_NAME: table}

    # Tell the diagnostics where the file has what we have moved.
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


def service_tables(system: TomlTable) -> dict[str, TomlTable]:
    """Return the services of a `[system]` table that may not be valid, without those that are no tables."""
    services = system.get("services")
    tables = services.items() if isinstance(services, dict) else ()
    return {name: table for name, table in tables if isinstance(table, dict)}
