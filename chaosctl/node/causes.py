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
_envelope_end: ContextVar[bytes] = ContextVar("cause", default=b"")  # Empty until something wakes the task.

serve = _served_id.set
"""Notes that the current task, which must be new, handles the message with this ID."""


def envelope_end() -> bytes:
    """Return the bytes that follow the body in a line of the current task."""
    if end := _envelope_end.get():
        return end
    message_id = _served_id.get()
    return b',"cause":%d}' % message_id if message_id else b"}"


def follow(message_id: int) -> None:
    """Note that this message has woken the current task."""
    if message_id:
        _envelope_end.set(b',"cause":%d}' % message_id)


def follow_timer(number: int) -> None:
    """Note that the node's timer with this number has woken the current task."""
    _envelope_end.set(b',"cause":%d,"timer":%d}' % (_served_id.get(), number))
