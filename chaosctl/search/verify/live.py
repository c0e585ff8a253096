"""Runs a list of steps on live nodes: unchanged `Node`s with real IDs, seeded random numbers and one common clock.

Nothing is hashed, cached or left out here. So a violation counts only once it has happened on live nodes, and a
mistake of the model cannot blame a correct protocol.

A `Step` is one input of one node: a message arrives, a timer fires, a slow sync ends, or the node crashes and restarts.
A step with `crash_at` is *cut off*: the node crashes at that point of its code, and the next step restarts it.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Self

import msgspec

from chaosctl.analysis.history.files.recorder import Recorder
from chaosctl.analysis.history.files.search_documents import Step
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import MessageRow
from chaosctl.node.host import ArmedPoint
from chaosctl.node.stepper import Timer
from chaosctl.runner.cluster.router import Envelope, decode_envelope, decode_header, sent_row
from chaosctl.search.verify.machine import Machine, check_sync_count, timer_length_ns
from chaosctl.search.verify.observations import STEP_NS, NodeObservation, RunLog, observation_in
from chaosctl.search.verify.order import Position
from chaosctl.search.verify.scope import BoundedSystem

_ID_FIELD = re.compile(r',"(?:msg_id|in_reply_to)":\d+')


@dataclass(eq=False, slots=True)
class SentMessage:
    """A message to another node, or a request of a client."""

    step: Step
    """The step that delivers it."""
    line: bytes
    id: int = 0
    """Its ID in the message log. A client's request gets it when it first arrives."""
    position: Position | None = None
    arrivals: int = 0


class LiveRun:
    """The nodes of one run, which starts with its `with` block."""

    def __init__(self, scope: BoundedSystem, seed: int, recorder: Recorder | None = None) -> None:
        self.scope = scope
        self.seed = seed
        self.log = RunLog(scope, recorder or Recorder.in_memory())
        self.steps: list[Step] = []
        """The steps that were taken."""
        self.messages: list[SentMessage] = []
        """All messages that can arrive, oldest first."""
        self.machines = {node: _LiveMachine(self, node) for node in scope.nodes}
        self._copies: Counter[Step] = Counter()
        self._by_link_and_type: defaultdict[tuple[str, str, str], list[SentMessage]] = defaultdict(list)

    def __enter__(self) -> Self:
        for request in self.scope.requests.values():
            self._offer(decode_envelope(request.line), request.line, message_id=0)
        for machine in self.machines.values():
            machine.restart()
            self._finish_syncs(machine, limit=None)
        return self

    def __exit__(self, *_error: object) -> None:
        for machine in self.machines.values():
            machine.close()

    def play(self, steps: Iterable[Step]) -> Recording:
        """Take these steps, and return the recording."""
        with self:
            for step in steps:
                self.take(step)
            self._restart_after_cut()
        return self.log.finish()

    def take(self, step: Step) -> None:
        """Take a step. If that exact step is impossible now, take the most similar step, or else do nothing.

        This keeps a list of steps usable when shrinking has left some out, or when the messages carry other times.

        Before we fire a timer, we fire all timers of its node that are surely due before it.
        """
        machine = self.machines[step.node]
        # A node that was cut off restarts before anything else happens, unless this "crash" step is that restart.
        restarts_last_node = step.kind == "crash" and self.steps and self.steps[-1].node == step.node
        if not restarts_last_node:
            self._restart_after_cut()
        if step.kind != "timer":
            self._take(machine, step)
            return

        timers = machine.timers_in(step.name)
        if not timers:
            return
        nth = min(step.nth, len(timers) - 1)
        for timer in machine.timers_up_to(timers[nth]):
            timer_step = machine.step_of(timer)
            if timer_step is None:  # An earlier timer has stopped it.
                continue
            if timer in timers:  # Keep the slow sync or the crash that the step asks for.
                timer_step = msgspec.structs.replace(step, nth=timer_step.nth)
            self._take(machine, timer_step)

    def _restart_after_cut(self) -> None:
        """Restart the node if the last step crashed it at a point. The list of steps may lack that restart."""
        if self.steps and self.steps[-1].crash_at:
            node = self.steps[-1].node
            self._take(self.machines[node], Step(node, "crash"))

    def _take(self, machine: "_LiveMachine", step: Step) -> None:
        """Apply a step, and add what really happened to `steps`.

        A step may ask for a slow sync or for a crash at a point, but the node may never reach that sync or point. The
        step is then recorded without it. A slow sync from an earlier step goes on during a message or a timer.
        """
        is_in_slow_sync = machine.is_syncing and step.kind in ("message", "timer")
        # To *arm* a point tells the node to crash there. A node that is down reaches no point, unless this step
        # restarts it. A restart makes a new node, so `_apply` arms that one.
        is_armed = bool(step.crash_at) and (step.kind == "crash" or not machine.has_failed)
        if is_armed and step.kind != "crash":
            machine.node.incarnation.points.arm(_crash_point(step, machine.node.passes))
        taken = self._apply(machine, step)
        if taken is not None:
            if not is_in_slow_sync:
                self._finish_syncs(machine, step.syncs)
            has_left_a_sync = machine.is_syncing and not is_in_slow_sync
            syncs = step.syncs if has_left_a_sync else None
            taken = msgspec.structs.replace(taken, syncs=syncs, crash_at="", crash_pass=0, time_ns=self.log.now_ns)
            if is_armed and machine.is_cut_off:
                taken = msgspec.structs.replace(taken, crash_at=step.crash_at, crash_pass=step.crash_pass)
            self.steps.append(taken)
        if is_armed:
            machine.node.incarnation.points.disarm()

    def may_arrive(self, message: SentMessage) -> bool:
        """Return whether the order of its link lets a message arrive now."""
        return self.machines[message.step.node].order.may_arrive(message.position)

    def route(self, node: str, line: bytes) -> bytes | None:
        """Record a line of a node. Return the line to deliver if it is a message to that node itself."""
        envelope = decode_envelope(line)
        is_for_client = envelope.dest in self.scope.requests
        # An answer reaches its client at once. Like a report to the runner, it may then be an observation.
        if is_for_client:
            self._record_sent(envelope)
            self._record_arrival(self.log.message_count)
        if envelope.dest not in self.machines:
            if observation := observation_in(envelope, self.scope):
                self.log.add(node, observation, envelope.cause, envelope.timer)
            return None
        line = self._record_sent(envelope)
        if envelope.dest == node:
            self._record_arrival(self.log.message_count)
            return line
        self._offer(envelope, line, self.log.message_count)
        return None

    def _apply(self, machine: "_LiveMachine", step: Step) -> Step | None:
        """Give the node its input and advance the clock. Return the step taken, or None if it was impossible."""
        if step.kind == "message":
            return self._deliver(machine, step)
        if step.kind == "timer":
            timers = machine.timers_in(step.name)
            self.log.now_ns += max(STEP_NS, timer_length_ns(timers[step.nth]))  # So no timer is ever early.
            machine.fire(timers[step.nth])
            return step
        if step.kind == "sync" and not machine.is_syncing:
            return None
        self.log.now_ns += STEP_NS
        if step.kind == "sync":
            machine.finish_sync()
        else:
            self.log.add(step.node, NodeObservation("crash"))
            armed = [_crash_point(step, earlier_passes={})] if step.crash_at else []
            machine.restart(*armed)
        return step

    def _deliver(self, machine: Machine, step: Step) -> Step | None:
        """Deliver the step's message or, if it was never sent, the newest undelivered message of its link and type.

        Returns the step for the message that did arrive, or None if no such message may arrive.
        """
        similar = self._by_link_and_type[step.sender, step.node, step.name]
        equal = [message for message in similar if message.step.body == step.body]
        # We take the last candidate that may arrive: the `nth` of the equal messages, or else an earlier one.
        candidates = equal[: step.nth + 1] or [message for message in similar if not message.arrivals]
        deliverable = [message for message in candidates if self.may_arrive(message)]
        if not deliverable:
            return None
        message = deliverable[-1]
        if message.arrivals and not self.scope.may_duplicate(step.sender):
            return None
        machine.order.note_arrival(message.position)
        if not message.id:  # A client's request arrives for the first time, so its operation begins now.
            self.log.now_ns += STEP_NS
            self.log.add(step.node, NodeObservation("request", step.sender))
            message.line = self._record_sent(decode_envelope(message.line))
            message.id = self.log.message_count
        self.log.now_ns += STEP_NS
        message.arrivals += 1
        self._record_arrival(message.id)
        machine.deliver(message.line)
        return message.step

    def _finish_syncs(self, machine: Machine, limit: int | None) -> None:
        """End the node's syncs, or only the first `limit` of them. The next sync then stays open, and is slow."""
        count = 0
        while machine.is_syncing and count != limit:
            count += 1
            check_sync_count(machine.name, count)
            machine.finish_sync()

    def _offer(self, envelope: Envelope, line: bytes, message_id: int) -> None:
        """Make a message available for delivery, unless it is between nodes and `verify.lost` names its type."""
        step = delivery_of(envelope, self._copies)
        if step.name not in self.scope.table.lost or step.sender in self.scope.requests:
            sender = self.machines.get(step.sender)
            position = sender.order.next_position(step.sender, step.node) if sender else None
            self.messages.append(SentMessage(step, line, message_id, position))
            self._by_link_and_type[step.sender, step.node, step.name].append(self.messages[-1])

    def _record_sent(self, envelope: Envelope) -> bytes:
        """Log a message under the next ID, and return its line with that ID."""
        log = self.log
        log.message_count += 1
        log.recorder.message(
            sent_row(log.now_ns, log.message_count, envelope.src, envelope, decode_header(envelope.body))
        )
        return msgspec.json.encode({"src": envelope.src, "body": envelope.body, "id": log.message_count})

    def _record_arrival(self, message_id: int) -> None:
        self.log.recorder.message(MessageRow(time=self.log.now_ns, id=message_id, status="delivered"))


def _crash_point(step: Step, earlier_passes: Mapping[str, int]) -> ArmedPoint:
    """Return the point to arm. A step counts only its own passes of the point, but a node counts from its start."""
    return ArmedPoint(step.crash_at, earlier_passes.get(step.crash_at, 0) + step.crash_pass, "crash")


def delivery_of(envelope: Envelope, copies: Counter[Step]) -> Step:
    """Return the step that delivers a new message, and count the message in `copies`, which numbers equal messages."""
    body = _ID_FIELD.sub("", bytes(envelope.body).decode())
    step = Step(envelope.dest, "message", decode_header(envelope.body).type, envelope.src, body)
    copies[step] += 1
    return msgspec.structs.replace(step, nth=copies[step] - 1)


class _LiveMachine(Machine):
    def __init__(self, run: LiveRun, name: str) -> None:
        super().__init__(run.scope, name, msgspec.structs.replace(run.scope.settings, seed=run.seed, events=True))
        self._run = run
        self._started_ns: dict[Timer, int] = {}

    def timers_in(self, function: str) -> list[Timer]:
        return [timer for waiting, timer in self.timers() if waiting == function]

    def timers_up_to(self, last: Timer) -> list[Timer]:
        """Return the timers that must fire before `last`, followed by `last` itself.

        Any time may pass between two steps. So a timer is surely due before `last` only if it started no later and is
        no longer. If both the start and the length are equal, either timer may fire first.
        """
        started_ns = self._started_ns
        no_later = [
            timer
            for _, timer in self.timers()
            if started_ns[timer] <= started_ns[last] and timer.seconds <= last.seconds
        ]
        earlier = [timer for timer in no_later if started_ns[timer] < started_ns[last] or timer.seconds < last.seconds]
        return [*sorted(earlier, key=lambda timer: (started_ns[timer], timer.seconds)), last]

    def step_of(self, wanted: Timer) -> Step | None:
        """Return the step that fires a timer, or None if that timer has stopped."""
        return next((step for step, timer in self.timer_steps() if timer is wanted), None)

    def timer_steps(self) -> Iterator[tuple[Step, Timer]]:
        earlier: Counter[str] = Counter()
        for function, timer in self.timers():
            yield Step(self.name, "timer", function, nth=earlier[function]), timer
            earlier[function] += 1

    def note_timer(self, timer: Timer) -> None:
        self._started_ns[timer] = self._run.log.now_ns

    def now_ns(self) -> int:
        return self._run.log.now_ns

    def route(self, line: bytes) -> bytes | None:
        return self._run.route(self.name, line)

    def note_failure(self, why: str) -> None:
        self._run.log.add(self.name, NodeObservation("exception", why))
