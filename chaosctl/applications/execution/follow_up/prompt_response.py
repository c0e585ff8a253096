"""Gets the result of the scenario's assertions in a second run of a trial, without waiting for late work first.

A trial keeps its response back until all late work has ended, so that the scenario need not poll. If the scenario's
HTTP client times out meanwhile, its assertions are never reached. The second run hands the response over promptly, and
gives only the result of the scenario, because the scenario's next requests now mix their changes with the late work.

A pass counts as it is. But a correct application may fail a scenario that looks too early, so a failure counts only if
waiting would not have helped. Either of these shows that:

    nothing was late        When the scenario got its response, the rows were already as at the end of the first run.
    the reads are the same  The scenario has only read since then, and its reads get the same answers after the work.
"""

from dataclasses import dataclass
from itertools import pairwise

from msgspec.structs import replace

from chaosctl.applications.execution.follow_up.late_work import LateWork
from chaosctl.applications.execution.follow_up.scenario_check import ScenarioCheck
from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.harness import Harness, WaitingIterations
from chaosctl.applications.execution.injection.attempts import Attempts
from chaosctl.applications.execution.scenario.playback import PassedRequest, WorkWait
from chaosctl.applications.oracle.next_step import next_step, reason_to_wait
from chaosctl.applications.records.trials import Observation, RecoveryResult, ScenarioResult, Trial
from chaosctl.runner.recovery import Recovery

TIMED_OUT = ScenarioResult(has_timed_out=True)


@dataclass
class PromptResponse:
    """The second run of the trial `first`, from the end of its fault on."""

    first: Trial
    attempts: Attempts
    iterations: WaitingIterations
    harness: Harness
    scenario_check: ScenarioCheck

    async def observe(self, work_wait: WorkWait) -> Observation:
        """Wait at most that long for the work that the requests usually cause, and return what they have changed."""
        client, steps = self.harness.client, self.attempts.steps
        work = [kind for step in steps if step.is_async for kind in step.work]
        if work_wait.timeout_ns:
            await client.wait_for_messages(self.attempts.since_ns, work, work_wait.timeout_ns)
        await client.wait_for_quiet(max(step.quiet_ns for step in steps))
        return await self.attempts.read()

    async def finish(
        self, observed: Trial, work_wait: WorkWait, futile_waits: FutileWaits, recovery: Recovery
    ) -> ScenarioResult:
        """Run the scenario to its end, and then wait for the late work. A failure still needs `confirm`."""
        is_final = await self._is_final(observed.observation)
        result = TIMED_OUT
        if self.scenario_check.has_expected_answers(observed, self.attempts.steps):
            result = await self.scenario_check.finish(observed, self.iterations, self.attempts.replies, work_wait)

        # Wait even after a pass, because the next trial would otherwise find this work among its own changes.
        is_work_done = is_final or await self._wait_for_late_work(observed, futile_waits, recovery)
        if result.failure_output is None:
            return result
        if not is_work_done or any(playback.has_outrun_work for playback in self.iterations.playbacks):
            return TIMED_OUT
        return result if is_final or await self._are_reads_the_same() else TIMED_OUT

    async def _is_final(self, observation: Observation) -> bool:
        """Return whether nothing is pending, and the oracle sees in these changes what it saw after the full wait."""
        if observation.read_error or await self.harness.backlog.read():
            return False
        reference = self.harness.reference
        after_wait = replace(self.first, recovery=RecoveryResult(), later_run=None)
        now = replace(after_wait, observation=observation)
        return reason_to_wait(now, reference) == reason_to_wait(after_wait, reference)

    async def _wait_for_late_work(self, observed: Trial, futile_waits: FutileWaits, recovery: Recovery) -> bool:
        """Wait as the first run did, and return whether the work has ended in a way that the scenario may expect."""
        harness = self.harness
        late_work = LateWork(observed, self.attempts, harness, futile_waits, lacks_run_with_new_leader=False)
        observation, waiting = await late_work.run(recovery)
        is_undone = next_step(replace(observed, observation=observation, waiting=waiting), harness.reference).is_undone
        return not (waiting.pending or waiting.outage or waiting.in_doubt or is_undone)

    async def _are_reads_the_same(self) -> bool:
        """Return whether the scenario has only read since its response, and would get the same answers now."""
        harness = self.harness
        if harness.client.relay.has_tunnelled:  # We cannot ask again for what a WebSocket has shown.
            return False
        exchanges = self.iterations.exchanges_after_fault
        if not all(each.request.is_safe for each in exchanges):
            return False
        for request, reply in _without_earlier_polls(exchanges):
            if harness.answer_of(await harness.client.send(request)) != harness.answer_of(reply):
                return False
        return True


def _without_earlier_polls(exchanges: list[PassedRequest]) -> list[PassedRequest]:
    """Return only the last exchange of each row of equal requests, because a scenario that polls acts on that one."""
    kept = [each for each, following in pairwise(exchanges) if each.request.http != following.request.http]
    return kept + exchanges[-1:]
