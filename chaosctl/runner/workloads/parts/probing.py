"""The part of a workload that makes probes: extra operations that test whether the system serves."""

from random import Random

from chaosctl.runner.workloads.workload import Invocation, Key, Part


class Probing(Part):
    """By default, the kind of an operation is its name, and the runner draws all probes from `Workload.next`."""

    def kind_of(self, invocation: Invocation) -> str:
        """Return the kind of an operation. A system has recovered from a fault only when each kind works again."""
        return invocation.f

    def read_kinds(self) -> frozenset[str]:
        """Return the results of `kind_of` that change nothing."""
        return self.workload.read_only

    def keys_of(self, invocation: Invocation) -> list[Key]:
        """Return the keys that an operation uses. If the operation fails, the runner probes them with `probe_key`."""
        return []

    def probe_key(self, kind: str, key: Key) -> Invocation | None:
        """Return a new operation of this kind on only this key, or None if the key must be left alone.

        `kind` is a result of `kind_of`, or "read", which `reads_of` asks of every workload.
        """
        return None

    def reads_of(self, invocation: Invocation) -> list[Invocation]:
        """Return a read of each key that an operation uses."""
        reads = [self.probe_key("read", key) for key in self.keys_of(invocation)]
        return [read for read in reads if read is not None]

    def write_shares(self) -> dict[str, float]:
        """Return the usual fraction of the load for each kind of write that `probe_write` can produce."""
        return {}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        """Return a write that tests whether this rare kind is served, or None if none may be sent now.

        If writes replace each other, the write goes to a key that the load never uses, so it hides no anomaly.
        """
        return None

    def follow_up(self, invocation: Invocation, node: str) -> Invocation | None:
        """Return a probe for a node that has just served this operation while the load runs."""
        return None
