"""The states of the exhaustive search, and the order in which it visits them.

One state of the search stands for many states of the system. For example, a proposer may have sent its proposal after
the promises of n3 and n4, or after those of n4 and n5. Nobody else can tell which, so the state has both as
*candidates* for that node. Any choice of one candidate per node is a state of the system. This is the subset
construction of automata theory.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.search.verify.cost import Cost, fits
from chaosctl.search.verify.fingerprint import without_set_order
from chaosctl.search.verify.histories import History
from chaosctl.search.verify.inputs import Input
from chaosctl.search.verify.model import MessageSet, NodeState
from chaosctl.search.verify.observations import NodeObservation

Candidate = tuple[NodeState, MessageSet, Cost]
"""`(node_state, received, debt)`: a state that a node may be in, the messages on which it has acted, and its *debt*.

A move takes from the budget only the cost of the cheapest way to make it. If the node reached this candidate in a more
expensive way, such as with one more timer, the difference is its debt. The debt is added to the cost of the next move
that starts from this candidate.

For example, n1 may send the same message at once, or after a timer has silently changed it. The move costs nothing, and
has two candidates: the first without debt, and the second with a debt of one `TIMER`.

It is a plain tuple because the innermost loop makes one for each transition.
"""

Effect = tuple[MessageSet, tuple[NodeObservation, ...]]
"""What others can see of a move: the new messages, and the observations."""


class State(NamedTuple):
    """A state of the search, with the move of one node that has led to it."""

    sent: MessageSet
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
        return fits(other.budget, self.budget) and all(map(frozenset.issuperset, self.candidates, other.candidates))


class StateQueue:
    """The states that the search has yet to visit, without those that another state covers.

    The *level* of a state is its number of messages and observations, which no move lowers. So we go through the states
    level by level, and can forget each level when it is done (the sweep-line method). The first violation that the
    search meets is then among the smallest.
    """

    def __init__(self, *, reduces: bool) -> None:
        self.state_count = 0
        self._reduces = reduces
        # By level: for equal messages and history, the states that no other one covers.
        self._uncovered: defaultdict[int, dict[object, list[State]]] = defaultdict(dict)
        # By level: the states to visit, each with its list in `_uncovered`, from which a later state may remove it.
        self._queues: defaultdict[int, list[tuple[State, list[State]]]] = defaultdict(list)

    def add(self, level: int, state: State) -> None:
        """Queue a state unless a known state covers it, and drop the known states that it covers."""
        key: tuple[object, ...] = state.sent, state.history
        # Without reductions, we count states as other model checkers do: by the state of each node, ignoring the order
        # in which its sets iterate.
        if not self._reduces:
            for [(node_state, _, _)] in state.candidates:  # Without reductions, each node has only one candidate.
                key += (without_set_order(node_state.fingerprint),)
        uncovered = self._uncovered[level].setdefault(key, [])
        if not uncovered:
            self.state_count += 1
        for known in uncovered:
            if known.covers(state):
                return
        uncovered[:] = [known for known in uncovered if not state.covers(known)]
        uncovered.append(state)
        self._queues[level].append((state, uncovered))

    def drain(self) -> Iterator[tuple[int, State]]:
        """Yield each level and state, including the states that are added meanwhile."""
        while self._queues:
            level = min(self._queues)
            for state, uncovered in self._queues[level]:
                if any(state is each for each in uncovered):
                    yield level, state
            del self._queues[level], self._uncovered[level]


def way_back(state: State) -> Iterator[tuple[State, State]]:
    """Yield a state and the one before it, and so on until the first."""
    while state.before is not None:
        yield state, state.before
        state = state.before


def simplest_first(candidate: Candidate) -> tuple[Cost, int, tuple[Input, ...], MessageSet]:
    """Order candidates without their addresses in memory, so that each search goes the same way."""
    state, received, debt = candidate
    return debt, len(state.inputs), state.inputs, received
