"""What clients asked and what they were answered: each invocation with its completion, and when it was too late."""

from typing import Any, NamedTuple

from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.history.records import Operation


class Call(NamedTuple):
    """One operation; `completed` is None while nobody knows how it ended, as after a crash of the run."""

    invoked: Operation
    completed: Operation | None
    deadline_ns: int

    @property
    def is_answered(self) -> bool:
        """Whether it was ok, or was refused as a healthy system may refuse it."""
        return self.completed is not None and self.completed.is_answer

    @property
    def due_ns(self) -> int:
        """Return when the operation should have been sent. Its latency and its timeout run from here."""
        return self.invoked.time - self.invoked.waited

    @property
    def latency_ns(self) -> int:
        """Return the time from when it was due until it ended."""
        return self.ended_ns - self.due_ns

    @property
    def outcome(self) -> str:
        """Return ok, fail or info; an operation without a completion is info."""
        return self.completed.type if self.completed else "info"

    @property
    def result(self) -> Any:
        """Return what an ok operation answered; None for others."""
        return self.completed.value if self.completed and self.completed.type == "ok" else None

    @property
    def error(self) -> str:
        """Return the error's name, empty where there is none."""
        return str(self.completed.error[0]) if self.completed and self.completed.error else ""

    @property
    def nodes(self) -> set[str]:
        """Return who was asked first and who was asked last: a client may go elsewhere within one operation."""
        return {self.invoked.node} | ({self.completed.node} if self.completed else set())

    @property
    def last(self) -> Operation:
        """Return the row that says most: the completion, or the invocation where there is none."""
        return self.completed or self.invoked

    @property
    def ended_ns(self) -> int:
        """Return when the client had its answer, or gave up."""
        return self.completed.time if self.completed else self.deadline_ns

    @property
    def in_time(self) -> bool:
        """Whether it was answered within the timeout."""
        return self.is_answered and self.ended_ns <= self.deadline_ns


def calls_of(recording: Recording, f: str | None = None) -> list[Call]:
    """Return the calls (of one operation name), in order of invocation; rows that answer nothing are passed over."""
    calls = _all_calls(recording)
    return list(calls) if f is None else [call for call in calls if call.invoked.f == f]


def answered(recording: Recording, f: str, *, final: bool = False) -> list[Call]:
    """Return the calls of one operation name that were ok; `final`: of those the final reads alone."""
    return [call for call in calls_of(recording, f) if call.outcome == "ok" and (call.invoked.final or not final)]


@cached_per_recording
def load_of(recording: Recording) -> list[Call]:
    """Return the calls that say how well clients were served.

    This leaves out the preflight, probes, the final reads, and operations that were still
    within their timeout when an incomplete recording ended.
    """
    last_ns = recording.operations[-1].time if recording.operations else 0
    calls = [
        call for call in _all_calls(recording) if not (call.invoked.final or call.invoked.probe) and call.due_ns >= 0
    ]
    return [call for call in calls if call.completed or call.deadline_ns <= last_ns]


@cached_per_recording
def _all_calls(recording: Recording) -> list[Call]:
    timeout_ns = round(recording.declared.timeout * 1e9)
    under_way: dict[int, int] = {}
    invoked: list[Operation] = []
    completed: list[Operation | None] = []
    for row in recording.operations:
        if row.type == "invoke":  # A process that did not wait leaves what it had under way open for ever.
            under_way[row.process] = len(invoked)
            invoked.append(row)
            completed.append(None)
        elif (place := under_way.pop(row.process, None)) is not None:
            completed[place] = row
    return list(map(Call, invoked, completed, [row.time - row.waited + timeout_ns for row in invoked]))
