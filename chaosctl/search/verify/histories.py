"""Tells which runs look the same to a check, so that the search judges only one of them.

Checks differ in how much of the order they need (`Timing`). Say that n1 emits a and then b, while n2 emits c. A check
that needs the global order sees three runs in that: abc, acb and cab. A check that needs only the order at each node
sees one, and a check that needs no order cannot even tell it from a run in which n1 emits b first.
"""

from functools import cache

from chaosctl.analysis.checks.check import Timing
from chaosctl.search.verify.judge import CheckVerdicts, Judge
from chaosctl.search.verify.observations import NodeObservation

History = tuple[int, ...]
"""All that the checks can tell about a run, as `(moves, global_order, *node_orders)`. Only this module looks inside.

`moves` has a bit for the observations of each move, in no order. `global_order` is the number of the sequence of
observations across all nodes, and each of `node_orders` that of the sequence at one node.
"""


def empty_history(node_count: int) -> History:
    node_orders = [0] * node_count
    return (0, 0, *node_orders)


class HistoryTable:
    """Builds the histories of runs from their observations, and keeps the verdicts on them."""

    def __init__(self, judge: Judge) -> None:
        self._names_by_timing = judge.names_by_timing
        self._is_in_global_order = cache(judge.reads[Timing.GLOBAL_ORDER].includes)
        self._is_in_node_order = cache(judge.reads[Timing.NODE_ORDER].includes)
        self._move_bits: dict[tuple[int, tuple[NodeObservation, ...], int], int] = {}
        self._sequences: dict[tuple[int, int, NodeObservation], int] = {}
        # The verdicts of the checks of each timing, by the part of a history that those checks see.
        self._by_global_order: dict[int, CheckVerdicts] = {}
        self._by_all_orders: dict[tuple[int, ...], CheckVerdicts] = {}
        self._by_moves: dict[int, CheckVerdicts] = {}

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

    def is_judged(self, history: History) -> bool:
        global_order, all_orders, moves = _parts_of(history)
        return global_order in self._by_global_order and all_orders in self._by_all_orders and moves in self._by_moves

    def note_verdicts(self, history: History, verdicts: CheckVerdicts) -> None:
        global_order, all_orders, moves = _parts_of(history)
        self._by_global_order[global_order] = verdicts.of(self._names_by_timing[Timing.GLOBAL_ORDER])
        self._by_all_orders[all_orders] = verdicts.of(self._names_by_timing[Timing.NODE_ORDER])
        self._by_moves[moves] = verdicts.of(self._names_by_timing[Timing.NO_ORDER])

    def verdicts_on(self, history: History) -> tuple[CheckVerdicts, ...]:
        """Return the verdicts of the checks of each timing, for a history that `is_judged`."""
        global_order, all_orders, moves = _parts_of(history)
        return self._by_global_order[global_order], self._by_all_orders[all_orders], self._by_moves[moves]

    def _number_of(self, before: int, node: int, observation: NodeObservation) -> int:
        """Return the number of the sequence that extends the sequence number `before` by this observation."""
        return self._sequences.setdefault((before, node, observation), len(self._sequences) + 1)


def _parts_of(history: History) -> tuple[int, tuple[int, ...], int]:
    moves, global_order, all_orders = history[0], history[1], history[1:]
    return global_order, all_orders, moves
