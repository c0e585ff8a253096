"""Fills in `[system.services]` from the Compose project that `system.compose` names.

Each service of the project gets a table, and the keys that the experiment file has there come on top:

    db = { kind = "postgresql", container = { service = "db" } }
    migrate = { once = true, container = { service = "migrate", needs = ["db"], uses = ["db"] } }
    api = { replicas = 2, ready = "http://{listen:8080}", container = { ... } }

`needs` lists the services that must start first, and `uses` the services that this one may call. In the end, each
`container` moves to `[generated.containers]`, because it is not a key that users write.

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
from chaosctl.experiment.values import TomlTable, children, duration_text, parse_duration, toml_text
from chaosctl.services.compose.compose_file import is_compose_file
from chaosctl.services.compose.entry import Choice, entry_choices, http_addresses, programs_among, ranked_programs
from chaosctl.services.compose.image import image_of
from chaosctl.services.compose.project import (
    ComposeProject,
    ComposeService,
    override_file_of,
    read_project,
    with_override_file,
)
from chaosctl.services.compose.remedies import Remedies, free_file_name, remedies_for
from chaosctl.services.compose.servers import has_append_only_file, kind_of
from chaosctl.services.experiment.model import generated_table
from chaosctl.services.experiment.short_form import SINGLE_SERVICE_NAME, service_tables
from chaosctl.services.experiment.validation.service_keys import is_reserved_name
from chaosctl.support import progress
from chaosctl.support.errors import BadInput
from chaosctl.support.masking import expand
from chaosctl.support.text import shell_argument

START_TIMEOUT_S = 60.0
"""How long a container may take to become ready. It gets longer if its health check allows more time."""

ONCE_TIMEOUT = "5m"

STUB_IMAGES = r"mailhog|mailpit|maildev|mailcatcher|smtp4dev|wiremock|mockserver|stripe-mock|localstack"
"""A pattern for the images that stand in for an outside API."""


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
    derived_tables = derive_tables(services, project)
    remedies = remedies_for(services, project)
    if remedies.reasons:
        advice = _advice_to_apply(remedies, system, Path(diagnostics.file).parent)
        diagnostics.add(("system", "compose"), "\n  ".join([*remedies.reasons, advice]))
    diagnostics.raise_if_any()

    # `own_tables` lacks any entry of `services` that is not a table. Stop then, and let validation report the entry.
    if system.get("services", {}) != own_tables:
        return
    tables = {name: _merge(table, own_tables.get(name, {})) for name, table in derived_tables.items()}
    _add_http_addresses(tables, services, data.get("workload"), diagnostics)
    _link_unmentioned_services(tables)
    for name in programs_among(tables):
        _add_command_before_start(name, tables, own_tables.get(name, {}).get("start_timeout", ONCE_TIMEOUT))
    for name, table in tables.items():
        containers[name] = table.pop("container")
        # Users may not write `container`. If the file has that key, put it back, so that validation reports it.
        if "container" in own_tables.get(name, {}):
            table["container"] = own_tables[name]["container"]
    system["services"] = tables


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
        steps.append(f"To leave out what is unsafe, run: {_command_with(settings)}")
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


# The tables of the services.


def derive_tables(services: dict[str, ComposeService], project: ComposeProject) -> dict[str, TomlTable]:
    """Return what the Compose file says about each service, in the keys of `ServiceTable`, and as `container`."""
    return {name: _derive_table(service, services, project) for name, service in services.items()}


def _derive_table(service: ComposeService, services: dict[str, ComposeService], project: ComposeProject) -> TomlTable:
    needs, uses = [], []
    is_awaited = False  # Whether another service starts only when this one has run to its end.
    for name, other in services.items():
        if other is service:
            continue
        if other.name in service.conditions:
            needs.append(name)
        if name in needs or service.mentions(other):
            uses.append(name)
        if other.conditions.get(service.name) == "service_completed_successfully":
            is_awaited = True

    restarts = service.settings.get("restart", "no") != "no" or "restart_policy" in service.settings.get("deploy", {})
    table: TomlTable = {
        "container": {"service": service.name, "needs": needs, "uses": uses, "restarts": restarts},
        "start_timeout": duration_text(max(START_TIMEOUT_S, _time_until_unhealthy_s(service))),
    }
    if is_awaited:
        return table | {"once": True, "start_timeout": ONCE_TIMEOUT}

    if kind := kind_of(service, project):
        table["kind"] = kind
    elif not (service.published_ports or service.settings.get("restart") in ("always", "unless-stopped")):
        # Nothing shows that this program keeps running. It may be a migration, which only its first start will tell.
        table["container"]["may_finish"] = True
    # Such a Redis acknowledges writes from memory, and saves only snapshots.
    if kind == "redis" and not has_append_only_file(service):
        table["options"] = {"sync": "default"}
    if re.search(STUB_IMAGES, image_of(service).name):
        table["stub"] = True
    if service.replicas > 1:
        table["replicas"] = service.replicas
    return table


def _merge(derived: TomlTable, own: TomlTable) -> TomlTable:
    """Return the derived table of a service, overridden by the keys of the experiment file.

    With `kind = ""`, the user says that the service is not a server, so the result has no `kind`.
    """
    own = {key: value for key, value in own.items() if key != "container"}
    # The user has said what the service is, so its first start need not tell. This changes `derived` in place.
    if own.keys() & {"once", "kind"}:
        derived["container"].pop("may_finish", None)
    has_other_kind = "kind" in own and own["kind"] != derived.get("kind")
    if has_other_kind or own.get("once") is True:  # We guessed wrongly what the service is, so drop those guesses.
        derived = {key: derived[key] for key in ("container", "start_timeout")}
    return {key: value for key, value in (derived | own).items() if (key, value) != ("kind", "")}


def _time_until_unhealthy_s(service: ComposeService) -> float:
    """Return how long Compose would wait for a health check that never passes, or 0 if the file has none."""
    check = service.settings.get("healthcheck")
    if not check:
        return 0

    def seconds(text: str) -> float:
        return sum(parse_duration(part) for part in re.findall(r"[\d.]+(?:h|ms|m|s)", text))  # Such as "1m30s".

    # 3 retries and 30 s are Docker's defaults.
    retries: int = check.get("retries", 3)
    return seconds(check.get("start_period", "")) + retries * seconds(check.get("interval", "30s"))


def _link_unmentioned_services(tables: dict[str, TomlTable]) -> None:
    """Add each server or stub that no program mentions to the `uses` of all programs.

    Its address may be written in a program's code, where we cannot see it.
    """
    programs = [tables[name] for name in programs_among(tables)]
    for name, table in tables.items():
        is_mentioned = any(name in program["container"]["uses"] for program in programs)
        if (table.get("kind") or table.get("stub")) and not is_mentioned:
            for program in programs:
                program["container"]["uses"].append(name)


def _add_command_before_start(name: str, tables: dict[str, TomlTable], start_timeout: object) -> None:
    """Add a `once` service that runs the command in a program's `before_start`, such as a migration.

    The command may need the servers and the program's dependencies, so those services do not wait for it. All other
    services start only after the command has finished.
    """
    table = tables[name]
    command = table.get("before_start")
    if not isinstance(command, list) or not _as_texts(command):
        return
    container = table["container"]
    needed = [*container["needs"], *(other for other in tables if tables[other].get("kind"))]
    for other in needed:  # The list grows, so the loop also visits what is needed indirectly.
        needed += [indirect for indirect in tables[other]["container"]["needs"] if indirect not in needed]

    own_name = f"{name}-before-start"
    while own_name in tables:
        own_name += "_"
    needs = list(container["needs"])
    for other in tables.keys() - needed:
        tables[other]["container"]["needs"].append(own_name)
    tables[own_name] = {
        "once": True,
        "container": {"service": container["service"], "needs": needs, "command": list(command)},
        # The command runs on no node, so it lacks the variables that differ by node.
        "environment": {key: value for key, value in children(table.get("environment")) if isinstance(value, str)},
        "start_timeout": start_timeout,
    }


# The key `ready`, which says where clients send their requests.


def _add_http_addresses(
    tables: dict[str, TomlTable], services: dict[str, ComposeService], workload: object, diagnostics: Diagnostics
) -> None:
    """Fill in `ready` for the services that get HTTP requests.

    These are the services whose tables declare requests, the services that the workload addresses, and the entry
    (entry.py). If the file names no entry, we take the only plausible one, or raise BadInput to ask the user.
    """
    for name, table in tables.items():
        addresses = http_addresses(services[name])
        if any(table.get(key) for key in ("operations", "setup", "entry")) and len(addresses) == 1:
            table.setdefault("ready", addresses[0])
    programs = programs_among(tables)
    # Decide this before the next loop adds more `ready` keys, which do not make a service the entry.
    has_entry = any({"operations", "ready", "entry"} & tables[name].keys() for name in programs)

    # The workload may address a service itself, with a placeholder such as {api:8080}.
    addressed = {each["word"]: each["port"] for each in placeholders(workload) if each["port"]}
    for name in addressed.keys() & tables.keys():
        if not tables[name].get("kind"):
            tables[name].setdefault("ready", f"http://{{listen:{addressed[name]}}}")
    if has_entry or not programs:
        return

    choices = [choice for choice in entry_choices(tables, services) if choice.service not in addressed]
    if len(choices) == 1:
        tables[choices[0].service]["ready"] = choices[0].ready
    # Ask the user. If we have no choice to offer and the scenario addresses a program itself, it needs no entry.
    elif choices or addressed.keys().isdisjoint(programs):
        diagnostics.add(("system", "compose"), _question_for_entry(choices, tables, services))
        diagnostics.raise_if_any()


def _question_for_entry(
    choices: list[Choice], tables: dict[str, TomlTable], services: dict[str, ComposeService]
) -> str:
    """Return the error that asks which service gets the requests, with a command for each answer."""
    if choices:
        question = "which service gets the requests? Choose one:"
    else:
        question = "which service gets the requests? None publishes an HTTP port. Choose one, and fill in its PORT:"
        programs = ranked_programs(tables, services) or programs_among(tables)
        choices = [Choice(name, "http://{listen:PORT}") for name in programs]
    commands = [_command_with([f"system.services.{name}.ready={ready}"]) for name, ready in choices]
    return "\n  ".join([question, *commands])
