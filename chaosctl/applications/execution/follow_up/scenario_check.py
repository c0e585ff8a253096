"""Lets the scenario go on after the request under test, so that the user's own assertions count.

The assertions count whatever the rows look like. After a retry, the scenario gets the last answer, as a real client
would.

A scenario may also fail because chaosctl has sent a request twice, or kept an answer for long. That is no bug of the
application. What a trial does to the scenario apart from the fault is its *treatment*, and a failure counts only if the
scenario passes the same treatment without the fault.

For example, a trial loses the answer to "POST /orders", the retry gets 200 in place of 201, and an assertion fails in
`finish`. `confirm` then sends that request twice without a fault. If the scenario fails again, the failure is dropped,
and later trials with that treatment do not finish the scenario at all.

If the scenario has stopped waiting for an answer, the result is `has_timed_out`, and `prompt_response.py` takes over.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from chaosctl.applications.execution.harness import Harness, WaitingIterations
from chaosctl.applications.execution.scenario.playback import Diverged, ScenarioStep, WorkWait
from chaosctl.applications.execution.scenario.serial_order import SerialOrder
from chaosctl.applications.experiment.trials import Race
from chaosctl.applications.records.trials import Answer, ReferenceRun, ScenarioResult, Trial
from chaosctl.applications.reference.behavior import is_like
from chaosctl.applications.reference.comparison import new_value
from chaosctl.applications.reference.redaction import Redactor
from chaosctl.services.requests.relay import Reply
from chaosctl.services.requests.waiting import Unfinished, wait_for_work


class _Treatment(NamedTuple):
    """What a trial does to the scenario apart from its fault."""

    requests: tuple[str, ...]
    race: Race | None
    retry_answer: tuple[str, str] | None
    """The status and the shape of the last answer, if the request was retried."""


@dataclass
class ScenarioCheck:
    """Finishes the scenario after each trial of one instance, and remembers which treatments it passes."""

    harness: Harness
    _passes: dict[_Treatment, bool] = field(default_factory=dict)
    """Whether the scenario passes each treatment without a fault, as far as that was tried."""

    async def finish(
        self, trial: Trial, iterations: WaitingIterations, replies: Sequence[Reply], work_wait: WorkWait | None
    ) -> ScenarioResult:
        """Run the scenario to its end, if it has got answers that it expects. A failure still needs `confirm`."""
        if not self.has_expected_answers(trial, iterations.steps):
            return ScenarioResult()
        is_known_to_fail_anyway = not self._passes.get(_treatment(trial), True)  # An untried one may pass.
        if is_known_to_fail_anyway:
            return ScenarioResult(fails_if_repeated=trial.is_retried)
        last_replies = replies[-len(iterations.steps) :]  # One per step, without the attempts before a retry.
        failure = await iterations.finish(last_replies, work_wait)
        if failure is None:
            is_inconclusive = any(playback.has_failed_after_write_error for playback in iterations.playbacks)
            return ScenarioResult(has_timed_out=iterations.has_given_up, is_inconclusive=is_inconclusive)
        runs = self.harness.reference.runs_of(trial.requests[:1])
        if not trial.race and reports_unfinished_work(trial.answers[-1], runs, self.harness.redactor):
            return ScenarioResult(has_unfinished_answer=True)
        output = [self.harness.redactor.redact_output(line) for line in failure.last_output]
        return ScenarioResult(failure_output=output)

    async def confirm(
        self, result: ScenarioResult, trial: Trial, iterations: WaitingIterations, waited_ns: int
    ) -> ScenarioResult:
        """Return the result, but drop its failure if the scenario also fails without the fault.

        We try two things without the fault: the same requests, and an answer that is kept back for `waited_ns`, as it
        was in the trial. `trial` must have its `recovery`.
        """
        if result.failure_output is None:
            return result
        if await self._has_met_passing_error(trial, iterations):
            return ScenarioResult()
        steps = list(iterations.steps)
        passes = await self._passes_without_fault(steps, trial)
        if passes is None:  # The failure is neither proven nor explained.
            return ScenarioResult(has_timed_out=True)
        if not passes:
            return ScenarioResult(fails_if_repeated=trial.is_retried)
        if not await self.harness.passes_scenario(SerialOrder(steps[:1]), waited_ns=waited_ns):
            return ScenarioResult(has_timed_out=True)
        return result

    async def _has_met_passing_error(self, trial: Trial, iterations: WaitingIterations) -> bool:
        """Return whether a read of the scenario got a server error only because the application had not recovered yet.

        If the read still fails after the time for a recovery, while other requests work, the fault has done harm.
        """
        failed_reads = [request for request, reply in iterations.exchanges_after_fault if reply.is_error]
        if not failed_reads:
            return False
        if trial.outage or trial.in_doubt:  # That is a symptom of its own.
            return True
        client = self.harness.client

        async def look() -> Unfinished | None:
            reply = await client.send(failed_reads[-1])
            return Unfinished(self.harness.application.timeout_ns) if reply.is_error else None

        return await wait_for_work(client.clock, look) is None

    def has_expected_answers(self, trial: Trial, steps: Sequence[ScenarioStep]) -> bool:
        """Return whether the trial's requests have succeeded, so that an ordinary test can go on."""
        is_blocked = trial.in_doubt or trial.hold.hung_s  # The next request would only wait for the same thing.
        if trial.not_injected_reason or is_blocked or len(trial.answers) < len(steps):
            return False
        if trial.is_retried:  # A repeat may succeed in another way, such as with 200 for 201.
            last = trial.answers[-1]
            if last.is_error:
                return False
            return not (last.is_refusal and self._has_failed(trial))
        answered = list(zip(steps, trial.answers, strict=True))
        if trial.race == "twice":  # The scenario knows nothing of the second request.
            answered = answered[:1]
        return not any(self.harness.reference.has_failed(step.name, answer) for step, answer in answered)

    def _has_failed(self, trial: Trial) -> bool:
        """Return whether the last answer to the request is a failure, whatever the scenario makes of it."""
        return self.harness.reference.has_failed(trial.requests[0], trial.answers[-1])

    async def _passes_without_fault(self, steps: list[ScenarioStep], trial: Trial) -> bool | None:
        """Return whether the scenario passes if the trial's retry or second request is sent without any fault.

        The result is None if we could not find out. A later trial then tries again.
        """
        treatment = _treatment(trial)
        if treatment in self._passes:
            return self._passes[treatment]
        try_treatment = self._passes_if_repeated if trial.is_retried else self._passes_in_each_order
        try:
            passes = await try_treatment(steps, trial)
        except Diverged:  # The application does not work at the moment.
            return None
        if passes is not None:
            self._passes[treatment] = passes
        return passes

    async def _passes_if_repeated(self, steps: list[ScenarioStep], trial: Trial) -> bool | None:
        """Return whether the scenario passes if its request is sent twice without a fault.

        The scenario gets the second answer if the trial's retry got an answer like it, and otherwise the first answer.
        If the trial's answer is like neither, there is nothing to compare with, and the result is False.
        """
        twice = SerialOrder(steps * 2, "twice")
        await self.harness.ensure_reference(twice)
        runs = self.harness.reference.runs_of(trial.requests * 2, "twice")
        is_like_repeat = is_like(trial.answers[-1], [run.answers[1] for run in runs])
        if self._has_failed(trial) and not is_like_repeat:
            return False
        # A request that is overtaken by its own copy comes second, so the scenario gets the second answer.
        return await self.harness.passes_scenario(twice, is_overtaken=is_like_repeat)

    async def _passes_in_each_order(self, steps: list[ScenarioStep], trial: Trial) -> bool | None:
        """Return whether the scenario passes in each serial order of the requests that fits the trial's answers.

        A race may rightly end like either order, but the scenario may not expect its own request to come second.
        """
        # The two orders, as values of `is_overtaken`.
        as_listed, swapped = False, True
        orders_to_try = [as_listed]
        if trial.race == "together" and any(step.is_safe for step in steps):
            # If one request is a read, only the scenario's own order matters, because `Playback.finish` sends a read
            # again that was sent too early.
            orders_to_try = [swapped if steps[0].number > steps[1].number else as_listed]
        elif trial.race == "together" or (trial.race and trial.answers[0].status == trial.answers[1].status):
            # Two different requests may end in either order. So may two alike, if their statuses show no winner.
            orders_to_try = [as_listed, swapped]
        order = SerialOrder(steps, trial.race)
        for is_overtaken in orders_to_try:
            passes = await self.harness.passes_scenario(order, is_overtaken=is_overtaken)
            if not passes:
                return passes
        return True


def reports_unfinished_work(answer: Answer, runs: Sequence[ReferenceRun], redactor: Redactor) -> bool:
    """Return whether an answer names an intermediate status, where the answers of all `runs` name the final one.

    "confirming" in place of "paid" says the same as 202 in place of 201: a recovery job will finish the work. A test
    of the usual case cannot expect either, so only the rows show whether the work does get finished.
    """
    rows = [row for run in runs for row in run.changes]
    for row in rows:
        for path, intermediate_values in row.passed.items():
            final = redactor.digest(str(new_value(row, path)))
            on_the_way = {redactor.digest(value) for value in intermediate_values if isinstance(value, str)}
            is_usually_final = all(final in run.answers[0].texts for run in runs)
            if is_usually_final and final not in answer.texts and not on_the_way.isdisjoint(answer.texts):
                return True
    return False


def _treatment(trial: Trial) -> _Treatment:
    last = trial.answers[-1]
    retry_answer = (last.status, last.shape) if trial.is_retried else None
    return _Treatment(tuple(trial.requests), trial.race, retry_answer)
