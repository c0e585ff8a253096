"""Holds a call until its caller has given up, and has sent a retry or a compensation.

For example, `orders` calls `payments`, and we hold the call. `orders` times out, and sends a *compensation*, which is a
call that undoes the payment. Only then does the original call arrive.

That reaction may also come much later, from a *sweeper*: a periodic job that looks for unfinished rows. So we stop
before `recovery_timeout` only if no reaction is likely any more.
"""

from itertools import dropwhile

from chaosctl.applications.execution.harness import MIN_WORK_PAUSE_NS, Harness
from chaosctl.applications.execution.injection.attempts import Attempts
from chaosctl.applications.execution.injection.holds import Hold
from chaosctl.applications.execution.injection.timers import may_sweep, short_wait_ns
from chaosctl.applications.records.trials import HoldResult
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.support.answer_labels import AnswerKind
from chaosctl.support.units import NS_PER_S

MAX_HELD_RETRIES = 4


class CallerTimeout:
    """The wait of one hold, whose first message is `held`."""

    def __init__(self, held: LabelledMessage, hold: Hold, attempts: Attempts, harness: Harness) -> None:
        self._held = held
        self._attempts = attempts
        self._harness = harness
        self._hold = hold
        self._step = attempts.steps[0]
        self._request = harness.reference.warm_up.request(self._step.name)
        self._client = harness.client
        self._clock = harness.client.clock
        self._timeout_ns = harness.application.timeout_ns
        self._unattended_since_ns: int | None = None
        """Since when the caller has given up, and no known poll uses what the request has written."""

    async def outlast(self) -> HoldResult:
        """Wait until a retry or a compensation has overtaken the call, or until neither can be expected any more."""
        client, held = self._client, self._held
        caller, callee, _ = client.kind_of(held)
        with client.watching(self._hold_retry):
            await self._hold.wait_until(self._look_for_end, held)

        if self._is_overtaken():
            if self._hold.trial.until == "compensation":  # After a sweeper, the caller itself may compensate again.
                await self._hold.wait_until(self._has_given_up, held)
            await self._clock.sleep(MIN_WORK_PAUSE_NS)
            await client.wait_for_quiet(max(MIN_WORK_PAUSE_NS, self._step.quiet_ns))
            return HoldResult()
        within = f"within {(self._clock.now_ns() - held.time_ns) // NS_PER_S} s"
        if not self._has_given_up():
            return HoldResult(not_outlasted=f"{caller} did not time out on {callee} {within}")
        if self._is_dropped_for_good():
            return HoldResult()
        return HoldResult(not_outlasted=f"{caller} timed out, but sent {callee} no retry or compensation {within}")

    def _look_for_end(self) -> bool:
        """Update `_unattended_since_ns`, and return whether the wait is over.

        It can end early in three ways:

        - The reaction has come, and has *overtaken* the held call.
        - The caller has given up, and no known poll uses what the request has written. The request is then
          *unattended*, and a long silence shows that it is dropped for good. The hold has done its job here too.
        - A reaction is unlikely. That is a mere guess, so `outlast` reports what we waited for in vain.
        """
        if self._is_overtaken():
            return True
        polled = self._harness.reference.warm_up.polled
        is_unattended = self._has_given_up() and self._written_tables().isdisjoint(polled)
        if not is_unattended:
            self._unattended_since_ns = None
        elif self._unattended_since_ns is None:
            self._unattended_since_ns = self._clock.now_ns()
        return self._is_dropped_for_good() or self._is_reaction_unlikely()

    def _is_overtaken(self) -> bool:
        """Return whether the callee has been asked for another change, and has then made or refused one.

        A commit for which nobody has asked would come from the callee's own timer.
        """
        client, held = self._client, self._held
        caller, callee, _ = client.kind_of(held)

        def may_ask_callee(message: LabelledMessage) -> bool:
            kind = client.kind_of(message)
            # Even an answer may ask for work, such as the caller's answer to a broker's check-back.
            may_ask = not message.is_answer or bool(message.ids) or kind.source == caller
            return may_ask and message.is_delivered and kind.dest == callee

        def confirms_change(message: LabelledMessage) -> bool:
            kind = client.kind_of(message)
            # A usual commit that follows at once is no reaction to the hold. It was begun in parallel to the held call.
            is_parallel = kind in self._step.commits and message.time_ns - held.time_ns < MIN_WORK_PAUSE_NS
            is_change = message.commits or kind.label.startswith(AnswerKind.ERROR)
            is_answer_at_callee = message.is_answer and callee in (kind.source, kind.dest)
            return is_change and is_answer_at_callee and not is_parallel

        since_asked = dropwhile(lambda each: not may_ask_callee(each), client.activity_since(held.time_ns))
        return any(map(confirms_change, since_asked))

    def _has_given_up(self) -> bool:
        """Return whether the caller has closed its connection, or has answered its client without this call.

        The latter counts because the connection stays open with gRPC or `Promise.race`. It does not count for a call in
        the background, for which the answer to the client never waits.
        """
        calls = self._hold.messages()
        is_awaited = self._client.kind_of(calls[0]) not in self._step.background_work
        has_answered = any(each.response for each in self._attempts.replies)
        return all(each.is_abandoned for each in calls) or (is_awaited and has_answered)

    def _is_dropped_for_good(self) -> bool:
        """Return whether the request has been unattended during a long silence. That counts as outlasted."""
        if self._unattended_since_ns is None:
            return False
        silence_ns = min(self._client.silence_ns(), self._clock.now_ns() - self._unattended_since_ns)
        # The warm-up may have missed a sweeper that polls rarely. If the request has written something that it could
        # find, we require a silence of twice the `settle` time, so that the poll can show up.
        enough_ns = 2 * self._harness.application.settle_ns if self._written_tables() else self._client.wait_limit_ns
        return silence_ns > enough_ns

    def _is_reaction_unlikely(self) -> bool:
        """Return whether to stop after `short_wait_ns`, although the hold has then outlasted nothing."""
        client = self._client
        wait_ns = short_wait_ns(self._timeout_ns)
        if self._clock.now_ns() - self._held.time_ns <= wait_ns + NS_PER_S:  # Outlast a timer of exactly `wait_ns`.
            return False
        if not self._has_given_up():
            return self._only_relays_for_absent_client()
        written = self._written_tables()
        recent = client.messages_since(self._clock.now_ns() - wait_ns)
        return client.silence_ns() > wait_ns and not any(may_sweep(each, written) for each in recent)

    def _only_relays_for_absent_client(self) -> bool:
        """Return whether the held call is the caller's only commit, and the client has left without an answer.

        Such a caller has no other commit to keep consistent, and nobody left to answer.
        """
        caller = self._client.service_of(self._held.source)
        commits_of_caller = [each for each in self._request.messages if each.source == caller and each.asks_to_commit]
        replies = self._attempts.replies
        return len(commits_of_caller) == 1 and bool(replies) and not replies[0].response

    def _written_tables(self) -> set[str]:
        return {name for each in self._client.activity_since(self._attempts.since_ns) for name in each.writes}

    def _hold_retry(self, message: LabelledMessage) -> None:
        """Hold `message` too if it is a retry of the held call, so that the caller runs out of retries.

        A caller may retry for ever. So retries get through after `MAX_HELD_RETRIES`, or after half of the timeout.
        """
        held = self._held
        if self._hold.trial.until != "compensation" or self._client.kind_of(message) != self._client.kind_of(held):
            return
        has_time = message.time_ns - held.time_ns < self._timeout_ns // 2
        # While the caller still waits, a call with another body is other work, and no retry.
        is_retry = held.is_abandoned or message.body == held.body
        if has_time and is_retry and len(self._hold.messages()) <= MAX_HELD_RETRIES:
            message.hold = held.hold
            message.faults |= held.faults
