"""A workload, which own.toml uses."""

from random import Random
from typing import Any

from chaosctl import Invocation, Outcome, Semantics, Workload


class OwnKeys(Workload):
    """Clients write to keys of their own, and read them."""

    operations = ("read", "write")
    read_only = frozenset({"read"})
    semantics = Semantics("register", {"read": "read", "write": "write"})

    def next(self, client: int, random: Random) -> Invocation:
        """Return the next operation. Each value is new, so that a read shows which write it saw."""
        if random.random() < 0.5:
            return Invocation("read", [client, None])
        return Invocation("write", [client, random.getrandbits(48)])

    def request(self, invocation: Invocation) -> dict[str, Any]:
        key, value = invocation.value
        return {"type": invocation.f, "key": key, "value": value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return what the history shows after `read_ok` or `write_ok`."""
        key, value = invocation.value
        return Outcome("ok", [key, reply.get("value", value)])
