"""Remembers the versions that reads of records have returned, for the writes that must send one.

Each read is an operation of its own, so no write hides a second request. A version is *fresh* until a write with it may
have taken effect, or has met a conflict. Clients prefer records with a fresh version, so that most updates succeed.
"""

from collections import Counter
from collections.abc import Iterator

from chaosctl.recording.record_versions import CONFLICT, VersionedValue
from chaosctl.runner.workloads.workload import Invocation, Outcome


class KnownVersions:
    """The versions of one run, by the name of their record. `senders` are the operations that send a version."""

    def __init__(self, senders: tuple[str, ...]) -> None:
        self._senders = senders
        self._latest: dict[int, VersionedValue] = {}
        self._fresh: dict[int, VersionedValue] = {}  # The one that was read last comes last.
        self._replaced: set[int] = set()  # The values that an update is known to have replaced.
        self._bases: dict[tuple[int, int | None], VersionedValue] = {}  # By a write's argument: the read before it.
        self._in_flight: Counter[int] = Counter()

    def why_unsendable(self, step: Invocation) -> str:
        """Return why a step of a script has no version to send, or "" if it has one or needs none."""
        name, _value = step.value
        return "" if self.may_send(step.f, name) else f"no read has returned a version of the record of {name}"

    def may_send(self, f: str, name: int) -> bool:
        """Return whether such a write to this record has a version to send, or needs none."""
        return f not in self._senders or name in self._latest

    def favors(self, f: str, name: int) -> bool:
        """Return whether clients know no reason for which such a write to this record would meet a conflict."""
        return f not in self._senders or (name in self._fresh and not self._in_flight[name])

    def fresh_names(self) -> Iterator[int]:
        """Yield the records that have a fresh version, beginning with the one that was read last."""
        return reversed(self._fresh)

    def sent_by(self, write: Invocation) -> VersionedValue | None:
        """Return the read whose version an operation sends, if it sends one."""
        return self._bases.get(tuple(write.value)) if write.f in self._senders else None

    def copy(self, name: int, *, source: int, target: int) -> None:
        """Have the update with the value `target` send the version of the one with the value `source`."""
        self._bases[name, target] = self._bases[name, source]

    def saw_read(self, name: int, read: VersionedValue) -> None:
        """Note a read that has returned a value of its own record. One from a replica that lags is not fresh."""
        self._latest[name] = read
        if base := self._bases.get((name, read.value)):
            self._replaced.add(base.value)
        if read.value not in self._replaced:
            self._fresh.pop(name, None)
            self._fresh[name] = read

    def saw_begin(self, write: Invocation) -> None:
        """Choose the version of an update or a delete.

        All attempts of an update send the same version. With a newer one, a repeat would be another request, which a
        service may rightly apply again.
        """
        name, value = write.value
        self._in_flight[name] += 1
        is_repeat = write.f == "update" and (name, value) in self._bases
        if name in self._latest and not is_repeat:
            self._bases[name, value] = self._fresh.get(name, self._latest[name])

    def saw_end(self, write: Invocation, outcome: Outcome) -> None:
        name, value = write.value
        self._in_flight[name] -= 1
        base = self._bases.get((name, value))
        if base is None or (outcome.type == "fail" and not is_conflict(outcome)):
            return
        if outcome.type == "ok" and not outcome.deferred:
            self._replaced.add(base.value)
        if self._fresh.get(name) == base:
            del self._fresh[name]


def is_conflict(outcome: Outcome) -> bool:
    return outcome.error is not None and outcome.error[0] == CONFLICT
