"""Waiting for a system to serve again, by asking it until it does or `recovery_timeout` is over.

Usually the load has already shown that the system recovered (see `health`), and there is no wait. Otherwise clients
send probes: operations of the workload, to the nodes that have not shown it yet, with exponential backoff.

A *route* is one kind of operation through one node. A *round* sends a probe on the routes that are still in doubt, and
waits for the outcomes.
"""

from collections.abc import Awaitable, Callable, Iterator
from itertools import chain, cycle
from random import Random

import msgspec
from msgspec.structs import replace

from chaosctl.history.records import NOT_SENT, Unserved
from chaosctl.runner.health import MIN_ANSWERS, Health, Route
from chaosctl.workloads.clients import Clients
from chaosctl.workloads.workload import Invocation, Outcome, Workload

MAX_DRAWS = 100
"""The workload chooses operations at random. This many are drawn in search of the kind to probe."""

PARALLEL_ROUNDS = 2
"""After this many rounds, every second one has a single probe: concurrent writes may deadlock each other for ever."""

OTHER_PROBE_SHARE = 0.25
"""While an operation is refused, this share of its probes is of any kind, which may fulfil its precondition."""

MIN_PAUSE_NS = 10_000_000
MAX_PAUSE_NS = 250_000_000

PERMANENT_ERRORS = frozenset({"not-supported", "malformed"})
"""Retrying does not help against these."""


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
        pending = self.workload.final()
        pauses = _backoff()
        deadline_ns = self.now_ns() + timeout_ns
        while pending:
            answered = self.clients.tally.final_answers
            self.clients.send_finals([self._redirected(read) for read in pending])
            await self.pause(next(pauses))
            pending = self.clients.unanswered_finals
            if self.clients.tally.final_answers > answered:
                deadline_ns = self.now_ns() + timeout_ns
                pauses = _backoff()
            elif self.now_ns() >= deadline_ns or all(self._fails_permanently(read) for read in pending):
                break
        routes = sorted({self._route(read) for read in pending if read.f not in self.workload.exclusive})
        return self._unserved(routes) or [Unserved(*route, "refused", is_final=True) for route in routes]

    async def _probe(self, routes: Callable[[], list[Route]], timeout_ns: int, *, may_write: bool) -> list[Unserved]:
        """Send rounds of probes until `routes` returns none or the time is over. Return how the rest fail."""
        deadline_ns = self.now_ns() + timeout_ns
        pauses = _backoff()
        self.health.is_probing = True
        is_solo_round = chain([False] * PARALLEL_ROUNDS, cycle([True, False]))
        pending = routes()
        while pending and self.now_ns() < deadline_ns:
            asked = list(dict.fromkeys([*pending, *self.health.successors(pending)]))
            self.random.shuffle(asked)
            if may_write and next(is_solo_round):
                asked = asked[:1]
            for route in asked:
                self._send_probe(route, may_write=may_write)
            await self.pause(next(pauses))
            pending = routes()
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
        """Return the read addressed to the leader, if its own node is a follower that refuses it."""
        leader = self.health.redirect(self._route(read))
        return replace(read, node=leader or read.node)

    def _fails_permanently(self, read: Invocation) -> bool:
        return self.health.routes[self._route(read)].error in PERMANENT_ERRORS

    def _unserved(self, routes: list[Route]) -> list[Unserved]:
        failures = [self.health.unserved(route) for route in sorted(routes)]
        return [failure for failure in failures if failure is not None]


def _backoff() -> Iterator[int]:
    pause_ns = MIN_PAUSE_NS
    while True:
        yield pause_ns
        pause_ns = min(2 * pause_ns, MAX_PAUSE_NS)
