"""Notices when a role uses an ID that the model has left out.

In the model, each message of `Role.send` has the msg_id 0, because every resend would otherwise lead to a new state.
That is sound only while no role looks at the ID. So a handler gets a 0 that ends the search when it is used.
"""

import sys
from enum import IntEnum
from typing import NoReturn

from chaosctl.node.messages import Message

USES = "eq ne lt le gt ge hash bool format str add radd sub rsub mul rmul mod floordiv and neg"
"""The special methods by which code can learn something about a number."""


class IdUsed(BaseException):
    """A role has used such an ID. Its `except Exception` must not catch this."""


class _LeftOutId(IntEnum):
    """An enum is the only subclass of int that msgspec encodes, and a role may store a message that it has received."""

    ZERO = 0


def _refuse_use(*_operands: object) -> NoReturn:
    frame = sys._getframe(1)
    while frame.f_back and frame.f_globals["__name__"].startswith("chaosctl.node."):
        frame = frame.f_back
    raise IdUsed(
        f"{frame.f_code.co_qualname} (line {frame.f_lineno}) uses the msg_id or in_reply_to of a node's message. "
        "The search ignores these IDs, because each resend would otherwise be a new state. "
        "Number your messages in a field of their own."
    )


for _use in USES.split():
    setattr(_LeftOutId, f"__{_use}__", _refuse_use)


def mark_left_out_ids(message: Message) -> None:
    """Replace the IDs of a received message that are 0."""
    for field in ("msg_id", "in_reply_to"):
        value = getattr(message, field)
        if type(value) is int and value == 0:
            marked = int.__new__(_LeftOutId, 0)  # A new object, because `==` of messages skips identical fields.
            marked._name_, marked._value_ = "ZERO", 0
            setattr(message, field, marked)
