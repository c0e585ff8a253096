"""Turns what the nodes of a search did into a `Recording`, which the experiment's checks can read.

An *observation* is something that a check could read about a node, such as an event, an answer or a crash. `RunLog`
writes observations as the rows of an ordinary run.
"""

from functools import partial
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.faults.node_faults import Crash
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import RUNNER
from chaosctl.recording.event_types.runner import Died, Exited, Killed, Ready, RunnerEvent, Started
from chaosctl.recording.files.recorder import Recorder
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import EventRow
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
        match observation:
            case ("event", _, body):
                self._record_event(node, _decode_event(body), cause, timer)
            case ("request", client, _):
                sender = Sender(process=list(self._scope.requests).index(client), client_id=client)
                self._waiting_clients[client] = sender
                invocation = self._scope.requests[client].invocation
                self._operations.record_invocation(sender, node, invocation, self.now_ns, home="", region="")
            case ("answer", client, body) if client in self._waiting_clients:  # Only the first answer counts.
                invocation = self._scope.requests[client].invocation
                self._end(client, outcome_of(self._workload, invocation, decode_object(body)))
            case ("crash", _, _):
                self._record_crash(node)
            case ("ready", _, _):
                self._record_runner_event(Ready, node)
            case ("exception", error_text, _):
                self._record_runner_event(Died, node, problem=True, why=error_text)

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
