"""Says how a project with unsafe services can be tested: with a second Compose file that undoes their settings.

Nothing in a Compose file tells a tool from a worker, and a search without the worker would pass. So every container
stays, and only the user leaves one out.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from chaosctl.services.compose.project import ComposeProject, ComposeService
from chaosctl.services.compose.safety import UnsafeSetting, file_that_undoes, unsafe_settings, why_unsafe


class Remedies(NamedTuple):
    """What makes all services of a project safe at once."""

    reasons: list[str]
    """A sentence for each unsafe service."""
    skipped: list[str]
    """The services of a `provider`. They are no containers, so nothing is left of them without that key."""
    second_file: str
    """Its content, or "" if none is needed."""


def remedies_for(services: Mapping[str, ComposeService], project: ComposeProject) -> Remedies:
    reasons = []
    skipped = []
    settings_to_undo: list[UnsafeSetting] = []
    for name, service in services.items():
        why = why_unsafe(service, project)
        if not why:
            continue
        reasons.append(f"{service.name} {why}.")
        if service.settings.get("provider"):
            skipped.append(name)
        else:
            settings_to_undo += unsafe_settings(service, project)
    second_file = file_that_undoes(settings_to_undo) if settings_to_undo else ""
    return Remedies(reasons, skipped, second_file)


def free_file_name(folder: Path) -> Path:
    """Return where a second Compose file can be saved."""
    file = folder / "chaos.yaml"
    number = 1
    while file.exists():
        number += 1
        file = folder / f"chaos-{number}.yaml"
    return file
