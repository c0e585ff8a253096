"""What `run` and its kin share: from names on the command line to plans, and from a plan to a finished run."""

import os
import shutil
from collections.abc import Sequence
from pathlib import Path

import typer

from chaosctl.errors import BadInput
from chaosctl.experiment.credentials import tables_with_secrets
from chaosctl.experiment.dump import as_written
from chaosctl.experiment.model import Experiment, FaultTable, Service
from chaosctl.experiment.service import mechanism, needing_packets
from chaosctl.experiment.suggestions import nearest
from chaosctl.experiment.toml_positions import path_text
from chaosctl.linux.namespaces import why_not
from chaosctl.masking import references
from chaosctl.systems.system import load_system

INTERPRETERS = {".py": "python3", ".js": "node", ".rb": "ruby", ".pl": "perl", ".sh": "sh"}
"""The usual interpreter of a script, by the end of its name."""


def resolve_programs(experiment: Experiment, path: Path, *, simulate: bool) -> Experiment:
    """Return an experiment with the user's programs as they are found from the file; raises BadInput."""
    system = experiment.system
    key, what = ("service", "service") if system.service else ("command", "node")
    if simulate:
        raise BadInput(f"{path}: system.{key}: your own {what} cannot be simulated. Run without --simulate.")
    _require_variables(experiment, path)
    if system.command:
        system = system.model_copy(update={"command": _found_program(system.command, path, "system.command")})
    if system.service:
        system = system.model_copy(update={"service": _with_paths(system.service, path)})
    if system.service and system.service.kind:
        described = load_system(system.service.kind)
        if missing := described.missing():
            raise BadInput(f"{path}: system.service.kind: {system.subject} is not installed. Run: {missing}")
        if too_old := described.too_old_for(system.service.options):
            raise BadInput(f"{path}: system.service.options.{too_old} Put the folder of a newer one first in PATH.")
    if mechanism(experiment) == "packets" and (refused := why_not()):
        place = next(needing_packets(experiment), ("system", "service", "network"))
        raise BadInput(f"{path}: {path_text(place)}: needs a network for each node, but {refused}")
    if system.service and system.service.kind and mechanism(experiment) == "streams" and (refused := why_not()):
        typer.echo(f"Other users of this machine can connect to {system.subject} during the run: {refused}", err=True)
    faults = [_with_commands(fault, path, f"faults[{number}]") for number, fault in enumerate(experiment.faults)]
    return experiment.model_copy(update={"system": system, "faults": faults})


def _require_variables(experiment: Experiment, path: Path) -> None:
    """Raise BadInput for a `${NAME}` that the environment lacks."""
    for name in references(tables_with_secrets(as_written(experiment))):
        if name not in os.environ:
            lines = path.read_text(encoding="utf-8", errors="replace").splitlines() if path.is_file() else []
            line = next((f":{number}" for number, text in enumerate(lines, 1) if name in references(text)), "")
            near = nearest(name, list(os.environ))
            advice = f"Did you mean {near}?" if near else f"Set it, or write $${{{name}}} to pass the text on."
            raise BadInput(f"{path}{line}: the environment variable {name} is not set. {advice}")


def _with_paths(service: Service, path: Path) -> Service:
    """Return a service with absolute paths, so that its copy in the results runs too; raises BadInput."""
    found: dict[str, object] = {}
    if service.ca_file:
        found["ca_file"] = ca_file = str((path.parent / service.ca_file).absolute())
        if not os.path.isfile(ca_file):
            raise BadInput(f"{path}: system.service.ca_file: no such file: {ca_file}.")
    if service.start and service.folder == "{data}":
        found["start"] = _installed_program(service.start, path, "system.service.start")
    elif service.start:
        folder = ((path.parent if path.is_file() else Path()) / (service.folder or "")).absolute()
        if not os.path.isdir(folder):
            raise BadInput(f"{path}: system.service.folder: no such folder: {folder}.")
        located = _installed_program(_with_found_files(service.start, [folder]), path, "system.service.start")
        # Only the program and its script are looked for. In `npm start`, a file called start means nothing.
        count = 2 if any(Path(word).suffix in INTERPRETERS for word in located[1:2]) else 1
        found |= {"start": [*located[:count], *service.start[count:]], "folder": str(folder)}
    return service.model_copy(update=found)


def _with_commands(fault: FaultTable, path: Path, key: str) -> FaultTable:
    """Return a fault with the programs that it runs as they are found from the file; raises BadInput."""
    given = {name: words for name in ("start", "end") if fault.kind == "command" and (words := getattr(fault, name))}
    found = {name: _installed_program(words, path, f"{key}.{name}") for name, words in given.items()}
    return fault.model_copy(update=found)


def _installed_program(command: Sequence[str], path: Path, key: str) -> list[str]:
    found = _found_program(command, path, key)
    if shutil.which(found[0]) is None:
        raise BadInput(f"{path}: {key}: no such program: {found[0]}. Install it, or correct the file.")
    return found


def _found_program(command: Sequence[str], path: Path, key: str) -> list[str]:
    found = _with_found_files(command, (path.parent, Path()))
    if wrong := _why_it_cannot_start(found, path.parent):
        raise BadInput(f"{path}: {key}: {wrong}")
    return found


def _why_it_cannot_start(command: Sequence[str], folder: Path) -> str:
    """Return what is wrong with a command that cannot start, and what to do; empty if it may start."""
    program = Path(command[0])
    if os.path.isfile(program):
        with program.open("rb") as file:
            is_script = file.read(2) == b"#!"
        if program.suffix in INTERPRETERS and not is_script:
            return f"{program} cannot start by itself. Put {INTERPRETERS[program.suffix]} before it."
        if not os.access(program, os.X_OK):
            return f"{program} is not executable. Run `chmod +x` on it."
    scripts = [word for word in command[1:2] if Path(word).suffix in INTERPRETERS and not os.path.isfile(word)]
    if scripts and program.name.startswith(INTERPRETERS[Path(scripts[0]).suffix]):
        near = nearest(scripts[0], [file.name for file in folder.glob(f"*{Path(scripts[0]).suffix}")])
        return f"no such file: {scripts[0]}.{f' Did you mean {near}?' if near else ''}"
    return ""


def _with_found_files(command: Sequence[str], folders: Sequence[Path]) -> list[str]:
    """Return a command whose files are absolute paths, for a node runs in a folder of its own.

    A word that names a file means the one beside the experiment file, or else the one in the current folder. A program
    without a slash is looked for in PATH alone, as a shell does.
    """
    found = list(command)
    for number, word in enumerate(command):
        if number > 0 or "/" in word:
            files = [folder / word for folder in folders if os.path.isfile(folder / word)]
            found[number] = str(files[0].absolute()) if files else word
    return found
