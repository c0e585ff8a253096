"""Gets to know an application before the first trial.

1. Run each scenario once. That shows its steps, and fills pools and caches.
2. Watch the idle application. What it changes and sends by itself, such as a heartbeat or a poll, is ignored later.
3. Run each scenario three more times, and take a sample of every request. The writes that all samples of a request have
   in common are its *work*, which trials wait for.
"""

from collections import Counter, defaultdict
from contextlib import closing
from itertools import pairwise

from chaosctl.analysis.history.changes import Measure
from chaosctl.faults.network.labelled import LabelledMessage, common_label
from chaosctl.runner.application.scenario import Request
from chaosctl.runner.trials.client import MessageKind
from chaosctl.runner.trials.samples import MIN_PATIENCE_NS, PAUSE_FACTOR, SAMPLE_COUNT, Sampler, longest_pause_ns
from chaosctl.runner.trials.walk import Diverged, Sample, Scenario, Target, Walk
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_MS

IDLE_NS = 2200 * NS_PER_MS
"""How long the idle application is watched: two rounds of a poll that runs once a second."""

MAX_IDLE_WATCHES = 4


class WarmUp:
    """Fills in the sampler's scenarios and targets, and what it and its client know about the idle application."""

    def __init__(self, sampler: Sampler) -> None:
        self._sampler = sampler
        self._client = sampler.client
        self._clock = sampler.client.clock

    async def run(self) -> None:
        """Learn the steps of each scenario, and take their samples. Raises RunError if a scenario is not usable."""
        since_ns = self._clock.now_ns()
        for scenario in self._sampler.scenarios:
            await self._run_whole(scenario, is_first=True)
        await self._watch_idle(since_ns)
        await self._sampler.backlog.reset()
        for _ in range(SAMPLE_COUNT):
            for scenario in self._sampler.scenarios:
                await self._run_whole(scenario, is_first=False)
        await self._sampler.backlog.learn_logs()

        for scenario in self._sampler.scenarios:
            _name_targets(scenario.targets())
            for step in scenario.steps:
                _choose_racers(step)

    async def _run_whole(self, scenario: Scenario, *, is_first: bool) -> None:
        """Run a scenario to its end. The first run finds its steps, and the others take samples."""
        steps: list[list[Target]] = []
        with closing(self._sampler.start_walk(scenario)) as walk:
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
        """Take one more sample, and update what the samples say about the target's work."""
        target.warm_up_samples.append(await self._sampler.send_in_turn(target, [request], is_warm_up=True))
        self._client.learn_labels(target.warm_up_samples[0].messages, target.warm_up_samples[-1].messages)
        commits = [self._commits_in(each) for each in target.warm_up_samples]
        target.commits = [kind for kind in commits[0] if all(kind in others for others in commits)]
        target.work = [kind for kind in target.commits if self._is_visible(kind)]
        target.is_async = any(self._works_in_background(target, sample) for sample in target.warm_up_samples)
        if len(target.warm_up_samples) > 1:  # One sample may have met a stall.
            self._client.raise_wait_limit(min(self._duration_ns(target, sample) for sample in target.warm_up_samples))

    def _is_visible(self, kind: MessageKind) -> bool:
        """Return whether a commit may change something that trials compare, and not only a queue or a cache."""
        if self._sampler.application.experiment.expect.effects:
            return True
        queues = self._sampler.application.queries.services_that_answer("backlog")
        return kind.source not in queues and kind.dest not in queues

    def _duration_ns(self, target: Target, sample: Sample) -> int:
        """Return the time from a request to its answer, or to the end of its work."""
        work_ns = [message.time_ns for message in sample.messages if self._client.kind_of(message) in target.work]
        return max([sample.answers[0].row.time, *work_ns]) - sample.messages[0].time_ns

    def _commits_in(self, sample: Sample) -> list[MessageKind]:
        commits = [message for message in self._client.without_background(sample.messages) if message.commits]
        return list(dict.fromkeys(map(self._client.kind_of, commits)))

    def _works_in_background(self, target: Target, sample: Sample) -> bool:
        """Return whether some work comes after the answer, or from a program that nobody has called."""
        client = self._client
        activity = [(message, client.kind_of(message)) for message in client.without_background(sample.messages)]
        called = {
            kind.dest for message, kind in activity if not message.is_answer and not client.is_server(kind.source)
        }
        for message, kind in activity:
            caller = kind.dest if message.is_answer else kind.source
            if kind in target.work and (message.time_ns > sample.answers[0].row.time or caller not in called):
                return True
        return False

    # The idle application.

    async def _watch_idle(self, work_since_ns: int) -> None:
        """Wait until the work of the first runs has ended, and learn what the application does by itself."""
        services = self._client.system.services.values()
        has_worker = any(not (table.kind or table.once or table.ready or table.endpoints) for table in services)
        settle_ns = self._sampler.application.settle_ns  # A worker's task may be silent for that long.
        idle_ns = max(IDLE_NS, settle_ns) if has_worker else IDLE_NS
        await self._clock.sleep(MIN_PATIENCE_NS)
        earlier_measures: set[Measure] | None = None
        for _ in range(MAX_IDLE_WATCHES):
            await self._sampler.watcher.begin()
            since_ns = self._clock.now_ns()
            await self._clock.sleep(idle_ns)
            measures = set(await self._sampler.watcher.read())
            idle_messages = self._client.messages_since(since_ns)
            has_work = any(message.ids and message.commits for message in idle_messages)
            if (not measures and not has_work) or measures == earlier_measures:
                break
            earlier_measures = measures
        if self._sampler.watcher.error:
            raise RunError(self._sampler.watcher.error)

        self._sampler.background_measures = measures
        self._client.background_kinds = set(map(self._client.kind_of, idle_messages))
        pause_ns = max(self._work_pause_ns(work_since_ns), self._poll_pause_ns(idle_messages))
        self._sampler.patience_ns = max(MIN_PATIENCE_NS, round(PAUSE_FACTOR * pause_ns))

    def _work_pause_ns(self, since_ns: int) -> int:
        """Return the longest silence in the work that went on after the last answer to a client."""
        activity = self._client.activity_since(since_ns)
        answered_ns = max(message.time_ns for message in activity if not message.connection)  # Clients have none.
        late_work_ns = [message.time_ns for message in activity if message.time_ns > answered_ns]
        return max((end - start for start, end in pairwise([answered_ns, *late_work_ns])), default=0)

    def _poll_pause_ns(self, idle_messages: list[LabelledMessage]) -> int:
        """Return the interval of the slowest poll, up to `IDLE_NS`. One that was seen only once counts as that slow."""
        polls: defaultdict[MessageKind, list[LabelledMessage]] = defaultdict(list)
        for message in idle_messages:
            polls[self._client.kind_of(message)].append(message)
        return min(IDLE_NS, max((longest_pause_ns(poll) or IDLE_NS for poll in polls.values()), default=0))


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
    first.samples["once"] = list(first.warm_up_samples)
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
