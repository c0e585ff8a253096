"""Sends single requests to an otherwise idle application, and watches the messages and effects that they cause."""

from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.history.records import Operation
from chaosctl.network.labelled import LabelledMessage
from chaosctl.runner.application import Application
from chaosctl.runner.clock import RunClock
from chaosctl.runner.members import Members
from chaosctl.runner.plan import Plan
from chaosctl.workloads.clients import BACKOFF_NS, Clients
from chaosctl.workloads.workload import Invocation

CLIENTS = "clients"

MAX_MESSAGES = 50_000
"""Only the newest messages are kept."""

QUIET_NS = 80_000_000
"""A pause of this length in its messages suggests that a request is over."""


class MessageKind(NamedTuple):
    """A label on the link between two services. Replicas and connections make no difference."""

    source: str
    dest: str
    label: str

    def __str__(self) -> str:
        return f"{self.source} -> {self.dest}: {self.label}"


@dataclass
class Requests:
    """The client of trials. `idle` has the kinds of messages that occur without requests, such as polls."""

    plan: Plan
    application: Application
    clients: Clients
    members: Members
    clock: RunClock

    def __post_init__(self) -> None:
        self.idle: set[MessageKind] = set()
        self._services = {node: name for name, nodes in self.plan.placement.items() for node in nodes}
        self._messages: deque[LabelledMessage] = deque(maxlen=MAX_MESSAGES)
        self._outcomes: dict[int, Operation] = {}  # By the identity of the invocation: a repeated request is equal.
        self._busy_ns = 0

    def saw_message(self, message: LabelledMessage) -> None:
        if self.application.journal.zero_ns is not None:
            self._messages.append(message)
            if not self.is_background(message):
                self._busy_ns = message.time_ns

    def saw_outcome(self, invocation: Invocation, _node: str, _sent_ns: int, row: Operation) -> None:
        self._outcomes[id(invocation)] = row

    def kind_of(self, message: LabelledMessage) -> MessageKind:
        source, dest = (self._services.get(end, CLIENTS) for end in (message.source, message.dest))
        return MessageKind(source, dest, message.label)

    def is_background(self, message: LabelledMessage) -> bool:
        return not message.ids and self.kind_of(message) in self.idle

    def messages_since(self, time_ns: int) -> list[LabelledMessage]:
        return [message for message in self._messages if message.time_ns >= time_ns]

    def new(self, operation: str) -> list[Invocation]:
        """Return a request with a new ID for each replica that serves the operation."""
        service = self._services[self.plan.workload.scripted(operation, None).node or ""]
        replicas = self.plan.placement[service]
        return [replace(self.plan.workload.scripted(operation, None), node=node) for node in replicas]

    async def send(self, request: Invocation) -> Operation:
        """Send a request with the retries that the file allows, and return how its first attempt ended."""
        first = last = await self._attempt(request)
        while not last.is_answer and (retry := self.plan.workload.retry(request)):
            request = replace(retry, retries=request.retries + 1, probe=True)
            await self.clock.sleep(request.retries * BACKOFF_NS)
            await self.wait_for_restarts()  # Otherwise the speed of a restart would decide whether retries get through.
            last = await self._attempt(request)
        return first

    async def wait_for_restarts(self) -> None:
        def is_any_down() -> bool:
            return not all(map(self.members.is_listening, self.plan.nodes)) and not self.members.is_any_gone()

        await self.clock.wait_while(is_any_down, timeout_ns=self.members.init_timeout_ns)

    def silence_ns(self) -> int:
        """Return for how long there have been only background messages."""
        return self.clock.now_ns() - self._busy_ns

    async def wait_for_quiet(self, timeout_ns: int, quiet_ns: int = QUIET_NS) -> None:
        await self.clock.wait_while(lambda: self.silence_ns() < quiet_ns, timeout_ns=timeout_ns)

    async def read_until(self, is_done: Callable[[], bool], timeout_ns: int) -> bool:
        """Read the effects until `is_done` or the timeout, and return whether it is done."""
        deadline_ns = self.clock.now_ns() + timeout_ns
        while True:
            await self.wait_for_quiet(4 * QUIET_NS)
            if await self.application.refresh() and is_done():
                return True
            if self.clock.now_ns() >= deadline_ns:
                return False
            await self.clock.sleep(QUIET_NS // 2)

    def are_complete(self, keys: Collection[str]) -> bool:
        """Return whether none of these requests lacked an effect in the latest reading."""
        traces = self.application.traces
        return not any(trace.is_incomplete for trace in traces if trace.attempt and trace.attempt.key in keys)

    def outcome_of(self, key: str) -> str | None:
        """Return the name of a request's outcome in the latest reading, if it had one."""
        traces = self.application.traces
        return next((trace.outcome for trace in traces if trace.attempt and trace.attempt.key == key), None)

    async def _attempt(self, request: Invocation) -> Operation:
        self._outcomes.pop(id(request), None)  # Left by an earlier object at the same address.
        self.clients.script(request)
        await self.clock.wait_while(lambda: id(request) not in self._outcomes)
        return self._outcomes.pop(id(request))
