"""Locates the programs of services, and their scenario."""

import os
from pathlib import Path
from typing import TypeVar

from chaosctl.experiment.toml.positions import path_text
from chaosctl.runner.programs import resolve_faults, resolve_in_folder, resolve_installed_command
from chaosctl.services.experiment.application_model import ApplicationExperiment
from chaosctl.services.experiment.model import ServiceExperiment, ServiceTable
from chaosctl.support.errors import BadInput

S = TypeVar("S", bound=ServiceExperiment)

SCENARIO_VARIABLES = ("BASE_URL", "CHAOSCTL_ID")
"""chaosctl sets them for each iteration of a scenario."""


def resolve_programs(experiment: S, toml_file: Path) -> S:
    """Return the experiment of `toml_file` with absolute paths in its services and faults.

    Raises BadInput if a program, or an environment variable that it is given, is missing.
    """
    experiment = resolve_faults(experiment, toml_file, SCENARIO_VARIABLES if experiment.has_scenario else ())
    system = experiment.system
    services = {
        name: _resolve_service(service, system.replicas().get(name, [name]), toml_file, path_text(system.path_of(name)))
        for name, service in system.services.items()
    }
    return experiment.model_copy(update={"system": system.model_copy(update={"services": services})})


def resolve_scenario(experiment: ApplicationExperiment, toml_file: Path) -> ApplicationExperiment:
    """Return the experiment with absolute paths in its scenario. Raises BadInput if its program is missing."""
    workload = experiment.workload
    if not workload.scenario:
        return experiment
    command, folder = resolve_in_folder(workload.scenario, workload.folder, toml_file, "workload", "scenario")
    return experiment.model_copy(
        update={"workload": workload.model_copy(update={"scenario": command, "folder": folder})}
    )


def _resolve_service(service: ServiceTable, nodes: list[str], toml_file: Path, key: str) -> ServiceTable:
    changes: dict[str, object] = {}
    if service.ca_file:
        ca_file = str((toml_file.parent / service.ca_file).absolute())
        if not os.path.isfile(ca_file):
            raise BadInput(f"{toml_file}: {key}.ca_file: no such file: {ca_file}.")
        changes["ca_file"] = ca_file
    for template in service.files.values():
        if not os.path.isfile(template):
            raise BadInput(f"{toml_file}: {key}.files: no such file: {template}.")
    changes |= _resolve_start(service, nodes, toml_file, key)
    return service.model_copy(update=changes)


def _resolve_start(service: ServiceTable, nodes: list[str], toml_file: Path, key: str) -> dict[str, object]:
    """Return `start` and `folder` with absolute paths. `key` names the service's table in errors."""
    if not service.start:
        return {}
    commands, folder = {}, service.folder
    for node in nodes:
        if service.folder == "{data}":  # The node's data folder does not exist before the run.
            commands[node] = resolve_installed_command(service.start_of(node), toml_file, f"{key}.start")
        else:
            commands[node], folder = resolve_in_folder(service.start_of(node), service.folder, toml_file, key, "start")
    first = commands[nodes[0]]
    return {"start": first if all(command == first for command in commands.values()) else commands, "folder": folder}
