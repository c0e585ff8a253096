"""Matches replies to the `Role.rpc` calls that wait for them.

A task sends a request with the msg_id 7, and calls `wait(7, ...)`. When a message with `in_reply_to` 7 arrives, the
node's dispatcher calls `deliver(7, ...)`, which wakes that task.

This module has no timeouts. The waiting task cancels its own wait, and `deliver` then rejects the late reply.
"""

from __future__ import annotations

from chaosctl.node import causes
from chaosctl.node.messages import Message
from chaosctl.node.scheduler import Scheduler, WaitQueue


class PendingRpcs:
    """The requests of this node that wait for an answer, by msg_id."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._waiting: dict[int, _Rpc] = {}

    async def wait(self, msg_id: int, reply_type: type[Message]) -> Message:
        """Wait for the reply to `msg_id`.

        `reply_type` only tells the dispatcher how to decode the reply. The other node may answer with an error or with
        another type, so the caller must check the result.
        """
        rpc = _Rpc(reply_type, self._scheduler.wait_queue())
        self._waiting[msg_id] = rpc
        try:
            await rpc.caller.park()
        finally:
            self._waiting.pop(msg_id, None)  # For a cancelled wait. Otherwise `deliver` has removed it.
        causes.follow(rpc.reply_id)
        return rpc.reply

    def deliver(self, msg_id: int, message: Message, envelope_id: int) -> bool:
        """Wake the task that waits for this reply. Returns False if there is none, as after a timeout."""
        rpc = self._waiting.pop(msg_id, None)
        if rpc is None:
            return False
        rpc.reply, rpc.reply_id = message, envelope_id
        rpc.caller.unpark()
        return True

    def expected_type(self, msg_id: int) -> type[Message] | None:
        """Return the expected type of the reply, or None if no task waits for it."""
        rpc = self._waiting.get(msg_id)
        return rpc.reply_type if rpc else None


class _Rpc:
    """One call that waits for its reply."""

    reply: Message
    """Exists once `deliver` has woken the caller."""
    reply_id: int

    def __init__(self, reply_type: type[Message], caller: WaitQueue) -> None:
        self.reply_type = reply_type
        self.caller = caller
