"""Fails one replica of a program, while the active one is between a read and the write that relies on it.

    active      --- SELECT --- (UPDATE is held) paused . . . . . . . . . . . . . . back --- UPDATE --->
    standby                                       gets the lease --- SELECT --- UPDATE

That is the stale leader of M. Kleppmann, "How to do distributed locking" (2016). It is not enough to hold the UPDATE
back, because another thread may go on renewing the lease. So the whole replica is paused, isolated or crashed.

A trial may fail a standby instead. The standby then fails before the request, and comes back during the hold.
With `against`, the new leader also does the work of a second request, which the stale write may then overwrite.

Two leaders do harm only if both read a job before one has finished it. So the driver then sends a *follow-up*: one more
request, whose write is held for a round of polls.
"""

import time
from abc import ABC, abstractmethod
from dataclasses import dataclass

from msgspec.structs import replace

from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.warm_up.replicas import Replicas
from chaosctl.applications.experiment.faults import HoldOneMessage
from chaosctl.applications.experiment.trials import FailoverTrial
from chaosctl.applications.records.trials import Absence, Trial
from chaosctl.experiment.fault_table import When
from chaosctl.faults.fault import Fault
from chaosctl.faults.link_faults import Reset
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.plan import PlannedFault
from chaosctl.faults.schedule import Schedule
from chaosctl.support.units import NS_PER_S

MIN_ROUND_NS = NS_PER_S
"""A replica gets at least this long to poll and to do the work that it finds."""


def failover_for(trial: Trial, replicas: Replicas, schedule: Schedule, futile_waits: FutileWaits) -> "Failover | None":
    if not isinstance(trial.fault, FailoverTrial):
        return None
    if trial.is_follow_up:
        return _FollowUp(trial.fault, trial, replicas, schedule)
    if trial.fault.standby:
        return _StandbyFailover(trial.fault, trial, replicas, schedule)
    return _ActiveFailover(trial.fault, trial, replicas, schedule, futile_waits)


@dataclass
class _FailedReplica:
    node: str
    fault: PlannedFault
    failed_ns: int
    back_ns: int
    """Equals `failed_ns` until we bring the replica back."""


@dataclass
class Failover(ABC):
    """Carries out the failover that a trial's TOML `table` describes. Call the public methods in order.

    A replica first fails (`_fail`), then its fault ends (`bring_back`), and at last it has polled again
    (`wait_for_return`). `_failed` has what we need for these steps, while `absence` is what the trial records of them.
    So an `absence` without `_failed` leaves nothing to bring back, as in a follow-up.
    """

    table: FailoverTrial
    trial: Trial
    replicas: Replicas
    schedule: Schedule

    def __post_init__(self) -> None:
        self.absence = self.trial.injection.absence
        """Which replica was away, and for how long. A follow-up inherits this from the trial that it follows."""
        self._harness = self.replicas.harness
        self._client = self._harness.client
        self._clock = self._client.clock
        self._service = self.table.target
        self._nodes = self._client.system.replicas()[self._service]
        self._failed: _FailedReplica | None = None

    async def begin(self) -> PlannedFault:
        """Do what comes before the request. Return the fault that waits for its message."""
        return self._add(HoldOneMessage(when=self.table.when.as_when()))

    def entry_for(self, program: str) -> int:
        """Return the number of a replica of `program` that has not failed, and so can take the request.

        The failed replica may belong to the program that serves requests, because a scheduler may run inside the API.
        """
        has_first_failed = self._failed and self._failed.node == self._client.replicas_of(program)[0]
        return 1 if has_first_failed else 0

    @abstractmethod
    async def during_hold(self, held: LabelledMessage, /) -> None:
        """Give another replica the chance to do the work of the held message."""

    def bring_back(self) -> None:
        """End the failure of the replica, if it is away."""
        failed = self._failed
        if failed and self.absence and failed.fault.active_count:
            self.schedule.end(failed.fault)
            failed.back_ns = self._clock.now_ns()
            self.absence = replace(self.absence, length_s=(failed.back_ns - failed.failed_ns) / NS_PER_S)

    async def wait_for_return(self) -> None:
        """Wait until the replica is back and its held work is over, because only then can a stale write show."""
        await self._wait_for_message()
        await self._wait_one_round()

    async def _wait_for_message(self) -> None:
        """Wait for a message from the returned replica, but only for the `settle` time, as it may have none to send."""
        if self._failed is None:
            return
        node, back_ns = self._failed.node, self._failed.back_ns

        def is_silent() -> bool:
            return all(each.source != node for each in self._client.messages_since(back_ns))

        await self._client.wait_for_restarts()
        left_ns = back_ns + self._harness.application.settle_ns - self._clock.now_ns()
        await self._clock.wait_while(is_silent, timeout_ns=left_ns)

    async def _wait_one_round(self) -> None:
        """Wait until each replica has polled, and has done the work that it found."""
        quiet_ns = next(step.quiet_ns for step in self._harness.steps() if step.name == self.trial.requests[0])
        await self._clock.sleep(max(MIN_ROUND_NS, self._harness.work_pause_ns, quiet_ns))
        await self._client.wait_for_quiet(quiet_ns)

    def _fail(self, node: str, *, struck_by: PlannedFault | None = None) -> _FailedReplica:
        """Fail a replica now, or only note its failure if it was already `struck_by` a fault."""
        now_ns = self._clock.now_ns()
        self.absence = Absence(node=node)
        fault = struck_by or self._add(self._fault_without_trigger(node))
        self._failed = _FailedReplica(node, fault, failed_ns=now_ns, back_ns=now_ns)
        return self._failed

    def _fault_without_trigger(self, node: str) -> Fault:
        fault = self.table.injected()
        if self.table.by != "isolation":
            return fault.model_copy(update={"when": None, "target": node})
        # Isolate the replica only from the servers that hold its lease. If it could not reach its other servers either,
        # it could do no harm as a false leader.
        servers = self.replicas.lease_servers(self._service) or None
        return fault.model_copy(update={"when": None, "target": None, "source": node, "dest": servers})

    def _add(self, fault: Fault) -> PlannedFault:
        return self.schedule.add(fault.model_copy(update={"name": self.trial.name}))


@dataclass
class _ActiveFailover(Failover):
    """The active replica fails at its message, and comes back after another has taken over."""

    futile_waits: FutileWaits
    _crash: PlannedFault | None = None

    async def begin(self) -> PlannedFault:
        # A crash happens right at the message, which is lost. We do not hold the message first, because a held message
        # would keep its connection open, and with the connection any advisory lock.
        if self.table.by == "crash":
            self._crash = self._add(self.table.injected())
            return self._crash
        return await super().begin()

    async def during_hold(self, held: LabelledMessage, /) -> None:
        node = held.source if held.source in self._nodes else held.dest
        failed = self._fail(node, struck_by=self._crash)
        await self._wait_for_failover(failed, held)
        await self._wait_one_round()

    async def _wait_for_failover(self, failed: _FailedReplica, held: LabelledMessage) -> None:
        """Wait until another replica does the request's work, or polls as only the active one does.

        `absence` gets the time that this took. If no replica takes over, the lease may simply be longer than our wait,
        so `absence` gets the time that the lease had left at the failure.
        """
        client = self._client
        application = self._harness.application
        warm_up = self._harness.reference.warm_up
        assert self.absence, "the replica has failed"
        request = warm_up.request(self.trial.requests[0])
        usual_calls = {(each.source, each.dest, each.label) for each in request.messages}
        leader_polls = self.replicas.idle_calls[self._service].only_active

        def first_sign_ns() -> int | None:
            for each in client.messages_since(held.time_ns):
                if each.source in self._nodes and each.source != failed.node and not each.is_answer:
                    is_work = (each.writes or each.commits) and not client.is_background(each)
                    if client.kind_of(each) in leader_polls or (is_work and client.kind_of(each) in usual_calls):
                        return each.time_ns
            return None

        # Wait for the full timeout only if the program may have a leader, and no trial has waited for this in vain.
        wait_key = f"no failover after the {self.table.by} of {self._service}"
        is_expected = warm_up.services[self._service].may_have_leader and wait_key not in self.futile_waits
        timeout_ns = application.timeout_ns if is_expected else application.settle_ns
        await self._clock.wait_while(lambda: first_sign_ns() is None, timeout_ns=timeout_ns)
        if sign_ns := first_sign_ns():
            self.absence = replace(self.absence, failover_s=(sign_ns - held.time_ns) / NS_PER_S)
        else:
            self.futile_waits.add(wait_key)
            self._note_lease_left(failed, self.absence)

    def _note_lease_left(self, failed: _FailedReplica, absence: Absence) -> None:
        """If the lease has still not expired, record how long it had left when the replica failed."""
        warm_up = self._harness.reference.warm_up
        lease_end_s = self._harness.watcher.latest_time_s(warm_up.services[self._service].leases)
        left_s = lease_end_s - time.time()
        if left_s > 0:
            away_s = (self._clock.now_ns() - failed.failed_ns) / NS_PER_S
            self.absence = replace(absence, lease_s=left_s + away_s)


class _StandbyFailover(Failover):
    """A standby fails before the request. The message of the active replica is only held."""

    async def begin(self) -> PlannedFault:
        *_others, standby = await self.replicas.active_first(self._service)
        if self.table.by != "isolation":
            self._fail(standby)
        elif await self._leads_after_one_error(standby):  # Then it needs no isolation.
            self.absence = Absence(node=standby)
        else:
            self._fail(standby)
            await self._clock.sleep(self._harness.application.settle_ns)  # A driver may hide errors for some seconds.
        return await super().begin()

    async def during_hold(self, _held: LabelledMessage, /) -> None:
        # Bring the standby back, because a program that starts may claim the lease, or all unfinished jobs. An isolated
        # standby stays isolated, because it may lead only while its errors last.
        if self.table.by != "isolation":
            self.bring_back()
            await self._wait_for_message()
        await self._wait_one_round()

    async def _leads_after_one_error(self, node: str) -> bool:
        """Reset one poll of a standby, and return whether it then polls as the leader does.

        We cause only one error, because a standby that wrongly leads may exit at a second error, and so hide its bug.
        That happens in redbeat#208.
        """
        client = self._client
        since_ns = self._clock.now_ns()
        if polls := self.replicas.lease_requests(self._service):
            poll = max(polls)  # Any would do, but a repetition must choose the same.
            when = When.model_validate({"from": node, "to": poll.dest, "message": poll.label})
            reset = self._add(Reset(when=when))
            await self._wait_one_round()
            self.schedule.stop_waiting(reset)
            await self._wait_one_round()
            since_ns = self._clock.now_ns()
            await self._wait_one_round()
        # Only the last round of polls counts. A standby that leads only while errors last has stopped by then, and the
        # caller isolates it to cause more errors.
        sent = {client.kind_of(each) for each in client.messages_since(since_ns) if each.source == node}
        return not sent.isdisjoint(self.replicas.idle_calls[self._service].only_active)


class _FollowUp(Failover):
    """No replica fails. If the failover before has left a second leader, that leader takes the held job too."""

    async def during_hold(self, _held: LabelledMessage, /) -> None:
        await self._wait_one_round()
