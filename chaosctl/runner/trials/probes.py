"""Tests after a trial that the application works again, so that the next trial does not get the blame.

A probe is a whole copy of the scenario up to some target, with no fault. It passes if the target gets its usual answer
and causes its usual work. Each replica gets one, because only the replica that met the fault may be stuck.
"""

import math

from chaosctl.analysis.history.event_types.runner import UnservedOperation
from chaosctl.runner.trials.samples import Sampler
from chaosctl.runner.trials.walk import Diverged, Target
from chaosctl.runner.workloads.clients import BACKOFF_NS


class Probes:
    """Probes some targets. With `may_sell_out`, so many requests came before that a refusal proves no outage."""

    def __init__(self, sampler: Sampler, targets: list[Target], *, may_sell_out: bool) -> None:
        self._sampler = sampler
        self._client = sampler.client
        self._clock = sampler.client.clock
        self._targets = targets
        self._may_sell_out = may_sell_out

    async def wait(self, timeout_ns: int) -> list[UnservedOperation]:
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
            await self.let_backlog_drain()
        return unserved

    async def let_backlog_drain(self) -> None:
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
        for target in self._targets:
            try:
                await self._probe_replicas(target, work_timeout_ns)
            except Diverged as error:
                may_be_healthy = error.is_late_work or (error.is_refusal and self._may_sell_out)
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
