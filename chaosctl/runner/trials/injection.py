"""Sends the request of a trial into its fault. The fault waits for its *trigger*, a message that the request causes.

A plain fault may break the request, and the client then retries as a real one would. In a *race*, the fault only holds
the message, so that a second request runs in the middle of the first:

    first request    --- SELECT ------ (UPDATE is held) ------------------ UPDATE --->
    second request                     --- SELECT --- UPDATE --- answer
"""

import trio

from chaosctl.experiment.model import FaultTable
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.schedule import Schedule
from chaosctl.runner.application.relay import Answer
from chaosctl.runner.application.scenario import Request
from chaosctl.runner.trials.outcome import Outcome
from chaosctl.runner.workloads.clients import BACKOFF_NS
from chaosctl.support.units import NS_PER_MS

MAX_RETRIES = 4

LOCK_WAIT_NS = 250 * NS_PER_MS
"""A request that has had no answer from a server for this long waits for a lock."""

FIRST, SECOND = 0, 1
"""The two requests of a race, which are also the replicas that get them."""


class Injection:
    """Adds a fault to the schedule. `send` or `race` then triggers it, and puts the answers into `outcome`."""

    def __init__(self, fault: FaultTable, schedule: Schedule, outcome: Outcome) -> None:
        self.planned = schedule.add(fault)
        self.remark = ""
        """What the report should say about the retries, if anything."""
        self._schedule = schedule
        self._outcome = outcome
        self._target = outcome.target
        self._sampler = outcome.sampler
        self._client = outcome.sampler.client
        self._clock = self._client.clock

    @property
    def has_begun(self) -> bool:
        return self.planned.occurrence_count > 0

    async def send(self, request: Request, *, may_retry: bool) -> None:
        """Send a request, and again after an unusual answer."""
        answer = await self._client.send(request)
        self._outcome.answers.append(answer)
        await self._wait_for_trigger()
        burst_size = self.planned.fault.extra_requests()
        for _ in range(burst_size):
            if self.planned.active_count:
                await self._client.send(request)
        await self._clock.wait_while(self._schedule.is_busy)
        await self._client.wait_for_restarts()

        is_broken_by_fault = self.has_begun and answer.status != self._target.status
        if is_broken_by_fault and may_retry and not burst_size:
            await self._retry(request)

    async def _retry(self, request: Request) -> None:
        """Send a request again until it succeeds, or has had an effect in spite of its error."""
        outcome = self._outcome
        await self._client.wait_for_quiet()
        await outcome.read()
        was_half_done = bool(outcome.differences()) and not self._target.is_async
        for retry in range(1, MAX_RETRIES + 1):
            before = outcome.changes
            outcome.answers.append(await self._client.send(request, replica=retry))
            if outcome.answers[-1].is_success:
                if was_half_done:
                    self.remark = "a fault leaves it half done, until the client's retry completes it"
                return
            # A pool may hand out more dead connections, or a lock may have to expire.
            await self._clock.sleep(retry * BACKOFF_NS)
            await self._client.wait_for_restarts()
            await outcome.read()
            is_done = outcome.changes and not outcome.differences()
            # Samples exist only for once and twice, so the effect of a further retry could not be judged.
            would_repeat_effect = outcome.changes != before and not self._target.is_idempotent
            if is_done or would_repeat_effect:
                return
        self.remark = f"after a fault, each of {MAX_RETRIES} retries failed too"

    async def race(self, requests: list[Request]) -> list[LabelledMessage]:
        """Hold a message of the first request while the second runs. Return the messages of the second."""
        answers: dict[int, Answer] = {}
        is_released = trio.Event()
        self.planned.hold = is_released.wait

        async def send(position: int) -> None:
            answers[position] = await self._client.send(requests[position], replica=position)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send, FIRST)
            await self._clock.wait_while(lambda: not self.has_begun and FIRST not in answers)
            await self._wait_for_trigger()
            held_ns = self._clock.now_ns()
            if self.has_begun:
                nursery.start_soon(send, SECOND)
                await self._wait_for_second(answers, held_ns)
            released_ns = self._clock.now_ns()
            is_released.set()
            self._schedule.end_hold(self.planned)
        await self._clock.wait_while(self._schedule.is_busy)
        self._outcome.answers = [answers[position] for position in sorted(answers)]
        return _messages_of_second(answers.get(SECOND), self._client.activity_since(held_ns), released_ns)

    async def _wait_for_second(self, answers: dict[int, Answer], since_ns: int) -> None:
        """Wait until the second request of a race has ended, or seems to wait for the first."""
        client = self._client
        has_to_wait_for_work = FIRST in answers  # Then a worker is held, and another one should get the second's job.

        def may_still_run() -> bool:
            silence_ns = min(client.silence_ns(), self._clock.now_ns() - since_ns)
            last = client.last_activity
            if last and last.time_ns > since_ns and not last.is_answer and client.is_server(client.kind_of(last).dest):
                # A server has been asked and has not answered. It may wait for a lock that the first request has.
                return silence_ns < LOCK_WAIT_NS
            if SECOND in answers:
                return has_to_wait_for_work and silence_ns < self._sampler.quiet_ns(self._target)
            return silence_ns < client.wait_limit_ns // 2  # It computes, or waits for a lock inside the program.

        await self._clock.wait_while(may_still_run, timeout_ns=client.wait_limit_ns)

    async def _wait_for_trigger(self) -> None:
        """Wait until the fault has begun or the work of the request is over. The trigger no longer waits then."""
        client = self._client
        patience_ns = self._sampler.patience_ns

        def may_come() -> bool:
            if self.has_begun:
                return False
            is_unfinished = self._target.is_async and client.missing_since(self._outcome.since_ns, self._target.work)
            return bool(is_unfinished) or client.silence_ns() < patience_ns

        await self._clock.wait_while(may_come, timeout_ns=patience_ns + 2 * client.wait_limit_ns)
        self._schedule.withdraw(self.planned)


def _messages_of_second(
    answer: Answer | None, since_hold: list[LabelledMessage], released_ns: int
) -> list[LabelledMessage]:
    """Return the messages during the hold and, if the second request has outlasted that, those on its connections."""
    during_hold = [message for message in since_hold if message.time_ns < released_ns]
    if answer is None or answer.row.time <= released_ns:
        return during_hold
    # A pool may give the second request's connections to the first, but only after they are free again.
    connections = {message.connection for message in during_hold if message.connection}
    later = [each for each in since_hold if each.connection in connections or each.dest == answer.row.client]
    return list(dict.fromkeys(during_hold + later))
