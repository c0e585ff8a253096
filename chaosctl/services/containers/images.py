"""Builds or pulls the images that the engine lacks for a run. Raises RunError, or the engine's OSError.

A service with `build` gets a tag of our own, so that the user's images stay as they are. The tag contains the *recipe*,
a digest of the build settings, so services with the same `build` share one image. A tag has the form OWNER:RECIPE,
where the *owner* is the process of chaosctl that will remove it (cleanup.py).

Concurrent runs share the image too. One run builds it, and the others wait and then add their own tags. The engine
removes the image when its last tag is removed. A run adopts an image only if the build began after the user started the
run's command, because an older image may have code that the user has changed since.
"""

import hashlib
import json
import os
import re
import socket
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import trio

from chaosctl.services.compose.project import COMMAND_PID_VARIABLE, ComposeProject, ComposeService, Settings
from chaosctl.services.containers.cleanup import Owner
from chaosctl.services.containers.engine import Engine, tags_of, with_last_lines
from chaosctl.services.containers.isolation import IsolatedProject
from chaosctl.support import progress
from chaosctl.support.errors import RunError

ANCHOR_IMAGE = "python:3-alpine"
"""The image for the containers that hold each node's network (anchor.py).

We pull it only if the engine has no recent image of Python.
"""

RECENT_PYTHON = r"python:(3\.(9|\d\d)|3$|3-|latest|slim|alpine)"
"""Matches the tags of Python 3.9 or newer, and the tags without a minor version, such as `python:slim`."""

RECIPE_LABEL = "chaosctl.recipe"
"""The label in which an image has its recipe and, after a space, the time at which its build began."""

LOCK_POLL_S = 0.1

START_TIME_FIELD = 19
"""The index of a process's start time in /proc/PID/stat, counted from the field after the program's name."""


async def image_for_anchors(engine: Engine, owner: Owner) -> str:
    """Return an image with Python 3.9 or newer, in which anchor.py can run."""
    tags = [tag for image in engine.images("python") for tag in tags_of(image)]
    if usable_tags := [tag for tag in tags if re.match(RECENT_PYTHON, tag)]:
        return str(usable_tags[0])
    await _pull(owner, ANCHOR_IMAGE, needed_by="chaosctl itself", platform=None)
    return ANCHOR_IMAGE


async def images_for_services(engine: Engine, owner: Owner, project: IsolatedProject) -> dict[str, str]:
    """Return the image of each service that the project starts, by its name in the user's project."""
    images = {}
    services = {service.name: service for service in project.services.values()}  # Each once, even with replicas.
    for name, service in services.items():
        builder = _builder_of(service, project.original)
        image = f"{owner.name}:{_recipe_of(builder)}" if builder else service.settings["image"]
        images[name] = image
        if _exists(engine, image):
            continue
        if builder:
            async with _build_lock(builder):
                if not _adopt_image(engine, owner, _recipe_of(builder)):
                    await _build(engine, owner, builder.name, _build_file(builder, project, image, owner))
        else:
            await _pull(owner, image, needed_by=name, platform=service.settings.get("platform"))
    return images


def _builder_of(service: ComposeService, project: ComposeProject) -> ComposeService | None:
    """Return the service whose `build` makes the image of `service`, or None if the image must be pulled.

    The builder is usually `service` itself, but a service may also name the image that another service builds.
    """
    if "build" in service.settings:
        return service
    image = service.settings.get("image", "").removesuffix(":latest")
    for other in project.services.values():
        built_image = other.settings.get("image", f"{project.settings['name']}-{other.name}")  # Compose's default.
        if "build" in other.settings and built_image.removesuffix(":latest") == image:
            return other
    return None


def _recipe_of(builder: ComposeService) -> str:
    settings = json.dumps([builder.settings["build"], builder.settings.get("platform")], sort_keys=True)
    return hashlib.sha256(settings.encode()).hexdigest()[:12]


@asynccontextmanager
async def _build_lock(builder: ComposeService) -> AsyncIterator[None]:
    """Hold a lock that keeps other runs from building the same image.

    The lock is the name of a socket, which only one process can bind. In Linux's abstract namespace, the name ends with
    that process and leaves no file.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as lock:
        with progress.step(f"Waiting for another run to build {builder.name}"):
            while not lock.getsockname():  # It has no name until `bind` succeeds.
                try:
                    lock.bind(f"\0chaosctl-build-{_recipe_of(builder)}")
                except OSError:
                    await trio.sleep(LOCK_POLL_S)
        yield


def _adopt_image(engine: Engine, owner: Owner, recipe: str) -> bool:
    """Give our tag to an image that another run has built since our command began. Return whether there was one."""
    for image in engine.images(filters={"label": RECIPE_LABEL}):
        its_recipe, _, began = image["Labels"][RECIPE_LABEL].partition(" ")
        with suppress(OSError, ValueError):  # Its last owner may just have removed it.
            # An image without a tag is left from an interrupted build.
            if its_recipe == recipe and tags_of(image) and float(began) >= _command_start_time():
                return bool(engine.tag(image["Id"], owner.name, recipe))
    return False


def _command_start_time() -> float:
    """Return when the user started chaosctl, on the clock of `time.time`.

    This process may be a worker that started later. The environment then names the process of the user's command.
    """
    if sys.platform != "linux":
        raise NotImplementedError
    status = Path("/proc", os.environ.get(COMMAND_PID_VARIABLE, "self"), "stat").read_bytes()
    _pid_and_name, _, fields = status.rpartition(b") ")
    since_boot_s = int(fields.split()[START_TIME_FIELD]) / os.sysconf("SC_CLK_TCK")
    return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + since_boot_s


def _exists(engine: Engine, image: str) -> bool:
    try:
        engine.inspect_image(image)
    except OSError:
        return False
    return True


async def _pull(owner: Owner, image: str, needed_by: str, platform: str | None) -> None:
    with progress.step(f"Pulling {image}"):
        options = [f"--platform={platform}"] if platform else []
        status, output = await owner.run_docker("pull", "--quiet", *options, "--", image)
    if status:
        raise RunError(with_last_lines(f"{needed_by} needs the image {image}, and `docker pull` failed.", output))


async def _build(engine: Engine, owner: Owner, name: str, compose_file: Settings) -> None:
    with progress.step(f"Building {name}"):
        status, output = await owner.run_compose(compose_file, "build")
        if status:
            # Without BuildKit, a failed build leaves the container of its last step, which has none of our labels.
            if containers := re.findall(r"---> Running in ([0-9a-f]{12})", output):
                with suppress(OSError):
                    engine.remove_container(containers[-1], v=True)
            raise RunError(with_last_lines(f"The build of {name} failed.", output))


def _build_file(builder: ComposeService, project: IsolatedProject, tag: str, owner: Owner) -> Settings:
    """Return a Compose file that only builds the image of a service, under our tag and none of the user's."""
    build = {key: value for key, value in builder.settings["build"].items() if key not in ("tags", "cache_to")}
    labels = owner.labels | {RECIPE_LABEL: f"{_recipe_of(builder)} {time.time()}"}
    service = {"image": tag, "build": build | {"labels": labels}}
    if "platform" in builder.settings:
        service["platform"] = builder.settings["platform"]
    secrets = {}
    for name, secret in project.original.settings.get("secrets", {}).items():
        if any(use["source"] == name for use in build.get("secrets", ())):
            secrets[name] = {key: secret[key] for key in ("file", "environment") if key in secret}
    return {"name": project.name, "services": {builder.name: service}, "secrets": secrets}
