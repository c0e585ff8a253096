"""Runs trials, one after the other.

Each has these steps:

1. Take a new copy of the scenario up to the target, the request that the trial names.
2. Let the fault wait for its trigger, a certain message, and send the target. After an error, the client waits for the
   end of the fault and tries again. In a race, the message is held while a second request runs.
3. Wait for the work, and compare the changes with those without a fault (`outcome.py`).
4. If the answers were the usual ones, let the scenario go on, so that its own assertions count.
5. Send probes until every replica works again. If that fails, `Recovery` restarts the programs.
"""

import math
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

import trio
from msgspec.structs import replace

from chaosctl.analysis.history.changes import Changes, Measure
from chaosctl.analysis.history.event_types.runner import NotTried, UnservedOperation
from chaosctl.analysis.history.trials import Symptom, TrialEnded, TrialRecord
from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.plan import PlannedFault, fault_names
from chaosctl.faults.schedule import Schedule
from chaosctl.runner.application.application import Application
from chaosctl.runner.application.changes import ChangeWatcher
from chaosctl.runner.application.relay import Answer
from chaosctl.runner.application.scenario import Request
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.trials.client import TrialClient
from chaosctl.runner.trials.outcome import Outcome
from chaosctl.runner.trials.samples import MAX_OUTCOME_ATTEMPTS, Sampler, Setting
from chaosctl.runner.trials.walk import Diverged, Target, Way
from chaosctl.runner.workloads.clients import BACKOFF_NS
from chaosctl.support.units import NS_PER_MS

MAX_RETRIES = 4

LOCK_WAIT_NS = 250 * NS_PER_MS
"""A request that has had no answer from a server for this long waits for a lock."""

MAX_RECHECKS = 2
"""How often a wrong measure makes chaosctl take new samples, to see whether it is stable."""

MAX_RECORDED_MESSAGES = 2000

LATE_ADVICE = "Shorten the application's timers, or set expect.deadline."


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
    """Whether missing work gets all the time that a verdict needs. A search clears this while it looks for suspects."""
    is_broken: bool = False
    """Whether even a restart did not repair the application, so that no further trial can run."""
    say: Callable[[str], None] = lambda _text: None
    """Tells the user about a long wait."""
    _has_waited_in_vain: bool = False
    _rechecks: Counter[tuple[Target, Measure]] = field(default_factory=Counter)
    _restart_changes: dict[str, Changes] = field(default_factory=dict)
    _passes_scenario: dict[tuple[Target, Way], bool] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.clock = self.client.clock
        self._journal = self.application.journal

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            self.sampler = Sampler(self.application, self.watcher, self.client, nursery)
            await self.sampler.warm_up()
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
        while len(trials) < (fault.count or 1) and not (trials and (trials[-1].missed or trials[-1].symptom)):
            trials.append(await self.run_trial(fault.model_copy(update={"count": None})))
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
        way = _way_of(fault)
        known_ids = await self.sampler.known_ids()
        try:
            await self._require_samples(target, way)
            async with self.sampler.setting(target, way) as setting:
                outcome = await self._send_into_fault(target, fault, setting, trial)
                is_unusual = trial.missed or trial.symptom or fault.extra_requests()
                output = None if is_unusual else await self._go_on(outcome, setting)
        except Diverged as error:
            trial.missed = str(error)
            await self._recover(target)
            return trial

        must_probe = not trial.missed and self._needs_probe(outcome, fault, setting.requests[0])
        if must_probe and (stuck := await self._recover(target, fault)):
            trial.symptom = stuck
        elif trial.symptom and trial.symptom.kind != "stuck":
            trial.symptom = await self._recheck(outcome, trial.symptom, fault)
        elif output is not None and await self._is_scenario_right(target, way):
            title = f"{target.name} had its usual answer and changes, but the scenario then failed."
            trial.symptom = Symptom(kind="scenario fails", title=title, details=output[-3:])

        await self.application.refresh()
        trial.ids = list(dict.fromkeys(each.id for each in (*outcome.traces, *self.sampler.new_traces(known_ids))))
        if trial.symptom or outcome.is_sent_twice or fault.extra_requests():
            self.application.judged_ids.update(trial.ids)
        return trial

    async def _require_samples(self, target: Target, way: Way) -> None:
        """Take the samples with which the outcome will be compared. Raises Diverged."""
        if way == "together" and target.partner is None:
            raise Diverged(f"the scenario sends no request together with {target.name}")
        for racer in (target, target.partner) if way == "together" and target.partner else (target,):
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
        self, target: Target, fault: FaultTable, setting: Setting, trial: TrialRecord
    ) -> Outcome:
        """Send the requests, wait for their work, and write to `trial` what has come of it."""
        await self.client.wait_for_quiet()
        known_ids = await self.sampler.known_ids()
        complete_ids = {trace.id for trace in self.application.traces if trace.outcome is not None}
        await self.watcher.begin()
        way = _way_of(fault)
        outcome = Outcome(self.sampler, target, way, self.clock.now_ns(), complete_ids, known_ids, self.is_patient)
        planned = self.schedule.add(fault)
        trial.key = setting.requests[0].key
        if way == "once":
            trial.remark = await self._send_and_retry(outcome, setting.requests[0], planned)
        else:
            trial.second_messages = _recorded_ids(await self._race(outcome, setting.requests, planned))
        trial.answers = [answer.status for answer in outcome.answers]
        if not planned.occurrence_count:
            trial.missed = planned.why_not_started
        if trial.missed or fault.extra_requests():  # A burst tests only the recovery.
            await outcome.read()
        else:
            trial.symptom = await self._wait_for_work(outcome)
            trial.was_late = outcome.was_late and not trial.symptom
        trial.messages = _recorded_ids(self.client.activity_since(outcome.since_ns))
        if self.watcher.has_repeated_call():
            trial.remark = "a stub got the same call again, with the same idempotency key"
        elif way != "once" and any(answer.is_error for answer in outcome.answers):
            trial.remark = "a race ends with a server error, but the data is right"
        elif way == "twice" and outcome.has_extra_success:
            trial.remark = "sent twice at once, it succeeds twice, and otherwise only once; but the data is right"
        return outcome

    async def _send_and_retry(self, outcome: Outcome, request: Request, planned: PlannedFault) -> str:
        """Send a request, and again after an unusual answer. Return a remark, if there is one to make."""
        target = outcome.target
        outcome.answers.append(await self.client.send(request))
        await self._wait_for_trigger(outcome, planned)
        for _ in range(planned.fault.extra_requests()):
            if planned.active_count:
                await self.client.send(request)
        await self.clock.wait_while(self.schedule.is_busy)
        await self.client.wait_for_restarts()
        if outcome.answers[0].status == target.status or not planned.occurrence_count or planned.fault.extra_requests():
            return ""
        if not self.may_send_again(target):
            return ""

        await self.client.wait_for_quiet()
        await outcome.read()
        was_half_done = bool(outcome.differences()[1]) and not target.is_async
        for retry in range(1, MAX_RETRIES + 1):
            before = outcome.changes
            outcome.answers.append(await self.client.send(request, replica=retry))
            if outcome.answers[-1].is_success:
                return "a fault leaves it half done, until the client's retry completes it" if was_half_done else ""
            # A pool may hand out more dead connections, or a lock may have to expire.
            await self.clock.sleep(retry * BACKOFF_NS)
            await self.client.wait_for_restarts()
            await outcome.read()
            is_done = outcome.changes and not outcome.differences()[1]
            if is_done or (outcome.changes != before and not target.is_idempotent):
                return ""
        return f"after a fault, each of {MAX_RETRIES} retries failed too"

    async def _race(self, outcome: Outcome, requests: list[Request], planned: PlannedFault) -> list[LabelledMessage]:
        """Hold a message of the first request while the second runs. Return the messages of the second."""
        answers: dict[int, Answer] = {}
        is_released = trio.Event()
        planned.hold = is_released.wait

        async def send(position: int) -> None:
            answers[position] = await self.client.send(requests[position], replica=position)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send, 0)
            await self.clock.wait_while(lambda: not planned.occurrence_count and 0 not in answers)
            await self._wait_for_trigger(outcome, planned)
            held_ns = self.clock.now_ns()
            if planned.occurrence_count:
                nursery.start_soon(send, 1)
                await self._wait_for_second(outcome.target, answers, held_ns)
            released_ns = self.clock.now_ns()
            is_released.set()
        await self.clock.wait_while(self.schedule.is_busy)
        outcome.answers = [answers[position] for position in sorted(answers)]

        # A pool may give the second request's connections to the first, but only after they are free again.
        later = self.client.activity_since(held_ns)
        during_hold = [message for message in later if message.time_ns < released_ns]
        if 1 not in answers or answers[1].row.time <= released_ns:
            return during_hold
        connections = {message.connection for message in during_hold if message.connection}
        client = answers[1].row.client
        still_second = [each for each in later if each.connection in connections or each.dest == client]
        return list(dict.fromkeys(during_hold + still_second))

    async def _wait_for_second(self, target: Target, answers: dict[int, Answer], since_ns: int) -> None:
        """Wait until the second request of a race has ended, or seems to wait for the first."""
        client = self.client
        has_to_wait_for_work = 0 in answers  # Then a worker is held, and another one should get the second's job.

        def may_advance() -> bool:
            silence_ns = min(client.silence_ns(), self.clock.now_ns() - since_ns)
            last = client.last_activity
            if last and last.time_ns > since_ns and not last.is_answer and client.is_server(client.kind_of(last).dest):
                return silence_ns < LOCK_WAIT_NS
            if 1 in answers:
                return has_to_wait_for_work and silence_ns < self.sampler.quiet_ns(target)
            return silence_ns < client.wait_limit_ns // 2  # It computes, or waits for a lock inside the program.

        await self.clock.wait_while(may_advance, timeout_ns=client.wait_limit_ns)

    async def _wait_for_trigger(self, outcome: Outcome, planned: PlannedFault) -> None:
        """Wait until the fault has started or the work of the request is over. The trigger no longer waits then."""
        target = outcome.target

        def may_come() -> bool:
            if planned.occurrence_count:
                return False
            is_unfinished = target.is_async and self.client.missing_since(outcome.since_ns, target.work)
            return bool(is_unfinished) or self.client.silence_ns() < self.sampler.patience_ns

        await self.clock.wait_while(may_come, timeout_ns=self.sampler.patience_ns + 2 * self.client.wait_limit_ns)
        self.schedule.withdraw(planned)

    # Judging.

    async def _wait_for_work(self, outcome: Outcome) -> Symptom | None:
        """Return the symptom of a trial, once its work has ended or has had its time."""
        recovery = self.recovery
        if self.is_patient:
            recovery.has_timed_out = False  # Each trial gets the whole examination.
            unserved = await recovery.wait_or_restart(outcome.wait_for_work, recovery.work_timeout_ns)
            if unserved and unserved[0].is_required:
                title = f"The work of {outcome.target.name} was stuck until restarted."
                return Symptom(kind="stuck", title=title, details=[f"Until then, {unserved[0].error}."])
        else:
            # One bug often makes dozens of trials wait, and the whole time for each would only make a search slow.
            timeout_ns = 2 * self.client.wait_limit_ns if self._has_waited_in_vain else recovery.timeout_ns
            self._has_waited_in_vain |= bool(await outcome.wait_for_work(timeout_ns))
        symptom = outcome.symptom()
        if outcome.doubt:
            await self.watcher.forget_backlog()
        if symptom and outcome.doubt:
            return replace(symptom, doubt=f"It may be late: {outcome.doubt}. {LATE_ADVICE}")
        return symptom

    async def _recheck(self, outcome: Outcome, symptom: Symptom, fault: FaultTable) -> Symptom | None:
        """Take new samples, and return the symptom if they agree with the old ones in what is wrong."""
        target = outcome.target
        measures = [difference.measure for difference in outcome.differences()[1]]
        if any(self._rechecks[target, measure] < MAX_RECHECKS for measure in measures):
            self._rechecks.update((target, measure) for measure in measures)
            with suppress(Diverged):
                for racer, way, _ in outcome.references():
                    await self.sampler.take(racer, way)
        if fault.kind == "crash" and any(difference.is_surplus for difference in outcome.differences()[1]):
            outcome.excuse(await self._changes_of_restart(fault))
        fresh = outcome.symptom()
        return replace(fresh, doubt=symptom.doubt) if fresh else None

    async def _changes_of_restart(self, crash: FaultTable) -> Changes:
        """Return what the same crash changes without a request. Many programs write something when they start."""
        if str(crash.target) not in self._restart_changes and not self._crashes_server(crash):
            await self.client.wait_for_quiet()
            await self.watcher.begin()
            self.schedule.add(crash.model_copy(update={"when": None, "name": f"crash of {crash.target}, idle"}))
            await self.clock.wait_while(self.schedule.is_busy)
            await self.client.wait_for_restarts()
            await self.clock.sleep(self.sampler.patience_ns)
            self._restart_changes[str(crash.target)] = await self.watcher.read()
        return self._restart_changes.get(str(crash.target), {})

    async def _go_on(self, outcome: Outcome, setting: Setting) -> list[str] | None:
        """Let the scenario go on if its answers are possible without a fault. Return its last output if it fails."""
        target = outcome.target
        statuses = [answer.status for answer in outcome.answers]
        usual = [[target.status]]
        if outcome.way != "once":
            usual = [[answer.status for answer in each.answers] for each in target.samples.get(outcome.way, [])]
        if target.partner and outcome.way == "together":
            usual += [[answer.status for answer in each.answers[::-1]] for each in target.partner.samples["together"]]
        if statuses not in usual or not self._passes_scenario.get((target, outcome.way), True):
            return None
        for request, answer in zip(setting.requests, outcome.answers, strict=True):
            request.respond(answer.response)
        return await setting.finish()

    async def _is_scenario_right(self, target: Target, way: Way) -> bool:
        """Return whether the scenario passes with the same requests and no fault. It may not expect a second one."""
        if (target, way) not in self._passes_scenario:
            racers = [target, target.partner] if way == "together" and target.partner else [target]
            try:
                results = [await self.sampler.passes_scenario(racer, way) for racer in racers]
            except Diverged:
                results = [False]
            self._passes_scenario[target, way] = all(results)
        return self._passes_scenario[target, way]

    # Between two trials.

    def _needs_probe(self, outcome: Outcome, fault: FaultTable, request: Request) -> bool:
        """Return whether a trial may have left a program stuck, and has not shown the opposite."""
        if outcome.way != "once":
            return any(answer.is_error for answer in outcome.answers)
        has_retry_worked = len(outcome.answers) > 1 and outcome.answers[-1].is_success
        programs = [node for node in self.client.system.node_names() if node not in self.client.system.servers()]
        is_alone = programs == self.client.replicas_for(request)[:1] and not outcome.target.is_async
        return not (has_retry_worked and is_alone) or self._crashes_server(fault)

    def _crashes_server(self, fault: FaultTable | None) -> bool:
        return fault is not None and any(
            fault.target == name and table.kind for name, table in self.client.system.services.items()
        )

    async def _recover(self, target: Target, fault: FaultTable | None = None) -> Symptom | None:
        """Wait until the application works again. If it does not, restart it, and return that as a symptom."""
        # A crash of a server concerns every program, also those that only later steps need.
        last_targets = {each.scenario: each for each in self.sampler.targets()}
        if not self._crashes_server(fault):
            last_targets[target.scenario] = target
        probes = list(last_targets.values())
        has_said = False

        async def probe(timeout_ns: int) -> list[UnservedOperation]:
            nonlocal has_said
            unserved = await self._probe(probes, timeout_ns)
            if unserved and not has_said:
                has_said = True
                self.say("The application has not recovered yet. If it does not, chaosctl restarts its programs.")
            return unserved

        recovery = self.recovery
        # One bug often causes dozens of outages. In a search, only the first gets all the time.
        is_hasty = recovery.has_timed_out and not self.is_patient
        recovery.has_timed_out = is_hasty
        timeout_ns = 2 * self.client.wait_limit_ns if is_hasty else recovery.work_timeout_ns
        unserved = await recovery.wait_or_restart(probe, timeout_ns)
        if not unserved:
            return None
        self.is_broken = bool(await self._probe(probes, recovery.work_timeout_ns))
        await self._let_backlog_drain()
        failure = unserved[0]
        is_proven = failure.is_required and not is_hasty
        ending = "did not recover" if self.is_broken else "was stuck until restarted"
        return Symptom(
            kind="stuck",
            title=f"The application {ending}.",
            details=[f"{failure.node} did not serve {failure.kind}: {failure.error}."],
            doubt="" if is_proven else f"It may have sold out, or its work may be late. {LATE_ADVICE}",
        )

    async def _probe(self, targets: list[Target], timeout_ns: int) -> list[UnservedOperation]:
        """Send these targets to each replica, until all have their usual answers and work. This is a `Wait`."""
        deadline_ns = self.clock.now_ns() + timeout_ns
        work_timeout_ns = self.client.wait_limit_ns
        has_failed = False
        while True:
            unserved = [failure for target in targets if (failure := await self._send_probes(target, work_timeout_ns))]
            if not unserved and has_failed:
                await self._let_backlog_drain()
            if not unserved or self.clock.now_ns() >= deadline_ns:
                return unserved
            has_failed = True
            await self.clock.sleep(BACKOFF_NS)
            if not unserved[0].is_required:  # Each round adds work for workers that are already behind.
                work_timeout_ns = max(BACKOFF_NS, min(2 * work_timeout_ns, deadline_ns - self.clock.now_ns()))

    async def _let_backlog_drain(self) -> None:
        """Wait for the work of earlier probes while it shrinks. It would count as a change of the next trial."""
        earlier_size = math.inf
        while 0 < (size := sum((await self.watcher.backlog({}, ())).values())) < earlier_size:
            earlier_size = size
            await self.clock.sleep(self.client.wait_limit_ns)
        await self.client.wait_for_quiet(self.sampler.patience_ns)
        await self.watcher.forget_backlog()

    async def _send_probes(self, target: Target, work_timeout_ns: int) -> UnservedOperation | None:
        replica = 0
        replica_count = 1
        try:
            await self.sampler.require(target, "once")
            while replica < replica_count:
                async with self.sampler.setting(target, "once", work_timeout_ns=work_timeout_ns) as setting:
                    (walk, _), (request,) = setting.walks[0], setting.requests
                    replica_count = len(self.client.replicas_for(request))
                    answer = await walk.pass_on(request, target, replica, work_timeout_ns=work_timeout_ns)
                if answer.status != target.status:
                    why = f"{target.name} got {answer.status} from {answer.row.node}"
                    raise Diverged(why, is_refusal=answer.row.refused)
                replica += 1
        except Diverged as error:
            # A long search may use up a stock. On new servers, a refusal so soon after a fault comes from that fault.
            may_be_healthy = error.is_late_work or (error.is_refusal and not self.is_patient)
            kind = "new requests completely" if error.is_late_work else "new requests"
            return UnservedOperation("The application", kind, str(error), is_required=not may_be_healthy)
        return None


Search = Callable[[Trials], Awaitable[None]]
"""Chooses and runs trials after the warm-up."""


def _way_of(fault: FaultTable) -> Way:
    return getattr(fault, "race", None) or "once"


def _recorded_ids(messages: list[LabelledMessage]) -> list[int]:
    return [message.id for message in messages[:MAX_RECORDED_MESSAGES]]
