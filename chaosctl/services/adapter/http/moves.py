"""Says after which errors a request may *move* to another node, where no metric sees that the first one has failed.

A load balancer hides only some errors from users. So a request moves after no connection, a 421 or a response that the
file names in `refused`, and a read also if its connection broke before any response. Every other error counts.
"""

from chaosctl.node.messages import MAY_MOVE, RETRY_AFTER
from chaosctl.services.servers.system import Indeterminate, NoConnection, Rejected
from chaosctl.support.units import to_ns


class TryAgain(Rejected):
    """A response says that nothing has changed, and that the client should ask elsewhere or later."""

    def __init__(self, why: str, *, may_move: bool, status: int = 0, retry_after_s: float = 0) -> None:
        super().__init__(why, status=status)
        self.may_move = may_move
        self.retry_after_s = retry_after_s


class ConnectionBroke(Indeterminate):
    """The connection ended before the first byte of a response. A write may have been done, so it never moves."""


def fields_of(error: Rejected | Indeterminate) -> dict[str, object]:
    """Return the fields of an error's reply that tell its client whether and when to try again."""
    if isinstance(error, TryAgain):
        return {MAY_MOVE: error.may_move, RETRY_AFTER: to_ns(error.retry_after_s)}
    return {MAY_MOVE: isinstance(error, NoConnection | ConnectionBroke)}
