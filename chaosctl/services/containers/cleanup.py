"""Removes the containers, networks, volumes and images that we have created, however chaosctl ends.

Each has a label with the name of its *owner*, which is one process of chaosctl. There are three lines of defence:

1. The owner removes what it has created when it exits.
2. If the owner is killed, a clean-up process sees the pipe from the owner close, and removes those things.
3. If that process is killed too, the things are *orphans*, and the next owner on the same Docker engine removes them.

An owner shows that it lives with a *lease*: a container that ends when its stdin closes. A process ID would not do,
because owners may run in containers of their own. The lease is the first thing that an owner creates.

Several owners may use one image. Each owner tags the image with its own name, and later removes only that tag.
"""

import atexit
import json
import os
import re
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

import trio

from chaosctl.services.containers.engine import Engine, connect_to_engine, tags_of, with_last_lines
from chaosctl.services.process.programs import python_command
from chaosctl.support.errors import MissingRequirement, RunError

OWNER_LABEL = "chaosctl.owner"

OUR_TAG = re.compile(r"(?P<owner>chaosctl-[0-9a-f]{8}):")

MAX_REMOVAL_ROUNDS = 20
ROUND_PAUSE_S = 0.5

LATE_CREATION_S = 2.0
"""How long the clean-up process waits before it cleans up a second time.

The engine finishes a request even if its sender was killed, so a container may appear after the first clean-up.
"""

MAX_LEASE_START_S = 60
"""How long a lease may take to start. If it has not started by then, its owner counts as dead."""


class Owner:
    """A process as the owner of things on an engine. `folder` is private, and is removed with them."""

    def __init__(self) -> None:
        self.name = f"chaosctl-{secrets.token_hex(4)}"
        self._pid = os.getpid()
        self.labels = {OWNER_LABEL: self.name}
        self.folder = _folder_of(self.name)
        self._lease: subprocess.Popen[bytes] | None = None
        # The clean-up process gets its own process group, so that a Ctrl-C in the terminal does not end it.
        command = python_command(__name__, self.name)
        self._clean_up = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, process_group=0
        )
        self.folder.mkdir(mode=0o700)
        atexit.register(self._close)

    def take_lease(self, engine: Engine, python_image: str) -> None:
        """Start the lease unless it runs, and then remove the orphans of other owners. Blocks; raises RunError."""
        if self._lease is not None:
            return
        options = ["--rm", "--interactive", "--sig-proxy=false", "--network=none", "--entrypoint=python3"]
        names = [f"--name={self.name}", f"--label={OWNER_LABEL}={self.name}"]
        program = ["-S", "-c", "import sys; print('running', flush=True); sys.stdin.read()"]
        self._lease = subprocess.Popen(
            ["docker", "run", *options, *names, python_image, *program],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=self._clean_up.pid,
        )
        assert self._lease.stdout is not None, "it is a pipe"
        output = ""
        for line in self._lease.stdout:
            if line == b"running\n":
                _remove_orphans(engine)
                return
            output += line.decode(errors="replace")
        self._lease = None
        raise RunError(with_last_lines(f"Docker could not start Python in the image {python_image}.", output))

    async def run_compose(self, project: Mapping[str, object], *arguments: str) -> tuple[int, str]:
        """Run `docker compose` on a project that it reads from stdin, so that the secrets in it never reach a disk."""
        text = json.dumps(project, ensure_ascii=False).replace("$", "$$")  # Compose must find no variables to fill in.
        options = ["--file=-", f"--project-directory={self.folder}"]
        name = f"--project-name={project['name']}"  # COMPOSE_PROJECT_NAME would outrank the name in the file.
        return await self.run_docker("compose", *options, name, *arguments, stdin=text.encode())

    async def run_docker(self, *arguments: str, stdin: bytes = b"") -> tuple[int, str]:
        """Run `docker`, and return its exit status and its output.

        The command joins the process group of the clean-up process. If the owner is killed, that process can thus end
        the command before it creates anything more.
        """
        result = await trio.run_process(
            ["docker", *arguments],
            stdin=stdin,
            capture_stdout=True,
            stderr=subprocess.STDOUT,
            check=False,
            process_group=self._clean_up.pid,
        )
        return result.returncode, result.stdout.decode(errors="replace")

    def _close(self) -> None:
        if os.getpid() != self._pid:  # A forked child has inherited this call.
            return
        with suppress(KeyboardInterrupt):  # The clean-up process then takes over.
            _remove_owner(self.name)
            os.killpg(self._clean_up.pid, signal.SIGKILL)
            for process in filter(None, (self._lease, self._clean_up)):
                process.communicate()


@cache
def this_owner() -> Owner:
    """Return the one owner of this process. So all runs of a search share the images that the first has built."""
    return Owner()


os.register_at_fork(after_in_child=this_owner.cache_clear)


def remove_labelled(engine: Engine, label: str, value: str) -> None:
    """Remove the containers, networks and volumes that have this value in a label. Blocks.

    Images may be shared, so they go by their tags instead, and only if `value` is the name of their owner.
    """
    filters = {"label": f"{label}={value}"}
    remove_container = partial(engine.remove_container, v=True, force=True)
    for round_number in range(MAX_REMOVAL_ROUNDS):  # A removal fails while the engine still works on that thing.
        containers = [container["Id"] for container in engine.containers(all=True, filters=filters)]
        networks = [network["Id"] for network in engine.networks(filters=filters)]
        volumes = [volume["Name"] for volume in engine.volumes(filters=filters)["Volumes"] or ()]
        images = [name for name, owner in _owners_of_images(engine).items() if owner == value]
        if not (containers or networks or volumes or images):
            return
        if round_number > 0:
            time.sleep(ROUND_PAUSE_S)
        _remove_each(remove_container, containers)
        _remove_each(engine.remove_network, networks)
        _remove_each(engine.remove_volume, volumes)
        _remove_each(partial(engine.remove_image, force=True), images)


def main() -> None:
    """The clean-up process: wait until the owner that the argument names has gone, and remove what it has left."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    sys.stdin.read()
    os.killpg(0, signal.SIGTERM)  # End the owner's `docker` commands, such as a build.
    _remove_owner(sys.argv[1])
    time.sleep(LATE_CREATION_S)
    _remove_owner(sys.argv[1])


def _remove_orphans(engine: Engine) -> None:
    # List the things before the leases. An owner creates its lease first, so if we see a thing of a living owner, we
    # will see its lease too.
    filters = {"label": OWNER_LABEL}
    things = [*engine.networks(filters=filters), *(engine.volumes(filters=filters)["Volumes"] or ())]
    things += engine.containers(all=True, filters=filters)
    owners = {thing["Labels"][OWNER_LABEL] for thing in things}
    owners.update(_owners_of_images(engine).values())
    for name in owners:
        leases = engine.containers(all=True, filters={"name": f"^/{name}$"})
        if not any(map(_is_alive, leases)):
            _remove_owner(name)


def _owners_of_images(engine: Engine) -> dict[str, str]:
    """Return the owner of each tag of our images. An interrupted build has no tag, and is listed by its ID."""
    owners: dict[str, str] = {}
    for image in engine.images(filters={"label": OWNER_LABEL}):
        tags = tags_of(image)
        for tag in tags:
            if match := OUR_TAG.search(tag):
                owners[tag] = match["owner"]
        if not tags:
            owners[image["Id"]] = image["Labels"][OWNER_LABEL]
    return owners


def _is_alive(lease: dict[str, str]) -> bool:
    is_starting = lease["State"] == "created" and time.time() - float(lease["Created"]) < MAX_LEASE_START_S
    return is_starting or lease["State"] in ("running", "paused")


def _remove_owner(name: str) -> None:
    with suppress(OSError, MissingRequirement), connect_to_engine() as engine:  # The engine may have stopped.
        remove_labelled(engine, OWNER_LABEL, name)
    shutil.rmtree(_folder_of(name), ignore_errors=True)


def _remove_each(remove: Callable[[str], object], names: list[str]) -> None:
    def try_to_remove(name: str) -> None:
        with suppress(OSError):
            remove(name)

    try:
        with ThreadPoolExecutor() as threads:
            threads.map(try_to_remove, names)
    except RuntimeError:  # Python starts no threads while it exits.
        for name in names:
            try_to_remove(name)


def _folder_of(owner: str) -> Path:
    """Return an owner's folder. The name may come from a label, which anybody can set, so only its end counts."""
    _prefix, _, token = owner.rpartition("-")
    return Path(tempfile.gettempdir(), "chaosctl-" + token.replace("/", ""))
