"""Remembers what each task of a node is working for, so that its messages and events can name their cause.

The runner gives each message an `id`. All that its handler writes has this ID as its `cause`, in the envelope:

    {"src":"c1","dest":"n1","body":{"type":"write",...},"id":7}
    {"src":"n1","dest":"n2","body":{"type":"append",...},"cause":7}
    {"src":"n1","dest":"n2","body":{"type":"append",...},"cause":7,"timer":3}

A task that the handler spawns inherits the cause. After an RPC, the cause is the answer. After a sleep or a timeout, it
is the handler's message again, and `timer` tells this wake-up from the node's others. The cause 0 stands for none.
"""

from contextvars import ContextVar

CAUSE_KEY = b',"cause":'

_served_id: ContextVar[int] = ContextVar("served", default=0)
_envelope_end: ContextVar[bytes] = ContextVar("cause", default=b"}")

envelope_end = _envelope_end.get
"""Returns the bytes that follow the body in a line of the current task."""


def serve(message_id: int) -> None:
    """Note that the current task handles this message."""
    _served_id.set(message_id)
    follow(message_id)


def follow(message_id: int) -> None:
    """Note that this message has woken the current task."""
    if message_id:
        _envelope_end.set(b',"cause":%d}' % message_id)


def follow_timer(number: int) -> None:
    """Note that the node's timer with this number has woken the current task."""
    _envelope_end.set(b',"cause":%d,"timer":%d}' % (_served_id.get(), number))
