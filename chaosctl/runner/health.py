"""Tracks which nodes serve which operations, from the outcomes that clients see. `recovery.py` waits on this.

A *route* is one kind of operation through one node, such as writes through n2. An operation ends in one of three ways:

    success    the node carried it out
    refusal    the node declined it as a healthy node may, such as a cas from the wrong value
    failure    anything else: a timeout, a broken connection, or an error such as "not the leader"

Successes and refusals are *answers*. After a fault, a system has recovered when every route answers again, and each
kind of operation that succeeded before succeeds again. Until the workload shows that, `recovery.py` sends extra
operations, called *probes*.

Some systems serve an operation only at their leader, and the other nodes *reject* it: they fail it with an error of
their own. Nothing declares this, so `Health` infers it from the outcomes before the first fault. If only n1 served
writes then, and only n2 does now, the system has recovered although n1 rejects them.
"""

from collections import defaultdict
from typing import NamedTuple

import msgspec

from chaosctl.history.records import Operation, UnservedOperation
from chaosctl.workloads.workload import Invocation, Workload

MIN_ANSWERS = 2
"""Answers that prove a route has recovered. A single one may be luck."""

MAX_REFUSALS = 5
"""After this many refusals in a row, such as conflicts, an operation must show again that it can succeed."""

MAX_MISSED_ROUNDS = 10
"""A route is given up if the workload produced no operation for it in this many rounds of probing."""

NO_REPLY_ERRORS = frozenset({"net-timeout", "connection-refused", "connection-broken"})
"""Failures in which the node sent nothing back. With any other error, the node is up and has rejected the operation."""


class Route(NamedTuple):
    """One kind of operation (`Workload.kind_of`) through one node."""

    node: str
    kind: str


class RouteState(msgspec.Struct):
    """What clients have seen of a route."""

    answers: int = 0
    """Answers since the last fault, and since the last operation of the workload that got none."""
    failure: Operation | None = None
    """The last operation, if it got no answer."""
    has_served: bool = False
    """Whether any operation got an answer, before or after faults."""
    served_before_faults: bool = False
    failed_before_faults: bool = False
    is_used_by_workload: bool = False
    """False if only the reads at the end of the run used the route. The workload then has no operation to probe it."""
    missed_rounds: int = 0
    """Consecutive rounds of probing without an outcome on this route."""

    @property
    def error(self) -> str:
        """The name of the last operation's error; empty if it was answered."""
        return str(self.failure.error[0]) if self.failure and self.failure.error else ""


class Health:
    """The state of every route. Pass `every_node_serves` if no node may leave an operation to its leader."""

    def __init__(self, workload: Workload, *, every_node_serves: bool) -> None:
        self.routes: defaultdict[Route, RouteState] = defaultdict(RouteState)
        self.is_probing = False
        """`Recovery` sets this while it sends probes."""
        self._workload = workload
        self._every_node_serves = every_node_serves
        self._last_fault_ns: int | None = None
        self._refusals_in_a_row: dict[str, int] = {}  # For each kind that has ever succeeded.
        self._last_refusal: dict[str, Operation] = {}
        self._last_serving_node: dict[str, str] = {}  # By kind: the node that answered last.
        self._leaderless_kinds: set[str] = set()  # Kinds that two nodes served at the same time, before any fault.

    # What happens during the run.

    def saw_fault(self, time_ns: int) -> None:
        """Note that a fault began or ended: earlier answers no longer show that the system serves."""
        self._last_fault_ns = time_ns
        # Treat every kind as if it had been refused too often, so that each must succeed once more.
        self._refusals_in_a_row = dict.fromkeys(self._refusals_in_a_row, MAX_REFUSALS)
        for state in self.routes.values():
            state.answers = 0
            state.missed_rounds = 0

    def saw_outcome(self, invocation: Invocation, node: str, sent_ns: int, row: Operation) -> None:
        """Note how an operation ended that a client first sent to this node."""
        kind = self._workload.kind_of(invocation)
        route = Route(node, kind)
        state = self.routes[route]
        state.has_served |= row.is_answer
        state.is_used_by_workload |= not row.final
        if self._last_fault_ns is None:
            self._record_baseline(route, row)
        elif sent_ns < self._last_fault_ns:
            return  # It says nothing about the system after the fault.
        self._count_answer(state, row)
        self._count_refusal(kind, row)

    # What recovery needs to know.

    def unproven_routes(self) -> list[Route]:
        """Return the routes that must serve and have not shown it."""
        return [route for route in self.routes if self._needs_probes(route) and self.must_serve(route)]

    def is_failing(self, invocation: Invocation, node: str) -> bool:
        """Return whether this node failed the last operation of this kind, and has yet to recover."""
        route = Route(invocation.node or node, self._workload.kind_of(invocation))
        return route in self.unproven_routes() and self.routes[route].failure is not None

    def serving_nodes(self) -> list[str]:
        """Return the nodes that have answered since the last fault."""
        return sorted({route.node for route, state in self.routes.items() if state.answers})

    def successors(self, routes: list[Route]) -> list[Route]:
        """Return the routes through which a new leader might serve the kinds that fail on these routes."""
        if self._every_node_serves:
            return []
        failing = [route for route in routes if self.routes[route].failure or self.is_only_refused(route.kind)]
        kinds = dict.fromkeys(route.kind for route in failing)
        candidates = (Route(node, kind) for kind in kinds for node in self._workload.nodes)
        return [route for route in candidates if not self.routes[route].answers]

    def is_only_refused(self, kind: str) -> bool:
        """Return whether a kind of operation used to succeed, and has not done so lately."""
        return self._refusals_in_a_row.get(kind, 0) >= MAX_REFUSALS

    def must_serve(self, route: Route) -> bool:
        """Return whether to wait for a route: some node has served its kind, and no leader serves it instead."""
        if self._every_node_serves and self.routes[route].error != "not-supported":
            return True
        was_ever_served = any(peer.has_served for peer in self._states_by_node(route.kind).values())
        return was_ever_served and not self._other_leader(route)

    def leader_to_ask(self, route: Route) -> str | None:
        """Return the leader to ask in place of this route's node, or None.

        There is one only if the system is known to have followers: some node never served this kind before the faults.
        """
        peers = self._states_by_node(route.kind).values()
        has_followers = any(peer.failed_before_faults and not peer.served_before_faults for peer in peers)
        return self._other_leader(route) if has_followers and not self._every_node_serves else None

    def describe_failure(self, route: Route) -> UnservedOperation | None:
        """Return how a route fails; None if nothing was seen to fail."""
        state = self.routes[route]
        row = state.failure
        if row is None and self.is_only_refused(route.kind):
            row = self._last_refusal.get(route.kind)
        if row is None:
            return None
        error = ": ".join(str(part) for part in row.error or () if part)
        is_required = self.must_serve(route) and not self._could_be_healthy(state, row)
        return UnservedOperation(route.node, route.kind, error, row.final, is_required=is_required)

    def _needs_probes(self, route: Route) -> bool:
        state = self.routes[route]
        can_be_probed = state.is_used_by_workload and state.missed_rounds < MAX_MISSED_ROUNDS
        return can_be_probed and (state.answers < MIN_ANSWERS or self.is_only_refused(route.kind))

    def _could_be_healthy(self, state: RouteState, row: Operation) -> bool:
        """Return whether a healthy node could fail like this: a lock is held, or the node was always a follower."""
        if row.refused and row.f in self._workload.exclusive:
            return True
        always_rejected = state.failed_before_faults and not state.has_served and state.error not in NO_REPLY_ERRORS
        return always_rejected and not self._every_node_serves

    # Counting outcomes.

    def _record_baseline(self, route: Route, row: Operation) -> None:
        """Learn from an outcome before the first fault which nodes serve its kind."""
        state = self.routes[route]
        if not row.is_answer:
            state.failed_before_faults = True
            return
        # Answers from n1, then n2, then n1 again show that both serve. After a change of leader, n1 would have stopped.
        if state.answers and self._last_serving_node[route.kind] != route.node:
            self._leaderless_kinds.add(route.kind)
        self._last_serving_node[route.kind] = route.node
        state.served_before_faults = True

    def _count_answer(self, state: RouteState, row: Operation) -> None:
        state.missed_rounds = 0
        state.failure = None if row.is_answer else row
        if row.is_answer:
            state.answers += 1
        elif not self.is_probing:
            # Only the workload must get its answers in a row. On a network that always loses some messages, probes
            # could otherwise go on for ever although the system is healthy.
            state.answers = 0

    def _count_refusal(self, kind: str, row: Operation) -> None:
        """Count the refusals of a kind since its last success.

        Kinds that never succeeded are not counted. Neither are `exhaustible` ones, such as a withdrawal, which a
        healthy system refuses for ever once the money is used up.
        """
        if row.type == "ok" and row.f not in self._workload.exhaustible:
            self._refusals_in_a_row[kind] = 0
        elif row.refused and kind in self._refusals_in_a_row:
            self._last_refusal[kind] = row
            if not self.is_probing:  # Concurrent probes cause conflicts, which must not undo a success.
                self._refusals_in_a_row[kind] += 1

    # Inferring leaders.

    def _other_leader(self, route: Route) -> str | None:
        """Return the one node that serves what this node rejects, unless several nodes used to serve it."""
        peers = self._states_by_node(route.kind)
        error = self.routes[route].error
        is_rejecting = bool(error) and error not in NO_REPLY_ERRORS
        if not is_rejecting or self._is_leaderless(route.kind):
            return None
        serving = [node for node, peer in peers.items() if peer.answers and peer.failure is None]
        return serving[0] if len(serving) == 1 else None

    def _is_leaderless(self, kind: str) -> bool:
        """Return whether several nodes served this kind before any fault, other than as successive leaders."""
        if kind in self._leaderless_kinds:
            return True
        peers = self._states_by_node(kind).values()
        # If the leader had changed, some node would have failed an operation while it was a follower.
        serving_node_count = sum(peer.served_before_faults for peer in peers)
        has_any_failed = any(peer.failed_before_faults for peer in peers)
        return serving_node_count > 1 and not has_any_failed

    def _states_by_node(self, kind: str) -> dict[str, RouteState]:
        return {route.node: state for route, state in self.routes.items() if route.kind == kind}
