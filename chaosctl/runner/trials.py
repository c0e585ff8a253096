"""Runs trials: faults that each hit one request to an application. `run` and `explore` share all of this.

    warm up | arm the fault, send the request | the fault ends | each replica serves, new requests have effects | ...

A sample is a request without a fault, from which the search learns the messages. A probe is a request that shows
whether the application works. The wait limit is far longer than a healthy request takes. An operation has
several outcomes if it can end in more than one correct way, such as paid or refunded.

A trial does not wait for work that a queue brings back slowly. The checks judge all IDs after the run's final wait.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from chaosctl.errors import RunError
from chaosctl.experiment.model import FaultTable
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.plan import PlannedFault, fault_names
from chaosctl.faults.schedule import Schedule
from chaosctl.history.event_types.runner import NotRecovered, NotTried
from chaosctl.history.records import Unserved
from chaosctl.history.trials import Trial, TrialEnded
from chaosctl.network.labelled import LabelledMessage
from chaosctl.runner.application import Application, contracts_of
from chaosctl.runner.clock import RunClock
from chaosctl.runner.journal import Journal
from chaosctl.runner.plan import Plan
from chaosctl.runner.requests import Requests
from chaosctl.workloads.clients import BACKOFF_NS
from chaosctl.workloads.workload import Invocation

SAMPLES = 3
"""Requests without a fault, per operation, and per outcome if it has several."""

MAX_DRAWS = 30
"""Requests that are sent to get a certain outcome. One that a fifth of all have then comes in 999 of 1000 cases."""

IDLE_NS = 2_200_000_000
"""How long the idle application is watched: two rounds of a poll that runs once a second."""

AFTERMATH_NS = 300_000_000
"""Messages such as an ack follow a request's last effect. A sample ends after a pause of this length."""

MIN_WAIT_LIMIT_NS = 2_000_000_000
"""The wait limit grows to three times the slowest sample."""

RESTART_AFTER = "10ms"

Sample = list[LabelledMessage]
"""All messages from a request without a fault until its effects. The first one is the request."""


@dataclass
class Trials:
    """Runs trials one after the other. `samples` has the requests of the warm-up, by operation."""

    plan: Plan
    application: Application
    requests: Requests
    schedule: Schedule
    journal: Journal
    clock: RunClock

    def __post_init__(self) -> None:
        self.samples: dict[str, list[Sample]] = {}
        self.is_broken = False
        """Whether even a restart did not repair the application, so that no further trial can run."""
        self._operations = list(self.plan.experiment.system.operations())
        contracts = contracts_of(self.plan.experiment).items()
        self._alternatives = {name: contract.outcomes for name, contract in contracts if len(contract.outcomes) > 1}
        deadline_s = self.plan.experiment.expect.deadline or 0
        self._timeout_ns = round(max(self.plan.recovery_timeout, deadline_s) * 1e9)
        self._wait_limit_ns = MIN_WAIT_LIMIT_NS
        self._has_been_stuck = False

    async def warm_up(self) -> None:
        """Fill pools and caches, then watch the application idle and at work. Raises RunError if it does not work."""
        if unserved := await self._probe(self._timeout_ns):
            raise RunError(
                f"without any fault, {unserved[0].node} did not serve {unserved[0].kind}: {unserved[0].error}"
            )
        await self.clock.sleep(AFTERMATH_NS)
        since_ns = self.clock.now_ns()
        await self.clock.sleep(IDLE_NS)
        self.requests.idle = set(map(self.requests.kind_of, self.requests.messages_since(since_ns)))
        for operation in self._operations:
            self.samples[operation] = [await self._sample(self.requests.new(operation)[0]) for _ in range(SAMPLES)]

    async def sample_outcomes(self, operation: str) -> dict[str, list[Sample]]:
        """Return samples by outcome, if the operation has several. A rare outcome gets fewer than `SAMPLES`."""
        by_outcome: dict[str, list[Sample]] = {outcome: [] for outcome in self._alternatives.get(operation, ())}
        for _ in range(MAX_DRAWS):
            if all(len(samples) >= SAMPLES for samples in by_outcome.values()):
                break
            request = self.requests.new(operation)[0]
            sample = await self._sample(request)
            await self.application.refresh()  # Before its refund, a compensated request may have looked done.
            if outcome := self.requests.outcome_of(request.value):
                by_outcome[outcome].append(sample)
        return by_outcome

    async def run_file(self) -> None:
        """Run the trials of the experiment file, until the application does not recover from one."""
        faults = self.plan.experiment.faults
        for name, fault in zip(fault_names(faults), faults, strict=True):
            if self._has_been_stuck:
                self.journal.event(NotTried, fault=name, why="the application did not recover from an earlier fault")
                continue
            for _ in range(fault.count or 1):
                trial = await self.run(fault.model_copy(update={"name": name, "count": None}))
                if trial.missed or trial.unserved:
                    break

    async def run(self, fault: FaultTable) -> Trial:
        """Run a trial. If its message does not come, an earlier fault may be the reason: restart, and try again."""
        trial = await self._try(fault)
        if trial.missed and not trial.unserved:
            await self._restart_programs()
            trial = await self._try(fault)
        self.journal.event(TrialEnded, trial=trial)
        return trial

    async def _sample(self, request: Invocation) -> Sample:
        """Send a request without a fault, and return its messages. A slow one raises the wait limit."""
        since_ns = self.clock.now_ns()
        await self.requests.send(request)
        await self.requests.read_until(lambda: self.requests.are_complete([request.value]), self._timeout_ns)
        self._wait_limit_ns = max(self._wait_limit_ns, 3 * (self.clock.now_ns() - since_ns))
        await self.requests.wait_for_quiet(self._wait_limit_ns, AFTERMATH_NS)
        return self.requests.messages_since(since_ns)

    async def _try(self, fault: FaultTable) -> Trial:
        """Send a request into the fault, let the application recover, and return what changed."""
        assert fault.request is not None, "the loader requires the request of a trial"
        known = {trace.id for trace in self.application.traces}
        surplus_before = self.application.surplus()

        draws = MAX_DRAWS if fault.request in self._alternatives else 1  # Some outcomes may lack the message.
        for _ in range(draws):
            since_ns = self.clock.now_ns()
            request = self.requests.new(fault.request)[0]
            planned = self.schedule.add(fault)
            await self._send_into_fault(request, planned)
            if planned.happened or not self.requests.outcome_of(request.value):
                break

        await self.requests.wait_for_restarts()
        await self.requests.wait_for_quiet(AFTERMATH_NS)
        if fault.kind != "delay" and self._was_never_stored(request, since_ns):
            self.application.never_stored.append(request.value)

        unserved = await self._recover()
        await self._wait_briefly_for_new_ids(known)
        return Trial(
            key=request.value,
            ids=[trace.id for trace in self.application.traces if trace.id not in known],
            missed="" if planned.happened else planned.why,
            surplus=[name for name, count in self.application.surplus().items() if count > surplus_before[name]],
            unserved=unserved,
        )

    async def _send_into_fault(self, request: Invocation, planned: PlannedFault) -> None:
        """Send a request, and return when it and the fault have ended. Other requests overtake a delayed message."""
        is_delay = planned.fault.kind == "delay"
        is_overtaken = trio.Event()
        if is_delay and planned.fault.selects_only_its_trigger():
            planned.hold = is_overtaken.wait

        async with trio.open_nursery() as nursery:
            is_over = trio.Event()
            nursery.start_soon(self._send_and_follow, request, planned, is_over)
            await self.clock.wait_while(lambda: not planned.happened and not is_over.is_set())
            self.schedule.withdraw(planned)
            if is_delay and planned.happened:
                await self._overtake(request, nursery)
            is_overtaken.set()
        await self.clock.wait_while(self.schedule.is_busy)

    async def _overtake(self, request: Invocation, nursery: trio.Nursery) -> None:
        """Send a retry of `request` and a new request. Return when they have come as far as they can.

        They may need a lock that the delayed request holds. They then fall silent, and end later in `nursery`.
        """
        unfinished = [self.requests.new(request.f)[-1]]
        if retry := self.plan.workload.retry(request):
            unfinished.insert(0, replace(retry, retries=1, probe=True))
        since_ns = self.clock.now_ns()

        async def send(rival: Invocation) -> None:
            await self.requests.send(rival)
            unfinished.remove(rival)

        def may_advance() -> bool:
            silence_ns = min(self.requests.silence_ns(), self.clock.now_ns() - since_ns)
            return silence_ns < (self._wait_limit_ns // 2 if unfinished else AFTERMATH_NS)

        for rival in unfinished:
            nursery.start_soon(send, rival)
        await self.clock.wait_while(may_advance, timeout_ns=2 * self._wait_limit_ns)

    async def _send_and_follow(self, request: Invocation, planned: PlannedFault, is_over: trio.Event) -> None:
        """Send a request, and set `is_over` when the fault has hit it, or no more of its messages are expected."""
        await self.requests.send(request)
        if not planned.happened:
            await self.requests.read_until(
                lambda: bool(planned.happened) or self.requests.are_complete([request.value]), self._timeout_ns
            )
        # With several outcomes, a miss is normal and only costs another request. Otherwise it costs a restart.
        aftermath_ns = 2 * AFTERMATH_NS if request.f in self._alternatives else self._wait_limit_ns
        await self.clock.wait_while(lambda: not planned.happened, timeout_ns=aftermath_ns)
        is_over.set()

    async def _wait_briefly_for_new_ids(self, known: set[str]) -> None:
        """Let work end that is nearly done, or the next fault would hit it too."""

        def are_complete() -> bool:
            return not any(trace.is_incomplete for trace in self.application.traces if trace.id not in known)

        if not are_complete():
            await self.requests.read_until(are_complete, self._wait_limit_ns // 2)

    def _was_never_stored(self, request: Invocation, since_ns: int) -> bool:
        """Return whether a service that always commits something for this operation has passed nothing on."""
        (replicas,) = (nodes for nodes in self.plan.placement.values() if request.node in nodes)
        services = self.plan.experiment.system.all_services()

        def passes_on(message: LabelledMessage) -> bool:
            if message.source not in replicas or message.is_answer or message.faults:
                return False
            return message.commits or not services[self.requests.kind_of(message).dest].kind

        always_does = all(any(map(passes_on, sample)) for sample in self.samples[request.f])
        return always_does and not any(map(passes_on, self.requests.messages_since(since_ns)))

    async def _recover(self) -> list[Unserved]:
        """Wait until the application works again. If it does not, restart it, and return what did not work."""
        # The first outage settles the verdict. Later ones need no proof, and one bug often causes dozens.
        timeout_ns = min(self._timeout_ns, 2 * self._wait_limit_ns) if self._has_been_stuck else self._timeout_ns
        since_ns = self.clock.now_ns()
        if not (unserved := await self._probe(timeout_ns)):
            return []
        until_ns = self.clock.now_ns()
        if await self._restart_programs():  # So the work was not waiting for a timer of its queue.
            unserved = [replace(gap, is_required=True) for gap in unserved]
        if not self._has_been_stuck:
            self.journal.event(
                NotRecovered, since_ns=since_ns, until_ns=until_ns, timeout_ns=timeout_ns, unserved=unserved
            )
        self._has_been_stuck = True
        return unserved

    async def _restart_programs(self) -> bool:
        """Restart all but servers and stubs, and return whether the application then worked at once."""
        services = self.plan.experiment.system.all_services()
        programs = [name for name in self.plan.placement if not (services[name].kind or services[name].stub)]
        # Workers come last. They resume their work at once, and a service that is still down would be a new fault.
        listeners = [name for name in programs if services[name].ready]
        workers = [name for name in programs if not services[name].ready]
        await self._restart(listeners)
        await self._restart(workers)

        unserved = await self._probe(4 * self._wait_limit_ns)
        if unserved:
            self.is_broken = bool(await self._probe(self._timeout_ns))
        return not unserved

    async def _restart(self, services: list[str]) -> None:
        """Kill these services, and wait until they listen again."""
        if not services:
            return
        self.schedule.add(Crash.model_validate({"name": "restart", "target": services, "restart_after": RESTART_AFTER}))
        await self.clock.wait_while(self.schedule.is_busy)
        await self.requests.wait_for_restarts()

    async def _probe(self, timeout_ns: int) -> list[Unserved]:
        """Send rounds of new requests until one round has succeeded and has its effects. Return what still fails."""
        deadline_ns = self.clock.now_ns() + timeout_ns
        wait_ns = self._wait_limit_ns
        answered_rounds: list[list[str]] = []

        def is_any_round_complete() -> bool:
            return any(self.requests.are_complete(keys) for keys in answered_rounds)

        while True:
            probes = [request for operation in self._operations for request in self.requests.new(operation)]
            unserved = await self._send_probes(probes)
            if unserved:
                await self.clock.sleep(BACKOFF_NS)
            else:
                answered_rounds.append([probe.value for probe in probes])
                if await self.requests.read_until(is_any_round_complete, wait_ns):
                    return []
                unserved = [Unserved("The application", "new requests completely", "their effects stayed away.")]
                wait_ns = min(2 * wait_ns, deadline_ns - self.clock.now_ns())  # Many rounds would be a backlog.
            if self.clock.now_ns() >= deadline_ns:
                return unserved

    async def _send_probes(self, probes: list[Invocation]) -> list[Unserved]:
        """Return the probes whose first attempt failed. A retry at another replica would hide a dead one."""
        unserved = []
        for probe in probes:
            first_attempt = await self.requests.send(probe)
            if not first_attempt.is_answer:
                error = ": ".join(str(part) for part in first_attempt.error or ())
                unserved.append(Unserved(probe.node or "", probe.f, error, is_required=True))
        return unserved


Search = Callable[[Trials], Awaitable[None]]
"""Chooses and runs trials after the warm-up."""
