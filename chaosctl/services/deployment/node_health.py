"""Tells which nodes of a running cluster are *sick*, because they do not respond as healthy ones do.

A node is healthy if it *serves* each kind of operation, with a success or a valid rejection. It may also *decline* one:

    its response                                     is healthy while
    a declared refusal, or a status such as 421      another node serves that kind
    any other error                                  exactly one node serves that kind, `leader` shows the roles, and
                                                     all followers gave that status before the first fault
    none, or a refused connection                    never

Nodes that served a kind side by side before the first fault are no followers, so they may not decline it later.
If the file has a `leader` request, the election must be settled too (`Leaders.wait_for_agreement`).

`runner/health.py` asks less, namely whether what has worked during the run works again. That would excuse a node that
was sick from the start.
"""

from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass
from http import HTTPStatus

from chaosctl.recording.event_types.runner import UnavailableOperation
from chaosctl.recording.records import CANNOT_SERVE, Operation
from chaosctl.runner.health import MIN_RESPONSES
from chaosctl.runner.routes import Route
from chaosctl.support.grouping import grouped


@dataclass
class _Responses:
    """What clients have seen of a route since `NodeHealth.forget`."""

    last: Operation | None = None
    alike_count: int = 0
    """How many operations in a row were all served, or all not."""

    @property
    def is_served(self) -> bool:
        return self.last is not None and _is_served(self.last)


class NodeHealth:
    """The latest outcomes of each kind of operation at each node."""

    def __init__(self, *, knows_followers: bool) -> None:
        self._knows_followers = knows_followers
        self._responses: defaultdict[Route, _Responses] = defaultdict(_Responses)
        self._since_ns = 0
        self._served_side_by_side: set[Route] = set()
        self._follower_statuses: dict[str, set[int]] = {}  # By kind of operation, before the first fault.

    def saw_outcome(self, route: Route, sent_ns: int, outcome: Operation) -> None:
        if sent_ns < self._since_ns:
            return
        responses = self._responses[route]
        is_alike = responses.is_served == _is_served(outcome)
        responses.alike_count = responses.alike_count + 1 if is_alike else 1
        responses.last = outcome

    def forget(self, now_ns: int) -> None:
        """Count only the operations that are sent from now on."""
        self._responses.clear()
        self._since_ns = now_ns

    def learn_roles(self) -> None:
        """Note who serves side by side, and what followers say. Call this on a healthy cluster, before any fault."""
        self._follower_statuses = {route.kind: self._statuses_of_errors(route.kind) for route in self._responses}
        served = [route for route, responses in self._responses.items() if responses.is_served]
        for routes in grouped(served, lambda route: route.kind).values():
            if len(routes) > 1:
                self._served_side_by_side.update(routes)

    def unproven(self, routes: Collection[Route]) -> list[Route]:
        """Return those of these routes that are sick, or have responded too rarely to tell."""
        return [route for route in routes if self._responses[route].alike_count < MIN_RESPONSES or self.is_sick(route)]

    def is_sick(self, route: Route) -> bool:
        """Return whether the last outcome of a route is one that no healthy node would give."""
        outcome = self._responses[route].last
        if outcome is None or _is_served(outcome):
            return False
        if not _is_response(outcome) or route in self._served_side_by_side:
            return True
        server_count = sum(each.is_served for other, each in self._responses.items() if other.kind == route.kind)
        if _is_refusal(outcome):
            return server_count == 0
        # Without a `leader` request, a follower looks like the broken one of two replicas.
        if not self._knows_followers or server_count != 1:
            return True
        follower_statuses = self._follower_statuses.get(route.kind) or self._statuses_of_errors(route.kind)
        return follower_statuses != {outcome.status}

    def _statuses_of_errors(self, kind: str) -> set[int]:
        """Return the statuses with which nodes have last responded to a kind of operation without serving it.

        A response that `refused` names has the status 0.
        """
        outcomes = [each.last for route, each in self._responses.items() if route.kind == kind and not each.is_served]
        return {outcome.status for outcome in outcomes if outcome and _is_response(outcome)}

    def describe(self, route: Route) -> UnavailableOperation:
        """Return how a sick route has failed."""
        outcome = self._responses[route].last
        assert outcome is not None, "only an outcome shows that a route is sick"
        return UnavailableOperation(
            route.node,
            route.kind,
            outcome.error_description,
            is_required=True,
            is_rate_limited=outcome.retry_after > 0,
            status=outcome.status,
        )


def _is_served(outcome: Operation) -> bool:
    return outcome.is_result or outcome.is_unclear


def _is_response(outcome: Operation) -> bool:
    return outcome.status > 0 or _is_refusal(outcome)


def _is_refusal(outcome: Operation) -> bool:
    """A read that gets a server error has the error of a refusal too, because it has changed nothing either."""
    is_unavailable = outcome.error[0] == CANNOT_SERVE if outcome.error else False
    return is_unavailable and not outcome.no_connection and outcome.status < HTTPStatus.INTERNAL_SERVER_ERROR
