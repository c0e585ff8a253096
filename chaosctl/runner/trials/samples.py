"""Learns what each request does without a fault. The application itself thus gives the right answer for every trial.

The *warm-up* runs each scenario once to fill pools and caches, and watches the idle application. It then runs each
three more times, and takes a *sample* of every request: its answer, its changes and its messages. Samples of a request
followed by a second one are taken when a trial first needs them.

Only what is the same in all samples is compared. What the idle application changes, such as a heartbeat, is not.
"""

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import ExitStack, asynccontextmanager, closing
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

import trio

from chaosctl.analysis.history.changes import Measure
from chaosctl.analysis.history.effects import Trace
from chaosctl.faults.network.labelled import LabelledMessage, common_label
from chaosctl.runner.application.application import Application
from chaosctl.runner.application.changes import ChangeWatcher
from chaosctl.runner.application.queries import Backlog
from chaosctl.runner.application.scenario import Request
from chaosctl.runner.trials.client import QUIET_NS, MessageKind, TrialClient
from chaosctl.runner.trials.walk import Diverged, Sample, Scenario, Target, Walk, Way
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_MS

SAMPLE_COUNT = 3

MAX_OUTCOME_ATTEMPTS = 30
"""How many requests are sent at most to get a certain outcome.

If one request in five has that outcome, 30 requests find it with a probability of 99.9 %.
"""

IDLE_NS = 2200 * NS_PER_MS
"""How long the idle application is watched: two rounds of a poll that runs once a second."""

MAX_IDLE_WATCHES = 4

MIN_PATIENCE_NS = 500 * NS_PER_MS

AFTERMATH_NS = 200 * NS_PER_MS
"""Messages such as an ack follow the last write of a worker within this time."""

PAUSE_FACTOR = 1.5
"""A silence counts as the end of the work if it is this much longer than any that was seen during work."""


class Setting(NamedTuple):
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
    async def setting(self, target: Target, way: Way, *, work_timeout_ns: int = 0) -> AsyncIterator[Setting]:
        """Bring new copies up to a target, and end them afterwards. Raises Diverged."""
        with ExitStack() as stack:
            walks = []
            for _ in range(2 if way == "two-users" else 1):
                walk = stack.enter_context(closing(self.start_walk(target.scenario)))
                await walk.go_to(target, work_timeout_ns=work_timeout_ns)
                walks.append(walk)
            requests = [walk.requests[racer.position] for walk in walks for racer in target.racers(way)]
            yield Setting(walks, requests * 2 if way == "twice" else requests)

    # The warm-up.

    async def warm_up(self) -> None:
        """Learn the steps of each scenario, and take their samples. Raises RunError if a scenario is not usable."""
        since_ns = self._clock.now_ns()
        for scenario in self.scenarios:
            await self._run_whole(scenario, is_first=True)
        await self._watch_idle(since_ns)
        await self.backlog.reset()
        for _ in range(SAMPLE_COUNT):
            for scenario in self.scenarios:
                await self._run_whole(scenario, is_first=False)
        await self.backlog.learn_logs()

        for scenario in self.scenarios:
            _name_targets(scenario.targets())
            for step in scenario.steps:
                _choose_racers(step)

    async def _run_whole(self, scenario: Scenario, *, is_first: bool) -> None:
        """Run a scenario to its end. The first run finds its steps, and the others take samples."""
        steps: list[list[Target]] = []
        with closing(self.start_walk(scenario)) as walk:
            try:
                while requests := await walk.next_step():
                    steps.append(await self._pass_step(walk, scenario, len(steps), requests))
            except Diverged as error:
                assert walk.copy, "only a command can hang"
                raise walk.copy.hang_error(str(error)) from None
            _require_usable(walk, steps, scenario.steps, is_first=is_first)
        if is_first:
            scenario.steps = steps

    async def _pass_step(self, walk: Walk, scenario: Scenario, number: int, requests: list[Request]) -> list[Target]:
        """Send the requests of a step, and return them as targets. Take samples if the first run had the same step."""
        found = [Target(scenario, each.name, number, at, each.is_idempotent) for at, each in enumerate(requests)]
        known = scenario.step(number)
        if _match_labels(known, found):
            for target, request in zip(known, requests, strict=True):
                await self._sample_in_passing(target, request)
        else:
            for request in requests:
                await walk.pass_on(request, None)
        return found

    async def _sample_in_passing(self, target: Target, request: Request) -> None:
        """Take one more usual sample, and update what the samples say about the target's work."""
        target.usual.append(await self._send_in_turn(target, [request], is_usual=True))
        self.client.learn_labels(target.usual[0].messages, target.usual[-1].messages)
        commits = [self._commits_in(each) for each in target.usual]
        target.commits = [kind for kind in commits[0] if all(kind in others for others in commits)]
        target.work = [kind for kind in target.commits if self._is_visible(kind)]
        target.is_async = any(self._works_in_background(target, sample) for sample in target.usual)
        if len(target.usual) > 1:  # One sample may have met a stall.
            self.client.raise_wait_limit(min(self._duration_ns(target, sample) for sample in target.usual))

    def _is_visible(self, kind: MessageKind) -> bool:
        """Return whether a commit may change something that trials compare, and not only a queue or a cache."""
        if self.application.experiment.expect.effects:
            return True
        queues = self.application.queries.services_that_answer("backlog")
        return kind.source not in queues and kind.dest not in queues

    def _duration_ns(self, target: Target, sample: Sample) -> int:
        """Return the time from a request to its answer, or to the end of its work."""
        work_ns = [message.time_ns for message in sample.messages if self.client.kind_of(message) in target.work]
        return max([sample.answers[0].row.time, *work_ns]) - sample.messages[0].time_ns

    async def _watch_idle(self, work_since_ns: int) -> None:
        """Wait until the work of the first runs has ended, and learn what the application does by itself."""
        services = self.client.system.services.values()
        has_worker = any(not (table.kind or table.once or table.ready or table.endpoints) for table in services)
        idle_ns = max(IDLE_NS, self.application.settle_ns if has_worker else 0)  # A task may be silent for that long.
        await self._clock.sleep(MIN_PATIENCE_NS)
        earlier_measures: set[Measure] | None = None
        for _ in range(MAX_IDLE_WATCHES):
            await self.watcher.begin()
            since_ns = self._clock.now_ns()
            await self._clock.sleep(idle_ns)
            measures = set(await self.watcher.read())
            idle_messages = self.client.messages_since(since_ns)
            has_work = any(message.ids and message.commits for message in idle_messages)
            if (not measures and not has_work) or measures == earlier_measures:
                break
            earlier_measures = measures
        if self.watcher.error:
            raise RunError(self.watcher.error)

        self.background_measures = measures
        self.client.background_kinds = set(map(self.client.kind_of, idle_messages))
        longest_pause_ns = max(self._work_pause_ns(work_since_ns), self._poll_pause_ns(idle_messages))
        self.patience_ns = max(MIN_PATIENCE_NS, round(PAUSE_FACTOR * longest_pause_ns))

    def _work_pause_ns(self, since_ns: int) -> int:
        """Return the longest silence in the work that went on after the last answer to a client."""
        activity = self.client.activity_since(since_ns)
        answered_ns = max(message.time_ns for message in activity if not message.connection)  # Clients have none.
        late_work_ns = [message.time_ns for message in activity if message.time_ns > answered_ns]
        return max((end - start for start, end in pairwise([answered_ns, *late_work_ns])), default=0)

    def _poll_pause_ns(self, idle_messages: list[LabelledMessage]) -> int:
        """Return the interval of the slowest poll, up to `IDLE_NS`. One that was seen only once counts as that slow."""
        polls: defaultdict[MessageKind, list[LabelledMessage]] = defaultdict(list)
        for message in idle_messages:
            polls[self.client.kind_of(message)].append(message)
        return min(IDLE_NS, max((_longest_pause_ns(poll) or IDLE_NS for poll in polls.values()), default=0))

    def _commits_in(self, sample: Sample) -> list[MessageKind]:
        commits = [message for message in self.client.without_background(sample.messages) if message.commits]
        return list(dict.fromkeys(map(self.client.kind_of, commits)))

    def _works_in_background(self, target: Target, sample: Sample) -> bool:
        """Return whether some work comes after the answer, or from a program that nobody has called."""
        client = self.client
        activity = [(message, client.kind_of(message)) for message in client.without_background(sample.messages)]
        called = {
            kind.dest for message, kind in activity if not message.is_answer and not client.is_server(kind.source)
        }
        for message, kind in activity:
            caller = kind.dest if message.is_answer else kind.source
            if kind in target.work and (message.time_ns > sample.answers[0].row.time or caller not in called):
                return True
        return False

    # Samples on demand.

    async def require(self, target: Target, way: Way) -> list[Sample]:
        """Return the samples of a way, and take those that are missing. Raises Diverged."""
        samples = target.samples.setdefault(way, [])
        while len(samples) < (SAMPLE_COUNT if way == "once" else 1):
            await self.take(target, way)
        return samples

    async def take(self, target: Target, way: Way) -> Sample:
        """Take one more sample. Raises Diverged."""
        for _ in range(SAMPLE_COUNT):  # An error may come from a dead connection that an earlier fault left in a pool.
            async with self.setting(target, way) as setting:
                sample = await self._send_in_turn(target, setting.requests, is_usual=False)
            if not any(answer.is_error for answer in sample.answers):
                break
        target.samples.setdefault(way, []).append(sample)
        return sample

    async def passes_scenario(self, target: Target, way: Way) -> bool:
        """Return whether the scenario passes if its requests come in this way, one after the other."""
        async with self.setting(target, way) as setting:
            await self._send_in_turn(target, setting.requests, is_usual=False)
            return await setting.finish() is None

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

    async def _send_in_turn(self, target: Target, requests: list[Request], *, is_usual: bool) -> Sample:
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
            if is_usual and target.usual:  # An earlier sample has shown what to wait for.
                await self.client.wait_for_messages(sent_ns, target.work)
                await self.client.wait_for_quiet(self.quiet_ns(target))
            else:
                is_patient = is_usual or any(racer.is_async for racer in target.racers("together"))
                await self.client.wait_for_quiet(self.patience_ns if is_patient else QUIET_NS)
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
        activities = (self.client.without_background(sample.messages) for sample in target.usual)
        return max(AFTERMATH_NS, round(PAUSE_FACTOR * max(map(_longest_pause_ns, activities))))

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


def _longest_pause_ns(messages: Iterable[LabelledMessage]) -> int:
    return max((later.time_ns - earlier.time_ns for earlier, later in pairwise(messages)), default=0)


def _name_targets(targets: list[Target]) -> None:
    label_counts: Counter[str] = Counter()
    for target in targets:
        label_counts[target.label] += 1
        number = label_counts[target.label]
        target.name = target.label if number == 1 else f"{target.label} #{number}"


def _choose_racers(step: list[Target]) -> None:
    """Choose the two requests of a step that race: the last that succeeds and the first that does not, if any."""
    successes = [target.usual_answer.is_success for target in step]
    position = max(0, successes.index(False) - 1) if False in successes else 0
    first = step[position]
    first.samples["once"] = list(first.usual)
    if len(step) > 1:
        first.partner = second = step[position + 1]
        second.partner = first
        first.is_async = second.is_async = first.is_async or second.is_async


def _match_labels(known: list[Target], found: list[Target]) -> bool:
    """Return whether two runs have the same step. Words that differ between them become `*` in the known labels."""
    labels = [common_label(old.label, new.label) for old, new in zip(known, found, strict=False)]
    if len(known) != len(found) or None in labels:
        return False
    for target, label in zip(known, labels, strict=True):
        target.label = label or target.label
    return True


def _require_usable(walk: Walk, steps: list[list[Target]], known_steps: list[list[Target]], *, is_first: bool) -> None:
    """Raise RunError unless a scenario that has ended has passed, and has sent the same steps as before."""
    if walk.copy is None:
        return
    walk.copy.require_passed(is_first=is_first)
    if not steps:
        advice = "It must send POST, PUT, PATCH or DELETE to $BASE_URL, which is {url} in its arguments"
        raise walk.copy.error("sends no request that writes", advice)
    if not is_first and (len(steps) != len(known_steps) or not all(map(_match_labels, known_steps, steps))):
        advice = "Only GET requests may vary. Create shared data in `setup`"
        raise walk.copy.error("sends other requests when it runs again", advice)
