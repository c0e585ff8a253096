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
from dataclasses import dataclass

from msgspec.structs import replace

from chaosctl.applications.execution.replicas import Replicas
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


@dataclass
class Failover:
    """Carries out a `FailoverTrial`.

    If no replica takes over, that is noted in `known_causes`, so that later trials wait only briefly for a takeover.
    """

    fault: FailoverTrial
    trial: Trial
    replicas: Replicas
    schedule: Schedule
    known_causes: set[str]
    absence: Absence | None
    """Which replica was away, and for how long. A follow-up inherits this from the trial that it follows."""

    def __post_init__(self) -> None:
        self._harness = self.replicas.harness
        self._client = self._harness.client
        self._clock = self._client.clock
        self._service = self.fault.target
        self._nodes = self._client.system.replicas()[self._service]
        self._failure: PlannedFault | None = None
        self._hits_active = self.trial.hits_active_replica
        self._node = ""  # The replica that fails, once it is known.

    async def begin(self) -> PlannedFault:
        """Do what comes before the request. Return the fault that waits for its message."""
        if self.fault.standby and not self.trial.is_follow_up:
            nodes = await self.replicas.active_first(self._service)
            await self._fail_standby(nodes[-1])
        # A crash happens right at the message, which is lost. We do not hold the message first, because a held message
        # would keep its connection open, and with the connection any advisory lock.
        if self.trial.active_failure == "crash":
            self._failure = self._add(self.fault.injected())
            return self._failure
        return self._add(HoldOneMessage(when=self.fault.when.as_when()))

    def entry_for(self, program: str) -> int:
        """Return the number of a replica of `program` that has not failed, and so can take the request.

        The failed replica may belong to the program that serves requests, because a scheduler may run inside the API.
        """
        has_first_failed = self._client.replicas_of(program)[0] == self._node
        return 1 if has_first_failed else 0

    async def during_hold(self, held: LabelledMessage) -> None:
        """Fail the active replica or bring the standby back, and give a rival time to do the held message's work."""
        if self._hits_active:
            self._fail(held.source if held.source in self._nodes else held.dest)
            await self._wait_for_takeover(held)
        elif self.fault.by != "isolation":
            # Bring the standby back, because a program that starts may claim the lease, or all unfinished jobs. An
            # isolated standby stays isolated, because it may lead only while its errors last.
            self.end()
            await self._wait_for_message()
        await self._let_work_end()

    def end(self) -> None:
        """Bring the replica back, if it is away."""
        if self._failure and self.absence and self._failure.active_count:
            self.schedule.end_hold(self._failure)
            self._back_ns = self._clock.now_ns()
            self.absence = replace(self.absence, length_s=(self._back_ns - self._failed_ns) / NS_PER_S)

    async def wait_for_return(self) -> None:
        """Wait until the replica is back and its held work is over, because only then can a stale write show."""
        await self._wait_for_message()
        await self._let_work_end()

    async def _wait_for_message(self) -> None:
        """Wait for a message from the returned replica, but only for the `settle` time, as it may have none to send."""

        def is_silent() -> bool:
            return all(each.source != self._node for each in self._client.messages_since(self._back_ns))

        if self._node:  # Otherwise no replica has failed, as in a follow-up.
            await self._client.wait_for_restarts()
            left_ns = self._back_ns + self._harness.application.settle_ns - self._clock.now_ns()
            await self._clock.wait_while(is_silent, timeout_ns=left_ns)

    async def _let_work_end(self) -> None:
        quiet_ns = next(step.quiet_ns for step in self._harness.steps() if step.name == self.trial.requests[0])
        await self._clock.sleep(max(MIN_ROUND_NS, self._harness.work_pause_ns, quiet_ns))
        await self._client.wait_for_quiet(quiet_ns)

    async def _fail_standby(self, node: str) -> None:
        """Fail a standby. It needs no isolation if a single error already makes it act as the leader."""
        if self.fault.by != "isolation":
            self._fail(node)
        elif await self._leads_after_one_error(node):
            self.absence = Absence(node=node)
        else:
            self._fail(node)
            await self._clock.sleep(self._harness.application.settle_ns)  # A driver may hide errors for some seconds.

    async def _leads_after_one_error(self, node: str) -> bool:
        """Reset one poll of a standby, and return whether it then polls as the leader does.

        We cause only one error, because a standby that wrongly leads may exit at a second error, and so hide its bug.
        That happens in redbeat#208.
        """
        client = self._client
        since_ns = self._clock.now_ns()
        if polls := self.replicas.polls_of_standby(self._service):
            poll = max(polls)  # Any would do, but a repetition must choose the same.
            when = When.model_validate({"from": node, "to": poll.dest, "message": poll.label})
            reset = self._add(Reset(when=when))
            await self._let_work_end()
            self.schedule.withdraw(reset)
            await self._let_work_end()
            since_ns = self._clock.now_ns()
            await self._let_work_end()
        # Only the last round of polls counts. A standby that leads only while errors last has stopped by then, and the
        # caller isolates it to cause more errors.
        sent = {client.kind_of(each) for each in client.messages_since(since_ns) if each.source == node}
        return not sent.isdisjoint(self.replicas.active_polls[self._service])

    def _fail(self, node: str) -> None:
        self._node = node
        self._failed_ns = self._back_ns = self._clock.now_ns()
        self.absence = Absence(node=node)
        keys: dict[str, object] = {"when": None, "target": node}  # Strike this node now, without a trigger.
        # Isolate the replica only from the servers that hold its lease. If it could not reach its other servers either,
        # it could do no harm as a false leader.
        if self.fault.by == "isolation":
            keys |= {"target": None, "source": node, "dest": self.replicas.lease_servers(self._service) or None}
        if not self._failure:  # For a crash of the active replica, `begin` has added the fault already.
            self._failure = self._add(self.fault.injected().model_copy(update=keys))

    def _add(self, fault: Fault) -> PlannedFault:
        return self.schedule.add(fault.model_copy(update={"name": self.trial.name}))

    async def _wait_for_takeover(self, held: LabelledMessage) -> None:
        """Wait until another replica does the request's work, or polls as only the active one does.

        `absence` gets the time that this took. If no replica takes over, the lease may simply be longer than our wait,
        so `absence` gets the time that the lease had left at the failure.
        """
        client = self._client
        application = self._harness.application
        warm_up = self._harness.reference.warm_up
        assert self.absence, "the replica has failed"
        calls = {(each.source, each.dest, each.label) for each in warm_up.request(self.trial.requests[0]).messages}
        polls = self.replicas.active_polls[self._service]

        def first_sign_ns() -> int | None:
            for each in client.messages_since(held.time_ns):
                if each.source in self._nodes and each.source != self._node and not each.is_answer:
                    is_work = (each.writes or each.commits) and not client.is_background(each)
                    if client.kind_of(each) in polls or (is_work and client.kind_of(each) in calls):
                        return each.time_ns
            return None

        cause = f"no takeover after the {self.fault.by} of {self._service}"
        is_expected = warm_up.services[self._service].may_have_leader and cause not in self.known_causes
        timeout_ns = application.timeout_ns if is_expected else application.settle_ns
        await self._clock.wait_while(lambda: first_sign_ns() is None, timeout_ns=timeout_ns)
        if sign_ns := first_sign_ns():
            self.absence = replace(self.absence, takeover_s=(sign_ns - held.time_ns) / NS_PER_S)
        else:
            self.known_causes.add(cause)
            left_s = self._harness.watcher.latest_time_s(warm_up.services[self._service].leases) - time.time()
            if left_s > 0:
                away_s = (self._clock.now_ns() - self._failed_ns) / NS_PER_S
                self.absence = replace(self.absence, lease_s=left_s + away_s)
