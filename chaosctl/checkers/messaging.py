"""Checks that outboxes and brokers deliver every message that they stored or acknowledged.

A message that a broker loses counts as lost even if a reconciler later repairs the transfer that it carried.

An *outbox* holds the messages that a node has stored but not yet delivered. A *dead letter* is a message that was set
aside after too many failed deliveries. It waits for an operator.

For example, a broker acknowledges a message that it has only in memory, and crashes. The sender does not send it again,
so the consumer never receives it. That fails `acknowledged-messages`.
"""

from operator import attrgetter
from typing import ClassVar

from chaosctl.checkers.check import MAX_EXAMPLES, REDELIVER, after_disk_loss, event_evidence
from chaosctl.history.deliveries import (
    AcknowledgedMessage,
    acknowledged_messages,
    dead_letters,
    final_message_states,
    lost_messages,
)
from chaosctl.history.downtimes import NEVER
from chaosctl.history.event_types.runner import ServerStarted, Started
from chaosctl.history.event_types.transactions import DeadLettered, MessageEvent, MessageStored, Redelivered
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.history.transactions import settled_by_ns
from chaosctl.node.pattern import MESSAGE_BROKER
from chaosctl.verdict.liveness import time_advice
from chaosctl.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated


class NothingLeft:
    """After the grace period, every message is consumed, taken back or kept as a dead letter.

    A message becomes a dead letter after `max_deliveries` failed deliveries. An operator can have it delivered again.
    """

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("events:message_stored", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        states = final_message_states(recording)
        settled_ns = settled_by_ns(recording)
        left = [event for event in states if isinstance(event, MessageStored) and event.time <= settled_ns]
        dead = len(dead_letters(recording))
        counts = {"messages": len(states), "left": len(left), "dead_letters": dead}

        if excess := _excess_delivery(recording):
            why = (
                f"{excess.node} delivered {excess.message} again after {excess.nth} attempts,"
                " but should have made it a dead letter."
            )
            return violated(why, event_evidence(excess, f"redelivered {excess.message}"), **counts)

        if stuck := _ignored_dead_letter(recording):
            why = (
                f"An operator made {stuck.node} deliver its dead letters again, but it did not deliver {stuck.message}."
            )
            evidence = event_evidence(stuck, f"made {stuck.message} a dead letter")
        elif left:
            stuck = min(left, key=attrgetter("time"))
            seconds = (recording.info.end_ns - stuck.time) / 1e9
            why = f"{stuck.node} still held message {stuck.message} at the end, {seconds:.3f} s after it stored it."
            evidence = event_evidence(stuck, f"stored {stuck.message}")
        else:
            why = "At the end, only dead letters were left." if dead else "At the end, no message was left."
            return passed(why, **counts)
        finding = overdue(why, evidence, since_ns=stuck.time, waits_for=recording.info.nodes, **counts)
        return after_disk_loss(recording, finding)


class AcknowledgedMessages:
    """Every message that the message broker acknowledged reaches its consumer."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("events:message_acknowledged", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        messages = acknowledged_messages(recording)
        settled_ns = settled_by_ns(recording)
        due = [message for message in messages if message.acknowledgement.time <= settled_ns]
        waiting = [message for message in due if message.consumed_ns is None]
        lost = [message for message in lost_messages(recording) if message.acknowledgement.time <= settled_ns]
        counts = {"acknowledged": len(messages), "lost": len(lost), "undelivered": len(waiting)}
        acknowledged = f"{len(messages)} messages that {_broker_text(recording)} acknowledged"
        if not waiting:
            return passed(f"The consumers received all {acknowledged}.", **counts)
        if lost:
            return overdue(
                f"{len(lost)} of {acknowledged} were lost.",
                *map(_loss_evidence, lost[:MAX_EXAMPLES]),
                since_ns=lost[0].acknowledgement.time,
                waits_for={message.consumer for message in lost},
                **counts,
            )

        why = f"{len(waiting)} of {len(messages)} messages still wait for their consumers."
        if any(message.is_kept for message in waiting):  # The broker did its part. The consumer may have refused.
            more_time = time_advice({"grace": 2 * max(recording.info.grace, recording.info.recovery)})
            return untested(f"{why} {REDELIVER if dead_letters(recording) else more_time}", **counts)
        # A queue that still moves is not stuck, so count from its last delivery.
        last_delivery_ns = max(message.consumed_ns or 0 for message in messages)
        since_ns = max(waiting[0].acknowledgement.time, last_delivery_ns)
        consumers = {message.consumer for message in waiting}
        return overdue(why, since_ns=since_ns, waits_for=consumers, **counts)


def _excess_delivery(recording: Recording) -> Redelivered | None:
    if (limit := recording.info.int_option("max_deliveries")) is None:
        return None
    return next((event for event in events_of(recording, Redelivered) if event.nth >= limit), None)


def _ignored_dead_letter(recording: Recording) -> MessageEvent | None:
    """Find a dead letter that stayed untouched after an operator's `redeliver` command to its node."""
    command_ns: dict[str, int] = {}
    for fault in recording.faults:
        if fault.phase == "applied" and fault.details.get("command") == "redeliver":
            command_ns |= dict.fromkeys(fault.targets, fault.time)
    for start in events_of(recording, Started):
        if start.time >= command_ns.get(start.node, NEVER):
            del command_ns[start.node]  # The node may have crashed before it could obey.

    for event in final_message_states(recording):
        if isinstance(event, DeadLettered) and event.time < command_ns.get(event.node, 0):
            return event
    return None


def _loss_evidence(message: AcknowledgedMessage) -> Evidence:
    text = f"received the acknowledgement of {message.name}, which {message.consumer} never received,"
    return event_evidence(message.acknowledgement, text)


def _broker_text(recording: Recording) -> str:
    """Name the broker and its durability setting."""
    for start in events_of(recording, ServerStarted):
        if start.server == MESSAGE_BROKER:
            return f"{start.kind} ({start.promise})"
    return "the broker"
