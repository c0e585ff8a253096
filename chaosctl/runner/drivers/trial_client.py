"""Sends single requests to an otherwise idle application, and watches the messages and effects that they cause.

An application rarely falls completely silent, because workers poll and pools send pings. So before the first trial,
the warm-up learns which kinds of messages occur without a request. The waits here ignore these *background*
messages.
"""

from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.history.records import Operation, UnservedOperation
from chaosctl.experiment.placement import NodesByRole
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.runner.application.application import Application
from chaosctl.runner.cluster.members import Members
from chaosctl.runner.recording.clock import RunClock
from chaosctl.runner.workloads.clients import BACKOFF_NS, Clients
from chaosctl.runner.workloads.workload import Invocation, Workload
from chaosctl.support.units import NS_PER_MS, NS_PER_S

CLIENTS_NAME = "clients"
"""Takes the place of a service's name if a message comes from a client or goes to one."""

MAX_MESSAGES = 50_000
"""Only the newest messages are kept."""

QUIET_NS = 80 * NS_PER_MS
"""A pause of this length in its messages suggests that a request is over."""

MIN_WAIT_LIMIT_NS = 2 * NS_PER_S

WAIT_LIMIT_FACTOR = 3
"""The wait limit grows to this multiple of the slowest request without a fault."""

MISSING_EFFECTS = UnservedOperation("The application", "new requests completely", "their effects stayed away.")
"""Reads in a report as: The application did not serve new requests completely."""


class MessageKind(NamedTuple):
    """A label on the link between two services. Replicas and connections make no difference."""

    source: str
    dest: str
    label: str

    def __str__(self) -> str:
        return f"{self.source} -> {self.dest}: {self.label}"


@dataclass
class TrialClient:
    """The client of trials. It must see every labelled message and every outcome of an operation."""

    application: Application
    workload: Workload
    placement: NodesByRole
    clients: Clients
    members: Members
    clock: RunClock

    def __post_init__(self) -> None:
        self.background_kinds: set[MessageKind] = set()
        """The kinds of messages that occur without requests, such as polls."""
        self.wait_limit_ns = MIN_WAIT_LIMIT_NS
        """Bounds each wait for something that may never happen. It is far longer than a healthy request takes."""
        self._service_of_node = {node: name for name, nodes in self.placement.items() for node in nodes}
        self._messages: deque[LabelledMessage] = deque(maxlen=MAX_MESSAGES)
        # How each attempt ended, by `id(invocation)`. Two attempts of one request may compare equal, so the invocation
        # itself cannot be the key.
        self._attempt_results: dict[int, Operation] = {}
        self._last_activity_ns = 0

    def saw_message(self, message: LabelledMessage) -> None:
        if self.application.journal.has_begun:
            self._messages.append(message)
            if not self.is_background(message):
                self._last_activity_ns = message.time_ns

    def saw_outcome(self, invocation: Invocation, _node: str, _sent_ns: int, row: Operation) -> None:
        self._attempt_results[id(invocation)] = row

    def raise_wait_limit(self, healthy_request_ns: int) -> None:
        """Make the wait limit fit a request that took this long without a fault."""
        self.wait_limit_ns = max(self.wait_limit_ns, WAIT_LIMIT_FACTOR * healthy_request_ns)

    def kind_of(self, message: LabelledMessage) -> MessageKind:
        source = self._service_of_node.get(message.source, CLIENTS_NAME)
        dest = self._service_of_node.get(message.dest, CLIENTS_NAME)
        return MessageKind(source, dest, message.label)

    def is_background(self, message: LabelledMessage) -> bool:
        """Return whether a message carries no request's ID, and its kind also occurs in the idle application."""
        return not message.ids and self.kind_of(message) in self.background_kinds

    def messages_since(self, time_ns: int) -> list[LabelledMessage]:
        return [message for message in self._messages if message.time_ns >= time_ns]

    def new_requests(self, operation: str) -> list[Invocation]:
        """Return a request with a new ID for each replica that serves the operation."""
        example = self.workload.scripted(operation, None)  # Never sent: it only shows which service to ask.
        service = self._service_of_node[example.node or ""]
        replicas = self.placement[service]
        return [replace(self.workload.scripted(operation, None), node=node) for node in replicas]

    async def send(self, request: Invocation) -> Operation:
        """Send a request with the retries that the file allows, and return how its first attempt ended."""
        first_attempt = await self._attempt(request)
        last_attempt = first_attempt
        while not last_attempt.is_answer and (retry := self.workload.retry(request)):
            request = replace(retry, retries=request.retries + 1, probe=True)
            await self.clock.sleep(request.retries * BACKOFF_NS)
            await self.wait_for_restarts()  # Otherwise the speed of a restart would decide whether retries get through.
            last_attempt = await self._attempt(request)
        return first_attempt

    async def wait_for_restarts(self) -> None:
        """Wait until every node listens, unless one is gone for good."""

        def is_any_down() -> bool:
            return not all(map(self.members.is_listening, self.members.names)) and not self.members.has_lost_node

        await self.clock.wait_while(is_any_down, timeout_ns=self.members.init_timeout_ns)

    def silence_ns(self) -> int:
        """Return for how long there have been only background messages."""
        return self.clock.now_ns() - self._last_activity_ns

    async def wait_for_quiet(self, timeout_ns: int, quiet_ns: int = QUIET_NS) -> None:
        await self.clock.wait_while(lambda: self.silence_ns() < quiet_ns, timeout_ns=timeout_ns)

    async def read_until(self, is_done: Callable[[], bool], timeout_ns: int) -> bool:
        """Read the effects until `is_done` or the timeout, and return whether it is done."""
        deadline_ns = self.clock.now_ns() + timeout_ns
        while True:
            # Read when the work seems to be over, but do not wait long for an application that is never quiet.
            await self.wait_for_quiet(timeout_ns=4 * QUIET_NS)
            if await self.application.refresh() and is_done():
                return True
            if self.clock.now_ns() >= deadline_ns:
                return False
            await self.clock.sleep(QUIET_NS // 2)

    def are_complete(self, keys: Collection[str]) -> bool:
        """Return whether none of the requests with these IDs lacked an effect when the effects were last read."""
        traces = self.application.traces
        return not any(trace.is_incomplete for trace in traces if trace.attempt and trace.attempt.key in keys)

    def outcome_of(self, key: str) -> str | None:
        """Return the outcome, such as "paid", that the request with this ID had when the effects were last read."""
        traces = self.application.traces
        return next((trace.outcome for trace in traces if trace.attempt and trace.attempt.key == key), None)

    async def probe(self, timeout_ns: int) -> list[UnservedOperation]:
        """Return what still fails, or nothing once the application works. This is the `Wait` of trials.

        Each round sends a new request of each operation to each replica. The application works if all probes of one
        round are answered and have their effects.
        """
        deadline_ns = self.clock.now_ns() + timeout_ns
        wait_ns = self.wait_limit_ns
        answered_rounds: list[list[str]] = []  # The request IDs of each round. An earlier round may complete late.

        def is_any_round_complete() -> bool:
            return any(self.are_complete(keys) for keys in answered_rounds)

        while True:
            operations = self.application.experiment.system.operations()
            probes = [request for operation in operations for request in self.new_requests(operation)]
            unserved = await self._send_probes(probes)
            if unserved:
                await self.clock.sleep(BACKOFF_NS)
            else:
                answered_rounds.append([probe.value for probe in probes])
                if await self.read_until(is_any_round_complete, wait_ns):
                    return []
                unserved = [MISSING_EFFECTS]
                # Each round adds work for workers that are already behind, so wait twice as long before the next.
                wait_ns = min(2 * wait_ns, deadline_ns - self.clock.now_ns())
            if self.clock.now_ns() >= deadline_ns:
                return unserved

    async def _send_probes(self, probes: list[Invocation]) -> list[UnservedOperation]:
        """Return the probes whose first attempt failed. A retry at another replica would hide a dead one."""
        unserved = []
        for probe in probes:
            first_attempt = await self.send(probe)
            if not first_attempt.is_answer:
                error = ": ".join(str(part) for part in first_attempt.error or ())
                unserved.append(UnservedOperation(probe.node or "", probe.f, error, is_required=True))
        return unserved

    async def _attempt(self, request: Invocation) -> Operation:
        """Send a request once, and return how it ended."""
        # Python reuses the id of a freed object, so a result of some older invocation may be stored under this one.
        self._attempt_results.pop(id(request), None)
        self.clients.send_scripted(request)
        await self.clock.wait_while(lambda: id(request) not in self._attempt_results)
        return self._attempt_results.pop(id(request))
