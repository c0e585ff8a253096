"""Says how a project with unsafe services can be tested: without them, or with a second Compose file that tames them.

A proxy or a browser can be left out. The application itself cannot, nor can what it calls.
"""

from collections.abc import Mapping
from itertools import count
from pathlib import Path
from typing import NamedTuple

from chaosctl.experiment.compose.entry import entry_choices, ranked_programs
from chaosctl.experiment.compose.project import ComposeProject, ComposeService
from chaosctl.experiment.compose.safety import file_that_undoes, unsafe_settings, why_unsafe
from chaosctl.experiment.compose.servers import stores_data
from chaosctl.experiment.values import TomlTable


class Remedies(NamedTuple):
    """What makes all services of a project safe at once."""

    reasons: list[str]
    """A sentence for each unsafe service."""
    skipped: list[str]
    second_file: str
    """Its content, or "" if none is needed."""


def remedies_for(
    tables: Mapping[str, TomlTable], services: Mapping[str, ComposeService], project: ComposeProject
) -> Remedies:
    reasons = {name: why for name, service in services.items() if (why := why_unsafe(service, project))}
    stores = [name for name, table in tables.items() if stores_data(services[name], table.get("kind"))]
    needed = set(stores)

    programs = ranked_programs(tables, services)
    for entry in ([choice.service for choice in entry_choices(tables, services)] or programs)[:1]:
        uses_store = not needed.isdisjoint(tables[entry]["container"]["uses"])
        if "build" in services[entry].settings or uses_store or reasons.keys() >= set(programs):
            needed.add(entry)
    callers = [services[name] for name in programs if name in needed or name not in reasons]
    for name in reasons:
        if any(caller.mentions(services[name]) for caller in callers if caller is not services[name]):
            needed.add(name)

    settings = [setting for name in reasons if name in needed for setting in unsafe_settings(services[name], project)]
    return Remedies(
        reasons=[f"{services[name].name} {why}." for name, why in reasons.items()],
        skipped=[name for name in reasons if name not in needed],
        second_file=file_that_undoes(settings) if settings else "",
    )


def free_file_name(folder: Path) -> Path:
    """Return where a second Compose file can be saved."""
    files = (folder / f"chaos{f'-{number}' if number > 1 else ''}.yaml" for number in count(1))
    return next(file for file in files if not file.exists())
