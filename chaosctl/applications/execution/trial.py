"""One trial, from its fault to its record.

The *scenario* is the user's test. Each of its requests is a *step*, and each time that it runs is an *iteration*. A
trial takes a new iteration up to one step, and sends that request into a fault, or races it with a second request. The
*oracle* later compares the result with *reference runs*, which have sent the same requests without a fault.

Each phase sees the records of the phases before it, and adds a frozen record of its own:

    injection/injection.py          sends the requests into the fault                          Injection
    injection/attempts.py           sends a failed request again, as its client would          FirstAttempt
    follow_up/late_work.py          reads the changes until no more work comes                 Observation, Waiting
    follow_up/stacks.py             notes what the programs have logged meanwhile              Stacks
    follow_up/scenario_check.py     lets the scenario go on, so that its assertions count      ScenarioResult
    follow_up/recovery.py           tests that the application works again                     RecoveryResult
    follow_up/more_references.py    adds reference runs, and looks for lasting harm            a later run

If the scenario times out while it waits for those phases, `rerun_for_scenario` gets its result from a second run.

No phase judges. To know when it has seen enough, a phase may ask the oracle for advice (`next_step.py`).
One trial affects the next through the reference runs, the `RecoveryCheck` and the futile waits (`futile_waits.py`).
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.applications.execution.follow_up.late_work import LateWork
from chaosctl.applications.execution.follow_up.more_references import MoreReferences
from chaosctl.applications.execution.follow_up.prompt_response import PromptResponse
from chaosctl.applications.execution.follow_up.recovery import STUCK, RecoveryCheck
from chaosctl.applications.execution.follow_up.scenario_check import ScenarioCheck
from chaosctl.applications.execution.follow_up.stacks import StackWatcher
from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.injection.attempts import Attempts
from chaosctl.applications.execution.injection.failover import Failover
from chaosctl.applications.execution.injection.injection import Injector
from chaosctl.applications.execution.scenario.playback import Diverged, ScenarioStep, WorkWait
from chaosctl.applications.execution.scenario.serial_order import SerialOrder, serial_orders
from chaosctl.applications.execution.warm_up.replicas import Replicas
from chaosctl.applications.experiment.trials import CrashTrial, FailoverTrial
from chaosctl.applications.oracle.next_step import SampleAgain, next_step
from chaosctl.applications.records.trials import Injection, RecoveryResult, ScenarioResult, Trial
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.faults.schedule import Schedule
from chaosctl.services.experiment.plan_rows import OUTAGE_S
from chaosctl.services.requests.logs import LOG_DELAY_S
from chaosctl.support.text import as_clause
from chaosctl.support.units import to_ns


class Rerun(NamedTuple):
    """What a second run of a trial adds to the first."""

    scenario: ScenarioResult
    recovery: RecoveryResult
    is_hopeless: bool
    """Whether the scenario had stopped waiting even before the fault was over."""


@dataclass
class TrialRunner:
    """Runs single trials on one instance of an application."""

    harness: Harness
    schedule: Schedule
    replicas: Replicas
    stacks: StackWatcher
    scenario_check: ScenarioCheck
    health: RecoveryCheck
    references: MoreReferences
    is_search: bool
    """Whether the trials come from `explore`, and not from the `[[trials]]` of a file."""

    async def run(self, planned: Trial, futile_waits: FutileWaits) -> Trial:
        """Run a planned trial, and return it with the records of its phases."""
        earlier_ids = await self._begin()
        try:
            steps = self._steps_of(planned)
            await self._prepare(steps, planned)
            return await self._run_phases(planned, steps, futile_waits, earlier_ids)
        except _Impossible as error:
            reason = str(error)
            recovery = RecoveryResult()
        except Diverged as error:  # The scenario did not get to its request, so an earlier trial may have done harm.
            reason = str(error)
            recovery = await self.health.probe(None, futile_waits)
        self._allow_late_changes(earlier_ids)
        return replace(planned, injection=Injection(not_injected_reason=reason), recovery=recovery)

    async def _run_phases(
        self, planned: Trial, steps: list[ScenarioStep], futile_waits: FutileWaits, earlier_ids: set[str]
    ) -> Trial:
        """Run all phases in order. Raises Diverged if the scenario does not get as far as the trial's request."""
        harness, clock = self.harness, self.harness.client.clock
        async with harness.iterations_at(steps, planned.race) as iterations:
            with harness.watcher.stages.watching(self._servers_to_read_at_commits(planned)):
                since_ns = clock.now_ns()
                attempts = Attempts(harness, iterations)
                observed = await self._observe(planned, attempts, futile_waits)
                advice = next_step(observed, harness.reference)
                # The oracle asks for more reference runs when the trial looks wrong beside those that it has.
                has_symptom = isinstance(advice, SampleAgain)
                if observed.waiting.pending or has_symptom:
                    await harness.backlog.reset()  # The next trial must not wait for what this one has left.

                scenario_waited_ns = clock.now_ns() - since_ns
                scenario = ScenarioResult()
                # If the application has undone the work, the scenario does not go on, because it expects the work to be
                # done.
                if not advice.is_undone:
                    work_wait = self._wait_for_later_steps(observed)
                    scenario = await self.scenario_check.finish(observed, iterations, attempts.replies, work_wait)

        looks_wrong = has_symptom or scenario.failure_output is not None
        recovery = await self.health.after_trial(observed, futile_waits, looks_wrong=looks_wrong)
        # Wrong rows may change later too: Gitea, for one, repairs wrong counts at its next start.
        if looks_wrong or recovery.outage or recovery.in_doubt or self._may_work_go_on(observed):
            self._allow_late_changes(earlier_ids)

        # A failure of the scenario counts only if it passes without the fault, even when kept waiting as long.
        recovered = replace(observed, recovery=recovery)
        scenario = await self.scenario_check.confirm(scenario, recovered, iterations, scenario_waited_ns)
        recovered = replace(recovered, scenario=scenario)
        return replace(recovered, later_run=await self.references.add_after(recovered, steps, advice))

    async def _observe(self, planned: Trial, attempts: Attempts, futile_waits: FutileWaits) -> Trial:
        """Inject the fault, wait for late work, and return the trial with its answers and changes."""
        harness = self.harness
        with self.stacks.watching(planned) as marks:
            sent = await self._inject(planned, attempts, futile_waits)
            lacks_run_with_new_leader = self.references.new_leaders.lacks_run(attempts.steps[0])
            late_work = LateWork(sent, attempts, harness, futile_waits, lacks_run_with_new_leader)
            observation, waiting = await late_work.run(self.health.recovery)
        return replace(sent, observation=observation, waiting=waiting, stacks=self.stacks.logged(marks))

    async def rerun_for_scenario(self, first: Trial, work_wait: WorkWait, futile_waits: FutileWaits) -> Rerun:
        """Run a trial again, and keep each response back for at most `work_wait` (`follow_up/prompt_response.py`)."""
        harness, clock = self.harness, self.harness.client.clock
        planned = Trial(name=first.name, fault=first.fault)
        steps = self._steps_of(planned)
        earlier_ids = await self._begin()
        try:
            await self._prepare(steps, planned)
            async with harness.iterations_at(steps, planned.race) as iterations:
                since_ns = clock.now_ns()
                attempts = Attempts(harness, iterations)
                sent = await self._inject(planned, attempts, futile_waits)
                has_fault_outlasted_client = iterations.has_given_up
                response = PromptResponse(first, attempts, iterations, harness, self.scenario_check)
                observed = replace(sent, observation=await response.observe(work_wait))
                scenario_waited_ns = clock.now_ns() - since_ns
                scenario = await response.finish(observed, work_wait, futile_waits, self.health.recovery)
        except (Diverged, _Impossible):
            recovery = await self.health.probe(None, futile_waits)
            self._allow_late_changes(earlier_ids)
            return Rerun(first.scenario, recovery, is_hopeless=False)

        await harness.backlog.reset()
        recovery = await self.health.after_trial(observed, futile_waits, looks_wrong=True)
        self._allow_late_changes(earlier_ids)
        recovered = replace(observed, recovery=recovery)
        scenario = await self.scenario_check.confirm(scenario, recovered, iterations, scenario_waited_ns)
        return Rerun(scenario, recovery, is_hopeless=has_fault_outlasted_client)

    async def _inject(self, planned: Trial, attempts: Attempts, futile_waits: FutileWaits) -> Trial:
        """Send the requests into their fault, and return the trial as soon as there is a response for the scenario."""
        failover = None
        if isinstance(planned.fault, FailoverTrial):
            failover = Failover(planned.name, planned.fault, self.replicas, self.schedule)
        sent = await self._send(planned, attempts, failover, futile_waits)
        if not sent.not_injected_reason:
            self.health.note_fault(sent)
        return sent

    async def _send(
        self, planned: Trial, attempts: Attempts, failover: Failover | None, futile_waits: FutileWaits
    ) -> Trial:
        fault = (await self.replicas.fault_to_inject(planned.fault)).model_copy(update={"name": planned.name})
        injection = await Injector(planned, attempts, self.harness, self.schedule).run(fault, failover, futile_waits)
        injected = replace(planned, injection=injection)
        return replace(injected, first_attempt=await attempts.retry_after_error(injected))

    async def reset_for_stacks(self, planned: Trial) -> Trial:
        """Reset a connection at a message, so that the program logs a stack trace of where it sends that message.

        We do not wait for late work here. No judged trial may follow, because that work would count among its changes.
        """
        harness = self.harness
        trial = planned
        with suppress(Diverged, _Impossible):
            async with harness.iterations_at(self._steps_of(planned), race=None) as iterations:
                attempts = Attempts(harness, iterations)
                with self.stacks.watching(planned) as marks:
                    sent = await self._send(planned, attempts, failover=None, futile_waits=set())
                    await harness.client.clock.sleep(to_ns(LOG_DELAY_S))
                trial = replace(sent, observation=await attempts.read(), stacks=self.stacks.logged(marks))
        # Leave no two-phase commit open, and no program stuck. With STUCK as a futile wait, the probes give up early.
        await harness.branches.clean_up(None)
        await self.health.probe(trial, {STUCK})
        return trial

    # Before the fault.

    async def _begin(self) -> set[str]:
        """Begin a trial, and return the request IDs so far. Each that appears later belongs to this trial."""
        await self.health.renew_if_silenced()
        self.health.begin_trial()
        self.harness.client.forget_messages()
        return set(self.harness.client.ids)

    def _steps_of(self, trial: Trial) -> list[ScenarioStep]:
        """Return the one or two steps of a trial. Raises _Impossible."""
        steps = {step.name: step for step in self.harness.steps()}
        if unknown := [name for name in trial.requests if name not in steps]:
            raise _Impossible(as_clause(unknown_name_text("request", unknown[0], tuple(steps))))
        return [steps[name] for name in trial.requests]

    async def _prepare(self, steps: list[ScenarioStep], trial: Trial) -> None:
        """Make the reference runs with which the trial will be compared. Raises Diverged and _Impossible."""
        # A race or a retry is compared with two requests in a row, in each possible order.
        orders = serial_orders(steps, trial.race)
        for order in orders:
            await self.harness.ensure_reference(order)
        if trial.race == "together":
            self._require_later_step_to_work(*orders)
        # Restart the programs before a long outage. Some client libraries give up only at their first reconnection, as
        # in celery#8030, so a program that has reconnected in an earlier trial would hide the bug.
        if isinstance(trial.fault, CrashTrial) and trial.fault.restart_after.high >= OUTAGE_S and self.is_search:
            await self.health.renew_programs()

    def _require_later_step_to_work(self, in_order: SerialOrder, swapped: SerialOrder) -> None:
        """Raise _Impossible if the later step of a race fails in both orders, because the race would test nothing.

        That happens if it needs a step between the two, which the race skips. If it fails only after the earlier step,
        the two compete, as for the last seat.
        """
        later = in_order.steps[1]
        _, if_second = self.harness.references_of(in_order)[0].answers
        if_first, _ = self.harness.references_of(swapped)[0].answers
        if all(each.status != later.status and (each.is_refusal or each.is_error) for each in (if_second, if_first)):
            raise _Impossible(f"sent early, {later.name} gets {if_second.status}")

    def _servers_to_read_at_commits(self, trial: Trial) -> list[str]:
        """Return the servers to read between a trial's commits, to see the steps of an abort (`changes/stages.py`).

        That is useful only if the request has several transactions. A race gets no such readings, because each reading
        pauses a commit, which would change the order of the race.
        """
        request = self.harness.reference.warm_up.request(trial.requests[0])
        transactions = {message.exchange for message in request.messages if message.commits}
        if trial.race or len(transactions) < 2:
            return []
        queries = self.harness.application.queries
        redises = queries.services_that_answer("redis")
        return [server for server in queries.services_that_answer("tables") if server not in redises]

    # After the fault.

    def _wait_for_later_steps(self, trial: Trial) -> WorkWait | None:
        """Return a longer wait for the work of the scenario's later steps, if a worker may still be recovering."""
        if trial.may_break_something and not trial.waiting.pending:
            return WorkWait(self.harness.application.timeout_ns, must_finish=False)
        return None

    def _allow_late_changes(self, earlier_ids: set[str]) -> None:
        """Let the requests of this trial and of its probes change their rows during later trials."""
        self.harness.watcher.unsettled_ids |= self.harness.client.ids - earlier_ids

    def _may_work_go_on(self, trial: Trial) -> bool:
        """Return whether the requests of a trial may still change their rows."""
        warm_up = self.harness.reference.warm_up
        has_background = warm_up.polls or any(request.is_async for request in warm_up.requests)
        if trial.waiting.pending or (has_background and trial.may_break_something):
            return True
        has_waited_for_timer = trial.until is not None  # A message was held until a timeout, for example.
        is_end_unknown = trial.not_injected_reason or has_waited_for_timer
        # After an error without an HTTP status, the program may still be working on the request.
        is_unanswered = any(answer.is_error and not answer.status.isdigit() for answer in trial.answers)
        return bool(is_end_unknown) or is_unanswered


class _Impossible(Exception):
    """A trial cannot happen, although the application works. The text says why."""
