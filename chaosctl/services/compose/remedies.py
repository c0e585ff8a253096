"""Says how a project with unsafe services can be tested: with a second Compose file that undoes their settings.

A service is *unsafe* if its settings let it touch real data on this machine, as `privileged` does (safety.py).

We do not simply skip such a container. A Compose file does not say whether it is an optional tool or a worker that the
application needs, and a search without the worker would wrongly pass. So only the user may leave a container out.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from chaosctl.services.compose.project import ComposeProject, ComposeService
from chaosctl.services.compose.safety import UnsafeSetting, file_that_undoes, unsafe_settings, why_unsafe


class Remedies(NamedTuple):
    """What makes all services of a project safe at once."""

    reasons: list[str]
    """For each unsafe service, a sentence that says why it is unsafe."""
    skipped: list[str]
    """The services that must be skipped, because they have the key `provider`.

    Such a service is not a container, so nothing would be left to start if the second file undid that key.
    """
    second_file: str
    """The text of the Compose file that undoes the unsafe settings, or "" if no such file is needed."""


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
