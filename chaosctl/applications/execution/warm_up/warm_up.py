"""Gets to know an application before the first trial.

1. Run each scenario, which is the user's test, once. That discovers its requests, the *steps*, and fills caches.
2. Watch the idle application. What it does by itself, such as a poll, is ignored later (`background.py`).
3. Run each scenario three more times. The messages and changed rows of a step without a fault are a *reference run*.
   Trials wait for the writes that all runs have (`work.py`), unless a timer sends them (`slow_timers.py`).
4. Find the locks that expire (`locks.py`), the requests that can race (`neighbours.py`), and the stores whose changes
   no trial could see (`unread_stores.py`). Record it all for the plan and the oracle (`describe.py`).
"""

from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import closing

from chaosctl.applications.execution.client import MIN_WAIT_LIMIT_NS
from chaosctl.applications.execution.harness import REFERENCE_RUN_COUNT, Harness, ObservedRun
from chaosctl.applications.execution.scenario.playback import Diverged, Scenario, ScenarioStep
from chaosctl.applications.execution.scenario.serial_order import SerialOrder
from chaosctl.applications.execution.scenario.transcripts import Transcript
from chaosctl.applications.execution.warm_up.background import Background
from chaosctl.applications.execution.warm_up.describe import describe_application, describe_request
from chaosctl.applications.execution.warm_up.locks import find_lock
from chaosctl.applications.execution.warm_up.neighbours import find_neighbours
from chaosctl.applications.execution.warm_up.slow_timers import SlowTimers
from chaosctl.applications.execution.warm_up.unread_stores import UnreadStores
from chaosctl.applications.execution.warm_up.usual_messages import usual_messages
from chaosctl.applications.execution.warm_up.work import WorkLearner
from chaosctl.services.requests.scenario import ScenarioRequest


class WarmUpRun:
    """Fills in the steps and the reference behavior of a harness. `say` shows what it waits for."""

    def __init__(
        self, harness: Harness, background: Background, timers: SlowTimers, say: Callable[[str], None]
    ) -> None:
        self._background = background
        self._timers = timers
        self._harness = harness
        self._client = harness.client
        self._say = say
        self._warm_up = harness.reference.warm_up
        self._runs: defaultdict[ScenarioStep, list[ObservedRun]] = defaultdict(list)
        self._transcripts: list[Transcript] = []
        self._row_counts_at_start: Counter[str] = Counter()

    async def discover_steps(self) -> None:
        """Run each scenario once. Raises RunError if one is not usable."""
        self._say("running the scenario once")
        self._row_counts_at_start = await self._harness.watcher.count_rows()
        for scenario in self._harness.scenarios:
            await self._discover(scenario, is_patient=False)

    async def _discover(self, scenario: Scenario, *, is_patient: bool) -> None:
        """Run a scenario to find its steps.

        The scenario may fail only because a step needs the background work of an earlier step. So after a failure we
        run it again with `is_patient`, which waits for the work of each step. The first run cannot wait like that,
        because we do not yet know which messages are polls, nor how long work may pause.
        """
        with closing(self._harness.start(scenario)) as playback:
            try:
                steps = await playback.discover_steps(self._harness.wait_for_work_of if is_patient else None)
            except Diverged as error:
                assert playback.iteration, "only a command can hang"
                raise playback.iteration.hang_error(str(error)) from None
            # The patient pass keeps what the failed pass has written, because some writes happen only once.
            for step, earlier in zip(steps, scenario.steps, strict=False):
                step.first_writes |= earlier.first_writes
            scenario.steps = steps
            if playback.iteration is None:  # An entry of `operations` has no command that could fail.
                return
            if playback.iteration.exit_status and len(steps) > 1 and not is_patient:
                await self._background.watch_first()
                await self._harness.backlog.reset()
                await self._discover(scenario, is_patient=True)
                return
            playback.iteration.require_passed(is_first=True)
            if not steps:
                raise playback.iteration.silence_error()

    async def learn(self) -> None:
        """Do the rest of the warm-up. Raises RunError if a scenario is not usable."""
        harness, warm_up = self._harness, self._warm_up
        self._say("watching the idle application")
        await self._background.watch_first()
        work = WorkLearner(harness, self._client.kinds_of(self._client.messages_since(0)))
        before, after = self._row_counts_at_start, await harness.watcher.count_rows()
        resized_tables = [table for table in before | after if before[table] != after[table]]

        await harness.backlog.reset()
        unread_stores = UnreadStores(harness, warm_up)
        for number in range(1, REFERENCE_RUN_COUNT + 1):
            self._say(f"making reference runs without a fault, {number} of {REFERENCE_RUN_COUNT}")
            for scenario in harness.scenarios:
                await self._observe_whole(scenario, work)
        await self._rule_out_timers(work)
        await harness.backlog.learn_logs()

        await self._record_steps(resized_tables)
        self._say("pairing neighbouring requests")
        for scenario in harness.scenarios:
            await find_neighbours(scenario, self._transcripts, harness)
        describe_application(harness)
        await unread_stores.record(self._runs)

    async def _record_steps(self, resized_tables: list[str]) -> None:
        """Name each step, and record its reference runs, its description and its lock."""
        harness = self._harness
        _name_steps(harness.steps())
        for step in harness.steps():
            # The redactor replaces texts by digests, except for statuses. It must see all steps before we record any,
            # because one step may keep a token in the column in which another keeps a status.
            harness.redactor.learn([run.changes for run in self._runs[step]])
        for step in harness.steps():
            for run in self._runs[step]:
                harness.record_reference(harness.redacted(SerialOrder([step]), run))
            describe_request(step, self._runs[step], resized_tables, harness)
            await self._find_lock(step)

    async def _observe_whole(self, scenario: Scenario, work: WorkLearner) -> None:
        """Run a scenario to its end, and make a reference run of each step.

        A read that the scenario does not send this time is removed from its steps.
        """
        with closing(self._harness.start(scenario)) as playback:
            playback.learns_labels = True
            try:
                for step in scenario.steps:
                    if request := await playback.take(step):
                        run = await self._observe(step, request)
                        request.respond(run.replies[0].response)
                        self._add_reference_run(step, run)
                        work.learn(step, self._runs[step])
                rest = await playback.pass_on_the_rest()
            except Diverged as error:
                assert playback.iteration, "only a command can hang"
                raise playback.iteration.hang_error(str(error)) from None
            if playback.iteration:
                playback.iteration.require_passed(is_first=False)
                left_out = [step for step in scenario.steps if step not in playback.request_by_step]
                do_only_reads_vary = all(step.is_safe for step in left_out) and all(extra.is_safe for extra in rest)
                if not do_only_reads_vary:
                    advice = "Only GET requests may vary. Create shared data in `setup`"
                    raise playback.iteration.error("sends different requests when it runs again", advice)
                scenario.steps = [step for step in scenario.steps if step not in left_out]
                self._transcripts.append(playback.transcript())

    async def _observe(self, step: ScenarioStep, request: ScenarioRequest) -> ObservedRun:
        """Make a reference run of a step.

        In one run of each step, we also read the data at each commit, to see its *stages* (`stages.py`). We do not use
        the first run for that, because it may miss late work.
        """
        harness = self._harness
        earlier = self._runs[step]
        reads_stages = bool(earlier) and not any(each.has_stages for each in earlier)
        servers = harness.application.queries.services_that_answer("tables")
        with harness.watcher.stages.watching(servers if reads_stages else ()):
            run = await harness.send_and_observe(SerialOrder([step]), [request], answers_at_once=step.is_last)
        return run._replace(has_stages=reads_stages and harness.watcher.stages.is_complete)

    def _add_reference_run(self, step: ScenarioStep, run: ObservedRun) -> None:
        runs = self._runs[step]
        runs.append(run)
        self._client.learn_labels(runs[0].messages, run.messages)
        step.status = run.replies[0].status
        if run.replies[0].outage_status != step.outage_status:
            step.outage_status = 0  # A status such as 503 is normal only if every run gets it. 0 means none.

    async def _rule_out_timers(self, work: WorkLearner) -> None:
        """Learn the work of each step again if a timer may have sent some of it."""
        steps = self._harness.steps()
        first_messages = [runs[0].messages[0] for runs in self._runs.values() if runs and runs[0].messages]
        since_ns = min((message.time_ns for message in first_messages), default=0)
        if await self._timers.find_in_references([self._runs[step] for step in steps], since_ns):
            self._client.wait_limit_ns = MIN_WAIT_LIMIT_NS  # The timers may have raised it. `learn` sets it anew.
            for step in steps:
                work.learn(step, self._runs[step])

    async def _find_lock(self, step: ScenarioStep) -> None:
        request = self._warm_up.request(step.name)
        messages = usual_messages([each.messages for each in self._runs[step]], self._client)
        try:
            request.lock = await find_lock(self._harness, step, request, messages)
        except Diverged as error:
            self._warm_up.notes.append(f"Whether {step.name} takes a lock that expires: {error}.")


def _name_steps(steps: list[ScenarioStep]) -> None:
    label_counts: Counter[str] = Counter()
    for step in steps:
        label_counts[step.label] += 1
        number = label_counts[step.label]
        step.name = step.label if number == 1 else f"{step.label} #{number}"
