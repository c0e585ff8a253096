"""Tracks which nodes serve which operations, from the outcomes that clients see.

A system has recovered when every node answers each kind of operation that it answered before, and each kind that
succeeded before succeeds again. `Health.unproven` lists what is still missing for that.

Some systems serve an operation only at their leader. There the other nodes may refuse it, a former leader too.

A *route* is one kind of operation through one node, such as writes through n2. The *load* is the workload's ordinary
stream of operations. A *probe* is an extra operation that `recovery.py` sends to find out whether a route serves.
"""

from collections import defaultdict
from typing import NamedTuple

import msgspec

from chaosctl.history.records import Operation, Unserved
from chaosctl.workloads.workload import Invocation, Workload

MIN_ANSWERS = 2
"""Answers that prove a route has recovered. A single one may be luck."""

MAX_REFUSALS = 5
"""After this many refusals in a row, such as conflicts, an operation must show again that it can succeed."""

MAX_MISSED_ROUNDS = 10
"""A route is given up if the workload produced no operation for it in this many rounds of probing."""

NO_ANSWER_ERRORS = frozenset({"net-timeout", "connection-refused", "connection-broken"})


class Route(NamedTuple):
    """One kind of operation (`Workload.kind_of`) through one node."""

    node: str
    kind: str


class RouteState(msgspec.Struct):
    """What clients have seen of a route."""

    answers: int = 0
    """Since the last fault, and since the last failure of the load."""
    failure: Operation | None = None
    """The last operation, if it got no answer."""
    has_served: bool = False
    served_before_faults: bool = False
    failed_before_faults: bool = False
    is_loaded: bool = False
    """Whether any operation other than a final read used the route."""
    missed_rounds: int = 0
    """Consecutive rounds of probing without an outcome on this route."""

    @property
    def error(self) -> str:
        """The name of the last operation's error; empty if it was answered."""
        return str(self.failure.error[0]) if self.failure and self.failure.error else ""


class Health:
    """Follows which nodes serve which operations. `all_serve`: every node is known to serve all of them."""

    def __init__(self, workload: Workload, *, all_serve: bool) -> None:
        self.routes: defaultdict[Route, RouteState] = defaultdict(RouteState)
        self.is_probing = False
        self._workload = workload
        self._all_serve = all_serve
        self._fault_ns: int | None = None
        self._refusals: dict[str, int] = {}  # In a row, of each kind that has ever succeeded.
        self._last_refusal: dict[str, Operation] = {}
        self._last_server: dict[str, str] = {}
        self._shared: set[str] = set()  # Kinds that two nodes served at the same time, before any fault.

    def saw_fault(self, time_ns: int) -> None:
        """Note that a fault began or ended: earlier answers no longer show that the system serves."""
        self._fault_ns = time_ns
        self._refusals = dict.fromkeys(self._refusals, MAX_REFUSALS)
        for state in self.routes.values():
            state.answers = state.missed_rounds = 0

    def saw_outcome(self, invocation: Invocation, node: str, sent_ns: int, row: Operation) -> None:
        """Note how an operation ended that a client first sent to this node."""
        kind = self._workload.kind_of(invocation)
        route = Route(node, kind)
        state = self.routes[route]
        state.has_served |= row.is_answer
        state.is_loaded |= not row.final
        if self._fault_ns is None:
            self._record_baseline(route, row)
        elif sent_ns < self._fault_ns:
            return  # It says nothing about the system after the fault.
        self._count_answer(state, row)
        self._count_refusal(kind, row)

    def unproven(self) -> list[Route]:
        """Return the routes that must serve and have not shown it."""
        return [route for route in self.routes if self._needs_probes(route) and self.must_serve(route)]

    def is_failing(self, invocation: Invocation, node: str) -> bool:
        """Return whether this node failed the last operation of this kind, and has yet to recover."""
        route = Route(invocation.node or node, self._workload.kind_of(invocation))
        return route in self.unproven() and self.routes[route].failure is not None

    def serving(self) -> list[str]:
        """Return the nodes that have answered since the last fault."""
        return sorted({route.node for route, state in self.routes.items() if state.answers})

    def successors(self, routes: list[Route]) -> list[Route]:
        """Return the routes that may have taken over from these, through a new leader."""
        if self._all_serve:
            return []
        failing = [route for route in routes if self.routes[route].failure or self.is_only_refused(route.kind)]
        kinds = dict.fromkeys(route.kind for route in failing)
        candidates = (Route(node, kind) for kind in kinds for node in self._workload.nodes)
        return [route for route in candidates if not self.routes[route].answers]

    def is_only_refused(self, kind: str) -> bool:
        """Return whether a kind of operation used to succeed, and has not done so lately."""
        return self._refusals.get(kind, 0) >= MAX_REFUSALS

    def must_serve(self, route: Route) -> bool:
        """Return whether to wait for a route: some node has served its kind, and no leader serves it instead."""
        if self._all_serve and self.routes[route].error != "not-supported":
            return True
        was_ever_served = any(peer.has_served for peer in self._of_kind(route.kind).values())
        return was_ever_served and not self._other_leader(route)

    def redirect(self, route: Route) -> str | None:
        """Return the leader to ask instead, if nodes refused this kind of operation even before any fault."""
        peers = self._of_kind(route.kind).values()
        has_followers = any(peer.failed_before_faults and not peer.served_before_faults for peer in peers)
        return self._other_leader(route) if has_followers and not self._all_serve else None

    def unserved(self, route: Route) -> Unserved | None:
        """Return how a route fails; None if nothing was seen to fail."""
        state = self.routes[route]
        row = state.failure
        if row is None and self.is_only_refused(route.kind):
            row = self._last_refusal.get(route.kind)
        if row is None:
            return None
        error = ": ".join(str(part) for part in row.error or () if part)
        is_required = self.must_serve(route) and not self._may_refuse(state, row)
        return Unserved(route.node, route.kind, error, row.final, is_required=is_required)

    def _needs_probes(self, route: Route) -> bool:
        state = self.routes[route]
        can_be_probed = state.is_loaded and state.missed_rounds < MAX_MISSED_ROUNDS
        return can_be_probed and (state.answers < MIN_ANSWERS or self.is_only_refused(route.kind))

    def _may_refuse(self, state: RouteState, row: Operation) -> bool:
        """Return whether a healthy node could fail like this: a lock is held, or the node was always a follower."""
        if row.refused and row.f in self._workload.exclusive:
            return True
        always_refused = state.failed_before_faults and not state.has_served and state.error not in NO_ANSWER_ERRORS
        return always_refused and not self._all_serve

    def _record_baseline(self, route: Route, row: Operation) -> None:
        """Learn from an outcome before the first fault which nodes serve its kind."""
        state = self.routes[route]
        if not row.is_answer:
            state.failed_before_faults = True
            return
        if state.answers and self._last_server[route.kind] != route.node:
            self._shared.add(route.kind)
        self._last_server[route.kind] = route.node
        state.served_before_faults = True

    def _count_answer(self, state: RouteState, row: Operation) -> None:
        state.missed_rounds = 0
        state.failure = None if row.is_answer else row
        if row.is_answer:
            state.answers += 1
        elif not self.is_probing:  # A network that always loses messages must not keep the probes going.
            state.answers = 0

    def _count_refusal(self, kind: str, row: Operation) -> None:
        if row.type == "ok" and row.f not in self._workload.exhaustible:
            self._refusals[kind] = 0
        elif row.refused and kind in self._refusals:
            self._last_refusal[kind] = row
            if not self.is_probing:  # Probes conflict with each other: one success is enough.
                self._refusals[kind] += 1

    def _other_leader(self, route: Route) -> str | None:
        """Return the one node that serves what this node refuses, unless several nodes used to serve it."""
        peers = self._of_kind(route.kind)
        error = self.routes[route].error
        is_refusing = bool(error) and error not in NO_ANSWER_ERRORS
        if not is_refusing or self._is_leaderless(route.kind):
            return None
        serving = [node for node, peer in peers.items() if peer.answers and peer.failure is None]
        return serving[0] if len(serving) == 1 else None

    def _is_leaderless(self, kind: str) -> bool:
        """Return whether several nodes served this kind before any fault, other than as successive leaders."""
        if kind in self._shared:
            return True
        peers = self._of_kind(kind).values()
        serving_nodes = sum(peer.served_before_faults for peer in peers)
        has_any_failed = any(peer.failed_before_faults for peer in peers)
        return serving_nodes > 1 and not has_any_failed

    def _of_kind(self, kind: str) -> dict[str, RouteState]:
        return {route.node: state for route, state in self.routes.items() if route.kind == kind}
