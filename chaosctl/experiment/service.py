"""What services support: their short form, their workloads and default checks, and how their traffic is carried.

A service can have a workload if it offers the operations of that workload's `Interface`.

Traffic between its nodes passes either a TCP proxy (*streams*) or a switch for IP *packets*. Only the switch can lose,
duplicate or reorder single packets, so a single service whose file asks for these gets the switch by default. An
application must ask for it, because only streams have labels.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Literal

import msgspec

from chaosctl.experiment.model import SINGLE_SERVICE_NAME, Experiment, FaultTable, NetworkTable, means_clients
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import TomlTable

PACKET_FAULTS = ("loss", "duplicate", "reorder")
"""Faults that affect single packets, which a TCP proxy cannot apply."""

PACKET_KEYS = ("loss", "duplicate")
"""The keys of `[network]` and of its links that affect single packets."""

Transport = Literal["message", "streams", "packets"]
"""How nodes communicate: in messages that the runner carries, or through the TCP proxy, or through the switch."""


class Interface(msgspec.Struct, frozen=True):
    """The operations that a workload sends to a service."""

    arguments_by_operation: Mapping[str, tuple[str, ...]]
    """The placeholders that the workload fills in, such as "key" for "read"."""
    optional: tuple[str, ...] = ()
    """The operations that a service may lack."""

    @property
    def operations(self) -> tuple[str, ...]:
        return tuple(self.arguments_by_operation)

    def fits(self, operations: set[str]) -> bool:
        """Return whether a service has all required operations, and no unknown ones."""
        allowed_operations = set(self.operations)
        required_operations = allowed_operations - set(self.optional)
        return required_operations <= operations <= allowed_operations


INTERFACES: dict[str, Interface] = {
    "key-value": Interface(
        {"read": ("key",), "write": ("key", "value"), "cas": ("key", "from", "to")},
        optional=("cas",),
    ),
    "g-counter": Interface({"read": (), "add": ("delta",)}),
    "g-set": Interface({"read": (), "add": ("element",)}),
    "queue": Interface({"enqueue": ("value",), "dequeue": ()}),
    "lock": Interface({"acquire": ("owner",), "release": ("owner",)}),
    "txn-list-append": Interface({"txn": ("txn",)}),
    "txn-rw-register": Interface({"txn": ("txn",)}),
    "bank": Interface({"transfer": ("from", "to", "amount"), "audit": ()}),
}
"""The workloads that a service can have."""

DEFAULT_CHECKS: dict[str, tuple[str, ...]] = {
    "echo": ("echo",),
    "unique-ids": ("unique-ids",),
    "broadcast": ("set-full",),
    "g-set": ("set-full",),
    "g-counter": ("counter-sums",),
    "pn-counter": ("counter-sums",),
    "kafka": ("kafka",),
    "key-value": ("linearizable",),
    "queue": ("total-queue",),
    "lock": ("mutual-exclusion", "fencing-tokens", "free-lock-granted"),
    "bank": ("conservation", "ack-truth", "no-overdraft"),
}
"""The default checks by workload. Transactions have none, because their isolation level must be declared."""


def expand_short_form(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Move `[system.service]` of a parsed file into `[system.services]`. Errors still name the user's own keys."""
    system = data.get("system")
    if not isinstance(system, dict) or not isinstance(system.get("service"), dict):
        return
    table = system.pop("service")
    if "services" in system:
        diagnostics.add(("system", "service"), "cannot stand beside `services`. Give it a name there.", at_key=True)
        return
    system["services"] = {SINGLE_SERVICE_NAME: table}
    for path in (("system", "services"), ("system", "services", SINGLE_SERVICE_NAME)):
        diagnostics.written_by_path[path] = ("system", "service")


def write_short_form(system: TomlTable) -> None:
    """Undo `expand_short_form` in a valid `[system]` table."""
    if list(system.get("services", ())) == [SINGLE_SERVICE_NAME]:
        system["service"] = system.pop("services")[SINGLE_SERVICE_NAME]


def service_tables(system: TomlTable) -> dict[str, TomlTable]:
    """Return the services of a `[system]` table that may not be valid, without those that are no tables."""
    services = system.get("services")
    tables = services.items() if isinstance(services, dict) else ()
    return {name: table for name, table in tables if isinstance(table, dict)}


def transport_of(experiment: Experiment) -> Transport:
    """Return how the nodes of an experiment communicate."""
    system = experiment.system
    if not system.services:
        return "message"
    named = [service.network for service in system.services.values()]
    return select_transport(named, packet_settings(experiment), is_compose=bool(system.compose))


def select_transport(named: Sequence[Transport | None], settings: Iterable[KeyPath], *, is_compose: bool) -> Transport:
    """Return the transport that a service names, or else the one that the `packet_settings` need.

    `named` has the key `network` of each service.
    """
    needs_packets = len(named) == 1 and not is_compose and any(settings)
    default: Transport = "packets" if needs_packets else "streams"
    return next(filter(None, named), default)


def packet_settings(experiment: Experiment) -> Iterator[KeyPath]:
    """Yield the path of each setting that requires a packet-level network between the nodes.

    Settings for clients do not: chaosctl carries their requests as whole messages, and can lose them itself.
    """
    yield from packet_keys(experiment.network)
    for number, fault in enumerate(experiment.faults):
        if fault.kind in PACKET_FAULTS and not affects_clients(fault):
            yield ("faults", number, "kind")


def packet_keys(network: NetworkTable) -> Iterator[KeyPath]:
    """Yield those of the `packet_settings` that are in `[network]`."""
    for key in PACKET_KEYS:
        if getattr(network, key):
            yield ("network", key)
    for number, rule in enumerate(network.links):
        for key in PACKET_KEYS:
            if getattr(rule, key) and not rule.selects_clients:
                yield ("network", "links", number, key)


def affects_clients(fault: FaultTable) -> bool:
    """Return whether a fault applies to the requests of a service's clients, and not to the traffic between its nodes.

    It does if it names clients. It also does if it selects messages by `message` or `match`, because chaosctl sees no
    single messages between the nodes. Only some kinds of faults have these keys, hence `getattr`.
    """
    if getattr(fault, "message", None) is not None or getattr(fault, "match", None) is not None:
        return True
    return _are_clients(getattr(fault, "source", None)) or _are_clients(getattr(fault, "dest", None))


def _are_clients(names: str | list[str] | None) -> bool:
    """Return whether a fault's `from` or `to` is set and names only clients."""
    if isinstance(names, str):
        return means_clients(names)
    return names is not None and all(map(means_clients, names))
