"""Which responses say that a queue was empty. The checks of queues and the count of lost writes both rely on that."""

import re
from collections.abc import Sequence

from chaosctl.recording.calls import Call

EMPTY_QUEUE_ERROR = re.compile(r"(queue.?(is.)?)?empty|empty.?queue|exhausted|no.?messages?|nothing", re.IGNORECASE)
"""The whole errors with which a dequeue reports an empty queue. "exhausted" is from Jepsen's test of RabbitMQ."""


def shows_empty_queue(call: Call, messages: Sequence[object]) -> bool:
    """Return whether a dequeue or drain that has returned these messages found the queue empty."""
    if call.outcome == "ok":
        return not messages or call.verb == "drain"  # A drain stops only at an empty queue.
    if call.outcome == "info":
        return False
    # Some clients report an empty queue as a failure. Any other error says nothing about the queue.
    reason = call.error or call.last.value  # Some of Jepsen's clients give the reason as the value.
    if isinstance(reason, str):
        return EMPTY_QUEUE_ERROR.fullmatch(reason) is not None
    return call.verb == "dequeue"
