"""Decides where a request goes after a 307 or 308, so that it never leaves the experiment by accident.

A node has many names: the address at which it listens, the one at which its peers reach it, `localhost`, or this
machine's host name. Whichever of them a `Location` has, we send the request to the address that the runner has given us
for that node. So no name can lead elsewhere, and a request to another node passes the faults.
"""

import socket
from contextlib import suppress
from functools import lru_cache
from http.client import HTTP_PORT, HTTPS_PORT
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

from chaosctl.node.messages import ErrorCode
from chaosctl.services.adapter.guard import GuardNotice, destination_text, is_local, is_named_by
from chaosctl.services.adapter.http.options import NodeAddress
from chaosctl.services.adapter.notices import NOTICES
from chaosctl.services.network.addresses import Address
from chaosctl.services.servers.system import Rejected

DEFAULT_PORTS = {"http": HTTP_PORT, "https": HTTPS_PORT}

THIS_MACHINE = "localhost"
"""Stands for every IP address of the machine, or of the node's own network."""

MAX_CACHED_HOSTS = 256

OUTSIDE = GuardNotice(
    "stop",
    "{node} redirected a request to {address}, outside the experiment. Nothing was sent there. Let the nodes redirect "
    'to each other, as with {{peers:8080}}. If that server may get the requests, set [system] allow = ["{address}"].',
)
WITH_SECRET = GuardNotice(
    "stop",
    "{node} redirected a request with a secret in its body or URL to {address}. Nothing was sent there, because "
    "system.allow permits requests, but no secrets. Make that server one of the `endpoints`, or remove the secret.",
)
ALLOWED = GuardNotice("note", "{node} redirects to {address}, which system.allow permits. No fault applies there.")


class Target(NamedTuple):
    """Where a request goes. `node` is empty for a host that `system.allow` permits."""

    url: str
    """As the redirect has it. A server may insist on the name in it, so that name goes into the header Host."""
    route: str
    """The same URL with the address to which we connect."""
    node: str

    @property
    def host(self) -> str:
        return urlsplit(self.url).netloc.rpartition("@")[2]


class Redirects:
    """The places to which one node may redirect. `addresses` begin with its own, and `allowed` is `system.allow`."""

    def __init__(self, addresses: list[NodeAddress], allowed: list[str]) -> None:
        self._own = [(name, own) for own in addresses for name in map(_address_of, own.urls) if name]
        self._allowed = allowed

    def target_of(self, requested_url: str, location: str) -> Target:
        """Return where to repeat a request. If that is outside the experiment, stop the run and raise Rejected."""
        try:
            url = urljoin(requested_url, location)
        except ValueError:
            url = ""
        address = _address_of(url)
        if address is None:
            raise Rejected("a redirect has no valid HTTP address as its Location")
        if own := self._own_address(address):
            route = urlsplit(own.urls[0])
            return Target(url, urlsplit(url)._replace(netloc=route.netloc).geturl(), own.node)
        if not self._is_allowed(address):
            raise _stop(OUTSIDE, address)
        NOTICES.report_connection(ALLOWED, destination_text(address))
        return Target(url, url, node="")

    def _own_address(self, address: Address) -> NodeAddress | None:
        candidates = [(name, own) for name, own in self._own if name.port == address.port]
        for name, own in candidates:
            if name.host == address.host:
                return own
        for name, own in candidates:
            if _machines_of(name.host) & _machines_of(address.host):
                return own
        return None

    def _is_allowed(self, address: Address) -> bool:
        if not self._allowed:
            return False
        names = [Address(host, address.port) for host in (address.host, *_ip_addresses_of(address.host))]
        return any(is_named_by(name, pattern) for name in names for pattern in self._allowed)


def stop_at_secret(url: str) -> Rejected:
    """Stop the run, because a request for a permitted host cannot do without its secret. Return the error to raise."""
    address = _address_of(url)
    assert address, "`target_of` has accepted the URL"
    return _stop(WITH_SECRET, address)


def _stop(notice: GuardNotice, address: Address) -> Rejected:
    text = destination_text(address)
    NOTICES.report_connection(notice, text)
    return Rejected(notice.template.format(node="the service", address=text), ErrorCode.NOT_SUPPORTED)


def _address_of(url: str) -> Address | None:
    """Return the host and port of a URL, or None if it is malformed or not for HTTP."""
    with suppress(ValueError, KeyError):
        parts = urlsplit(url)
        default_port = DEFAULT_PORTS[parts.scheme]
        if parts.hostname:
            return Address(parts.hostname, parts.port or default_port)
    return None


@lru_cache(maxsize=MAX_CACHED_HOSTS)
def _machines_of(host: str) -> frozenset[str]:
    """Return the IP addresses of a host, with THIS_MACHINE in place of the local ones."""
    return frozenset(THIS_MACHINE if is_local(ip) else ip for ip in _ip_addresses_of(host))


@lru_cache(maxsize=MAX_CACHED_HOSTS)
def _ip_addresses_of(host: str) -> frozenset[str]:
    try:
        return frozenset(str(address[0]) for *_, address in socket.getaddrinfo(host, None))
    except (OSError, UnicodeError):
        return frozenset()
