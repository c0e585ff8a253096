"""Finds installed programs, and builds the commands that start chaosctl's own child processes."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

HOMEBREW_PREFIXES = ("opt/homebrew", "usr/local", "home/linuxbrew/.linuxbrew")
HOMEBREW_FOLDERS = ("bin", "sbin", "opt/*@*/bin", "opt/erlang*/lib/erlang/bin", "opt/zookeeper/libexec/bin")
"""Homebrew does not link a formula with a version, such as postgresql@17, into its `bin`."""

SERVER_FOLDERS = (
    *("usr/lib/postgresql/*/bin", "usr/share/zookeeper/bin", "usr/sbin"),
    *(f"{prefix}/{folder}" for prefix in HOMEBREW_PREFIXES for folder in HOMEBREW_FOLDERS),
)
"""Where Debian and Homebrew keep servers outside the PATH, as patterns below the root directory."""

HOMEBREW_FORMULAS = {
    "etcd-server": "etcd",
    "mariadb-server": "mariadb",
    "postgresql": "postgresql@17",
    "rabbitmq-server": "rabbitmq",
    "redis-server": "redis",
}
"""By Debian's name of the package, where that differs."""

VERSION_PATTERN = re.compile(r"\d+\.[\w.+-]+")
VERSION_TIMEOUT_S = 10


def find_program(name: str) -> str:
    """Return the path of a program, or "" if it is not installed. PATH comes first, then the newest version."""
    folders = []
    for pattern in SERVER_FOLDERS:
        folders += sorted(map(str, Path("/").glob(pattern)), key=parse_version, reverse=True)
    return shutil.which(name) or shutil.which(name, path=":".join(folders)) or ""


def package_install_command(*packages: str) -> str:
    """Return the command that installs these packages of Debian, or on macOS their like."""
    if sys.platform == "darwin":
        return "brew install " + " ".join(HOMEBREW_FORMULAS.get(package, package) for package in packages)
    return "apt-get install " + " ".join(packages)


def program_version(*command: str) -> str:
    """Return the version that a command prints, or "" if it prints none."""
    try:
        result = subprocess.run(
            command, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=VERSION_TIMEOUT_S
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    match = VERSION_PATTERN.search(result.stdout.decode(errors="replace"))
    return match[0] if match else ""


def parse_version(text: str) -> list[int]:
    """Return the numbers in a version or a path, so that 16 is newer than 9.6."""
    return [int(number) for number in re.findall(r"\d+", text)]


def python_command(module: str, *arguments: str) -> list[str]:
    """Return a command that calls `main()` of one of our modules, with `arguments` at the start of `sys.argv[1:]`.

    `python -m` would put the child's working directory on its import path, where a user's file could shadow a module.
    So `-P` turns that off. Our own import path follows the arguments, and the child's first statement installs it.
    """
    import_path = [str(Path(folder).absolute()) for folder in sys.path]
    code = f"import sys; sys.path[:] = sys.argv[{1 + len(arguments)}:]; from {module} import main; main()"
    return [sys.executable, "-P", "-c", code, *arguments, *import_path]
