"""Decides from the outcomes that clients see whether a system has recovered from a fault.

A *route* is one kind of operation through one node, such as writes through n2. An *answer* is a success or a *refusal*,
which is a "no" that a healthy node gives too, for example to a compare-and-set (cas) from the wrong value. A timeout or
any other error is a *failure*.

The system has recovered when each route answers again, and each kind that succeeded before succeeds again. Answers
alone are not enough, because a node that refuses every cas has not recovered.

Some systems serve writes only at their leader. Nothing declares this, so `Health` infers it. Suppose that n1 served
writes before the first fault, while n2 *rejected* them with an error of its own, such as "not the leader". After n1 has
crashed, n2 serves writes and n1 rejects them. That system has recovered, although one route still fails.

A route may work for most keys, and hang for one, as when the lock of that key is never released. So each key whose
last operation failed on a route must work there again too, if it has ever worked.

`prober.py` sends probes on the routes that have yet to show their recovery.
"""

from collections import defaultdict
from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from chaosctl.analysis.history.event_types.runner import OutageSymptom, UnservedOperation
from chaosctl.analysis.history.records import NO_REPLY_ERRORS, Operation
from chaosctl.runner.workloads.workload import Invocation, Key, Workload

MIN_ANSWERS = 2
"""How many answers prove that a route has recovered. A single answer may be luck."""

MAX_REFUSALS = 5
"""After this many refusals in a row, such as conflicts, an operation must show again that it can succeed."""

MAX_MISSED_ROUNDS = 10
"""A route is given up if the workload produced no operation for it in this many rounds of probing."""

ANY_NODE = "*"


class MustServe(Enum):
    """Which nodes must serve again after a fault."""

    EVERY_NODE = auto()
    EVERY_NODE_OR_LEADER = auto()
    """Each kind of operation works through every node, or through one while the others reject it.

    A rejection must have the outcome "fail", which says that the operation has certainly had no effect.
    """
    AS_BEFORE = auto()
    """Only what has worked during the run must work again. This is for a program that declares nothing.

    We do not know the errors of such a program, so any error that a node returns may mean "not the leader".
    """


class Route(NamedTuple):
    """One kind of operation (`Workload.kind_of`) through one node."""

    node: str
    kind: str


class RouteState(msgspec.Struct):
    """What clients have seen of a route."""

    answer_count: int = 0
    """How many answers the route has given. A fault resets the count, and so does a failure outside of probing."""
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
    def error_name(self) -> str | None:
        """The error of the last operation, if it failed."""
        return str(self.failure.error[0]) if self.failure and self.failure.error else None

    @property
    def is_rejecting(self) -> bool:
        """Whether the node itself failed the last operation, as a follower would."""
        return bool(self.error_name) and self.error_name not in NO_REPLY_ERRORS


class Successes(msgspec.Struct):
    """Tracks whether one kind of operation succeeds at one node. With `MustServe.AS_BEFORE`, all nodes count as one."""

    has_succeeded: bool = False
    has_succeeded_since_fault: bool = False
    refusals_since_success: int = 0
    last_refusal: Operation | None = None


class Health:
    """The state of every route.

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
        """The `Prober` sets this while it sends probes."""
        self.last_fault_ns: int | None = None
        """When a fault last began or ended."""
        self._workload = workload
        self._serving = serving
        self._is_removed = is_removed
        self._is_damaged = is_damaged
        # Each (kind of operation, key) that has ever got an answer.
        self._answered_keys: set[tuple[str, Key]] = set()
        # The last operation on each route and key, if it failed. The oldest failure comes first.
        self._key_failures: dict[tuple[Route, Key], Operation] = {}
        self._failing_since_ns: dict[tuple[Route, Key], int] = {}  # The first failure after the last answer.
        self._successes: defaultdict[Route, Successes] = defaultdict(Successes)
        # What we learn before the first fault: which node last answered each kind of operation, and which kinds two
        # nodes have served side by side.
        self._last_serving_node: dict[str, str] = {}
        self._served_by_two_at_once: set[str] = set()

    # What happens during the run.

    def saw_fault(self, time_ns: int) -> None:
        """Note that a fault began or ended: earlier answers no longer show that the system serves."""
        self.last_fault_ns = time_ns
        for successes in self._successes.values():
            successes.has_succeeded_since_fault = False
        for state in self.routes.values():
            state.answer_count = 0
            state.missed_rounds = 0

    def saw_outcome(self, invocation: Invocation, node: str, sent_ns: int, outcome: Operation) -> None:
        """Note how an operation ended at this node.

        If a node cannot serve an operation, the client may move it to another node. This method is then called once for
        each node that the operation visits.
        """
        kind = self._workload.kind_of(invocation)
        route = Route(node, kind)
        state = self.routes[route]
        state.has_served |= outcome.is_answer
        state.is_used_by_workload |= not outcome.final
        self._track_keys(route, invocation, outcome)
        if self.last_fault_ns is None:
            self._record_baseline(route, outcome)
        elif sent_ns < self.last_fault_ns:
            return  # It says nothing about the system after the fault.
        self._count_answer(state, outcome)
        self._count_success_or_refusal(route, outcome)

    # What recovery needs to know.

    def unproven_routes(self) -> list[Route]:
        """Return the routes that must serve and have not shown it."""
        return [route for route in self.routes if self._needs_probes(route) and self.must_serve(route)]

    def failing_keys(self, since_ns: int) -> list[tuple[Route, Key]]:
        """Return the keys that must work again on a route, and have only failed there since this time.

        The keys that have waited longest for a probe come first.
        """
        failing = []
        for route, key in self._key_failures:
            has_ever_worked = (route.kind, key) in self._answered_keys
            if has_ever_worked and self._failing_since_ns[route, key] <= since_ns and self.must_serve(route):
                failing.append((route, key))
        return failing

    def give_up_key(self, route: Route, key: Key) -> None:
        """Stop waiting for a key that the workload cannot probe."""
        del self._key_failures[route, key]

    def is_failing(self, invocation: Invocation, node: str) -> bool:
        """Return whether this node failed the last operation of this kind, and has yet to recover."""
        route = Route(invocation.node or node, self._workload.kind_of(invocation))
        return route in self.unproven_routes() and self.routes[route].failure is not None

    def serving_nodes(self) -> list[str]:
        """Return the nodes that have answered since the last fault."""
        return sorted({route.node for route, state in self.routes.items() if state.answer_count})

    def must_succeed_again(self, route: Route) -> bool:
        """Return whether this route must still show a success, and not merely answers.

        We ask that only of an operation that has succeeded before. Its last success no longer counts after a fault, or
        after `MAX_REFUSALS` refusals in a row.
        """
        successes = self._successes_of(route)
        if not successes.has_succeeded:
            return False
        return not successes.has_succeeded_since_fault or successes.refusals_since_success >= MAX_REFUSALS

    def is_only_refused(self, route: Route) -> bool:
        """Return whether a route answers again, but only with a correct "no", and has yet to succeed."""
        state = self.routes[route]
        return state.answer_count > 0 and state.failure is None and self.must_succeed_again(route)

    def must_serve(self, route: Route) -> bool:
        """Return whether this route must work before the system counts as recovered.

        A kind of operation must work if the subject promises it, or if any node has ever answered it. A subject that
        declares which nodes serve promises every kind, except those that fail with "not-supported". Unless every node
        must serve, a follower may leave the operation to its leader.
        """
        if self._is_removed(route.node) or self._is_damaged(route.node):
            return False
        is_promised = self._serving != MustServe.AS_BEFORE and self.routes[route].error_name != "not-supported"
        if is_promised and self._serving == MustServe.EVERY_NODE:
            return True
        was_ever_served = any(peer.has_served for peer in self._states_by_node(route.kind).values())
        return (is_promised or was_ever_served) and not self._leader_instead_of(route)

    def describe_failures(self, routes: list[Route]) -> list[UnservedOperation]:
        """Describe the last failure or refusal on each of these routes. A route that has neither is left out."""
        failures = []
        for route in sorted(routes):
            outcome = self.routes[route].failure
            if outcome is None and self.must_succeed_again(route):
                outcome = self._successes_of(route).last_refusal
            if outcome is not None:
                failures.append(self._describe(route, outcome))
        return failures

    def describe_failing_key(self, route: Route, key: Key) -> UnservedOperation:
        return replace(self._describe(route, self._key_failures[route, key]), key=str(key))

    def _describe(self, route: Route, outcome: Operation) -> UnservedOperation:
        error = ": ".join(str(part) for part in outcome.error or () if part)
        is_required = self.must_serve(route) and not self._could_be_healthy(self.routes[route], outcome)
        symptom: OutageSymptom = "refuses" if outcome.refused else "fails"
        return UnservedOperation(route.node, route.kind, error, outcome.final, is_required, symptom)

    def _successes_of(self, route: Route) -> Successes:
        if self._serving == MustServe.AS_BEFORE:
            return self._successes[Route(ANY_NODE, route.kind)]
        return self._successes[route]

    def _needs_probes(self, route: Route) -> bool:
        state = self.routes[route]
        can_be_probed = state.is_used_by_workload and state.missed_rounds < MAX_MISSED_ROUNDS
        return can_be_probed and (state.answer_count < MIN_ANSWERS or self.must_succeed_again(route))

    def _could_be_healthy(self, state: RouteState, outcome: Operation) -> bool:
        """Return whether a healthy node could fail like this: a lock is held, or the node was always a follower."""
        if outcome.refused and outcome.f in self._workload.exclusive:
            return True
        # A node that did not reply is no follower. And a subject that declares who serves is held to that declaration.
        has_always_failed = state.failed_before_faults and not state.has_served
        return has_always_failed and state.error_name not in NO_REPLY_ERRORS and self._serving == MustServe.AS_BEFORE

    # Counting outcomes.

    def _track_keys(self, route: Route, invocation: Invocation, outcome: Operation) -> None:
        for key in self._workload.keys_of(invocation):
            self._key_failures.pop((route, key), None)  # Also after a failure, so that the key moves to the end.
            if outcome.is_answer:
                self._answered_keys.add((route.kind, key))
                self._failing_since_ns.pop((route, key), None)
            else:
                self._key_failures[route, key] = outcome
                self._failing_since_ns.setdefault((route, key), outcome.time)

    def _count_answer(self, state: RouteState, outcome: Operation) -> None:
        state.missed_rounds = 0
        state.failure = None if outcome.is_answer else outcome
        if outcome.is_answer:
            state.answer_count += 1
        elif not self.is_probing:
            # Only the workload must get its answers in a row. On a network that always loses some messages, probes
            # could otherwise go on for ever although the system is healthy.
            state.answer_count = 0

    def _count_success_or_refusal(self, route: Route, outcome: Operation) -> None:
        """Count the refusals of a kind since its last success.

        Kinds that never succeeded are not counted. Neither are `exhaustible` ones, such as a withdrawal, which a
        healthy system refuses for ever once the money is used up.
        """
        successes = self._successes_of(route)
        if outcome.type == "ok" and outcome.f not in self._workload.exhaustible:
            successes.has_succeeded = True
            successes.has_succeeded_since_fault = True
            successes.refusals_since_success = 0
        elif outcome.refused and successes.has_succeeded:
            successes.last_refusal = outcome
            if not self.is_probing:  # Concurrent probes cause conflicts, which must not undo a success.
                successes.refusals_since_success += 1

    # Inferring leaders.

    def routes_to_new_leader(self, routes: list[Route]) -> list[Route]:
        """Return the routes through which a new leader might serve the kinds that fail on these routes.

        If writes fail at n1, these are the writes through each node that has not answered one since the fault, or
        since its last failure.
        """
        if self._serving == MustServe.EVERY_NODE:
            return []
        failing_routes = [route for route in routes if self.routes[route].failure or self.must_succeed_again(route)]
        kinds = dict.fromkeys(route.kind for route in failing_routes)
        candidates = (Route(node, kind) for kind in kinds for node in self._workload.nodes)
        # If a node rejects a kind as a follower would, we probe even the nodes that have answered. Such a node may have
        # stepped down since its answer, and would otherwise look like a second leader.
        rejected_kinds = {route.kind for route in failing_routes if self._may_be_follower(route)}
        return [route for route in candidates if not self.routes[route].answer_count or route.kind in rejected_kinds]

    def leader_to_ask(self, route: Route) -> str | None:
        """Return the leader to ask in place of this route's node, or None."""
        if self._is_removed(route.node):
            return next((node for node in self.serving_nodes() if not self._is_removed(node)), None)
        return self._leader_instead_of(route) if self._may_have_followers(route.kind) else None

    def is_leader_unknown(self, route: Route) -> bool:
        """Return whether a node rejects an operation as a follower would, and no leader is known to ask instead."""
        is_follower = self._may_have_followers(route.kind) and self._may_be_follower(route)
        return is_follower and not self.leader_to_ask(route)

    def _may_have_followers(self, kind: str) -> bool:
        """Return whether some nodes may leave this kind of operation to a leader.

        If the program declares nothing, we assume so only if some node always failed this kind before the faults.
        """
        if self._serving != MustServe.AS_BEFORE:
            return self._serving == MustServe.EVERY_NODE_OR_LEADER
        return any(
            peer.failed_before_faults and not peer.served_before_faults for peer in self._states_by_node(kind).values()
        )

    def _leader_instead_of(self, route: Route) -> str | None:
        """Return the leader that serves the operations which this route's node rejects, or None if there is none.

        A node counts as the leader if it is the only node that now answers this kind of operation.
        """
        peers = self._states_by_node(route.kind)
        if not self._may_be_follower(route):
            return None
        serving_nodes = [node for node, peer in peers.items() if peer.answer_count and peer.failure is None]
        if len(serving_nodes) != 1:
            return None
        [leader] = serving_nodes
        # What used to succeed at this node must succeed at its successor. Refusals are not enough.
        has_taken_over = self._successes_of(Route(leader, route.kind)).has_succeeded
        if not has_taken_over and self._successes_of(route).has_succeeded:
            return None
        return leader

    def _may_be_follower(self, route: Route) -> bool:
        """Return whether the last error of a route can mean "not the leader".

        Normally, the error must say that the operation had no effect. We do not know the errors of a program that
        declares nothing, so there any error counts that the node itself has returned.
        """
        state = self.routes[route]
        had_no_effect = state.failure is not None and state.failure.type == "fail"
        is_rejection = state.is_rejecting and (had_no_effect or self._serving == MustServe.AS_BEFORE)
        return is_rejection and not self._is_leaderless(route.kind)

    def _is_leaderless(self, kind: str) -> bool:
        """Return whether several nodes served this kind before any fault, other than as successive leaders."""
        if kind in self._served_by_two_at_once:
            return True
        peers = self._states_by_node(kind).values()
        # If the leader had changed, some node would have failed an operation while it was a follower.
        serving_node_count = sum(peer.served_before_faults for peer in peers)
        has_any_failed = any(peer.failed_before_faults for peer in peers)
        return serving_node_count > 1 and not has_any_failed

    def _record_baseline(self, route: Route, outcome: Operation) -> None:
        """Learn from an outcome before the first fault which nodes serve its kind."""
        state = self.routes[route]
        if not outcome.is_answer:
            state.failed_before_faults = True
            return
        # Answers from n1, then n2, then n1 again show that both serve. After a change of leader, n1 would have stopped.
        if state.answer_count and self._last_serving_node.get(route.kind) != route.node:
            self._served_by_two_at_once.add(route.kind)
        self._last_serving_node[route.kind] = route.node
        state.served_before_faults = True

    def _states_by_node(self, kind: str) -> dict[str, RouteState]:
        return {route.node: state for route, state in self.routes.items() if route.kind == kind}
