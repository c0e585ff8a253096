"""Builds or pulls the images that the engine lacks for a run. Raises RunError, or the engine's OSError.

A service with `build` gets a tag of our own, so that the user's images stay as they are. The tag is a digest of the
settings, so services with the same `build` share one image.
"""

import hashlib
import json
import re
from contextlib import suppress

from chaosctl.experiment.compose.project import ComposeProject, ComposeService, Settings
from chaosctl.services.containers.cleanup import Owner
from chaosctl.services.containers.engine import Engine, with_last_lines
from chaosctl.services.containers.isolation import IsolatedProject
from chaosctl.support import progress
from chaosctl.support.errors import RunError

ANCHOR_IMAGE = "python:3-alpine"
"""Pulled only if the engine has no other image of Python."""

RECENT_PYTHON = r"python:(3\.(9|\d\d)|3$|3-|latest|slim|alpine)"


async def image_for_anchors(engine: Engine, owner: Owner) -> str:
    """Return an image with Python 3.9 or newer, in which anchor.py can run."""
    tags = [tag for image in engine.images("python") for tag in image["RepoTags"] or ()]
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
        image = images[name] = _our_tag(builder, owner) if builder else service.settings["image"]
        if _exists(engine, image):
            continue
        if builder:
            await _build(engine, owner, builder.name, _build_file(builder, project, image, owner))
        else:
            await _pull(owner, image, needed_by=name, platform=service.settings.get("platform"))
    return images


def _builder_of(service: ComposeService, project: ComposeProject) -> ComposeService | None:
    """Return the service whose `build` makes the image of this one, which may be another service."""
    if "build" in service.settings:
        return service
    image = service.settings.get("image", "").removesuffix(":latest")
    for other in project.services.values():
        built_image = other.settings.get("image", f"{project.settings['name']}-{other.name}")  # Compose's default.
        if "build" in other.settings and built_image.removesuffix(":latest") == image:
            return other
    return None


def _our_tag(builder: ComposeService, owner: Owner) -> str:
    recipe = json.dumps([builder.settings["build"], builder.settings.get("platform")], sort_keys=True)
    return f"{owner.name}:{hashlib.sha256(recipe.encode()).hexdigest()[:12]}"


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
    service = {"image": tag, "build": build | {"labels": owner.labels}}
    if "platform" in builder.settings:
        service["platform"] = builder.settings["platform"]
    secrets = {
        name: {key: secret[key] for key in ("file", "environment") if key in secret}
        for name, secret in project.original.settings.get("secrets", {}).items()
        if name in [use["source"] for use in build.get("secrets", ())]
    }
    return {"name": project.name, "services": {builder.name: service}, "secrets": secrets}
