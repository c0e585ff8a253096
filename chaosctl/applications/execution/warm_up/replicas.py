"""Learns which replica of a program is active, and where the replicas keep their lease.

The roles show in the *polls*, which are the calls that a replica repeats while no request comes:

    the active replica    UPDATE leases, SELECT jobs
    a standby             UPDATE leases

Only the active replica looks for jobs. Both write `leases`, which no request changes, so that table holds their lease.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field

from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.experiment.trials import CrashTrial, TrialTable
from chaosctl.applications.records.events import WarmedUp
from chaosctl.applications.records.trials import ReferenceRun
from chaosctl.applications.reference.table_names import is_among
from chaosctl.faults.fault import Fault
from chaosctl.faults.network.labelled import LabelledMessage


@dataclass
class IdleCalls:
    """What the replicas of one program send while no request comes."""

    only_active: set[MessageKind] = field(default_factory=set)
    """The polls that no standby has sent, such as SELECT jobs."""
    only_standby: set[MessageKind] = field(default_factory=set)
    """The polls that the active replica has not sent."""
    lease_writes: set[MessageKind] = field(default_factory=set)
    """The calls that write the lease, such as UPDATE leases."""

    @property
    def has_standby(self) -> bool:
        """Whether the replicas poll differently. Equal consumers do not, even if one of them gets all jobs."""
        return bool(self.only_active or self.only_standby)


@dataclass
class Replicas:
    """Learns the roles of replicas from their traffic."""

    harness: Harness
    polls_by_node: Mapping[str, set[MessageKind]]
    """The calls that each node has repeated while it was healthy and idle."""

    def __post_init__(self) -> None:
        self.first_active: dict[str, str] = {}
        """By program: the replica that did all its work in the background during the warm-up, if one did."""
        self.idle_calls: defaultdict[str, IdleCalls] = defaultdict(IdleCalls)
        """By program."""

    @property
    def programs(self) -> dict[str, list[str]]:
        """The nodes of each program that has several."""
        role_of = self.harness.reference.warm_up.role_of
        services = self.harness.client.system.replicas()
        replicated = {name: nodes for name, nodes in services.items() if len(nodes) > 1}
        return {name: nodes for name, nodes in replicated.items() if role_of(name) in ("api", "worker")}

    def learn(self) -> None:
        """Add to the warm-up what its messages show about each program with replicas."""
        messages = self.harness.client.messages_since(0)
        for name, nodes in self.programs.items():
            calls = [each for each in messages if each.source in nodes and not each.is_answer]
            self._learn_roles(name, calls)
            service = self.harness.reference.warm_up.services[name]
            service.has_standby = self.idle_calls[name].has_standby
            service.leases = self._learn_leases(name, calls)

    def _learn_roles(self, name: str, calls: list[LabelledMessage]) -> None:
        """If one replica has done all jobs, note which, and how its polls differ from those of the others."""
        client = self.harness.client
        jobs = self.background_work()
        workers = {each.source for each in client.without_background(calls) if client.kind_of(each) in jobs}
        if len(workers) != 1:
            return
        self.first_active[name] = active = workers.pop()
        polls = self._polls_of_program(name)
        of_active = {client.kind_of(each) for each in calls if each.source == active}
        of_others = {client.kind_of(each) for each in calls if each.source != active}
        self.idle_calls[name].only_active = polls - of_others
        self.idle_calls[name].only_standby = polls - of_active

    def _polls_of_program(self, name: str) -> set[MessageKind]:
        polls: set[MessageKind] = set()
        for node in self.programs[name]:
            polls.update(self.polls_by_node.get(node, ()))
        return polls

    def background_work(self) -> set[MessageKind]:
        """Return the commits with which programs do the jobs of any step."""
        work: set[MessageKind] = set()
        for step in self.harness.steps():
            work.update(step.background_work)
        return work

    def _learn_leases(self, name: str, calls: list[LabelledMessage]) -> list[str]:
        """Return a program's leases: the tables and keys that it writes while idle, and that no request writes."""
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
                self.idle_calls[name].lease_writes.add(client.kind_of(call))
        return sorted(leases)

    def learn_election(self, name: str, reference_run: ReferenceRun) -> None:
        """Add to a program's leases the tables and keys that this run with a failover changed, and no request changes.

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
        return sorted({kind.dest for kind in self.idle_calls[name].lease_writes | self._lease_requests(name)})

    def _lease_requests(self, name: str) -> set[MessageKind]:
        """Return the polls with which a standby most likely asks for the lease, if the program has a standby.

        The best guess is a poll that writes the lease, then one that only standbys send, and then any that they send.
        """
        if not self.idle_calls[name].has_standby:
            return set()
        standby_polls = self._polls_of_program(name) - self.idle_calls[name].only_active
        writing_lease = standby_polls & self.idle_calls[name].lease_writes
        return writing_lease or self.idle_calls[name].only_standby or standby_polls

    async def active_first(self, name: str) -> list[str]:
        """Return the replicas of a program, with the currently active replica first and the standbys last.

        We tell the roles apart by their polls. If all replicas poll alike, they keep their usual order.
        """
        client = self.harness.client
        nodes = client.system.replicas()[name]
        since_ns = client.clock.now_ns()
        polls = self.idle_calls[name].only_active or self.idle_calls[name].only_standby

        def pollers() -> set[str]:
            return {each.source for each in client.messages_since(since_ns) if client.kind_of(each) in polls}

        await client.clock.wait_while(lambda: bool(polls) and not pollers(), timeout_ns=2 * self.harness.work_pause_ns)
        active = pollers() if self.idle_calls[name].only_active else set(nodes) - pollers()
        return sorted(nodes, key=lambda node: node not in active)

    async def fault_to_inject(self, fault: TrialTable) -> Fault:
        """Return the fault for a trial, aimed at the active replica if the trial names a program with replicas.

        A fault with `when` needs no aiming, because it hits the replica that sends or receives its message.
        """
        injected = fault.injected()
        if isinstance(fault, CrashTrial) and fault.when is None and fault.target in self.programs:
            return injected.model_copy(update={"target": (await self.active_first(fault.target))[0]})
        return injected
