"""Takes more samples after a trial. They may show that a value varies anyway, or that the fault has done lasting harm.

the sample is like the earlier ones     it counts
it differs                              it is a suspect. The programs are restarted, and a new series is taken.
the next one differs too                the trial keeps that as its `later_sample`

A row may name the replica that wrote it, or its fencing token. That varies only with the leader. So at the first
difference in the work of such a program, one sample is taken while new replicas take over.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from chaosctl.analysis.history.event_types.runner import ProgramsRestarted
from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.harness import SAMPLE_COUNT, Observation, Sampler
from chaosctl.applications.execution.playback import Diverged, Step
from chaosctl.applications.execution.replicas import Replicas
from chaosctl.applications.records.trials import Sample, Trial
from chaosctl.applications.reference.comparison import by_kind
from chaosctl.experiment.model import Race

SERIES_LENGTH = 5

UNSAMPLED_LEADER = "no sample had shown what another replica writes"

Order = tuple[Sequence[Step], Race | None]
"""One request, or two in a row for a race."""


@dataclass
class Resampler:
    """`renew_programs` restarts the programs, and waits until they work."""

    sampler: Sampler
    replicas: Replicas
    renew_programs: Callable[[], Awaitable[None]]
    _taken_over: set[tuple[str, Step]] = field(default_factory=set)

    def knows_one_leader(self, step: Step) -> bool:
        """Return whether a single one of several replicas has done a step's work in all samples."""
        programs = self.replicas.first_active.keys() & {each.source for each in step.background_work}
        return any((program, step) not in self._taken_over for program in programs)

    async def rule_out_takeovers(self, trial: Trial, steps: Sequence[Step]) -> bool:
        """Learn what differs under a new leader, if that could explain a trial. Return whether replicas restarted."""
        count = len(self._taken_over)
        is_settled = not (trial.outage or trial.in_doubt or trial.missed)
        differs = is_settled and any(each.differences for each in self.sampler.judge.judge(trial).symptoms)
        if differs or trial.missed == UNSAMPLED_LEADER:
            await self._sample_takeovers(steps)
        return len(self._taken_over) > count

    async def after(self, trial: Trial, steps: Sequence[Step], pairs: Sequence[Order]) -> None:
        """Sample the steps of a trial again if that could change its verdict. `pairs` are their serial orders."""
        judge = self.sampler.judge
        symptoms = judge.judge(trial).symptoms
        differs = any(each.differences or each.subjects == ["answers"] for each in symptoms)
        alone: list[Order] = [] if trial.race else [(steps, None)]
        with suppress(Diverged):  # The probes of the next trial deal with that.
            if [each.kind for each in symptoms] == ["other trait"]:  # Only single requests teach traits.
                await self._add_samples(trial, (steps[:1], None), SERIES_LENGTH)
            elif differs and not trial.is_cut_short:
                for order in [*alone, *pairs] if len(trial.answers) > 1 else alone:
                    await self._add_samples(trial, order, SAMPLE_COUNT if order[1] else SERIES_LENGTH)
            elif trial.has_broken_something and (differs or not self._has_shown_health(trial)):
                await self._add_samples(trial, (steps, None), 0)

    def _has_shown_health(self, trial: Trial) -> bool:
        """Return whether the fault was a restart or a failover of a program, or a retry has done the work after it."""
        judge = self.sampler.judge
        is_restart = judge.warm_up.role_of(str(trial.fault.get("target"))) in ("api", "worker")
        is_retried = len(trial.answers) > 1 and not trial.fault.get("burst")
        return is_restart or (is_retried and not judge.has_failed(trial.requests[0], trial.answers[-1]))

    async def _add_samples(self, trial: Trial, order: Order, wanted: int) -> None:
        """Take at least one sample, and up to the `wanted` number."""
        judge = self.sampler.judge
        count = len(judge.samples_of([step.name for step in order[0]], order[1]))
        for _ in range(max(1, wanted - count)):
            sample = await self._take(order)
            if not judge.is_usual(sample):
                await self._begin_series(trial, order)
                return
            self.sampler.add(sample)

    async def _begin_series(self, trial: Trial, order: Order) -> None:
        if not (trial.later_sample or trial.pending):  # Work of the trial may have fallen into the sample.
            second = await self._take(order)
            trial.later_sample = None if self.sampler.judge.is_usual(second) else second
        await self._sample_takeovers(order[0])
        await self.renew_programs()
        for number in range(SERIES_LENGTH):
            sample = await self._take(order)
            sample.begins_series = number == 0
            self.sampler.add(sample)

    async def _sample_takeovers(self, steps: Sequence[Step]) -> None:
        """An election may also fall into a request that gives the program no work. Any other then shows its writes."""
        for program in self.replicas.first_active:
            jobs = [step for step in self.sampler.steps() if program in {each.source for each in step.background_work}]
            for step in [each for each in jobs if each in steps] or jobs[:1]:
                if (program, step) not in self._taken_over:
                    self._taken_over.add((program, step))
                    with suppress(Diverged):
                        await self._sample_takeover(program, step)

    async def _sample_takeover(self, program: str, step: Step) -> None:
        """Restart the idle replicas. The one that did the first samples stays down until another has done the work."""
        sampler, client = self.sampler, self.sampler.client
        first, nodes = self.replicas.first_active[program], client.system.replicas()[program]
        others = [node for node in nodes if node != first]
        async with sampler.copies_at([step], None) as copies:
            await client.wait_for_quiet(sampler.work_pause_ns)
            await sampler.watcher.begin({copies.requests[0].key})
            client.journal.event(ProgramsRestarted, nodes=nodes)
            for node in nodes:
                client.members.kill(node)
            await client.restart(others)
            since_ns = client.clock.now_ns()
            reply = await client.send(copies.requests[0], nodes.index(others[0]))
            await client.wait_for_messages(since_ns, step.work, sampler.application.timeout_ns)
            await client.wait_for_quiet(step.quiet_ns)
            observation = Observation([reply], await sampler.watcher.read(), [], client.activity_since(since_ns))
            await client.restart([first])
        sample = sampler.sample_of([step], None, observation)
        if client.missing_since(since_ns, step.work):
            await self.renew_programs()
        elif reply.status == step.status and self._is_done_once(step, sample, observation):
            self.replicas.learn_election(program, sample)
            sampler.add(sample)

    def _is_done_once(self, step: Step, sample: Sample, observation: Observation) -> bool:
        """A new leader that skips or repeats work has a bug, and must not teach that."""
        judge = self.sampler.judge
        scope = judge.scope([step.name])
        usual, found = (by_kind(scope.own(each.changes)) for each in (judge.samples_of([step.name])[0], sample))
        if scope.of_others(sample.changes) or any(len(found[kind]) != len(rows) for kind, rows in usual.items()):
            return False
        writes = [each for each in judge.warm_up.request(step.name).messages if each.writes]
        expected = Counter(MessageKind(each.source, each.dest, each.label) for each in writes)
        sent = Counter(map(self.sampler.client.kind_of, observation.messages))
        return all(sent[kind] == count for kind, count in expected.items())

    async def _take(self, order: Order) -> Sample:
        return self.sampler.sample_of(*order, await self.sampler.observe_copy(*order))
