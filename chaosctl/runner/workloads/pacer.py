"""Paces chaosctl's own requests, so that they neither overload a service nor use up its rate limit.

Our *own* requests are all that the user has not asked for: the preflight, probes, races, read-backs, repeats and final
reads. Each goes through `Pacer.submit`, which has two limits.

A node of a service has at most `MAX_IN_FLIGHT` of them at a time, and the others wait. Each node has a bound of its
own, so that one that hangs holds up no probe of another.

Once the service has responded with 429, their rate also follows TCP's congestion control (RFC 5681):

    a 429                       nothing is sent until `Retry-After` has passed, and the rate is halved
    a success under load        the rate grows by about 1/s in each second, since the next 429 may hit the load
    a success without load      the rate grows by 1/s, so that it soon doubles

The load itself is never paced, because its users would not wait either.
"""

from collections import Counter, defaultdict, deque
from collections.abc import Callable
from functools import partial

from chaosctl.runner.routes import Route
from chaosctl.runner.runtimes.runtime import Runtime
from chaosctl.support.units import NS_PER_S

MAX_IN_FLIGHT = 8
"""Own requests at one node of a service. That is two rounds of probes, as one may still hang when the next is due."""

MIN_RATE = 5.0
"""Requests per second between two waits. It only keeps a run short: a lower limit makes us wait more often."""

MAX_WAITING = 4
"""While so many requests wait, clients add none that a run can do without, such as a repeat."""


class Pacer:
    """The queue of our own requests. It keeps the runtime's time, because that of the run jumps at time 0."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._rate: float | None = None  # None until the first 429.
        self._waiting: deque[Callable[[], None]] = deque()
        self._waiting_since_ns = 0
        self._next_send_ns = 0
        self._hold_end_ns = 0
        self._served_ns: deque[int] = deque()  # When our own requests were served, within the last second.
        self._hopeless_route: Route | None = None  # It has outlasted our patience, and has not been served since.
        self._earlier_waits_ns = 0
        self._served_count = 0
        self._in_flight: Counter[str] = Counter()  # By node.
        self._blocked: defaultdict[str, deque[Callable[[], None]]] = defaultdict(deque)  # Their node has no place.

        self.limited_load_count = 0
        """How many requests of the load have got a 429."""
        self.refused_count = 0
        """How often a node has refused one of our own requests as unavailable. That does not change the rate."""
        self.max_in_flight: int | None = None
        """The bound for each node. Only a service has one."""
        self.patience_ns = 0
        """Bounds each wait, and how long one request is sent again, because `Retry-After` is untrusted."""

    @property
    def waited_ns(self) -> int:
        """For how long, in all, some request has waited for the rate limit."""
        current_ns = self._runtime.now_ns() - self._waiting_since_ns if self._waiting else 0
        return self._earlier_waits_ns + current_ns

    @property
    def is_slowed(self) -> bool:
        return self._rate is not None

    @property
    def is_idle(self) -> bool:
        return not self._waiting and not any(self._blocked.values())

    @property
    def is_holding(self) -> bool:
        """Whether a `Retry-After` has yet to pass."""
        return self._runtime.now_ns() < self._hold_end_ns

    @property
    def is_delaying(self) -> bool:
        """Whether a request that is added now would queue because of the rate limit."""
        return self.is_holding or bool(self._waiting)

    @property
    def is_held_by_load(self) -> bool:
        """Whether we wait for a limit that the load exceeds by itself: it has had more 429s than we had results."""
        return self.is_holding and self.limited_load_count > self._served_count

    @property
    def has_room(self) -> bool:
        """Whether a request that is optional may be added."""
        return len(self._waiting) < MAX_WAITING and not self.is_holding

    def is_full(self, node: str | None) -> bool:
        """Return whether a further request would have to wait until one at this node has ended."""
        if node is None or self.max_in_flight is None:
            return False
        return self._in_flight[node] >= self.max_in_flight

    def submit(self, send: Callable[[], None], node: str | None) -> None:
        """Call `send` when both limits permit, in the order of submission. Without a node, only the rate counts."""
        send_when_free = partial(self._send_when_free, send, node)
        if self._rate is None:
            send_when_free()
            return
        self._waiting.append(send_when_free)
        if len(self._waiting) == 1:
            self._waiting_since_ns = self._runtime.now_ns()
            self._send_next()

    def saw_sent(self, node: str) -> None:
        self._in_flight[node] += 1

    def saw_ended(self, node: str) -> None:
        """Give the place of a request to the next one that waits for it."""
        self._in_flight[node] -= 1
        while self._blocked[node] and not self.is_full(node):
            self._blocked[node].popleft()()

    def saw_served(self, route: Route, *, is_under_load: bool) -> None:
        """Note that one of our own requests got a result."""
        self._served_count += 1
        self._served_ns.append(self._runtime.now_ns())
        self._forget_old_successes()
        if route == self._hopeless_route:
            self._hopeless_route = None
        if self._rate is not None:
            self._rate += 1 / self._rate if is_under_load else 1

    def saw_rate_limit(self, retry_after_ns: int, *, is_own: bool) -> None:
        """Slow down after a 429, to one of our own requests or to the load."""
        if not is_own:
            self.limited_load_count += 1
        self._forget_old_successes()
        is_caused_by_load = not is_own and self.is_slowed and (self.is_holding or not self._served_ns)
        if is_caused_by_load or self._hopeless_route:  # To wait for their end would starve our own requests.
            return
        if not self.is_holding:  # The other requests that were in flight tell nothing new about the rate.
            self._rate = max(MIN_RATE, len(self._served_ns) / 2)
        hold_end_ns = self._runtime.now_ns() + min(retry_after_ns, self.patience_ns)
        self._hold_end_ns = max(self._hold_end_ns, hold_end_ns)

    def gives_up(self, route: Route, age_ns: int) -> bool:
        """Return whether an own request of this age should end with its 429, instead of being sent again.

        After one has given up, all do until its route is served again. So a quota that is used up costs only one wait.
        """
        if self._hopeless_route is None and age_ns >= self.patience_ns:
            self._hopeless_route = route
        return self._hopeless_route is not None

    def _send_when_free(self, send: Callable[[], None], node: str | None) -> None:
        if node is not None and self.is_full(node):
            self._blocked[node].append(send)
        else:
            send()

    def _send_next(self) -> None:
        """Send the first request if its time has come. Exactly one timer is set for as long as any request waits."""
        assert self._rate is not None, "requests wait only after a 429"
        now_ns = self._runtime.now_ns()
        due_ns = max(self._next_send_ns, self._hold_end_ns)
        if now_ns < due_ns:
            self._runtime.call_at(due_ns, self._send_next)
            return
        send = self._waiting.popleft()
        self._next_send_ns = now_ns + round(NS_PER_S / self._rate)
        if self._waiting:
            self._runtime.call_at(self._next_send_ns, self._send_next)
        else:
            self._earlier_waits_ns += now_ns - self._waiting_since_ns
        send()

    def _forget_old_successes(self) -> None:
        since_ns = self._runtime.now_ns() - NS_PER_S
        while self._served_ns and self._served_ns[0] < since_ns:
            self._served_ns.popleft()
