"""Finds the Docker engine that the `docker` command uses, and connects to it with Docker's SDK."""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from chaosctl.support.errors import MissingRequirement, RunError
from chaosctl.support.masking import mask

Engine = Any
"""An `APIClient` of the SDK. Its methods block, and raise subclasses of OSError."""

MAX_PARALLEL_CALLS = 16

MAX_LOG_LINES = 12
"""How many of its last lines an error quotes of a build or a container."""


def connect_to_engine() -> Engine:
    """Return a client of the engine. Raises MissingRequirement, which says what to install, start or permit."""
    try:
        import docker  # noqa: PLC0415 - an optional dependency.
    except ImportError:
        raise MissingRequirement("A Compose project needs Docker's SDK for Python. Run: pip install docker") from None

    address = os.environ.get("DOCKER_HOST") or _address_of_context()
    if not address.startswith("unix://"):
        raise MissingRequirement(f"The Docker engine at {address} must run on this machine, at a Unix socket.")
    path = address.removeprefix("unix://")
    try:
        with socket.socket(socket.AF_UNIX) as probe:  # The SDK would hide the cause in a long text.
            probe.connect(path)
        return docker.APIClient(address, version="auto", max_pool_size=MAX_PARALLEL_CALLS)
    except PermissionError:
        advice = "Join its group with `sudo usermod -aG docker $USER`, and log in again."
        raise MissingRequirement(f"You may not use the Docker engine at {path}. {advice}") from None
    except (OSError, docker.errors.DockerException):
        raise MissingRequirement(f"No Docker engine answers at {path}. Start Docker, or set DOCKER_HOST.") from None


@contextmanager
def engine_errors(purpose: str) -> Iterator[None]:
    """Turn an error of the engine into a RunError. `purpose` completes "Docker could not ..."."""
    try:
        yield
    except OSError as error:
        raise RunError(mask(f"Docker could not {purpose}: {getattr(error, 'explanation', None) or error}")) from None


def with_last_lines(problem: str, log: str) -> str:
    """Return an error message that quotes the end of a log, without secrets."""
    lines = [line for line in mask(log).splitlines() if line.strip()][-MAX_LOG_LINES:]
    return "\n    ".join([f"{problem} Its last lines:", *lines]) if lines else problem


def path_on_engine(engine: Engine, path: Path) -> Path:
    """Return the path at which the engine finds one of our folders. It differs if chaosctl runs in a container."""
    if not Path("/.dockerenv").exists():
        return path
    for container in engine.containers(filters={"id": socket.gethostname()}):  # By default, that is the host's name.
        for mount in sorted(container["Mounts"], key=lambda mount: mount["Destination"], reverse=True):
            if path.is_relative_to(mount["Destination"]):
                source = engine.inspect_volume(mount["Name"])["Mountpoint"] if "Name" in mount else mount["Source"]
                return Path(source, path.relative_to(mount["Destination"]))
    return path


def _address_of_context() -> str:
    command = ["docker", "context", "inspect", "--format", "{{.Endpoints.docker.Host}}"]
    try:
        address = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
    except FileNotFoundError:
        raise MissingRequirement("A Compose project needs Docker, but `docker` is not installed.") from None
    return address or "unix:///var/run/docker.sock"
