"""Sends the requests of one trial into its fault, which waits for a certain message.

A plain fault, such as a reset, may break the request. Other trials only hold the message: while a second request runs
(`race.py`), while a replica fails (`failover.py`), or until a timer of the application fires (`holds.py`).
"""

from functools import partial

import trio
from msgspec.structs import replace

from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.injection.armed_fault import ArmedFault
from chaosctl.applications.execution.injection.attempts import Attempts
from chaosctl.applications.execution.injection.caller_timeout import CallerTimeout
from chaosctl.applications.execution.injection.failover import Failover
from chaosctl.applications.execution.injection.holds import Hold
from chaosctl.applications.execution.injection.race import RaceRun
from chaosctl.applications.execution.injection.timers import TimerWatch
from chaosctl.applications.records.trials import HoldResult, Injection, Trial
from chaosctl.faults.fault import Fault
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.schedule import Schedule


class Injector:
    """Injects the fault of one trial. The replies to its requests go to `attempts`."""

    def __init__(self, trial: Trial, attempts: Attempts, harness: Harness, schedule: Schedule) -> None:
        self._trial = trial
        self._attempts = attempts
        self._step = attempts.steps[0]
        self._request = attempts.requests[0]
        self._harness = harness
        self._schedule = schedule
        self._client = harness.client
        self._clock = harness.client.clock

    async def run(self, fault: Fault, failover: Failover | None, futile_waits: FutileWaits) -> Injection:
        """Send the requests, and return when the fault is over."""
        trial, attempts, harness = self._trial, self._attempts, self._harness
        await attempts.begin()
        planned = await failover.begin() if failover else self._schedule.add(fault)
        armed = ArmedFault(planned, self._schedule, attempts, harness)

        if trial.race:
            injection = await RaceRun(self._hold_at(armed), attempts, harness).run()
        elif failover:
            injection = Injection(hold=await self._send_into_failover(self._hold_at(armed), failover, futile_waits))
        elif trial.until:
            injection = Injection(hold=await self._send_into_hold(self._hold_at(armed), futile_waits))
            await self._finish(armed)
        else:
            injection = Injection()
            await self._send()
            await armed.wait_and_disarm()
            await self._finish(armed)

        not_injected_reason = ""
        if not armed.has_struck:
            not_injected_reason = planned.missed_start.why
        elif injection.is_serialized:
            not_injected_reason = "the second request waited for the first, inside the program or on its connection"
        return replace(
            injection,
            key=self._request.key,
            reference_run_count=len(harness.reference.runs),
            not_injected_reason=not_injected_reason,
        )

    def _hold_at(self, fault: ArmedFault) -> Hold:
        return Hold(self._trial, fault, self._attempts.since_ns, self._harness)

    async def _send(self, replica: int = 0, *, patience_s: float = 0) -> None:
        self._attempts.replies.append(await self._client.send(self._request, replica, patience_s=patience_s))

    async def _send_into_failover(self, hold: Hold, failover: Failover, futile_waits: FutileWaits) -> HoldResult:
        result = HoldResult()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send, failover.entry_for(self._step.program))
            if held := await self._wait_for_held_message(hold):
                result = await failover.during_hold(held, futile_waits)
            failover.bring_back()
            result = hold.release(result)
        await failover.wait_for_return()
        return result

    async def _send_into_hold(self, hold: Hold, futile_waits: FutileWaits) -> HoldResult:
        result = HoldResult()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(self._send, patience_s=hold.patience_s))
            if held := await self._wait_for_held_message(hold):
                result = await self._outlast_timer(held, hold, futile_waits)
            result = hold.release(result)
            return await hold.wait_for_answers(result)

    async def _wait_for_held_message(self, hold: Hold) -> LabelledMessage | None:
        """Return None if the request and its work end without that message."""
        await self._clock.wait_while(lambda: not (self._attempts.replies or hold.fault.has_struck))
        await hold.fault.wait_and_disarm()
        return hold.first_message()

    async def _outlast_timer(self, held: LabelledMessage, hold: Hold, futile_waits: FutileWaits) -> HoldResult:
        """Wait for what `until` names: a check-back, or else the caller's timeout or compensation."""
        attempts, harness = self._attempts, self._harness
        if self._trial.until == "timer":
            request = harness.reference.warm_up.request(self._step.name)
            return await TimerWatch(held, request, harness, attempts.since_ns).outlast(futile_waits)
        if held.is_answer:
            return await hold.outlast_wait_for_answer(held)
        return await CallerTimeout(held, hold, attempts, harness).outlast()

    async def _finish(self, fault: ArmedFault) -> None:
        await fault.wait_for_end()
        await self._client.wait_for_restarts()
