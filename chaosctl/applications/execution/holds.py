"""Holds a message until something happens. Many bugs need a message that is later than a timer of the application.

We do not guess that time, but watch for its effect, for at most `recovery_timeout`:

    until           the message is delivered when
    timeout         its caller has given up, and the retry or the compensation is over
    compensation    the same, but the first retries are held too, so that the caller runs out of them
    lock-expiry     the lock of its sender is gone (`locks.py`), and the second request of a race has got through
    poll            the second request of a race has committed, and a program has polled its rows
    recovery        a program has ended a prepared branch of its two-phase commit
    timer           a broker has checked back, or a sweeper has changed the rows of its request (`timers.py`)

For example, `orders` calls `payments`, and we hold the call. `orders` times out, and sends a *compensation*, which is a
call that undoes the payment. Only then does the original call arrive. The hold has *outlasted* the timeout. If the
awaited event does not come, the result says why in `not_outlasted`.

A *sweeper* is a periodic job that looks for unfinished rows. A broker *checks back* when it asks a producer what has
become of a transaction. An *exchange* is a call with its answer, or a whole transaction. A message is *abandoned* if
the caller has closed its connection without waiting any longer. The *usual* messages are those of the reference runs.
"""

from collections.abc import Callable
from itertools import dropwhile

import trio

from chaosctl.applications.execution.harness import MIN_WORK_PAUSE_NS, Harness
from chaosctl.applications.execution.playback import ScenarioStep
from chaosctl.applications.execution.timers import TimerWatch, may_sweep, short_wait_ns
from chaosctl.applications.plan.holds import is_commit
from chaosctl.applications.records.trials import CLIENTS, HoldResult, KnownLock, Trial, UsualMessage
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.requests.relay import Reply
from chaosctl.services.traffic.labels import BRANCH_ENDS, AnswerKind
from chaosctl.support.units import NS_PER_S, to_ns

MAX_HELD_RETRIES = 4

PATIENCE_WAIT_LIMITS = 4
"""A hold may outlast `recovery_timeout` by about this many wait limits, while it waits for a second request."""

EXPIRY_MARGIN_NS = NS_PER_S
"""How long we wait beyond the expiry of a lock, because a program may compare times in whole seconds."""


class Hold:
    """The held message of one trial, which has begun at `since_ns`."""

    def __init__(self, trial: Trial, step: ScenarioStep, harness: Harness, since_ns: int, replies: list[Reply]) -> None:
        self._replies = replies
        self.is_released = trio.Event()
        self._trial = trial
        self._step = step
        self._harness = harness
        self._since_ns = since_ns
        self._client = harness.client
        self._clock = harness.client.clock
        self._timeout_ns = harness.application.timeout_ns
        self._given_up_ns = 0  # Since when `_is_forgotten` has seen the caller give up, or 0.
        # The waits below fill in these fields of the `HoldResult`.
        self._held_s = self._hung_s = 0.0
        self._not_outlasted = self._expired_lock = self._timed_out_call = ""
        self._has_stale_write = False
        self._request = harness.reference.warm_up.request(step.name)
        is_patient = trial.until and (trial.race or trial.until == "timer")
        longest_hold_ns = self._timeout_ns + PATIENCE_WAIT_LIMITS * self._client.wait_limit_ns
        self.patience_s = longest_hold_ns / NS_PER_S if is_patient else 0
        """How much longer than usual the clients wait for their answers.

        If a client gave up during the hold, a lost update would look like an ordinary failed request.
        """

    def result(self) -> HoldResult:
        return HoldResult(
            held_s=self._held_s,
            hung_s=self._hung_s,
            not_outlasted=self._not_outlasted,
            expired_lock=self._expired_lock,
            has_stale_write=self._has_stale_write,
            timed_out_call=self._timed_out_call,
        )

    def messages(self) -> list[LabelledMessage]:
        """Return the message that the fault holds, and those that are held with it."""
        return [message for message in self._client.messages_since(self._since_ns) if message.hold]

    async def wait(self, known_causes: set[str]) -> None:
        """In a trial of one request: wait for what `until` names."""
        messages = self.messages()
        if not messages:
            return
        held = messages[0]
        if self._trial.until == "recovery":
            await self._outlast_recovery(held)
        elif self._trial.until == "timer":
            watch = TimerWatch(held, self._request, self._harness, self._since_ns)
            self._not_outlasted = await watch.outlast(known_causes)
        elif held.is_answer:
            await self._outlast_wait_for_answer(held)
        else:
            await self._outlast_call(held)

    def release(self) -> None:
        """Let the held messages go on.

        With `until`, note how long the hold took. Otherwise note any call that has timed out meanwhile, because its
        caller may have retried it.
        """
        messages = self.messages()
        if messages and self._trial.until:
            self._held_s = round((self._clock.now_ns() - messages[0].time_ns) / NS_PER_S, 1)
        elif messages:
            held = messages[0]
            earlier = [each for each in self._client.activity_since(self._since_ns) if each.id < held.id]
            calls = [each for each in earlier if each.is_refusable]  # The requests over HTTP, and the mails.
            self._timed_out_call = next((each.label for each in (*calls, held) if each.is_abandoned), "")
        self.is_released.set()

    async def wait_for_answers(self) -> None:
        """Wait until the calls that were held have done their work. Nobody else waits for them any more."""
        client = self._client
        calls = {(each.connection, each.exchange) for each in self.messages() if not each.is_answer}

        def is_unanswered() -> bool:
            # All messages of a transaction share one exchange number, so skip the answers from before the hold.
            later = dropwhile(lambda each: not each.hold, client.messages_since(self._since_ns))
            answers = (each for each in later if each.is_answer)
            return not calls <= {(each.connection, each.exchange) for each in answers}

        await self._clock.wait_while(is_unanswered, timeout_ns=client.wait_limit_ns)
        if calls and not self.messages()[0].is_delivered:
            self._not_outlasted = "its connection had ended, so it could not be delivered"
        elif self._trial.until == "timer" and not calls:
            # We have held the answer with which a thread has claimed a job.
            # The rows look final if another thread has done the job, so give the held thread time to repeat it.
            await self._clock.sleep(self._harness.work_pause_ns)

    async def _wait_until(self, has_happened: Callable[[], bool], held: LabelledMessage) -> bool:
        # The margin lets a timer pass that is exactly as long as `recovery_timeout`.
        left_ns = held.time_ns + self._timeout_ns + NS_PER_S - self._clock.now_ns()
        await self._clock.wait_while(lambda: not has_happened(), timeout_ns=left_ns)
        return has_happened()

    async def _outlast_recovery(self, held: LabelledMessage) -> None:
        """Wait until the recovery has taken a slow coordinator for a dead one."""
        client = self._client
        ends = {f"{AnswerKind.OK} {label}" for label in BRANCH_ENDS}

        def has_ended_branch() -> bool:
            return any(each.label in ends for each in client.messages_since(held.time_ns))

        if await self._wait_until(has_ended_branch, held):
            await client.wait_for_quiet()
        else:
            self._not_outlasted = f"no program ended a prepared branch within {self._timeout_ns // NS_PER_S} s"

    # Races.

    async def outlast_lock(self) -> None:
        """Wait until the request's lock has expired, if `until` is "lock-expiry".

        We imitate a holder that has stalled, and such a holder could not extend its lock. So its writes to the lock are
        held too.
        """
        lock = self._request.lock
        messages = self.messages()
        if not (self._trial.until == "lock-expiry" and lock and messages):
            return
        if to_ns(lock.lasts_s) > self._timeout_ns + EXPIRY_MARGIN_NS:
            self._not_outlasted = f"{lock.name} lasts {lock.lasts_s:.0f} s, and was not outlasted"
            return
        has_expired = trio.Event()
        # If the lock is a row, a late UPDATE would bring it back to life, so extensions are held until the release. An
        # expired Redis key stays gone. Its extensions are held only until the expiry, because they often block the
        # program's only connection to Redis.
        is_row = any(each.is_sql and lock.name in each.writes for each in self._request.messages)

        def hold_extension(message: LabelledMessage) -> None:
            if message.source == messages[0].source and lock.name in map(self._client.name_of, message.writes):
                message.hold = self.is_released.wait if is_row else has_expired.wait
                message.faults |= messages[0].faults

        with self._client.watching(hold_extension):
            lasts_ns = to_ns(lock.lasts_s) or self._timeout_ns  # If its length is unknown, wait as long as we may.
            await self._clock.sleep(lasts_ns + EXPIRY_MARGIN_NS)
        has_expired.set()
        self._expired_lock = lock.name

    async def let_through(self, second: ScenarioStep, sent_ns: int, is_answered: Callable[[], bool]) -> None:
        """In a race with `until`, wait for the answer and for all work of the second request.

        The waits are bounded, because a careful program may rightly keep the second request waiting.
        """
        client = self._client
        lock = self._request.lock
        if not self._trial.until or self._not_outlasted:
            return
        await self._clock.wait_while(lambda: not is_answered(), timeout_ns=client.wait_limit_ns)
        await client.wait_for_messages(
            sent_ns, second.background_work, client.wait_limit_ns + self._harness.work_pause_ns
        )
        await client.wait_for_quiet(second.quiet_ns)
        # If the lock's length is unknown, we have only assumed that it expired. Missing work shows that it did not.
        if self._expired_lock and lock and not lock.lasts_s and client.missing_since(sent_ns, second.work):
            self._not_outlasted = f"{lock.name} kept a second request out for {self._timeout_ns // NS_PER_S} s"
            self._expired_lock = ""

    def look_for_stale_write(self, later: list[LabelledMessage]) -> None:
        """Note whether the servers accepted the first request's writes although its lock had expired.

        `later` has the messages after the release. The writes count as accepted if all usual messages from the held
        write on have come, and no unusual commit may have taken them back.
        """
        lock = self._request.lock
        if not (self._expired_lock and lock):
            return
        work = self._work_under(lock)
        # The answer to a script or a stored function does not show whether it has written.
        runs_script = any(each.label.startswith("script") for each in work)
        calls_function = any("()" in "".join(each.writes) for each in work)
        if not work or runs_script or calls_function:
            return
        kind_of = self._client.kind_of
        seen = set(map(kind_of, [*self.messages(), *later]))
        changes = [each for each in later if each.commits and not each.is_answer]
        is_taken_back = any(kind_of(each) not in self._step.commits for each in changes)
        is_complete = all((each.source, each.dest, each.label) in seen for each in work)
        self._has_stale_write = is_complete and not is_taken_back

    def _work_under(self, lock: KnownLock) -> list[UsualMessage]:
        """Return the usual messages from the held write on that belong to a transaction which commits.

        A later transaction that writes to the lock is left out, because it releases the lock.
        """
        trigger = self._trial.fault.trigger
        assert trigger, "a held message has fired the trigger"
        held = *self._client.kind_of(self.messages()[0]), trigger.nth
        rest = list(
            dropwhile(lambda each: (each.source, each.dest, each.label, each.nth) != held, self._request.messages)
        )
        if not rest:
            return []
        held_exchange = rest[0].exchange
        releases = {each.exchange for each in rest if lock.name in each.writes} - {held_exchange}
        committing = {each.exchange for each in rest if each.commits and each.caller != CLIENTS} - releases
        return [each for each in rest if each.exchange in committing]

    # The timeout of a caller.

    async def _outlast_wait_for_answer(self, held: LabelledMessage) -> None:
        if not await self._wait_until(lambda: held.is_abandoned, held):
            self._hung_s = self._timeout_ns / NS_PER_S

    async def _outlast_call(self, held: LabelledMessage) -> None:
        """Hold a call until a retry or a compensation has overtaken it, or until neither can be expected any more."""
        client = self._client
        caller, callee, _ = client.kind_of(held)
        with client.watching(lambda message: self._hold_retry(message, held)):
            await self._wait_until(
                lambda: self._is_followed_up(held) or self._is_forgotten() or self._is_in_vain(held), held
            )
        within = f"within {(self._clock.now_ns() - held.time_ns) // NS_PER_S} s"
        if self._is_followed_up(held):
            if self._trial.until == "compensation":  # After a recovery job, the caller itself may compensate again.
                await self._wait_until(self._has_given_up, held)
            await self._clock.sleep(MIN_WORK_PAUSE_NS)
            await client.wait_for_quiet(max(MIN_WORK_PAUSE_NS, self._step.quiet_ns))
        elif not self._has_given_up():
            self._not_outlasted = f"{caller} did not give up on {callee} {within}"
        elif not self._is_forgotten():
            self._not_outlasted = f"{caller} gave up, but sent {callee} no retry or compensation {within}"

    def _is_in_vain(self, held: LabelledMessage) -> bool:
        """Return whether to stop waiting before `recovery_timeout`, because nothing more is likely to happen.

        Once `short_wait_ns` has passed, there are two reasons to stop:

        - The caller has given up, the application is silent, and no sweeper seems to look at what was written.
        - The caller still waits, but it only passes the request on, and its own client has already left.
        """
        client = self._client
        wait_ns = short_wait_ns(self._timeout_ns)
        if self._clock.now_ns() - held.time_ns <= wait_ns + NS_PER_S:
            return False
        if self._has_given_up():
            written = {name for each in client.activity_since(self._since_ns) for name in each.writes}
            recent = client.messages_since(self._clock.now_ns() - wait_ns)
            return client.silence_ns() > wait_ns and not any(may_sweep(each, written) for each in recent)
        caller = client.service_of(held.source)
        commits_of_caller = [each for each in self._request.messages if each.source == caller and is_commit(each)]
        has_client_left = bool(self._replies) and not self._replies[0].response
        only_passes_on = len(commits_of_caller) == 1  # That one is the held call.
        return only_passes_on and has_client_left

    def _hold_retry(self, message: LabelledMessage, held: LabelledMessage) -> None:
        """Hold `message` too if it is a retry of the held call, so that the caller runs out of retries.

        A caller may retry for ever. So retries get through after `MAX_HELD_RETRIES`, or after half of the timeout.
        """
        if self._trial.until != "compensation" or self._client.kind_of(message) != self._client.kind_of(held):
            return
        has_time = message.time_ns - held.time_ns < self._timeout_ns // 2
        # While the caller still waits, a call with another body is other work, and no retry.
        is_retry = held.is_abandoned or message.body == held.body
        if has_time and is_retry and len(self.messages()) <= MAX_HELD_RETRIES:
            message.hold = held.hold
            message.faults |= held.faults

    def _has_given_up(self) -> bool:
        """Return whether the caller has closed its connection, or has answered its client without this call.

        The latter counts because the connection stays open with gRPC or `Promise.race`. It does not count for a call in
        the background, for which the answer to the client never waits.
        """
        held = self.messages()
        is_awaited = self._client.kind_of(held[0]) not in self._step.background_work
        return all(each.is_abandoned for each in held) or (is_awaited and any(each.response for each in self._replies))

    def _is_followed_up(self, held: LabelledMessage) -> bool:
        """Return whether the callee has been asked for another change: by the caller, a recovery job or a broker.

        Two things must happen in order. First the callee gets a *job*, which is a message that may ask it for work.
        Then an answer to or from the callee confirms a commit, or reports an error.
        """
        client = self._client
        callee = client.service_of(held.dest)
        has_got_job = False
        for message in client.activity_since(held.time_ns):
            kind = client.kind_of(message)
            # Any message from the caller can be a job, even an answer, such as the answer to a broker's check-back.
            is_from_caller = kind.source == client.service_of(held.source)
            is_job = message.is_delivered and bool(message.ids or not message.is_answer or is_from_caller)
            if is_job and kind.dest == callee:
                has_got_job = True  # Without a job, a commit would come from the callee's own timer.
            # A usual commit that follows at once is no reaction to the hold. It was begun in parallel to the held call.
            is_parallel = kind in self._step.commits and message.time_ns - held.time_ns < MIN_WORK_PAUSE_NS
            is_change = message.commits or kind.label.startswith(AnswerKind.ERROR)
            is_answer_at_callee = message.is_answer and callee in (kind.source, kind.dest)
            if has_got_job and is_change and is_answer_at_callee and not is_parallel:
                return True
        return False

    def _is_forgotten(self) -> bool:
        """Return whether the caller has given up, and no recovery job is in sight that could find its work.

        That must have been so during a long silence, which counts from the first call of this method that saw it.
        """
        client = self._client
        written = {name for each in client.activity_since(self._since_ns) for name in each.writes}
        if not (self._has_given_up() and written.isdisjoint(self._harness.reference.warm_up.polled)):
            self._given_up_ns = 0
            return False
        self._given_up_ns = self._given_up_ns or self._clock.now_ns()
        silence_ns = min(client.silence_ns(), self._clock.now_ns() - self._given_up_ns)
        # The warm-up may have missed a recovery job that polls rarely. If the request has written something that such a
        # job could find, we require a silence of twice the `settle` time, so that the poll can show up.
        enough_ns = 2 * self._harness.application.settle_ns if written else client.wait_limit_ns
        return silence_ns > enough_ns
