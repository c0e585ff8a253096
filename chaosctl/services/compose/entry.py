"""Finds the service and the port that get the requests of a scenario: the *entry*.

A Compose file does not say which port speaks HTTP, or which is the application's own. So chaosctl takes a port only if
no other is plausible. Otherwise it asks, and lists the likeliest first.
"""

import re
from collections.abc import Callable, Mapping
from typing import NamedTuple, TypeVar

from chaosctl.services.compose.derived import DerivedService, programs_among
from chaosctl.services.compose.project import ComposeService
from chaosctl.services.compose.servers import SERVER_IMAGES, stores_data

OTHER_PROTOCOL_PORTS = {22, 25, 443, 465, 587, 1025, 1433, 1883, 2181, 4222, 8443, 9092, 11211, 27017, 50051}
OTHER_PROTOCOL_PORTS |= {image.port for image in SERVER_IMAGES.values()}
"""Ports that speak no plain HTTP: those of mail, TLS, brokers and databases."""

DEBUGGER_PORTS = {2345, 5005, 5678, 9229, 35729}
"""The usual ports of debuggers.

Applications use them for HTTP too, so we skip such a port only if its service has another plausible port.
"""

Item = TypeVar("Item")


class Choice(NamedTuple):
    """A possible entry: the name of a service, and the URL for its key `ready`, such as "http://{listen:8080}"."""

    service: str
    ready: str


def entry_choices(services: Mapping[str, DerivedService]) -> list[Choice]:
    """Return the plausible entries, the likeliest first."""
    names = [name for name in ranked_programs(services) if http_addresses(services[name].compose)]
    names = _prefer(names, lambda name: bool(services[name].compose.published_ports))
    # Tools such as Adminer publish ports too, but the project does not build them.
    names = _prefer(names, lambda name: "build" in services[name].compose.settings)
    return [Choice(name, address) for name in names for address in http_addresses(services[name].compose)]


def ranked_programs(services: Mapping[str, DerivedService]) -> list[str]:
    """Return the programs that may be the entry, the likeliest first.

    A program is likelier if the project builds its image, and next if it uses a service that stores data. Programs that
    are equal in both keep the order of the file.
    """
    stores = {name for name, each in services.items() if stores_data(each.compose, each.table.get("kind"))}

    def rank(name: str) -> tuple[bool, bool]:
        is_built = "build" in services[name].compose.settings
        uses_store = not stores.isdisjoint(services[name].container["uses"])
        return not is_built, not uses_store  # False sorts first.

    return sorted((name for name in programs_among(services) if name not in stores), key=rank)


def http_addresses(service: ComposeService) -> list[str]:
    """Return a URL for each port at which a service may serve HTTP, as values for its key `ready`.

    If the health check sends an HTTP request to one of the ports, we take that port. Otherwise we take all ports that
    are not known for another protocol.
    """
    check = " ".join(service.settings.get("healthcheck", {}).get("test", ()))
    checked_ports = [int(port) for port in re.findall(r"http://(?:localhost|127\.0\.0\.1|0\.0\.0\.0):(\d+)", check)]
    ports = service.published_ports or service.exposed_ports or checked_ports
    http_ports = [port for port in ports if port in checked_ports]
    if not http_ports:
        http_ports = [port for port in ports if port not in OTHER_PROTOCOL_PORTS]
    http_ports = _prefer(http_ports, lambda port: port not in DEBUGGER_PORTS)
    return [f"http://{{listen:{port}}}" for port in http_ports]


def _prefer(items: list[Item], is_preferred: Callable[[Item], bool]) -> list[Item]:
    """Return the preferred items, or all items if none is preferred."""
    return list(filter(is_preferred, items)) or items
