"""Runs the experiment's checks on the runs of a search, and watches which rows they read.

The search ignores each observation that no check reads, and so has fewer runs to tell apart.
"""

from functools import cache, cached_property, partial
from typing import Any, NamedTuple, Self

from chaosctl.analysis.checks import load_check
from chaosctl.analysis.checks.check import Timing
from chaosctl.analysis.findings.result import Verdict
from chaosctl.analysis.verdict.checking import checks_of_prefix, run_check
from chaosctl.recording.event_types.runner import Died, Exited, Killed, Ready, RunnerEvent, Started
from chaosctl.recording.events import EventName, names_read
from chaosctl.recording.recording import Recording
from chaosctl.search.verify.observations import NodeObservation
from chaosctl.search.verify.scope import BoundedSystem

_RUNNER_EVENTS: dict[str, tuple[type[RunnerEvent], ...]] = {
    "crash": (Killed, Exited, Started),
    "ready": (Ready,),
    "exception": (Died,),
}
"""The events that the runner of an ordinary run would record for each of these kinds of observation."""


class CheckVerdicts(NamedTuple):
    """The names of the checks that a run has violated, and of those that compared something and passed."""

    violated: frozenset[str]
    passed: frozenset[str]

    def of(self, names: list[str]) -> "CheckVerdicts":
        """Return the verdicts of only these checks."""
        return _shared_verdicts(self.violated.intersection(names), self.passed.intersection(names))


# A search keeps very many verdicts, of which few differ, so equal verdicts share one object.
_shared_verdicts = cache(CheckVerdicts)


class Reads(NamedTuple):
    """What some checks have read: the `names` of single kinds of event, and whole `logs` such as "operations"."""

    names: frozenset[EventName] = frozenset()
    logs: frozenset[str] = frozenset()

    def includes(self, observation: NodeObservation) -> bool:
        """Return whether these checks would see an observation."""
        kind = observation.kind
        if kind in ("request", "answer"):
            return "operations" in self.logs
        if "events" in self.logs or (kind == "crash" and "faults" in self.logs):
            return True
        # Each tuple stands for `EventName(name, from_runner)`, and is faster to make.
        if kind == "event":
            return (observation.name, False) in self.names
        return any((event.event_name(), True) in self.names for event in _RUNNER_EVENTS[kind])


class Judge:
    """Runs the checks that can decide on a run which has not ended, and notes what they read.

    A check is a pure function of the rows that it reads, and its `Timing` says how much their order matters. Runs that
    agree in these rows and in that much of their order get the same result, so the search has to judge only one of
    them.
    """

    def __init__(self, scope: BoundedSystem) -> None:
        names = checks_of_prefix(scope.plan.subject.check_names, scope.info)
        self.checks = {name: load_check(name, info=scope.info) for name in names}
        self.reads = dict.fromkeys((Timing.GLOBAL_ORDER, Timing.NODE_ORDER, Timing.NO_ORDER), Reads())
        """What the checks of each timing have read so far.

        The checks run in this order, and each entry includes those before it, because checks share caches. If a
        GLOBAL_ORDER check has read the operations, a NO_ORDER check may get them from a cache without our seeing it.
        """
        self.message_readers: set[str] = set()
        """The checks that have read the message log, which only a run on live nodes has."""
        self.misfits: dict[str, str] = {}
        """Why a check could not read a recording, by its name."""
        self.names_by_timing = {
            timing: [name for name, check in self.checks.items() if check.timing is timing] for timing in self.reads
        }

    def judge(self, rows: Recording, *, has_messages: bool) -> CheckVerdicts:
        """Return what the checks say. Raises the exception of a check that the user wrote."""
        recording = _WatchedRecording.of(rows)
        violated, passed = set(), set()
        for timing, names in self.names_by_timing.items():
            for name in names:
                result = run_check(name, self.checks[name], recording, partial(self.misfits.setdefault, name))
                if recording.pop_message_read():
                    self.message_readers.add(name)
                if name in self.message_readers and not has_messages:
                    continue  # Without the message log, its result means nothing.
                # `counts` says how much a check has compared, such as {"reads": 0}. We trust a check that counts
                # nothing.
                has_compared = not result.counts or any(result.counts.values())
                if result.result is Verdict.FAIL and not result.overdue:  # What is overdue may still happen.
                    violated.add(name)
                elif result.result is Verdict.PASS and has_compared:
                    passed.add(name)
            self.reads[timing] = recording.reads_added_to(self.reads[timing])
        return CheckVerdicts(frozenset(violated), frozenset(passed))


class _WatchedLog:
    """An attribute of a recording that notes when it is read."""

    def __set_name__(self, _owner: type, name: str) -> None:
        self._name = name

    def __get__(self, recording: "_WatchedRecording", _owner: type) -> Any:
        recording.logs_read.add(self._name)
        return vars(recording)[self._name]

    def __set__(self, recording: "_WatchedRecording", rows: object) -> None:
        vars(recording)[self._name] = rows


class _WatchedRecording(Recording):
    """A recording that knows which of its logs and events were read."""

    operations: Any = _WatchedLog()
    events: Any = _WatchedLog()
    faults: Any = _WatchedLog()
    messages: Any = _WatchedLog()

    @classmethod
    def of(cls, rows: Recording) -> Self:
        recording = cls(rows.info, rows.operations, rows.events, rows.faults, rows.messages)
        # The first call reads all events to index them, which must not count as a read by a check.
        names_read(recording)
        recording.logs_read.clear()
        return recording

    def reads_added_to(self, earlier: Reads) -> Reads:
        return Reads(earlier.names | names_read(self), earlier.logs | self.logs_read)

    def pop_message_read(self) -> bool:
        """Return whether the message log was read since the last call."""
        was_read = "messages" in self.logs_read
        self.logs_read.discard("messages")
        return was_read

    @cached_property
    def logs_read(self) -> set[str]:
        return set()
