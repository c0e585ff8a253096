"""Holds a message until something happens. Many bugs need a message that is later than a timer of the application.

We do not guess that time, but watch for its effect, for at most `recovery_timeout`:

    until           the message is delivered when
    timeout         its caller has given up, and the retry or the compensation is over
    compensation    the same, but the first retries are held too, so that the caller runs out of them
"""

from collections.abc import Callable

import trio

from chaosctl.analysis.history.trials import Trial
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.runner.trials.playback import Step
from chaosctl.runner.trials.samples import MIN_WORK_PAUSE_NS, Sampler
from chaosctl.services.traffic.labels import AnswerKind
from chaosctl.support.units import NS_PER_S

MAX_HELD_RETRIES = 4


class Hold:
    """The held message of one trial, which has begun at `since_ns`. It writes how the wait has ended to `trial`."""

    def __init__(self, trial: Trial, step: Step, sampler: Sampler, since_ns: int) -> None:
        self.is_released = trio.Event()
        self._trial = trial
        self._step = step
        self._sampler = sampler
        self._since_ns = since_ns
        self._client = sampler.client
        self._clock = sampler.client.clock
        self._timeout_ns = sampler.application.timeout_ns
        self._given_up_ns = 0

    def messages(self) -> list[LabelledMessage]:
        """Return the message that the fault holds, and those that are held with it."""
        return [message for message in self._client.messages_since(self._since_ns) if message.hold]

    async def wait(self) -> None:
        """In a trial of one request: wait for what `until` names."""
        for held in self.messages()[:1]:
            if held.is_answer:
                await self._outlast_wait_for_answer(held)
            else:
                await self._outlast_call(held)

    def release(self) -> None:
        for held in self.messages()[:1] if self._trial.until else ():
            self._trial.held_s = round((self._clock.now_ns() - held.time_ns) / NS_PER_S, 1)
        self.is_released.set()

    async def wait_for_answers(self) -> None:
        """Wait until the calls that were held have done their work. Nobody else waits for them any more."""
        client = self._client
        calls = {(each.connection, each.exchange) for each in self.messages() if not each.is_answer}

        def is_unanswered() -> bool:
            answers = (each for each in client.messages_since(self._since_ns) if each.is_answer)
            return not calls <= {(each.connection, each.exchange) for each in answers}

        await self._clock.wait_while(is_unanswered, timeout_ns=client.wait_limit_ns)
        if calls and not self.messages()[0].is_delivered:
            self._trial.not_outlasted = "its connection had ended, so it could not be delivered"

    async def _wait_until(self, has_happened: Callable[[], bool], held: LabelledMessage) -> bool:
        # The margin lets a timer pass that is exactly as long as `recovery_timeout`.
        left_ns = held.time_ns + self._timeout_ns + NS_PER_S - self._clock.now_ns()
        await self._clock.wait_while(lambda: not has_happened(), timeout_ns=left_ns)
        return has_happened()

    # The timeout of a caller.

    async def _outlast_wait_for_answer(self, held: LabelledMessage) -> None:
        if not await self._wait_until(lambda: held.is_abandoned, held):
            self._trial.hung_s = self._timeout_ns / NS_PER_S

    async def _outlast_call(self, held: LabelledMessage) -> None:
        client = self._client
        caller, callee, _ = client.kind_of(held)
        with client.watching(lambda message: self._hold_retry(message, held)):
            await self._wait_until(lambda: self._is_followed_up(held) or self._is_forgotten(), held)
        within = f"within {(self._clock.now_ns() - held.time_ns) // NS_PER_S} s"
        if self._is_followed_up(held):
            await client.wait_for_quiet(max(MIN_WORK_PAUSE_NS, self._step.quiet_ns))
        elif not self._has_given_up():
            self._trial.not_outlasted = f"{caller} did not give up on {callee} {within}"
        elif not self._is_forgotten():
            self._trial.not_outlasted = f"{caller} gave up, but sent {callee} no retry or compensation {within}"

    def _hold_retry(self, message: LabelledMessage, held: LabelledMessage) -> None:
        """A caller may retry for ever. So one gets through while there is still time for the rest."""
        if self._trial.until != "compensation" or self._client.kind_of(message) != self._client.kind_of(held):
            return
        has_time = message.time_ns - held.time_ns < self._timeout_ns // 2
        if has_time and message.body == held.body and len(self.messages()) <= MAX_HELD_RETRIES:
            message.hold = held.hold
            message.faults |= held.faults

    def _has_given_up(self) -> bool:
        return all(message.is_abandoned for message in self.messages())

    def _is_followed_up(self, held: LabelledMessage) -> bool:
        """Return whether the callee has been asked for another change: by the caller, a recovery job or a broker."""
        client = self._client
        callee = client.service_of(held.dest)
        for message in client.activity_since(held.time_ns):
            kind = client.kind_of(message)
            is_change = message.commits and message.is_answer and callee in (kind.source, kind.dest)
            # Usual work that comes at once was begun beside the held call.
            is_parallel = kind in self._step.commits and message.time_ns - held.time_ns < MIN_WORK_PAUSE_NS
            is_refused = message.is_answer and kind.source == callee and kind.label.startswith(AnswerKind.ERROR)
            if (is_change and not is_parallel) or is_refused:
                return True
        return False

    def _is_forgotten(self) -> bool:
        """Return whether the caller has given up, and no recovery job is in sight that could find its work."""
        client = self._client
        written = {name for each in client.activity_since(self._since_ns) for name in each.writes}
        if not (self._has_given_up() and written.isdisjoint(self._sampler.judge.warm_up.polled)):
            self._given_up_ns = 0
            return False
        self._given_up_ns = self._given_up_ns or self._clock.now_ns()
        silence_ns = min(client.silence_ns(), self._clock.now_ns() - self._given_up_ns)
        # The warm-up misses a slow poll. It breaks this silence, if there is something that it could find.
        return silence_ns > (2 * self._sampler.application.settle_ns if written else client.wait_limit_ns)
