"""What a service under test supports: its workloads, their default checks, and how its traffic is carried.

Traffic between its nodes passes either a TCP proxy (*streams*) or a switch for IP *packets*. Only the switch can lose,
duplicate or reorder single packets, so a file that asks for these gets the switch by default.
"""

from collections.abc import Iterator, Mapping

import msgspec

from chaosctl.experiment.model import Experiment, FaultTable, means_clients
from chaosctl.experiment.toml_positions import KeyPath

PACKET_FAULTS = ("loss", "duplicate", "reorder")
"""Faults that affect single packets, which a TCP proxy cannot apply."""


class Interface(msgspec.Struct, frozen=True):
    """The operations that a workload sends to a service."""

    fields: Mapping[str, tuple[str, ...]]
    """The placeholders that each operation fills in, by the name of the operation."""
    optional: tuple[str, ...] = ()
    """The operations that a service may lack."""

    def fits(self, operations: set[str]) -> bool:
        """Return whether a service has all required operations, and no unknown ones."""
        known = set(self.fields)
        return known - set(self.optional) <= operations <= known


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

CHECKS: dict[str, tuple[str, ...]] = {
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


def mechanism(experiment: Experiment) -> str:
    """Return how nodes communicate: "message" through the runner, or for a service "streams" or "packets"."""
    service = experiment.system.service
    if service is None:
        return "streams" if experiment.system.services else "message"
    if service.network:
        return service.network
    return "packets" if any(packet_settings(experiment)) else "streams"


def packet_settings(experiment: Experiment) -> Iterator[KeyPath]:
    """Yield the path of each setting that requires a packet-level network between the nodes."""
    network = experiment.network
    service = experiment.system.service
    if service is not None and service.capture:
        yield ("system", "service", "capture")
    yield from (("network", key) for key in ("loss", "duplicate") if getattr(network, key))
    for number, rule in enumerate(network.links):
        if not rule.is_of_clients:
            yield from (("network", "links", number, key) for key in ("loss", "duplicate") if getattr(rule, key))
    for number, fault in enumerate(experiment.faults):
        if fault.kind in PACKET_FAULTS and not affects_clients(fault):
            yield ("faults", number, "kind")


def affects_clients(fault: FaultTable) -> bool:
    """Return whether a message fault selects client traffic, by naming clients or a message type."""
    if getattr(fault, "message", None) is not None or getattr(fault, "match", None) is not None:
        return True
    return _are_clients(getattr(fault, "source", None)) or _are_clients(getattr(fault, "dest", None))


def _are_clients(names: str | list[str] | None) -> bool:
    """Return whether a fault's `from` or `to` is set and names only clients."""
    if isinstance(names, str):
        return means_clients(names)
    return names is not None and all(map(means_clients, names))
