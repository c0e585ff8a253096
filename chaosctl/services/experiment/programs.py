"""Locates the programs of services, and their scenario."""

import os
from pathlib import Path
from typing import TypeVar

from chaosctl.experiment.toml.positions import path_text
from chaosctl.runner.programs import resolve_faults, resolve_in_folder, resolve_installed_command
from chaosctl.services.experiment.application_model import ApplicationExperiment
from chaosctl.services.experiment.model import ActionTable, ServiceExperiment, ServiceTable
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
            raise BadInput.in_file(toml_file, f"{key}.ca_file: no such file: {ca_file}.")
        changes["ca_file"] = ca_file
    for template in service.files.values():
        if not os.path.isfile(template):
            raise BadInput.in_file(toml_file, f"{key}.files: no such file: {template}.")

    def resolve(command: list[str], command_key: str) -> list[str]:
        if service.kind or service.folder == "{data}":  # The node's data folder does not exist before the run.
            return resolve_installed_command(command, toml_file, f"{key}.{command_key}")
        command, changes["folder"] = resolve_in_folder(command, service.folder, toml_file, key, command_key)
        return command

    def resolve_start(table: ServiceTable | ActionTable, command_key: str) -> object:
        commands = {node: resolve(table.start_of(node), command_key) for node in nodes}
        first = commands[nodes[0]]
        return first if all(command == first for command in commands.values()) else commands

    if service.start:
        changes["start"] = resolve_start(service, "start")
    actions = dict(service.actions)
    for name, action in service.actions.items():
        if action.run:
            actions[name] = action.model_copy(update={"run": resolve(action.run, f"actions.{name}.run")})
        elif action.start:
            actions[name] = action.model_copy(update={"start": resolve_start(action, f"actions.{name}.start")})
    return service.model_copy(update=changes | ({"actions": actions} if actions else {}))
