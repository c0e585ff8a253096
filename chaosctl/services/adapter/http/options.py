"""What the adapter of one node must know about the user's HTTP service.

The runner derives these options from the service's table (`instructions.py`), and `HttpService` receives them.
Texts are still templates, with placeholders such as `{listen:8080}` or `{key}`.
"""

from chaosctl.services.adapter.http.exchange import RequestTemplate
from chaosctl.services.servers.system import SystemOptions


class HttpOptions(SystemOptions, frozen=True):
    """The keys of `ServiceTable` for one node, and what the runner adds."""

    ready: str
    """The URL that answers 2xx when the node can serve. All other requests go to the same host and port."""
    operations: dict[str, RequestTemplate]
    """By the name of the operation, such as "read"."""

    # Starting the program

    start: list[str] = []
    """The words of its command. Empty if the user runs the service."""
    folder: str | None = None
    environment: dict[str, str] = {}
    member: str = "{address}"
    """How placeholders such as `{peers:7000}` write each node."""

    # Further requests

    setup: list[RequestTemplate] = []
    """Sent once, when the node first starts."""
    setup_timeout: float = 30.0
    """How long each of them may take, in seconds. A first request is often far slower than those of clients."""
    login: RequestTemplate | None = None
    """Its response has the value of `{token}`."""
    leader: RequestTemplate | None = None
    """A request that succeeds only at the leader."""

    # For all requests

    headers: dict[str, str] = {}
    ca_file: str | None = None
    tls_name: str | None = None
    """The name that certificates must have, if that is not the host of `ready`."""

    # What the runner adds

    table: str = "system.service"
    """Where the file describes the service, for errors."""
    addresses: dict[str, str] = {}
    """The values of placeholders for other services, such as `{db:5432}`."""
    proxies: dict[str, str] = {}
    """For each address at which another node listens, the address through which faults apply."""
    key_prefix: int = 0
    """A random number that goes into every key, or 0 to leave the keys as they are.

    A service that the user runs may still have the keys of an earlier run. With the prefix 42, the key 7 becomes
    42000007, and the key "cart" becomes "cart-42".
    """
