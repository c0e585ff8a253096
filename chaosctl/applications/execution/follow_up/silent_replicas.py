"""Finds out whether a fault has silenced one replica of a program.

Probes cannot see a silent replica, because the others do its work. The next trial would then test a smaller
application, in which two schedulers can no longer take the same job.
"""

from dataclasses import dataclass

from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.warm_up.replicas import Replicas
from chaosctl.applications.experiment.trials import HalfOpenTrial
from chaosctl.applications.records.trials import Trial
from chaosctl.support.answer_labels import asked_label


@dataclass
class SilentReplicas:
    """Compares what each replica sends after a fault with what it has sent during the warm-up."""

    harness: Harness
    replicas: Replicas

    async def have_all_worked_since(self, trial: Trial, fault_end_ns: int) -> bool:
        """Return whether each replica that met the fault has shown since then that it works."""
        client = self.harness.client
        if isinstance(trial.fault, HalfOpenTrial) or trial.hold.hung_s:
            return False  # Even in a single program, one thread of several may wait for ever.
        nodes = []
        for replicas in self.replicas.programs.values():
            nodes += [node for node in replicas if self._may_be_hit(node, trial)]

        def is_any_silent() -> bool:
            return not all(self._has_worked(node, fault_end_ns) for node in nodes)

        left_ns = fault_end_ns + 2 * self.harness.work_pause_ns - client.clock.now_ns()
        await client.clock.wait_while(is_any_silent, timeout_ns=left_ns)
        return not is_any_silent()

    def _may_be_hit(self, node: str, trial: Trial) -> bool:
        """Return whether a trial's fault may have silenced this replica, so that it has to show that it works."""
        client = self.harness.client
        fault = trial.fault
        service = client.service_of(node)
        if trial.is_failover and fault.is_reset:  # One replica was isolated, by resets.
            return service == fault.failed_service
        # If a service has failed, check its callers. Its own replicas were either restarted or not hit.
        if target := fault.failed_service:
            return (service, target) in client.links
        # A message that was only late should silence nobody. We still check a replica that polls for its jobs, because
        # a look at its polls is cheap.
        if not trial.may_break_something:
            return self._polls_for_jobs(service, self.replicas.polls_by_node.get(node, set()))
        # A fault at a message hits only the two ends of that message. Any other fault may have hit each replica.
        hit = (message for message in client.messages_since(0) if message.faults)
        return fault.trigger is None or any(node in (message.source, message.dest) for message in hit)

    def _has_worked(self, node: str, since_ns: int) -> bool:
        """Return whether a node has sent all its polls, and has also done a job if it does not poll for its jobs."""
        client = self.harness.client
        service = client.service_of(node)
        polls = self.replicas.polls_by_node.get(node, set())
        sent = {client.kind_of(each) for each in client.messages_since(since_ns) if each.source == node}
        # A leader may have become a standby by now, or the reverse, so the polls of either role will do.
        if self.harness.reference.warm_up.services[service].has_standby:
            return any(self.replicas.polls_by_node.get(each, set()) <= sent for each in self.replicas.programs[service])
        jobs = {kind for kind in self.replicas.background_work() if kind.source == service}
        if not polls <= sent:
            return False
        has_done_job = bool(jobs & sent)
        return not jobs or has_done_job or self._polls_for_jobs(service, polls)

    def _polls_for_jobs(self, service: str, polls: set[MessageKind]) -> bool:
        """Return whether a service gets all its jobs as answers to these polls."""
        messages = self.harness.reference.warm_up.all_messages()
        deliveries = [each for each in messages if each.is_delivery and each.dest == service]
        asking_for_jobs = {MessageKind(service, each.source, asked_label(each.label)) for each in deliveries}
        return bool(polls) and asking_for_jobs <= polls
