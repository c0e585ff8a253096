"""The four session guarantees: read your writes, monotonic reads, monotonic writes, and writes follow reads.

D. Terry et al., "Session Guarantees for Weakly Consistent Replicated Data" (1994), section 3. A session is the sequence
of operations of one process. Clients cannot see how a store orders its versions, so the checks assume only what holds
in every order:

- The initial value is the oldest version.
- A process's later write of a key is newer than its earlier one.
- A version that a session saw replaced is older than its replacement.

In these violations, A, B and C are sessions, and x and y start at 0:

    read your writes       A writes x = 1 and reads x = 0.
    monotonic reads        A writes x = 1. B reads x = 1 and then x = 0.
    monotonic writes       A writes x = 1 and y = 1. B reads y = 1 and then x = 0.
    writes follow reads    A writes x = 1. B reads x = 1 and writes y = 1. C reads y = 1 and then x = 0.
"""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from operator import attrgetter
from typing import ClassVar, Literal, NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import call_text, client_evidence, count_text
from chaosctl.analysis.checks.linearizability.models import KeyValue, Model, Register
from chaosctl.analysis.checks.needs import CompleteRun, Sent
from chaosctl.analysis.facts.data.decoding import Access, decoded_history
from chaosctl.analysis.facts.data.tombstones import as_registers
from chaosctl.analysis.facts.data.values import hashable
from chaosctl.analysis.findings.advice import not_applicable, too_few_operations
from chaosctl.analysis.findings.result import Anomaly, CheckResult, Damage, passed, violated
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording
from chaosctl.recording.semantics import Verb
from chaosctl.support.grouping import grouped

WRITES: tuple[Verb, ...] = ("write", "put", "cas")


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


class _VersionedAccess(NamedTuple):
    """A successful read or write. A read has several versions if the store returned concurrent ones, its *siblings*."""

    call: Call
    key: Hashable
    is_write: bool
    versions: tuple[Version, ...]

    @property
    def has_siblings(self) -> bool:
        """Whether this read showed several versions."""
        return len(self.versions) > 1


Session = list[_VersionedAccess]
"""The successful reads and writes of one process, in order."""


class _StaleAccess(NamedTuple):
    """A read that violates a guarantee, and the earlier calls that required a newer version."""

    read: _VersionedAccess
    witnesses: tuple[_VersionedAccess, ...]
    complaint: str

    def violation(self) -> CheckResult:
        cited = (*self.witnesses, self.read)
        evidence = [client_evidence(each.call.last, call_text(each.call, each.key)) for each in cited]
        finding = violated(f"{call_text(self.read.call, self.read.key)}, {self.complaint}.", *evidence)
        return finding.about("operation", self.read.call.invoked.index)


class SessionGuarantee(Check):
    """Base class of the four checks."""

    timing = Timing.GLOBAL_ORDER
    is_decided_by_prefix = True
    needs = (Sent(*WRITES), CompleteRun())
    guarantee_text: ClassVar[str]
    damage_text: ClassVar[str]
    damage_predicate: ClassVar[str] = ""
    """What is wrong with the reads that violate it. Their count is a lower bound, as not all versions have an order."""

    def __init__(self, model: Model | None = None) -> None:
        self._model = model

    def judge(self, recording: Recording) -> CheckResult:
        if self._model is not None and not isinstance(self._model, Register | KeyValue):
            return not_applicable(recording, "Session guarantees are only checked for registers and key-value stores.")
        history = _SessionHistory(recording)

        results = list(self.judge_reads(history.sessions))
        read_count = len(results)
        if stale := [each for each in results if each is not None]:
            damage = Damage.of_cases(
                (each.read.call.ended_ns for each in stale), "read", self.damage_text, predicate=self.damage_predicate
            )
            return stale[0].violation().with_damage(replace(damage, is_lower_bound=True, counted_as=("stale-reads",)))
        if not read_count:
            why = "Nothing to check: no read followed a write that it had to observe."
            return too_few_operations(recording, why)
        why = f"{count_text(read_count, 'read')} checked: {self.guarantee_text}."
        return passed(why, reads=read_count, ambiguous=history.ambiguous_count)

    def judge_reads(self, sessions: list[Session]) -> Iterator[_StaleAccess | None]:
        """Yield one item per read that the guarantee constrains: its violation, or None if the read is right.

        `judge` counts the items, because a history without any such read proves nothing.
        """
        raise NotImplementedError


class ReadYourWrites(SessionGuarantee):
    """A client reads its own acknowledged writes, or newer values.

    The usual cause of a violation is a read from a replica that lags behind.
    """

    violation = "a client missed its own write"
    anomaly = Anomaly("read-your-writes violation", is_main=False)
    guarantee_text = "every process read its own writes"
    damage_text = "in violation of read-your-writes"

    def judge_reads(self, sessions: list[Session]) -> Iterator[_StaleAccess | None]:
        for session in sessions:
            own_writes = _LowerBounds()
            for access in session:
                if access.is_write:
                    own_writes.add(access.key, access.versions[0], (access,))
                elif access.key in own_writes.by_key:
                    yield _judge_read(access, own_writes.witnesses_against(access), "which is older than its own write")


class MonotonicReads(SessionGuarantee):
    """A client never reads an older value than before.

    If 2 has replaced 1, a client that has read 2 must not read 1 afterwards. Another client still may.
    """

    violation = "a client's reads went back in time"
    anomaly = Anomaly("non-monotonic read", is_main=False)
    guarantee_text = "no process read anything older than before"
    damage_text = "in violation of monotonic reads"

    def judge_reads(self, sessions: list[Session]) -> Iterator[_StaleAccess | None]:
        for session in sessions:
            yield from self._judge_session([access for access in session if not access.is_write])

    def _judge_session(self, reads: list[_VersionedAccess]) -> Iterator[_StaleAccess | None]:
        """Check that no read falls behind an earlier one, or returns to a version that the session saw replaced.

        The second rule covers versions of different writers, whose order we do not know. If a session reads 1, 2 and
        then 1 again, one of its reads went back, whichever version is newer. Reads with siblings show no such order.
        """
        seen = _LowerBounds()
        replaced: dict[tuple[Hashable, Version], _Witnesses] = {}  # The two reads that showed each replacement.
        last_reads: dict[Hashable, _VersionedAccess] = {}
        for read in reads:
            previous = last_reads.get(read.key)
            if previous is not None:
                witnesses = seen.witnesses_against(read)
                if not witnesses and not read.has_siblings:
                    witnesses = replaced.get((read.key, read.versions[0]), ())
                yield _judge_read(read, witnesses, "which is older than its earlier read")

                if previous.versions != read.versions and not previous.has_siblings and not read.has_siblings:
                    replaced.setdefault((read.key, previous.versions[0]), (previous, read))

            for version in read.versions:
                seen.add(read.key, version, (read,))
            last_reads[read.key] = read


class MonotonicWrites(SessionGuarantee):
    """A client that observes a write also observes the same writer's earlier writes."""

    violation = "writes were seen out of order"
    guarantee_text = "every process's writes were seen in its order"
    damage_text = "with one client's writes out of order"
    damage_predicate = "had one client's writes out of order"

    def judge_reads(self, sessions: list[Session]) -> Iterator[_StaleAccess | None]:
        dependencies_by_write = _dependencies_of_writes(sessions, on="writes")
        yield from _judge_dependent_reads(
            sessions, dependencies_by_write, "although it had seen a later write of the same client"
        )


class WritesFollowReads(SessionGuarantee):
    """A client that observes a write also observes what its writer had read before.

    For example, a client reads a question and then posts a reply. Any client that sees the reply must see the question.
    """

    violation = "a write was seen before its cause"
    guarantee_text = "every write was seen after what its writer had read"
    damage_text = "with a write, but without what its writer had read"
    damage_predicate = "had a write, but not what its writer had read"

    def judge_reads(self, sessions: list[Session]) -> Iterator[_StaleAccess | None]:
        dependencies_by_write = _dependencies_of_writes(sessions, on="reads")
        yield from _judge_dependent_reads(
            sessions, dependencies_by_write, "although it had seen a write that followed a newer value"
        )


# What a session must see.


_Witnesses = tuple[_VersionedAccess, ...]
"""The earlier calls that oblige a session to see a version. A report cites them."""


class _Bound(NamedTuple):
    """A version that a session must see."""

    version: Version
    witnesses: _Witnesses


@dataclass
class _LowerBounds:
    """The versions that a session's reads must not fall behind, by key and writer.

    A key needs a bound for each writer, because we can compare only the versions of the same writer.
    """

    by_key: dict[Hashable, dict[int | None, _Bound]] = field(default_factory=dict)

    def add(self, key: Hashable, version: Version, witnesses: _Witnesses) -> None:
        """Raise the bound for the version's writer."""
        by_writer = self.by_key.setdefault(key, {})
        known = by_writer.get(version.process)
        if known is None or known.version.number < version.number:
            by_writer[version.process] = _Bound(version, witnesses)

    def witnesses_against(self, access: _VersionedAccess) -> _Witnesses:
        """Return the witnesses of a bound that the read falls behind, or () if there is none."""
        for version, witnesses in self.by_key.get(access.key, {}).values():
            # A read with siblings is stale only if all of them are too old.
            if all(shown.is_older_than(version) for shown in access.versions):
                return witnesses
        return ()


class _Dependencies(NamedTuple):
    """A write, and the accesses of its session that anyone who sees the write must see too."""

    write: _VersionedAccess
    predecessors: tuple[_VersionedAccess, ...]


def _dependencies_of_writes(sessions: list[Session], *, on: Literal["writes", "reads"]) -> dict[Version, _Dependencies]:
    """Return what each write depends `on`: its session's latest earlier write, or read, of every key."""
    dependencies_by_write: dict[Version, _Dependencies] = {}
    for session in sessions:
        latest: dict[Hashable, _VersionedAccess] = {}
        for access in session:
            if access.is_write:
                dependencies_by_write[access.versions[0]] = _Dependencies(access, tuple(latest.values()))
            access_type = "writes" if access.is_write else "reads"
            if access_type == on:
                latest[access.key] = access
    return dependencies_by_write


def _judge_dependent_reads(
    sessions: list[Session], dependencies_by_write: dict[Version, _Dependencies], complaint: str
) -> Iterator[_StaleAccess | None]:
    """Check that a session that has seen a write also sees what the write depends on."""
    for session in sessions:
        required = _LowerBounds()
        for access in session:
            if access.is_write:
                continue
            if access.key in required.by_key:
                yield _judge_read(access, required.witnesses_against(access), complaint)
            for version in access.versions:
                if version in dependencies_by_write:
                    _require_predecessors(required, dependencies_by_write[version], access)


def _require_predecessors(required: _LowerBounds, dependencies: _Dependencies, read: _VersionedAccess) -> None:
    """Raise a session's bounds, because `read` has seen the write with these dependencies."""
    for earlier in dependencies.predecessors:
        witnesses = (earlier, dependencies.write, read)
        for version in earlier.versions:
            required.add(earlier.key, version, witnesses)


def _judge_read(read: _VersionedAccess, witnesses: _Witnesses, complaint: str) -> _StaleAccess | None:
    """Return a read as stale if `witnesses` required a newer version, or None if there are none."""
    return _StaleAccess(read, witnesses, complaint) if witnesses else None


# From a history to its sessions.


class _SessionHistory:
    """The successful reads and writes, by process.

    A read shows only a value, so the value must identify its write:

        A writes x = 1    a new version of x
        B reads x = 1     B has seen the write of A
        A writes x = 2, and so does C
        B reads x = 2     ambiguous: this read and both writes are left out
    """

    def __init__(self, recording: Recording) -> None:
        self._info = recording.info
        accesses = decoded_history(as_registers(recording)).accesses
        self._versions: dict[tuple[Hashable, Hashable], Version | None] = {}
        """The version of each written (key, value), or None if it was written more than once."""
        for number, access in enumerate(accesses):
            call = access.call
            if access.verb != "read" and call.outcome != "fail":  # A read may show even a write that timed out.
                written = (access.key, hashable(access.written))
                session = -1 - call.invoked.index if call.is_deferred else call.session  # It has no place in its own.
                self._versions[written] = None if written in self._versions else Version(session, number)

        successes = [each for each in accesses if each.call.outcome == "ok" and not each.call.is_deferred]
        versioned = list(map(self._with_versions, successes))
        self.sessions = list(grouped(filter(None, versioned), attrgetter("call.session")).values())
        self.ambiguous_count = versioned.count(None)

    def _with_versions(self, access: Access) -> _VersionedAccess | None:
        """Return a successful access with the versions that it wrote or showed, or None if it is ambiguous."""
        is_write = access.verb != "read"
        if is_write:
            versions = [self._versions[access.key, hashable(access.written)]]
        else:
            versions = [self._version_read(access.key, hashable(value)) for value in access.shown or [None]]
        if None in versions:
            return None
        return _VersionedAccess(access.call, access.key, is_write, tuple(filter(None, versions)))

    def _version_read(self, key: Hashable, value: Hashable) -> Version | None:
        """Return the origin of a value, or None if it has several, or none."""
        initial = hashable(self._info.initial_value(key))
        if value == initial:  # If a client wrote the initial value again, the read may show either version.
            return None if (key, value) in self._versions else INITIAL_VERSION
        return self._versions.get((key, value))
