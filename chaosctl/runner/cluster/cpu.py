"""The processors of simulated nodes (`[cpu]`): each message that a node receives or sends takes the same time.

A node works on one message at a time, as an event loop does, and sends what it has written before it reads on:

    network, timers --> inbox --> receive --> the node's handler --> outbox --> send --> network

So with `message = "5ms"`, a request and its answer take 10 ms, and a node serves 100 requests per second. That is the
model of A. Ailijiang, A. Charapko, M. Demirbas, "Dissecting the Performance of Strongly-Consistent Replication
Protocols" (2019), section 3. Events and messages between the roles of one node cost nothing. A timer costs nothing
either, but it waits its turn in the inbox, so a busy node sends its heartbeats late. The outbox needs no limit: while
the node has something to send, it handles no message or timer that could add more.

The message log has a message as sent when it leaves the outbox, and as delivered when the handler gets it. A pause
freezes the processor. A crash empties both queues, so a message that was still in the outbox was never sent.
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, cast

from chaosctl.experiment.pattern_model import CpuTable
from chaosctl.faults.network.link import MessageInTransit
from chaosctl.faults.network.network import Delivery, Network
from chaosctl.recording.event_types.runner import CpuUsed
from chaosctl.runner.cluster.maelstrom_services import Service
from chaosctl.runner.cluster.members import INIT_CLIENT, Members
from chaosctl.runner.cluster.router import Envelope, Router, RoutingFields
from chaosctl.runner.journaling.journal import Journal
from chaosctl.runner.runtimes.runtime import Runtime, TimerHandle
from chaosctl.support.units import NS_PER_MS, to_ns

if TYPE_CHECKING:
    from chaosctl.runner.runtimes.simulation import Simulation

SAMPLE_INTERVAL_NS = 100 * NS_PER_MS
"""How often the use of each processor is recorded."""


class CpuRouter(Router):
    """A router that passes each message through the processors of its sender and of its receiver."""

    def __init__(
        self,
        table: CpuTable,
        runtime: Runtime,
        network: Network,
        members: Members,
        journal: Journal,
        maelstrom_services: Mapping[str, Service],
    ) -> None:
        super().__init__(runtime, network, members, journal, maelstrom_services)
        self._cpus = {node: Cpu(node, table, journal) for node in members.names}
        cast("Simulation", runtime).queue_timer = lambda node, fire: self._cpus[node].queue_timer(fire)
        members.on_pause = lambda node: self._cpus[node].pause()
        members.on_resume = lambda node: self._cpus[node].resume()
        members.on_exit = lambda node: self._cpus[node].crash()
        members.after_sends = lambda node, action: self._cpus[node].after_sends(action)

    def _route_by_destination(self, node: str, envelope: Envelope, header: RoutingFields, line: bytes) -> None:
        send = partial(super()._route_by_destination, node, envelope, header, line)
        if envelope.dest in (node, INIT_CLIENT):
            send()
        else:
            self._cpus[node].send(send)

    def _receive(self, message: MessageInTransit, line: bytes, delivery: Delivery, now_ns: int) -> None:
        receive = partial(super()._receive, message, line, delivery)
        node = message.dest
        if node == message.source or node not in self._cpus or not self._members.is_listening(node):
            receive(now_ns)
            return
        drop = partial(self._log_dropped, message, faults=list(delivery.faults))
        self._cpus[node].receive(lambda: receive(self.runtime.now_ns()), drop)


class _Job(NamedTuple):
    """A message or a timer that waits for the processor."""

    since_ns: int
    cost_ns: int
    finish: Callable[[], None]
    drop: Callable[[str], None] | None = None
    """The function that logs why a received message was lost. It is None for a timer and for an outgoing message."""


class Cpu:
    """The processor of one node.

    It has its own clock, `_now_ns`, which stands still while the node is paused. So a pause counts neither as busy time
    nor as time that a job has waited.

    A job stays first in its queue while it is under way. `_start_next` points `_current` at that queue and sets a
    timer, at which `_finish` removes the job. A pause cancels only the timer, which `resume` sets for the time that is
    left. `_stop` also clears `_current`, so a job that is still queued starts over.
    """

    def __init__(self, node: str, table: CpuTable, journal: Journal) -> None:
        self._node = node
        self._cost_ns = to_ns(table.message)
        self._queue_limit = table.queue
        self._journal = journal
        self._runtime = journal.runtime

        self._inbox: deque[_Job] = deque()
        self._queue_length = 0  # The messages in the inbox, without the timers.
        self._outbox: deque[_Job] = deque()
        self._current: deque[_Job] | None = None  # The inbox or the outbox, if its first job is under way.
        self._started_ns = 0
        self._timer: TimerHandle | None = None
        self._paused_at_ns: int | None = None
        self._paused_total_ns = 0

        self._counted_until_ns = 0
        self._sample = self._begin_sample()

    # Work.

    def receive(self, deliver: Callable[[], None], drop: Callable[[str], None]) -> None:
        """Call `deliver` once the node has read a message, or else `drop` with the reason for the message log."""
        if self._queue_length >= self._queue_limit:
            # A drop during a pause is not counted, because it does not show a lack of capacity.
            if self._paused_at_ns is None:
                self._sample.dropped += 1
            drop("inbox-full")
            return
        self._inbox.append(_Job(self._now_ns(), self._cost_ns, deliver, drop))
        self._queue_length += 1
        self._sample.queue = max(self._sample.queue, self._queue_length)
        self._start_next()

    def queue_timer(self, fire: Callable[[], None]) -> None:
        """Call `fire` once the node has done the work that came before."""
        self._inbox.append(_Job(self._now_ns(), 0, fire))
        self._start_next()

    def send(self, transmit: Callable[[], None]) -> None:
        """Call `transmit` once the node has sent a message, unless it crashes before."""
        self._outbox.append(_Job(self._now_ns(), self._cost_ns, transmit))
        if self._current is self._inbox and self._started_ns == self._now_ns():
            # `_finish` starts the next job of the inbox before the handler of the previous job runs. What that handler
            # sends must come first, so we put off the job that has only just begun.
            self._stop()
        self._start_next()

    def after_sends(self, action: Callable[[], None]) -> None:
        """Call `action` once the messages that are in the outbox now have been sent, unless the node crashes before."""
        if self._outbox:
            self._outbox.append(_Job(self._now_ns(), 0, action))
        else:
            action()

    def _start_next(self) -> None:
        if self._current is None and (self._outbox or self._inbox):
            self._count_busy_time()
            self._current = self._outbox or self._inbox
            self._started_ns = self._now_ns()
            self._set_timer()

    def _set_timer(self) -> None:
        if self._current and self._paused_at_ns is None:
            remaining_ns = self._started_ns + self._current[0].cost_ns - self._now_ns()
            self._timer = self._runtime.call_at(self._runtime.now_ns() + remaining_ns, self._finish)

    def _finish(self) -> None:
        assert self._current, "whatever stops a job cancels its timer"
        job = self._current.popleft()
        is_received_message = job.drop is not None
        if is_received_message:
            self._queue_length -= 1
        self._sample.wait_ns = max(self._sample.wait_ns, self._started_ns - job.since_ns)
        self._stop()
        self._start_next()
        job.finish()  # Last, because a message may trigger a fault that pauses this node.

    def _stop(self) -> None:
        self._count_busy_time()
        self._current = None
        if self._timer is not None:
            self._timer.cancel()

    # Faults.

    def pause(self) -> None:
        self._paused_at_ns = self._runtime.now_ns()
        if self._timer is not None:
            self._timer.cancel()

    def resume(self) -> None:
        if self._paused_at_ns is not None:
            self._paused_total_ns += self._runtime.now_ns() - self._paused_at_ns
            self._paused_at_ns = None
            self._set_timer()

    def crash(self) -> None:
        """Forget all work, and a pause, so that the next incarnation starts idle."""
        self._stop()
        self.resume()
        for job in self._inbox:
            if job.drop:
                job.drop("dest-dead")
        self._inbox.clear()
        self._outbox.clear()
        self._queue_length = 0

    def _now_ns(self) -> int:
        """Return the time without all pauses."""
        until_ns = self._runtime.now_ns() if self._paused_at_ns is None else self._paused_at_ns
        return until_ns - self._paused_total_ns

    # Recording.

    def _begin_sample(self) -> "_Sample":
        self._runtime.call_at(self._runtime.now_ns() + SAMPLE_INTERVAL_NS, self._record_sample)
        return _Sample(queue=self._queue_length)

    def _record_sample(self) -> None:
        self._count_busy_time()
        self._journal.event(CpuUsed, node=self._node, length_ns=SAMPLE_INTERVAL_NS, **asdict(self._sample))
        self._sample = self._begin_sample()

    def _count_busy_time(self) -> None:
        now_ns = self._now_ns()
        if self._current is not None:
            self._sample.busy_ns += now_ns - self._counted_until_ns
        self._counted_until_ns = now_ns


@dataclass
class _Sample:
    """The fields of the next `CpuUsed`, so far."""

    busy_ns: int = 0
    queue: int = 0
    wait_ns: int = 0
    dropped: int = 0
