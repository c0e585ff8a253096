"""Tells whether a fault may have silenced a replica. Probes cannot see that, because the others do its work.

The next trial would then test a smaller application, in which two schedulers can no longer take the same job.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from chaosctl.analysis.history.trials import Trial
from chaosctl.runner.trials.client import MessageKind
from chaosctl.runner.trials.samples import Sampler
from chaosctl.services.traffic.labels import asked_label


@dataclass
class Replicas:
    """`polls` are the calls that each node repeats while it is healthy."""

    sampler: Sampler
    polls: Mapping[str, set[MessageKind]]

    async def work_after(self, trial: Trial, fault_end_ns: int) -> bool:
        """Return whether each replica that met the fault has shown since then that it works."""
        client = self.sampler.client
        if trial.fault["kind"] == "half-open" or trial.hung_s:
            return False  # Even in a single program, one thread of several may wait for ever.
        nodes = [
            node
            for name, replicas in client.system.replicas().items()
            if len(replicas) > 1 and self.sampler.judge.warm_up.role_of(name) in ("api", "worker")
            for node in replicas
            if self._may_be_hit(node, trial)
        ]

        def is_any_silent() -> bool:
            return not all(self._has_worked(node, fault_end_ns) for node in nodes)

        left_ns = fault_end_ns + 2 * self.sampler.work_pause_ns - client.clock.now_ns()
        await client.clock.wait_while(is_any_silent, timeout_ns=left_ns)
        return not is_any_silent()

    def _may_be_hit(self, node: str, trial: Trial) -> bool:
        client, fault = self.sampler.client, trial.fault
        service = client.service_of(node)
        if target := fault.get("target"):  # Its own replicas are new, or were not hit.
            return (service, target) in client.links
        if not trial.has_broken_something:  # A look at the polls is cheap anyway.
            return self._polls_for_jobs(service, self.polls.get(node, set()))
        hit = (message for message in client.messages_since(0) if message.faults)
        return "when" not in fault or any(node in (message.source, message.dest) for message in hit)

    def _has_worked(self, node: str, since_ns: int) -> bool:
        """Return whether a node has sent all its polls. If it gets its jobs in another way, it must have done one."""
        client = self.sampler.client
        service, polls = client.service_of(node), self.polls.get(node, set())
        sent = {client.kind_of(each) for each in client.messages_since(since_ns) if each.source == node}
        jobs = {kind for step in self.sampler.steps() for kind in step.background_work if kind.source == service}
        return polls <= sent and (not jobs or bool(jobs & sent) or self._polls_for_jobs(service, polls))

    def _polls_for_jobs(self, service: str, polls: set[MessageKind]) -> bool:
        messages = (message for request in self.sampler.judge.warm_up.requests for message in request.messages)
        deliveries = [each for each in messages if each.is_delivery and each.dest == service]
        return bool(polls) and all((service, each.source, asked_label(each.label)) in polls for each in deliveries)
