"""What became of the messages in outboxes and brokers: consumed, waiting, lost, or kept as dead letters.

A producer hands a message to a broker, which *acknowledges* it and from then on must deliver it to its consumer.
A producer that aborts its transaction *withdraws* the message. A *dead letter* is one that the broker gave up on.
"""

from collections import defaultdict

import msgspec

from chaosctl.history.event_types.runner import ServerEvent, ServerExited, ServerKilled
from chaosctl.history.event_types.transactions import (
    Aborted,
    Absorbed,
    Committed,
    DeadLettered,
    MessageAcknowledged,
    MessageDone,
    MessageEvent,
    MessageStored,
    Redelivered,
    StepRefused,
)
from chaosctl.history.events import by_node, events_of
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.node.pattern import MESSAGE_BROKER


class AcknowledgedMessage(msgspec.Struct, frozen=True):
    """A message that a broker acknowledged to its producer."""

    name: str
    consumer: str
    acknowledgement: MessageAcknowledged
    consumed_ns: int | None
    """When the consumer processed it or the producer withdrew it; None if neither happened."""
    is_kept: bool
    """Whether a pattern's own broker is known to have it still, and so can deliver it again."""


@cached_per_recording
def acknowledged_messages(recording: Recording) -> list[AcknowledgedMessage]:
    """Return each acknowledged message once, in the order of acknowledgement."""
    first: dict[tuple[str, str], MessageAcknowledged] = {}
    for event in events_of(recording, MessageAcknowledged):
        first.setdefault((event.message, event.consumer), event)
    if not first:
        return []

    consumed_ns = _consumed_ns(recording)
    kept = _kept_by_broker(recording)
    withdrawn_ns = {abort.gid: abort.time for abort in reversed(events_of(recording, Aborted))}
    messages = []
    for (name, consumer), event in first.items():
        done_ns = consumed_ns.get((name, consumer), withdrawn_ns.get(name))
        messages.append(AcknowledgedMessage(name, consumer, event, done_ns, is_kept=name in kept))
    return messages


def lost_messages(recording: Recording) -> list[AcknowledgedMessage]:
    """Return the messages that a broker skipped: their consumer received later ones, and queues keep their order."""
    messages = acknowledged_messages(recording)
    newest_ns: defaultdict[str, int] = defaultdict(int)
    for message in messages:
        if message.consumed_ns is not None:
            newest_ns[message.consumer] = max(newest_ns[message.consumer], message.acknowledgement.time)
    missing = (message for message in messages if message.consumed_ns is None and not message.is_kept)
    return [message for message in missing if message.acknowledgement.time < newest_ns[message.consumer]]


@cached_per_recording
def final_message_states(recording: Recording) -> list[MessageEvent]:
    """Return each node's last event about each message that it stored."""
    last_events: dict[tuple[str, str], MessageEvent] = {}
    for events in by_node(events_of(recording, MessageStored, MessageDone, DeadLettered)).values():
        for event in events:
            last_events[event.node, event.message] = event
    return list(last_events.values())


def dead_letters(recording: Recording) -> set[str]:
    """Return the IDs of the messages that wait for an operator at the end of the run."""
    return {event.message for event in final_message_states(recording) if isinstance(event, DeadLettered)}


def _consumed_ns(recording: Recording) -> dict[tuple[str, str], int]:
    """Return the time of the first processing by (message, node). A consumer uses the message's ID as its `gid`."""
    events: list[Committed | StepRefused | Absorbed] = events_of(recording, Committed, StepRefused, Absorbed)
    first_ns: dict[tuple[str, str], int] = {}
    for event in events:
        message = event.message if isinstance(event, Absorbed) else event.gid
        first_ns.setdefault((message, event.node), event.time)
    return first_ns


def _kept_by_broker(recording: Recording) -> set[str]:
    """Return the dead letters, and the messages that the role `broker` handled since its server last went down."""
    handled: set[str] = set()
    for event in events_of(recording, MessageAcknowledged, Redelivered, ServerKilled, ServerExited):
        match event:
            case MessageEvent(role="broker"):
                handled.add(event.message)
            case ServerEvent() if event.server == MESSAGE_BROKER:
                handled.clear()
    return handled | dead_letters(recording)
