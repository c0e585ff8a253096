"""Sends the requests of one trial into its fault, which waits for a certain message.

A plain fault may break the request. In a race, the fault only holds the message, so that a second request runs in the
middle of the first:

    first request    --- SELECT ------ (UPDATE is held) ------------------ UPDATE --->
    second request                     --- SELECT --- UPDATE --- answer
"""

from typing import NamedTuple

import trio

from chaosctl.applications.execution.attempts import Attempts
from chaosctl.applications.execution.failover import Failover
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.holds import Hold
from chaosctl.applications.experiment.trials import DelayTrial
from chaosctl.applications.records.trials import MAX_TRIAL_MESSAGES, Injection, Trial
from chaosctl.faults.fault import Fault
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.schedule import Schedule
from chaosctl.services.requests.relay import Reply
from chaosctl.services.requests.scenario import ScenarioRequest
from chaosctl.support.units import NS_PER_MS

LOCK_WAIT_NS = 250 * NS_PER_MS
"""If a server has not answered a request for this long, we assume that the request waits for a lock."""

FIRST, SECOND = 0, 1
"""The positions of the two requests in a race. Each request goes to the replica with the same number."""


class _Overlap(NamedTuple):
    """How the second request of a race has run beside the first."""

    is_serialized: bool
    """Whether the second request only waited for the first, so that no race happened."""
    second_messages: list[int]
    """The IDs of the messages of the second request, and of any replica that took over the work of the first."""


class Injector:
    """Injects the fault of one trial. The replies to its requests go to `attempts`."""

    def __init__(self, trial: Trial, attempts: Attempts, harness: Harness, schedule: Schedule) -> None:
        self._trial = trial
        self._attempts = attempts
        self._steps = attempts.steps
        self._requests = attempts.requests
        self._replies = attempts.replies
        self._harness = harness
        self._schedule = schedule
        self._client = harness.client
        self._clock = harness.client.clock

    async def run(self, fault: Fault, failover: Failover | None, known_causes: set[str]) -> Injection:
        """Send the requests, and return when the fault is over."""
        trial = self._trial
        await self._attempts.begin()
        self._planned = await failover.begin() if failover else self._schedule.add(fault)
        self._hold = Hold(trial, self._steps[0], self._harness, self._attempts.since_ns, self._replies)
        # In a race or with `until`, the fault keeps its message back until `_release`.
        self._planned.hold = self._hold.is_released.wait if trial.race or trial.until else None

        overlap = _Overlap(is_serialized=False, second_messages=[])
        if trial.race:
            overlap = await self._race(failover)
        elif failover:
            await self._send_into_failover(failover)
        else:
            await self._send_into_fault(self._requests[0], known_causes)
        if failover:
            await failover.wait_for_return()

        not_injected_reason = ""
        if not self._has_begun:
            not_injected_reason = self._planned.missed_start.why
        elif overlap.is_serialized:
            not_injected_reason = "the second request waited for the first, inside the program or on its connection"
        return Injection(
            key=self._requests[0].key,
            reference_run_count=len(self._harness.reference.runs),
            not_injected_reason=not_injected_reason,
            is_serialized=overlap.is_serialized,
            hold=self._hold.result(),
            absence=failover.absence if failover else None,
            second_messages=overlap.second_messages,
        )

    @property
    def _has_begun(self) -> bool:
        """Whether the fault has struck."""
        return self._planned.occurrence_count > 0

    # A fault.

    async def _send_into_fault(self, request: ScenarioRequest, known_causes: set[str]) -> None:
        """Send a request, or all those of a burst, and wait until the fault is over."""
        if self._trial.until:
            await self._send_into_hold(request, known_causes)
        else:
            self._replies.append(await self._client.send(request))
            await self._wait_for_trigger()
        for _ in range(self._planned.fault.extra_requests()):
            if self._planned.active_count:  # The burst is not over yet.
                await self._client.send(request)
        await self._clock.wait_while(self._schedule.is_busy)
        await self._client.wait_for_restarts()
        if isinstance(self._trial.fault, DelayTrial):  # The silence during a delay does not mean that the work is over.
            await self._clock.sleep(self._steps[0].quiet_ns)

    async def _send_into_hold(self, request: ScenarioRequest, known_causes: set[str]) -> None:
        async def send() -> None:
            self._replies.append(await self._client.send(request, patience_s=self._hold.patience_s))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            await self._clock.wait_while(lambda: not (self._replies or self._has_begun))
            await self._wait_for_trigger()
            await self._hold.wait(known_causes)
            self._release()
            await self._hold.wait_for_answers()

    async def _send_into_failover(self, failover: Failover) -> None:
        async def send() -> None:
            replica = failover.entry_for(self._steps[0].program)
            self._replies.append(await self._client.send(self._requests[0], replica))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            await self._clock.wait_while(lambda: not (self._replies or self._has_begun))
            await self._wait_for_trigger()
            if held := self._hold.messages():
                await failover.during_hold(held[0])
            failover.end()
            self._release()

    def _release(self) -> None:
        self._hold.release()
        self._schedule.end_hold(self._planned)

    async def _wait_for_trigger(self) -> None:
        """Wait until the fault has begun or the request's work is over. Then disarm the fault's trigger."""
        client = self._client
        step = self._steps[0]
        pause_ns = self._harness.work_pause_ns

        def may_come() -> bool:
            if self._has_begun:
                return False
            is_unfinished = step.is_async and client.missing_since(self._attempts.since_ns, step.work)
            return bool(is_unfinished) or client.silence_ns() < pause_ns

        await self._clock.wait_while(may_come, timeout_ns=pause_ns + 2 * client.wait_limit_ns)
        self._schedule.withdraw(self._planned)

    # A race.

    async def _race(self, failover: Failover | None) -> _Overlap:
        """Hold a message of the first request while the second runs."""
        replies: dict[int, Reply] = {}

        async def send(position: int) -> None:
            request = self._requests[position]
            replica = failover.entry_for(self._steps[position].program) if failover else position
            replies[position] = await self._client.send(request, replica, patience_s=self._hold.patience_s)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send, FIRST)
            await self._clock.wait_while(lambda: not self._has_begun and FIRST not in replies)
            await self._wait_for_trigger()

            # The first request is held. Its lock may now expire, or another replica may take over.
            stalled_ns = self._clock.now_ns()
            await self._hold.outlast_lock()
            held = next(iter(self._hold.messages()), None)
            if failover and held:
                await failover.during_hold(held)
            of_rivals = _of_other_nodes(held, self._client.activity_since(stalled_ns))

            second_sent_ns = self._clock.now_ns()
            if self._has_begun:
                nursery.start_soon(send, SECOND)
                await self._wait_for_second(replies, second_sent_ns)
                await self._hold.let_through(self._steps[SECOND], second_sent_ns, lambda: SECOND in replies)
            during_hold = self._client.activity_since(second_sent_ns)
            has_overtaken = _has_overtaken(held, during_hold, is_answered=SECOND in replies)

            released_ns = self._clock.now_ns()
            if failover:
                failover.end()
            self._release()
        await self._clock.wait_while(self._schedule.is_busy)
        self._replies.extend(replies[position] for position in sorted(replies))

        later = self._client.activity_since(released_ns)
        is_serialized = self._has_begun and not (has_overtaken or _reads_next(held, later))
        # If the second request was answered only after the release, `later` mixes the messages of both requests.
        # Otherwise it has those of the first, and shows whether its late writes were accepted.
        if SECOND in replies and replies[SECOND].row.time > released_ns:
            during_hold += _rest_of_second(during_hold, later, replies[SECOND])
        else:
            self._hold.look_for_stale_write(later)
        return _Overlap(is_serialized, [message.id for message in (of_rivals + during_hold)[:MAX_TRIAL_MESSAGES]])

    async def _wait_for_second(self, replies: dict[int, Reply], since_ns: int) -> None:
        """Wait until the second request of a race has ended, or seems to wait for the first."""
        client = self._client
        # If the first request is already answered, the held message belongs to a worker. The race is then between
        # workers, so we also wait until another worker has done the job of the second request.
        has_to_wait_for_work = FIRST in replies

        def may_still_run() -> bool:
            silence_ns = min(client.silence_ns(), self._clock.now_ns() - since_ns)
            last = client.last_activity
            if last and last.time_ns > since_ns:
                is_behind_held_message = _is_between_services(last) and not last.is_delivered
                # A server that has been asked and has not answered may wait for a lock that the first request has.
                waits_for_server = not last.is_answer and client.is_server(client.kind_of(last).dest)
                if is_behind_held_message or waits_for_server:
                    return silence_ns < LOCK_WAIT_NS
            if SECOND in replies:
                return has_to_wait_for_work and silence_ns < self._harness.work_pause_ns
            return silence_ns < client.wait_limit_ns // 2  # It computes, or waits for a lock inside the program.

        await self._clock.wait_while(may_still_run, timeout_ns=client.wait_limit_ns)


def _is_between_services(message: LabelledMessage) -> bool:
    return bool(message.connection)  # The messages to and from clients have no connection number.


def _of_other_nodes(held: LabelledMessage | None, messages: list[LabelledMessage]) -> list[LabelledMessage]:
    """Return the messages that do not involve the node which the hold has stalled.

    They show whether another replica takes over the job of that node. `held` is None if no message was held.
    """
    if held is None:
        return messages
    stalled = held.dest if held.is_answer else held.source
    return [each for each in messages if stalled not in (each.source, each.dest)]


def _has_overtaken(held: LabelledMessage | None, during_hold: list[LabelledMessage], *, is_answered: bool) -> bool:
    """Return whether the second request of a race has made progress while the first was held.

    Call this before the release, because it depends on which messages are not yet delivered.
    """
    has_run = is_answered or any(_is_between_services(each) and each.is_delivered for each in during_hold)
    if held is None:
        return has_run
    # On a shared connection, a write of the second request cannot overtake the one that is held. An answer that is
    # stuck there does not matter, because its call has reached the server.
    on_connection = [each for each in during_hold if each.connection == held.connection]
    stuck = [each for each in on_connection if not (each.is_delivered or each.hold)]
    return has_run and all(each.is_answer for each in stuck)


def _reads_next(held: LabelledMessage | None, later: list[LabelledMessage]) -> bool:
    """Return whether an answer was held, and the first message after its release is a read.

    We take this as a sign that the two requests share a connection, and that the second request has got its turn. The
    requests have then overlapped after all.
    """
    if not later or held is None or not held.is_answer:
        return False
    return bool(later[0].reads) and not later[0].writes


def _rest_of_second(
    during_hold: list[LabelledMessage], later: list[LabelledMessage], reply: Reply
) -> list[LabelledMessage]:
    """Return the second request's messages after the release.

    We recognize these messages by the connections that the second request used during the hold. The first request can
    get such a connection only after the second request has freed it.
    """
    connections = {message.connection for message in during_hold if _is_between_services(message)}
    return [each for each in later if each.connection in connections or each.dest == reply.row.client]
