"""Textbook algorithms on directed graphs. In an `Adjacency`, the nodes are 0 to n - 1.

The checks of isolation use them to find cycles between transactions. None of them recurses, because a path can be as
long as the history.
"""

from collections.abc import Hashable, Iterator
from typing import Any

Adjacency = list[list[int]]
"""The successors of each node."""

UNVISITED = -1


def strongly_connected(adjacent: Adjacency) -> list[list[int]]:
    """Return the strongly connected components that have more than one node."""
    return _Tarjan(adjacent).run()


def reachability(adjacent: Adjacency, node_limit: int) -> list[int] | None:
    """Return for each node a bit set of the nodes that it reaches, or None if there is a cycle.

    Bit j of `result[i]` is set if a path leads from i to j. Only the nodes below `node_limit` get a bit, although paths
    may lead through any node. This lets a caller add auxiliary nodes at the end without making the sets larger.
    """
    order = _topological_order(adjacent)
    if order is None:
        return None
    reachable = [0] * len(adjacent)
    for node in reversed(order):  # Successors come first, so their sets are complete when we need them.
        for successor in adjacent[node]:
            reachable[node] |= reachable[successor]
            if successor < node_limit:
                reachable[node] |= 1 << successor
    return reachable


def break_cycles(neighbors: dict[Hashable, dict[Hashable, Any]]) -> None:
    """Search depth first, and delete each edge that leads back into the current path. No cycle is then left.

    `neighbors[a][b]` is the label of the edge from a to b.
    """
    finished: set[Hashable] = set()
    for root in list(neighbors):
        if root in finished:
            continue
        path = [(root, iter(list(neighbors[root])))]
        on_path = {root}
        while path:
            node, untried = path[-1]
            for neighbor in untried:
                if neighbor in on_path:
                    del neighbors[node][neighbor]
                elif neighbor not in finished and neighbor in neighbors:
                    path.append((neighbor, iter(list(neighbors[neighbor]))))
                    on_path.add(neighbor)
                    break
            else:  # All neighbors are done: backtrack.
                path.pop()
                on_path.discard(node)
                finished.add(node)


def _topological_order(adjacent: Adjacency) -> list[int] | None:
    """Sort the nodes so that all edges point forward (A. Kahn, 1962). Return None if there is a cycle."""
    incoming = [0] * len(adjacent)
    for successors in adjacent:
        for successor in successors:
            incoming[successor] += 1
    order = [node for node, count in enumerate(incoming) if count == 0]
    for node in order:  # The list is also the queue: it grows during the loop.
        for successor in adjacent[node]:
            incoming[successor] -= 1
            if incoming[successor] == 0:
                order.append(successor)
    return order if len(order) == len(adjacent) else None


class _Tarjan:
    """R. Tarjan, "Depth-First Search and Linear Graph Algorithms" (1972), section 4.

    A depth-first search puts each node on a stack. When it leaves a node that reaches nothing older on the stack, that
    node is the root of a component. The component consists of the root and all nodes above it on the stack.
    """

    def __init__(self, adjacent: Adjacency) -> None:
        self._adjacent = adjacent
        self._visit_count = 0
        self._index = [UNVISITED] * len(adjacent)
        """The position of each node in depth-first order."""
        self._lowlink = [UNVISITED] * len(adjacent)
        """The lowest index on the stack that each node is known to reach."""
        self._stack: list[int] = []
        """Visited nodes whose component is not complete yet."""
        self._on_stack = [False] * len(adjacent)
        self._components: list[list[int]] = []

    def run(self) -> list[list[int]]:
        for root, successors in enumerate(self._adjacent):
            if successors and self._index[root] == UNVISITED:
                self._search_from(root)
        return self._components

    def _search_from(self, root: int) -> None:
        index = self._index
        lowlink = self._lowlink
        # The path replaces the call stack: each node, with the successors that it has yet to try.
        path = [(root, self._visit(root))]
        while path:
            node, successors = path[-1]
            for successor in successors:
                if index[successor] == UNVISITED:
                    path.append((successor, self._visit(successor)))
                    break
                if self._on_stack[successor]:
                    lowlink[node] = min(lowlink[node], index[successor])
            else:  # All successors are done: backtrack.
                path.pop()
                if lowlink[node] == index[node]:
                    self._pop_component(node)
                else:
                    parent, _ = path[-1]
                    lowlink[parent] = min(lowlink[parent], lowlink[node])

    def _visit(self, node: int) -> Iterator[int]:
        """Number a node and push it on the stack. Return its successors."""
        self._index[node] = self._lowlink[node] = self._visit_count
        self._visit_count += 1
        self._stack.append(node)
        self._on_stack[node] = True
        return iter(self._adjacent[node])

    def _pop_component(self, root: int) -> None:
        """Pop the stack down to and including `root`. Keep these nodes as a component, unless it is only the root."""
        component = []
        while self._on_stack[root]:
            member = self._stack.pop()
            self._on_stack[member] = False
            component.append(member)
        if len(component) > 1:
            self._components.append(component)
