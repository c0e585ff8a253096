"""Runs trials, one after the other.

Each has these steps:

1. Take a new copy of the scenario up to the target, the request that the trial names.
2. Let the fault wait for its trigger, a certain message, and send the target. After an error, the client waits for the
   end of the fault and tries again. In a race, the message is held while a second request runs (`injection.py`).
3. Wait for the work (`work_wait.py`), and compare the changes with those without a fault (`outcome.py`).
4. If the answers were the usual ones, let the scenario go on, so that its own assertions count.
5. Send probes until every replica works again (`probes.py`). If that fails, `Recovery` restarts the programs.

The trials come from the file, or from a *search* (`explore`). A search first runs many trials with short waits, only to
find suspects. All other trials are *patient*: they wait as long as a verdict needs.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

import trio
from msgspec.structs import replace

from chaosctl.analysis.history.changes import Changes, Measure
from chaosctl.analysis.history.event_types.runner import NotTried
from chaosctl.analysis.history.trials import Symptom, TrialEnded, TrialRecord
from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.faults.link_faults import Delay
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.plan import fault_names
from chaosctl.faults.schedule import Schedule
from chaosctl.runner.application.application import Application
from chaosctl.runner.application.changes import ChangeWatcher
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.trials.client import TrialClient
from chaosctl.runner.trials.injection import Injection
from chaosctl.runner.trials.outcome import Outcome
from chaosctl.runner.trials.probes import LATE_ADVICE, Probes, hits_server, needs_probes
from chaosctl.runner.trials.samples import MAX_OUTCOME_ATTEMPTS, Sampler, WaitingCopies
from chaosctl.runner.trials.walk import Diverged, Target, Way
from chaosctl.runner.trials.warm_up import WarmUp
from chaosctl.runner.trials.work_wait import WorkWait

MAX_RECHECKS = 2
"""How often a wrong measure makes chaosctl take new samples, to see whether it is stable."""

MAX_RECORDED_MESSAGES = 2000


@dataclass
class Trials:
    """The driver that runs trials."""

    application: Application
    watcher: ChangeWatcher
    client: TrialClient
    schedule: Schedule
    recovery: Recovery
    search: "Search | None"
    """Chooses the trials. Without one, those of the file are run."""
    is_patient: bool = True
    """A search clears this while it looks for suspects."""
    is_broken: bool = False
    """Whether even a restart did not repair the application, so that no further trial can run."""
    say: Callable[[str], None] = lambda _text: None
    """Tells the user about a long wait."""
    _has_waited_in_vain: bool = False
    _rechecks: Counter[tuple[Target, Measure]] = field(default_factory=Counter)
    _restart_changes: dict[str, Changes] = field(default_factory=dict)
    """By the target of a crash: what it changes without any request."""
    _passes_scenario: dict[tuple[Target, Way], bool] = field(default_factory=dict)
    """Whether the scenario passes if a target is sent in that way without a fault, as far as that was tried."""

    def __post_init__(self) -> None:
        self.clock = self.client.clock
        self._journal = self.application.journal

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            self.sampler = Sampler(self.application, self.watcher, self.client, nursery)
            await WarmUp(self.sampler).run()
            await (self.search(self) if self.search else self._run_file())

    async def _run_file(self) -> None:
        faults = self.application.experiment.faults
        for name, fault in zip(fault_names(faults), faults, strict=True):
            if self.is_broken:
                self._journal.event(NotTried, fault=name, why="the application did not recover from an earlier fault")
            else:
                await self.repeat_trial(fault.model_copy(update={"name": name}))

    async def repeat_trial(self, fault: FaultTable) -> list[TrialRecord]:
        """Run a trial up to `count` times, until it goes wrong."""
        trials: list[TrialRecord] = []
        for _ in range(fault.count or 1):
            trials.append(await self.run_trial(fault.model_copy(update={"count": None})))
            if trials[-1].missed or trials[-1].symptom:
                break
        return trials

    async def run_trial(self, fault: FaultTable) -> TrialRecord:
        """Run a trial, and record it. Its fault is *missed* if the trigger does not come, even at a second try."""
        trial = TrialRecord(fault=fault.name or fault.kind, request=fault.request or "", key="")
        targets = {target.name: target for target in self.sampler.targets()}
        target = targets.get(trial.request)
        if target is None:
            trial.missed = unknown_name_text("request", trial.request, tuple(targets)).removesuffix(".")
        else:
            # The trigger may be a message that only some outcomes cause, such as a refund.
            for _ in range(MAX_OUTCOME_ATTEMPTS if self.sampler.alternative_outcomes(target) else 2):
                trial = await self._try(target, fault, TrialRecord(fault=trial.fault, request=trial.request, key=""))
                if not trial.missed or self.is_broken:
                    break
        self._journal.event(TrialEnded, trial=trial)
        return trial

    async def _try(self, target: Target, fault: FaultTable, trial: TrialRecord) -> TrialRecord:
        """Take the steps of a trial once, and return `trial` with what has come of it."""
        way = _way_of(fault)
        known_ids = await self.sampler.known_ids()
        try:
            await self._require_samples(target, way)
            async with self.sampler.copies_at(target, way) as copies:
                outcome = await self._send_into_fault(target, fault, copies, trial)
                seems_right = not (trial.missed or trial.symptom or _is_burst(fault))
                failed_output = await self._go_on(outcome, copies) if seems_right else None
        except Diverged as error:
            trial.missed = str(error)
            await self._recover(target)
            return trial

        if not trial.missed and needs_probes(outcome, fault) and (stuck := await self._recover(target, fault)):
            trial.symptom = stuck
        elif trial.symptom:
            trial.symptom = await self._recheck(outcome, trial.symptom, fault)
        elif failed_output is not None and await self._is_scenario_right(target, way):
            title = f"{target.name} had its usual answer and changes, but the scenario then failed."
            trial.symptom = Symptom(kind="scenario fails", title=title, details=failed_output[-3:])

        await self.application.refresh()
        trial.ids = list(dict.fromkeys(each.id for each in (*outcome.traces, *self.sampler.new_traces(known_ids))))
        if trial.symptom or outcome.is_sent_twice or _is_burst(fault):
            self.application.judged_ids.update(trial.ids)
        return trial

    async def _recover(self, target: Target, fault: FaultTable | None = None) -> Symptom | None:
        """Wait until the application works again. Return the symptom if it takes a restart, or even that fails."""
        probes = Probes(self.sampler, target, fault, self.say, patient=self.is_patient)
        symptom = await probes.find_outage(self.recovery)
        self.is_broken |= probes.is_broken
        return symptom

    async def _require_samples(self, target: Target, way: Way) -> None:
        """Take the samples with which the outcome will be compared. Raises Diverged."""
        if way == "together" and target.partner is None:
            raise Diverged(f"the scenario sends no request together with {target.name}")
        for racer in target.racers(way):
            await self.sampler.require(racer, "once")
            if way in ("two-users", "together"):
                await self.sampler.require(racer, way)
            elif not target.is_idempotent and self.may_send_again(target):
                await self.sampler.require(racer, "twice")

    def may_send_again(self, target: Target) -> bool:
        """Return whether the outcome of a repeated request can be judged."""
        return target.is_idempotent or not self.sampler.alternative_outcomes(target)

    # The request and its fault.

    async def _send_into_fault(
        self, target: Target, fault: FaultTable, copies: WaitingCopies, trial: TrialRecord
    ) -> Outcome:
        """Send the requests, wait for their work, and write to `trial` what has come of it."""
        await self.client.wait_for_quiet()
        known_ids = await self.sampler.known_ids()
        complete_ids = {trace.id for trace in self.application.traces if trace.outcome is not None}
        await self.watcher.begin()
        way = _way_of(fault)
        outcome = Outcome(self.sampler, target, way, self.clock.now_ns(), complete_ids, known_ids)
        injection = Injection(fault, self.schedule, outcome)
        trial.key = copies.requests[0].key
        if way == "once":
            await injection.send(copies.requests[0], may_retry=self.may_send_again(target))
        else:
            trial.second_messages = _recorded_ids(await injection.race(copies.requests))
        trial.answers = [answer.status for answer in outcome.answers]
        if not injection.has_begun:
            trial.missed = injection.planned.why_not_started
        if trial.missed or _is_burst(fault):
            await outcome.read()
        else:
            work = WorkWait(outcome, is_patient=self.is_patient)
            trial.symptom = await self._wait_for_work(work, outcome)
            trial.was_late = work.was_late and not trial.symptom
        trial.messages = _recorded_ids(self.client.activity_since(outcome.since_ns))
        trial.remark = outcome.remark() or injection.remark
        return outcome

    # Judging.

    async def _wait_for_work(self, work: WorkWait, outcome: Outcome) -> Symptom | None:
        """Return the symptom of a trial, once its work has ended or has had its time."""
        if self.is_patient:
            self.recovery.has_timed_out = False  # Each trial gets the whole examination.
            unserved = await self.recovery.find_outage(work.wait, self.recovery.work_timeout_ns)
            if unserved and unserved[0].is_required:
                title = f"The work of {outcome.target.name} was stuck until restarted."
                return Symptom(kind="stuck", title=title, details=[f"Until then, {unserved[0].error}."])
        else:
            # One bug often makes dozens of trials wait, and the whole time for each would only make a search slow.
            timeout_ns = 2 * self.client.wait_limit_ns if self._has_waited_in_vain else self.recovery.timeout_ns
            self._has_waited_in_vain |= bool(await work.wait(timeout_ns))
        symptom = outcome.symptom()
        if work.doubt:
            await self.sampler.backlog.reset()
        if symptom and work.doubt:
            return replace(symptom, doubt=f"It may be late: {work.doubt}. {LATE_ADVICE}")
        return symptom

    async def _recheck(self, outcome: Outcome, symptom: Symptom, fault: FaultTable) -> Symptom | None:
        """Take new samples, and return the symptom if they agree with the old ones in what is wrong."""
        if symptom.kind == "stuck":  # Samples say nothing about that.
            return symptom
        target = outcome.target
        measures = [difference.measure for difference in outcome.differences()]
        if any(self._rechecks[target, measure] < MAX_RECHECKS for measure in measures):
            self._rechecks.update((target, measure) for measure in measures)
            with suppress(Diverged):
                for racer, way, _ in outcome.references():
                    await self.sampler.take(racer, way)
        if fault.kind == "crash" and any(difference.is_surplus for difference in outcome.differences()):
            outcome.excuse(await self._changes_of_restart(fault))
        fresh = outcome.symptom()
        return replace(fresh, doubt=symptom.doubt) if fresh else None

    async def _changes_of_restart(self, crash: FaultTable) -> Changes:
        """Return what the same crash changes without a request. Many programs write something when they start."""
        if str(crash.target) not in self._restart_changes and not hits_server(crash, self.client.system):
            await self.client.wait_for_quiet()
            await self.watcher.begin()
            self.schedule.add(crash.model_copy(update={"when": None, "name": f"crash of {crash.target}, idle"}))
            await self.clock.wait_while(self.schedule.is_busy)
            await self.client.wait_for_restarts()
            await self.clock.sleep(self.sampler.patience_ns)
            self._restart_changes[str(crash.target)] = await self.watcher.read()
        return self._restart_changes.get(str(crash.target), {})

    async def _go_on(self, outcome: Outcome, copies: WaitingCopies) -> list[str] | None:
        """Let the scenario go on if its answers are possible without a fault. Return its last output if it fails."""
        may_pass = self._passes_scenario.get((outcome.target, outcome.way), True)
        if not (outcome.has_usual_answers and may_pass):
            return None
        for request, answer in zip(copies.requests, outcome.answers, strict=True):
            request.respond(answer.response)
        return await copies.finish()

    async def _is_scenario_right(self, target: Target, way: Way) -> bool:
        """Return whether the scenario passes with the same requests and no fault. It may not expect a second one."""
        if (target, way) not in self._passes_scenario:
            try:
                results = [await self.sampler.passes_scenario(racer, way) for racer in target.racers(way)]
            except Diverged:
                results = [False]
            self._passes_scenario[target, way] = all(results)
        return self._passes_scenario[target, way]


Search = Callable[[Trials], Awaitable[None]]
"""Chooses and runs trials after the warm-up."""


def _way_of(fault: FaultTable) -> Way:
    return fault.race if isinstance(fault, Delay) and fault.race else "once"


def _is_burst(fault: FaultTable) -> bool:
    """Return whether a fault takes several requests. It then tests only the recovery, and not what they change."""
    return fault.extra_requests() > 0


def _recorded_ids(messages: list[LabelledMessage]) -> list[int]:
    return [message.id for message in messages[:MAX_RECORDED_MESSAGES]]
