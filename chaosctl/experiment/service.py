"""What `[system.service]` means together with the rest of its file, and what the file need not say.

The operations decide the workload, and the workload the checks. Without `[[faults]]`, the default plan runs.
"""

from collections.abc import Iterator, Mapping

import msgspec

from chaosctl.experiment.model import (
    Experiment,
    FaultTable,
    means_clients,
)
from chaosctl.experiment.toml_positions import KeyPath

LOSING = ("loss", "duplicate", "reorder")
"""Faults of single packets. Where chaosctl carries whole TCP connections, there are none."""


class Use(msgspec.Struct, frozen=True):
    """One way to use a service: the fields of each operation, and the operations it can do without."""

    fields: Mapping[str, tuple[str, ...]]
    optional: tuple[str, ...] = ()


USES: dict[str, Use] = {
    "key-value": Use({"read": ("key",), "write": ("key", "value"), "cas": ("key", "from", "to")}, ("cas",)),
    "g-counter": Use({"read": (), "add": ("delta",)}),
    "g-set": Use({"read": (), "add": ("element",)}),
    "queue": Use({"enqueue": ("value",), "dequeue": ()}),
    "lock": Use({"acquire": ("owner",), "release": ("owner",)}),
    "txn-list-append": Use({"txn": ("txn",)}),
    "txn-rw-register": Use({"txn": ("txn",)}),
    "bank": Use({"transfer": ("from", "to", "amount"), "audit": ()}),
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
"""How the answers of a service or a program are checked, by workload. Of transactions, nobody knows the level."""


def mechanism(experiment: Experiment) -> str:
    """Return how nodes reach each other: by `message`s through the runner, or a service by `streams` or `packets`."""
    service = experiment.system.service
    if service is None:
        return "message"
    return service.network or ("packets" if any(needing_packets(experiment)) else "streams")


def needing_packets(experiment: Experiment) -> Iterator[KeyPath]:
    """Yield what in the file of a service is about single packets between nodes."""
    network, service = experiment.network, experiment.system.service
    if service is not None and service.capture:
        yield ("system", "service", "capture")
    yield from (("network", key) for key in ("loss", "duplicate") if getattr(network, key))
    for number, rule in enumerate(network.links):
        if not rule.is_of_clients:
            yield from (("network", "links", number, key) for key in ("loss", "duplicate") if getattr(rule, key))
    for number, fault in enumerate(experiment.faults):
        if fault.kind in LOSING and not affects_clients(fault):
            yield ("faults", number, "kind")


def affects_clients(fault: FaultTable) -> bool:
    """Return whether a fault of messages names clients, or what they ask."""
    if getattr(fault, "message", None) is not None or getattr(fault, "match", None) is not None:
        return True
    ends = [end for end in (getattr(fault, "source", None), getattr(fault, "dest", None)) if end is not None]
    return any(all(means_clients(word) for word in ([end] if isinstance(end, str) else end)) for end in ends)
