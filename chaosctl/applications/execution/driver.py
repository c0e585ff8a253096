"""Runs trials, one after the other. They come from the file, or from a `TrialQueue`.

Each has these steps:

1. Restart the programs if the last fault may have silenced a replica (`replicas.py`).
   Take a new copy of the scenario up to the request that the trial names.
2. Send that request into the fault. After an error, the client tries again. In a race, the message is held while a
   second request runs (`injection.py`).
3. Wait for the work (`late_work.py`), and for the end of each two-phase commit (`branches.py`).
4. If all is as usual, let the scenario go on, so that its own assertions count.
5. Send probes until every replica works again (`probes.py`). If that fails, `Recovery` restarts the programs.
6. Take more samples, if the changes look wrong or later ones might (`resampling.py`).

A failover takes steps 2 to 4 twice: while a replica is away, and when it is back (`failover.py`).
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple, Protocol

import trio

from chaosctl.analysis.history.event_types.runner import NotTried
from chaosctl.applications.execution.background import Background
from chaosctl.applications.execution.changes import ChangeWatcher
from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.execution.failover import Failover
from chaosctl.applications.execution.harness import Sampler, WaitingCopies
from chaosctl.applications.execution.injection import Injection
from chaosctl.applications.execution.late_work import LateWork
from chaosctl.applications.execution.more_references import Order, Resampler
from chaosctl.applications.execution.playback import Diverged, Step
from chaosctl.applications.execution.probes import Probes, needs_probes
from chaosctl.applications.execution.replicas import Replicas
from chaosctl.applications.execution.stacks import StackWatcher
from chaosctl.applications.execution.warm_up import Lessons, WarmUpRun
from chaosctl.applications.oracle.judge import Judgement
from chaosctl.applications.oracle.symptoms import Symptom
from chaosctl.applications.records.trials import (
    Absence,
    Outage,
    ResetTried,
    RestartSampled,
    Trial,
    TrialEnded,
    WarmedUp,
    WarmUp,
)
from chaosctl.experiment.model import FaultTable, Race
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.experiment.values import Range
from chaosctl.faults.link_faults import Delay, Reset
from chaosctl.faults.node_faults import Pause
from chaosctl.faults.plan import fault_names
from chaosctl.faults.schedule import Schedule
from chaosctl.runner.recovery import Recovery
from chaosctl.services.experiment.default_plan import OUTAGE_S
from chaosctl.services.requests.application import Application
from chaosctl.services.requests.logs import LOG_DELAY_S
from chaosctl.support.units import NS_PER_S

STUCK = "stuck"
"""Among the known causes: an outage has had the whole time."""


class QueuedTrial(NamedTuple):
    """A fault, and the causes for which other trials have waited in vain. The runner adds to them."""

    fault: FaultTable
    known_causes: set[str]


class TrialQueue(Protocol):
    """Gives trials to one instance of an application."""

    lessons: Lessons
    """What another instance has learned by now."""

    def say(self, activity: str) -> None:
        """Show what the runner waits for."""

    def is_up(self, warm_up: WarmUp | None, lessons: Lessons | None = None) -> None:
        """Note that the application has served the scenario once, and later that the warm-up is over."""

    async def take(self) -> QueuedTrial | None:
        """Wait for the next trial. Return None at the end."""

    def done(self, queued: QueuedTrial, judgement: Judgement, *, is_broken: bool) -> None:
        """Take the result. If the application `is_broken`, the runner takes no further trial."""


@dataclass
class Trials:
    """The driver that runs trials."""

    application: Application
    watcher: ChangeWatcher
    client: TrialClient
    schedule: Schedule
    recovery: Recovery
    queue: TrialQueue | None
    _is_broken: bool = False
    """Whether even a restart did not repair the application."""
    _passes_scenario: dict[tuple[object, ...], bool] = field(default_factory=dict)
    """Whether the scenario passes if these steps are sent in this way without a fault, as far as that was tried."""
    _last_fault: tuple[Trial, int] | None = None
    """The last trial whose fault has happened since a restart, and when that fault ended."""
    _held_ns: int = 0
    """How long the last trial has kept its scenario waiting."""

    async def run(self) -> None:
        journal, queue = self.application.journal, self.queue
        async with trio.open_nursery() as nursery:
            self._sampler = Sampler(self.application, self.watcher, self.client, nursery)
            self._judge = self._sampler.judge
            self._background = Background(self._sampler)
            self._replicas = Replicas(self._sampler, self._background.polls)
            self._resampler = Resampler(self._sampler, self._replicas, self._renew_programs)
            self._stacks = StackWatcher(self.client)
            warm_up = WarmUpRun(self._sampler, self._background, self._say)
            await warm_up.discover_steps()
            if queue:
                queue.is_up(None)
            lessons = await warm_up.learn(queue.lessons if queue else Lessons())
            self._replicas.learn()
            self._stacks.learn()
            journal.event(WarmedUp, warm_up=self._judge.warm_up)
            if queue:
                queue.is_up(self._judge.warm_up, lessons)
                await self._serve(queue)

            faults = self.application.experiment.faults
            for name, fault in zip(fault_names(faults), faults, strict=True):
                if self._is_broken:
                    journal.event(NotTried, fault=name, why="the application did not recover from an earlier fault")
                else:
                    await self._repeat(fault.model_copy(update={"name": name}), set())

    async def _serve(self, queue: TrialQueue) -> None:
        confirmed = []
        while not self._is_broken and (queued := await queue.take()):
            judgement = await self._repeat(*queued)
            queue.done(queued, judgement, is_broken=self._is_broken)
            if queued.fault.count and judgement.symptom:  # Only the repetition of a suspect has a count.
                confirmed.append(judgement.trial)
        for trial in confirmed:
            await self._reset_for_stacks(trial)

    def _say(self, activity: str) -> None:
        if self.queue:
            self.queue.say(activity)

    async def _repeat(self, fault: FaultTable, known_causes: set[str]) -> Judgement:
        """Run a trial up to `count` times, until it goes wrong. Record each, and return the verdict on the last."""
        once = fault.model_copy(update={"count": None})
        for _ in range(fault.count or 1):
            # The trigger may be a message that only some outcomes cause, such as a refund.
            for _ in range(2):
                trial = await self._try(once, known_causes)
                # A request that overtakes another may take another path, and would do so again.
                if not trial.missed or trial.is_serialized or trial.outage or trial.race == "together":
                    break
            if self._needs_follow_up(trial) and not self._last_fault:  # A restart has ended any second leader.
                trial = await self._try(once, known_causes)
            judgement = self._record(trial)
            if self._needs_follow_up(trial):
                self._last_fault = None  # So that no restart comes between the two.
                judgement = self._record(await self._try(once, known_causes, trial.absence))
            if trial.missed or judgement.symptom:
                break
        return judgement

    async def _reset_for_stacks(self, confirmed: Trial) -> None:
        """Make a program log where it sends a message. Nothing waits for late work, so no judged trial may follow."""
        table = confirmed.reset_for_stacks
        if table is None or self._is_broken or any(each.fault == table for each in self._judge.trials):
            return
        self._say("resetting a connection, to get a stack trace")
        trial = Trial(name=f"stack trace for {confirmed.name}", fault=table, requests=[])
        fault = Reset.model_validate(table | {"name": trial.name})
        with suppress(Diverged, _Impossible):
            async with self._sampler.copies_at(self._steps_of(trial), None) as copies:
                injection = Injection(trial, copies, self._sampler, self.schedule)
                with self._stacks.watching(trial):
                    await injection.run(fault, None)
                    await self.client.clock.sleep(round(LOG_DELAY_S * NS_PER_S))
                await injection.read()
        self.application.journal.event(ResetTried, trial=trial)
        await self._sampler.branches.clean_up(trial)
        await self._probe(trial, {STUCK})

    def _record(self, trial: Trial) -> Judgement:
        self.application.journal.event(TrialEnded, trial=trial)
        self._judge.trials.append(trial)
        return self._judge.judge(trial)

    def _needs_follow_up(self, trial: Trial) -> bool:
        if not trial.is_failover or trial.is_follow_up or trial.race or trial.missed:
            return False
        return all(symptom.is_question for symptom in self._judge.judge(trial).symptoms)

    async def _try(self, fault: FaultTable, known_causes: set[str], after: Absence | None = None) -> Trial:
        """Take the steps of a trial once, or those of its follow-up `after` a replica was away."""
        if self._last_fault and not await self._replicas.work_after(*self._last_fault):
            await self._renew_programs()
        self._last_fault = None
        self.client.forget_messages()
        race = fault.race if isinstance(fault, Delay | Pause) else None
        table = fault.model_dump(mode="json", by_alias=True, exclude_defaults=True, exclude={"name"}, warnings=False)
        trial = Trial(name=fault.name or fault.kind, fault=table | {"kind": fault.kind}, requests=[], race=race)
        trial.absence, trial.is_follow_up = after, after is not None
        steps: list[Step] = []
        earlier_ids = set(self.client.ids)
        try:
            steps = self._steps_of(trial)
            await self._prepare(fault, steps, race)
            async with self._sampler.copies_at(steps, race) as copies:
                with self.watcher.stages.watching(self._servers_with_states(trial)):
                    await self._inject(fault, trial, copies, known_causes)
            await self._end_branches(trial, known_causes)
            if needs_probes(trial, self._judge) and not trial.missed:
                await self._probe(trial, known_causes)
                await self._end_branches(trial, known_causes)  # A probe may have met a dead connection.
        except _Impossible as error:
            trial.missed = str(error)
        except Diverged as error:
            trial.missed = str(error)
            await self._probe(trial, known_causes)

        self._note_unsettled_work(trial, self.client.ids - earlier_ids)
        await self._check_scenario_failure(trial, steps)
        if await self._resampler.rule_out_takeovers(trial, steps):
            self._last_fault = None
        await self._rule_out_timers(trial)
        if not (trial.missed or trial.outage or trial.in_doubt or self._is_broken):
            await self._resampler.after(trial, steps, self._orders(steps, race))
            await self._sample_restart(fault, trial)
        return trial

    def _servers_with_states(self, trial: Trial) -> list[str]:
        """Return those to read at each commit of an abort. A pause would change the order of a race."""
        commits = [each for each in self._judge.warm_up.request(trial.requests[0]).messages if each.commits]
        is_one_step = len({each.exchange for each in commits}) < 2
        if trial.race or trial.fault.get("burst") or is_one_step:
            return []
        queries = self.application.queries
        return [
            each for each in queries.services_that_answer("tables") if each not in queries.services_that_answer("redis")
        ]

    def _steps_of(self, trial: Trial) -> list[Step]:
        """Return the one or two steps of a trial, and note their names. Raises _Impossible."""
        steps = {step.name: step for step in self._sampler.steps()}
        first = trial.fault.get("request", "")
        trial.requests = [first, trial.fault.get("with", first)] if trial.race else [first]
        if trial.race == "together" and "with" not in trial.fault and first in steps:
            partners = [name for name, step in steps.items() if name != first and step.group == steps[first].group]
            if not partners:
                raise _Impossible(f"the scenario sends no request together with {first}. Name one in `with`")
            trial.requests[1] = partners[0]
        if unknown := [name for name in trial.requests if name not in steps]:
            raise _Impossible(unknown_name_text("request", unknown[0], tuple(steps)).removesuffix("."))
        return [steps[name] for name in trial.requests]

    async def _prepare(self, fault: FaultTable, steps: list[Step], race: Race | None) -> None:
        """Take the samples with which the trial will be compared. Raises Diverged and _Impossible."""
        for order in self._orders(steps, race):
            await self._sampler.require(*order)
            if race == "together" and order[0][0].number < order[0][1].number:
                later = order[0][1]
                answer = self._judge.samples_of([step.name for step in order[0]], race)[0].answers[1]
                if answer.status != later.status and (answer.is_refusal or answer.is_error):
                    raise _Impossible(f"sent ahead of its time, {later.name} gets {answer.status}")
        # Some clients give up only at their first reconnection, as in celery#8030. So an outage meets new programs.
        length = fault.length()
        if fault.kind == "crash" and length and length.high >= OUTAGE_S and self.queue:
            await self._renew_programs()

    async def _renew_programs(self) -> None:
        """Restart the programs. Wait until they work, and have done the jobs that the old ones held."""
        self._last_fault = None
        await self.recovery.restart_programs()
        restart = Trial(name="", requests=[], missed="restart")
        await self._probe(restart, set())
        await Probes(self._sampler, restart, self._say).let_backlog_drain()

    def _orders(self, steps: list[Step], race: Race | None) -> list[Order]:
        """Return the ways to send requests one after the other, whose samples a trial needs."""
        if race == "together":
            earlier, later = sorted(steps, key=lambda step: step.number)
            return [([earlier, later], race), ([later, earlier], race)]
        request = self._judge.warm_up.request(steps[0].name)
        # An idempotent request must end like once, but only two in a row show which answers a race may get.
        is_like_once = request.is_idempotent and not race
        return [] if is_like_once else [([steps[0], steps[0]], race or "twice")]

    async def _inject(self, fault: FaultTable, trial: Trial, copies: WaitingCopies, known_causes: set[str]) -> None:
        clock = self.client.clock
        since_ns = clock.now_ns()
        injection = Injection(trial, copies, self._sampler, self.schedule)
        failover = Failover(fault, trial, self._replicas, self.schedule, known_causes) if trial.is_failover else None
        with self._stacks.watching(trial):
            await injection.run(await self._replicas.aimed_at_one(fault), failover)
            self._last_fault = None if trial.missed else (trial, clock.now_ns())
            symptom = await self._wait_for_work(fault, injection, known_causes)
        is_wrong = symptom is not None and not symptom.is_question

        if not (is_wrong or trial.missed) and self._may_go_on(trial, copies.steps) and not fault.extra_requests():
            self._held_ns = clock.now_ns() - since_ns
            output = await copies.finish(injection.replies)
            trial.scenario_output = output and list(map(self._sampler.redactor.redact_output, output))
            trial.has_scenario_timed_out = copies.has_given_up

    async def _wait_for_work(self, fault: FaultTable, injection: Injection, known_causes: set[str]) -> Symptom | None:
        """Wait for the work of a trial, if its changes can be judged. Return what is wrong then."""
        trial = injection.trial
        if trial.missed or fault.extra_requests() or trial.hung_s:
            await self.client.wait_for_quiet(injection.steps[0].quiet_ns)
            symptom = await injection.read()
        else:
            self.recovery.has_timed_out = False  # Each trial gets the whole examination.
            knows_one_leader = self._resampler.knows_one_leader(injection.steps[0])
            wait = LateWork(injection, self._sampler, known_causes, knows_one_leader=knows_one_leader).wait
            unserved = await self.recovery.find_outage(wait, self.recovery.work_timeout_ns)
            if unserved and unserved[0].is_required:
                trial.outage = Outage(what=f"Until then, {unserved[0].error}.", did_restart_help=True, is_proven=True)
            symptom = self._judge.judge(trial).symptom
        if trial.pending or symptom:
            await self._sampler.backlog.reset()
        return symptom

    async def _end_branches(self, trial: Trial, known_causes: set[str]) -> None:
        """Leave no prepared branch to the next trial. MariaDB keeps one for its connection until that is closed."""
        branches = self._sampler.branches
        await branches.wait(trial, known_causes)
        if not await branches.clean_up(trial):
            await self.recovery.restart_programs()
            self._is_broken |= not await branches.clean_up(trial)

    async def _check_scenario_failure(self, trial: Trial, steps: list[Step]) -> None:
        """Drop a failure of the scenario that needs no fault, but only our extra requests or our wait."""
        if trial.scenario_output is None:
            return
        if not await self._is_scenario_right(steps, trial):
            trial.scenario_output = None
        elif not await self._sampler.passes_scenario(steps[:1], None, held_ns=self._held_ns):
            trial.scenario_output, trial.has_scenario_timed_out = None, True

    async def _rule_out_timers(self, trial: Trial) -> None:
        """Test whether a slow timer has written what looks wrong, and record the warm-up again with the result."""
        symptom = self._judge.judge(trial).symptom
        if symptom and not self._is_broken and (ticks := self._background.untested_ticks(symptom.subjects)):
            await self._renew_programs()
            self._say("watching the idle application for timers")
            await self._background.test_ticks(ticks)
            self.application.journal.event(WarmedUp, warm_up=self._judge.warm_up)

    def _may_go_on(self, trial: Trial, steps: Sequence[Step]) -> bool:
        """Return whether the scenario has got answers that it expects, or that it gets in the other order."""
        if len(trial.answers) != len(steps) or not self._passes_scenario.get((*steps, trial.race), True):
            return False
        if self._judge.has_given_up(trial):  # The scenario expects the work to be done.
            return False
        judged = zip(steps, trial.answers, strict=True) if trial.race != "twice" else [(steps[0], trial.answers[0])]
        has_error = any(answer.is_error for answer in trial.answers)
        return not has_error and not any(self._judge.has_failed(step.name, answer) for step, answer in judged)

    async def _is_scenario_right(self, steps: list[Step], trial: Trial) -> bool:
        """Return whether the scenario passes with the same requests and no fault, in each order that fits the answers.

        It may not expect a second request, or that its own comes second.
        """
        if (*steps, trial.race) not in self._passes_scenario:
            is_overtaken = [False]
            if trial.race == "together" and any(step.is_safe for step in steps):
                # The scenario gets no answer from the other order: see `Playback.finish`.
                is_overtaken = [steps[0].number > steps[1].number]
            elif trial.race == "together" or (trial.race and trial.answers[0].status == trial.answers[1].status):
                is_overtaken.append(True)
            passes = partial(self._sampler.passes_scenario, steps, trial.race)
            self._passes_scenario[*steps, trial.race] = all([await passes(is_overtaken=each) for each in is_overtaken])
        return self._passes_scenario[*steps, trial.race]

    async def _probe(self, trial: Trial, known_causes: set[str]) -> None:
        outage = await Probes(self._sampler, trial, self._say).find_outage(
            self.recovery, is_hasty=STUCK in known_causes
        )
        if outage:
            trial.outage = trial.outage or outage
            trial.is_cut_short |= STUCK in known_causes
            self._is_broken = not outage.did_restart_help
            known_causes.add(STUCK)

    def _note_unsettled_work(self, trial: Trial, new_ids: set[str]) -> None:
        """Let the requests of a trial and its probes change their rows later, if their work may not be over.

        So may those of a trial that went wrong: Gitea, for one, repairs wrong counts at its next start.
        """
        warm_up = self._judge.warm_up
        has_background = warm_up.polls or any(request.is_async for request in warm_up.requests)
        is_unjudged = trial.missed or trial.until or "burst" in trial.fault
        is_troubled = trial.pending or is_unjudged or self._judge.judge(trial).symptom
        is_unanswered = any(answer.is_error and not answer.status.isdigit() for answer in trial.answers)
        if is_troubled or is_unanswered or (has_background and trial.has_broken_something):
            self.watcher.unsettled_ids |= new_ids

    async def _sample_restart(self, fault: FaultTable, trial: Trial) -> None:
        """Learn what a program writes whenever it starts, if that could explain what a trial has left."""
        sampler, crashed = self._sampler, str(fault.target)
        is_program = self._judge.warm_up.role_of(crashed) in ("api", "worker")
        is_new = is_program and fault.kind == "crash" and crashed not in self._judge.restarts
        if is_new and any(symptom.differences for symptom in self._judge.judge(trial).symptoms):
            await self.client.wait_for_quiet()
            await self.watcher.begin(set())
            keys = {"when": None, "name": f"crash of {crashed}, idle", "restart_after": fault.length() or Range(0, 0)}
            self.schedule.add(await self._replicas.aimed_at_one(fault.model_copy(update=keys)))
            await self.client.clock.wait_while(self.schedule.is_busy)
            await self.client.wait_for_restarts()
            await self.client.clock.sleep(sampler.work_pause_ns)
            self._judge.restarts[crashed] = sampler.redactor.redact(await self.watcher.read())
            self.application.journal.event(RestartSampled, service=crashed, changes=self._judge.restarts[crashed])


class _Impossible(Exception):
    """A trial cannot happen, although the application works. The text says why."""
