"""Visits every run of a `StateSpace` within some bounds, and runs the checks on each distinct run.

As in Lamport's specification of Paxos, the network is the set of all messages that were ever sent. Each of them may
arrive at any later time, or never, which covers loss, delay and reordering. A set of messages is stored as an integer,
with one bit for each message.

In a *transition*, one node handles one input. It may send messages, and cause *observations*, which are what a check
can read, such as an event or an answer. Its *cost* is what it uses of the bounds, such as one timer, and the *budget*
is what is left of them.

On this network, a transition of one node never prevents a transition of another, and three reductions follow from that.
None of them loses anything that a check could read. They also hold if links keep their order, because that order is a
part of the nodes' states (order.py).

1. A transition is *silent* if it sends nothing new, and has no observations, as when a proposer counts its first
   promise. No other node can tell when it happened. So the search takes only *moves*: any silent transitions of one
   node, followed by a visible one. This is a partial-order reduction.
2. A node may make the same move in several ways, such as with the promises of n3 and n4, or with those of n4 and n5.
   Nobody else can tell which, so one state of the search has a *set* of candidates for each node. Any choice of one
   candidate per node is a state of the system. This is the subset construction of automata theory. A state is skipped
   if another with the same messages and the same history has all its candidates.
3. If a node can send something and remain as it is, as with a refusal, that is the only move taken from there. More
   messages only allow more. For the same reason, a timer never fires if it would only end a task with nothing to do.

The *level* of a state is its number of messages and observations, and each move raises it. So the search goes through
the states level by level, and can forget each level when it is done (the sweep-line method). The first violation that
it meets is among the smallest.
"""

from collections import defaultdict
from collections.abc import Callable, Generator, Iterator
from functools import cache
from typing import NamedTuple, TypeVar

from chaosctl.analysis.checks.check import Timing
from chaosctl.analysis.history.files.recorder import Recorder
from chaosctl.search.verify.fingerprint import VALUE_BYTES
from chaosctl.search.verify.machine import check_sync_count
from chaosctl.search.verify.model import (
    FIRST_POINT,
    FIRST_TIMER,
    RESTART,
    SYNC,
    Input,
    NodeState,
    StateSpace,
    passing_variables,
)
from chaosctl.search.verify.observations import STEP_NS, CheckVerdicts, Judge, NodeObservation, RunLog
from chaosctl.search.verify.scope import Bounds

T = TypeVar("T")

Work = Generator[None, None, T]
"""A computation that pauses about every millisecond, so that several can take turns and a deadline can end them."""

CANDIDATES_PER_TURN = 100

Cost = int
"""Four counts in one integer, a byte for each of the `Bounds`. For example, `2 * TIMER + CRASH` is 0x0102.

This lets a single operation add or compare all four counts.
"""

TIMER = 1
CRASH = 1 << 8
DUPLICATE = 1 << 16
SLOW_SYNC = 1 << 24

_CRASH_AND_SLOW_SYNC_BYTES = 0xFF * CRASH + 0xFF * SLOW_SYNC
_HIGH_BITS = 0x80808080


def _fits(cost: Cost, budget: Cost) -> bool:
    """Return whether each of the four counts in `cost` is at most the same count in `budget`.

    We set the high bit of each byte of the budget, and subtract. A byte loses that bit only if its cost is too high.
    """
    return ((budget | _HIGH_BITS) - cost) & _HIGH_BITS == _HIGH_BITS


class Transition(NamedTuple):
    """An input with the syncs that follow it. It ends when the disk is idle, or in a sync that is slow."""

    inputs: tuple[Input, ...]
    message: int
    """The bit of the message that arrives, or 0."""
    after: NodeState
    sent: int
    """The set of messages that the node sends."""
    observations: tuple[NodeObservation, ...]
    cost: Cost


Candidate = tuple[NodeState, int, Cost]
"""A state that a node may be in, the messages on which it has acted, and its *debt*.

A move takes from the budget only the cost of the cheapest way to make it. If the node reached this candidate in a more
expensive way, such as with one more timer, the difference is its debt. The debt is added to the cost of the next move
that starts from this candidate.

For example, n1 may send the same message at once, or after a timer has silently changed it. The move costs nothing, and
has two candidates: the first without debt, and the second with a debt of one `TIMER`.
"""

Effect = tuple[int, tuple[NodeObservation, ...]]
"""What others can see of a move: the new messages, and the observations."""

History = tuple[int, ...]
"""All that the checks can tell about a run, as `(moves, global_order, *node_orders)`.

Checks differ in how much of the order they need (`Timing`), and each part serves one kind of check. `moves` has a bit
for the observations of each move, in no order. `global_order` stands for the sequence of observations across all nodes,
and each of `node_orders` for the sequence at one node. `Memo` gives each distinct sequence a number.
"""


class NodeMove(NamedTuple):
    """A *move*: all ways in which a node can have one effect at one cost. `candidates` are the states they lead to."""

    effect: Effect
    cost: Cost
    candidates: frozenset[Candidate]


class State(NamedTuple):
    """A state of the search, with the move of one node that has led to it."""

    sent: int
    history: History
    candidates: tuple[frozenset[Candidate], ...]
    """For each node, the set of its candidates."""
    budget: Cost
    before: "State | None" = None
    mover: int = 0
    """The index of the node whose move has led here from `before`."""
    effect: Effect = (0, ())

    def covers(self, other: "State") -> bool:
        """Return whether this state can do all that another with the same messages and history can."""
        return _fits(other.budget, self.budget) and all(map(frozenset.issuperset, self.candidates, other.candidates))


Trace = list[tuple[NodeState, tuple[Input, ...]]]
"""The transitions of one run, each as the state of its node before, and the inputs."""

_Links = dict[Candidate, tuple[Candidate, Transition] | None]
"""For each candidate, the previous candidate and the transition from there. None if the node began in it."""


class Memo:
    """Caches the transitions of nodes and the verdicts of checks, which searches with different bounds can share.

    It becomes *stale* when a check reads a kind of event that it has not read before, because a silent transition may
    then be visible. It also becomes stale when a node first reads its clock, because the model then starts that node
    anew.
    """

    def __init__(self, model: StateSpace, judge: Judge) -> None:
        self.model = model
        self.judge = judge
        self.reads = dict(judge.reads)
        self.unstarted = dict(model.unstarted)
        self.judgements: dict[object, CheckVerdicts] = {}
        self._is_in_global_order = cache(self.reads[Timing.GLOBAL_ORDER].includes)
        self._is_in_node_order = cache(self.reads[Timing.NODE_ORDER].includes)
        self._move_bits: dict[tuple[int, tuple[NodeObservation, ...], int], int] = {}
        self._sequences: dict[tuple[int, int, NodeObservation], int] = {}
        # By state and budget: the messages that were tried so far, and the transitions that were found.
        self._transitions: dict[tuple[NodeState, Cost], tuple[int, list[Transition]]] = {}

    @property
    def is_stale(self) -> bool:
        return self.reads != self.judge.reads or self.unstarted != self.model.unstarted

    def extended(self, history: History, node: int, observations: tuple[NodeObservation, ...]) -> History:
        """Return the history after a move of a node with these observations."""
        moves, global_order, *node_orders = history
        for observation in observations:
            if self._is_in_global_order(observation):
                global_order = self._number_of(global_order, node, observation)
            if self._is_in_node_order(observation):
                node_orders[node] = self._number_of(node_orders[node], node, observation)
        # A run may have the same move several times, so each repetition gets a bit of its own.
        repetition = 0
        while True:
            bit = 1 << self._move_bits.setdefault((node, observations, repetition), len(self._move_bits))
            if not moves & bit:
                return (moves | bit, global_order, *node_orders)
            repetition += 1

    def transitions(self, state: NodeState, inbox: int, budget: Cost) -> Work[list[Transition]]:
        """Return the transitions that a node can take in this state, with the messages in `inbox` and this budget.

        The list is shared between calls, so it may also have transitions that need other messages or a larger budget.
        The caller must skip them.
        """
        budget &= _CRASH_AND_SLOW_SYNC_BYTES  # Only these two decide which code must run.
        key = state, budget
        if key not in self._transitions:
            inputs = [FIRST_TIMER - number for number in range(len(state.timers))]
            if state.is_syncing:
                inputs.append(SYNC)
            if _fits(CRASH, budget):
                inputs.append(RESTART)
            without_messages = [each for taken in inputs for each in self._transitions_for(state, taken, budget)]
            self._transitions[key] = 0, without_messages
            yield
        while True:
            tried, transitions = self._transitions[key]  # Read it again: other searches add to it while we pause.
            untried = inbox & ~tried
            if not untried:
                return transitions
            lowest_bit = untried & -untried
            number = lowest_bit.bit_length() - 1
            is_new = number not in state.reactions
            self._transitions[key] = tried | lowest_bit, [*transitions, *self._transitions_for(state, number, budget)]
            if is_new:  # The node's code may have run, which is slow, so let others take a turn.
                yield

    def start_of(self, node: str) -> Transition:
        nothing_yet = Transition(inputs=(), message=0, after=self.unstarted[node], sent=0, observations=(), cost=0)
        return next(self._endings(nothing_yet, RESTART, budget=0))

    def _number_of(self, before: int, node: int, observation: NodeObservation) -> int:
        """Return the number of the sequence that extends the sequence number `before` by this observation."""
        return self._sequences.setdefault((before, node, observation), len(self._sequences) + 1)

    def _transitions_for(self, state: NodeState, taken: Input, budget: Cost) -> Iterator[Transition]:
        """Yield the transitions that begin with the input `taken`, leaving out any that do nothing at all.

        A timer counts against the bounds only if it changes the node or causes an observation, so a resend is free.
        """
        # An `Input` from 0 up is the number of a message, and one from FIRST_TIMER down is a timer.
        is_message = taken >= 0
        if is_message and not state.order.may_arrive(self.model.messages[taken].position):
            return
        # Reduction 3: skip a timer that wakes a task with nothing left to do.
        if self.model.scope.table.reductions and self.model.react(state, taken).only_ends_a_task:
            return
        is_request = is_message and taken < len(self.model.scope.requests)
        message = 1 << taken if is_message else 0
        cost = CRASH if taken == RESTART else 0
        nothing_yet = Transition((), message, state, sent=0, observations=(), cost=cost)
        for transition in self._endings(nothing_yet, taken, budget):
            if transition.after is not state or transition.observations:
                yield transition._replace(cost=transition.cost + TIMER) if taken <= FIRST_TIMER else transition
            # The node ends as it began. That still matters if it sends something, if a client's operation begins
            # (`_take` adds that observation), or if its variables had other values meanwhile, which invariants must
            # see.
            elif transition.sent or is_request or (state.variables and passing_variables(state, transition.inputs)):
                yield transition

    def _endings(self, so_far: Transition, taken: Input, budget: Cost) -> Iterator[Transition]:
        """Apply an input after `so_far`, and yield each way in which the transition can end within the budget.

        A crash may cut the node's reaction off at one of its points. If the reaction starts a sync, there are three
        more cases: the sync finishes at once, it is slow and outlasts the transition, or the node crashes during it.
        """
        check_sync_count(so_far.after.node, so_far.inputs.count(SYNC))
        reaction = self.model.react(so_far.after, taken)
        after = reaction.after
        done = self._with_output(so_far, (taken,), after, reaction.messages, reaction.observations)
        if _fits(done.cost + CRASH, budget):
            for cut_off in self._cut_off(so_far, taken, done):
                yield from self._endings(cut_off._replace(cost=done.cost + CRASH), RESTART, budget)
        # A message or a timer may come during an earlier slow sync. That sync is paid for, and simply goes on.
        is_same_sync = so_far.after.is_syncing and taken not in (SYNC, RESTART)
        if not after.is_syncing or is_same_sync:
            yield done
            return
        yield from self._endings(done, SYNC, budget)
        if _fits(done.cost + SLOW_SYNC, budget):
            yield done._replace(cost=done.cost + SLOW_SYNC)
        if _fits(done.cost + CRASH, budget):
            yield from self._endings(done._replace(cost=done.cost + CRASH), RESTART, budget)

    def _cut_off(self, so_far: Transition, taken: Input, done: Transition) -> Iterator[Transition]:
        """Yield what a node has done if it crashes at a point within its reaction. `done` is the whole reaction.

        We need not try every point. A message that was never sent is as good as a lost message, so a later crash with
        the same observations covers an earlier crash. Only the last point before each observation matters.

        At each point, the disk is the same as after the whole reaction. Only the end of a sync changes the disk, and
        that happens at the very start of a reaction.
        """
        reaction = self.model.react(so_far.after, taken)
        later_count = len(done.observations)
        for number, (_, message_count, observation_count) in reversed(list(enumerate(reaction.points))):
            messages = reaction.messages[:message_count]
            observations = reaction.observations[:observation_count]
            part = self._with_output(so_far, (taken, FIRST_POINT - number), reaction.after, messages, observations)
            # If the node has done nothing yet, a crash here equals a crash before the input. The end of a sync always
            # counts, because it has changed the disk.
            has_done_something = taken == SYNC or messages or len(part.observations) > len(so_far.observations)
            if has_done_something and len(part.observations) < later_count:
                later_count = len(part.observations)
                yield part

    def _with_output(
        self,
        so_far: Transition,
        inputs: tuple[Input, ...],
        after: NodeState,
        messages: tuple[int, ...],
        observations: tuple[NodeObservation, ...],
    ) -> Transition:
        """Return the transition extended by these inputs, with their messages and the observations that matter."""
        sent = so_far.sent
        for number in messages:
            sent |= 1 << number
        # This entry has what any check reads, whatever its timing. We always keep a crash, because `RunLog` counts the
        # incarnations by it.
        reads = self.reads[Timing.NO_ORDER]
        visible = [each for each in observations if each.kind == "crash" or reads.includes(each)]
        return so_far._replace(
            inputs=(*so_far.inputs, *inputs), after=after, sent=sent, observations=(*so_far.observations, *visible)
        )


class ExhaustiveSearch:
    """One search with the first `operations` requests of the script."""

    def __init__(self, memo: Memo, operations: int, bounds: Bounds) -> None:
        self.operations = operations
        self.bounds = bounds
        self.state_count = 0
        self.passed: set[str] = set()
        """The checks that have compared something in some run."""
        self.violated: set[str] = set()
        self._memo = memo
        self._model = memo.model
        self._nodes = memo.model.scope.nodes
        self._clients = list(memo.model.scope.requests)
        self._requests = (1 << operations) - 1  # As a set of messages, of which the requests are the first.
        self._reduces = memo.model.scope.table.reductions
        self._starts = [memo.start_of(node) for node in self._nodes]
        self._moves: dict[tuple[frozenset[Candidate], int, Cost], list[NodeMove]] = {}
        self._sets: dict[frozenset[Candidate], frozenset[Candidate]] = {}  # Equal sets share their memory.
        self._affordable = cache(_affordable)
        # By level: for equal messages and history, the list of the states that no other one covers.
        self._levels: defaultdict[int, dict[object, list[State]]] = defaultdict(dict)
        # By level: the states to visit, each with its list in `_levels`.
        self._queues: defaultdict[int, list[tuple[State, list[State]]]] = defaultdict(list)

    def run(self, on_violation: Callable[[frozenset[str], Work[Trace]], Work[None]]) -> Work[bool]:
        """Visit all states, and return True. Return False as soon as the memo is stale. Raises CannotVerify.

        `on_violation` gets the violated checks of a state, and the work that finds the path to it.
        """
        self._add(0, self._first_state())
        while self._queues:
            level = min(self._queues)
            for state, uncovered in self._queues[level]:
                if not any(state is each for each in uncovered):  # A later state has covered it.
                    continue
                violated = yield from self._violated_in(state)
                if self._memo.is_stale:
                    return False
                if violated:
                    self.violated |= violated
                    yield from on_violation(violated, self._path_to(state))
                for after in (yield from self._successors(state)):
                    sent, observations = after.effect
                    self._add(level + sent.bit_count() + len(observations), after)
                yield
            del self._queues[level], self._levels[level]
        return not self._memo.is_stale

    def _first_state(self) -> State:
        sent = self._requests
        history = (0,) * (2 + len(self._nodes))  # Each part of a `History` is empty.
        for node, start in enumerate(self._starts):
            sent |= start.sent
            history = self._memo.extended(history, node, start.observations)
        # Each node has one candidate, which has received nothing and has no debt.
        candidates = tuple(frozenset({(start.after, 0, 0)}) for start in self._starts)
        return State(sent, history, candidates, budget=int.from_bytes(bytes(self.bounds), "little"))

    def _add(self, level: int, state: State) -> None:
        """Queue a state unless a known state covers it, and drop the known states that it covers."""
        key: tuple[object, ...] = state.sent, state.history
        # Without reductions, we count states as other model checkers do: by the state of each node, ignoring the order
        # in which its sets iterate.
        if not self._reduces:
            for [(node_state, _, _)] in state.candidates:  # Without reductions, each node has only one candidate.
                key += (node_state.key[:VALUE_BYTES],)
        uncovered = self._levels[level].setdefault(key, [])
        if not uncovered:
            self.state_count += 1
        for known in uncovered:
            if known.covers(state):
                return
        uncovered[:] = [known for known in uncovered if not state.covers(known)]
        uncovered.append(state)
        self._queues[level].append((state, uncovered))

    def _successors(self, state: State) -> Work[list[State]]:
        moves = []
        for node, candidates in enumerate(state.candidates):
            key = self._situation(state, node)
            if key not in self._moves:
                self._moves[key] = yield from self._find_moves(state, node)
            for move in self._moves[key]:
                _, observations = move.effect
                # The move only sends, is free, and lets the node stay in each of its candidates.
                if self._reduces and not observations and not move.cost and move.candidates >= candidates:
                    return [self._after(state, node, move._replace(candidates=candidates))]  # Reduction 3.
                moves.append((node, move))
        return [self._after(state, node, move) for node, move in moves]

    def _situation(self, state: State, node: int) -> tuple[frozenset[Candidate], int, Cost]:
        """Return a cache key with all that decides a node's moves: its candidates, its messages, and the budget."""
        name = self._nodes[node]
        own_messages = self._model.inboxes[name] | self._model.outboxes[name]
        return state.candidates[node], state.sent & own_messages, state.budget

    def _after(self, state: State, node: int, move: NodeMove) -> State:
        sent, observations = move.effect
        history = self._memo.extended(state.history, node, observations) if observations else state.history
        candidates = (*state.candidates[:node], move.candidates, *state.candidates[node + 1 :])
        budget = state.budget - move.cost
        if move.cost:
            candidates = tuple(self._affordable(each, budget) for each in candidates)
        return State(state.sent | sent, history, candidates, budget, state, node, move.effect)

    def _find_moves(self, state: State, node: int) -> Work[list[NodeMove]]:
        """Return one move for each effect that a node can have, and each cheapest way to have it: reduction 2."""
        _, ends_by_effect = yield from self._explore_node(state, node)
        moves = []
        for effect, ends in ends_by_effect.items():
            groups = [list(ends)] if self._reduces else [[end] for end in ends]
            for group in groups:
                for price in _lowest_costs(group):
                    candidates = frozenset(
                        (after, received, cost - price) for after, received, cost in group if _fits(price, cost)
                    )
                    moves.append(NodeMove(effect, price, self._sets.setdefault(candidates, candidates)))
        return moves

    def _explore_node(self, state: State, node: int) -> Work[tuple[_Links, dict[Effect, _Links]]]:
        """Follow all silent transitions of a node, up to the first visible transition on each path: reduction 1.

        Returns the candidates that the node can reach silently and, for each effect, the candidates in which a visible
        transition with that effect ends.
        """
        inbox = state.sent & self._model.inboxes[self._nodes[node]]
        unsent = ~state.sent
        queue = sorted(state.candidates[node], key=_simplest_first)
        silent: _Links = dict.fromkeys(queue)
        ends_by_effect: defaultdict[Effect, _Links] = defaultdict(dict)
        for number, candidate in enumerate(queue, 1):  # The queue grows with each silent transition.
            before, _, debt = candidate
            for transition in (yield from self._memo.transitions(before, inbox, state.budget - debt)):
                # The shared list also has transitions for messages that nobody has sent in this state.
                if transition.message & unsent:
                    continue
                end, observations = self._take(candidate, transition)
                if end is None:
                    continue
                _, _, end_debt = end
                if not _fits(end_debt, state.budget):
                    continue
                new_messages = transition.sent & unsent
                if observations or new_messages or not self._reduces:
                    ends_by_effect[new_messages, observations].setdefault(end, (candidate, transition))
                elif end not in silent and transition.after is not before:
                    silent[end] = candidate, transition
                    queue.append(end)
            if number % CANDIDATES_PER_TURN == 0:
                yield
        return silent, ends_by_effect

    def _take(
        self, candidate: Candidate, transition: Transition
    ) -> tuple[Candidate | None, tuple[NodeObservation, ...]]:
        """Return the candidate that a transition leads to, and the transition's observations.

        Acting on a message for a second time costs a `DUPLICATE`. If the network never duplicates that message, the
        transition is impossible, and the candidate is None.
        """
        before, received, debt = candidate
        inputs, message, after, _, observations, cost = transition
        arrives_once = self._model.arrives_once
        if message & received & arrives_once:
            return None, ()
        if message & self._requests & ~received:  # A client's request arrives for the first time.
            observations = (NodeObservation("request", self._clients[inputs[0]]), *observations)
        # A message that only makes the node send, such as a request that it refuses, does not count as acted on, and
        # may come again for free. But if it can arrive only once, we must remember that it has.
        if after is not before or observations or message & arrives_once:
            if message & received:
                cost += DUPLICATE
            received |= message
        if RESTART in inputs:
            # Senders retry, so a restarted node gets its messages again for free. The exceptions are the requests,
            # which a client sends only once, and the messages that the network never duplicates.
            received &= self._requests | arrives_once
        return (after, received, debt + cost), observations

    def _violated_in(self, state: State) -> Work[frozenset[str]]:
        """Return the violated checks. Verdicts are cached by the part of the `History` that each kind of check sees."""
        memo = self._memo
        moves = state.history[0]
        global_order = state.history[1:2]  # As a tuple, so that it never equals the key for a set of moves.
        all_orders = state.history[1:]
        views = global_order, all_orders, moves  # What the checks of each timing see, in the order of `Judge.reads`.
        if not all(view in memo.judgements for view in views):
            whole = self._judge(state)
            for view, names in zip(views, memo.judge.names_by_timing.values(), strict=True):
                memo.judgements[view] = whole.of(names)
            yield
        judgements = [memo.judgements[view] for view in views]
        self.passed.update(*(each.passed for each in judgements))
        return frozenset[str]().union(*(each.violated for each in judgements))

    def _judge(self, last: State) -> CheckVerdicts:
        log = RunLog(self._model.scope, Recorder.in_memory())
        steps = [(node, start.observations) for node, start in enumerate(self._starts)]
        for state, _ in reversed(list(_way_back(last))):
            _, observations = state.effect
            steps.append((state.mover, observations))
        for node, observations in steps:
            for observation in observations:
                log.now_ns += STEP_NS
                log.add(self._nodes[node], observation)
        return self._memo.judge.judge(log.finish(), has_messages=False)

    def _path_to(self, last: State) -> Work[Trace]:
        """Return a run that leads to this state. We choose a candidate of each node, and follow them back in time."""
        chosen = [min(candidates, key=_simplest_first) for candidates in last.candidates]
        backwards: Trace = []
        for state, before in _way_back(last):
            silent, ends_by_effect = yield from self._explore_node(before, state.mover)
            after, received, debt = chosen[state.mover]
            # `_find_moves` has taken the move's cost off each debt, so add it again to find the candidate.
            price = before.budget - state.budget
            link = ends_by_effect[state.effect][after, received, debt + price]
            while link is not None:
                candidate, transition = link
                node_state, _, _ = candidate
                backwards.append((node_state, transition.inputs))
                chosen[state.mover] = candidate
                link = silent[candidate]
        starts = [(self._memo.unstarted[start.after.node], start.inputs) for start in self._starts]
        return starts + backwards[::-1]


def _lowest_costs(candidates: list[Candidate]) -> Iterator[Cost]:
    """Yield each cost that no other one undercuts. There may be several: one timer is not cheaper than one crash."""
    costs = sorted({cost for _, _, cost in candidates})
    for cost in costs:
        if not any(other != cost and _fits(other, cost) for other in costs):
            yield cost


def _affordable(candidates: frozenset[Candidate], budget: Cost) -> frozenset[Candidate]:
    return frozenset((state, received, debt) for state, received, debt in candidates if _fits(debt, budget))


def _way_back(state: State) -> Iterator[tuple[State, State]]:
    """Yield a state and the one before it, and so on until the first."""
    while state.before is not None:
        yield state, state.before
        state = state.before


def _simplest_first(candidate: Candidate) -> tuple[Cost, int, tuple[Input, ...], int]:
    """Order candidates without their addresses in memory, so that each search goes the same way."""
    state, received, debt = candidate
    return debt, len(state.inputs), state.inputs, received
