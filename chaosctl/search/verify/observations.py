"""Turns what the nodes of a search did into a `Recording`, and runs the experiment's checks on it.

An *observation* is something that a check could read about a node, such as an event, an answer or a crash. `RunLog`
writes observations as the rows of an ordinary run. `Judge` runs the checks, and watches which rows they read, so that
the search can ignore the observations that no check reads.
"""

from functools import cache, cached_property, partial
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.analysis.checks import load_check
from chaosctl.analysis.checks.check import Timing, timing_of
from chaosctl.analysis.history.event_types.runner import Died, Exited, Killed, Ready, RunnerEvent, Started
from chaosctl.analysis.history.events import EventName, names_read
from chaosctl.analysis.history.files.recorder import Recorder
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import EventRow
from chaosctl.analysis.verdict.decide import checks_of_prefix, run_check
from chaosctl.analysis.verdict.result import Verdict
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.runner.cluster.listener import EventReport
from chaosctl.runner.cluster.members import INIT_CLIENT
from chaosctl.runner.cluster.router import Envelope, decode_header, decode_object
from chaosctl.runner.runtimes.runtime import KILLED_STATUS
from chaosctl.runner.workloads.operation_log import OperationLog, Sender, outcome_of, outcome_without_reply
from chaosctl.runner.workloads.workload import Outcome
from chaosctl.search.verify.scope import REQUEST_ID, BoundedSystem, CannotVerify
from chaosctl.support.units import NS_PER_MS

STEP_NS = NS_PER_MS
"""The time between two steps. It is made up, because the search chooses only their order."""

_RUNNER_EVENTS: dict[str, tuple[type[RunnerEvent], ...]] = {
    "crash": (Killed, Exited, Started),
    "ready": (Ready,),
    "exception": (Died,),
}
"""The events that the runner of an ordinary run would record for each of these kinds of observation."""

_decode_event = msgspec.json.Decoder(EventReport).decode

CRASH = Crash()


class NodeObservation(NamedTuple):
    """Something that a check could read about a node."""

    kind: Literal["event", "request", "answer", "crash", "ready", "exception"]
    name: str = ""
    """The name of the event, the client, or the text of the exception."""
    body: bytes = b""


def observation_in(envelope: Envelope, scope: BoundedSystem) -> NodeObservation | None:
    """Return what a line of a node shows to the checks, if anything. Raises CannotVerify if it is for nobody."""
    if envelope.dest not in (RUNNER, INIT_CLIENT, *scope.requests, *scope.nodes):
        raise CannotVerify(f"{envelope.src} sent a message to {envelope.dest!r}, which is neither a node nor a client.")
    if envelope.dest == RUNNER and decode_header(envelope.body).type == "event":
        return NodeObservation("event", _decode_event(envelope.body).event, bytes(envelope.body))
    if envelope.dest == INIT_CLIENT and decode_header(envelope.body).type == "init_ok":
        return NodeObservation("ready")
    if envelope.dest in scope.requests and decode_header(envelope.body).in_reply_to == REQUEST_ID:
        return NodeObservation("answer", envelope.dest, bytes(envelope.body))
    return None


class RunLog:
    """Writes observations as the rows of an ordinary run.

    An operation begins when its node receives it, and ends when a node answers it. A delay between client and node
    could only make the operation longer, which would give the checks more orders with which to explain its result. So
    the shortest operation is the strictest test, and we need not try such delays.
    """

    def __init__(self, scope: BoundedSystem, recorder: Recorder) -> None:
        self.recorder = recorder
        self.now_ns = 0
        self.message_count = 0
        self._scope = scope
        self._workload = scope.plan.workload
        self._operations = OperationLog(self._workload, lambda: self.now_ns, recorder.operation)
        self._waiting_clients: dict[str, Sender] = {}
        self._incarnations = dict.fromkeys(scope.nodes, 0)
        self._event_count = 0
        for node in scope.nodes:
            self._record_runner_event(Started, node)

    def add(self, node: str, observation: NodeObservation, cause: int = 0, timer: int = 0) -> None:
        """Record an observation at `now_ns`. For an event, `cause` and `timer` go into its `EventRow`."""
        kind, name, body = observation
        if kind == "event":
            self._record_event(node, _decode_event(body), cause, timer)
        elif kind == "request":
            sender = Sender(process=list(self._scope.requests).index(name), client_id=name)
            self._waiting_clients[name] = sender
            invocation = self._scope.requests[name].invocation
            self._operations.record_invocation(sender, node, invocation, self.now_ns, home="", region="")
        elif kind == "answer" and name in self._waiting_clients:  # Only the first answer counts.
            self._end(name, outcome_of(self._workload, self._scope.requests[name].invocation, decode_object(body)))
        elif kind == "crash":
            self._record_crash(node)
        elif kind == "ready":
            self._record_runner_event(Ready, node)
        elif kind == "exception":
            self._record_runner_event(Died, node, problem=True, why=name)

    def finish(self) -> Recording:
        """End the operations that have no answer, and return the recording."""
        self.now_ns += STEP_NS
        for client in list(self._waiting_clients):
            invocation = self._scope.requests[client].invocation
            self._end(client, outcome_without_reply(self._workload, invocation, "net-timeout"))
        return self.recorder.recording(
            msgspec.structs.replace(self._scope.info, load_end_ns=self.now_ns, end_ns=self.now_ns)
        )

    def _end(self, client: str, outcome: Outcome) -> None:
        request = self._scope.requests[client]
        self._operations.record_outcome(self._waiting_clients.pop(client), request.node, request.invocation, outcome)

    def _record_event(self, node: str, report: EventReport, cause: int, timer: int) -> None:
        self._event_count += 1
        report.id = report.id or f"{node}/{self._incarnations[node]}/{self._event_count}"  # The model has no IDs.
        row = report.as_row(self.now_ns, node, cause, timer)
        row.after_message = self.message_count
        self.recorder.event(row)

    def _record_crash(self, node: str) -> None:
        occurrence = sum(self._incarnations.values())
        fault = partial(FaultRow, occurrence=occurrence, name=CRASH.kind, fault=CRASH, targets=[node])
        self.recorder.fault(fault(time=self.now_ns, phase="applied"))
        self._record_runner_event(Killed, node)
        self._record_runner_event(Exited, node, status=KILLED_STATUS)
        self.now_ns += STEP_NS
        self._incarnations[node] += 1
        self._record_runner_event(Started, node)
        self.recorder.fault(fault(time=self.now_ns, phase="healed", touched=1))

    def _record_runner_event(self, kind: type[RunnerEvent], node: str, **fields: Any) -> None:
        row = EventRow(time=self.now_ns, node=node, event=kind.event_name(), role=RUNNER)
        row.after_message = self.message_count
        row.fields = {"incarnation": self._incarnations[node], **fields}
        self.recorder.event(row)


class CheckVerdicts(NamedTuple):
    """The names of the checks that a run has violated, and of those that compared something and passed."""

    violated: frozenset[str]
    passed: frozenset[str]

    def of(self, names: list[str]) -> "CheckVerdicts":
        """Return the verdicts of only these checks."""
        return _shared_judgement(self.violated.intersection(names), self.passed.intersection(names))


# A search keeps very many verdicts, of which few differ, so equal verdicts share one object.
_shared_judgement = cache(CheckVerdicts)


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
        self.checks = {name: load_check(name, pattern=scope.info.pattern) for name in names}
        self.reads = dict.fromkeys((Timing.GLOBAL_ORDER, Timing.NODE_ORDER, Timing.NO_ORDER), Reads())
        """What the checks of each timing have read so far.

        Each entry includes the entries before it. Checks share caches, so a later check may use rows that only an
        earlier check was seen to read.
        """
        self.message_readers: set[str] = set()
        """The checks that have read the message log, which only a run on live nodes has."""
        self.misfits: dict[str, str] = {}
        """Why a check could not read a recording, by its name."""
        self.names_by_timing = {
            timing: [name for name, check in self.checks.items() if timing_of(check) is timing] for timing in self.reads
        }

    def judge(self, rows: Recording, *, has_messages: bool) -> CheckVerdicts:
        """Return what the checks say. Raises the exception of a check that the user wrote."""
        recording = _WatchedRecording(rows.info, rows.operations, rows.events, rows.faults, rows.messages)
        # Both sets belong to the recording, and grow as the checks below read it.
        asked_for = names_read(recording)
        logs_read = recording.logs_read
        # `names_read` has read the events to index them, which must not count as a read by a check.
        logs_read.clear()

        violated, compared = set(), set()
        for timing, names in self.names_by_timing.items():
            for name in names:
                result = run_check(name, self.checks[name], recording, partial(self.misfits.setdefault, name))
                if "messages" in logs_read:
                    logs_read.remove("messages")  # So that we see whether the next check reads them too.
                    self.message_readers.add(name)
                if name in self.message_readers and not has_messages:
                    continue
                # `counts` says how much a check has compared, such as {"reads": 0}. We trust a check that counts
                # nothing.
                has_compared = not result.counts or any(result.counts.values())
                if result.result is Verdict.FAIL and not result.overdue:  # What is overdue may still happen.
                    violated.add(name)
                elif result.result is Verdict.PASS and has_compared:
                    compared.add(name)
            self.reads[timing] = Reads(self.reads[timing].names | asked_for, self.reads[timing].logs | logs_read)
        return CheckVerdicts(frozenset(violated), frozenset(compared))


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
    operations: Any = _WatchedLog()
    events: Any = _WatchedLog()
    faults: Any = _WatchedLog()
    messages: Any = _WatchedLog()

    @cached_property
    def logs_read(self) -> set[str]:
        return set()
