"""`chaosctl verify`: a bounded model checker that runs the same code of a pattern as real processes do.

    scope.py            the nodes, a small script for the clients, and the bounds
    machine.py          one node, which moves only when it gets an input
    model.py            each node as a state machine, whose states `fingerprint.py` tells apart
    left_out_ids.py     notices when a role uses the ID of a message, which the model leaves out
    order.py            which message may arrive next, if links keep their order
    exhaustive.py       every run of those state machines within the bounds. Start here.
    invariants.py       the same search, which also holds the variables of the nodes against invariants
    seeds.py            without named bounds, the swarm on the other cores. It goes deeper, and proves nothing.
    walks.py            a few random runs, where the seeds cannot help
    observations.py     the recording of a run, and what the checks say about it
    live.py             the same steps on nodes from which nothing is left out
    counterexample.py   a violation, shortened and written as an ordinary run
    document.py         the verdict, and what it does not cover

The *bounds* say how many timers, crashes, duplicates and slow syncs a run may have. As in the model checker TLC, the
verdict can be `pass` only if the file names the bounds. Otherwise this is a search for bugs whose bounds grow until the
time is over. How far it gets then depends on the machine, so it ends in `fail` or `unknown`.

The search works on a *model* of the nodes, which leaves out message IDs, true time and chance. So we repeat each
violation on *live* nodes, which leave out nothing, and an *audit* tests that the model has missed no state. Meanwhile,
other cores may run *seeds*, which are the random simulations of `explore`.

This module lets the searches take turns. A turn of the exhaustive search is an amount of work and not of time, so a
faster machine finds the same things in the same order. Only whether a seed fails first depends on the machine.
"""

import time
from collections import Counter, deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import NamedTuple

import psutil

from chaosctl.node.seeds import random_stream
from chaosctl.runner.plan import Plan
from chaosctl.runner.runtimes.guard import GUARD
from chaosctl.runner.runtimes.watchdog import BusyLoop, stop_busy_loops
from chaosctl.search.verify.counterexample import JudgedRun, judged_run, shrinking, steps_of
from chaosctl.search.verify.exhaustive import ExhaustiveSearch, Memo, Trace, Work
from chaosctl.search.verify.invariants import SearchWithInvariants
from chaosctl.search.verify.model import StateSpace
from chaosctl.search.verify.observations import Judge
from chaosctl.search.verify.scope import BoundedSystem, Bounds, CannotVerify
from chaosctl.search.verify.seeds import Seeds
from chaosctl.search.verify.walks import random_run
from chaosctl.support import garbage_collector
from chaosctl.support.text import as_sentence

TURNS_PER_ROUND = 5
"""How many turns one exhaustive search gets in a *round*, after which the seeds get their turn.

A round must be short, because a worker that has finished its seeds is idle until the round ends.
"""

HEAD_START_ROUNDS = 100
"""The seeds begin only after this many rounds, because starting their workers takes longer than a small search."""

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
MAX_COUNTEREXAMPLES = 20
"""How many counterexamples of each score we shorten. One is not enough, as each shrinks only to a local minimum."""

ROUNDS_FOR_A_SHORTER_ONE = 600
"""After a counterexample or a failed seed, the exhaustive search looks for a shorter run for this many rounds."""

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

    `workers` is the number of cores to keep busy. If it is None, or if the file names bounds, no seeds are run.
    """

    def __init__(self, plan: Plan, workers: int | None = None) -> None:
        plan.experiment.code.activate()
        self.scope = BoundedSystem(plan)
        self.judge = Judge(self.scope)
        self.model = StateSpace(self.scope)
        self.finished: dict[int, Finished] = {}
        """For each number of operations, the finished search with the largest bounds."""
        self.counterexample: JudgedRun | None = None
        self.doubt = ""
        """Why the exhaustive search cannot be trusted for this pattern, or "" if it can."""
        self.seeds = Seeds(plan.experiment, workers) if workers and not self.scope.has_named_bounds else None
        self.is_memory_full = False
        self.is_interrupted = False
        self.wall_s = 0.0

        # The checks in `expect.violates` that can judge an unfinished run. Only the seeds can violate the others.
        self._expected_checks = self.judge.checks.keys() & plan.experiment.expect.violates
        self._play = partial(judged_run, self.scope, self.judge)
        self._memo = Memo(self.model, self.judge)
        self._random = random_stream(plan.seed, "verify")
        self._exhaustive_work: deque[Work[None]] = deque()
        self._searches: dict[int, ExhaustiveSearch] = {}
        self._earlier_state_count = 0
        self._shortened_by_score: Counter[int] = Counter()
        self._unconfirmed_count = 0
        self._deadline = 0.0

    @property
    def state_count(self) -> int:
        """The states that all exhaustive searches have visited, finished or not."""
        return self._earlier_state_count + sum(search.state_count for search in self._searches.values())

    @property
    def suspected(self) -> set[str]:
        """The checks that the exhaustive searches have seen violated, whether live nodes have repeated that or not."""
        return {name for search in self._searches.values() for name in search.violated}

    @property
    def has_answer(self) -> bool:
        """Whether a counterexample or a seed shows a bug, and violates all the checks in `expect.violates`."""
        if self.seeds and self.seeds.has_answer:
            return True
        found = self.counterexample
        # A run that may need a fault which the pattern does not claim to tolerate proves no bug.
        if found is None or self.scope.untolerated_fault(found.steps):
            return False
        return found.violated.issuperset(self.scope.plan.experiment.expect.violates)

    def run(self, seconds: float, max_bytes: int, on_progress: Callable[[], None] = lambda: None) -> None:
        """Search until there is a verdict, the time is over, or KeyboardInterrupt is raised.

        Raises RunError, and BadInput as `Seeds.prepare` does.
        """
        started = time.monotonic()
        self._deadline = started + seconds
        garbage_collector.set_threshold(garbage_collector.SEARCH_THRESHOLD)
        try:
            if self.seeds:
                self.seeds.prepare()  # Its simulation has a watchdog of its own, which would end ours.
            with (
                GUARD,
                stop_busy_loops(lambda: self.scope.input_count, self._give_up, lambda: False),
                suppress(BusyLoop),
            ):
                self._take_turns(max_bytes, on_progress)
            while self.seeds and not self.has_answer and time.monotonic() < self._deadline:
                self.seeds.wait(self._deadline)
                on_progress()
        except KeyboardInterrupt:
            self.is_interrupted = True
        finally:
            if self.seeds:
                self.seeds.close()
            self.model.close()
            self.wall_s = time.monotonic() - started

    def _give_up(self, why: str) -> None:
        self.doubt = as_sentence(why)
        self._exhaustive_work.clear()

    def _take_turns(self, max_bytes: int, on_progress: Callable[[], None]) -> None:
        """Advance the exhaustive search and the seeds, until the exhaustive search has nothing more to do."""
        scope = self.scope
        if scope.is_script_fixed or not scope.requests:
            self._exhaustive_work.append(self._grow(len(scope.requests)))
        else:
            most_operations = min(len(scope.requests), MAX_EXHAUSTIVE_OPERATIONS)
            self._exhaustive_work.extend(self._grow(operations) for operations in range(1, most_operations + 1))
        # With a script, the seeds draw no new faults, so random runs must try other orders (walks.py).
        if scope.plan.experiment.workload.script and not scope.has_named_bounds:
            self._exhaustive_work.append(self._try_random_runs())
        process = psutil.Process()
        rounds = 0
        rounds_left = ROUNDS_FOR_A_SHORTER_ONE
        while self._exhaustive_work and rounds_left and time.monotonic() < self._deadline:
            rounds += 1
            self._advance_exhaustive_search()
            if self._exhaustive_work and process.memory_info().rss > max_bytes:
                self.is_memory_full = True
                self._exhaustive_work.clear()
            if self.seeds and self.has_answer:
                self.seeds.close()
            elif self.seeds and rounds > HEAD_START_ROUNDS:
                self.seeds.take_turn(self._deadline)
            on_progress()
            # Once we have all that this search can show, it goes on for a while only to find a shorter run.
            if self.has_answer or (self.counterexample and self._expected_checks <= self.counterexample.violated):
                rounds_left -= 1

    # The exhaustive search.

    def _advance_exhaustive_search(self) -> None:
        """Give the next search its turns. If it cannot go on, see whether a shared variable is the cause."""
        work = self._exhaustive_work.popleft()
        try:
            if _advance(work, TURNS_PER_ROUND):
                self._exhaustive_work.append(work)
        except CannotVerify as error:  # The seeds need no model, so they may still find a violation.
            self._give_up(str(error))
            try:
                self.model.shared_variables.require_unchanged()
            except CannotVerify as cause:
                self._give_up(str(cause))

    def _grow(self, operations: int) -> Work[None]:
        """Search the runs of this many operations again and again, with larger bounds each time.

        After each search we audit the model, and note the bounds as finished if nothing was violated. We then raise the
        lowest bound, or the bound on timers if no check has had anything to compare yet.
        """
        scope = self.scope
        bounds: Bounds | None = Bounds()
        while bounds is not None:
            search = yield from self._search(operations, bounds)
            for node in scope.nodes * AUDITS_PER_NODE:
                self.model.audit(node, self._random)
                yield
            self.model.shared_variables.require_unchanged()
            is_last = scope.has_named_bounds and bounds == scope.limits
            if is_last and (self.model.draws_numbers or self.judge.message_readers):
                # Random runs test what the model lacks: real random numbers, and the message log. They must come before
                # the bounds count as finished. Otherwise a slow machine could run out of time here, and pass a pattern
                # that fails on a fast machine.
                yield from self._try_random_runs()
            if not search.violated:
                self.finished[operations] = Finished(operations, bounds, search.state_count, frozenset(search.passed))
            # If the protocol has not got far enough for any check, it waits for a timer, and faults would not help.
            needs_timer = scope.own_checks.isdisjoint(search.passed) and bounds.timers < scope.limits.timers
            if not needs_timer:
                bounds = bounds.grown(scope.limits)
                continue
            if not scope.is_script_fixed:
                # The very first search got nowhere without a timer, so the protocol probably begins with an election.
                # We add a search without operations, because an election alone may be small enough to finish.
                if operations == 1 and bounds == Bounds():
                    self._exhaustive_work.append(self._grow(operations=0))
                if bounds.timers == MAX_FRUITLESS_TIMERS:
                    return
            bounds = bounds._replace(timers=bounds.timers + 1)

    def _search(self, operations: int, bounds: Bounds) -> Work[ExhaustiveSearch]:
        """Run one exhaustive search to its end, and return it. We start over whenever the `Memo` becomes stale."""
        while True:
            if self._memo.is_stale:
                self._memo = Memo(self.model, self.judge)
            if operations in self._searches:
                self._earlier_state_count += self._searches[operations].state_count
            search_class = SearchWithInvariants if self.scope.pattern.invariants else ExhaustiveSearch
            search = self._searches[operations] = search_class(self._memo, operations, bounds)
            if (yield from search.run(self._confirm)):
                return search

    def _confirm(self, violated: frozenset[str], find_path: Work[Trace]) -> Work[None]:
        """Repeat a violation of the model on live nodes. If that fails too often, raise CannotVerify."""
        if not self._is_of_interest(violated):
            return
        steps = steps_of(self.model, (yield from find_path))
        for seed in range(SEEDS_TO_CONFIRM if self.model.draws_numbers else 1):
            run = self._play(seed, steps)
            if run.violated & violated:
                self._shorten_and_keep(run, violated)
                return
            yield
        self.doubt = (
            f"The search found a run that violates {', '.join(sorted(violated))}, but could not repeat it with a true "
            "clock and real random numbers. The protocol may rightly rely on time or chance, as a lease does, so this "
            "proves no bug. Test it with `chaosctl explore`, which simulates both."
        )
        self._unconfirmed_count += 1
        if self._unconfirmed_count == MAX_UNCONFIRMED:
            raise CannotVerify(self.doubt)

    def _try_random_runs(self) -> Work[None]:
        for _ in range(RANDOM_RUNS):
            run = random_run(self.scope, self._random)
            violated, _ = self.judge.judge(run.log.finish(), has_messages=True)
            if violated and self._is_of_interest(violated):
                self._shorten_and_keep(JudgedRun(run.seed, run.steps, violated), violated)
            yield

    # Choosing the counterexample. We prefer the run that violates the most checks in `expect.violates`, and among
    # equals the shortest.

    def _score(self, violated: frozenset[str]) -> int:
        """Return 0 without a violation, and otherwise 1 plus the number of expected checks that are violated."""
        if not violated:
            return 0
        return 1 + len(self._expected_checks & violated)

    def _best_first(self, run: JudgedRun) -> tuple[int, tuple[int, int]]:
        return -self._score(run.violated), run.size

    def _is_of_interest(self, violated: frozenset[str]) -> bool:
        score = self._score(violated)
        best_score = self._score(self.counterexample.violated) if self.counterexample else 0
        return score >= best_score and self._shortened_by_score[score] < MAX_COUNTEREXAMPLES

    def _shorten_and_keep(self, found: JudgedRun, suspected: frozenset[str]) -> None:
        """Shorten a counterexample, and keep it if it is the best so far.

        `suspected` is what the search saw violated, which may differ from what live nodes did. We count the attempt
        under that score, because `_is_of_interest` is asked before live nodes run.
        """
        self.model.shared_variables.require_unchanged()
        self._shortened_by_score[self._score(suspected)] += 1
        score = self._score(found.violated)
        for run in shrinking(found, self._play, lambda attempt: self._score(attempt.violated) >= score):
            if self.counterexample is None or self._best_first(run) < self._best_first(self.counterexample):
                self.counterexample = run
            if time.monotonic() > self._deadline + SHRINK_OVERTIME_S:
                return


def _advance(work: Work[None], turns: int) -> bool:
    """Give some work its turns, and return whether more of it may be left."""
    return len(list(islice(work, turns))) == turns
