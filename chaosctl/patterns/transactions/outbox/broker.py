"""The optional role `broker` of the pattern `outbox`: a durable queue between the relay and the receiver.

    sender --Publish--> broker --Push--> receiver
           <-Published-        <-Consumed-

The sender has committed before its relay publishes. So while the broker is down, clients are still served, and their
messages wait in the message table. The producer of a transactional message must refuse them during that time.
"""

from typing import Any

from chaosctl.node.backoff import Backoff
from chaosctl.node.shapes import Table
from chaosctl.node.variables import only_in_play
from chaosctl.patterns.transactions import accounts
from chaosctl.patterns.transactions.broker import RedeliveringBroker
from chaosctl.patterns.transactions.events import MessageDone, MessageStored, Redelivered
from chaosctl.patterns.transactions.outbox.protocol import (
    Consumed,
    ListQueue,
    ListQueueOk,
    OutboxOptions,
    Publish,
    Published,
    Push,
    QueuedMessage,
)


class Broker(RedeliveringBroker[OutboxOptions]):
    """Keeps each message in `queue/` until it is consumed. A late copy is delivered again, and the inbox absorbs it."""

    async def start(self) -> None:
        """Continue with every message on disk."""
        await super().start()
        for queued in self.store.scan("queue/", QueuedMessage).values():
            self.spawn(self.deliver_until_consumed, queued)

    @only_in_play
    def variables(self) -> dict[str, Any]:
        return {"to deliver": Table("queue/", QueuedMessage, lambda it: accounts.effects_text(it.message.steps[0]))}

    def is_queued(self, name: str) -> bool:
        """Return whether a message still waits for its receiver."""
        return self.store.get(f"queue/{name}", QueuedMessage) is not None

    async def on_publish(self, publish: Publish) -> None:
        """Save a message, confirm it when it is on disk, and deliver it."""
        self.hear(publish.src)
        receiver = publish.message.receiver(self.placement["participant"])
        queued = QueuedMessage(publish.src, receiver, publish.message)
        is_new = not self.is_queued(queued.name)
        if is_new:
            self.store.put(f"queue/{queued.name}", queued)
            self.emit(MessageStored(message=queued.name), durable=True)
        await self.store.sync("queue")  # Also for a copy, because the first may still be waiting for the disk.
        await self.reply(publish, Published(gid=publish.message.gid))
        if is_new:
            await self.deliver_until_consumed(queued)

    async def deliver_until_consumed(self, queued: QueuedMessage) -> None:
        """Send a message to its receiver, for as long as that takes."""
        backoff, sign_of_life = Backoff(self), None
        while self.is_queued(queued.name):
            await self.send(queued.receiver, Push(gid=queued.message.gid, queued=queued))
            sign_of_life = await self.wait_for_next_try(backoff, queued.receiver, sign_of_life)
            if self.is_queued(queued.name):
                self.emit(Redelivered(message=queued.name, nth=0))  # A receiver never fails a delivery.

    async def on_consumed(self, consumed: Consumed) -> None:
        """Delete a message that is in the inbox of its receiver."""
        self.hear(consumed.src)
        if self.is_queued(consumed.name):
            self.store.delete(f"queue/{consumed.name}")
            self.emit(MessageDone(message=consumed.name), durable=True)
            await self.store.sync("consumed")

    async def on_list_queue(self, request: ListQueue) -> None:
        """Tell a sender which of its messages are still on their way."""
        self.hear(request.src)
        queue = self.store.scan("queue/", QueuedMessage).values()
        gids = [queued.message.gid for queued in queue if queued.sender == request.src]
        await self.reply(request, ListQueueOk(gids=gids))
