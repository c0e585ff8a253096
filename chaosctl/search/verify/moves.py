"""Finds the moves that one node can make in a state of the search.

A transition is *silent* if it sends nothing new, and has no observations. No other node can tell when it happened, so
the search need not try it in every order with theirs. It takes only *moves*: any silent transitions of one node,
followed by a visible one. This is a partial-order reduction.

For example, a proposer needs two promises, and n3, n4 and n5 have each sent one. Counting the first promise is silent,
and the second makes it send its proposal. All six ways to get there have the same effect, so they are one move. The
states in which they leave the proposer are its candidates after that move (`states.py`).

A candidate is `(node_state, received, debt)`. Timers, crashes and duplicates have a cost, and the *debt* is the cost
that the search's budget has not paid yet. `take` adds each transition's cost to it, `explore` drops a way whose debt
exceeds the budget, and `moves_along` takes the cost of the move off again. A set of messages has one bit for each.
"""

from collections import defaultdict
from typing import NamedTuple

from chaosctl.search.verify.cost import DUPLICATE, Cost, fits, lowest_costs
from chaosctl.search.verify.inputs import RESTART
from chaosctl.search.verify.model import MessageSet, StateSpace
from chaosctl.search.verify.observations import NodeObservation
from chaosctl.search.verify.states import Candidate, Effect, State, simplest_first
from chaosctl.search.verify.transitions import Trace, Transition, TransitionTable
from chaosctl.search.verify.work import Work

CANDIDATES_PER_TURN = 100

Situation = tuple[frozenset[Candidate], MessageSet, Cost]
"""All that decides a node's moves: its candidates, the messages to and from it that were sent, and the budget."""

Edge = tuple[Candidate, Transition]
"""A transition, with the candidate from which it starts."""


class NodeMove(NamedTuple):
    """All ways in which a node can have one effect at one cost. `candidates` are the states they lead to."""

    effect: Effect
    cost: Cost
    candidates: frozenset[Candidate]


class NodePaths(NamedTuple):
    """Where a node can get on its own, up to its first visible transition, and by which edge it gets to each place.

    No move is paid for yet, so the debt of each candidate here includes the whole cost of the way to it.
    """

    silent: dict[Candidate, Edge | None]
    """The candidates that it can reach silently, nearest first. Those in which it begins have no edge."""
    ends_by_effect: dict[Effect, dict[Candidate, Edge]]
    """The candidates in which a visible transition ends."""

    def retrace_move(self, end: Candidate, effect: Effect, cost: Cost) -> tuple[Candidate, Trace]:
        """Return the candidate in which a move with this effect and cost begins, and its transitions up to `end`."""
        node_state, received, debt = end
        unpaid_end = node_state, received, debt + cost  # `moves_along` has taken the move's cost off the debt.
        visible_edge = self.ends_by_effect[effect][unpaid_end]
        last_silent, _ = visible_edge
        beginning, silent_way = self.silent_way_to(last_silent)
        return beginning, silent_way + trace_of(visible_edge)

    def silent_way_to(self, candidate: Candidate) -> tuple[Candidate, Trace]:
        """Return the candidate in which the node begins, and the silent transitions from there to this one."""
        trace: Trace = []
        while edge := self.silent[candidate]:
            trace = trace_of(edge) + trace
            candidate, _ = edge
        return candidate, trace


class MoveFinder:
    """Explores one node at a time, which its methods take as an index. `requests` are those that the clients send."""

    def __init__(self, model: StateSpace, transitions: TransitionTable, requests: MessageSet) -> None:
        self._model = model
        self._transitions = transitions
        self._requests = requests
        self._nodes = model.scope.nodes
        self._clients = list(model.scope.requests)
        self._reduces = model.scope.table.reductions
        self._sets: dict[frozenset[Candidate], frozenset[Candidate]] = {}  # Equal sets share their memory.

    def situation(self, state: State, node: int) -> Situation:
        name = self._nodes[node]
        own_messages = self._model.inboxes[name] | self._model.outboxes[name]
        return state.candidates[node], state.sent & own_messages, state.budget

    def explore(self, state: State, node: int) -> Work[NodePaths]:
        """Follow all silent transitions of a node, up to the first visible transition on each path."""
        inbox = state.sent & self._model.inboxes[self._nodes[node]]
        unsent = ~state.sent
        queue = sorted(state.candidates[node], key=simplest_first)
        silent: dict[Candidate, Edge | None] = dict.fromkeys(queue)
        ends_by_effect: defaultdict[Effect, dict[Candidate, Edge]] = defaultdict(dict)
        for number, candidate in enumerate(queue, 1):  # The queue grows with each silent transition.
            before, _received, debt = candidate
            for transition in (yield from self._transitions.from_state(before, inbox, state.budget - debt)):
                # The shared list also has transitions for messages that nobody has sent in this state.
                if transition.message & unsent:
                    continue
                end, observations = self.take(candidate, transition)
                if end is None:
                    continue
                _, _, end_debt = end
                if not fits(end_debt, state.budget):
                    continue
                new_messages = transition.sent & unsent
                if observations or new_messages or not self._reduces:
                    ends_by_effect[new_messages, observations].setdefault(end, (candidate, transition))
                elif end not in silent and transition.after is not before:
                    silent[end] = candidate, transition
                    queue.append(end)
            if number % CANDIDATES_PER_TURN == 0:
                yield
        return NodePaths(silent, ends_by_effect)

    def moves_along(self, paths: NodePaths) -> list[NodeMove]:
        """Return one move for each effect that a node can have, and each cheapest way to have it.

        Say that three ways have the same effect, and cost one timer, two timers and one crash. That gives two moves.
        One costs a timer, and has the first two ends, the second with a debt of one timer. The other costs a crash.
        """
        moves = []
        for effect, ends in paths.ends_by_effect.items():
            groups = [list(ends)] if self._reduces else [[end] for end in ends]
            for group in groups:
                for price in lowest_costs({debt for _, _, debt in group}):
                    candidates = frozenset(
                        (after, received, debt - price) for after, received, debt in group if fits(price, debt)
                    )
                    moves.append(NodeMove(effect, price, self._sets.setdefault(candidates, candidates)))
        return moves

    def take(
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
            client = self._clients[inputs[0]]  # The requests are messages 0, 1, ..., in the order of their clients.
            observations = (NodeObservation("request", client), *observations)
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


def trace_of(edge: Edge) -> Trace:
    (node_state, _received, _debt), transition = edge
    return [(node_state, transition.inputs)]
