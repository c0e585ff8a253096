"""Tells whether a node that fails an operation may just be a follower.

Some systems serve writes only at their leader, and nothing declares this. Suppose that n1 served writes before the
first fault, while n2 returned an error such as "not the leader". After n1 has crashed, n2 serves writes and n1 returns
that error. This system has recovered, although one route still fails. If both had served side by side, it has not.
"""

from collections import defaultdict

from chaosctl.recording.records import Operation
from chaosctl.runner.routes import MustServe, Route, RouteState, states_by_node


class FollowerInference:
    """Reads the `routes` of `Health`, and notes in them what happened before the first fault."""

    def __init__(self, routes: defaultdict[Route, RouteState], serving: MustServe) -> None:
        self._routes = routes
        self._serving = serving
        # What we learn before the first fault: which node last answered each kind of operation, and which kinds two
        # nodes have served side by side.
        self._last_serving_node: dict[str, str] = {}
        self._served_by_two_at_once: set[str] = set()

    def saw_outcome_before_faults(self, route: Route, outcome: Operation) -> None:
        """Learn from an outcome before the first fault which nodes serve its kind."""
        state = self._routes[route]
        if not outcome.is_result:
            state.failed_before_faults = True
            return
        # Answers from n1, then n2, then n1 again show that both serve. After a change of leader, n1 would have stopped.
        if state.result_count and self._last_serving_node.get(route.kind) != route.node:
            self._served_by_two_at_once.add(route.kind)
        self._last_serving_node[route.kind] = route.node
        state.served_before_faults = True

    def may_have_followers(self, kind: str) -> bool:
        """Return whether some nodes may leave this kind of operation to a leader.

        If the program declares nothing, we assume so only if some node always failed this kind before the faults.
        """
        if self._serving != MustServe.AS_BEFORE:
            return self._serving == MustServe.EVERY_NODE_OR_LEADER
        return any(
            peer.failed_before_faults and not peer.served_before_faults
            for peer in states_by_node(self._routes, kind).values()
        )

    def may_be_follower(self, route: Route) -> bool:
        """Return whether the last error of a route can mean "not the leader".

        Normally, the error must say that the operation had no effect. We do not know the errors of a program that
        declares nothing, so there any error counts that the node itself has returned.
        """
        state = self._routes[route]
        had_no_effect = state.unanswered is not None and state.unanswered.type == "fail"
        is_fitting_error = state.has_returned_error and (had_no_effect or self._serving == MustServe.AS_BEFORE)
        return is_fitting_error and not self._have_several_served(route.kind)

    def _have_several_served(self, kind: str) -> bool:
        """Return whether several nodes served this kind before any fault, other than as successive leaders."""
        if kind in self._served_by_two_at_once:
            return True
        peers = states_by_node(self._routes, kind).values()
        # If the leader had changed, some node would have failed an operation while it was a follower.
        serving_node_count = sum(peer.served_before_faults for peer in peers)
        has_any_failed = any(peer.failed_before_faults for peer in peers)
        return serving_node_count > 1 and not has_any_failed
