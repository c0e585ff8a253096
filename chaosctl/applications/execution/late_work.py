"""Waits until the work of a trial has ended, so that work which is only late does not count as lost.

There is one rule: read the changes and ask the oracle again, until it says "done" and nothing is pending, or until
nothing has changed for long enough. Work is *pending* if a queue has grown, or a job is unfinished in a polled table.

    the state (the first line that fits)    how long nothing must change
    work is missing, and has a deadline     `expect.deadline`
    the file has `[expect.pending]`         `recovery_timeout` while that counts work, and else the `settle` time
    wrong, and work is pending              `recovery_timeout`: two unfinished jobs may look like a doubled one
    missing, and a timer may finish it      `recovery_timeout`, because a sweeper may poll rarely
    missing, with work in the background    three times the `settle` time
    a new status in a polled table          three times `settle`, because "cancelling" may become "cancelled"
    anything else                           the `settle` time

One bug often makes dozens of trials wait for the same thing. So each wait has a *cause*, a text that says what it waits
for. After a wait in vain, the cause is added to `known_causes`, and later waits with that cause are *cut short*.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from chaosctl.analysis.history.event_types.runner import UnservedOperation
from chaosctl.applications.execution.attempts import Attempts
from chaosctl.applications.execution.harness import AFTERMATH_NS, Harness
from chaosctl.applications.experiment.trials import FailoverTrial
from chaosctl.applications.oracle.next_step import Wait, next_step
from chaosctl.applications.records.trials import Observation, Outage, Trial, Waiting
from chaosctl.runner.recovery import Recovery
from chaosctl.services.requests.waiting import Unfinished, wait_for_work
from chaosctl.support.units import NS_PER_S, to_ns

UNDECLARED_SETTLE_FACTOR = 3
"""Without `[expect.pending]`, a program that works in the background gets this many times the `settle` time."""


@dataclass
class LateWork:
    """One trial's wait for late work. If the wait is in vain, it adds its cause to `known_causes`."""

    trial: Trial
    attempts: Attempts
    harness: Harness
    known_causes: set[str]
    knows_one_leader: bool
    """Whether a single one of several replicas has done this work in all reference runs."""

    def __post_init__(self) -> None:
        self._clock = self.harness.client.clock
        self._expect = self.harness.application.experiment.expect
        self._is_async = any(step.is_async for step in self.attempts.steps)
        self._retried_ns = self._clock.now_ns()
        # What the last look has shown.
        self._observation = Observation()
        self._waiting = Waiting()
        self._reason = Wait()  # Why the oracle wants to wait. Without a `cause`, only jobs may be unfinished.
        self._cause = ""
        self._while_stuck = Observation()  # The last reading of a wait that ended with work missing and pending.

    async def run(self, recovery: Recovery) -> tuple[Observation, Waiting]:
        """Return the last reading, and how the wait has ended. `recovery` restarts programs that seem stuck."""
        trial = self.trial
        if trial.not_injected_reason or trial.fault.is_burst or trial.hold.hung_s:  # No late work could matter.
            await self.harness.client.wait_for_quiet(self.attempts.steps[0].quiet_ns)
            return await self.attempts.read(), Waiting()

        # `Recovery` normally examines only the first outage of a run, but here each trial needs its own result.
        recovery.has_timed_out = False
        unserved = await recovery.find_outage(self._wait, recovery.work_timeout_ns)
        outage = None
        if unserved and unserved[0].is_required:  # `Recovery` sets this if a restart has ended the wait.
            outage = Outage(
                what=f"Until then, {unserved[0].error}.",
                did_restart_help=True,
                is_proven=True,
                changes=self._while_stuck.changes,
            )
        return self._observation, replace(self._waiting, outage=outage)

    async def _wait(self, timeout_ns: int) -> list[UnservedOperation]:
        """Wait once for the trial's work. `Recovery.find_outage` calls this, up to three times.

        Returns one failure if work is missing and still pending after a full wait. `Recovery` then waits again, and
        finally restarts the programs. Otherwise the list is empty, even if the changes look wrong.
        """
        # If `Recovery` calls again, it wants to wait longer. Our own previous call must not cut that wait short.
        self.known_causes.discard(self._cause)
        if not await wait_for_work(self._clock, partial(self._look, timeout_ns), limit_ns=2 * timeout_ns):
            return []
        self.known_causes.add(self._cause)
        if self._reason.is_work_missing and self._waiting.pending and not self._waiting.is_cut_short:
            self._while_stuck = self._observation
            return [UnservedOperation("The application", "a request completely", self._waiting.pending)]
        return []

    async def _look(self, timeout_ns: int) -> Unfinished | None:
        """Read the trial's changes. Return None if the wait is over, and else how long they may stay as they are.

        Each look also replaces `_observation`, `_reason` and `_waiting`, from which the other methods decide.
        """
        harness = self.harness
        await self._retry_if_due()
        await harness.client.wait_for_quiet(max(step.quiet_ns for step in self.attempts.steps))
        in_doubt = self._waiting.in_doubt or await harness.branches.wait(self.known_causes)
        # Read the backlog before the changes. A job that ends between the two queries then shows in at least one.
        backlog = await harness.backlog.read()
        self._observation = await self.attempts.read()

        so_far = replace(self.trial, observation=self._observation, waiting=replace(self._waiting, in_doubt=in_doubt))
        advice = next_step(so_far, harness.reference, may_wait=True)
        self._reason = advice if isinstance(advice, Wait) else Wait()  # The oracle does not see the backlog.
        if not self._expect.pending:  # The file does not say how to count jobs, so we add the oracle's guess.
            backlog |= dict.fromkeys(self._reason.unfinished_jobs, 1)
        pending = self._observation.read_error or next(self._signs_of_pending_work(backlog), "")

        # A two-phase commit that is in doubt has had its whole wait already, in `branches.wait`.
        is_over = bool(in_doubt) or not (self._reason.cause or pending)
        lacks_reference = not is_over and self._may_differ_by_leader()
        if is_over or lacks_reference:
            self._waiting = replace(so_far.waiting, pending=pending, lacks_reference_for_leader=lacks_reference)
            return None
        self._cause = ", ".join([self._reason.cause, *backlog])
        self._waiting = Waiting(pending=pending, is_cut_short=self._cause in self.known_causes)
        return Unfinished(self._patience_ns(timeout_ns), self.attempts.lasting_changes())

    def _may_differ_by_leader(self) -> bool:
        """Return whether the work may be complete, and only look different because another replica has done it.

        A row may name the replica that wrote it. If the same replica led in all reference runs, a row with another name
        would look unfinished however long we wait.
        """
        if not self.knows_one_leader or self.trial.race or self.trial.is_follow_up:
            return False
        missing_work = self.harness.client.missing_since(self.attempts.since_ns, self.attempts.steps[0].work)
        return self._reason.may_depend_on_leader and not missing_work

    async def _retry_if_due(self) -> None:
        """Send a failed request again once per second, because a lock may have expired."""
        is_due = self._clock.now_ns() - self._retried_ns >= NS_PER_S
        if is_due and self._reason.looks_wrong and self.attempts.may_retry:
            self._retried_ns = self._clock.now_ns()
            await self.attempts.retry(self.trial)

    def _patience_ns(self, timeout_ns: int) -> int:
        """Return how long nothing must change before the wait ends, by the table at the top of this module."""
        if self._waiting.is_cut_short:  # Wait only for a worker's next poll, and for last messages such as an ack.
            return self.harness.work_pause_ns + AFTERMATH_NS if self._is_async else AFTERMATH_NS
        if self._reason.is_work_missing and self._expect.deadline:
            return to_ns(self._expect.deadline)
        if self._waiting.pending and (self._reason.looks_wrong or self._expect.pending):
            return timeout_ns
        return self._idle_patience_ns(timeout_ns)

    def _idle_patience_ns(self, timeout_ns: int) -> int:
        settle_ns = self.harness.application.settle_ns
        if self._expect.pending:
            return settle_ns
        if not self._reason.is_work_missing:
            return UNDECLARED_SETTLE_FACTOR * settle_ns if self._reason.expects_timer else settle_ns
        if self._reason.expects_timer:
            return timeout_ns
        has_background = self._is_async or self.harness.reference.warm_up.polls
        return UNDECLARED_SETTLE_FACTOR * settle_ns if has_background else settle_ns

    def _signs_of_pending_work(self, backlog: dict[str, float]) -> Iterator[str]:
        if self._reason.is_work_missing and self._expect.deadline:
            return  # After the deadline, work is lost even if it is pending.
        if backlog:
            sizes = ", ".join(f"{size:g} in {name}" for name, size in backlog.items())
            yield f"work is pending ({sizes})"
        if self._reason.is_work_missing and (leases := self._leases_of_dead_leader()):
            yield f"the lease in {', '.join(leases)} may not have expired"
        if self._reason.is_work_missing and self._is_async and not self._expect.pending:
            yield from (f"chaosctl cannot see what is pending in {name}" for name in self._unreadable_services())

    def _leases_of_dead_leader(self) -> list[str]:
        """Return the leases of a leader that has crashed, if no other replica has taken over.

        Work may rest until these leases expire, because even the restarted leader has to wait for them.
        """
        absence = self.trial.injection.absence
        fault = self.trial.fault
        has_leader_crashed = isinstance(fault, FailoverTrial) and fault.is_crash and not fault.standby
        if not (has_leader_crashed and absence) or absence.takeover_s is not None:
            return []
        program = self.harness.reference.warm_up.services[fault.failed_service]
        return program.leases if program.has_standby else []

    def _unreadable_services(self) -> list[str]:
        """Return the services to which the requests commit, and whose pending work chaosctl cannot read."""
        warm_up = self.harness.reference.warm_up
        readable = {name for name, service in warm_up.services.items() if service.is_readable}
        # A program with a database or a broker keeps its work there.
        readable |= {caller for caller, callee in warm_up.links if callee in readable}
        used = []
        for step in self.attempts.steps:
            used += [kind.dest for kind in step.commits if kind.is_request]
        return [name for name in used if name not in readable and warm_up.role_of(name) != "stub"]
