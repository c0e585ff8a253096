"""Waits until the work of a trial has ended. Late is not lost.

Missing work is waited for while there is a *doubt*, a sign that it may still come: a queue or an outbox has grown, or a
program polls the table in which it is unfinished. Without a doubt, the outcome counts once it has stayed the same for a
while, the *patience*:

    outcome so far      pending work    patience
    right               none            none
    right or too much   some            the `settle` time or the timeout, because that work may repeat something
    too much            none            short
    too little                          as long as a verdict needs, but short while a search looks for suspects
"""

import re
from collections.abc import Iterator

from chaosctl.analysis.history.event_types.runner import UnservedOperation
from chaosctl.analysis.verdict.liveness import MIN_DELAY_SHARE
from chaosctl.analysis.verdict.machine import lost_to_delays_ns
from chaosctl.runner.trials.outcome import Outcome
from chaosctl.runner.trials.samples import AFTERMATH_NS
from chaosctl.support.units import to_ns

UNDECLARED_SETTLE_FACTOR = 3
"""Without `[expect.pending]`, missing work gets this many times the `settle` time: a program may retry from memory."""


class WorkWait:
    """Reads the outcome of one trial again and again. For `is_patient`, see `Trials`."""

    def __init__(self, outcome: Outcome, *, is_patient: bool) -> None:
        self.doubt = ""
        """Why missing work may still come."""
        self.was_late = False
        """Whether work was missing after half of the short patience."""
        self._outcome = outcome
        self._is_patient = is_patient
        self._target = outcome.target
        self._sampler = outcome.sampler
        self._clock = outcome.sampler.client.clock
        self._expect = outcome.sampler.application.experiment.expect

    async def wait(self, timeout_ns: int) -> list[UnservedOperation]:
        """Read until the outcome counts. This is a `Wait` of `Recovery`, which fails if a doubt is left."""
        outcome = self._outcome
        start_ns = changed_ns = self._clock.now_ns()
        while True:
            earlier = outcome.changes, outcome.traces
            await self._sampler.client.wait_for_quiet(self._sampler.quiet_ns(self._target))
            backlog = await self._backlog()  # First: work that ends between two queries then shows up in one of them.
            await outcome.read()
            now_ns = self._clock.now_ns()
            if (outcome.changes, outcome.traces) != earlier:
                changed_ns = now_ns

            symptom = outcome.symptom()
            lacks_work = symptom is not None and symptom.kind not in ("doubled", "race")
            self.was_late |= lacks_work and now_ns - changed_ns >= self._short_patience_ns() // 2
            self.doubt = self._sampler.watcher.error or (self._why_work_may_come(backlog) if lacks_work else "")
            patience_ns = self._patience_for_missing_ns() if lacks_work else self._patience_for_surplus_ns(backlog)

            is_done = symptom is None and not backlog
            if not self.doubt and (is_done or self._has_waited(patience_ns, changed_ns, now_ns, timeout_ns)):
                break
            if now_ns - start_ns >= max(timeout_ns, 0 if self.doubt else 2 * patience_ns):
                break
            await self._clock.sleep(AFTERMATH_NS // 2)

        if self.doubt:
            return [UnservedOperation("The application", "a request completely", self.doubt)]
        if backlog:
            # If all is right without that work, a search need not wait for these queues again.
            await self._sampler.backlog.reset(logs=backlog if symptom is None and not self._is_patient else ())
        return []

    # Patience.

    def _short_patience_ns(self) -> int:
        return self._sampler.patience_ns + AFTERMATH_NS if self._target.is_async else AFTERMATH_NS

    def _patience_for_surplus_ns(self, backlog: dict[str, float]) -> int:
        if not backlog:
            return self._short_patience_ns()
        application = self._sampler.application
        return application.timeout_ns if self._expect.pending else application.settle_ns

    def _patience_for_missing_ns(self) -> int:
        if not self._is_patient:
            return self._short_patience_ns()
        if self._expect.deadline:
            return to_ns(self._expect.deadline)
        settle_ns = self._sampler.application.settle_ns
        return settle_ns if self._expect.pending or not self._target.is_async else UNDECLARED_SETTLE_FACTOR * settle_ns

    def _has_waited(self, patience_ns: int, since_ns: int, now_ns: int, timeout_ns: int) -> bool:
        """Return whether the patience is over. It is extended, within limits, by what a busy machine has cost."""
        stalled_ns = lost_to_delays_ns(self._clock.stalls(), since_ns, now_ns, MIN_DELAY_SHARE * patience_ns)
        overtime_ns = min(stalled_ns, timeout_ns if self._is_patient else patience_ns)
        return now_ns - since_ns >= patience_ns + overtime_ns

    # Doubts.

    async def _backlog(self) -> dict[str, float]:
        """Return the pending work by name. A table that grows only in this trial may be an outbox, so it counts too."""
        if not (self._target.is_async or self._expect.pending or self._outcome.way == "once"):
            return {}
        compared, unstable = self._sampler.measures(self._target)
        usual_tables = {measure.subject for measure in compared | unstable}
        grown_tables = {
            measure.subject: float(count)
            for measure, count in self._outcome.changes.items()
            if measure.kind == "rows" and float(count) > 0 and measure.subject not in usual_tables
        }
        return await self._sampler.backlog.read(grown_tables)

    def _why_work_may_come(self, backlog: dict[str, float]) -> str:
        """Return the sign that missing work is only late, or "" if there is none."""
        if self._expect.deadline and self._is_patient:
            return ""
        if backlog:
            return "work is pending ({})".format(", ".join(f"{size:g} in {name}" for name, size in backlog.items()))
        if self._expect.pending or not self._target.is_async:
            return ""

        sampler = self._sampler
        databases = sampler.application.queries.services_that_answer("tables")  # A queue may have a table's name.
        polls = [kind.label for kind in sampler.client.background_kinds if kind.dest in databases]
        polled = {word for label in polls for word in re.findall(r"\w+", label)}
        for difference in self._outcome.differences():
            if difference.measure.kind in ("amount", "values") and difference.measure.subject in polled:
                return f"a program polls {difference.measure.subject}"
        return next((f"chaosctl cannot see what is pending in {name}" for name in self._opaque_services()), "")

    def _opaque_services(self) -> Iterator[str]:
        """Yield the services to which the request hands work, and whose queues cannot be read.

        A program that uses a database or a broker is taken to keep its work there.
        """
        client = self._sampler.client
        queries = self._sampler.application.queries
        readable = {*queries.services_that_answer("tables"), *queries.services_that_answer("backlog")}
        readable |= {caller for caller, callee in client.links if callee in readable}
        for kind in self._target.commits:
            if kind.is_request and kind.dest not in readable and not client.system.services[kind.dest].stub:
                yield kind.dest
