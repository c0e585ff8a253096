"""How the runner calls the Docker engine that the `docker` command uses: through Docker's SDK, whose calls block."""

import math
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import trio

from chaosctl.support.errors import MissingRequirement, RunError, pip_install_command
from chaosctl.support.masking import mask

Engine = Any
"""An `APIClient` of the SDK. Its methods block, and raise subclasses of OSError."""

MAX_PARALLEL_CALLS = 16

MAX_LOG_LINES = 12
"""How many of its last lines an error quotes of a build or a container."""


def connect_to_engine() -> Engine:
    """Return a client of the engine. Raises MissingRequirement, which says what to install, start or permit."""
    if sys.platform != "linux":
        raise MissingRequirement("A Compose project needs Linux. Run chaosctl and Docker in a Linux virtual machine.")
    try:
        import docker  # noqa: PLC0415 - an optional dependency.
    except ImportError:
        command = pip_install_command("docker")
        raise MissingRequirement(f"A Compose project needs Docker's SDK for Python. Run: {command}") from None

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
        raise MissingRequirement(f"You have no permission to use the Docker engine at {path}. {advice}") from None
    except (OSError, docker.errors.DockerException):
        raise MissingRequirement(f"No Docker engine responds at {path}. Start Docker, or set DOCKER_HOST.") from None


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


def tags_of(image: dict[str, Any]) -> list[str]:
    """Return the tags of an image in the engine's list."""
    return [tag for tag in image["RepoTags"] or () if tag != "<none>:<none>"]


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


class ContainerSignals:
    """Has the engine do to the container of a node what SIGKILL, SIGSTOP and SIGCONT do to a process.

    A call takes about 0.2 s, and a fault cannot wait for that. So the signals queue, and a task applies them in order.
    """

    def __init__(self, engine: Engine, container: str, node: str) -> None:
        self._engine = engine
        self._container = container
        self._node = node
        self._sender, self._receiver = trio.open_memory_channel[tuple[int, trio.Event]](math.inf)
        self._last_applied: trio.Event | None = None

    def send(self, number: int) -> None:
        self._last_applied = trio.Event()
        self._sender.send_nowait((number, self._last_applied))

    @property
    def are_pending(self) -> bool:
        return self._last_applied is not None and not self._last_applied.is_set()

    async def wait_until_applied(self) -> None:
        """Wait for the signals that were sent so far."""
        if self._last_applied is not None and self.are_pending:
            await self._last_applied.wait()

    async def apply(self, report: Callable[[str, str], None]) -> None:
        """Pass the signals to the engine, until cancelled. Call `report` with the node if one did not reach it."""
        async for number, applied in self._receiver:
            if problem := await trio.to_thread.run_sync(self._try_to_apply, number):
                report(self._node, problem)
            applied.set()

    def _try_to_apply(self, number: int) -> str | None:
        """Return why a signal did not reach the container, or None if it did."""
        action, goal = {
            signal.SIGKILL: (self._engine.kill, "exited"),
            signal.SIGSTOP: (self._engine.pause, "paused"),
            signal.SIGCONT: (self._engine.unpause, "running"),
        }[signal.Signals(number)]
        try:
            action(self._container)
        except OSError as error:
            with suppress(OSError):  # The container may not have started yet, or has just ended.
                if self._engine.inspect_container(self._container)["State"]["Status"] in ("created", "exited", goal):
                    return None
            return f"Docker could not {action.__name__} {self._node}: {getattr(error, 'explanation', error)}"
        return None


def _address_of_context() -> str:
    command = ["docker", "context", "inspect", "--format", "{{.Endpoints.docker.Host}}"]
    try:
        address = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
    except FileNotFoundError:
        raise MissingRequirement("A Compose project needs Docker, but `docker` is not installed.") from None
    return address or "unix:///var/run/docker.sock"
