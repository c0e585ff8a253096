"""Lets the scenario go on after the request under test, so that the user's own assertions count.

The assertions count whatever the rows look like. After a retry, the scenario gets the last answer, as a real client
would.

A scenario may also fail because chaosctl has sent a request twice, or kept an answer for long. That is no bug of the
application. What a trial does to the scenario apart from the fault is its *treatment*, and a failure counts only if the
scenario passes the same treatment without the fault.

For example, a trial loses the answer to "POST /orders", the retry gets 200 in place of 201, and an assertion fails in
`finish`. `confirm` then sends that request twice without a fault. If the scenario fails again, the failure is dropped,
and later trials with that treatment do not finish the scenario at all.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from chaosctl.applications.execution.harness import Harness, WaitingIterations
from chaosctl.applications.execution.scenario.playback import Diverged, ScenarioStep
from chaosctl.applications.execution.scenario.serial_order import SerialOrder
from chaosctl.applications.experiment.trials import Race
from chaosctl.applications.records.trials import Answer, ReferenceRun, ScenarioResult, Trial
from chaosctl.applications.reference.behavior import is_like
from chaosctl.applications.reference.comparison import new_value
from chaosctl.applications.reference.redaction import Redactor
from chaosctl.services.requests.relay import Reply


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

    async def finish(self, trial: Trial, iterations: WaitingIterations, replies: Sequence[Reply]) -> ScenarioResult:
        """Run the scenario to its end, if it has got answers that it expects. A failure still needs `confirm`."""
        if not self._has_expected_answers(trial, iterations.steps):
            return ScenarioResult()
        is_known_to_fail_anyway = not self._passes.get(_treatment(trial), True)  # An untried one may pass.
        if is_known_to_fail_anyway:
            return ScenarioResult(fails_if_repeated=trial.is_retried)
        may_work_be_slow = trial.may_break_something and not trial.waiting.pending
        last_replies = replies[-len(iterations.steps) :]  # One per step, without the attempts before a retry.
        failure = await iterations.finish(last_replies, may_work_be_slow=may_work_be_slow)
        output = None
        if failure is not None:
            runs = self.harness.reference.runs_of(trial.requests[:1])
            if not trial.race and reports_unfinished_work(trial.answers[-1], runs, self.harness.redactor):
                return ScenarioResult(has_unfinished_answer=True)
            output = [self.harness.redactor.redact_output(line) for line in failure.last_output]
        return ScenarioResult(failure_output=output, has_timed_out=iterations.has_given_up)

    async def confirm(
        self, result: ScenarioResult, trial: Trial, steps: list[ScenarioStep], waited_ns: int
    ) -> ScenarioResult:
        """Return the result, but drop its failure if the scenario also fails without the fault.

        We try two things without the fault: the same requests, and an answer that is kept back for `waited_ns`, as it
        was in the trial.
        """
        if result.failure_output is None:
            return result
        if not await self._passes_without_fault(steps, trial):
            return ScenarioResult(has_timed_out=result.has_timed_out, fails_if_repeated=trial.is_retried)
        if not await self.harness.passes_scenario(SerialOrder(steps[:1]), waited_ns=waited_ns):
            return ScenarioResult(has_timed_out=True)
        return result

    def _has_expected_answers(self, trial: Trial, steps: Sequence[ScenarioStep]) -> bool:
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

    async def _passes_without_fault(self, steps: list[ScenarioStep], trial: Trial) -> bool:
        """Return whether the scenario passes if the trial's retry or second request is sent without any fault."""
        if _treatment(trial) not in self._passes:
            passes = self._passes_if_repeated if trial.is_retried else self._passes_in_each_order
            with suppress(Diverged):  # The application does not work at the moment, so a later trial tries again.
                self._passes[_treatment(trial)] = await passes(steps, trial)
        return self._passes.get(_treatment(trial), False)  # Without proof, the failure must not count.

    async def _passes_if_repeated(self, steps: list[ScenarioStep], trial: Trial) -> bool:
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

    async def _passes_in_each_order(self, steps: list[ScenarioStep], trial: Trial) -> bool:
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
        return all([await self.harness.passes_scenario(order, is_overtaken=each) for each in orders_to_try])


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
