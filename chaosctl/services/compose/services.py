"""Fills in `[system.services]` from the Compose project that `system.compose` names.

Each service of the project gets a table (derived.py), and the keys that the experiment file has there come on top. We
then add where clients send their requests, such as `ready = "http://{listen:8080}"`, and the links between services
that the Compose file does not show.

The experiment that a run saves has all these tables, so it can be checked again without Docker. They hold no secrets.

This runs on raw TOML before validation, so values of the wrong type are skipped here and reported later.
"""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from chaosctl.experiment.placeholders import placeholders
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.values import TomlTable, children, toml_text
from chaosctl.services.compose.compose_file import is_compose_file
from chaosctl.services.compose.derived import (
    ONCE_TIMEOUT,
    ContainerKeys,
    DerivedService,
    derive_services,
    programs_among,
)
from chaosctl.services.compose.entry import Choice, entry_choices, http_addresses, ranked_programs
from chaosctl.services.compose.project import (
    ComposeProject,
    ComposeService,
    override_file_of,
    read_project,
    with_override_file,
)
from chaosctl.services.compose.remedies import Remedies, free_file_name, remedies_for
from chaosctl.services.experiment.model import generated_table
from chaosctl.services.experiment.short_form import SINGLE_SERVICE_NAME, service_tables
from chaosctl.services.experiment.validation.service_keys import is_reserved_name
from chaosctl.support import progress
from chaosctl.support.errors import BadInput
from chaosctl.support.masking import expand
from chaosctl.support.text import shell_argument


def add_compose_services(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Add the services of the Compose project to a parsed file, if it names one. Raises BadInput."""
    system = data.get("system")
    if not isinstance(system, dict) or "compose" not in system:
        return
    own_tables = service_tables(system)
    containers = generated_table(data, "containers")
    # An experiment that a run has saved has all its tables already.
    if own_tables and own_tables.keys() <= containers.keys():
        return

    # The user has given the Compose file in place of an experiment, and nothing says which requests to send.
    if is_compose_file(Path(diagnostics.file)) and "workload" not in data and not own_tables:
        command = f"chaosctl explore {shell_argument(diagnostics.file)} -- pytest tests/test_checkout.py"
        raise BadInput.in_file(
            diagnostics.file, f"needs a test of yours that sends requests to $BASE_URL, as in: {command}"
        )

    project = _read_project(system, diagnostics)
    services = _services_to_start(system, project, diagnostics)
    for name in own_tables.keys() - services.keys():
        problem = unknown_name_text("service", name, list(services))
        advice = "Each service must be in the Compose file. COMPOSE_PROFILES selects profiles."
        diagnostics.add(("system", "services", name), f"{problem} {advice}", at_key=True)
    _note_remote_volumes(services, project)
    derived = derive_services(services, project)
    remedies = remedies_for(services, project)
    if remedies.reasons:
        advice = _advice_to_apply(remedies, system, Path(diagnostics.file).parent)
        diagnostics.add(("system", "compose"), "\n  ".join([*remedies.reasons, advice]))
    diagnostics.raise_if_any()

    # `own_tables` lacks any entry of `services` that is not a table. Stop then, and let validation report the entry.
    if system.get("services", {}) != own_tables:
        return
    for name, own in own_tables.items():
        derived[name].override(own)
    _add_http_addresses(derived, data.get("workload"), diagnostics)
    _link_unmentioned_services(derived)
    for name in programs_among(derived):
        _add_command_before_start(name, derived, own_tables.get(name, {}).get("start_timeout", ONCE_TIMEOUT))
    containers.update({name: service.container for name, service in derived.items()})
    system["services"] = {name: service.table for name, service in derived.items()}


def absolute_compose_files(system: TomlTable, folder: Path) -> None:
    """Turn `compose` into a list of absolute paths, in place. `folder` is that of the experiment file."""
    if names := _as_texts(system.get("compose")):
        system["compose"] = [str((folder / name).absolute()) for name in names]


def _read_project(system: TomlTable, diagnostics: Diagnostics) -> ComposeProject:
    absolute_compose_files(system, Path(diagnostics.file).parent)
    files = [Path(name) for name in _as_texts(system["compose"])]
    if not files:
        diagnostics.add(("system", "compose"), 'must be a file such as "compose.yaml", or a list of files.')
    for file in files:
        if not file.is_file():
            diagnostics.add(("system", "compose"), f"no such file: {file}.")
    diagnostics.raise_if_any()

    override = override_file_of(files[0])
    if override and override.resolve() not in map(Path.resolve, with_override_file(files)):
        progress.warn(
            f"system.compose names several files, so {override.name} is not read. To use it, add it to that list."
        )

    environment = system.get("environment")
    variables = environment.items() if isinstance(environment, dict) else ()
    project = read_project(files, {name: expand(value) for name, value in variables if isinstance(value, str)})
    if project.unset_variables:
        progress.warn(
            f"These variables are not set, so Compose leaves them empty: {', '.join(project.unset_variables)}."
        )
    return project


def _note_remote_volumes(services: dict[str, ComposeService], project: ComposeProject) -> None:
    """Warn of each volume whose content is kept outside Docker, such as on NFS, because it will start empty."""
    for service in services.values():
        for volume in service.volumes:
            name = volume.get("source")
            definition = project.settings.get("volumes", {}).get(name) or {}
            # A "tmpfs" device always starts empty, so it counts as no device.
            has_device = definition.get("driver_opts", {}).get("device", "tmpfs") != "tmpfs"
            if has_device or definition.get("driver", "local") != "local":
                progress.warn(f'The volume "{name}" starts empty: chaosctl does not use its driver or device.')


def _advice_to_apply(remedies: Remedies, system: TomlTable, folder: Path) -> str:
    """Return the advice that tells the user how to apply all remedies with one command.

    A `--set` replaces a whole list, so each `--set` repeats the items that the experiment already has in that list.
    """
    steps, settings = [], []
    if remedies.second_file:
        second_file = free_file_name(folder)
        files = [*with_override_file([Path(file) for file in system["compose"]]), second_file]
        steps.append(f"Save this as {second_file}: {remedies.second_file}")
        settings.append(f"system.compose={toml_text([os.path.relpath(file, folder) for file in files])}")
    if remedies.skipped:
        settings.append(f"system.skip={toml_text([*_as_texts(system.get('skip')), *remedies.skipped])}")
    if remedies.second_file:
        steps.append(f"Then run: {_command_with(settings)}")
        steps.append("If a tool cannot run that way, and your application does not need it, add it to `system.skip`.")
    else:
        steps.append(f"To skip the unsafe services, run: {_command_with(settings)}")
    return "\n  ".join(steps)


def _command_with(settings: Sequence[str]) -> str:
    return " ".join(["chaosctl explore", *(f"--set {shell_argument(setting)}" for setting in settings), "..."])


def _services_to_start(
    system: TomlTable, project: ComposeProject, diagnostics: Diagnostics
) -> dict[str, ComposeService]:
    """Return the services that the file does not skip."""
    services = name_services(project)
    skipped = _as_texts(system.get("skip"))
    for name in skipped:
        if name not in services:
            diagnostics.add(("system", "skip"), unknown_name_text("service", name, list(services)))
    services = {name: service for name, service in services.items() if name not in skipped}
    if not services:
        diagnostics.add(("system", "compose"), "has no service to start. COMPOSE_PROFILES selects profiles.")
    return services


def name_services(project: ComposeProject) -> dict[str, ComposeService]:
    """Return the services by the names that they have in an experiment."""
    return {_name_in_experiment(name): service for name, service in project.services.items()}


def _name_in_experiment(name: str) -> str:
    """Return a name that can be a key of TOML and the target of a fault: "mail.v2" is "mail_v2", "all" is "all_"."""
    name = re.sub(r"^(?=[^A-Za-z])", "s", name.replace(".", "_"))  # It must begin with a letter: "2fa" is "s2fa".
    return f"{name}_" if is_reserved_name(name) or name == SINGLE_SERVICE_NAME else name


def _as_texts(value: object) -> list[str]:
    """Return a text or a list of texts as a list, and [] for any other value."""
    items = value if isinstance(value, list) else [value]
    return list(map(str, items)) if all(isinstance(item, str) for item in items) else []


# The key `ready`, which says where clients send their requests.


def _add_http_addresses(services: dict[str, DerivedService], workload: object, diagnostics: Diagnostics) -> None:
    """Fill in `ready` for the services that get HTTP requests. Raises BadInput.

    These are the services whose tables declare requests, the entry (entry.py), and the services that the workload
    addresses with a placeholder such as {api:8080}.
    """
    for service in services.values():
        addresses = http_addresses(service.compose)
        if any(service.table.get(key) for key in ("operations", "setup", "entry")) and len(addresses) == 1:
            service.table.setdefault("ready", addresses[0])

    addressed_ports = {each["word"]: each["port"] for each in placeholders(workload) if each["port"]}
    if entry := _choose_entry(services, set(addressed_ports), diagnostics):
        services[entry.service].table["ready"] = entry.ready

    for name in addressed_ports.keys() & services.keys():
        table = services[name].table
        if not table.get("kind"):
            table.setdefault("ready", f"http://{{listen:{addressed_ports[name]}}}")


def _choose_entry(services: dict[str, DerivedService], addressed: set[str], diagnostics: Diagnostics) -> Choice | None:
    """Return the only plausible entry, or None if the file has one or needs none. Raises BadInput to ask the user."""
    programs = programs_among(services)
    has_entry = any({"operations", "ready", "entry"} & services[name].table.keys() for name in programs)
    if has_entry or not programs:
        return None
    choices = [choice for choice in entry_choices(services) if choice.service not in addressed]
    if len(choices) == 1:
        return choices[0]
    can_do_without_entry = not choices and addressed.intersection(programs)
    if not can_do_without_entry:
        diagnostics.add(("system", "compose"), _question_for_entry(choices, services))
        diagnostics.raise_if_any()
    return None


def _question_for_entry(choices: list[Choice], services: dict[str, DerivedService]) -> str:
    """Return the error that asks which service gets the requests, with a command for each answer."""
    if choices:
        question = "which service gets the requests? Choose one:"
    else:
        question = "which service gets the requests? None publishes an HTTP port. Choose one, and fill in its PORT:"
        programs = ranked_programs(services) or programs_among(services)
        choices = [Choice(name, "http://{listen:PORT}") for name in programs]
    commands = [_command_with([f"system.services.{name}.ready={ready}"]) for name, ready in choices]
    return "\n  ".join([question, *commands])


# Links between services that the Compose file does not show.


def _link_unmentioned_services(services: dict[str, DerivedService]) -> None:
    """Add each server or stub that no program mentions to the `uses` of all programs.

    Its address may be written in a program's code, where we cannot see it.
    """
    programs = [service for service in services.values() if service.is_program]
    for name, service in services.items():
        is_mentioned = any(name in program.container["uses"] for program in programs)
        if (service.table.get("kind") or service.table.get("stub")) and not is_mentioned:
            for program in programs:
                program.container["uses"].append(name)


def _add_command_before_start(name: str, services: dict[str, DerivedService], start_timeout: object) -> None:
    """Add a `once` service that runs the command in a program's `before_start`, such as a migration.

    The command may need the servers and the program's dependencies, so those services do not wait for it. All other
    services start only after the command has finished.
    """
    program = services[name]
    command = program.table.get("before_start")
    if not isinstance(command, list) or not _as_texts(command):
        return
    servers = [other for other in services if services[other].table.get("kind")]
    waiting_for_command = services.keys() - _with_all_needs([*program.container["needs"], *servers], services)

    command_name = f"{name}-before-start"
    while command_name in services:
        command_name += "_"
    # The command runs on no node, so it lacks the variables that differ by node.
    environment = {key: value for key, value in children(program.table.get("environment")) if isinstance(value, str)}
    services[command_name] = DerivedService(
        program.compose,
        {"once": True, "environment": environment, "start_timeout": start_timeout},
        ContainerKeys(service=program.compose.name, needs=list(program.container["needs"]), command=list(command)),
    )
    for other in waiting_for_command:
        services[other].container["needs"].append(command_name)


def _with_all_needs(names: list[str], services: dict[str, DerivedService]) -> set[str]:
    """Return these services, and all that they need, directly or indirectly."""
    found: set[str] = set()
    to_visit = list(names)
    while to_visit:
        name = to_visit.pop()
        if name not in found:
            found.add(name)
            to_visit += services[name].container["needs"]
    return found
