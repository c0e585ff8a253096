"""Turns a history into the sessions that `sessions` checks, and finds the write that each read has seen.

A read shows only a value, so the value must identify its write:

    A writes x = 1    a new version of x
    B reads x = 1     B has seen the write of A
    A writes x = 2, and so does C
    B reads x = 2     ambiguous: this read and both writes are left out
"""

from collections.abc import Hashable
from typing import Any, NamedTuple

from chaosctl.analysis.checks.consistency.objects import has_keys
from chaosctl.analysis.checks.linearizability.models import Model
from chaosctl.analysis.checks.values import hashable
from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.recording import Recording, RunInfo

READS = ("read", "get")
WRITES = ("write", "put", "cas")


class Version(NamedTuple):
    """A write, identified by its process and its position in the history. The initial value has no process."""

    process: int | None
    number: int

    def is_older_than(self, other: "Version") -> bool:
        """Return whether it is older in every order that a store may choose."""
        if self.process is None:
            return other.process is not None
        return self.process == other.process and self.number < other.number


INITIAL_VERSION = Version(None, 0)

_Versions = dict[tuple[Hashable, Hashable], Version | None]
"""The version of each written (key, value), or None if it was written more than once."""


class Access(NamedTuple):
    """A successful read or write. A read has several versions if the store returned concurrent ones, its *siblings*."""

    call: Call
    key: Hashable
    is_write: bool
    versions: tuple[Version, ...]

    @property
    def has_siblings(self) -> bool:
        """Whether this read showed several versions."""
        return len(self.versions) > 1


Session = list[Access]
"""The successful reads and writes of one process, in order."""


class SessionHistory(NamedTuple):
    """The session of each process."""

    sessions: list[Session]
    ambiguous_count: int
    """How many successful calls are left out, because their value has no unique write."""


def session_history(recording: Recording, model: Model) -> SessionHistory:
    """Group the successful reads and writes by process. `model` gives the initial value if the run declares none."""
    calls = [call for call in calls_of(recording) if call.invoked.f in (*READS, *WRITES)]
    keyed = has_keys(calls, model)
    versions = _written_versions(calls, keyed=keyed)
    sessions: dict[int, Session] = {}
    ambiguous_count = 0
    for call in calls:
        if call.outcome != "ok":
            continue
        if call.invoked.f in WRITES:
            access = _write_access(call, versions, keyed=keyed)
        else:
            access = _read_access(call, versions, recording.info, model, keyed=keyed)
        if access is None:
            ambiguous_count += 1
        else:
            sessions.setdefault(call.invoked.process, []).append(access)
    return SessionHistory(list(sessions.values()), ambiguous_count)


def _write_access(write: Call, versions: _Versions, *, keyed: bool) -> Access | None:
    """Return a write with its version, or None if another write has the same value."""
    key, value = _written_pair(write, keyed=keyed)
    version = versions.get((key, value))
    return None if version is None else Access(write, key, is_write=True, versions=(version,))


def _read_access(read: Call, versions: _Versions, info: RunInfo, model: Model, *, keyed: bool) -> Access | None:
    """Return a read with the versions that it showed, or None if a value has several origins, or none."""
    key, value = split_key(read.result, keyed=keyed)
    declared_initial = info.initial_value(key)
    initial = model.initial if declared_initial is None else hashable(declared_initial)

    shown = []
    for sibling in _sibling_values(value):
        version = versions.get((key, sibling))
        if sibling == initial:
            # If a client wrote the initial value again, the read may show either version.
            version = None if (key, sibling) in versions else INITIAL_VERSION
        if version is None:
            return None
        shown.append(version)
    return Access(read, key, is_write=False, versions=tuple(shown))


def _written_versions(calls: list[Call], *, keyed: bool) -> _Versions:
    """Give each written value its version. A write that timed out gets one too, because a read may show it."""
    versions: _Versions = {}
    for number, call in enumerate(calls):
        if call.invoked.f in WRITES and call.outcome != "fail":
            written = _written_pair(call, keyed=keyed)
            versions[written] = None if written in versions else Version(call.invoked.process, number)
    return versions


def _written_pair(write: Call, *, keyed: bool) -> tuple[Hashable, Hashable]:
    """Return the key and the new value of a write or a compare-and-set."""
    key, value = split_key(write.invoked.value, keyed=keyed)
    if write.invoked.f == "cas":
        return key, value[1]  # [old, new]
    return key, value


def split_key(value: object, *, keyed: bool) -> tuple[Hashable, Any]:
    """Return an operation's key and value in hashable form. Without keys, the key is None."""
    plain = hashable(value)
    return (plain[0], plain[1]) if keyed else (None, plain)


def _sibling_values(value: Any) -> list[Any]:
    """Return what a read showed: one value, or several siblings.

    A store returns siblings as {"siblings": [1, 2]}. `hashable` has turned that dict into a frozenset of its items.
    """
    if isinstance(value, frozenset) and (siblings := dict(value).get("siblings")):
        return list(siblings)
    return [value]
