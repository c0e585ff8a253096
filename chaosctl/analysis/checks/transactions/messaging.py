"""Checks that outboxes and brokers deliver every message.

An *outbox* holds the messages that a node has stored but not yet delivered. A *dead letter* is a message that was set
aside after too many failed deliveries. It waits for an operator.

For example, a broker acknowledges a message that it has only in memory, and crashes. The sender does not send it again,
so the consumer never receives it. That fails `no-lost-messages`, even if a reconciler later repairs the transfer
that the message carried.

A message that has not arrived by the end of the grace period is overdue.
"""

from collections.abc import Sequence
from operator import attrgetter

from msgspec.structs import replace

from chaosctl.analysis.checks.check import REDELIVER_ADVICE, Check, PermanentDamage, Timing, untested_if_disk_lost
from chaosctl.analysis.checks.evidence import MAX_EXAMPLES, event_evidence
from chaosctl.analysis.checks.needs import CompleteRun, Reported
from chaosctl.analysis.checks.transactions.damage import (
    about_transfer,
)
from chaosctl.analysis.checks.transactions.in_flight import still_in_flight
from chaosctl.analysis.facts.transactions.deliveries import (
    AcknowledgedMessage,
    acknowledged_messages,
    dead_letters,
    final_message_states,
    lost_messages,
)
from chaosctl.analysis.facts.transactions.transactions import settled_by_ns
from chaosctl.analysis.findings.damage import MISSING_WRITES
from chaosctl.analysis.findings.liveness import time_advice
from chaosctl.analysis.findings.result import (
    Advice,
    Anomaly,
    CheckResult,
    Damage,
    Evidence,
    Rank,
    overdue,
    passed,
    untested,
    violated,
)
from chaosctl.analysis.findings.unstated import untested_unless_stated
from chaosctl.faults.node_faults import Operator
from chaosctl.node.pattern import MESSAGE_BROKER
from chaosctl.recording.event_types.runner import ServerStarted, Started
from chaosctl.recording.event_types.transactions import (
    DeadLettered,
    MessageEvent,
    MessageStored,
    Redelivered,
)
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.support.units import NS_PER_S


class NoStuckMessages(Check):
    """After the grace period, every message is consumed, withdrawn or dead-lettered.

    A message becomes a dead letter after `max_attempts` failed deliveries. An operator can have it redelivered.
    """

    violation = "a message was stuck at the end"
    rank = Rank.PROGRESS
    # The only violation is a message that was delivered too often, which shows in its node's own events. All other
    # findings are only overdue, so they do not affect the timing.
    timing = Timing.NODE_ORDER
    awaits_work = True
    needs = (Reported("message_stored"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        states = final_message_states(recording)
        cutoff_ns = settled_by_ns(recording)  # A message that was stored later may still be on its way.
        undelivered = [event for event in states if isinstance(event, MessageStored) and event.time <= cutoff_ns]
        dead_letter_count = len(dead_letters(recording))
        counts = {"messages": len(states), "left": len(undelivered), "dead_letters": dead_letter_count}

        if redelivery := _find_excess_delivery(recording):
            why = (
                f"{redelivery.node} delivered {redelivery.message} again after {redelivery.nth} failed attempts,"
                " but should have dead-lettered it."
            )
            return violated(why, event_evidence(redelivery, f"redelivered {redelivery.message}"), **counts)

        if event := _find_ignored_dead_letter(recording):
            why = f"An operator made {event.node} retry failed deliveries, but it did not deliver {event.message}."
            return _report_stuck_message(recording, event, why, f"dead-lettered {event.message}", counts)

        if undelivered:
            oldest = min(undelivered, key=attrgetter("time"))
            held_s = (recording.info.end_ns - oldest.time) / NS_PER_S
            why = f"{oldest.node} still held message {oldest.message} at the end, {held_s:.3f} s after it stored it."
            return _report_stuck_message(recording, oldest, why, f"stored {oldest.message}", counts)

        if late_count := sum(isinstance(event, MessageStored) for event in states):
            return still_in_flight(recording, late_count, "message")
        why = "At the end, no message was left."
        if dead_letter_count:
            why = "At the end, the only messages left were those on which the broker had given up."
        if events_of(recording, Redelivered):
            return untested_unless_stated(recording, passed(why, **counts), "max_deliveries")
        return passed(why, **counts)


class NoLostMessages(Check):
    """Every message that the message broker acknowledged reaches its consumer."""

    violation = "a message never reached its consumer"
    anomaly = Anomaly("message lost", counted_as=("lost-writes",), is_main=False)
    rank = Rank.DATA
    permanent_damage = PermanentDamage.LOST_MESSAGE
    timing = Timing.END_OF_RUN
    awaits_work = True
    needs = (Reported("message_acknowledged"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        """Pass if no message still waits for its consumer.

        If one is due, tell three cases apart: a message is lost, the broker still holds it, or its queue has stalled.
        """
        messages = acknowledged_messages(recording)
        cutoff_ns = settled_by_ns(recording)  # A message that was acknowledged later may still be on its way.
        due = [message for message in messages if message.acknowledgement.time <= cutoff_ns]
        waiting = [message for message in due if message.finished_ns is None]
        # Queues keep their order. So a waiting message is lost if its consumer has already received a later one.
        lost = [message for message in lost_messages(recording) if message.acknowledgement.time <= cutoff_ns]
        counts = {"acknowledged": len(messages), "lost": len(lost), "undelivered": len(waiting)}

        all_messages_text = f"{len(messages)} messages that {_broker_text(recording)} acknowledged"
        if not waiting:
            if late_count := sum(message.finished_ns is None for message in messages):
                return still_in_flight(recording, late_count, "message")
            received = sum(message.processed_ns is not None for message in messages)
            why = f"The consumers received {received} of the {all_messages_text}."
            if received < len(messages):
                return passed(why, **counts).with_detail("The rest were withdrawn.")
            return passed(why, **counts)
        if lost:
            finding = overdue(
                f"{len(lost)} of {all_messages_text} were lost.",
                *map(_loss_evidence, lost[:MAX_EXAMPLES]),
                since_ns=lost[0].acknowledgement.time,
                waits_for={message.consumer for message in lost},
                **counts,
            )
            damage = Damage.of_cases(_acknowledged_ns(lost), "acknowledged message", "lost", counted_as=MISSING_WRITES)
            return replace(finding, tells_loss=True).with_damage(damage)
        return _report_waiting(recording, messages, waiting, counts)


def _report_waiting(
    recording: Recording,
    messages: Sequence[AcknowledgedMessage],
    waiting: list[AcknowledgedMessage],
    counts: dict[str, int],
) -> CheckResult:
    """Return the result if some messages are overdue, but none is known to be lost."""
    why = f"{len(waiting)} of {len(messages)} messages are still waiting for their consumers."
    if any(message.is_held_by_broker for message in waiting):
        # The broker still has a message and can deliver it again. Perhaps the consumer refused it.
        return untested(why, **counts).with_advice(_held_message_advice(recording))

    # A queue that still delivers other messages is slow, but not stuck. So the wait counts from its last delivery.
    since_ns = max(0, waiting[0].acknowledgement.time)
    for message in messages:
        if message.processed_ns is not None:
            since_ns = max(since_ns, message.processed_ns)
    finding = overdue(why, since_ns=since_ns, waits_for={message.consumer for message in waiting}, **counts)
    return finding.with_damage(Damage.of_cases(_acknowledged_ns(waiting), "acknowledged message", "never delivered"))


def _held_message_advice(recording: Recording) -> Advice:
    """Say how to change the experiment, so that the broker can deliver the messages that it still holds."""
    if dead_letters(recording):
        return Advice(REDELIVER_ADVICE)  # More time does not help a dead letter.
    # We cannot know how long the delivery will take. This grace period was too short, so suggest twice as much.
    # If it was even shorter than the time that the system may need to recover from a fault, double that time instead.
    return time_advice({"grace": 2 * max(recording.info.grace, recording.info.timing.recovery)})


def _find_excess_delivery(recording: Recording) -> Redelivered | None:
    """Find a message that was delivered more often than `Facts.max_deliveries` allows."""
    limit = recording.info.facts.max_deliveries
    if limit is None:
        return None
    # `nth` counts the failed attempts. With a limit of 3, a delivery after 3 of them is one too many.
    return next((event for event in events_of(recording, Redelivered) if event.nth >= limit), None)


def _find_ignored_dead_letter(recording: Recording) -> MessageEvent | None:
    """Find a dead letter that stayed untouched after an operator's `redeliver` command to its node."""
    command_ns = _binding_redeliver_commands(recording)
    for event in final_message_states(recording):
        if isinstance(event, DeadLettered) and event.time < command_ns.get(event.node, 0):
            return event
    return None


def _binding_redeliver_commands(recording: Recording) -> dict[str, int]:
    """Return when each node got its last `redeliver` command.

    A node that restarted afterwards is left out, because it may have crashed before it could obey.
    """
    command_ns: dict[str, int] = {}
    for fault in recording.faults:
        if fault.phase == "applied" and isinstance(fault.fault, Operator) and fault.fault.command == "redeliver":
            command_ns |= dict.fromkeys(fault.targets, fault.time)
    for start in events_of(recording, Started):
        if start.node in command_ns and start.time >= command_ns[start.node]:
            del command_ns[start.node]
    return command_ns


def _report_stuck_message(
    recording: Recording, event: MessageEvent, why: str, evidence_text: str, counts: dict[str, int]
) -> CheckResult:
    """Report a message that has not moved since this event."""
    evidence = event_evidence(event, evidence_text)
    finding = overdue(why, evidence, since_ns=event.time, waits_for=recording.info.nodes, **counts)
    return untested_if_disk_lost(recording, about_transfer(recording, finding, event.message))


def _acknowledged_ns(messages: list[AcknowledgedMessage]) -> list[int]:
    return [message.acknowledgement.time for message in messages]


def _loss_evidence(message: AcknowledgedMessage) -> Evidence:
    text = f"received the acknowledgement of {message.name}, which {message.consumer} never received"
    return event_evidence(message.acknowledgement, text, comma=True)


def _broker_text(recording: Recording) -> str:
    """Name the broker and its durability setting."""
    brokers = [start for start in events_of(recording, ServerStarted) if start.server == MESSAGE_BROKER]
    return f"{brokers[0].kind} ({brokers[0].promise})" if brokers else "the broker"
