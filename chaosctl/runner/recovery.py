"""Waiting for a system to serve again, by asking it until it does or `recovery_timeout` is over.

A system has recovered when every node answers each kind of operation that it answered before, and each kind that
succeeded before succeeds again. Usually the load has shown that, and there is no wait. Otherwise clients send probes:
operations of the workload, to the nodes that have not shown it yet.

Some systems serve an operation only at their leader. There the other nodes may refuse it, a former leader too.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from random import Random
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from chaosctl.history.records import NOT_SENT, Operation, Unserved
from chaosctl.workloads.clients import Clients
from chaosctl.workloads.workload import Invocation, Outcome, Workload

MIN_ANSWERS = 2
"""Answers that prove a route has recovered. A single one may be luck."""

MAX_REFUSALS = 5
"""After this many refusals in a row, such as conflicts, an operation must show again that it can succeed."""

MAX_DRAWS, MAX_MISSED_ROUNDS = 100, 10
"""The workload chooses operations at random. A kind that does not come up within these bounds is not probed."""

OTHER_PROBE_SHARE = 0.25
"""While an operation is refused, this share of its probes is of any kind, which may fulfil its precondition."""

MIN_PAUSE_NS, MAX_PAUSE_NS = 10_000_000, 250_000_000

NO_ANSWER_ERRORS = frozenset({"net-timeout", "connection-refused", "connection-broken"})
PERMANENT_ERRORS = frozenset({"not-supported", "malformed"})
"""Retrying does not help against these."""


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
        self._workload, self._all_serve = workload, all_serve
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
        return [
            route
            for route, state in self.routes.items()
            if (state.answers < MIN_ANSWERS or self.is_only_refused(route.kind))
            and state.is_loaded
            and state.missed_rounds < MAX_MISSED_ROUNDS
            and self.must_serve(route)
        ]

    def is_failing(self, invocation: Invocation, node: str) -> bool:
        """Return whether this node failed the last operation of this kind, and has yet to recover."""
        route = Route(invocation.node or node, self._workload.kind_of(invocation))
        return route in self.unproven() and self.routes[route].failure is not None

    def serving(self) -> list[str]:
        """Return the nodes that have answered since the last fault."""
        return sorted({route.node for route, state in self.routes.items() if state.answers})

    def successors(self, routes: list[Route]) -> list[Route]:
        """Return the routes that may have taken over from these, through a new leader."""
        kinds = dict.fromkeys(
            kind for node, kind in routes if self.routes[Route(node, kind)].failure or self.is_only_refused(kind)
        )
        others = (Route(node, kind) for kind in kinds for node in self._workload.nodes)
        return [] if self._all_serve else [route for route in others if not self.routes[route].answers]

    def is_only_refused(self, kind: str) -> bool:
        """Return whether a kind of operation used to succeed, and has not done so lately."""
        return self._refusals.get(kind, 0) >= MAX_REFUSALS

    def must_serve(self, route: Route) -> bool:
        """Return whether to wait for a route: some node has served its kind, and no leader serves it instead."""
        if self._all_serve and self.routes[route].error != "not-supported":
            return True
        return any(peer.has_served for peer in self._of_kind(route.kind).values()) and not self._other_leader(route)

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
        always_refused = state.failed_before_faults and not state.has_served and state.error not in NO_ANSWER_ERRORS
        may_refuse = (row.refused and row.f in self._workload.exclusive) or (always_refused and not self._all_serve)
        error = ": ".join(str(part) for part in row.error or () if part)
        return Unserved(route.node, route.kind, error, row.final, is_required=self.must_serve(route) and not may_refuse)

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
        peers, error = self._of_kind(route.kind), self.routes[route].error
        served = sum(peer.served_before_faults for peer in peers.values())
        all_served = served > 1 and not any(peer.failed_before_faults for peer in peers.values())
        if not error or error in NO_ANSWER_ERRORS or all_served or route.kind in self._shared:
            return None
        serving = [node for node, peer in peers.items() if peer.answers and peer.failure is None]
        return serving[0] if len(serving) == 1 else None

    def _of_kind(self, kind: str) -> dict[str, RouteState]:
        return {route.node: state for route, state in self.routes.items() if route.kind == kind}


class Recovery(msgspec.Struct, frozen=True):
    """Probes the system until it recovers. Each method returns the routes that still fail after `timeout_ns`."""

    health: Health
    clients: Clients
    workload: Workload
    random: Random
    now_ns: Callable[[], int]
    pause: Callable[[int], Awaitable[None]]
    """Sleeps for the given nanoseconds, then until all probes have ended."""

    async def wait(self, timeout_ns: int) -> list[Unserved]:
        """Wait until the system serves everything again. The probes change its data."""
        return await self._probe(self.health.unproven, timeout_ns, may_write=True)

    async def wait_for_answers(self, timeout_ns: int) -> list[Unserved]:
        """Wait until the operations that are not held back get answers, even if these are refusals."""

        def silent() -> list[Route]:
            routes = (route for route in self.health.unproven() if route.kind not in self.workload.held_back)
            return [route for route in routes if self.health.routes[route].answers < MIN_ANSWERS]

        return await self._probe(silent, timeout_ns, may_write=True)

    async def wait_for_reads(self, timeout_ns: int) -> list[Unserved]:
        """Wait until the reads that fail are served again. No probe can overwrite or repair lost data."""

        def failing() -> list[Route]:
            reads = (route for route in self.health.unproven() if route.kind in self.workload.idempotent)
            return [route for route in reads if self.health.routes[route].failure]

        return await self._probe(failing, timeout_ns, may_write=False)

    async def read_finally(self, timeout_ns: int) -> list[Unserved]:
        """Repeat the final reads until all are answered. Each answer starts the timeout again."""
        pending, pauses = self.workload.final(), _backoff()
        deadline_ns = self.now_ns() + timeout_ns
        while pending:
            answered = self.clients.tally.final_answers
            self.clients.send_finals([self._redirected(read) for read in pending])
            await self.pause(next(pauses))
            pending = self.clients.unanswered_finals
            if self.clients.tally.final_answers > answered:
                deadline_ns, pauses = self.now_ns() + timeout_ns, _backoff()
            elif self.now_ns() >= deadline_ns or all(self._fails_permanently(read) for read in pending):
                break
        routes = sorted({self._route(read) for read in pending if read.f not in self.workload.exclusive})
        return self._unserved(routes) or [Unserved(*route, "refused", is_final=True) for route in routes]

    async def _probe(self, routes: Callable[[], list[Route]], timeout_ns: int, *, may_write: bool) -> list[Unserved]:
        deadline_ns, pauses = self.now_ns() + timeout_ns, _backoff()
        self.health.is_probing = True
        while (pending := routes()) and self.now_ns() < deadline_ns:
            asked = list(dict.fromkeys([*pending, *self.health.successors(pending)]))
            self.random.shuffle(asked)
            for route in asked:
                self._send_probe(route, may_write=may_write)
            await self.pause(next(pauses))
        self.health.is_probing = False
        return self._unserved(pending)

    def _send_probe(self, route: Route, *, may_write: bool) -> None:
        """Send an operation on this route. One may depend on another: a release on an acquire, a cas on a read."""
        is_refused = self.health.is_only_refused(route.kind)
        if may_write and is_refused and self.random.random() < OTHER_PROBE_SHARE:
            draws = 1
        else:
            draws = MAX_DRAWS
            self.health.routes[route].missed_rounds += 1  # An outcome on this route resets the count.
        for draw in range(1, draws + 1):
            probe = self.workload.next(0, self.random)
            if probe is None:
                return
            is_on_route = Route(probe.node or route.node, self.workload.kind_of(probe)) == route
            if is_on_route or (may_write and draw == draws):  # The last draw is sent whatever its kind.
                self.clients.probe(probe, route.node)
                return
            self.workload.ended(probe, Outcome("fail", error=[NOT_SENT]))

    def _route(self, invocation: Invocation) -> Route:
        return Route(invocation.node or "", self.workload.kind_of(invocation))

    def _redirected(self, read: Invocation) -> Invocation:
        return replace(read, node=self.health.redirect(self._route(read)) or read.node)

    def _fails_permanently(self, read: Invocation) -> bool:
        return self.health.routes[self._route(read)].error in PERMANENT_ERRORS

    def _unserved(self, routes: list[Route]) -> list[Unserved]:
        return [unserved for route in sorted(routes) if (unserved := self.health.unserved(route))]


def _backoff() -> Iterator[int]:
    pause_ns = MIN_PAUSE_NS
    while True:
        yield pause_ns
        pause_ns = min(2 * pause_ns, MAX_PAUSE_NS)
