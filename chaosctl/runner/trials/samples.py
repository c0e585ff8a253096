"""Learns what each request does without a fault. The application itself thus gives the right answer for every trial.

A *sample* is what a request did: its answer, its changes and its messages. `warm_up.py` takes the first ones. Those of
a request followed by a second one are taken when a trial first needs them.

Only what is the same in all samples is compared. What the idle application changes, such as a heartbeat, is not.
"""

from collections.abc import AsyncIterator, Iterable
from contextlib import ExitStack, asynccontextmanager, closing
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

import trio

from chaosctl.analysis.history.changes import Measure
from chaosctl.analysis.history.effects import Trace
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.runner.application.application import Application
from chaosctl.runner.application.changes import ChangeWatcher
from chaosctl.runner.application.queries import Backlog
from chaosctl.runner.application.scenario import Request
from chaosctl.runner.trials.client import QUIET_NS, TrialClient
from chaosctl.runner.trials.walk import Diverged, Sample, Scenario, Target, Walk, Way
from chaosctl.support.units import NS_PER_MS

SAMPLE_COUNT = 3

MAX_OUTCOME_ATTEMPTS = 30
"""How many requests are sent at most to get a certain outcome.

If one request in five has that outcome, 30 requests find it with a probability of 99.9 %.
"""

MIN_PATIENCE_NS = 500 * NS_PER_MS

AFTERMATH_NS = 200 * NS_PER_MS
"""Messages such as an ack follow the last write of a worker within this time."""

PAUSE_FACTOR = 1.5
"""A silence counts as the end of the work if it is this much longer than any that was seen during work."""


class WaitingCopies(NamedTuple):
    """New copies of a scenario, each with the requests of the target's step, of which nothing has been sent."""

    walks: list[Walk]
    requests: list[Request]
    """The target, and the second request if there is one."""

    async def finish(self) -> list[str] | None:
        """Let the scenarios go on. Return the last output of one that fails by itself, or None."""
        for walk in self.walks:
            try:
                has_passed = await walk.finish()
            except Diverged:
                has_passed = False
            if not has_passed and walk.copy and not walk.has_met_error and not walk.copy.has_given_up:
                return walk.copy.last_output()
        return None


class Measures(NamedTuple):
    """What the samples of a target show it to change."""

    compared: set[Measure]
    unstable: set[Measure]
    """Those that differ even without a fault, or that the idle application changes too."""


@dataclass
class Sampler:
    """Takes the samples. Scenarios serve their ports in `nursery`."""

    application: Application
    watcher: ChangeWatcher
    client: TrialClient
    nursery: trio.Nursery
    background_measures: set[Measure] = field(default_factory=set)
    patience_ns: int = MIN_PATIENCE_NS
    """The silence after which work in the background is over. It is longer than the interval of any poll."""

    def __post_init__(self) -> None:
        self._clock = self.client.clock
        experiment = self.application.experiment
        self.backlog = Backlog(self.application.queries, is_declared=bool(experiment.expect.pending))
        self.scenarios = [Scenario(operation) for operation in experiment.system.operations()]
        if experiment.workload.scenario:
            self.scenarios.append(Scenario(None))

    def targets(self) -> list[Target]:
        """Return the requests that trials can test. Of many that come together, only two race."""
        steps = [step for scenario in self.scenarios for step in scenario.steps]
        return [target for step in steps for target in step if len(step) == 1 or target.partner]

    def start_walk(self, scenario: Scenario) -> Walk:
        workload = self.application.experiment.workload
        return Walk(scenario, workload, self.client, self.nursery, hang_ns=self.application.timeout_ns)

    @asynccontextmanager
    async def copies_at(self, target: Target, way: Way, *, work_timeout_ns: int = 0) -> AsyncIterator[WaitingCopies]:
        """Bring new copies up to a target, and end them afterwards. Raises Diverged."""
        with ExitStack() as stack:
            walks = []
            for _ in range(2 if way == "two-users" else 1):
                walk = stack.enter_context(closing(self.start_walk(target.scenario)))
                await walk.go_to(target, work_timeout_ns=work_timeout_ns)
                walks.append(walk)
            requests = [walk.requests[racer.position] for walk in walks for racer in target.racers(way)]
            yield WaitingCopies(walks, requests * 2 if way == "twice" else requests)

    # Taking samples.

    async def require(self, target: Target, way: Way) -> list[Sample]:
        """Return the samples of a way, and take those that are missing. Raises Diverged."""
        samples = target.samples.setdefault(way, [])
        while len(samples) < (SAMPLE_COUNT if way == "once" else 1):
            await self.take(target, way)
        return samples

    async def take(self, target: Target, way: Way) -> Sample:
        """Take one more sample. Raises Diverged."""
        for _ in range(SAMPLE_COUNT):  # An error may come from a dead connection that an earlier fault left in a pool.
            async with self.copies_at(target, way) as copies:
                sample = await self.send_in_turn(target, copies.requests)
            if not any(answer.is_error for answer in sample.answers):
                break
        target.samples.setdefault(way, []).append(sample)
        return sample

    async def passes_scenario(self, target: Target, way: Way) -> bool:
        """Return whether the scenario passes if its requests come in this way, one after the other."""
        async with self.copies_at(target, way) as copies:
            await self.send_in_turn(target, copies.requests)
            return await copies.finish() is None

    async def sample_outcomes(self, target: Target) -> dict[str, list[Sample]]:
        """Return samples by outcome, if an operation has several. A rare outcome gets fewer than `SAMPLE_COUNT`."""
        by_outcome: dict[str, list[Sample]] = {outcome: [] for outcome in self.alternative_outcomes(target)}
        for _ in range(MAX_OUTCOME_ATTEMPTS):
            if all(len(samples) >= SAMPLE_COUNT for samples in by_outcome.values()):
                break
            sample = await self.take(target, "once")
            if sample.outcome:
                by_outcome[sample.outcome].append(sample)
        return by_outcome

    async def send_in_turn(self, target: Target, requests: list[Request], *, is_warm_up: bool = False) -> Sample:
        """Send requests one after the other, to one replica after the other, and wait for the work of each."""
        await self.client.wait_for_quiet()
        known_ids = await self.known_ids()
        await self.watcher.begin()
        since_ns = self._clock.now_ns()
        answers = []
        for replica, request in enumerate(requests):
            sent_ns = self._clock.now_ns()
            answers.append(await self.client.send(request, replica))
            request.respond(answers[-1].response)
            if is_warm_up and target.warm_up_samples:  # An earlier sample has shown what to wait for.
                await self.client.wait_for_messages(sent_ns, target.work)
                await self.client.wait_for_quiet(self.quiet_ns(target))
            else:
                may_work_late = is_warm_up or any(racer.is_async for racer in target.racers("together"))
                await self.client.wait_for_quiet(self.patience_ns if may_work_late else QUIET_NS)
            await self._wait_for_declared_work(known_ids)

        changes = await self.watcher.read()
        traces = self.new_traces(known_ids)
        if requests[-1] is requests[0] and len(requests) > 1:  # Its effects may rightly have happened twice.
            self.application.judged_ids.update(trace.id for trace in traces)
        outcome = traces[0].outcome if traces else None
        return Sample(answers, changes, self.client.messages_since(since_ns), outcome)

    async def _wait_for_declared_work(self, known_ids: set[str]) -> None:
        """Wait until new IDs have their effects, and the queries of `[expect.pending]` count nothing new."""
        deadline_ns = self._clock.now_ns() + self.application.timeout_ns
        while self._clock.now_ns() < deadline_ns:
            await self.application.refresh()
            is_pending = self.application.experiment.expect.pending and await self.backlog.read()
            if not is_pending and not any(trace.is_incomplete for trace in self.new_traces(known_ids)):
                return
            await self._clock.sleep(AFTERMATH_NS)

    # What the samples show.

    async def known_ids(self) -> set[str]:
        await self.application.refresh()
        return {trace.id for trace in self.application.traces}

    def new_traces(self, known_ids: set[str]) -> list[Trace]:
        """Return the traces of the other IDs, as of the last reading of the effects."""
        return [trace for trace in self.application.traces if trace.id not in known_ids]

    def alternative_outcomes(self, target: Target) -> list[str]:
        """Return the outcomes of an operation, if it has several. Only its effects are compared then."""
        contract = self.application.contracts.get(target.scenario.operation or "")
        return list(contract.outcomes) if contract and len(contract.outcomes) > 1 else []

    def quiet_ns(self, target: Target) -> int:
        """Return the silence after which the work of a target is over, once all its usual writes have happened."""
        if not target.is_async:
            return QUIET_NS
        activities = (self.client.without_background(sample.messages) for sample in target.warm_up_samples)
        return max(AFTERMATH_NS, round(PAUSE_FACTOR * max(map(longest_pause_ns, activities))))

    def measures(self, target: Target) -> Measures:
        """Return what a target and its partner change."""
        if self.alternative_outcomes(target):
            return Measures(set(), set())
        seen: set[Measure] = set()
        unstable = set(self.background_measures)
        for racer in target.racers("together"):
            for way, samples in racer.samples.items():
                changed = {measure for sample in samples for measure in sample.changes}
                # A value that only a second request changes, such as a signed session, mostly depends on the time.
                seen.update(measure for measure in changed if way == "once" or measure.kind != "values")
                unstable.update(measure for measure in changed if _varies(measure, samples))
        return Measures(compared=seen - unstable, unstable=seen & unstable)


def _varies(measure: Measure, samples: list[Sample]) -> bool:
    return len({sample.changes.get(measure) for sample in samples}) > 1


def longest_pause_ns(messages: Iterable[LabelledMessage]) -> int:
    return max((later.time_ns - earlier.time_ns for earlier, later in pairwise(messages)), default=0)
