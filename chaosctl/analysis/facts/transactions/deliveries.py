"""What became of the messages in outboxes and brokers: consumed, waiting, lost, or kept as dead letters.

A producer hands a message to a broker, which *acknowledges* it and from then on must deliver it to its consumer.
A producer that aborts its transaction *withdraws* the message, and then no delivery is due. A *dead letter* is a
message that the broker gave up on, and keeps for an operator.

No event reports a loss, so `lost_messages` infers it from the order of a queue. Suppose that the broker acknowledged
g, h and i for one consumer, in this order, and the consumer processed only h. Then g is lost, but i may still come.
"""

from collections import defaultdict
from collections.abc import Container
from itertools import takewhile
from typing import NamedTuple

import msgspec

from chaosctl.node.pattern import MESSAGE_BROKER
from chaosctl.recording.event_types.runner import ServerEvent, ServerExited, ServerKilled
from chaosctl.recording.event_types.transactions import (
    Aborted,
    Absorbed,
    Committed,
    DeadLettered,
    MessageAcknowledged,
    MessageDone,
    MessageEvent,
    MessageStored,
    PartlyCommitted,
    Redelivered,
    StepRefused,
)
from chaosctl.recording.events import events_of, group_by_node
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.grouping import first_of_each


class _MessageAtNode(NamedTuple):
    """A dictionary key. Several nodes may store or consume the same message."""

    message: str
    node: str


class AcknowledgedMessage(msgspec.Struct, frozen=True):
    """A message that a broker acknowledged to its producer."""

    name: str
    consumer: str
    acknowledgement: MessageAcknowledged
    processed_ns: int | None
    """When the consumer first processed it; None if it never did."""
    withdrawn_ns: int | None
    """When the transaction that sent it first aborted; None if it never did."""
    is_held_by_broker: bool
    """Whether the broker is known to have it still, and so can deliver it again."""

    @property
    def finished_ns(self) -> int | None:
        """When its delivery stopped being due, because it was processed or withdrawn; None if it is still due."""
        return self.withdrawn_ns if self.processed_ns is None else self.processed_ns


class FirstDelivery(NamedTuple):
    """A message that a consumer has processed."""

    producer: str
    consumer: str
    position: int
    """Grows in the order in which the producer committed its messages."""
    produced_ns: int


def first_deliveries(recording: Recording) -> list[FirstDelivery]:
    """Return each processed message once for each consumer, in the order in which it was first processed.

    A producer commits a message together with its own change: it stores the message in its outbox, or commits the
    local transaction of a half message. The steps of an order pass from one outbox to the next under the same ID, so
    a consumer got its message from the last node that produced this ID before the consumer itself did.
    """
    productions: defaultdict[str, dict[str, tuple[int, int]]] = defaultdict(dict)  # By message and producer.
    events: list[MessageStored | PartlyCommitted] = events_of(recording, MessageStored, PartlyCommitted)
    for position, event in enumerate(events):
        if event.role != "broker":
            message = event.message if isinstance(event, MessageStored) else event.gid
            productions[message].setdefault(event.node, (position, event.time))

    deliveries: dict[_MessageAtNode, FirstDelivery] = {}
    for name, consumer in _processing_times(recording):
        message = name.partition("/again")[0]  # Reconciliation sends "c1-7" again as "c1-7/again1".
        if producers := list(takewhile(consumer.__ne__, productions[message])):
            delivery = FirstDelivery(producers[-1], consumer, *productions[message][producers[-1]])
            deliveries.setdefault(_MessageAtNode(message, consumer), delivery)
    return list(deliveries.values())


@cached_per_recording
def acknowledged_messages(recording: Recording) -> list[AcknowledgedMessage]:
    """Return each acknowledged message once, in the order of acknowledgement."""
    events = events_of(recording, MessageAcknowledged)
    acknowledgements = first_of_each(events, lambda event: _MessageAtNode(event.message, event.consumer))
    if not acknowledgements:
        return []

    processed_ns = _processing_times(recording)
    withdrawn_ns = _withdrawal_times(recording, acknowledgements)
    held_messages = _messages_held_by_broker(recording)

    messages = []
    for key, event in acknowledgements.items():
        message = AcknowledgedMessage(
            name=event.message,
            consumer=event.consumer,
            acknowledgement=event,
            processed_ns=processed_ns.get(key),
            withdrawn_ns=withdrawn_ns.get(event.message),
            is_held_by_broker=event.message in held_messages,
        )
        messages.append(message)
    return messages


def lost_messages(recording: Recording) -> list[AcknowledgedMessage]:
    """Return the messages that a broker skipped: they are unfinished, but their consumer processed a later one.

    A later message that was only withdrawn does not count, because it does not show that the queue has moved on.
    """
    messages = acknowledged_messages(recording)

    # For each consumer, when the broker acknowledged the newest of its processed messages.
    newest_ns: defaultdict[str, int] = defaultdict(int)
    for message in messages:
        if message.processed_ns is not None:
            newest_ns[message.consumer] = max(newest_ns[message.consumer], message.acknowledgement.time)

    missing = (message for message in messages if message.finished_ns is None and not message.is_held_by_broker)
    return [message for message in missing if message.acknowledgement.time < newest_ns[message.consumer]]


@cached_per_recording
def final_message_states(recording: Recording) -> list[MessageEvent]:
    """Return each node's last event about each message that it stored."""
    last_events: dict[_MessageAtNode, MessageEvent] = {}
    for events in group_by_node(events_of(recording, MessageStored, MessageDone, DeadLettered)).values():
        for event in events:
            last_events[_MessageAtNode(event.message, event.node)] = event
    return list(last_events.values())


def dead_letters(recording: Recording) -> set[str]:
    """Return the IDs of the messages that wait for an operator at the end of the run."""
    return {event.message for event in final_message_states(recording) if isinstance(event, DeadLettered)}


def _processing_times(recording: Recording) -> dict[_MessageAtNode, int]:
    """Return when each node first processed each message: it committed it, refused it, or ignored it as a duplicate.

    A consumer processes a message in a transaction, and uses the message's ID as the transaction's ID (`gid`).
    """
    events: list[Committed | StepRefused | Absorbed] = events_of(recording, Committed, StepRefused, Absorbed)
    first_ns: dict[_MessageAtNode, int] = {}
    for event in events:
        message = event.message if isinstance(event, Absorbed) else event.gid
        first_ns.setdefault(_MessageAtNode(message, event.node), event.time)
    return first_ns


def _withdrawal_times(recording: Recording, deliveries: Container[_MessageAtNode]) -> dict[str, int]:
    """Return when each transaction first aborted, by its `gid`. Its message has the same ID.

    An abort by the message's consumer does not count: the broker must then deliver the message again.
    """
    first_ns: dict[str, int] = {}
    for abort in events_of(recording, Aborted):
        if _MessageAtNode(abort.gid, abort.node) not in deliveries:
            first_ns.setdefault(abort.gid, abort.time)
    return first_ns


def _messages_held_by_broker(recording: Recording) -> set[str]:
    """Return the messages that the broker is known to have: the dead letters, and those that no crash can have erased.

    In some patterns, a node with the role `broker` keeps its messages in a real server, such as Redis. A crash of that
    server may erase them. So a message counts only if the node acknowledged or resent it after the last such crash.
    """
    messages: set[str] = set()
    for event in events_of(recording, MessageAcknowledged, Redelivered, ServerKilled, ServerExited):
        match event:
            case MessageEvent(role="broker"):
                messages.add(event.message)
            case ServerEvent() if event.server == MESSAGE_BROKER:
                messages.clear()
    return messages | dead_letters(recording)
