"""Adds reference runs after a trial, because three of them cannot show all that happens without a fault.

A *run* here is a reference run, and a *step* is a request of the scenario. A run is *usual* if it agrees with the
reference runs so far. What looks wrong in a trial may have one of four harmless reasons, which we test in this order:

    a new leader    A row names the replica that wrote it. So one run is made while other replicas take over.
    a slow timer    The warm-up has missed it. So the idle application is watched again.
    chance          A value varies now and then. So the same requests are sent a few more times.
    a restart       A program writes whenever it starts. So it is crashed without any request.

But the fault may have done lasting harm, which must not become the reference unnoticed. So an unusual run is not added.
If the next run is unusual too, the trial keeps that one as its `later_run`, for the oracle to judge. Either way, we
restart the programs and begin a new *series* of reference runs, with which later trials are compared.

If the difference outlives the restart, a second restart tells harm from the name of a process. For example, this is
what a request may write into one column:

                            warm-up    after the fault    after a restart    after a second restart
    harm in a program       10         0                  10                 (not needed)
    harm in the database    10         0                  0                  0
    the name of a process   w17        w23                w42                w58

Only the name changes again without any fault, and so counts as a value that varies.
All requests share those restarts, and the other instances of a search get the result in a `TrialCache`.
"""

from collections import Counter
from collections.abc import Iterator, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec
from msgspec.structs import replace
from pydantic import ConfigDict

from chaosctl.analysis.history.event_types.runner import ProgramsRestarted
from chaosctl.applications.execution.background import Background
from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.harness import REFERENCE_RUN_COUNT, Harness, ObservedRun
from chaosctl.applications.execution.playback import Diverged, ScenarioStep
from chaosctl.applications.execution.recovery import RecoveryCheck
from chaosctl.applications.execution.replicas import Replicas
from chaosctl.applications.experiment.trials import CrashTrial, Race, TrialTable
from chaosctl.applications.oracle.next_step import NothingWrong, SampleAgain, next_step
from chaosctl.applications.records.trials import Injection, ProcessName, ReferenceRun, RestartObserved, Trial, WarmedUp
from chaosctl.applications.reference.comparison import by_kind, tables_of
from chaosctl.applications.reference.process_names import proven_names
from chaosctl.experiment.values import Range
from chaosctl.faults.schedule import Schedule

SERIES_LENGTH = 5


class SerialOrder(NamedTuple):
    """What one reference run sends: a single step, or two steps in a row."""

    steps: Sequence[ScenarioStep]
    race: Race | None = None
    """For two steps: the race that they stand for. A request and its retry count as "twice"."""


class _RunsToAdd(NamedTuple):
    """Asks for one new run of `order`, and for more until the reference has `min_total` runs of it."""

    order: SerialOrder
    min_total: int = 0


class TrialCache(msgspec.Struct, frozen=True):
    """What an instance has learned after its trials, and shares with the other instances of a search.

    These facts cost restarts or a long watch, and they hold everywhere because they follow from the application's code.
    Unlike a `WarmUpCache`, they also go to the instance that repeats suspects. Each field says why it cannot make that
    instance confirm a false finding.
    """

    process_names: frozenset[ProcessName] = frozenset()
    """Where requests write a word that every restart changes, such as a process ID.

    These names only excuse a difference, so they cannot confirm a finding.
    """
    no_ticks: frozenset[MessageKind] = frozenset()
    """The commits that did not come again while the idle application was watched, so no timer seems to send them.

    A watch on another instance would have no better chance to see a timer. If the watch has missed a timer, that timer
    could confirm a finding only by firing during the repeated trial too.

    We do not share the opposite result, that a timer does send a commit. The watch follows a fault, which may have left
    a job that fails again and again. That job would look like a timer, and excuse the same harm on all instances.
    Sharing would also save little, because a watch ends as soon as the commit comes.
    """

    def plus(self, other: "TrialCache") -> "TrialCache":
        return TrialCache(self.process_names | other.process_names, self.no_ticks | other.no_ticks)


def serial_orders(steps: Sequence[ScenarioStep], race: Race | None) -> list[SerialOrder]:
    """Return the ways to send two requests one after the other, whose reference runs a trial of these steps needs."""
    if race == "together":
        earlier, later = sorted(steps, key=lambda step: step.number)
        return [SerialOrder([earlier, later], race), SerialOrder([later, earlier], race)]
    # A retried idempotent request must end as if it was sent once, so it needs no run of two requests. A race always
    # needs such a run, which shows the answers that the two requests may get.
    if steps[0].is_idempotent and not race:
        return []
    return [SerialOrder([steps[0], steps[0]], race or "twice")]


@dataclass
class MoreReferences:
    """Adds the reference runs for all trials of one instance."""

    harness: Harness
    background: Background
    replicas: Replicas
    health: RecoveryCheck
    schedule: Schedule
    _taken_over: set[tuple[str, ScenarioStep]] = field(default_factory=set)
    """Each program and step for which we have already tried a reference run with a new leader."""

    def cache(self) -> TrialCache:
        return TrialCache(frozenset(self.harness.reference.process_names()), frozenset(self.background.no_ticks))

    def adopt(self, cache: TrialCache) -> None:
        """Take what other instances have learned."""
        self.background.no_ticks |= cache.no_ticks
        self._record_names(cache.process_names)

    def knows_one_leader(self, step: ScenarioStep) -> bool:
        """Return whether a single one of several replicas has done a step's work in all reference runs."""
        programs = self.replicas.first_active.keys() & {each.source for each in step.background_work}
        return any((program, step) not in self._taken_over for program in programs)

    async def after(
        self, trial: Trial, steps: Sequence[ScenarioStep], advice: SampleAgain | NothingWrong
    ) -> ReferenceRun | None:
        """Test each harmless reason while the oracle's `advice` is to sample again. Return the trial's `later_run`.

        Each test adds what it learns to `harness.reference`. The same trial may look right against that larger
        reference, so we ask the oracle again before the next test.
        """
        reference = self.harness.reference
        has_comparable_data = not (trial.not_injected_reason or trial.outage or trial.in_doubt)
        if (has_comparable_data and _has_other_rows(advice)) or trial.waiting.lacks_reference_for_leader:
            await self._observe_takeovers(steps)
            advice = next_step(trial, reference)
        if isinstance(advice, SampleAgain) and not self.health.is_broken:
            await self._observe_timers(advice.tables)
            advice = next_step(trial, reference)
        if not has_comparable_data or self.health.is_broken:
            return None

        later_run = await self._repeat_requests(trial, steps, advice)
        fault = trial.fault
        if self._is_first_crash(fault) and _has_other_rows(next_step(replace(trial, later_run=later_run), reference)):
            await self._observe_restart(fault)
        return later_run

    # New leaders.

    async def _observe_takeovers(self, steps: Sequence[ScenarioStep]) -> None:
        """Observe a takeover of each program. If these steps give it no work, another step shows what it writes."""
        for program in self.replicas.first_active:
            jobs = [step for step in self.harness.steps() if program in {each.source for each in step.background_work}]
            own_jobs = [step for step in jobs if step in steps]
            for step in own_jobs or jobs[:1]:
                if (program, step) not in self._taken_over:
                    self._taken_over.add((program, step))
                    self.health.last_fault = None  # The takeover restarts the replicas that met the fault.
                    with suppress(Diverged):
                        await self._observe_takeover(program, step)

    async def _observe_takeover(self, program: str, step: ScenarioStep) -> None:
        """Make a reference run in which another replica does the work than in the warm-up.

        All replicas are killed while they are idle. The leader of the warm-up stays down until the work is done.
        """
        harness, client = self.harness, self.harness.client
        first = self.replicas.first_active[program]
        nodes = client.system.replicas()[program]
        others = [node for node in nodes if node != first]
        async with harness.iterations_at([step], None) as iterations:
            await client.wait_for_quiet(harness.work_pause_ns)
            await harness.watcher.begin({iterations.requests[0].key})
            client.journal.event(ProgramsRestarted, nodes=nodes)
            for node in nodes:
                client.members.kill(node)
            await client.restart(others)
            since_ns = client.clock.now_ns()
            reply = await client.send(iterations.requests[0], nodes.index(others[0]))
            await client.wait_for_messages(since_ns, step.work, harness.application.timeout_ns)
            await client.wait_for_quiet(step.quiet_ns)
            observation = ObservedRun([reply], await harness.watcher.read(), [], client.activity_since(since_ns))
            await client.restart([first])
        reference_run = harness.redacted([step], None, observation)
        if client.missing_since(since_ns, step.work):  # No replica has taken over, so the job may be stuck.
            await self.health.renew_programs()
        elif reply.status == step.status and self._is_done_once(step, reference_run, observation):
            self.replicas.learn_election(program, reference_run)
            harness.add(reference_run)

    def _is_done_once(self, step: ScenarioStep, reference_run: ReferenceRun, observation: ObservedRun) -> bool:
        """Return whether a new leader has done the work once. If it skips or repeats work, it is no reference."""
        reference = self.harness.reference
        scope = reference.scope([step.name])
        first_run = reference.runs_of([step.name])[0]
        usual = by_kind(scope.own(first_run.changes))
        found = by_kind(scope.own(reference_run.changes))
        if scope.of_others(reference_run.changes) or any(len(found[kind]) != len(rows) for kind, rows in usual.items()):
            return False
        writes = [each for each in reference.warm_up.request(step.name).messages if each.writes]
        expected = Counter(MessageKind(each.source, each.dest, each.label) for each in writes)
        sent = Counter(map(self.harness.client.kind_of, observation.messages))
        return all(sent[kind] == count for kind, count in expected.items())

    # Slow timers.

    async def _observe_timers(self, wrong_tables: Sequence[str]) -> None:
        """Test whether a slow timer writes to these tables, and record the warm-up again with the result."""
        if ticks := self.background.untested_ticks(list(wrong_tables)):
            await self.health.renew_programs()
            self.health.say("watching the idle application for timers")
            await self.background.test_ticks(ticks)
            self.harness.application.journal.event(WarmedUp, warm_up=self.harness.reference.warm_up)

    # Chance, and lasting harm.

    async def _repeat_requests(
        self, trial: Trial, steps: Sequence[ScenarioStep], advice: SampleAgain | NothingWrong
    ) -> ReferenceRun | None:
        """Send the trial's requests again without a fault. Return a run that shows lasting harm, if one does."""
        later_run = None
        # If the scenario no longer gets to its request, the next trial notices that too, and probes the application.
        with suppress(Diverged):
            for order, min_total in self._runs_to_add(trial, steps, advice):
                if await self._add_usual_runs(order, min_total):
                    continue
                # One unusual run may be chance, so only a second one is evidence of harm. We skip it if we have such
                # evidence already, or if pending work of the trial could explain the difference.
                if not (later_run or trial.waiting.pending):
                    second = await self._take(order)
                    later_run = None if self._is_usual(second) else second
                await self._begin_series(order)
        return later_run

    def _runs_to_add(
        self, trial: Trial, steps: Sequence[ScenarioStep], advice: SampleAgain | NothingWrong
    ) -> Iterator[_RunsToAdd]:
        """Yield the runs that a trial calls for, by the first line that fits.

        the trial                                         what is sent again
        differs only in traits                            its first request, up to a whole series
        differs, after a full wait for late work          its request unless it races, and the two of a retry or race
        differs after a short wait, or may have harmed    each of its requests, once
        """
        differs_in = advice.differs_in if isinstance(advice, SampleAgain) else None
        # Traits, such as which row a change has hit, are learned only from runs of single requests.
        if differs_in == "traits":
            yield _RunsToAdd(SerialOrder(steps[:1]), min_total=SERIES_LENGTH)
        elif differs_in and not trial.is_cut_short:
            if not trial.race:
                yield _RunsToAdd(SerialOrder(steps), min_total=SERIES_LENGTH)
            if len(trial.answers) > 1:  # The trial had a retry, or the second request of a race.
                for order in serial_orders(steps, trial.race):
                    # A mere question gets no further run of two requests once there are enough. One retry counter can
                    # raise a question in dozens of trials, and the single run above already looks for lasting harm.
                    is_question = isinstance(advice, SampleAgain) and advice.is_question and not trial.race
                    if not is_question or self._run_count(order) < REFERENCE_RUN_COUNT:
                        yield _RunsToAdd(order, min_total=REFERENCE_RUN_COUNT)
        elif differs_in or (trial.has_broken_something and not self._has_shown_health(trial)):
            for step in dict.fromkeys(steps):  # One run is enough to show lasting harm, or the name of a new process.
                yield _RunsToAdd(SerialOrder([step]))

    def _has_shown_health(self, trial: Trial) -> bool:
        """Return whether the fault was a restart or a failover of a program, or a retry has done the work after it."""
        reference = self.harness.reference
        is_restart = reference.warm_up.role_of(trial.fault.failed_service) in ("api", "worker")
        is_retried = len(trial.answers) > 1 and not trial.fault.is_burst
        return is_restart or (is_retried and not reference.has_failed(trial.requests[0], trial.answers[-1]))

    async def _add_usual_runs(self, order: SerialOrder, min_total: int) -> bool:
        """Add at least one reference run, and more until there are `min_total`. Return whether all were as usual.

        We stop at the first run that differs from the earlier runs, and do not add it.
        """
        for _ in range(max(1, min_total - self._run_count(order))):
            run = self._take_usual_probe(order) or await self._take(order)
            if not self._is_usual(run):
                return False
            self.harness.add(run)
        return True

    def _run_count(self, order: SerialOrder) -> int:
        steps, race = order
        return len(self.harness.reference.runs_of([step.name for step in steps], race))

    def _take_usual_probe(self, order: SerialOrder) -> ReferenceRun | None:
        """Return the probe that followed the trial as a reference run, which saves a request, or else None.

        Each probe is used only once. A probe that differs is dropped, because it proves nothing so soon after the
        fault.
        """
        probe = self.health.probe_run
        self.health.probe_run = None
        if probe is None or len(order.steps) > 1:
            return None
        run = self.harness.redacted(*order, probe)
        return run if self._is_usual(run) and not run.lacks_effect else None

    def _is_usual(self, run: ReferenceRun) -> bool:
        """Return whether a run agrees with the reference runs so far.

        The oracle judges only trials, so we pass the run as the `later_run` of an empty trial.
        """
        reference = self.harness.reference
        injection = Injection(reference_run_count=len(reference.runs))
        trial = Trial(name="", fault=_NoFault(request=run.requests[0], run=run), injection=injection, later_run=run)
        return isinstance(next_step(trial, reference), NothingWrong)

    async def _begin_series(self, order: SerialOrder) -> None:
        """Restart the programs and make a new series of runs, with a second restart if the first run still differs."""
        harness = self.harness
        await self._observe_takeovers(order.steps)
        await self.health.renew_programs()
        first = await self._take(order)
        is_repaired = self._is_usual(first)
        harness.add(replace(first, begins_series=True))
        if not is_repaired:
            await self._restart_again(first)
        for _ in range(SERIES_LENGTH - 1):
            harness.add(await self._take(order))

    async def _restart_again(self, first: ReferenceRun) -> None:
        """Restart the programs after the first run of a series, to see which values change with each restart.

        A restart takes long, so we use it for all other requests that write data too. Each is sent before the restart
        and, if that run is unusual, twice after it.

        Those three runs become a new series only if the request writes a table that `first` has changed too. The
        current trial has then had its chance to show harm in that table. Harm in other tables has not been seen by any
        trial yet, and a new series would make it look normal. So from such runs we keep only the names of processes.
        """
        harness, reference = self.harness, self.harness.reference
        differing: dict[ScenarioStep, ReferenceRun] = {}
        for step in harness.steps():
            if [step.name] != first.requests and reference.scope([step.name]).tables:
                run = await self._take(SerialOrder([step]))
                if not self._is_usual(run):
                    differing[step] = replace(run, begins_series=True)
        await self.health.renew_programs()

        examined_tables = tables_of(reference.scope(first.requests).own(first.changes))
        for step, run in differing.items():
            series = [run, await self._take(SerialOrder([step])), await self._take(SerialOrder([step]))]
            if examined_tables & reference.scope([step.name]).tables:
                for each in series:
                    harness.add(each)
            else:
                self._record_names(set(proven_names([*reference.runs_of([step.name]), *series])))

    def _record_names(self, names: Set[ProcessName]) -> None:
        """Record the names that do not follow from the reference runs, because the verdict depends on them."""
        reference = self.harness.reference
        if unknown := names - reference.process_names():
            reference.warm_up.process_names += sorted(unknown)
            self.harness.application.journal.event(WarmedUp, warm_up=reference.warm_up)

    async def _take(self, order: SerialOrder) -> ReferenceRun:
        return self.harness.redacted(*order, await self.harness.observe_iteration(*order))

    # Restarts.

    def _is_first_crash(self, fault: TrialTable) -> bool:
        """Return whether a fault crashes a program whose restart has not been observed yet."""
        reference = self.harness.reference
        target = fault.failed_service
        is_program = reference.warm_up.role_of(target) in ("api", "worker")
        return fault.is_crash and is_program and target not in reference.restarts

    async def _observe_restart(self, crash: TrialTable) -> None:
        """Learn what a program writes whenever it starts."""
        harness, client = self.harness, self.harness.client
        program = crash.failed_service
        await client.wait_for_quiet()
        await harness.watcher.begin(set())
        length = crash.restart_after if isinstance(crash, CrashTrial) else Range(0, 0)
        idle = await self.replicas.fault_to_inject(
            CrashTrial(request=crash.request, target=program, restart_after=length)
        )
        self.schedule.add(idle.model_copy(update={"name": f"crash of {program}, idle"}))
        await client.clock.wait_while(self.schedule.is_busy)
        await client.wait_for_restarts()
        await client.clock.sleep(harness.work_pause_ns)
        changes = harness.redactor.redact(await harness.watcher.read())
        harness.reference.restarts[program] = changes
        client.journal.event(RestartObserved, service=program, changes=changes)


class _NoFault(TrialTable):
    """Makes a trial of a reference run's requests, so that the oracle can compare that run with the others."""

    model_config = ConfigDict(arbitrary_types_allowed=True)
    may_break_something = False

    kind: str = "none"
    run: ReferenceRun

    @property
    def race(self) -> Race | None:
        return self.run.race

    @property
    def requests(self) -> list[str]:
        return self.run.requests

    @property
    def is_crash(self) -> bool:
        return False


def _has_other_rows(advice: SampleAgain | NothingWrong) -> bool:
    return isinstance(advice, SampleAgain) and advice.differs_in in ("rows", "traits")
