"""Turns what the nodes of a search did into a `Recording`, and holds that against the experiment's checks."""

from collections.abc import Iterator
from functools import partial
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.analysis.checks import load_check
from chaosctl.analysis.checks.check import Timing, timing_of
from chaosctl.analysis.history.event_types.runner import Died, Exited, Killed, Ready, RunnerEvent, Started
from chaosctl.analysis.history.events import EventName, names_read
from chaosctl.analysis.history.files.recorder import Recorder
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import EventRow, FaultRow, MessageRow
from chaosctl.analysis.verdict.decide import checks_of_prefix, run_check
from chaosctl.analysis.verdict.result import Verdict
from chaosctl.node.messages import RUNNER
from chaosctl.runner.cluster.listener import EventReport
from chaosctl.runner.cluster.members import INIT_CLIENT
from chaosctl.runner.cluster.router import Envelope, decode_header, decode_object
from chaosctl.runner.runtimes.runtime import KILLED_STATUS
from chaosctl.runner.workloads.operation_log import OperationLog, Sender, outcome_of, outcome_without_reply
from chaosctl.runner.workloads.workload import Outcome
from chaosctl.search.verify.scope import Scope
from chaosctl.support.units import NS_PER_MS

STEP_NS = NS_PER_MS
"""The time between two steps. It is made up, because the search chooses only their order."""

_decode_event = msgspec.json.Decoder(EventReport).decode


class Observation(NamedTuple):
    """Something that a check could read about a node."""

    kind: Literal["event", "request", "answer", "crash", "ready", "exception"]
    name: str = ""
    """The name of the event, the client, or the text of the exception."""
    body: bytes = b""


def observation_in(envelope: Envelope, scope: Scope) -> Observation | None:
    """Return what a line of a node shows to the checks, or None for a message to a node or a report of a sync."""
    if envelope.dest == RUNNER and decode_header(envelope.body).type == "event":
        return Observation("event", _decode_event(envelope.body).event, bytes(envelope.body))
    if envelope.dest == INIT_CLIENT and decode_header(envelope.body).type == "init_ok":
        return Observation("ready")
    if envelope.dest in scope.requests and decode_header(envelope.body).in_reply_to == 1:
        return Observation("answer", envelope.dest, bytes(envelope.body))
    return None


class RunLog:
    """Writes observations as the rows of an ordinary run.

    An operation begins when its node receives it, and ends when a node answers it. No client could see a shorter one,
    and the shortest is the hardest to explain, so this covers every delay between clients and nodes.
    """

    def __init__(self, scope: Scope, recorder: Recorder) -> None:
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

    def add(self, node: str, observation: Observation, cause: int = 0, timer: int = 0) -> None:
        """Record an observation at `now_ns`. `cause` and `timer` are those of an event, as in `EventRow`."""
        kind, name, body = observation
        if kind == "event":
            self._record_event(node, _decode_event(body), cause, timer)
        elif kind == "request":
            sender = self._waiting_clients[name] = Sender(list(self._scope.requests).index(name), name)
            invocation = self._scope.requests[name].invocation
            self._operations.record_invocation(sender, node, invocation, self.now_ns, home="", region="")
        elif kind == "answer" and name in self._waiting_clients:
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
        self._operations.record_outcome(self._waiting_clients.pop(client), request.node, request.invocation, outcome, 0)

    def _record_event(self, node: str, report: EventReport, cause: int, timer: int) -> None:
        self._event_count += 1
        incarnation = self._incarnations[node]
        row = EventRow(
            time=self.now_ns,
            node=node,
            event=report.event,
            role=report.role,
            incarnation=incarnation,
            id=report.id or f"{node}/{incarnation}/{self._event_count}",
            after_message=self.message_count,
            cause=cause,
            timer=timer,
            durable=report.durable,
            ahead_of_disk=report.ahead_of_disk,
            fields=report.fields,
        )
        self.recorder.event(row)

    def _record_crash(self, node: str) -> None:
        occurrence = sum(self._incarnations.values())
        fault = partial(FaultRow, occurrence=occurrence, name="crash", kind="crash", targets=[node])
        self.recorder.fault(fault(time=self.now_ns, phase="applied", details={"disk": "keep"}))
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


class Judgement(NamedTuple):
    """The names of the checks that a run has violated, and of those that compared something and passed."""

    violated: frozenset[str]
    passed: frozenset[str]


class Reads(NamedTuple):
    """The events that some checks have asked for."""

    names: frozenset[EventName] = frozenset()
    has_all: bool = False
    """Whether a check has gone through `Recording.events` itself."""

    def includes(self, observation: Observation) -> bool:
        if self.has_all or observation.kind in ("request", "answer"):
            return True
        if observation.kind == "event":
            return (observation.name, False) in self.names
        return any(name.from_runner for name in self.names)


class Judge:
    """Runs the checks that can decide on a run which has not ended, and notes what they read.

    A check is a pure function. So it gives one result for all runs that agree in what it has read, and the search has
    to judge only one of them.
    """

    def __init__(self, scope: Scope) -> None:
        names = checks_of_prefix(scope.plan.subject.check_names, scope.info)
        self.checks = {name: load_check(name) for name in names}
        self._global_names = [name for name in names if timing_of(self.checks[name]) is Timing.GLOBAL_ORDER]
        self._other_names = [name for name in names if name not in self._global_names]
        self.reads = Reads()
        """What any check has read so far."""
        self.global_reads = Reads() if self._global_names else None
        """What the checks have read that need the order across nodes. None if there is no such check."""
        self.message_readers: set[str] = set()
        """The checks that have read the message log, which only a run on live nodes has."""
        self.misfits: dict[str, str] = {}
        """Why a check could not read a recording, by its name."""

    def judge(self, recording: Recording, *, has_messages: bool) -> Judgement:
        """Return what the checks say. Raises the exception of a check that the user wrote."""
        asked_for = names_read(recording)
        watched = _WatchedRows(recording)
        verdicts = {name: self._verdict(name, recording, watched) for name in self._global_names}
        if self.global_reads is not None:
            self.global_reads = watched.added_to(self.global_reads, asked_for)
        verdicts |= {name: self._verdict(name, recording, watched) for name in self._other_names}
        self.reads = watched.added_to(self.reads, asked_for)

        valid = [name for name in verdicts if has_messages or name not in self.message_readers]
        return Judgement(
            violated=frozenset(name for name in valid if verdicts[name] is Verdict.FAIL),
            passed=frozenset(name for name in valid if verdicts[name] is Verdict.PASS),
        )

    def _verdict(self, name: str, recording: Recording, watched: "_WatchedRows") -> Verdict:
        watched.were_messages_read = False
        result = run_check(name, self.checks[name], recording, partial(self.misfits.setdefault, name))
        if watched.were_messages_read:
            self.message_readers.add(name)
        return Verdict.UNKNOWN if result.overdue else result.result  # What is overdue may still happen.


class _WatchedRows:
    """Takes the place of the events and the messages of a recording, to notice who goes through them."""

    def __init__(self, recording: Recording) -> None:
        self.were_messages_read = False
        self._were_events_read = False
        self._events, self._messages = recording.events, recording.messages
        recording.events, recording.messages = self, self._read_messages

    def __iter__(self) -> Iterator[EventRow]:
        self._were_events_read = True
        return iter(self._events)

    def added_to(self, earlier: Reads, names: set[EventName]) -> Reads:
        return Reads(earlier.names | names, earlier.has_all or self._were_events_read)

    def _read_messages(self) -> Iterator[MessageRow]:
        self.were_messages_read = True
        return self._messages()
