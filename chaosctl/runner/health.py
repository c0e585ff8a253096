"""Decides from the outcomes that clients see whether a system has recovered from a fault.

A *route* is one kind of operation through one node, such as writes through n2 (routes.py). The system has recovered
when all of this holds:

1. Each route answers again, unless its node is a follower whose leader does (follower_inference.py).
2. Each kind that succeeded before succeeds again, because a node that refuses every compare-and-set has not recovered.
3. Each key whose last operation failed on a route works there again, if it has ever worked. A route may work for most
   keys and hang for one, as when the lock of that key is never released.

Suppose that a fault ends, and cas through n2 is refused twice because the value differs. These correct refusals are
*answers*, so rule 1 is met (`RouteState`). Rule 2 still waits for a cas that is "ok" (`Successes`). If the last cas on
key 7 has timed out there, rule 3 also waits for an answer on that key (`_KeyOutcomes`).

`prober.py` sends probes on the routes that have yet to show their recovery.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator

import msgspec
from msgspec.structs import replace

from chaosctl.recording.event_types.runner import OutageSymptom, UnavailableOperation
from chaosctl.recording.records import NO_REPLY_ERRORS, Operation
from chaosctl.runner.follower_inference import FollowerInference
from chaosctl.runner.routes import MustServe, Route, RouteState, states_by_node
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.workload import Invocation, Key, Workload

MIN_RESPONSES = 2
"""How many answers prove that a route has recovered. A single answer may be luck."""

MAX_REJECTIONS = 5
"""After this many refusals in a row, such as conflicts, an operation must show again that it can succeed."""

MAX_ATTEMPTS_WITHOUT_OUTCOME = 10
"""A route is given up if the workload produced no operation for it in this many rounds of probing."""

ANY_NODE = "*"
"""The node under which `Successes` are counted if all nodes count as one."""


class Successes(msgspec.Struct):
    """Tracks whether one kind of operation succeeds at one node. With `MustServe.AS_BEFORE`, all nodes count as one."""

    has_succeeded: bool = False
    has_succeeded_since_fault: bool = False
    rejections_since_success: int = 0
    last_rejection: Operation | None = None


class Health:
    """The state of every route.

    `serving` is what the subject declares about which nodes serve. A program that declares nothing has
    `MustServe.AS_BEFORE`, so only what has worked during the run must work again.

    A node that `is_removed` from its cluster need not serve, and the final reads ask another node in its place. A node
    `is_damaged` if a fault has damaged one of its files. It need not serve either, but the final reads still ask it,
    because any answer that it does give must be right.
    """

    def __init__(
        self,
        workload: Workload,
        serving: MustServe,
        is_removed: Callable[[str], bool],
        is_damaged: Callable[[str], bool] = lambda _node: False,
    ) -> None:
        self.routes: defaultdict[Route, RouteState] = defaultdict(RouteState)
        self.is_probing = False
        """Set from outside while probes are sent. Their failures and refusals then undo no earlier answer."""
        self.last_fault_ns: int | None = None
        """When a fault last began or ended."""
        self.excused_nodes: set[str] = set()
        """Set from outside: nodes whose errors have failed a check. They need not serve until the next fault."""
        self._workload = workload
        self._exhaustible = workload.operation_types.exhaustible
        self._serving = serving
        self._is_removed = is_removed
        self._is_damaged = is_damaged
        self._keys = _KeyOutcomes()
        self._unclear_routes: set[Route] = set()
        self._successes: defaultdict[Route, Successes] = defaultdict(Successes)
        self._followers = FollowerInference(self.routes, serving)

    # What happens during the run.

    def saw_fault(self, time_ns: int) -> None:
        """Note that a fault began or ended: earlier answers no longer show that the system serves."""
        self.last_fault_ns = time_ns
        self.excused_nodes.clear()
        for successes in self._successes.values():
            successes.has_succeeded_since_fault = False
        for state in self.routes.values():
            state.result_count = 0
            state.attempts_without_outcome = 0

    def saw_data_loss(self) -> None:
        """Note that the system may rightly have lost a release, so that its lock stays held for ever."""
        self._exhaustible |= self._workload.operation_types.exclusive
        for route, successes in self._successes.items():
            if self._workload.operation_types[route.kind].is_exclusive:
                successes.has_succeeded = False

    def saw_outcome(self, invocation: Invocation, node: str, sent_ns: int, outcome: Operation) -> None:
        """Note how an operation ended at this node.

        If a node cannot serve an operation, the client may move it to another node. This method is then called once for
        each node that the operation visits.
        """
        kind = self._workload.part(Probing).kind_of(invocation)
        route = Route(node, kind)
        state = self.routes[route]
        if outcome.is_unclear:
            self._unclear_routes.add(route)
        else:
            self._unclear_routes.discard(route)
        state.has_served |= outcome.is_result
        state.is_used_by_workload |= not outcome.final
        self._keys.saw_outcome(route, self._workload.part(Probing).keys_of(invocation), outcome)
        if self.last_fault_ns is None:
            self._followers.saw_outcome_before_faults(route, outcome)
        elif sent_ns < self.last_fault_ns:
            return  # It says nothing about the system after the fault.
        self._count_answer(state, outcome)
        self._count_success_or_refusal(route, outcome)

    def saw_probe_attempt(self, route: Route) -> None:
        """Note that the prober asks the workload for an operation on this route. It may get none."""
        self.routes[route].attempts_without_outcome += 1

    # What recovery needs to know.

    def has_fresh_outcome(self, route: Route) -> bool:
        """Return False if the last attempt to probe this route has brought no outcome."""
        return self.routes[route].attempts_without_outcome == 0

    def is_unclear(self, route: Route) -> bool:
        """Return whether the last outcome on this route was an unclear read, which proves no outage."""
        return route in self._unclear_routes

    def unproven_routes(self) -> list[Route]:
        """Return the routes that must serve and have not shown it."""
        return [route for route in self.routes if self._needs_probes(route) and self.must_serve(route)]

    def failing_keys(self, since_ns: int) -> list[tuple[Route, Key]]:
        """Return the keys that must work again on a route, and have only failed there since this time.

        The keys that have waited longest for a probe come first.
        """
        return [(route, key) for route, key in self._keys.failing_since(since_ns) if self.must_serve(route)]

    def give_up_key(self, route: Route, key: Key) -> None:
        """Stop waiting for a key that the workload cannot probe."""
        del self._keys.last_failures[route, key]

    def is_failing(self, invocation: Invocation, node: str) -> bool:
        """Return whether this node failed the last operation of this kind, and has yet to recover."""
        route = Route(invocation.node or node, self._workload.part(Probing).kind_of(invocation))
        return route in self.unproven_routes() and self.routes[route].unanswered is not None

    def serving_nodes(self) -> list[str]:
        """Return the nodes that have answered since the last fault."""
        return sorted({route.node for route, state in self.routes.items() if state.result_count})

    def must_succeed_again(self, route: Route) -> bool:
        """Return whether this route must still show a success, and not merely answers.

        We ask that only of an operation that has succeeded before. Its last success no longer counts after a fault, or
        after `MAX_REJECTIONS` refusals in a row.
        """
        successes = self._successes_of(route)
        if not successes.has_succeeded:
            return False
        return not successes.has_succeeded_since_fault or successes.rejections_since_success >= MAX_REJECTIONS

    def is_only_rejected(self, route: Route) -> bool:
        """Return whether a route answers again, but only with a correct "no", and has yet to succeed."""
        state = self.routes[route]
        return state.result_count > 0 and state.unanswered is None and self.must_succeed_again(route)

    def must_serve(self, route: Route) -> bool:
        """Return whether this route must work before the system counts as recovered.

        A kind of operation must work if the subject promises it, or if any node has ever answered it. A subject that
        declares which nodes serve promises every kind, except those that fail with "not-supported". Unless every node
        must serve, a follower may leave the operation to its leader.
        """
        if self._is_removed(route.node) or self._is_damaged(route.node) or route.node in self.excused_nodes:
            return False
        is_promised = self._serving != MustServe.AS_BEFORE and self.routes[route].error_name != "not-supported"
        if is_promised and self._serving == MustServe.EVERY_NODE:
            return True
        was_ever_served = any(peer.has_served for peer in states_by_node(self.routes, route.kind).values())
        return (is_promised or was_ever_served) and not self._leader_instead_of(route)

    def describe_failures(self, routes: list[Route]) -> list[UnavailableOperation]:
        """Describe the last failure or refusal on each of these routes. A route that has neither is left out."""
        failures = []
        for route in sorted(routes):
            outcome = self.routes[route].unanswered
            if outcome is None and self.must_succeed_again(route):
                outcome = self._successes_of(route).last_rejection
            if outcome is not None:
                failures.append(self._describe(route, outcome))
        return failures

    def describe_failing_key(self, route: Route, key: Key) -> UnavailableOperation:
        return replace(self._describe(route, self._keys.last_failures[route, key]), key=str(key))

    def _describe(self, route: Route, outcome: Operation) -> UnavailableOperation:
        error = outcome.error_description
        is_required = self.must_serve(route) and not self._could_be_healthy(self.routes[route], outcome)
        symptom: OutageSymptom = "refuses" if outcome.refused else "fails"
        name = self.name_of(route, outcome.f)
        failure = UnavailableOperation(route.node, name, error, outcome.final, is_required, symptom)
        return replace(failure, is_rate_limited=outcome.retry_after > 0, status=outcome.status)

    def name_of(self, route: Route, f: str) -> str:
        """Return what to call an operation on a route. A list shares the route of reads, but is still called a list."""
        return f if route.kind in self._workload.operations else route.kind

    def _successes_of(self, route: Route) -> Successes:
        if self._serving == MustServe.AS_BEFORE:
            return self._successes[Route(ANY_NODE, route.kind)]
        return self._successes[route]

    def _needs_probes(self, route: Route) -> bool:
        state = self.routes[route]
        can_be_probed = state.is_used_by_workload and state.attempts_without_outcome < MAX_ATTEMPTS_WITHOUT_OUTCOME
        return can_be_probed and (state.result_count < MIN_RESPONSES or self.must_succeed_again(route))

    def _could_be_healthy(self, state: RouteState, outcome: Operation) -> bool:
        """Return whether a healthy node could fail like this: a lock is held, or the node was always a follower."""
        if outcome.refused and self._workload.operation_types[outcome.f].is_exclusive:
            return True
        # A node that did not reply is no follower. And a subject that declares who serves is held to that declaration.
        has_always_failed = state.failed_before_faults and not state.has_served
        return has_always_failed and state.error_name not in NO_REPLY_ERRORS and self._serving == MustServe.AS_BEFORE

    # Counting outcomes.

    def _count_answer(self, state: RouteState, outcome: Operation) -> None:
        state.attempts_without_outcome = 0
        state.unanswered = None if _is_answer(outcome) else outcome
        if _is_answer(outcome):
            state.result_count += 1
        elif not self.is_probing:
            # Only the workload must get its answers in a row. On a network that always loses some messages, probes
            # could otherwise go on for ever although the system is healthy.
            state.result_count = 0

    def _count_success_or_refusal(self, route: Route, outcome: Operation) -> None:
        """Count the refusals of a kind since its last success.

        Kinds that never succeeded are not counted. Neither are `exhaustible` ones, such as a withdrawal, which a
        healthy system refuses for ever once the money is used up.
        """
        successes = self._successes_of(route)
        if outcome.type == "ok" and outcome.f not in self._exhaustible:
            successes.has_succeeded = True
            successes.has_succeeded_since_fault = True
            successes.rejections_since_success = 0
        elif outcome.refused and successes.has_succeeded:
            successes.last_rejection = outcome
            if not self.is_probing:  # Concurrent probes cause conflicts, which must not undo a success.
                successes.rejections_since_success += 1

    # The leader that serves in place of a follower.

    def routes_to_new_leader(self, routes: list[Route]) -> list[Route]:
        """Return the routes through which a new leader might serve the kinds that fail on these routes.

        If writes fail at n1, these are the writes through each node that has not answered one since the fault, or
        since its last failure.
        """
        if self._serving == MustServe.EVERY_NODE:
            return []
        failing_routes = [route for route in routes if self.routes[route].unanswered or self.must_succeed_again(route)]
        kinds = dict.fromkeys(route.kind for route in failing_routes)
        candidates = (Route(node, kind) for kind in kinds for node in self._workload.nodes)
        # If a node fails a kind as a follower would, we probe even the nodes that have answered. Such a node may have
        # stepped down since its answer, and would otherwise look like a second leader.
        led_kinds = {route.kind for route in failing_routes if self._followers.may_be_follower(route)}
        return [route for route in candidates if not self.routes[route].result_count or route.kind in led_kinds]

    def leader_to_contact(self, route: Route) -> str | None:
        """Return the leader to ask in place of this route's node, or None."""
        if self._is_removed(route.node):
            return next((node for node in self.serving_nodes() if not self._is_removed(node)), None)
        return self._leader_instead_of(route) if self._followers.may_have_followers(route.kind) else None

    def is_leader_unknown(self, route: Route) -> bool:
        """Return whether a node fails an operation as a follower would, and no leader is known to ask instead."""
        is_follower = self._followers.may_have_followers(route.kind) and self._followers.may_be_follower(route)
        return is_follower and not self.leader_to_contact(route)

    def _leader_instead_of(self, route: Route) -> str | None:
        """Return the leader that serves the operations which fail at this route's node, or None if there is none.

        A node counts as the leader if it is the only node that now answers this kind of operation.
        """
        peers = states_by_node(self.routes, route.kind)
        if not self._followers.may_be_follower(route):
            return None
        serving_nodes = [node for node, peer in peers.items() if peer.result_count and peer.unanswered is None]
        if len(serving_nodes) != 1:
            return None
        [leader] = serving_nodes
        # What used to succeed at this node must succeed at its successor. Refusals are not enough.
        has_taken_over = self._successes_of(Route(leader, route.kind)).has_succeeded
        if not has_taken_over and self._successes_of(route).has_succeeded:
            return None
        return leader


class _KeyOutcomes:
    """Which keys fail on which routes."""

    def __init__(self) -> None:
        # Each (kind of operation, key) that has ever got an answer.
        self._answered_keys: set[tuple[str, Key]] = set()
        # The last operation on each route and key, if it failed. The oldest failure comes first.
        self.last_failures: dict[tuple[Route, Key], Operation] = {}
        self._failing_since_ns: dict[tuple[Route, Key], int] = {}  # The first failure after the last answer.

    def saw_outcome(self, route: Route, keys: list[Key], outcome: Operation) -> None:
        for key in keys:
            self.last_failures.pop((route, key), None)  # Also after a failure, so that the key moves to the end.
            if _is_answer(outcome):
                self._answered_keys.add((route.kind, key))
                self._failing_since_ns.pop((route, key), None)
            else:
                self.last_failures[route, key] = outcome
                self._failing_since_ns.setdefault((route, key), outcome.time)

    def failing_since(self, since_ns: int) -> Iterator[tuple[Route, Key]]:
        """Yield the keys that have once worked, but have only failed on a route since this time."""
        for route, key in self.last_failures:
            if (route.kind, key) in self._answered_keys and self._failing_since_ns[route, key] <= since_ns:
                yield route, key


def _is_answer(outcome: Operation) -> bool:
    return outcome.is_result or outcome.is_unclear
