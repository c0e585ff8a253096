"""Waits until the work of a trial has ended. Late is not lost.

There is one rule: read the changes and ask the judge again, until it is content and nothing is pending, or until
nothing has changed for long enough. Work is *pending* if a queue has grown, or a job is unfinished in a polled table.

    so far                          long enough
    right, but work is pending      the `settle` time, because that work may repeat something
    work is missing                 `expect.deadline`. Without one: `recovery_timeout` if work is pending, else `settle`
    wrong in another way            the `settle` time

One bug often makes dozens of trials wait. So a search gives each cause that time only once.
"""

from collections.abc import Iterator

from chaosctl.analysis.history.event_types.runner import UnservedOperation
from chaosctl.analysis.trials.causes import suspect_of
from chaosctl.analysis.trials.judge import Symptom
from chaosctl.analysis.verdict.liveness import MIN_DELAY_SHARE
from chaosctl.analysis.verdict.machine import lost_to_delays_ns
from chaosctl.runner.trials.injection import Injection
from chaosctl.runner.trials.samples import AFTERMATH_NS, Sampler
from chaosctl.support.units import NS_PER_S, to_ns

UNDECLARED_SETTLE_FACTOR = 3
"""Without `[expect.pending]`, missing work gets this many times the `settle` time: a program may retry from memory."""


class LateWork:
    """The wait of one trial. `known_causes` have had the whole time already, and this wait adds its own."""

    def __init__(self, injection: Injection, sampler: Sampler, known_causes: set[str]) -> None:
        self._injection = injection
        self._trial = injection.trial
        self._sampler = sampler
        self._known_causes = known_causes
        self._cause = ""
        self._clock = sampler.client.clock
        self._expect = sampler.application.experiment.expect
        self._is_async = any(step.is_async for step in injection.steps)

    async def wait(self, timeout_ns: int) -> list[UnservedOperation]:
        """Wait as a `Wait` of `Recovery`, which fails if missing work is still pending."""
        sampler, trial = self._sampler, self._trial
        self._known_causes.discard(self._cause)  # `Recovery` wants to wait longer.
        start_ns = changed_ns = retried_ns = self._clock.now_ns()
        while True:
            earlier = self._state()
            await sampler.client.wait_for_quiet(max(step.quiet_ns for step in self._injection.steps))
            backlog = await sampler.backlog.read()  # First: work that ends between two queries then shows in one.
            symptom = await self._injection.read()
            backlog |= dict.fromkeys([] if self._expect.pending else sampler.judge.unfinished_jobs(trial, symptom), 1)
            now_ns = self._clock.now_ns()
            changed_ns = changed_ns if self._state() == earlier else now_ns
            trial.pending = trial.unread or next(self._signs_of_pending_work(backlog, symptom), "")
            if not symptom and not trial.pending:
                return []

            self._cause = f"{suspect_of(trial, symptom, sampler.judge.warm_up).cause}, " if symptom else ""
            self._cause += ", ".join(backlog)
            trial.is_cut_short = self._cause in self._known_causes
            limit_ns = self._limit_ns(symptom, timeout_ns)
            stalled_ns = lost_to_delays_ns(self._clock.stalls(), changed_ns, now_ns, MIN_DELAY_SHARE * limit_ns)
            if now_ns - changed_ns >= limit_ns + min(stalled_ns, limit_ns) or now_ns - start_ns >= 2 * max(
                limit_ns, timeout_ns
            ):
                break
            if symptom and self._injection.may_retry and now_ns - retried_ns >= NS_PER_S:  # A lock may have expired.
                retried_ns = now_ns
                await self._injection.retry()
            await self._clock.sleep(min(NS_PER_S // 2, AFTERMATH_NS // 2 + (now_ns - changed_ns) // 5))

        self._known_causes.add(self._cause)
        if symptom and symptom.may_heal and trial.pending and not trial.is_cut_short:
            return [UnservedOperation("The application", "a request completely", trial.pending)]
        return []

    def _state(self) -> object:
        changes = self._sampler.judge.own(self._trial.changes, frozenset(self._trial.requests))
        return [change for change in changes if not change.expires], self._trial.traces

    def _limit_ns(self, symptom: Symptom | None, timeout_ns: int) -> int:
        settle_ns = self._sampler.application.settle_ns
        if self._trial.is_cut_short:
            return self._sampler.work_pause_ns + AFTERMATH_NS if self._is_async else AFTERMATH_NS
        if not symptom or not symptom.may_heal:
            return timeout_ns if self._trial.pending and self._expect.pending else settle_ns
        if self._expect.deadline:
            return to_ns(self._expect.deadline)
        if self._trial.pending:
            return timeout_ns
        return settle_ns if self._expect.pending or not self._is_async else UNDECLARED_SETTLE_FACTOR * settle_ns

    def _signs_of_pending_work(self, backlog: dict[str, float], symptom: Symptom | None) -> Iterator[str]:
        if symptom and symptom.may_heal and self._expect.deadline:
            return  # After the deadline, work is lost even if it is pending.
        if backlog:
            yield "work is pending ({})".format(", ".join(f"{size:g} in {name}" for name, size in backlog.items()))
        if symptom and symptom.may_heal and self._is_async and not self._expect.pending:
            # A program that uses a database or a broker is taken to keep its work there.
            warm_up = self._sampler.judge.warm_up
            readable = {name for name, service in warm_up.services.items() if service.is_readable}
            readable |= {caller for caller, callee in warm_up.links if callee in readable}
            for kind in (kind for step in self._injection.steps for kind in step.commits if kind.is_request):
                if kind.dest not in readable and warm_up.role_of(kind.dest) != "stub":
                    yield f"chaosctl cannot see what is pending in {kind.dest}"
