"""What clients have seen of each kind of operation at each node. health.py decides from it about recovery.

An operation ends in one of four ways. The first two are *answers*, and after the other two we say that it has failed:

    a success
    a refusal    A "no" that a healthy node gives too, for example to a compare-and-set from the wrong value.
    an error     The node replies that it could not do the operation, for example because it does not lead.
    no reply     The operation times out, or its connection fails.
"""

from enum import Enum, auto
from typing import NamedTuple

import msgspec

from chaosctl.recording.records import NO_REPLY_ERRORS, Operation


class Route(NamedTuple):
    """One kind of operation (`Probing.kind_of`) through one node."""

    node: str
    kind: str


class RouteState(msgspec.Struct):
    """What clients have seen of a route."""

    result_count: int = 0
    """How many answers the route has given. A fault resets the count, and so does a failure outside of probing."""
    unanswered: Operation | None = None
    """The last operation, if it got no answer."""
    has_served: bool = False
    """Whether any operation got an answer, before or after faults."""
    served_before_faults: bool = False
    failed_before_faults: bool = False
    is_used_by_workload: bool = False
    """False if only the reads at the end of the run used the route. The workload then has no operation to probe it."""
    attempts_without_outcome: int = 0
    """How often the prober has tried to get an operation for this route, since its last outcome or the last fault."""

    @property
    def error_name(self) -> str | None:
        """The error of the last operation, if it failed."""
        return str(self.unanswered.error[0]) if self.unanswered and self.unanswered.error else None

    @property
    def has_returned_error(self) -> bool:
        """Whether the node itself has replied to the last operation with an error, as a follower would."""
        return bool(self.error_name) and self.error_name not in NO_REPLY_ERRORS


class MustServe(Enum):
    """Which nodes must serve again after a fault."""

    EVERY_NODE = auto()
    EVERY_NODE_OR_LEADER = auto()
    """Each kind of operation works through every node, or through one while the others return an error.

    That error must have the outcome "fail", which says that the operation has certainly had no effect.
    """
    AS_BEFORE = auto()
    """Only what has worked during the run must work again. This is for a program that declares nothing.

    We do not know the errors of such a program, so any error that a node returns may mean "not the leader".
    """


def states_by_node(routes: dict[Route, RouteState], kind: str) -> dict[str, RouteState]:
    return {route.node: state for route, state in routes.items() if route.kind == kind}
