"""Writes and reads in a form that all data types share. Their order is that of the rows in the history."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from typing import Any

from chaosctl.history.calls import Call, calls_of
from chaosctl.history.downtimes import NEVER
from chaosctl.history.events import key_of
from chaosctl.history.recording import Recording

ONLY_KEY = ""
"""The key in workloads that have a single object."""


@dataclass(eq=False, slots=True)
class Write:
    """One change of one key. A transaction may have several."""

    call: Call
    key: str
    value: Any

    @property
    def begun(self) -> int:
        """Index of the invocation in the history."""
        return self.call.invoked.index

    @property
    def acknowledged(self) -> int:
        """Index of the acknowledgement in the history, or NEVER."""
        return self.call.last.index if self.call.outcome == "ok" else NEVER


@dataclass(eq=False, slots=True)
class Read:
    """The values that one successful operation returned for one key, and the writes that it missed."""

    call: Call
    key: str
    values: list[Any]
    missed: list[Write] = field(default_factory=list)
    unmerged: list[Write] = field(default_factory=list)
    """Surviving writes that had not arrived yet, even if the read returned a newer value."""
    oldest_hidden: Write | None = None
    """The oldest write that a stale read may lack without showing it, behind a sum or a newer value."""

    @property
    def begun(self) -> int:
        """Index of the invocation in the history."""
        return self.call.invoked.index


@dataclass
class Visibility:
    """Writes and reads of a run in order of invocation. Without `is_exact`, more than `lost` may be lost."""

    writes: list[Write]
    reads: list[Read]
    lost: set[Write]
    is_exact: bool = True


def micro_operations(recording: Recording, values: Callable[[Any], list[Any]]) -> tuple[list[Write], list[Read]]:
    """Split transactions into writes and reads. `values` turns the result of a read into a list."""
    writes = []
    reads = []
    for call in calls_of(recording, "txn"):
        for f, key, value in call.result or call.invoked.value:
            if f != "r":
                writes.append(Write(call, str(key), hash_key(value)))
            elif call.outcome == "ok":
                reads.append(Read(call, str(key), values(value)))
    return writes, reads


def keyed_writes(recording: Recording, f: str) -> list[Write]:
    """Return the operations `f` that may have taken effect. Their values must be [key, value]."""
    calls = [call for call in calls_of(recording, f) if call.outcome != "fail"]
    return [Write(call, str(call.invoked.value[0]), hash_key(call.invoked.value[1])) for call in calls]


def acknowledged_by_key(writes: Iterable[Write]) -> defaultdict[str, list[Write]]:
    """Return the acknowledged writes of each key, in order of acknowledgement."""
    by_key: defaultdict[str, list[Write]] = defaultdict(list)
    for write in sorted(writes, key=lambda write: write.acknowledged):
        if write.acknowledged < NEVER:
            by_key[write.key].append(write)
    return by_key


def acknowledged_before(writes: list[Write], call: Call) -> list[Write]:
    """Return the writes acknowledged before a call began. `writes` must be in order of acknowledgement."""
    return writes[: count_acknowledged_before(writes, call)]


def count_acknowledged_before(writes: list[Write], call: Call) -> int:
    """Count the writes acknowledged before a call began. `writes` must be in order of acknowledgement."""
    return bisect_left(writes, call.invoked.index, key=lambda write: write.acknowledged)


def acknowledged_between(writes: list[Write], start: int, end: int) -> list[Write]:
    """Return the writes acknowledged between two row indexes. `writes` must be in order of acknowledgement."""
    first = bisect_left(writes, start, key=lambda write: write.acknowledged)
    stop = bisect_left(writes, end, key=lambda write: write.acknowledged)
    return writes[first:stop]


def as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []


def hash_key(value: Any) -> Hashable:
    """Return a hash key for a JSON value. Unlike in Python, 1, 1.0 and true differ."""
    return value if type(value) in (int, str) else key_of(value)


def hash_keys(values: list[Any]) -> set[Hashable]:
    """Return the `hash_key` of each value."""
    types = set(map(type, values))
    if types <= {int, str}:  # The usual case needs no Python call per element, and reads of sets are long.
        return set(values)
    return {hash_key(value) for value in values}
