"""Lets a second replica of a program lead, while the active one is between a read and the write that relies on it.

    active      --- SELECT --- (UPDATE is held) paused . . . . . . . . . . . . . . back --- UPDATE --->
    standby                                       gets the lease --- SELECT --- UPDATE

That is the stale leader of M. Kleppmann, "How to do distributed locking" (2016). It is not enough to hold the UPDATE
back, because another thread may go on renewing the lease. So the whole replica is paused.

An isolation hits a standby instead, before the request. A standby that takes its errors for a free lease then does the
held work too.
"""

from dataclasses import dataclass

from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.warm_up.replicas import Replicas
from chaosctl.applications.experiment.faults import HoldOneMessage
from chaosctl.applications.experiment.trials import FailoverTrial
from chaosctl.applications.records.trials import HoldResult
from chaosctl.faults.fault import Fault
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.plan import PlannedFault
from chaosctl.faults.schedule import Schedule
from chaosctl.support.units import NS_PER_S

MIN_ROUND_NS = NS_PER_S
"""A replica gets at least this long to poll and to do the work that it finds."""


@dataclass
class Failover:
    """Carries out the failover that a trial's TOML `table` describes. Call the public methods in order."""

    name: str
    table: FailoverTrial
    replicas: Replicas
    schedule: Schedule

    def __post_init__(self) -> None:
        self._harness = self.replicas.harness
        self._client = self._harness.client
        self._clock = self._client.clock
        self._service = self.table.target
        self._failed_node = ""
        self._failure: PlannedFault | None = None

    async def begin(self) -> PlannedFault:
        """Do what comes before the request. Return the fault that waits for its message."""
        if self.table.by == "isolation":
            *_others, standby = await self.replicas.active_first(self._service)
            # Isolate the replica only from the servers that hold its lease. If it could not reach its other servers
            # either, it could do no harm as a false leader.
            self._fail(standby, target=None, source=standby, dest=self.replicas.lease_servers(self._service) or None)
            await self._clock.sleep(self._harness.application.settle_ns)  # A driver may hide errors for some seconds.
        return self._add(HoldOneMessage(when=self.table.when.as_when()))

    def entry_for(self, program: str) -> int:
        """Return the number of a replica of `program` that has not failed, and so can take the request.

        The failed replica may belong to the program that serves requests, because a scheduler may run inside the API.
        """
        return 1 if self._failed_node == self._client.replicas_of(program)[0] else 0

    async def during_hold(self, held: LabelledMessage, futile_waits: FutileWaits) -> HoldResult:
        """Give another replica the chance to do the work of the held message."""
        result = HoldResult()
        if self.table.by == "pause":
            self._fail(held.source, target=held.source)
            result = await self._wait_for_new_leader(held, futile_waits)
        await self._wait_one_round()
        return result

    def bring_back(self) -> None:
        """End the failure of the replica, if it is away."""
        if self._failure and self._failure.active_count:
            self.schedule.end(self._failure)

    async def wait_for_return(self) -> None:
        """Wait until the replica is back and its held work is over, because only then can a stale write show."""
        since_ns = self._clock.now_ns()

        def is_silent() -> bool:
            return all(each.source != self._failed_node for each in self._client.messages_since(since_ns))

        if self._failure:  # It may have no message to send, so it gets only the `settle` time.
            await self._clock.wait_while(is_silent, timeout_ns=self._harness.application.settle_ns)
        await self._wait_one_round()

    async def _wait_for_new_leader(self, held: LabelledMessage, futile_waits: FutileWaits) -> HoldResult:
        """Wait until another replica does the request's work, or polls as only the active one does."""
        client, application = self._client, self._harness.application
        warm_up = self._harness.reference.warm_up
        others = set(self.replicas.programs[self._service]) - {held.source}
        usual_calls = {(each.source, each.dest, each.label) for each in warm_up.request(self.table.request).messages}
        leader_polls = self.replicas.idle_calls[self._service].only_active

        def shows_new_leader(message: LabelledMessage) -> bool:
            if message.source not in others or message.is_answer:
                return False
            is_work = (message.writes or message.commits) and not client.is_background(message)
            return client.kind_of(message) in leader_polls or bool(is_work and client.kind_of(message) in usual_calls)

        def has_no_leader() -> bool:
            return not any(map(shows_new_leader, client.messages_since(held.time_ns)))

        # Wait for the full timeout only if the program may have a leader, and no trial has waited for this in vain.
        wait_key = f"no failover after the pause of {self._service}"
        may_have_leader = warm_up.services[self._service].may_have_leader
        timeout_ns = (
            application.timeout_ns if may_have_leader and wait_key not in futile_waits else application.settle_ns
        )
        await self._clock.wait_while(has_no_leader, timeout_ns=timeout_ns)
        if not (may_have_leader and has_no_leader()):
            return HoldResult()
        futile_waits.add(wait_key)
        return HoldResult(not_outlasted=f"no other {self._service} took over within {timeout_ns // NS_PER_S} s")

    async def _wait_one_round(self) -> None:
        """Wait until each replica has polled, and has done the work that it found."""
        quiet_ns = next(step.quiet_ns for step in self._harness.steps() if step.name == self.table.request)
        await self._clock.sleep(max(MIN_ROUND_NS, self._harness.work_pause_ns, quiet_ns))
        await self._client.wait_for_quiet(quiet_ns)

    def _fail(self, node: str, **keys: object) -> None:
        """Begin the trial's fault now, with these keys to aim it at the node."""
        self._failed_node = node
        self._failure = self._add(self.table.injected().model_copy(update={"when": None, **keys}))

    def _add(self, fault: Fault) -> PlannedFault:
        return self.schedule.add(fault.model_copy(update={"name": self.name}))
