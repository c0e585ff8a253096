"""Checks that outboxes and brokers deliver every message, and that a reconciler repairs what they lost.

An *outbox* holds the messages that a node has stored but not yet delivered. A *dead letter* is a message that was set
aside after too many failed deliveries. It waits for an operator.

For example, a broker acknowledges a message that it has only in memory, and crashes. The sender does not send it again,
so the consumer never receives it. That fails `acknowledged-messages`, even if a reconciler later repairs the transfer
that the message carried.

A message that has not arrived by the end of the grace period is overdue.

A *reconciler* compares the records of the nodes, and repairs each *discrepancy*, such as a credit that is missing.
`reconciles-exactly` requires that it finds all damage, invents none, and repairs each once. The check knows which
discrepancies are real, because they have only two causes:

- A fault damaged a record on purpose. The reconciler must report this.
- The message broker lost a message that it had acknowledged. The reconciler may report this.

A report of anything else is a violation, since its repair would move money that was never missing. Damage without a
report is overdue. If a crash erased a disk, the check no longer knows which records are damaged, so neither kind of
finding fails it.
"""

from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.checks.check import REDELIVER_ADVICE, untested_if_disk_lost
from chaosctl.analysis.checks.evidence import MAX_EXAMPLES, event_evidence
from chaosctl.analysis.checks.needs import CompleteRun, Reported
from chaosctl.analysis.history.deliveries import (
    AcknowledgedMessage,
    acknowledged_messages,
    dead_letters,
    final_message_states,
    lost_messages,
)
from chaosctl.analysis.history.event_types.runner import ServerStarted, Started
from chaosctl.analysis.history.event_types.transactions import (
    Damaged,
    DeadLettered,
    DiscrepancyEvent,
    DiscrepancyFound,
    MessageEvent,
    MessageStored,
    Redelivered,
    Repaired,
)
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.transactions import settled_by_ns
from chaosctl.analysis.verdict.liveness import suspected_on_busy_machine, time_advice
from chaosctl.analysis.verdict.machine import time_lost_ns
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated
from chaosctl.node.pattern import MESSAGE_BROKER
from chaosctl.support.units import NS_PER_S


class NothingLeft:
    """After the grace period, every message is consumed, taken back or kept as a dead letter.

    A message becomes a dead letter after `max_deliveries` failed deliveries. An operator can have it delivered again.
    """

    rank = Rank.PROGRESS
    needs = (Reported("message_stored"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        states = final_message_states(recording)
        cutoff_ns = settled_by_ns(recording)  # A message that was stored later may still be on its way.
        undelivered = [event for event in states if isinstance(event, MessageStored) and event.time <= cutoff_ns]
        dead_letter_count = len(dead_letters(recording))
        counts = {"messages": len(states), "left": len(undelivered), "dead_letters": dead_letter_count}

        if redelivery := _find_excess_delivery(recording):
            why = (
                f"{redelivery.node} delivered {redelivery.message} again after {redelivery.nth} attempts,"
                " but should have made it a dead letter."
            )
            return violated(why, event_evidence(redelivery, f"redelivered {redelivery.message}"), **counts)

        if event := _find_ignored_dead_letter(recording):
            why = (
                f"An operator made {event.node} deliver its dead letters again, but it did not deliver {event.message}."
            )
            return _report_stuck_message(recording, event, why, f"made {event.message} a dead letter", counts)

        if undelivered:
            oldest = min(undelivered, key=attrgetter("time"))
            held_s = (recording.info.end_ns - oldest.time) / NS_PER_S
            why = f"{oldest.node} still held message {oldest.message} at the end, {held_s:.3f} s after it stored it."
            return _report_stuck_message(recording, oldest, why, f"stored {oldest.message}", counts)

        if dead_letter_count:
            return passed("At the end, only dead letters were left.", **counts)
        return passed("At the end, no message was left.", **counts)


class AcknowledgedMessages:
    """Every message that the message broker acknowledged reaches its consumer."""

    rank = Rank.DATA
    needs = (Reported("message_acknowledged"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        messages = acknowledged_messages(recording)
        cutoff_ns = settled_by_ns(recording)  # A message that was acknowledged later may still be on its way.
        due = [message for message in messages if message.acknowledgement.time <= cutoff_ns]
        waiting = [message for message in due if message.finished_ns is None]
        # Queues keep their order. So a waiting message is lost if its consumer has already received a later one.
        lost = [message for message in lost_messages(recording) if message.acknowledgement.time <= cutoff_ns]
        counts = {"acknowledged": len(messages), "lost": len(lost), "undelivered": len(waiting)}

        all_messages_text = f"{len(messages)} messages that {_broker_text(recording)} acknowledged"
        if not waiting:
            return passed(f"The consumers received all {all_messages_text}.", **counts)
        if lost:
            return overdue(
                f"{len(lost)} of {all_messages_text} were lost.",
                *map(_loss_evidence, lost[:MAX_EXAMPLES]),
                since_ns=lost[0].acknowledgement.time,
                waits_for={message.consumer for message in lost},
                **counts,
            )

        return _judge_waiting_messages(recording, messages, waiting, counts)


class ReconcilesExactly:
    """The reconciler reports exactly the damage that was done, and repairs it once."""

    needs = (Reported("committed"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        injected = _first_events(recording, Damaged)
        reported = _first_events(recording, DiscrepancyFound)
        real = injected.keys() | _lost_by_broker(recording)
        cutoff_ns = settled_by_ns(recording)  # The reconciler may not have had time to find later damage.
        missed = [event for key, event in injected.items() if key not in reported and event.time <= cutoff_ns]
        invented = [event for key, event in reported.items() if key not in real]
        counts = {"injected": len(injected), "found": len(reported), "missed": len(missed), "false": len(invented)}

        if repair := _find_second_repair(recording):
            evidence = event_evidence(repair, f"repaired {repair.subject}")
            return violated(f"{repair.subject} was repaired twice.", evidence, **counts)
        if invented:
            certain = [event for event in invented if not _was_held_up_in_broker(recording, event)]
            event = (certain or invented)[0]
            report = f"reported {event.subject}"
            why = f"{event.node} {report}, but there was no error."
            finding = violated(why, event_evidence(event, report), **counts)
            finding = untested_if_disk_lost(recording, finding)
            return finding if certain else suspected_on_busy_machine(finding, recording)
        if missed:
            why = f"No node reported {missed[0].subject}."
            evidence = event_evidence(missed[0], f"was damaged: {missed[0].subject}")
            finding = overdue(why, evidence, since_ns=missed[0].time, waits_for=recording.info.nodes, **counts)
            return untested_if_disk_lost(recording, finding)

        if injected:
            return passed("Nodes reported every injected error, and no other.", **counts)
        if reported:
            return passed("Nodes reported every message that the broker lost.", **counts)
        return passed("There was no error, and none was reported.", **counts)


# Messages that have not arrived.


def _judge_waiting_messages(
    recording: Recording,
    messages: list[AcknowledgedMessage],
    waiting: list[AcknowledgedMessage],
    counts: dict[str, int],
) -> CheckResult:
    """Judge the messages that have not arrived, although nothing shows that the broker lost them."""
    why = f"{len(waiting)} of {len(messages)} messages still wait for their consumers."
    if any(message.is_held_by_broker for message in waiting):
        # The broker still has a message and can deliver it again. Perhaps the consumer refused it.
        return untested(f"{why} {_held_message_advice(recording)}", **counts)

    # A queue that still delivers other messages is slow, but not stuck. So the wait counts from its last delivery.
    last_delivery_ns = max(message.processed_ns or 0 for message in messages)
    since_ns = max(waiting[0].acknowledgement.time, last_delivery_ns)
    consumers = {message.consumer for message in waiting}
    return overdue(why, since_ns=since_ns, waits_for=consumers, **counts)


def _held_message_advice(recording: Recording) -> str:
    """Say how to change the experiment, so that the broker can deliver the messages that it still holds."""
    if dead_letters(recording):
        return REDELIVER_ADVICE  # More time does not help a dead letter.
    # We cannot know how long the delivery will take. This grace period was too short, so suggest twice as much.
    # If it was even shorter than the time that the system may need to recover from a fault, double that time instead.
    return time_advice({"grace": 2 * max(recording.info.grace, recording.info.recovery)})


def _find_excess_delivery(recording: Recording) -> Redelivered | None:
    """Find a message that was delivered more often than `max_deliveries` allows."""
    limit = recording.info.int_option("max_deliveries")
    if limit is None:
        return None
    # `nth` counts the earlier attempts. With a limit of 3, a delivery after 3 attempts is one too many.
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
        if fault.phase == "applied" and fault.details.get("command") == "redeliver":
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
    return untested_if_disk_lost(recording, finding)


def _loss_evidence(message: AcknowledgedMessage) -> Evidence:
    text = f"received the acknowledgement of {message.name}, which {message.consumer} never received,"
    return event_evidence(message.acknowledgement, text)


def _broker_text(recording: Recording) -> str:
    """Name the broker and its durability setting."""
    for start in events_of(recording, ServerStarted):
        if start.server == MESSAGE_BROKER:
            return f"{start.kind} ({start.promise})"
    return "the broker"


# Discrepancies and their repairs.


class _Discrepancy(NamedTuple):
    """One error in the records: the ID of the transfer, and what is wrong with it, such as "missing"."""

    gid: str
    kind: str


def _first_events(recording: Recording, event_type: type[DiscrepancyEvent]) -> dict[_Discrepancy, DiscrepancyEvent]:
    """Return the first event of this type about each discrepancy."""
    first_events: dict[_Discrepancy, DiscrepancyEvent] = {}
    for event in events_of(recording, event_type):
        first_events.setdefault(_Discrepancy(event.gid, event.kind), event)
    return first_events


def _lost_by_broker(recording: Recording) -> set[_Discrepancy]:
    """Return the discrepancies that no fault injected: messages that were acknowledged but never delivered."""
    names = (message.name for message in acknowledged_messages(recording) if message.finished_ns is None)
    # The first message of the transfer "c1-7" is named "c1-7". If it is sent again, it is named "c1-7/again1".
    return {_Discrepancy(name.partition("/again")[0], "missing") for name in names}


def _was_held_up_in_broker(recording: Recording, report: DiscrepancyEvent) -> bool:
    """Return whether a busy machine delayed the reported message. A reconciler takes a late one for missing."""
    return report.kind == "missing" and any(
        time_lost_ns(recording, message.acknowledgement.time, report.time)
        for message in acknowledged_messages(recording)
        if message.name == report.gid
    )


def _find_second_repair(recording: Recording) -> Repaired | None:
    repaired: set[str] = set()
    for event in events_of(recording, Repaired):
        if event.subject in repaired:
            return event
        repaired.add(event.subject)
    return None
