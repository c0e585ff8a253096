"""Asks the interpreter of a Python program from where it would import its modules, without starting the program."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import msgspec

from chaosctl.services.versions.version import ProgramVersion

PROBE = Path(__file__).with_name("import_probe.py")

PROBE_TIMEOUT_S = 30

INTERPRETER = re.compile(r"(python|pypy)[\d.]*t?")

MAX_SHEBANG_BYTES = 1024


class Imports(msgspec.Struct):
    """What `import_probe.py` prints. All modules are top-level ones."""

    entry_modules: list[str] = []
    """The modules that the command itself names."""
    place_by_module: dict[str, str] = {}
    """The file of each module, or the folder of a package."""


def imports_of(version: ProgramVersion, trees: list[Path]) -> Imports:
    """Return what a version imports, following the modules in `trees`. Only a Python program has any."""
    program, *arguments = version.command
    path = _find(program, version)
    if INTERPRETER.fullmatch(Path(program).name):
        interpreter = path
    else:
        interpreter, arguments = path and _interpreter_of(path, version), [path, *arguments]
    if not interpreter:
        return Imports()

    request = msgspec.json.encode({"arguments": arguments, "trees": list(map(str, trees))})
    try:
        output = subprocess.check_output(
            [interpreter, "-B", "-c", PROBE.read_text(encoding="utf-8")],
            input=request,
            cwd=version.folder,
            env=version.environment,
            stderr=subprocess.DEVNULL,
            timeout=PROBE_TIMEOUT_S,
        )
        return msgspec.json.decode(output.strip().rpartition(b"\n")[2], type=Imports)
    except (OSError, ValueError, subprocess.SubprocessError):  # The run will show why this Python does not work.
        return Imports()


def _find(program: str, version: ProgramVersion) -> str:
    if "/" in program:
        return str(version.folder / program)
    folders = [str(version.folder / folder) for folder in os.get_exec_path(version.environment)]
    return shutil.which(program, path=os.pathsep.join(folders)) or ""


def _interpreter_of(script: str, version: ProgramVersion) -> str:
    """Return the Python in the first line of a script such as `uvicorn`, or "" if there is none."""
    try:
        with open(script, "rb") as file:
            line = os.fsdecode(file.readline(MAX_SHEBANG_BYTES))
    except OSError:
        return ""
    words = line.removeprefix("#!").split() if line.startswith("#!") else []
    return next((_find(word, version) for word in words if INTERPRETER.fullmatch(Path(word).name)), "")
