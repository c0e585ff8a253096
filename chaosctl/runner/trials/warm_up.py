"""Gets to know an application before the first trial.

1. Run each scenario once. That shows its steps, and fills pools and caches.
2. Watch the idle application. What it changes and sends by itself, such as a heartbeat or a poll, is ignored later.
3. Run each scenario three more times, and take a sample of every step. The writes that all its samples have in common
   are its *work*, which trials wait for.
4. Learn which neighbouring requests can be sent at the same time (`prediction.py`).
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from itertools import pairwise

from chaosctl.analysis.history.trials import KnownEffect, KnownRequest, KnownService, UsualMessage, WarmUp
from chaosctl.experiment.model import EffectQuery
from chaosctl.experiment.services.workloads import why_it_forgets
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.runner.trials.client import QUIET_NS, MessageKind
from chaosctl.runner.trials.playback import Diverged, Scenario, Step
from chaosctl.runner.trials.prediction import Transcript, learn
from chaosctl.runner.trials.samples import AFTERMATH_NS, MIN_WORK_PAUSE_NS, SAMPLE_COUNT, Observation, Sampler
from chaosctl.runner.trials.usual_messages import unreachable_writes, usual_messages
from chaosctl.services.traffic.labels import mask_name
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_MS, NS_PER_S

IDLE_NS = 2200 * NS_PER_MS
"""How long the idle application is watched: two rounds of a poll that runs once a second."""

MAX_IDLE_WATCHES = 4

PAUSE_FACTOR = 1.5
"""A silence counts as the end of the work if it is this much longer than any that was seen during work."""

MAX_OUTCOME_ATTEMPTS = 30
"""If one request in five has a certain outcome, this many requests find it with a probability of 99.9 %."""

NEIGHBOURS = 2
"""A request may race with this many of those after it."""


class WarmUpRun:
    """Fills in the sampler's steps, and what its judge and its client know. `say` shows what it waits for."""

    def __init__(self, sampler: Sampler, say: Callable[[str], None]) -> None:
        self._sampler = sampler
        self._client = sampler.client
        self._clock = sampler.client.clock
        self._say = say
        self._warm_up = sampler.judge.warm_up
        self._observations: defaultdict[Step, list[Observation]] = defaultdict(list)
        self._transcripts: list[Transcript] = []

    async def discover_steps(self) -> None:
        """Run each scenario once. Raises RunError if one is not usable."""
        self._say("running the scenario once")
        for scenario in self._sampler.scenarios:
            with closing(self._sampler.start(scenario)) as playback:
                try:
                    scenario.steps = await playback.discover_steps()
                except Diverged as error:
                    assert playback.copy, "only a command can hang"
                    raise playback.copy.hang_error(str(error)) from None
                if playback.copy:
                    playback.copy.require_passed(is_first=True)
                if playback.copy and not scenario.steps:
                    raise playback.copy.silence_error()

    async def learn(self) -> WarmUp:
        """Take the other steps, and return the result. Raises RunError if a scenario is not usable."""
        sampler, warm_up = self._sampler, self._warm_up
        self._say("watching the idle application")
        await self._watch_idle()
        await sampler.backlog.reset()
        for number in range(1, SAMPLE_COUNT + 1):
            self._say(f"taking samples without a fault, {number} of {SAMPLE_COUNT}")
            for scenario in sampler.scenarios:
                await self._sample_whole(scenario)
        await sampler.backlog.learn_logs()

        _name_steps(sampler.steps())
        for step in sampler.steps():
            sampler.redactor.learn([observation.changes for observation in self._observations[step]])
        for step in sampler.steps():
            for observation in self._observations[step]:
                sampler.record([step], None, observation)
            warm_up.requests.append(await self._describe_request(step))
        self._say("pairing neighbouring requests")
        for scenario in sampler.scenarios:
            await self._find_neighbours(scenario)
        self._describe_application()
        return warm_up

    # Samples.

    async def _sample_whole(self, scenario: Scenario) -> None:
        """Run a scenario to its end, and take a sample of each step. A read that it leaves out is no step."""
        with closing(self._sampler.start(scenario)) as playback:
            playback.learns_labels = True
            try:
                for step in scenario.steps:
                    if request := await playback.take(step):
                        observation = await self._sampler.observe([step], [request])
                        request.respond(observation.replies[0].response)
                        self._learn_work(step, observation)
                rest = await playback.pass_on_the_rest()
            except Diverged as error:
                assert playback.copy, "only a command can hang"
                raise playback.copy.hang_error(str(error)) from None
            if playback.copy:
                playback.copy.require_passed(is_first=False)
                left_out = [step for step in scenario.steps if step not in playback.requests]
                if not all(each.is_safe for each in left_out) or not all(request.is_safe for request in rest):
                    advice = "Only GET requests may vary. Create shared data in `setup`"
                    raise playback.copy.error("sends other requests when it runs again", advice)
                scenario.steps = [step for step in scenario.steps if step not in left_out]
                self._transcripts.append(playback.transcript())

    def _learn_work(self, step: Step, observation: Observation) -> None:
        """Update what the samples of a step say about its work."""
        client = self._client
        observations = self._observations[step]
        observations.append(observation)
        client.learn_labels(observations[0].messages, observation.messages)
        activities = [client.without_background(each.messages) for each in observations]
        commits = [[client.kind_of(message) for message in each if message.commits] for each in activities]
        step.status = observation.replies[0].status
        step.commits = [kind for kind in dict.fromkeys(commits[0]) if all(kind in others for others in commits)]
        step.work = [kind for kind in step.commits if self._is_visible(kind)]
        step.is_async = any(self._works_in_background(step, each) for each in observations)
        pause_ns = round(PAUSE_FACTOR * max(map(_longest_pause_ns, activities)))
        step.quiet_ns = max(AFTERMATH_NS, pause_ns) if step.is_async else QUIET_NS
        if len(observations) > 1:  # One sample may have met a stall.
            client.raise_wait_limit(min(self._duration_ns(step, each) for each in observations))

    def _is_visible(self, kind: MessageKind) -> bool:
        """Return whether a commit may change something that trials compare, and not only a queue or a cache."""
        if self._sampler.application.experiment.expect.effects:
            return True
        queues = self._sampler.application.queries.services_that_answer("backlog")
        return kind.source not in queues and kind.dest not in queues

    def _duration_ns(self, step: Step, observation: Observation) -> int:
        """Return the time from a request to its answer, or to the end of its work."""
        work_ns = [each.time_ns for each in observation.messages if self._client.kind_of(each) in step.work]
        return max([observation.replies[0].row.time, *work_ns]) - observation.messages[0].time_ns

    def _works_in_background(self, step: Step, observation: Observation) -> bool:
        """Return whether some work comes after the answer, or from a program that nobody has called."""
        client = self._client
        activity = [(message, client.kind_of(message)) for message in client.without_background(observation.messages)]
        called = {kind.dest for each, kind in activity if not each.is_answer and not client.is_server(kind.source)}
        for message, kind in activity:
            caller = kind.dest if message.is_answer else kind.source
            if kind in step.work and (message.time_ns > observation.replies[0].row.time or caller not in called):
                return True
        return False

    # What the plan and the judge need to know.

    async def _describe_request(self, step: Step) -> KnownRequest:
        """Return a step with its usual messages, for each way in which it can end.

        For example, an order may end as paid or as refunded. Only the second has the messages of the refund. If we
        mixed the two, those messages would not be in every sample, and would get no faults.
        """
        contract = self._sampler.application.contracts.get(step.scenario.operation or "")
        outcomes = list(contract.outcomes) if contract and len(contract.outcomes) > 1 else []
        observations = self._observations[step]
        counts = Counter(each.outcome for each in observations)
        while any(counts[name] < SAMPLE_COUNT for name in outcomes) and len(observations) < MAX_OUTCOME_ATTEMPTS:
            observations.append(await self._sampler.take([step], None))
            counts[observations[-1].outcome] += 1
        self._warm_up.notes += [
            f'The outcome "{name}" of {step.name}, which {counts[name]} of {len(observations)} requests had without a '
            "fault. To test its messages, let an operation cause it."
            for name in outcomes
            if counts[name] < SAMPLE_COUNT
        ]
        groups = [[each for each in observations if each.outcome == name] for name in outcomes]
        messages: dict[str, UsualMessage] = {}
        for group in [group for group in groups if len(group) >= SAMPLE_COUNT] or [observations]:
            usual = usual_messages([_relevant_messages(step, each) for each in group], self._client)
            messages = {str(message): message for message in usual} | messages
            late = usual_messages([each.messages for each in group], self._client)
            self._warm_up.gaps += [
                f"No fault can aim at a write of {step.name}, because its label is never the same: {kind}."
                for kind in unreachable_writes([each.messages for each in group], late, self._client)
            ]
        return KnownRequest(
            name=step.name,
            status=step.status,
            is_safe=step.is_safe,
            is_idempotent=step.is_idempotent,
            is_async=step.is_async,
            has_outcomes=bool(outcomes),
            messages=list(messages.values()),
        )

    async def _find_neighbours(self, scenario: Scenario) -> None:
        sizes = Counter(step.group for step in scenario.steps)
        steps = [step for step in scenario.steps if step.commits or not step.is_safe or sizes[step.group] > 1]
        for position, step in enumerate(steps):
            request = self._warm_up.request(step.name)
            for later in steps[position + 1 : position + 1 + NEIGHBOURS]:
                other = self._warm_up.request(later.name)
                if later.group == step.group:
                    request.neighbours[later.name] = ""
                elif not request.shares_data_with(other):
                    continue
                elif template := learn(self._transcripts, step.number, later.number):
                    step.templates[later] = template
                    request.neighbours[later.name] = ""
                else:
                    request.neighbours[later.name] = "that request needs an answer which has not come by then"
                    continue
                if not (later.commits and other.writes) and not other.messages_if_first and not later.is_safe:
                    with suppress(Diverged):
                        observation = await self._sampler.take([later, step], "together")
                        answered_ns = observation.replies[0].row.time
                        messages = [each for each in observation.messages if each.time_ns <= answered_ns]
                        other.messages_if_first = usual_messages([messages], self._client)

    def _describe_application(self) -> None:
        application, warm_up = self._sampler.application, self._warm_up
        system = application.experiment.system
        queries = application.queries
        readable = {*queries.services_that_answer("tables"), *queries.services_that_answer("backlog")}
        called = {*system.client_facing_services(), *(dest for _, dest in self._client.links)}
        for name, nodes in system.replicas().items():
            table = system.services[name]
            service = KnownService(role="api" if name in called else "worker", replicas=len(nodes))
            if table.kind or table.stub or table.leave_out:
                service.role = "left out" if table.leave_out else "server" if table.kind else "stub"
            service.why_it_forgets = why_it_forgets(name, table.kind, table.options) or ""
            service.is_readable = name in readable
            warm_up.services[name] = service
        warm_up.links = sorted(self._client.links)
        warm_up.contracts = application.contracts
        warm_up.effects = {
            name: KnownEffect(may_repeat=effect.times == "at-least-once", tables=self._sources_of(effect))
            for name, effect in application.experiment.expect.effects.items()
        }
        warm_up.tables = sorted(self._sampler.watcher.table_names())
        warm_up.too_large = sorted(self._sampler.watcher.too_large)
        warm_up.settle_s = application.settle_ns / NS_PER_S

    def _sources_of(self, effect: EffectQuery) -> list[str]:
        """Return the tables, keys or stubs from which an effect is read. A command may read the log of any stub."""
        if effect.sql or effect.redis:
            keys = [mask_name(word.encode()) for word in (effect.redis or [])[1:2]]
            return keys or sorted(self._sampler.watcher.table_names() & set(re.findall(r"[\w.]+", effect.sql or "")))
        stubs = [name for name, service in self._warm_up.services.items() if service.role == "stub"]
        return [effect.service] if effect.service in stubs else stubs if effect.command else []

    # The idle application.

    async def _watch_idle(self) -> None:
        """Wait until the work of the first runs has ended, and learn what the application does by itself."""
        sampler, client, warm_up = self._sampler, self._client, self._warm_up
        services = client.system.services.values()
        has_worker = any(not (table.kind or table.once or table.ready or table.endpoints) for table in services)
        settle_ns = sampler.application.settle_ns  # A worker's task may be silent for that long.
        await self._clock.sleep(MIN_WORK_PAUSE_NS)
        earlier_tables: set[str] | None = None
        for _ in range(MAX_IDLE_WATCHES):
            await sampler.watcher.begin(set())
            since_ns = self._clock.now_ns()
            await self._clock.sleep(max(IDLE_NS, settle_ns) if has_worker else IDLE_NS)
            warm_up.idle_changes = sampler.redactor.redact(await sampler.watcher.read())
            tables = {change.table for change in warm_up.idle_changes if change.store != "redis"}
            idle_messages = client.messages_since(since_ns)
            has_work = any(message.ids and message.commits for message in idle_messages)
            if (not tables and not has_work) or tables == earlier_tables:
                break
            earlier_tables = tables
        if sampler.watcher.error:
            raise RunError(sampler.watcher.error)

        client.background_kinds = set(map(client.kind_of, idle_messages))
        warm_up.polls = sorted({(kind.source, kind.dest) for kind in client.background_kinds})
        warm_up.polled = sorted({name for message in idle_messages for name in message.reads | message.writes})
        pause_ns = max(self._work_pause_ns(), self._poll_pause_ns(idle_messages))
        sampler.work_pause_ns = max(MIN_WORK_PAUSE_NS, round(PAUSE_FACTOR * pause_ns))
        warm_up.work_pause_s = sampler.work_pause_ns / NS_PER_S

    def _work_pause_ns(self) -> int:
        """Return the longest silence in the work that went on after the last answer to a client."""
        activity = self._client.activity_since(0)
        answered_ns = max(message.time_ns for message in activity if not message.connection)  # Clients have none.
        late_work_ns = [message.time_ns for message in activity if message.time_ns > answered_ns]
        return max((end - start for start, end in pairwise([answered_ns, *late_work_ns])), default=0)

    def _poll_pause_ns(self, idle_messages: list[LabelledMessage]) -> int:
        """Return the interval of the slowest poll, up to `IDLE_NS`. One that was seen only once counts as that slow."""
        polls: defaultdict[MessageKind, list[LabelledMessage]] = defaultdict(list)
        for message in idle_messages:
            polls[self._client.kind_of(message)].append(message)
        return min(IDLE_NS, max((_longest_pause_ns(poll) or IDLE_NS for poll in polls.values()), default=0))


def _name_steps(steps: list[Step]) -> None:
    label_counts: Counter[str] = Counter()
    for step in steps:
        label_counts[step.label] += 1
        number = label_counts[step.label]
        step.name = step.label if number == 1 else f"{step.label} #{number}"


def _relevant_messages(step: Step, observation: Observation) -> list[LabelledMessage]:
    """Return the messages at which a fault can change the result. Work that no trial can see is left out."""
    answered_ns = observation.replies[0].row.time
    return [message for message in observation.messages if step.is_async or message.time_ns <= answered_ns]


def _longest_pause_ns(messages: Iterable[LabelledMessage]) -> int:
    return max((later.time_ns - earlier.time_ns for earlier, later in pairwise(messages)), default=0)
