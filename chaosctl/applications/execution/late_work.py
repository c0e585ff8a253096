"""Waits until the work of a trial has ended. Late is not lost.

There is one rule: read the changes and ask the judge again, until it is content and nothing is pending, or until
nothing has changed for long enough. Work is *pending* if a queue has grown, or a job is unfinished in a polled table.

    so far                          long enough
    right, but work is pending      the `settle` time, because that work may repeat something
    wrong, and work is pending      `recovery_timeout`: two unfinished jobs may look like a doubled one
    work is missing                 `expect.deadline`. Without one: `recovery_timeout` if the table is polled,
                                    and else the `settle` time
    a state is unfinished           the same, and `recovery_timeout` in any table: recovery may poll rarely
    undone, with a new word         the `settle` time, or more in a polled table: "cancelling" may become "cancelled"
    wrong in another way            the `settle` time

One bug often makes dozens of trials wait. So a search gives each cause that time only once.
"""

from collections.abc import Iterator
from functools import partial

from chaosctl.analysis.history.event_types.runner import UnservedOperation
from chaosctl.applications.execution.harness import AFTERMATH_NS, Sampler
from chaosctl.applications.execution.injection import Injection
from chaosctl.applications.execution.more_references import UNSAMPLED_LEADER
from chaosctl.applications.oracle.causes import suspect_of
from chaosctl.applications.oracle.symptoms import Symptom
from chaosctl.applications.reference.behavior import is_among
from chaosctl.services.requests.waiting import Unfinished, wait_for_work
from chaosctl.support.units import NS_PER_S, to_ns

UNDECLARED_SETTLE_FACTOR = 3
"""Without `[expect.pending]`, a program that works in the background gets this many times the `settle` time."""


class LateWork:
    """The wait of one trial. `known_causes` have had the whole time already, and this wait adds its own."""

    def __init__(
        self, injection: Injection, sampler: Sampler, known_causes: set[str], *, knows_one_leader: bool
    ) -> None:
        self._knows_one_leader = knows_one_leader
        self._injection = injection
        self._trial = injection.trial
        self._sampler = sampler
        self._known_causes = known_causes
        self._cause = ""
        self._clock = sampler.client.clock
        self._expect = sampler.application.experiment.expect
        self._is_async = any(step.is_async for step in injection.steps)
        self._symptom: Symptom | None = None
        self._new_words: list[tuple[str, str]] = []
        self._retried_ns = self._clock.now_ns()

    async def wait(self, timeout_ns: int) -> list[UnservedOperation]:
        """Wait as a `Wait` of `Recovery`, which fails if missing work is still pending."""
        trial = self._trial
        self._known_causes.discard(self._cause)  # `Recovery` wants to wait longer.
        if not await wait_for_work(self._clock, partial(self._look, timeout_ns), limit_ns=2 * timeout_ns):
            return []
        self._known_causes.add(self._cause)
        if self._is_work_missing and trial.pending and not trial.is_cut_short:
            return [UnservedOperation("The application", "a request completely", trial.pending)]
        return []

    @property
    def _is_work_missing(self) -> bool:
        return self._symptom is not None and self._symptom.may_heal

    async def _look(self, timeout_ns: int) -> Unfinished | None:
        """Read the trial's changes, and note what is wrong or pending."""
        sampler, trial = self._sampler, self._trial
        await self._retry_if_due()
        await sampler.client.wait_for_quiet(max(step.quiet_ns for step in self._injection.steps))
        await sampler.branches.wait(trial, self._known_causes)
        backlog = await sampler.backlog.read()  # First: work that ends between two queries then shows in one.
        self._symptom = symptom = await self._injection.read()
        backlog |= dict.fromkeys([] if self._expect.pending else sampler.judge.unfinished_jobs(trial, symptom), 1)
        trial.pending = trial.unread or next(self._signs_of_pending_work(backlog), "")
        self._new_words = sampler.judge.new_words(trial)
        if trial.in_doubt or not (symptom or trial.pending or self._new_words):
            return None
        if self._may_differ_by_leader():
            trial.missed = UNSAMPLED_LEADER
            return None

        self._cause = f"{suspect_of(trial, symptom, sampler.judge.warm_up).cause}, " if symptom else ""
        if self._new_words and (symptom is None or symptom.is_question):  # Many endings share these words.
            self._cause = f"{self._new_words}, "
        self._cause += ", ".join(backlog)
        trial.is_cut_short = self._cause in self._known_causes
        return Unfinished(self._patience_ns(timeout_ns), self._state())

    def _may_differ_by_leader(self) -> bool:
        """A job that names another replica looks unfinished for ever. The trial is repeated after such a sample."""
        injection, trial = self._injection, self._trial
        if not self._knows_one_leader or trial.race or trial.is_follow_up:
            return False
        differs = self._new_words or (self._is_work_missing and self._symptom and self._symptom.differences)
        return bool(differs) and not self._sampler.client.missing_since(injection.since_ns, injection.steps[0].work)

    async def _retry_if_due(self) -> None:
        """Send a failed request again once per second, because a lock may have expired."""
        if self._symptom and self._injection.may_retry and self._clock.now_ns() - self._retried_ns >= NS_PER_S:
            self._retried_ns = self._clock.now_ns()
            await self._injection.retry()

    def _state(self) -> object:
        changes = self._sampler.judge.scope(self._trial.requests).own(self._trial.changes)
        return [change for change in changes if not change.expires]

    def _patience_ns(self, timeout_ns: int) -> int:
        """Return what is long enough, by the table above."""
        if self._trial.is_cut_short:
            return self._sampler.work_pause_ns + AFTERMATH_NS if self._is_async else AFTERMATH_NS
        if self._is_work_missing and self._expect.deadline:
            return to_ns(self._expect.deadline)
        if self._trial.pending and (self._symptom or self._expect.pending):
            return timeout_ns
        return self._idle_patience_ns(timeout_ns)

    def _idle_patience_ns(self, timeout_ns: int) -> int:
        settle_ns = self._sampler.application.settle_ns
        if self._expect.pending:
            return settle_ns
        if not self._is_work_missing:
            return UNDECLARED_SETTLE_FACTOR * settle_ns if self._may_word_be_replaced() else settle_ns
        if self._may_be_swept() or self._may_word_be_replaced() or self._sampler.judge.is_unfinished(self._trial):
            return timeout_ns
        has_background = self._is_async or self._sampler.judge.warm_up.polls
        return UNDECLARED_SETTLE_FACTOR * settle_ns if has_background else settle_ns

    def _may_word_be_replaced(self) -> bool:
        return any(is_among(table, self._sampler.judge.warm_up.polled) for table, _word in self._new_words)

    def _may_be_swept(self) -> bool:
        """A sweeper may finish what a request has left, although that request never needs it without a fault."""
        tables = self._symptom.subjects if self._symptom and not self._trial.race else []
        return any(is_among(table, self._sampler.judge.warm_up.polled) for table in tables)

    def _signs_of_pending_work(self, backlog: dict[str, float]) -> Iterator[str]:
        if self._is_work_missing and self._expect.deadline:
            return  # After the deadline, work is lost even if it is pending.
        if backlog:
            yield "work is pending ({})".format(", ".join(f"{size:g} in {name}" for name, size in backlog.items()))
        if self._is_work_missing and (leases := self._leases_of_dead_leader()):
            yield f"the lease in {', '.join(leases)} may not have expired"
        if self._is_work_missing and self._is_async and not self._expect.pending:
            yield from (f"chaosctl cannot see what is pending in {name}" for name in self._unreadable_services())

    def _leases_of_dead_leader(self) -> list[str]:
        """A replica that restarts must wait for its own old lease, like any other."""
        absence, fault = self._trial.absence, self._trial.fault
        if not absence or absence.takeover_s is not None or fault["kind"] != "crash" or fault.get("standby"):
            return []
        program = self._sampler.judge.warm_up.services[fault["target"]]
        return program.leases if program.has_standby else []

    def _unreadable_services(self) -> list[str]:
        """Return those to which the requests commit. A program with a database or a broker keeps its work there."""
        warm_up = self._sampler.judge.warm_up
        readable = {name for name, service in warm_up.services.items() if service.is_readable}
        readable |= {caller for caller, callee in warm_up.links if callee in readable}
        used = [kind.dest for step in self._injection.steps for kind in step.commits if kind.is_request]
        return [name for name in used if name not in readable and warm_up.role_of(name) != "stub"]
