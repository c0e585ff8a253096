"""Pairs each invocation in a history with its completion.

As in Jepsen, an operation has two rows. A `process` has one operation in flight at a time, so its next row is the
completion. The outcome is `ok` if the operation took effect, `fail` if it did not, and `info` if the client cannot
know, for example after a timeout.

    process 0  invoke  write 1  ─┐
    process 1  invoke  read      │ one `Call`
    process 0  ok      write 1  ─┘

An operation is *due* when the workload wants it sent. It may be sent later, for example if all clients are busy.
"""

from typing import Any

import msgspec
from msgspec.structs import replace

from chaosctl.recording.conflicts import RecordRequest, unexplained_conflicts
from chaosctl.recording.event_types.runner import NotRecovered
from chaosctl.recording.events import events_of
from chaosctl.recording.rate_limits import find_crowded_out
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.records import NOT_SENT, Operation, Outcome
from chaosctl.recording.semantics import KEY_NOUN, Verb
from chaosctl.support.units import END_OF_TIME, NS_PER_S

READ_ONLY_TXN = "read-only txn"


def kind_of_transaction(f: str, value: Any) -> str:
    """Return the kind of a transaction. That is its name, unless its micro-operations all read.

    Those are a kind of their own, because their success does not show that writes work.
    """
    if isinstance(value, list) and all(isinstance(part, list) and part[:1] == ["r"] for part in value):
        return READ_ONLY_TXN
    return f


class Call(msgspec.Struct, gc=False):
    """One operation, from its invocation to its completion. All checks share it, so none may change it."""

    invoked: Operation
    completed: Operation | None
    """None if the history ends before the operation does."""
    deadline_ns: int
    """A response after this time counts against availability."""
    verb: Verb
    """What the operation does, such as "read", whatever its name is (`semantics.py`)."""
    key_noun: str
    """What reports call the object on which it acts, such as "key" or "record"."""

    @property
    def kind(self) -> str:
        """Its name, or its `kind_of_transaction`. An outage may hit one kind and spare the others."""
        return kind_of_transaction(self.invoked.f, self.invoked.value) if self.verb == "txn" else self.invoked.f

    @property
    def has_result(self) -> bool:
        """Whether it succeeded, or was rejected by a business rule of the application."""
        return self.completed is not None and self.completed.is_result

    @property
    def is_own(self) -> bool:
        """Whether chaosctl has added it to the workload: it is part of the preflight, a probe or a final read."""
        return self.due_ns < 0 or self.invoked.probe or self.invoked.final

    @property
    def is_deferred(self) -> bool:
        """Whether it is a write that was acknowledged, but may take effect at any later time."""
        return self.outcome == "ok" and self.last.deferred

    @property
    def due_ns(self) -> int:
        """When the operation should have been sent. Its latency and its timeout run from here."""
        return self.invoked.time - self.invoked.waited

    @property
    def sent_ns(self) -> int:
        return self.invoked.time

    @property
    def elapsed_ns(self) -> int:
        """The time from when it was due until it ended."""
        return self.ended_ns - self.due_ns

    @property
    def latency_ns(self) -> int:
        """The elapsed time without chaosctl's own overhead."""
        return self.elapsed_ns - self.last.overhead

    @property
    def outcome(self) -> Outcome:
        """How the operation ended. Without a completion, it is indeterminate."""
        if self.completed is None:
            return "info"
        assert self.completed.type != "invoke", "a completion has an outcome"
        return self.completed.type

    @property
    def result(self) -> Any:
        """The value that an ok operation returned, otherwise None."""
        return self.completed.value if self.completed and self.completed.type == "ok" else None

    @property
    def error(self) -> str:
        """The name of the error, or "" if there is none."""
        return str(self.completed.error[0]) if self.completed and self.completed.error else ""

    @property
    def home(self) -> str:
        """The client's own node, even after a failover. Metrics count for this node and for its side."""
        return self.invoked.home or self.invoked.node

    @property
    def region(self) -> str:
        """The region in which the client is, wherever its node is; empty without regions."""
        return self.invoked.region

    @property
    def node(self) -> str:
        """The last node that the client tried, which is the one that the outcome refers to."""
        return self.last.node or self.invoked.node

    @property
    def nodes(self) -> set[str]:
        """All nodes that the client tried. There are several if it failed over after a rejection."""
        return {*self.last.refused_by, self.node}

    @property
    def session(self) -> int:
        """Its `process`, or a session of its own after a failover, since a new connection has no session guarantees."""
        return -1 - self.invoked.index if self.last.refused_by else self.invoked.process

    @property
    def last(self) -> Operation:
        """The completion if there is one, otherwise the invocation."""
        return self.completed or self.invoked

    @property
    def rows(self) -> tuple[Operation, ...]:
        """The invocation, followed by the completion if there is one."""
        return (self.invoked, self.completed) if self.completed else (self.invoked,)

    @property
    def ended_ns(self) -> int:
        """When the client got its response or gave up."""
        return self.completed.time if self.completed else self.deadline_ns

    @property
    def is_in_time(self) -> bool:
        """Whether it succeeded, or was validly rejected, within the timeout."""
        return self.completed is not None and self.completed.is_result and self.completed.time <= self.deadline_ns

    @property
    def has_timed_out(self) -> bool:
        """Whether its client waited for the whole timeout, without a success or a valid rejection."""
        return not self.has_result and self.ended_ns >= self.deadline_ns and self.error != NOT_SENT

    @property
    def was_given_up(self) -> bool:
        """Whether it ended with a timeout, either that of its client or one of the node."""
        return self.has_timed_out or self.error == "timeout"

    def as_failed(self) -> "Call":
        """Return a rejected call as a plain failure, because its rejection is part of an outage."""
        return replace(self, completed=replace(self.last, refused=False))


def calls_of(recording: Recording, *verbs: Verb) -> list[Call]:
    """Return all calls, or those with one of these verbs, in order of invocation."""
    calls = _all_calls(recording)
    return [call for call in calls if call.verb in verbs] if verbs else list(calls)


def calls_named(recording: Recording, f: str) -> list[Call]:
    """Return the calls of the operation `f`. It is for a name that the recording gives, and not for a fixed one."""
    return [call for call in _all_calls(recording) if call.invoked.f == f]


def successful_calls(recording: Recording, *verbs: Verb, final: bool = False) -> list[Call]:
    """Return the successful calls with one of these verbs. With `final`, return only final reads."""
    successes = [call for call in calls_of(recording, *verbs) if call.outcome == "ok"]
    return [call for call in successes if call.invoked.final] if final else successes


@cached_per_recording
def workload_calls(recording: Recording) -> list[Call]:
    """Return the calls that count for availability and latency.

    This excludes chaosctl's own operations, and those that they have `crowded_out`. It also excludes operations that
    were still within their timeout when an interrupted run ended, because they might have succeeded. A rejection counts
    as a failure here if the system had begun to reject that operation permanently. An unclear read is left out, because
    it is neither a success nor a failure.
    """
    last_ns = recording.operations[-1].time if recording.operations else 0
    rejected_since_ns = permanently_rejected(recording)
    left_out = crowded_out(recording)
    calls = []
    for call in _all_calls(recording):
        may_still_complete = call.completed is None and call.deadline_ns > last_ns
        if not (call.is_own or call.last.is_unclear or may_still_complete or call.invoked.index in left_out):
            since_ns = rejected_since_ns.get((call.node, call.invoked.f), END_OF_TIME)
            is_outage = call.last.refused and call.ended_ns > since_ns
            calls.append(call.as_failed() if is_outage else call)
    return calls


@cached_per_recording
def crowded_out(recording: Recording) -> set[int]:
    """Return the indexes of the invocations whose 429 is chaosctl's doing, and so no failure (`rate_limits.py`)."""
    limited = [call for call in _all_calls(recording) if call.last.retry_after]
    if not limited:
        return set()
    explained = _explained_by_own_calls(recording, [call.last for call in limited if not call.is_own])
    return {call.invoked.index for call in limited if call.is_own or call.last.index in explained}


def _explained_by_own_calls(recording: Recording, limited: list[Operation]) -> set[int]:
    """Return the indexes of those clients' responses with 429 for which chaosctl's own requests had used the quota."""
    rows = find_crowded_out(
        limited=limited,
        accepted=(call.last for call in _all_calls(recording) if call.is_own and call.has_result),
        fault_starts_ns=[row.time for row in recording.faults if row.phase == "applied"],
    )
    return {row.index for row in rows}


def permanently_rejected(recording: Recording) -> dict[tuple[str, str], int]:
    """Return the time of the last success of each (node, operation) that was still rejected when the runner gave up."""
    last_success_ns = {}
    for outage in events_of(recording, NotRecovered):
        for failure in outage.unserved:
            if failure.symptom == "refuses" and failure.is_required:
                calls = (call for call in calls_named(recording, failure.kind) if call.node == failure.node)
                ends_ns = (call.ended_ns for call in calls if call.outcome == "ok" and call.ended_ns <= outage.until_ns)
                last_success_ns[failure.node, failure.kind] = max(ends_ns, default=0)
    return last_success_ns


@cached_per_recording
def _all_calls(recording: Recording) -> list[Call]:
    timeout_ns = round(recording.info.timeout * NS_PER_S)
    key_noun = recording.info.semantics.key_noun if recording.info.semantics else KEY_NOUN
    calls: list[Call] = []
    open_positions: dict[int, int] = {}  # For each process, where its open call is in `calls`.
    for row in recording.operations:
        if row.type == "invoke":
            # If this process still has an open call, the new one replaces it. The old one stays without a completion.
            open_positions[row.process] = len(calls)
            due_ns = row.time - row.waited
            calls.append(Call(row, None, due_ns + timeout_ns, recording.info.verb_of(row.f), key_noun))
        elif row.process in open_positions:
            calls[open_positions.pop(row.process)].completed = row
    return _with_failed_conflicts(calls)


def _with_failed_conflicts(calls: list[Call]) -> list[Call]:
    """Return the calls, with each conflict that no write explains as a plain failure (`conflicts.py`)."""
    if not any(call.invoked.version for call in calls):
        return calls
    reads = (RecordRequest(call.invoked, call.last) for call in calls if call.verb == "read")
    writes = [RecordRequest(call.invoked, call.last) for call in calls if call.verb in ("create", "update", "delete")]
    failed = {conflict.invoked.index for conflict in unexplained_conflicts(reads, writes)}
    return [call.as_failed() if call.invoked.index in failed else call for call in calls]
