"""Random walks: runs on live nodes in which each step is drawn, as in the simulation modes of TLC and Stateright.

They prove nothing, but they go much deeper than the exhaustive search, draw other random numbers, and keep the message
log for the checks that read it. A bug often needs much of one fault and none of another. So each walk first draws how
likely each kind of step is (A. Groce et al., "Swarm Testing", 2012).
"""

from collections import Counter
from collections.abc import Hashable
from random import Random

from msgspec.structs import replace

from chaosctl.analysis.history.files.search_documents import Step
from chaosctl.search.verify.coverage import BehaviorReader, Coverage, Prefix
from chaosctl.search.verify.exhaustive import Work
from chaosctl.search.verify.live import LiveRun, SentMessage
from chaosctl.search.verify.scope import Scope

LENGTHS = (15, 30, 60, 120)
CRASH_COUNTS = (0, 0, 1, 2, 4)
DUPLICATE_COUNTS = (0, 0, 3, 10)
"""The most that one walk has. Too many would keep the protocol from ever getting far."""

WEIGHT_EXPONENTS = {
    "prompt": (0, 0),
    "request": (-2, 0),
    "late": (-2.5, -1),
    "timers": (-1.7, -0.3),
    "sync": (-2, -0.5),
    "crashes": (-2.5, -1),
    "duplicates": (-2, -1),
}
"""The weight of a kind of step is 10 to the power of a number in this range."""

STEPS_PER_TURN = 5


class RandomWalk:
    """Chooses the steps of one run. Most messages are *prompt*, and arrive before anything else is likely to happen."""

    def __init__(self, scope: Scope, coverage: Coverage, random: Random) -> None:
        self._prefix = coverage.choose(random)
        self._run = LiveRun(scope, self._prefix.seed)
        self._coverage = coverage
        self._behaviors = BehaviorReader()
        self._shown: set[Hashable] = set()
        self._used = self._prefix.used.copy()
        self._random = random
        self._left = Counter(scope.limits._asdict()) - self._used
        self._left["crashes"] = min(self._left["crashes"], random.choice(CRASH_COUNTS))
        self._left["duplicates"] = min(self._left["duplicates"], random.choice(DUPLICATE_COUNTS))
        self._weights = {kind: 10 ** random.uniform(*exponents) for kind, exponents in WEIGHT_EXPONENTS.items()}
        self._writes_first = random.choice((True, False))
        self._late_share = random.choice((0, 0.1, 0.25, 0.5))
        self._slow_share = random.choice((0, 0, 0.1, 0.3))
        self._partition_rate = random.choice((0, 0.03, 0.15))
        self._favors_short_timers = random.choice((True, False))
        self._isolated = ""
        self._pools: dict[str, list[SentMessage]] = {"request": [], "prompt": [], "late": [], "duplicates": []}
        self._known_count = 0

    def walk(self) -> Work[LiveRun]:
        """Take steps until the walk has its length, or nothing more can happen."""
        with self._run:
            for number, known_step in enumerate(self._prefix.steps):
                self._sort_new_messages(late_share=0.8)  # They have been passed over so far.
                self._record(known_step, may_end_prefix=False)
                if number % STEPS_PER_TURN == 0:
                    yield
            self._set_arrived_aside()
            for number in range(self._random.choice(LENGTHS)):
                self._sort_new_messages(self._late_share)
                kinds = self._possible_kinds()
                if not kinds:
                    break
                (kind,) = self._random.choices(kinds, [self._weights[kind] for kind in kinds])
                self._use(kind)
                if step := self._step_of(kind):
                    self._take(step)
                if number % STEPS_PER_TURN == 0:
                    yield
        return self._run

    def _set_arrived_aside(self) -> None:
        for pool in self._pools.values():
            pool[:] = [message for message in pool if not message.arrivals]
        arrived = (message for message in self._run.messages if message.arrivals)
        self._pools["duplicates"] = [each for each in arrived if self._run.scope.may_duplicate(each.step.sender)]

    def _sort_new_messages(self, late_share: float) -> None:
        random, scope = self._random, self._run.scope
        if random.random() < self._partition_rate:
            self._isolated = random.choice(("", *scope.nodes))
        for message in self._run.messages[self._known_count :]:
            if message.step.sender in scope.requests:
                pool = "request"
            elif self._isolated in (message.step.sender, message.step.node) or random.random() < late_share:
                pool = "late"
            else:
                pool = "prompt"
            self._pools[pool].append(message)
        self._known_count = len(self._run.messages)

    def _possible_kinds(self) -> list[str]:
        machines = self._run.machines.values()
        kinds = [kind for kind in ("request", "prompt", "late") if self._next_in(kind)]
        if self._syncing_nodes():
            kinds.append("sync")
        if self._left["timers"] and any(machine.scheduler.timers for machine in machines):
            kinds.append("timers")
        if self._left["duplicates"] and self._next_in("duplicates"):
            kinds.append("duplicates")
        if self._left["crashes"] and kinds:
            kinds.append("crashes")
        return kinds

    def _step_of(self, kind: str) -> Step | None:
        random, run = self._random, self._run
        if kind == "timers":
            return self._timer_step()
        if kind == "sync":
            return Step(random.choice(self._syncing_nodes()), "sync")
        if kind == "crashes":  # A node that is syncing, or has just acted, has the most to forget.
            victims = [random.choice(run.scope.nodes), *(step.node for step in run.steps[-2:])]
            return Step(random.choice(self._syncing_nodes() or victims), "crash")
        message = random.choice(self._favorites(kind) or self._next_in(kind))
        self._pools[kind].remove(message)
        if run.scope.may_duplicate(message.step.sender):
            self._pools["duplicates"].append(message)
        return message.step

    def _next_in(self, kind: str) -> list[SentMessage]:
        """Return the messages of a pool that may arrive next.

        Of an ordered link, that is only the oldest. A later one would lose it, as it still loses a late message.
        """
        if not self._run.scope.has_ordered_links:
            return self._pools[kind]
        oldest: dict[tuple[str, str], SentMessage] = {}
        for message in filter(self._run.may_arrive, self._pools[kind]):
            oldest.setdefault((message.step.sender, message.step.node), message)
        return list(oldest.values())

    def _favorites(self, kind: str) -> list[SentMessage]:
        """Return the messages of a pool that are most likely to matter now, or none to choose among all."""
        pool, scope = self._next_in(kind), self._run.scope
        restarted = [step.node for step in self._run.steps[-3:] if step.kind == "crash"]
        if restarted:  # What a node has forgotten shows when it gets more work.
            return [message for message in pool if message.step.node in restarted]
        if kind == "request" and self._writes_first:
            reads = scope.plan.workload.idempotent
            return [message for message in pool if scope.requests[message.step.sender].invocation.f not in reads]
        if kind == "duplicates" and self._random.choice((True, False)):
            return pool[-3:]
        syncing = self._syncing_nodes()
        return [message for message in pool if message.step.node in syncing] if syncing else []

    def _syncing_nodes(self) -> list[str]:
        return [node for node, machine in self._run.machines.items() if machine.is_syncing]

    def _timer_step(self) -> Step | None:
        steps, weights = [], []
        for machine in self._run.machines.values():
            for step, timer in machine.timer_steps():
                steps.append(step)
                weights.append(1 / (abs(timer.seconds) + 0.001) if self._favors_short_timers else 1)
        return self._random.choices(steps, weights)[0] if steps else None

    def _take(self, step: Step) -> None:
        """Take a step. Now and then, one of its syncs is slow, meets a duplicate, or is cut off by a crash."""
        random, run, left = self._random, self._run, self._left
        if random.random() >= self._slow_share or not (left["slow_syncs"] or left["crashes"]):
            self._record(step)
            return
        is_slow = left["slow_syncs"] > 0
        self._record(replace(step, syncs=random.choice((0, 0, 1))), may_end_prefix=False)
        if run.steps[-1].syncs is None:
            return
        if is_slow:
            self._use("slow_syncs")
        if is_slow and step.kind == "message" and left["duplicates"] and random.random() < 0.5:
            self._use("duplicates")
            self._record(step)
        if left["crashes"] and (not is_slow or random.random() < 0.25):
            self._use("crashes")
            self._record(Step(step.node, "crash"))

    def _use(self, bound: str) -> None:
        self._left[bound] -= 1
        self._used[bound] += 1

    def _record(self, step: Step, *, may_end_prefix: bool = True) -> None:
        """Take a step, and tell the coverage of each behavior that this walk has not shown before."""
        run = self._run
        was_syncing = run.machines[step.node].is_syncing
        run.take(step)
        for behavior in self._behaviors.read(step, run.output, was_syncing=was_syncing):
            if may_end_prefix and behavior not in self._shown:
                self._coverage.note(behavior, Prefix(run.seed, run.steps, self._used))
            self._shown.add(behavior)
