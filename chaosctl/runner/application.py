"""Watches the effects of an application: before the run, after each fault, and at the end.

Late is not lost. A job queue may bring work back after minutes, and then sometimes twice. So the final wait ends early
only if the `pending` queries show that no work is left. The check `effects` judges the last reading.
"""

import math
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

import msgspec

from chaosctl.errors import RunError
from chaosctl.experiment.model import Experiment
from chaosctl.history.effects import Attempt, Contract, EffectsRead, Ending, FinalReading, Reading, Trace, trace_ids
from chaosctl.history.event_types.runner import Died
from chaosctl.history.records import Operation, Unserved
from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.runner.clock import RunClock
from chaosctl.runner.journal import Journal
from chaosctl.runner.plan import Plan
from chaosctl.runner.queries import Queries
from chaosctl.verdict.liveness import MIN_DELAY_SHARE
from chaosctl.verdict.machine import lost_to_delays_ns
from chaosctl.workloads.clients import Clients
from chaosctl.workloads.workload import Invocation

READ_INTERVAL_NS = 250_000_000

MAX_EARLY_EXITS = 3
"""Before the first fault, a program may fail and restart, such as while another one declares its queue."""


@dataclass
class Application:
    """Follows the requests of clients, and waits for their effects."""

    plan: Plan
    queries: Queries
    clients: Clients
    journal: Journal
    clock: RunClock
    finish_operations: Callable[[], Awaitable[None]]
    traces: list[Trace] = field(default_factory=list)
    """What `refresh` has read last."""
    never_stored: list[str] = field(default_factory=list)
    """As in `FinalReading`."""
    _attempts: list[Attempt] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._contracts = contracts_of(self.plan.experiment)
        self._timeout_ns = round(self.plan.recovery_timeout * 1e9)
        self._deadline_ns = round((self.plan.experiment.expect.deadline or 0) * 1e9)

    def saw_outcome(self, invocation: Invocation, _node: str, sent_ns: int, row: Operation) -> None:
        self._attempts.append(Attempt(invocation.value, 0 if self.journal.zero_ns is None else sent_ns, row))

    async def preflight(self) -> None:
        """Try each query and operation without faults. Raises RunError, so that a wrong file never gets a verdict."""
        await self.queries.ignore_existing_ids()
        system = self.plan.experiment.system
        for name, service in system.all_services().items():
            for operation in service.operations:
                await self._succeed_once(operation, ".".join((*system.path_of(name), "operations", operation)))
        await self._wait_for_first_effects()
        if error := (await self.queries.read()).error:
            raise RunError(error)

    async def wait_for_new_effects(self, since_ns: int, timeout_ns: int) -> list[Unserved]:
        """Wait until operations sent after a fault have effects. Otherwise a later crash could heal a stuck worker."""
        self.plan.workload.is_holding = True  # At the full rate, a slow worker would never catch up.
        problem = await self._wait_for_outcomes(since_ns, max(timeout_ns, self._deadline_ns))
        self.plan.workload.is_holding = False
        unserved = Unserved("The application", "new operations completely", problem, is_final=False, is_required=False)
        return [unserved] if problem else []

    async def refresh(self) -> bool:
        """Read the effects into `traces`, and return whether all queries worked."""
        reading = await self.queries.read(with_pending=False)
        if not reading.error:
            self.traces = self._traces(reading)
        return not reading.error

    def surplus(self) -> dict[str, int]:
        """Return the number of IDs less that of requests, for each operation whose IDs the application chooses."""
        ids = Counter(trace.operation for trace in self.traces)
        sent = Counter({attempt.key: attempt.row.f for attempt in self._attempts}.values())
        return {f: ids[f] - sent[f] for f, contract in self._contracts.items() if contract.has_id_in_answer}

    async def read_finally(self) -> None:
        """Wait until the application has finished its work or the time is up, and record the last reading."""
        since_ns = self.clock.now_ns()
        wait = FinalWait(since_ns, round(self.plan.settle * 1e9), self._timeout_ns, self._deadline_ns)
        while True:
            asked_ns, reading = self.clock.now_ns(), await self.queries.read()
            incomplete = sum(trace.is_incomplete for trace in self._traces(reading))
            if ending := wait.ending(reading, incomplete, asked_ns, self._machine_delays()):
                break
            await self.clock.sleep(READ_INTERVAL_NS)
        final = FinalReading(self._contracts, reading, ending, since_ns, asked_ns, self.never_stored, wait.overtime_ns)
        self.journal.event(EffectsRead, final=final)

    def _machine_delays(self) -> list[tuple[int, int]]:
        """Return the start in run time and the length of each wait for a processor."""
        zero_ns = self.journal.zero_ns or 0
        return [(start_ns - zero_ns, length_ns) for start_ns, length_ns in self.journal.runtime.peek_delays()]

    async def _succeed_once(self, operation: str, key: str) -> None:
        deadline_ns = self.clock.now_ns() + self._timeout_ns
        while True:
            invocation = self.plan.workload.scripted(operation, None)
            self.clients.script(msgspec.structs.replace(invocation, extra={"preflight": {}}))
            await self.finish_operations()
            if not (error := self._attempts[-1].row.error):
                return
            if error[0] == error_name(ErrorCode.NOT_SUPPORTED) or self.clock.now_ns() >= deadline_ns:
                why = "no answer within workload.timeout" if error[0] == "net-timeout" else error[-1]
                raise RunError(f"{key}: {why}")
            await self.clock.sleep(READ_INTERVAL_NS)

    async def _wait_for_first_effects(self) -> None:
        """Raise RunError at the timeout, or earlier if nothing is pending, or a program keeps exiting."""
        since_ns, settle_ns = self.clock.now_ns(), round(self.plan.settle * 1e9)
        wait = FinalWait(since_ns, settle_ns, self._timeout_ns, self._deadline_ns)
        earlier_problems = self.journal.problems.copy()
        while problem := await self._wait_for_outcomes(0, READ_INTERVAL_NS):
            problems, now_ns = self.journal.problems - earlier_problems, self.clock.now_ns()
            exits, node = max((problems[node, Died.event_name()], node) for node in self.plan.nodes)
            keeps_exiting = exits >= MAX_EARLY_EXITS and now_ns - since_ns >= settle_ns
            is_idle = wait.ending(await self.queries.read(), incomplete=1, now_ns=now_ns) == "idle"
            if keeps_exiting or is_idle or now_ns - since_ns >= max(self._timeout_ns, self._deadline_ns):
                advice = f"{node} exited: see its stderr.log." if exits else "Check the queries and the logs."
                waited = f"{(now_ns - since_ns) / 1e9:.0f} s" + (" with nothing pending and" if is_idle else "")
                raise RunError(f"effects were missing after {waited} without any fault: {problem} {advice}")

    async def _wait_for_outcomes(self, since_ns: int, timeout_ns: int) -> str:
        """Wait until one operation of each kind, sent since then, has an outcome. Return what is missing, or "".

        The timeout starts again whenever an earlier operation gets its outcome: the new ones may be behind a backlog.
        """
        deadline_ns, most_done = self.clock.now_ns() + timeout_ns, 0
        while True:
            reading = await self.queries.read(with_pending=False)
            sent = [(trace.attempt.sent_ns, trace) for trace in self._traces(reading) if trace.attempt]
            done = sum(trace.outcome is not None for sent_ns, trace in sent if sent_ns < since_ns)
            if done > most_done:
                deadline_ns, most_done = self.clock.now_ns() + timeout_ns, done
            recent = [trace for sent_ns, trace in sent if sent_ns >= since_ns]
            working = {trace.operation for trace in recent if trace.outcome is not None}
            stuck = [trace for trace in recent if trace.is_acknowledged and trace.operation not in working]
            problem = _describe(stuck[0], reading) if stuck else reading.error
            if not problem or self.clock.now_ns() >= deadline_ns:
                return problem
            await self.clock.sleep(READ_INTERVAL_NS)

    def _traces(self, reading: Reading) -> list[Trace]:
        return [] if reading.error else trace_ids(self._contracts, self._attempts, reading)


class FinalWait:
    """Decides when to stop reading. `deadline_ns` counts from `since_ns`, and is 0 if the file has none."""

    def __init__(self, since_ns: int, settle_ns: int, timeout_ns: int, deadline_ns: int) -> None:
        self._settle_ns, self._timeout_ns, self._deadline_ns = settle_ns, timeout_ns, deadline_ns
        self._since_ns = self._changed_ns = self._progress_ns = since_ns
        self._previous: Reading | None = None
        self._least_work = math.inf
        self._due_ns: int | None = None  # When the wait would have ended on a quiet machine.
        self.overtime_ns = 0

    def ending(
        self, reading: Reading, incomplete: int, now_ns: int, delays: Sequence[tuple[int, int]] = ()
    ) -> Ending | None:
        """Take the next reading with its number of incomplete IDs. Return why the wait is over, or None.

        `delays` are those of the machine, by start and length. An effect counts as lost only after enough undisturbed
        time, so the wait makes up for them, by at most the timeout.
        """
        ending = self._ending_on_quiet_machine(reading, incomplete, now_ns)
        if ending != "idle" or not incomplete:
            self._due_ns = None
            self.overtime_ns = 0
            return ending

        if self._due_ns is None:
            self._due_ns = now_ns
        self.overtime_ns = now_ns - self._due_ns
        min_delay_ns = MIN_DELAY_SHARE * (self._due_ns - self._since_ns)
        lost_ns = lost_to_delays_ns(delays, self._since_ns, now_ns, min_delay_ns)
        return ending if self.overtime_ns >= min(lost_ns, self._timeout_ns) else None

    def _ending_on_quiet_machine(self, reading: Reading, incomplete: int, now_ns: int) -> Ending | None:
        # The queries are no snapshot: work may move from one to another between them. So one idle reading is too few.
        is_stable = reading == self._previous and now_ns - self._changed_ns >= self._settle_ns
        if reading != self._previous:
            self._previous, self._changed_ns = reading, now_ns
        if not reading.error and (work := incomplete + sum(reading.pending.values())) < self._least_work:
            self._least_work, self._progress_ns = work, now_ns

        if reading.is_idle and is_stable and not (incomplete and self._deadline_ns):
            return "idle"
        stalled_ns = now_ns - self._progress_ns
        if not self._deadline_ns:
            return "timeout" if stalled_ns >= self._timeout_ns + self._settle_ns else None
        if now_ns - self._since_ns < self._deadline_ns:
            return None
        return "backlog" if stalled_ns < min(self._settle_ns, self._deadline_ns // 2) else "deadline"


def contracts_of(experiment: Experiment) -> dict[str, Contract]:
    """Return the contract of each operation that has effects. Without named outcomes, it needs all its effects."""
    expect, contracts = experiment.expect, {}
    for operation, request in experiment.system.operations().items():
        if effects := [name for name, effect in expect.effects.items() if effect.operation in (None, operation)]:
            outcomes = {name: parts for name, parts in expect.outcomes.items() if set(parts) <= set(effects)}
            once = [name for name in effects if expect.effects[name].times == "exactly-once"]
            contracts[operation] = Contract(effects, once, outcomes or {"": effects}, bool(request.answer))
    return contracts


def _describe(trace: Trace, reading: Reading) -> str:
    """Say which effects lack an ID, with a sample of their rows: a query may return the wrong column."""
    lacking = [
        f"expect.effects.{effect} lists " + (f"only others, such as {ids[0][:40]!r}" if ids else "nothing")
        for effect, ids in reading.effects.items()
        if trace.counts.get(effect) == 0
    ]
    return f"{trace.operation} {trace.id} was acknowledged, but {' and '.join(lacking) or 'it fits no outcome'}."
