"""Waits for a system to serve again after a fault, by asking it until it does or the timeout is over.

Usually the workload has already shown that the system recovered (see `health.py`), and there is no wait. Otherwise
clients send *probes*: extra operations of the workload, with exponential backoff.

A *route* is one kind of operation through one node, such as writes through n2. Each *round* sends a probe on every
route that has not shown its recovery yet, and waits for the outcomes.
"""

from collections.abc import Awaitable, Callable, Iterator
from itertools import chain, cycle
from random import Random

import msgspec
from msgspec.structs import replace

from chaosctl.analysis.history.records import NOT_SENT, UnservedOperation
from chaosctl.runner.health import MIN_ANSWERS, Health, Route
from chaosctl.runner.workloads.clients import Clients
from chaosctl.runner.workloads.workload import Invocation, Outcome, Workload
from chaosctl.support.units import NS_PER_MS

MAX_DRAWS = 100
"""The workload chooses its operations at random. To get one of a certain kind, we draw at most this many."""

PARALLEL_ROUNDS = 2
"""The first rounds probe all routes at once. After this many, every second round sends a single probe.

Concurrent writes may deadlock or abort each other in every round, even in a healthy system. A single write cannot.
"""

OTHER_PROBE_SHARE = 0.25
"""While an operation is always refused, this share of its probes is replaced by an operation of any kind.

The refused operation may depend on another one: a release needs an acquire, and a cas needs a recent read.
"""

MIN_PAUSE_NS = 10 * NS_PER_MS
MAX_PAUSE_NS = 250 * NS_PER_MS

PERMANENT_ERRORS = frozenset({"not-supported", "malformed"})
"""Retrying does not help against these."""


class Recovery(msgspec.Struct, frozen=True):
    """Probes the system until it recovers. Each method returns the routes that still fail after `timeout_ns`."""

    health: Health
    clients: Clients
    workload: Workload
    random: Random
    now_ns: Callable[[], int]
    finish_round: Callable[[int], Awaitable[None]]
    """Ends a round: sleeps for the given nanoseconds, then until all probes have ended."""

    async def wait_for_all(self, timeout_ns: int) -> list[UnservedOperation]:
        """Wait until the system serves everything again. The probes change its data."""
        return await self._probe(self.health.unproven_routes, timeout_ns, may_write=True)

    async def wait_for_answers(self, timeout_ns: int) -> list[UnservedOperation]:
        """Wait until operations get answers, even if these are refusals. Send none of `Workload.held_back`."""

        def silent_routes() -> list[Route]:
            routes = (route for route in self.health.unproven_routes() if route.kind not in self.workload.held_back)
            return [route for route in routes if self.health.routes[route].answer_count < MIN_ANSWERS]

        return await self._probe(silent_routes, timeout_ns, may_write=True)

    async def wait_for_reads(self, timeout_ns: int) -> list[UnservedOperation]:
        """Wait until the reads that fail are served again. Send only reads, since a write could hide lost data."""

        def failing_reads() -> list[Route]:
            reads = (route for route in self.health.unproven_routes() if route.kind in self.workload.idempotent)
            return [route for route in reads if self.health.routes[route].failure]

        return await self._probe(failing_reads, timeout_ns, may_write=False)

    async def read_finally(self, timeout_ns: int) -> list[UnservedOperation]:
        """Send the *final reads*, which show what data the system has kept, and repeat those that get no answer.

        Each answer starts the timeout again, so a slow system with much data can finish.
        """
        pending = self.workload.final()
        pauses = _backoff()
        deadline_ns = self.now_ns() + timeout_ns
        while pending:
            answers_before = self.clients.tally.final_answers
            self.clients.send_final_reads([self._redirect_to_leader(read) for read in pending])
            await self.finish_round(next(pauses))
            pending = self.clients.final_reads.unanswered
            if self.clients.tally.final_answers > answers_before:
                deadline_ns = self.now_ns() + timeout_ns
                pauses = _backoff()
            elif self.now_ns() >= deadline_ns or all(self._fails_permanently(read) for read in pending):
                break

        return self._describe_unanswered(pending)

    def _describe_unanswered(self, final_reads: list[Invocation]) -> list[UnservedOperation]:
        """Return how these reads fail. Leave out operations on locks, which a healthy system may refuse for ever."""
        routes = sorted({self._route_of(read) for read in final_reads if read.f not in self.workload.exclusive})
        if failures := self._describe_failures(routes):
            return failures
        # `Health` counts a refusal as an answer, so it knows of no failure. But the data is still unread.
        return [UnservedOperation(route.node, route.kind, "refused", is_final=True) for route in routes]

    async def _probe(
        self, find_pending: Callable[[], list[Route]], timeout_ns: int, *, may_write: bool
    ) -> list[UnservedOperation]:
        """Send rounds of probes until no route is pending or the time is over. Return how the rest fail."""
        deadline_ns = self.now_ns() + timeout_ns
        pauses = _backoff()
        is_solo_round = chain([False] * PARALLEL_ROUNDS, cycle([True, False]))

        self.health.is_probing = True
        pending = find_pending()
        while pending and self.now_ns() < deadline_ns:
            # If the leader has changed, only a probe through another node can find the new one.
            routes = list(dict.fromkeys([*pending, *self.health.routes_to_new_leader(pending)]))
            self.random.shuffle(routes)
            if may_write and next(is_solo_round):
                routes = routes[:1]
            for route in routes:
                self._send_probe(route, may_write=may_write)
            await self.finish_round(next(pauses))
            pending = find_pending()
        self.health.is_probing = False
        return self._describe_failures(pending)

    def _send_probe(self, route: Route, *, may_write: bool) -> None:
        """Draw operations from the workload until one fits the route, and send it. See also `OTHER_PROBE_SHARE`."""
        if may_write and self.health.must_succeed_again(route.kind) and self.random.random() < OTHER_PROBE_SHARE:
            draws = 1  # Take the first operation, whatever its kind.
        else:
            draws = MAX_DRAWS
            # Count the round as missed in advance. `Health` resets the count when it sees an outcome on this route.
            self.health.routes[route].missed_rounds += 1
        for draw in range(1, draws + 1):
            probe = self.workload.next(0, self.random)
            if probe is None:
                return
            is_on_route = Route(probe.node or route.node, self.workload.kind_of(probe)) == route
            if is_on_route or (may_write and draw == draws):  # The last draw is sent whatever its kind.
                self.clients.send_probe(probe, route.node)
                return
            # The workload expects an outcome for each operation that it produces, so tell it that this one failed.
            self.workload.observe(probe, Outcome("fail", error=[NOT_SENT]))

    def _route_of(self, invocation: Invocation) -> Route:
        return Route(invocation.node or "", self.workload.kind_of(invocation))

    def _redirect_to_leader(self, read: Invocation) -> Invocation:
        """Return the read addressed to the leader, if its own node is a follower that rejects it."""
        leader = self.health.leader_to_ask(self._route_of(read))
        return replace(read, node=leader or read.node)

    def _fails_permanently(self, read: Invocation) -> bool:
        return self.health.routes[self._route_of(read)].error_name in PERMANENT_ERRORS

    def _describe_failures(self, routes: list[Route]) -> list[UnservedOperation]:
        failures = [self.health.describe_failure(route) for route in sorted(routes)]
        return [failure for failure in failures if failure is not None]


def _backoff() -> Iterator[int]:
    pause_ns = MIN_PAUSE_NS
    while True:
        yield pause_ns
        pause_ns = min(2 * pause_ns, MAX_PAUSE_NS)
