"""The attempts of a trial: sends a failed request again as a real client would, and reads what has changed.

For example, a fault resets the connection at the COMMIT of `POST /pay`, and the client gets a 500. We read what that
first attempt has left, and send the request again. If the customer has then paid twice, the oracle sees it in the rows.
"""

from msgspec.structs import replace

from chaosctl.applications.execution.harness import Harness, WaitingIterations
from chaosctl.applications.execution.scenario.playback import MAX_RETRIES
from chaosctl.applications.oracle.next_step import NothingWrong, next_step
from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.trials import MAX_TRIAL_MESSAGES, FirstAttempt, Observation, Trial
from chaosctl.runner.workloads.clients import BACKOFF_NS
from chaosctl.services.requests.relay import Reply


class Attempts:
    """The requests of one trial, from `begin` on. `injection.py` sends the first attempt, and adds its reply."""

    def __init__(self, harness: Harness, iterations: WaitingIterations) -> None:
        self.steps = iterations.steps
        self.requests = iterations.requests
        self.replies: list[Reply] = []
        self.may_retry = False
        """Whether the request has failed so far, and sending it again would give a result that can be judged."""
        self._harness = harness
        self._client = harness.client
        self._last_reading = Observation()

    async def begin(self) -> None:
        """Wait until the application is idle, and count all changes from then on."""
        await self._client.wait_for_quiet()
        await self._harness.watcher.begin({request.key for request in self.requests})
        await self._harness.branches.begin()
        self.since_ns = self._client.clock.now_ns()

    async def read(self) -> Observation:
        """Return the answers and the changes so far."""
        harness = self._harness
        changes = harness.redactor.redact(await harness.watcher.read())
        known_answers = self._last_reading.answers
        new_answers = [harness.answer_of(reply) for reply in self.replies[len(known_answers) :]]
        activity = self._client.activity_since(self.since_ns)
        self._last_reading = Observation(
            answers=known_answers + new_answers,
            changes=changes,
            read_error=harness.watcher.error or harness.branches.error,
            has_deadlock=any(message.is_deadlock for message in activity),
            messages=[message.id for message in activity[:MAX_TRIAL_MESSAGES]],
        )
        return self._last_reading

    def lasting_changes(self) -> list[Change]:
        """Return the requests' own changes at the last reading.

        Redis keys that expire are left out, because they change even if the application does nothing.
        """
        scope = self._harness.reference.scope(step.name for step in self.steps)
        return [change for change in scope.own(self._last_reading.changes) if not change.expires]

    async def retry_after_error(self, trial: Trial) -> FirstAttempt:
        """Send the request again if the fault has broken it, and return what its first attempt had left."""
        harness = self._harness
        is_single_request = not (trial.race or trial.is_failover)
        has_hung_on_stub = bool(trial.hold.hung_s)
        if not is_single_request or trial.not_injected_reason or has_hung_on_stub:
            return FirstAttempt()
        self.may_retry = harness.reference.has_failed(self.steps[0].name, harness.answer_of(self.replies[0]))
        if not self.may_retry:
            return FirstAttempt()

        await self._client.wait_for_quiet()
        # While a branch of a two-phase commit is prepared, it is not yet decided what the first attempt has left.
        is_undecided = bool(await harness.branches.read())
        observation = await self.read()
        first_attempt = FirstAttempt(changes=None if is_undecided or observation.read_error else observation.changes)
        # One retry may not be enough, because the application's pool may hand out further dead connections.
        # Each call of `retry` adds a reply, and sets `may_retry` anew.
        while self.may_retry and len(self.replies) <= MAX_RETRIES:
            retry_count = len(self.replies) - 1
            await self._client.clock.sleep(retry_count * BACKOFF_NS)
            await self.retry(replace(trial, first_attempt=first_attempt))
        return first_attempt

    async def retry(self, trial: Trial) -> None:
        """Send the request once more, to the next replica. Add the reply to `replies`, and update `may_retry`."""
        reference = self._harness.reference
        step = self.steps[0]
        await self._client.wait_for_restarts()
        before = self.lasting_changes()
        self.replies.append(await self._client.send(self.requests[0], replica=len(self.replies)))
        # The retry may wait for the lock of a prepared branch, and take effect later.
        is_undecided = bool(await self._harness.branches.read())
        observation = await self.read()
        after = self.lasting_changes()

        # Reference runs show only what a request does if it is sent once or twice. So we stop as soon as a retry may
        # have had an effect, because the effect of a further retry could not be judged.
        would_repeat_effect = (after != before or is_undecided) and not step.is_idempotent
        self.may_retry = reference.has_failed(step.name, observation.answers[-1]) and not would_repeat_effect
        # The work may be done despite the error. If the oracle finds nothing wrong, no further retry is needed.
        if self.may_retry and after:
            self.may_retry = not isinstance(next_step(replace(trial, observation=observation), reference), NothingWrong)
