"""Derives from a Compose project what each service is, and which other services it needs.

service    its table                      its container
db         { kind = "postgresql" }        { service = "db" }
migrate    { once = true }                { service = "migrate", needs = ["db"], uses = ["db"] }
api        { replicas = 2 }               { service = "api", needs = ["migrate"], uses = ["migrate", "db"] }
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypedDict

from chaosctl.experiment.values import TomlTable, duration_text, parse_duration
from chaosctl.services.compose.image import image_of
from chaosctl.services.compose.project import (
    ComposeProject,
    ComposeService,
)
from chaosctl.services.compose.servers import has_append_only_file, kind_of

START_TIMEOUT_S = 60.0
"""How long a container may take to become ready. It gets longer if its health check allows more time."""

ONCE_TIMEOUT = "5m"

STUB_IMAGES = r"mailhog|mailpit|maildev|mailcatcher|smtp4dev|wiremock|mockserver|stripe-mock|localstack"
"""A pattern for the images that stand in for an outside API."""


class ContainerKeys(TypedDict, total=False):
    """A `ContainerTable` as raw TOML."""

    service: str
    needs: list[str]
    """The services that must start first."""
    uses: list[str]
    """The services that this one may call."""
    restarts: bool
    may_finish: bool
    command: list[str]


@dataclass
class DerivedService:
    """A service of the Compose project, with the two tables that it gets in an experiment."""

    compose: ComposeService
    table: TomlTable
    """For `[system.services]`, where the user may override it."""
    container: ContainerKeys
    """For `[generated.containers]`, which users do not write."""

    def override(self, own: TomlTable) -> None:
        """Put the keys of the experiment file on top. With `kind = ""`, the user says that this is no server."""
        if own.keys() & {"once", "kind"}:  # The user has said what the service is, so its first start need not tell.
            self.container.pop("may_finish", None)
        has_other_kind = "kind" in own and own["kind"] != self.table.get("kind")
        if has_other_kind or own.get("once") is True:  # We guessed wrongly what the service is, so drop those guesses.
            self.table = {"start_timeout": self.table["start_timeout"]}
        self.table |= own
        if self.table.get("kind") == "":
            del self.table["kind"]

    @property
    def is_program(self) -> bool:
        """Whether it is a program of the user that keeps running."""
        return not any(self.table.get(key) for key in ("kind", "once", "stub"))


def programs_among(services: Mapping[str, DerivedService]) -> list[str]:
    return [name for name, service in services.items() if service.is_program]


def derive_services(services: dict[str, ComposeService], project: ComposeProject) -> dict[str, DerivedService]:
    return {name: _derive(service, services, project) for name, service in services.items()}


def _derive(service: ComposeService, services: dict[str, ComposeService], project: ComposeProject) -> DerivedService:
    needs, uses = [], []
    is_awaited = False  # Whether another service starts only when this one has run to its end.
    for name, other in services.items():
        if other is service:
            continue
        if other.name in service.conditions:
            needs.append(name)
        if name in needs or service.mentions(other):
            uses.append(name)
        if other.conditions.get(service.name) == "service_completed_successfully":
            is_awaited = True

    restarts = service.settings.get("restart", "no") != "no" or "restart_policy" in service.settings.get("deploy", {})
    container = ContainerKeys(service=service.name, needs=needs, uses=uses, restarts=restarts)
    table: TomlTable = {"start_timeout": duration_text(max(START_TIMEOUT_S, _time_until_unhealthy_s(service)))}
    if is_awaited:
        return DerivedService(service, table | {"once": True, "start_timeout": ONCE_TIMEOUT}, container)

    if kind := kind_of(service, project):
        table["kind"] = kind
    elif not (service.published_ports or service.settings.get("restart") in ("always", "unless-stopped")):
        # Nothing shows that this program keeps running. It may be a migration, which only its first start will tell.
        container["may_finish"] = True
    # Such a Redis acknowledges writes from memory, and saves only snapshots.
    if kind == "redis" and not has_append_only_file(service):
        table["options"] = {"sync": "default"}
    if re.search(STUB_IMAGES, image_of(service).name):
        table["stub"] = True
    if service.replicas > 1:
        table["replicas"] = service.replicas
    return DerivedService(service, table, container)


def _time_until_unhealthy_s(service: ComposeService) -> float:
    """Return how long Compose would wait for a health check that never passes, or 0 if the file has none."""
    check = service.settings.get("healthcheck")
    if not check:
        return 0

    def seconds(text: str) -> float:
        return sum(parse_duration(part) for part in re.findall(r"[\d.]+(?:h|ms|m|s)", text))  # Such as "1m30s".

    # 3 retries and 30 s are Docker's defaults.
    retries: int = check.get("retries", 3)
    return seconds(check.get("start_period", "")) + retries * seconds(check.get("interval", "30s"))
