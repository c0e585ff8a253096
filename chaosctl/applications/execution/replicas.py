"""What the replicas of a program do: which one is active, what their lease is, and whether a fault has silenced one.

The roles show in the *polls*, which are the calls that a replica repeats while no request comes:

    the active replica    UPDATE leases, SELECT jobs
    a standby             UPDATE leases

Only the active replica looks for jobs. Both write `leases`, which no request changes, so that table holds their lease.

Probes cannot see a silent replica, because the others do its work. The next trial would then test a smaller
application, in which two schedulers can no longer take the same job.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass

from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.experiment.trials import CrashTrial, HalfOpenTrial, LinkResetTrial, TrialTable
from chaosctl.applications.records.trials import ReferenceRun, Trial, WarmedUp
from chaosctl.applications.reference.behavior import is_among
from chaosctl.faults.fault import Fault
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.traffic.labels import asked_label


@dataclass
class Replicas:
    """Learns the roles of replicas from their traffic. `polls` has the calls that each healthy node repeats."""

    harness: Harness
    polls: Mapping[str, set[MessageKind]]

    def __post_init__(self) -> None:
        self.first_active: dict[str, str] = {}
        """By program: the replica that did all its work in the background during the warm-up, if one did."""
        self.active_polls: defaultdict[str, set[MessageKind]] = defaultdict(set)
        """By program: the polls that only its active replica sent."""
        self._standby_polls: defaultdict[str, set[MessageKind]] = defaultdict(set)
        self._lease_calls: defaultdict[str, set[MessageKind]] = defaultdict(set)

    @property
    def _programs(self) -> dict[str, list[str]]:
        """The nodes of each program that has several."""
        role_of = self.harness.reference.warm_up.role_of
        services = self.harness.client.system.replicas()
        replicated = {name: nodes for name, nodes in services.items() if len(nodes) > 1}
        return {name: nodes for name, nodes in replicated.items() if role_of(name) in ("api", "worker")}

    # Leaders and leases.

    def learn(self) -> None:
        """Add to the warm-up what its messages show about each program with replicas."""
        messages = self.harness.client.messages_since(0)
        for name, nodes in self._programs.items():
            calls = [each for each in messages if each.source in nodes and not each.is_answer]
            self._learn_roles(name, calls)
            self._learn_leases(name, calls)

    def _learn_roles(self, name: str, calls: list[LabelledMessage]) -> None:
        """Note which replica has done all jobs, and whether the others are standbys.

        One of several equal consumers may get all jobs too, but only a leader polls in another way than the rest.
        """
        client = self.harness.client
        jobs = self._background_work()
        workers = {each.source for each in client.without_background(calls) if client.kind_of(each) in jobs}
        if len(workers) != 1:
            return
        self.first_active[name] = active = workers.pop()
        polls = self._polls_of_program(name)
        of_active = {client.kind_of(each) for each in calls if each.source == active}
        of_others = {client.kind_of(each) for each in calls if each.source != active}
        self.active_polls[name] = polls - of_others
        self._standby_polls[name] = polls - of_active
        polls_of_one_role = polls - (of_active & of_others)
        self.harness.reference.warm_up.services[name].has_standby = bool(polls_of_one_role)

    def _polls_of_program(self, name: str) -> set[MessageKind]:
        polls: set[MessageKind] = set()
        for node in self._programs[name]:
            polls.update(self.polls.get(node, ()))
        return polls

    def _background_work(self) -> set[MessageKind]:
        work: set[MessageKind] = set()
        for step in self.harness.steps():
            work.update(step.background_work)
        return work

    def _learn_leases(self, name: str, calls: list[LabelledMessage]) -> None:
        """Note a program's leases: the tables and keys that it writes while idle, and that no request writes."""
        client, reference = self.harness.client, self.harness.reference
        data: set[str] = set()
        for request in reference.warm_up.requests:
            data |= request.writes
        for run in reference.runs:
            data.update(change.table for change in reference.scope(run.requests).own(run.changes))
        leases = set()
        for call in filter(client.is_background, calls):
            # A name such as "fetch_job()" is a stored function, whose tables we do not know.
            written = {table for table in map(client.name_of, call.writes) if not table.endswith("()")}
            if written and not any(is_among(table, written) for table in data):
                leases |= written
                self._lease_calls[name].add(client.kind_of(call))
        reference.warm_up.services[name].leases = sorted(leases)

    def learn_election(self, name: str, reference_run: ReferenceRun) -> None:
        """Add to a program's leases the tables and keys that this run with a takeover changed, and no request changes.

        An example is a table that stores the highest fencing token.
        """
        reference = self.harness.reference
        data = reference.scope(request.name for request in reference.warm_up.requests).tables
        changes = reference.scope(reference_run.requests).own(reference_run.changes)
        rows = [each for each in changes if each.store in ("table", "redis")]
        service = reference.warm_up.services[name]
        service.leases = sorted(({row.table for row in rows} - data).union(service.leases))
        self.harness.application.journal.event(WarmedUp, warm_up=reference.warm_up)

    def lease_servers(self, name: str) -> list[str]:
        """Return the services at which the replicas of a program seem to agree on their leader."""
        return sorted({kind.dest for kind in self._lease_calls[name] | self.polls_of_standby(name)})

    def polls_of_standby(self, name: str) -> set[MessageKind]:
        """Return the polls with which a standby most likely asks for the lease, if the program has one."""
        if not self.harness.reference.warm_up.services[name].has_standby:
            return set()
        polls = self._polls_of_program(name) - self.active_polls[name]
        writing_lease = polls & self._lease_calls[name]
        return writing_lease or self._standby_polls[name] or polls

    async def active_first(self, name: str) -> list[str]:
        """Return the replicas of a program, with the currently active replica first and the standbys last.

        We tell the roles apart by their polls. If all replicas poll alike, they keep their usual order.
        """
        client = self.harness.client
        nodes = client.system.replicas()[name]
        since_ns = client.clock.now_ns()
        polls = self.active_polls[name] or self._standby_polls[name]

        def pollers() -> set[str]:
            return {each.source for each in client.messages_since(since_ns) if client.kind_of(each) in polls}

        await client.clock.wait_while(lambda: bool(polls) and not pollers(), timeout_ns=2 * self.harness.work_pause_ns)
        active = pollers() if self.active_polls[name] else set(nodes) - pollers()
        return sorted(nodes, key=lambda node: node not in active)

    async def fault_to_inject(self, fault: TrialTable) -> Fault:
        """Return the fault for a trial, aimed at the active replica if the trial names a program with replicas.

        A fault with `when` needs no aiming, because it hits the replica that sends or receives its message.
        """
        injected = fault.injected()
        match fault:
            case CrashTrial(when=None, target=program) if program in self._programs:
                return injected.model_copy(update={"target": (await self.active_first(program))[0]})
            case LinkResetTrial(source=program) if program in self._programs:
                return injected.model_copy(update={"source": (await self.active_first(program))[0]})
        return injected

    # Silent replicas.

    async def work_after(self, trial: Trial, fault_end_ns: int) -> bool:
        """Return whether each replica that met the fault has shown since then that it works."""
        client = self.harness.client
        if isinstance(trial.fault, HalfOpenTrial) or trial.hold.hung_s:
            return False  # Even in a single program, one thread of several may wait for ever.
        nodes = []
        for replicas in self._programs.values():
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
        if trial.injection.absence and fault.is_reset:  # A failover has isolated one replica, by resets.
            return node == trial.injection.absence.node
        # If a service has failed, check its callers. Its own replicas were either restarted or not hit.
        if target := fault.failed_service:
            return (service, target) in client.links
        # A message that was only late should silence nobody. We still check a replica that polls for its jobs, because
        # a look at its polls is cheap.
        if not trial.has_broken_something:
            return self._polls_for_jobs(service, self.polls.get(node, set()))
        # A fault at a message hits only the two ends of that message. Any other fault may have hit each replica.
        hit = (message for message in client.messages_since(0) if message.faults)
        return fault.trigger is None or any(node in (message.source, message.dest) for message in hit)

    def _has_worked(self, node: str, since_ns: int) -> bool:
        """Return whether a node has sent all its polls, and has also done a job if it does not poll for its jobs."""
        client = self.harness.client
        service = client.service_of(node)
        polls = self.polls.get(node, set())
        sent = {client.kind_of(each) for each in client.messages_since(since_ns) if each.source == node}
        # A leader may have become a standby by now, or the reverse, so the polls of either role will do.
        if self.harness.reference.warm_up.services[service].has_standby:
            return any(self.polls.get(each, set()) <= sent for each in self._programs[service])
        jobs = {kind for kind in self._background_work() if kind.source == service}
        if not polls <= sent:
            return False
        has_done_job = bool(jobs & sent)
        return not jobs or has_done_job or self._polls_for_jobs(service, polls)

    def _polls_for_jobs(self, service: str, polls: set[MessageKind]) -> bool:
        """Return whether a service gets all its jobs as answers to these polls."""
        messages = self.harness.reference.warm_up.all_messages()
        deliveries = [each for each in messages if each.is_delivery and each.dest == service]
        return bool(polls) and all((service, each.source, asked_label(each.label)) in polls for each in deliveries)
