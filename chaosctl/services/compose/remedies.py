"""Says how a project with unsafe services can be tested: with a second Compose file that undoes their settings.

Nothing in a Compose file tells a tool from a worker, and a search without the worker would pass. So every container
stays, and only the user leaves one out.
"""

from collections.abc import Mapping
from itertools import count
from pathlib import Path
from typing import NamedTuple

from chaosctl.services.compose.project import ComposeProject, ComposeService
from chaosctl.services.compose.safety import file_that_undoes, unsafe_settings, why_unsafe


class Remedies(NamedTuple):
    """What makes all services of a project safe at once."""

    reasons: list[str]
    """A sentence for each unsafe service."""
    skipped: list[str]
    """The services of a `provider`. They are no containers, so nothing is left of them without that key."""
    second_file: str
    """Its content, or "" if none is needed."""


def remedies_for(services: Mapping[str, ComposeService], project: ComposeProject) -> Remedies:
    reasons = {name: why for name, service in services.items() if (why := why_unsafe(service, project))}
    skipped = [name for name in reasons if services[name].settings.get("provider")]
    settings = [each for name in reasons if name not in skipped for each in unsafe_settings(services[name], project)]
    return Remedies(
        reasons=[f"{services[name].name} {why}." for name, why in reasons.items()],
        skipped=skipped,
        second_file=file_that_undoes(settings) if settings else "",
    )


def free_file_name(folder: Path) -> Path:
    """Return where a second Compose file can be saved."""
    files = (folder / f"chaos{f'-{number}' if number > 1 else ''}.yaml" for number in count(1))
    return next(file for file in files if not file.exists())
