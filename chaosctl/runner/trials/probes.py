"""Tests after a trial that the application works again, so that the next trial does not get the blame.

A probe is a whole copy of the scenario up to some target, with no fault. It passes if the target gets its usual answer
and causes its usual work. Each replica gets one, because only the replica that met the fault may be stuck.
"""

import math
from collections.abc import Callable

from chaosctl.analysis.history.event_types.runner import UnservedOperation
from chaosctl.analysis.history.trials import Symptom
from chaosctl.experiment.model import FaultTable, SystemTable
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.trials.outcome import Outcome
from chaosctl.runner.trials.samples import Sampler
from chaosctl.runner.trials.walk import Diverged, Target
from chaosctl.runner.workloads.clients import BACKOFF_NS

LATE_ADVICE = "Shorten the application's timers, or set expect.deadline."


def needs_probes(outcome: Outcome, fault: FaultTable) -> bool:
    """Return whether a trial may have left a program stuck, and has not shown the opposite."""
    if outcome.way != "once":
        return any(answer.is_error for answer in outcome.answers)
    client = outcome.sampler.client
    has_retry_worked = len(outcome.answers) > 1 and outcome.answers[-1].is_success
    programs = [node for node in client.system.node_names() if node not in client.system.servers()]
    first_replica = client.replicas_for(outcome.target.scenario.operation)[0]
    is_alone = programs == [first_replica] and not outcome.target.is_async
    return not (has_retry_worked and is_alone) or hits_server(fault, client.system)


def hits_server(fault: FaultTable, system: SystemTable) -> bool:
    return any(fault.target == name and table.kind for name, table in system.services.items())


class Probes:
    """The probes after one trial, with the target and the fault that it had. For the rest, see `Trials`."""

    def __init__(
        self, sampler: Sampler, target: Target, fault: FaultTable | None, say: Callable[[str], None], *, patient: bool
    ) -> None:
        self.is_broken = False
        """Whether even a restart did not help."""
        self._sampler = sampler
        self._client = sampler.client
        self._clock = sampler.client.clock
        self._say = say
        self._has_said = False
        self._is_patient = patient
        # Each scenario is probed to its end, and the trial's own only up to its target. But a crash of a server
        # concerns every program, also those that only later steps need.
        self._targets = {each.scenario: each for each in sampler.targets()}
        if not (fault and hits_server(fault, self._client.system)):
            self._targets[target.scenario] = target

    async def find_outage(self, recovery: Recovery) -> Symptom | None:
        """Wait until the application works again. If it does not, restart it, and return that as a symptom."""
        # One bug often causes dozens of outages. In a search, only the first gets all the time.
        is_hasty = recovery.has_timed_out and not self._is_patient
        recovery.has_timed_out = is_hasty
        timeout_ns = 2 * self._client.wait_limit_ns if is_hasty else recovery.work_timeout_ns
        unserved = await recovery.find_outage(self._wait, timeout_ns)
        if not unserved:
            return None
        self.is_broken = bool(await self._wait(recovery.work_timeout_ns))
        await self._let_backlog_drain()
        failure = unserved[0]
        is_proven = failure.is_required and not is_hasty
        ending = "did not recover" if self.is_broken else "was stuck until restarted"
        return Symptom(
            kind="stuck",
            title=f"The application {ending}.",
            details=[f"{failure.node} did not serve {failure.kind}: {failure.error}."],
            doubt="" if is_proven else f"It may have sold out, or its work may be late. {LATE_ADVICE}",
        )

    async def _wait(self, timeout_ns: int) -> list[UnservedOperation]:
        """Send rounds of probes until all pass. This is a `Wait` of `Recovery`."""
        deadline_ns = self._clock.now_ns() + timeout_ns
        work_timeout_ns = self._client.wait_limit_ns
        if not (unserved := await self._send_round(work_timeout_ns)):
            return []
        while unserved and self._clock.now_ns() < deadline_ns:
            await self._clock.sleep(BACKOFF_NS)
            if not unserved[0].is_required:  # Each round adds work for workers that are already behind.
                work_timeout_ns = max(BACKOFF_NS, min(2 * work_timeout_ns, deadline_ns - self._clock.now_ns()))
            unserved = await self._send_round(work_timeout_ns)
        if not unserved:
            await self._let_backlog_drain()
        elif not self._has_said:
            self._has_said = True
            self._say("The application has not recovered yet. If it does not, chaosctl restarts its programs.")
        return unserved

    async def _let_backlog_drain(self) -> None:
        """Wait for the work of earlier probes while it shrinks. It would count as a change of the next trial."""
        backlog = self._sampler.backlog
        earlier_size = math.inf
        while 0 < (size := sum((await backlog.read()).values())) < earlier_size:
            earlier_size = size
            await self._clock.sleep(self._client.wait_limit_ns)
        await self._client.wait_for_quiet(self._sampler.patience_ns)
        await backlog.reset()

    async def _send_round(self, work_timeout_ns: int) -> list[UnservedOperation]:
        """Probe each target, and return how they fail."""
        unserved = []
        for target in self._targets.values():
            try:
                await self._probe_replicas(target, work_timeout_ns)
            except Diverged as error:
                # A search sends so many requests that a healthy application may sell out.
                may_be_healthy = error.is_late_work or (error.is_refusal and not self._is_patient)
                kind = "new requests completely" if error.is_late_work else "new requests"
                unserved.append(UnservedOperation("The application", kind, str(error), is_required=not may_be_healthy))
        return unserved

    async def _probe_replicas(self, target: Target, work_timeout_ns: int) -> None:
        """Send a target to each replica, from a new copy each time. Raises Diverged at the first failure."""
        await self._sampler.require(target, "once")
        for replica in range(len(self._client.replicas_for(target.scenario.operation))):
            async with self._sampler.copies_at(target, "once", work_timeout_ns=work_timeout_ns) as copies:
                (walk,), (request,) = copies.walks, copies.requests
                answer = await walk.pass_on(request, target, replica, work_timeout_ns=work_timeout_ns)
            if answer.status != target.status:
                why = f"{target.name} got {answer.status} from {answer.row.node}"
                raise Diverged(why, is_refusal=answer.row.refused)
