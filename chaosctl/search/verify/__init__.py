"""`chaosctl verify`: a bounded model checker that runs the same code of a pattern as real processes do.

The *bounds* say how many timers, crashes, duplicates and slow syncs a run may have. As in the model checker TLC, the
verdict can be `pass` only if the file names the bounds. Otherwise this is a search for bugs whose bounds grow until the
time is over. How far it gets then depends on the machine, so it ends in `fail` or `unknown`.

The search works on a *model* of the nodes, which leaves out message IDs, true time and chance:

    scope.py              the nodes, a small script for the clients, and the bounds
    machine.py            one node, which moves only when it gets an input (inputs.py)
    order.py              which message may arrive next, if links keep their order
    model.py              each node as a state machine, which is learned by running it (model_machine.py)
    fingerprint.py        tells the states of a node apart, whatever objects it holds (type_rules.py, loop_turns.py)
    self_test.py          tests that fingerprints can do so on this Python
    audit.py              tests that the model has missed no state (also unmodelled_ids.py and shared_variables.py)

It tries every run of that model:

    exhaustive.py         the search and its reductions (states.py, moves.py). Start here.
    transitions.py        all that one node can do next, and what that uses of the bounds (cost.py)
    observations.py       the recording of a run, and what the checks say about it (judge.py)
    histories.py          which runs look the same to the checks
    invariants.py         holds the variables of the nodes against invariants

A violation counts only once it has happened on *live* nodes, which leave out nothing, or in a simulation:

    live.py               runs such nodes along a path through the model (steps.py)
    walks.py              a few runs with random steps
    swarm.py              without named bounds, the random simulations of `explore` on the other cores
    counterexample.py     a violation, shortened and written as an ordinary run
    document.py           the verdict, and what it does not cover (not_varied.py)

This module lets the searches take turns (`work.py`).
"""

import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import psutil

from chaosctl.node.seeds import random_stream
from chaosctl.runner.plan import Plan
from chaosctl.runner.runtimes.guard import GUARD
from chaosctl.runner.runtimes.watchdog import BusyLoop, stop_busy_loops
from chaosctl.search.verify.audit import audit_node
from chaosctl.search.verify.counterexample import BestCounterexample, JudgedRun, judged_run
from chaosctl.search.verify.exhaustive import ExhaustiveSearch, Memo
from chaosctl.search.verify.judge import Judge
from chaosctl.search.verify.loop_turns import counting_turns
from chaosctl.search.verify.model import StateSpace
from chaosctl.search.verify.scope import BoundedSystem, Bounds, CannotVerify
from chaosctl.search.verify.self_test import why_python_is_unfit
from chaosctl.search.verify.steps import steps_of
from chaosctl.search.verify.swarm import Swarm
from chaosctl.search.verify.transitions import Trace
from chaosctl.search.verify.walks import random_run
from chaosctl.search.verify.work import Work, advance
from chaosctl.support import garbage_collector
from chaosctl.support.text import as_sentence

TURNS_PER_ROUND = 5
"""How many turns one task gets in a *round*, after which the swarm gets its turn.

A round must be short, because a worker that has finished its simulations is idle until the round ends.
"""

HEAD_START_ROUNDS = 100
"""The swarm begins only after this many rounds, because starting its workers takes longer than a small search."""

RANDOM_RUNS = 200

MAX_EXHAUSTIVE_OPERATIONS = 3
"""How many operations of a workload's own script are searched: two writes and a read.

We also search with each smaller number of operations, side by side. A search with fewer operations has fewer states, so
its bounds grow to more timers and crashes in the same time.
"""

MAX_FRUITLESS_TIMERS = 6
"""We give up a search whose checks have nothing to compare even with this many timers.

What such a search lacks is an operation, such as a read, so more timers would not help.
"""

AUDITS_PER_NODE = 10
SEEDS_TO_CONFIRM = 30
"""With how many random seeds we try to repeat a violation on live nodes.

The model gives each random draw a fixed value, so live nodes may need several tries to take the same path.
"""

MAX_UNCONFIRMED = 10
"""The exhaustive search is given up after this many violations that live nodes did not repeat."""

ROUNDS_FOR_A_SHORTER_ONE = 600
"""After a counterexample or a failure in the swarm, the exhaustive search has this many rounds for a shorter run."""

SHRINK_OVERTIME_S = 10.0
"""For how long after the deadline we may go on shortening a counterexample."""


class Finished(NamedTuple):
    """An exhaustive search that ended without a violation, and whose model has passed the audit."""

    operations: int
    bounds: Bounds
    states: int
    compared: frozenset[str]
    """The names of the checks that had something to compare in at least one run."""


class Verification:
    """The search of one experiment. Its attributes tell at any time what is known.

    Raises BadInput as `BoundedSystem` does.

    `workers` is the number of cores to keep busy. If it is None, or if the file names bounds, there is no swarm.
    """

    def __init__(self, plan: Plan, workers: int | None = None) -> None:
        plan.experiment.code.activate()
        self.scope = BoundedSystem(plan)
        self.judge = Judge(self.scope)
        self.model = StateSpace(self.scope)
        self.finished: dict[int, Finished] = {}
        """For each number of operations, the finished search with the largest bounds."""
        self.why_untrusted = ""
        """Why the exhaustive search cannot be trusted for this pattern, or "" if it can."""
        self.swarm = Swarm(plan.experiment, workers) if workers and not self.scope.has_named_bounds else None
        self.is_memory_full = False
        self.is_interrupted = False
        self.wall_s = 0.0

        # The checks in `expect.violates` that can judge an unfinished run. Only the swarm can violate the others.
        expected_checks = self.judge.checks.keys() & plan.experiment.expect.violates
        self._play = partial(judged_run, self.scope, self.judge)
        self._best = BestCounterexample(expected_checks, self._play)
        self._memo = Memo(self.model, self.judge)
        self._random = random_stream(plan.seed, "verify")
        self._tasks: deque[Work[None]] = deque()
        """What takes turns in this process: a search for each number of operations, and perhaps random runs."""
        self._searches: dict[int, ExhaustiveSearch] = {}
        """For each number of operations, the latest search. Unlike those in `finished`, it may still be running."""
        self._earlier_state_count = 0  # Of the searches that later ones have replaced.
        self._unconfirmed_count = 0
        self._deadline = 0.0

    @property
    def counterexample(self) -> JudgedRun | None:
        return self._best.run

    @property
    def state_count(self) -> int:
        """The states that all exhaustive searches have visited, finished or not."""
        return self._earlier_state_count + sum(search.state_count for search in self._searches.values())

    @property
    def violated_in_model(self) -> set[str]:
        """The checks that the exhaustive searches have seen violated, whether live nodes have repeated that or not."""
        return {name for search in self._searches.values() for name in search.violated}

    @property
    def has_answer(self) -> bool:
        """Whether a counterexample or the swarm shows a bug, and violates all the checks in `expect.violates`."""
        if self.swarm and self.swarm.has_answer:
            return True
        found = self.counterexample
        # A run that may need a fault which the pattern does not claim to tolerate proves no bug.
        if found is None or self.scope.untolerated_fault(found.steps):
            return False
        return found.violated.issuperset(self.scope.plan.experiment.expect.violates)

    def run(self, seconds: float, max_bytes: int, on_progress: Callable[[], None] = lambda: None) -> None:
        """Search until there is a verdict, the time is over, or KeyboardInterrupt is raised.

        Raises RunError, and BadInput as `Swarm.prepare` does.
        """
        started = time.monotonic()
        self._deadline = started + seconds
        garbage_collector.set_threshold(garbage_collector.SEARCH_THRESHOLD)
        try:
            if self.swarm:
                self.swarm.prepare()  # Its simulation has a watchdog of its own, which would end ours.
            with (
                counting_turns(),
                GUARD,
                stop_busy_loops(
                    get_position=lambda: self.scope.input_count, end=self._give_up, is_interrupted=lambda: False
                ),
                suppress(BusyLoop),
            ):
                self._take_turns(max_bytes, on_progress)
            # The tasks of this process are over, and the swarm gets the rest of the time.
            while self.swarm and not self.has_answer and time.monotonic() < self._deadline:
                self.swarm.wait(self._deadline)
                on_progress()
        except KeyboardInterrupt:
            self.is_interrupted = True
        finally:
            if self.swarm:
                self.swarm.close()
            self.model.close()
            self.wall_s = time.monotonic() - started

    def _give_up(self, why: str) -> None:
        self.why_untrusted = as_sentence(why)
        self._tasks.clear()

    def _take_turns(self, max_bytes: int, on_progress: Callable[[], None]) -> None:
        """Advance the tasks of this process and the swarm in turn, until the tasks have nothing more to do."""
        if why := why_python_is_unfit():
            self._give_up(why)
            return
        self._add_first_tasks()
        process = psutil.Process()
        rounds = 0
        rounds_left = ROUNDS_FOR_A_SHORTER_ONE
        while self._tasks and rounds_left and time.monotonic() < self._deadline:
            rounds += 1
            self._advance_next_task()
            if self._tasks and process.memory_info().rss > max_bytes:
                self.is_memory_full = True
                self._tasks.clear()
            if self.swarm and self.has_answer:
                self.swarm.close()
            elif self.swarm and rounds > HEAD_START_ROUNDS:
                self.swarm.take_turn(self._deadline)
            on_progress()
            # Once we have all that this search can show, it goes on for a while only to find a shorter run.
            # That may be less than an answer, because only the swarm can violate some of the expected checks.
            if self.has_answer or self._best.violates_all_expected:
                rounds_left -= 1

    def _add_first_tasks(self) -> None:
        scope = self.scope
        if scope.is_script_fixed or not scope.requests:
            self._tasks.append(self._grow(len(scope.requests)))
        else:
            most_operations = min(len(scope.requests), MAX_EXHAUSTIVE_OPERATIONS)
            self._tasks.extend(self._grow(operations) for operations in range(1, most_operations + 1))
        # With a script, the swarm draws no new faults, so random runs must try other orders (walks.py).
        if scope.plan.experiment.workload.script and not scope.has_named_bounds:
            self._tasks.append(self._try_random_runs())

    def _advance_next_task(self) -> None:
        """Give the next task its turns. If it cannot go on, see whether a shared variable is the cause."""
        work = self._tasks.popleft()
        try:
            if advance(work, TURNS_PER_ROUND):
                self._tasks.append(work)
        except CannotVerify as error:  # The swarm needs no model, so it may still find a violation.
            self._give_up(str(error))
            try:
                self.model.shared_variables.require_unchanged()
            except CannotVerify as cause:
                self._give_up(str(cause))

    def _grow(self, operations: int) -> Work[None]:
        """Search the runs of this many operations again and again, with larger bounds each time."""
        bounds: Bounds | None = Bounds()
        while bounds is not None:
            search = yield from self._search(operations, bounds)
            yield from self._test_what_the_model_lacks(bounds)
            # Only now do the bounds count. Otherwise a slow machine could run out of time before those tests, and pass
            # a pattern that fails on a fast machine.
            if not search.violated:
                self.finished[operations] = Finished(operations, bounds, search.state_count, frozenset(search.passed))
            # If the very first search gets nowhere without a timer, the protocol probably begins with an election. We
            # add a search without operations, because an election alone may be small enough to finish.
            is_first = operations == 1 and bounds == Bounds()
            if is_first and self._needs_timer(search) and not self.scope.is_script_fixed:
                self._tasks.append(self._grow(operations=0))
            bounds = self._next_bounds(search)

    def _search(self, operations: int, bounds: Bounds) -> Work[ExhaustiveSearch]:
        """Run one exhaustive search to its end, and return it.

        We start over whenever the `Memo` becomes obsolete, as when a check reads an event that we have ignored so far.
        """
        while True:
            if self._memo.is_obsolete:
                self._memo = Memo(self.model, self.judge)
            if operations in self._searches:
                self._earlier_state_count += self._searches[operations].state_count
            memo = self._memo  # Another task may replace it while we pause.
            search = self._searches[operations] = ExhaustiveSearch(memo, operations, bounds)
            yield from search.run(self._confirm)
            if not memo.is_obsolete:
                return search

    def _test_what_the_model_lacks(self, bounds: Bounds) -> Work[None]:
        """Raise CannotVerify if the model misses some state. Before a pass, also try chance and the message log."""
        scope = self.scope
        for node in scope.nodes * AUDITS_PER_NODE:
            audit_node(self.model, node, self._random)
            yield
        self.model.shared_variables.require_unchanged()
        is_last = scope.has_named_bounds and bounds == scope.limits
        if is_last and (self.model.draws_numbers or self.judge.message_readers):
            yield from self._try_random_runs()

    def _next_bounds(self, search: ExhaustiveSearch) -> Bounds | None:
        """Return the bounds to try after this search, or None if it was the last."""
        bounds = search.bounds
        if not self._needs_timer(search):
            return bounds.grown(self.scope.limits)
        if bounds.timers == MAX_FRUITLESS_TIMERS and not self.scope.is_script_fixed:
            return None
        return bounds._replace(timers=bounds.timers + 1)

    def _needs_timer(self, search: ExhaustiveSearch) -> bool:
        """Return whether the protocol has not got far enough for any check. A timer may then help, but no fault."""
        return self.scope.own_checks.isdisjoint(search.passed) and search.bounds.timers < self.scope.limits.timers

    def _confirm(self, violated: frozenset[str], find_path: Work[Trace]) -> Work[None]:
        """Repeat a violation of the model on live nodes. If that fails too often, raise CannotVerify."""
        if not self._best.wants(violated):
            return
        steps = steps_of(self.model, (yield from find_path))
        for seed in range(SEEDS_TO_CONFIRM if self.model.draws_numbers else 1):
            run = self._play(seed, steps)
            if run.violated & violated:
                self._offer(run, violated)
                return
            yield
        self.why_untrusted = (
            f"The search found a run that violates {', '.join(sorted(violated))}, but could not reproduce it with "
            "an accurate clock and real random numbers. The protocol may legitimately rely on timing or randomness, "
            "as a lease does, so this proves no bug. Test it with `chaosctl explore`, which simulates both."
        )
        self._unconfirmed_count += 1
        if self._unconfirmed_count == MAX_UNCONFIRMED:
            raise CannotVerify(self.why_untrusted)

    def _try_random_runs(self) -> Work[None]:
        for _ in range(RANDOM_RUNS):
            run = random_run(self.scope, self._random)
            violated, _ = self.judge.judge(run.log.finish(), has_messages=True)
            if violated and self._best.wants(violated):
                self._offer(JudgedRun(run.seed, run.steps, violated), violated)
            yield

    def _offer(self, found: JudgedRun, wanted_for: frozenset[str]) -> None:
        self.model.shared_variables.require_unchanged()
        self._best.offer(found, wanted_for, self._deadline + SHRINK_OVERTIME_S)
