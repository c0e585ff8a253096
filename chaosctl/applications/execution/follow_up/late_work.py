"""Waits until the work of a trial has ended, so that work which is only late does not count as lost.

There is one rule: read the changes and ask the oracle again, until it says "done" and nothing is pending, or until
nothing has changed for long enough. Work is *pending* if a queue has grown, or a job is unfinished in a polled table.
`LateWork._patience_ns` says how long is enough.

If work is still missing and pending after that, a program may be stuck. The runner's `Recovery` finds out:

    wait            _unserved_after: the mail is missing, and one job is in the queue
    wait again      _unserved_after: the same, which we keep in `_while_stuck`
    restart, wait   _unserved_after: the mail has come, so the worker was stuck, and the trial has an outage

The trial records the last look of the last wait.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.harness import AFTERMATH_NS, Harness
from chaosctl.applications.execution.injection.attempts import Attempts
from chaosctl.applications.oracle.next_step import Wait, reason_to_wait
from chaosctl.applications.records.trials import Observation, Outage, Trial, Waiting
from chaosctl.recording.event_types.runner import UnavailableOperation
from chaosctl.runner.recovery import Recovery
from chaosctl.services.requests.waiting import Unfinished, wait_for_work
from chaosctl.support.units import NS_PER_S, to_ns

UNDECLARED_SETTLE_FACTOR = 3
"""Without `[expect.pending]`, a program that works in the background gets this many times the `settle` time."""


class _Look(NamedTuple):
    """One reading of a trial's changes, and what follows from it."""

    observation: Observation
    advice: Wait
    """What the oracle would wait for. All its fields are empty if the changes look right and final."""
    outcome: Waiting
    """What the trial records if this look is the last."""
    key: str = ""
    """What we wait for: the oracle's cause, and the names of the queues with pending work."""
    is_over: bool = False


@dataclass
class LateWork:
    """One trial's wait for late work.

    One bug may make dozens of trials wait for the same mail. So a wait that runs out adds its key to `futile_waits`.
    A later trial whose look has that key is *cut short*: it waits only briefly, and causes no restart.
    """

    trial: Trial
    attempts: Attempts
    harness: Harness
    futile_waits: FutileWaits
    lacks_run_with_new_leader: bool
    """Whether a single one of several replicas has done this work in all reference runs."""

    def __post_init__(self) -> None:
        self._clock = self.harness.client.clock
        self._expect = self.harness.application.experiment.expect
        self._is_async = any(step.is_async for step in self.attempts.steps)
        self._retried_ns = self._clock.now_ns()
        self._last_look = _Look(Observation(), Wait(), Waiting())
        self._while_stuck = Observation()  # The last reading of a wait that ended with work missing and pending.

    async def run(self, recovery: Recovery) -> tuple[Observation, Waiting]:
        """Return the last reading, and how the wait has ended. `recovery` restarts programs that seem stuck."""
        trial = self.trial
        if trial.not_injected_reason or trial.hold.hung_s:  # No late work could matter.
            await self.harness.client.wait_for_quiet(self.attempts.steps[0].quiet_ns)
            return await self.attempts.read(), Waiting()

        # `Recovery` normally examines only the first outage of a run, but here each trial needs its own result.
        recovery.has_timed_out = False
        unserved = await recovery.find_outage(self._unserved_after, recovery.work_timeout_ns)
        outage = None
        did_restart_help = bool(unserved) and unserved[0].is_required  # Only `Recovery` sets this, after its restart.
        if did_restart_help:
            outage = Outage(
                what=f"Until then, {unserved[0].error}.",
                did_restart_help=True,
                is_proven=True,
                changes=self._while_stuck.changes,
            )
        return self._last_look.observation, replace(self._last_look.outcome, outage=outage)

    async def _unserved_after(self, timeout_ns: int) -> list[UnavailableOperation]:
        """Wait once for the trial's work. `Recovery.find_outage` calls this, up to three times.

        Returns one failure if work is missing and still pending after a full wait. `Recovery` then waits again, and
        finally restarts the programs. Otherwise the list is empty, even if the changes look wrong.
        """

        async def look_again() -> Unfinished | None:
            await self._retry_if_due(self._last_look.advice)
            self._last_look = look = await self._look(previous=self._last_look.outcome)
            if look.is_over:
                return None
            return Unfinished(self._patience_ns(look, timeout_ns), progress=self.attempts.lasting_changes())

        # If `Recovery` calls again, it wants to wait longer. Our own previous call must not cut that wait short.
        self.futile_waits.discard(self._last_look.key)
        unfinished = await wait_for_work(self._clock, look_again, limit_ns=2 * timeout_ns)
        if not unfinished:
            return []
        last = self._last_look
        self.futile_waits.add(last.key)
        if last.advice.is_work_missing and last.outcome.pending and not last.outcome.is_cut_short:
            self._while_stuck = last.observation
            return [UnavailableOperation("The application", "a request completely", last.outcome.pending)]
        return []

    async def _look(self, previous: Waiting) -> _Look:
        """Read the trial's changes and the backlog, and ask the oracle about them."""
        harness = self.harness
        await harness.client.wait_for_quiet(max(step.quiet_ns for step in self.attempts.steps))
        in_doubt = await harness.branches.wait(self.futile_waits)
        # Read the backlog before the changes. A job that ends between the two queries then shows in at least one.
        backlog = await harness.backlog.read()
        observation = await self.attempts.read()

        so_far = replace(self.trial, observation=observation, waiting=replace(previous, in_doubt=in_doubt))
        advice = reason_to_wait(so_far, harness.reference) or Wait()  # The oracle does not see the backlog.
        if not self._expect.pending:  # The file does not say how to count jobs, so we add the oracle's guess.
            backlog |= dict.fromkeys(advice.unfinished_jobs, 1)
        pending = observation.read_error or next(self._signs_of_pending_work(advice, backlog), "")

        # A two-phase commit that is in doubt has had its whole wait already, in `branches.wait`.
        is_over = bool(in_doubt) or not (advice.cause or pending)
        lacks_reference = not is_over and self._may_differ_by_leader(advice)
        if is_over or lacks_reference:
            outcome = replace(so_far.waiting, pending=pending, lacks_reference_for_leader=lacks_reference)
            return _Look(observation, advice, outcome, is_over=True)
        key = ", ".join([advice.cause, *backlog])
        return _Look(observation, advice, Waiting(pending=pending, is_cut_short=key in self.futile_waits), key)

    def _may_differ_by_leader(self, advice: Wait) -> bool:
        """Return whether the work may be complete, and only look different because another replica has done it.

        A row may name the replica that wrote it. If the same replica led in all reference runs, a row with another name
        would look unfinished however long we wait.
        """
        if not self.lacks_run_with_new_leader or self.trial.race:
            return False
        missing_work = self.harness.client.missing_since(self.attempts.since_ns, self.attempts.steps[0].work)
        return advice.may_depend_on_leader and not missing_work

    async def _retry_if_due(self, advice: Wait) -> None:
        """Send a failed request again once per second, because a lock may have expired."""
        is_due = self._clock.now_ns() - self._retried_ns >= NS_PER_S
        if is_due and advice.looks_wrong and self.attempts.may_retry:
            self._retried_ns = self._clock.now_ns()
            await self.attempts.retry(self.trial)

    def _patience_ns(self, look: _Look, timeout_ns: int) -> int:
        """Return how long nothing must change before the wait ends. `timeout_ns` is the full wait."""
        advice, pending = look.advice, look.outcome.pending
        settle_ns = self.harness.application.settle_ns
        if look.outcome.is_cut_short:  # Wait only for a worker's next poll, and for last messages such as an ack.
            return self.harness.work_pause_ns + AFTERMATH_NS if self._is_async else AFTERMATH_NS
        if advice.is_work_missing and self._expect.deadline:
            return to_ns(self._expect.deadline)
        if self._expect.pending:
            return timeout_ns if pending else settle_ns

        # The file does not say how to count pending work, so we guess whether more may come.
        may_be_unfinished = advice.looks_wrong and pending  # Two unfinished jobs may look like a doubled one.
        may_be_swept = advice.is_work_missing and advice.expects_timer  # A sweeper may poll rarely.
        if may_be_unfinished or may_be_swept:
            return timeout_ns
        may_come_from_worker = advice.is_work_missing and (self._is_async or self.harness.reference.warm_up.polls)
        if may_come_from_worker or advice.expects_timer:  # A timer may turn "cancelling" into "cancelled".
            return UNDECLARED_SETTLE_FACTOR * settle_ns
        return settle_ns

    def _signs_of_pending_work(self, advice: Wait, backlog: dict[str, float]) -> Iterator[str]:
        if advice.is_work_missing and self._expect.deadline:
            return  # After the deadline, work is lost even if it is pending.
        if backlog:
            sizes = ", ".join(f"{size:g} in {name}" for name, size in backlog.items())
            yield f"work is pending ({sizes})"
        if advice.is_work_missing and (leases := self._leases_of_dead_leader()):
            yield f"the lease in {', '.join(leases)} may not have expired"
        if advice.is_work_missing and self._is_async and not self._expect.pending:
            yield from (f"chaosctl cannot see what is pending in {name}" for name in self._unreadable_services())

    def _leases_of_dead_leader(self) -> list[str]:
        """Return the leases of a program with a standby, if the trial has crashed one of its replicas.

        Work may rest until these leases expire, because even the restarted leader has to wait for them.
        """
        fault = self.trial.fault
        program = self.harness.reference.warm_up.services.get(fault.failed_service)
        return program.leases if fault.is_crash and program and program.has_standby else []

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
