"""Sends the requests of one trial into its fault, and waits for their work. The fault waits for a certain message.

A plain fault may break the request, and the client then retries as a real one would. In a race, the fault only holds
the message, so that a second request runs in the middle of the first:

    first request    --- SELECT ------ (UPDATE is held) ------------------ UPDATE --->
    second request                     --- SELECT --- UPDATE --- answer
"""

import trio

from chaosctl.applications.execution.failover import Failover
from chaosctl.applications.execution.harness import Sampler, WaitingCopies
from chaosctl.applications.execution.holds import Hold
from chaosctl.applications.oracle.symptoms import Symptom
from chaosctl.applications.records.trials import MAX_TRIAL_MESSAGES, Trial
from chaosctl.experiment.model import FaultTable
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.schedule import Schedule
from chaosctl.runner.workloads.clients import BACKOFF_NS
from chaosctl.services.requests.relay import Reply
from chaosctl.services.requests.scenario import Request
from chaosctl.support.units import NS_PER_MS

MAX_RETRIES = 4

LOCK_WAIT_NS = 250 * NS_PER_MS
"""A request that has had no answer from a server for this long waits for a lock."""

FIRST, SECOND = 0, 1
"""The two requests of a race, which are also the replicas that get them."""


class Injection:
    """One trial, from just before its first request. It writes all that it sees to `trial`."""

    def __init__(self, trial: Trial, copies: WaitingCopies, sampler: Sampler, schedule: Schedule) -> None:
        self.trial = trial
        self.steps = copies.steps
        self.replies: list[Reply] = []
        self.may_retry = False
        """Whether the request has failed so far, and sending it again would give a result that can be judged."""
        self._requests = copies.requests
        self._sampler = sampler
        self._schedule = schedule
        self._client = sampler.client
        self._clock = sampler.client.clock

    async def run(self, fault: FaultTable, failover: Failover | None) -> None:
        """Send the requests, and return when the fault is over."""
        trial = self.trial
        await self._client.wait_for_quiet()
        await self._sampler.watcher.begin({request.key for request in self._requests})
        await self._sampler.branches.begin()
        self.since_ns = self._clock.now_ns()
        trial.sample_count = len(self._sampler.judge.samples)
        trial.key = self._requests[0].key
        self._planned = await failover.begin() if failover else self._schedule.add(fault)
        self._hold = Hold(trial, self.steps[0], self._sampler, self.since_ns, self.replies)
        self._planned.hold = self._hold.is_released.wait if trial.race or trial.until else None
        if trial.race:
            await self._race(failover)
        elif failover:
            await self._send_into_failover(failover)
        else:
            await self._send_into_fault(self._requests[0])
        if failover:
            await failover.wait_for_return()
        if not self._has_begun:
            trial.missed = self._planned.why_not_started

    async def read(self) -> Symptom | None:
        """Read the changes and the effects, and return what the judge finds wrong with them."""
        sampler, trial = self._sampler, self.trial
        trial.changes = sampler.redactor.redact(await sampler.watcher.read())
        trial.unread = sampler.watcher.error or sampler.branches.error
        trial.answers += map(sampler.answer_of, self.replies[len(trial.answers) :])
        activity = self._client.activity_since(self.since_ns)
        trial.messages = [message.id for message in activity[:MAX_TRIAL_MESSAGES]]
        trial.has_deadlock = any(message.is_deadlock for message in activity)
        return sampler.judge.judge(trial).symptom

    @property
    def _has_begun(self) -> bool:
        return self._planned.occurrence_count > 0

    # A fault.

    async def _send_into_fault(self, request: Request) -> None:
        """Send a request, and again after an unusual answer."""
        sampler, step = self._sampler, self.steps[0]
        if self.trial.until:
            await self._send_into_hold(request)
        else:
            self.replies.append(await self._client.send(request))
            await self._wait_for_trigger()
        burst_size = self._planned.fault.extra_requests()
        for _ in range(burst_size):
            if self._planned.active_count:
                await self._client.send(request)
        await self._clock.wait_while(self._schedule.is_busy)
        await self._client.wait_for_restarts()
        if "amount" in self.trial.fault:  # The silence during a delay does not mean that the work is over.
            await self._clock.sleep(step.quiet_ns)

        is_broken_by_fault = self._has_begun and sampler.judge.has_failed(step.name, sampler.answer_of(self.replies[0]))
        self.may_retry = is_broken_by_fault and not burst_size and not self.trial.hung_s
        if self.may_retry:
            await self._client.wait_for_quiet()
            is_undecided = bool(await sampler.branches.read())
            await self.read()
            self.trial.changes_before_retry = None if is_undecided or self.trial.unread else self.trial.changes
            self.trial.written_after_fault = _written_after_fault(self._client.activity_since(self.since_ns))
        while self.may_retry and len(self.replies) <= MAX_RETRIES:
            await self._clock.sleep((len(self.replies) - 1) * BACKOFF_NS)  # A pool may hand out more dead connections.
            await self.retry()

    async def retry(self) -> None:
        """Send the request again, and note whether another retry may follow."""
        judge, step = self._sampler.judge, self.steps[0]
        await self._client.wait_for_restarts()
        before = judge.scope([step.name]).own(self.trial.changes)
        self.replies.append(await self._client.send(self._requests[0], replica=len(self.replies)))
        is_undecided = bool(
            await self._sampler.branches.read()
        )  # The retry may wait for a lock, and take effect later.
        symptom = await self.read()
        after = judge.scope([step.name]).own(self.trial.changes)
        before, after = ([each for each in side if not each.expires] for side in (before, after))
        # Samples exist only for once and twice, so the effect of a further retry could not be judged.
        would_repeat_effect = (after != before or is_undecided) and not step.is_idempotent
        is_done = (after and not symptom) or not judge.has_failed(step.name, self.trial.answers[-1])
        self.may_retry = not (is_done or would_repeat_effect)

    async def _send_into_hold(self, request: Request) -> None:
        async def send() -> None:
            self.replies.append(await self._client.send(request))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            await self._clock.wait_while(lambda: not (self.replies or self._has_begun))
            await self._wait_for_trigger()
            await self._hold.wait()
            self._release()
            await self._hold.wait_for_answers()

    async def _send_into_failover(self, failover: Failover) -> None:
        async def send() -> None:
            replica = failover.entry_for(self.steps[0].scenario.operation)
            self.replies.append(await self._client.send(self._requests[0], replica))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            await self._clock.wait_while(lambda: not (self.replies or self._has_begun))
            await self._wait_for_trigger()
            for held in self._hold.messages()[:1]:
                await failover.during_hold(held)
            failover.end()
            self._release()

    def _release(self) -> None:
        self._hold.release()
        self._schedule.end_hold(self._planned)

    async def _wait_for_trigger(self) -> None:
        """Wait until the fault has begun or the work of the request is over. The trigger no longer waits then."""
        client, step = self._client, self.steps[0]
        pause_ns = self._sampler.work_pause_ns

        def may_come() -> bool:
            if self._has_begun:
                return False
            is_unfinished = step.is_async and client.missing_since(self.since_ns, step.work)
            return bool(is_unfinished) or client.silence_ns() < pause_ns

        await self._clock.wait_while(may_come, timeout_ns=pause_ns + 2 * client.wait_limit_ns)
        self._schedule.withdraw(self._planned)

    # A race.

    async def _race(self, failover: Failover | None) -> None:
        """Hold a message of the first request while the second runs."""
        replies: dict[int, Reply] = {}

        async def send(position: int) -> None:
            request = self._requests[position]
            replica = failover.entry_for(self.steps[position].scenario.operation) if failover else position
            replies[position] = await self._client.send(request, replica, patience_s=self._hold.patience_s)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send, FIRST)
            await self._clock.wait_while(lambda: not self._has_begun and FIRST not in replies)
            await self._wait_for_trigger()
            stalled_ns = self._clock.now_ns()
            await self._hold.outlast_lock()
            held = self._hold.messages()[:1]
            if failover and held:
                await failover.during_hold(held[0])
            of_rivals = _of_other_nodes(held, self._client.activity_since(stalled_ns))
            held_ns = self._clock.now_ns()
            if self._has_begun:
                nursery.start_soon(send, SECOND)
                await self._wait_for_second(replies, held_ns)
                await self._hold.let_through(self.steps[SECOND], held_ns, lambda: SECOND in replies)
            during_hold = self._client.activity_since(held_ns)
            has_overtaken = _has_overtaken(held, during_hold, is_answered=SECOND in replies)
            released_ns = self._clock.now_ns()
            if failover:
                failover.end()
            self._release()
        await self._clock.wait_while(self._schedule.is_busy)
        self.replies = [replies[position] for position in sorted(replies)]

        later = self._client.activity_since(released_ns)
        if self._has_begun and not (has_overtaken or _reads_next(held, later)):
            self.trial.missed = "the second request waited for the first, inside the program or on its connection"
            self.trial.is_serialized = True
        if SECOND in replies and replies[SECOND].row.time > released_ns:
            during_hold += _rest_of_second(during_hold, later, replies[SECOND])
        else:
            self.trial.has_stale_write = self._hold.has_stale_write(later)
        self.trial.second_messages = [message.id for message in (of_rivals + during_hold)[:MAX_TRIAL_MESSAGES]]

    async def _wait_for_second(self, replies: dict[int, Reply], since_ns: int) -> None:
        """Wait until the second request of a race has ended, or seems to wait for the first."""
        client = self._client
        has_to_wait_for_work = FIRST in replies  # Then a worker is held, and another one should get the second's job.

        def may_still_run() -> bool:
            silence_ns = min(client.silence_ns(), self._clock.now_ns() - since_ns)
            last = client.last_activity
            if last and last.time_ns > since_ns and last.connection and not last.is_delivered:
                return silence_ns < LOCK_WAIT_NS  # It is behind the held message, on the same connection.
            if last and last.time_ns > since_ns and not last.is_answer and client.is_server(client.kind_of(last).dest):
                # A server has been asked and has not answered. It may wait for a lock that the first request has.
                return silence_ns < LOCK_WAIT_NS
            if SECOND in replies:
                return has_to_wait_for_work and silence_ns < self._sampler.work_pause_ns
            return silence_ns < client.wait_limit_ns // 2  # It computes, or waits for a lock inside the program.

        await self._clock.wait_while(may_still_run, timeout_ns=client.wait_limit_ns)


def _written_after_fault(activity: list[LabelledMessage]) -> list[str]:
    hit = next((position for position, message in enumerate(activity) if message.faults), len(activity))
    return sorted({table for message in activity[hit + 1 :] for table in message.writes})


def _of_other_nodes(held: list[LabelledMessage], messages: list[LabelledMessage]) -> list[LabelledMessage]:
    """Another replica may take the first request's job over, even before the second request is sent."""
    stalled = {each.dest if each.is_answer else each.source for each in held}
    return [each for each in messages if stalled.isdisjoint([each.source, each.dest])]


def _has_overtaken(held: list[LabelledMessage], during_hold: list[LabelledMessage], *, is_answered: bool) -> bool:
    """Return whether the second request of a race has got anywhere. Ask before the release."""
    has_run = is_answered or any(each.connection and each.is_delivered for each in during_hold)
    # On a shared connection, a write of the second request cannot overtake the one that is held.
    blocked = {each.connection for each in held}
    stuck = [each for each in during_hold if each.connection in blocked and not (each.is_delivered or each.hold)]
    return has_run and all(each.is_answer for each in stuck)


def _reads_next(held: list[LabelledMessage], later: list[LabelledMessage]) -> bool:
    """Behind a held answer, the second request's read may have waited for the connection, and got it next."""
    return any(each.is_answer for each in held) and any(each.reads and not each.writes for each in later[:1])


def _rest_of_second(
    during_hold: list[LabelledMessage], later: list[LabelledMessage], reply: Reply
) -> list[LabelledMessage]:
    """Return the second request's messages after the release. The first gets its connections only when free."""
    connections = {message.connection for message in during_hold if message.connection}
    return [each for each in later if each.connection in connections or each.dest == reply.row.client]
