"""Transfers that are complete in the end: all of their effects or none, nothing left on the way, acks kept.

For patterns whose parts commit one after the other and never together: between the first and the last, money is on
its way. D. Pritchett, "BASE: an ACID alternative" (2008). Once all has healed there is the grace period for it.
A compensation is a transaction of its own, named after the transfer that it undoes: `g/back` undoes `g`.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import ClassVar

from chaosctl.checkers.check import (
    REDELIVER,
    after_disk_loss,
    event_evidence,
    legs_text,
    operation_evidence,
)
from chaosctl.history.acknowledged import acknowledged_of, never_taken
from chaosctl.history.calls import Call
from chaosctl.history.events import events_of, runner_events
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event
from chaosctl.history.transactions import (
    Legs,
    calls_by_legs,
    dead_letters,
    effects_of,
    last_of_messages,
    option,
    settled_by_ns,
    transactions_of,
    transfer_of,
    worked_on_after,
)
from chaosctl.node.pattern import MESSAGE_BROKER
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.liveness import time_advice
from chaosctl.verdict.result import CheckResult, Rank, most_severe, overdue, passed, untested, violated

MOST_SHOWN = 3
"""Of like transfers so many are shown."""


@dataclass
class Transfer:
    """A transfer with its compensation: every effect that it had anywhere, in the order in which they were seen."""

    gid: str
    effects: list[tuple[Event, dict[str, int]]] = field(default_factory=list)
    is_compensated: bool = False

    @property
    def net(self) -> dict[str, int]:
        """Return what it changed in all, account to change."""
        total: Counter[str] = Counter()
        for _event, effects in self.effects:
            total.update(effects)
        return {account: change for account, change in total.items() if change}

    def is_complete(self, legs: dict[str, int] | None) -> bool:
        """Return whether what was taken has arrived where it was meant to, or is back; `legs` are what was accepted.

        What was compensated must be undone: the same sum on other accounts is no compensation.
        """
        if not self.net or legs is None or self.is_compensated:
            return not self.net or (sum(self.net.values()) == 0 and not self.is_compensated)
        return self.net == legs

    @property
    def first_ns(self) -> int:
        """Return when it had its first effect."""
        return min(event.time for event, _effects in self.effects)


class EventualAtomicity:
    """At the end, each transfer is complete, or its money is back."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("events:committed", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording: a transfer with an effect before the grace period is complete by now."""
        transfers = transfers_of(recording).values()
        settled_ns = settled_by_ns(recording)
        legs = {str(event.fields["gid"]): event.fields["legs"] for event in events_of(recording, "accepted_transfer")}
        half = [one for one in transfers if not one.is_complete(legs.get(one.gid)) and one.first_ns <= settled_ns]
        counts = {"transfers": len(transfers), "half": len(half)}
        if not half:
            return passed("Every transfer is complete or undone.", **counts)
        steps = worked_on_after(recording, 0)
        idle_since_ns = {one.gid: steps.get(one.gid, one.effects[-1][0]).time for one in half}
        worst = min(half, key=lambda one: idle_since_ns[one.gid])
        why = f"{worst.gid} is neither complete nor undone: in total it changed {_effects_text(worst.net)}."
        shown = [event_evidence(event, f"committed {_effects_text(effects)}") for event, effects in worst.effects]
        finding = overdue(why, *shown, since_ns=idle_since_ns[worst.gid], waits_for=recording.declared.nodes, **counts)
        return after_disk_loss(recording, finding)


class AcksSettled:
    """At the end, an acknowledged transfer is complete or undone, and a refused one has no effect."""

    needs: ClassVar[tuple[str, ...]] = ("events:accepted_transfer", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, by counting for each transfer or order of like accounts and amounts."""
        calls = calls_by_legs(recording)
        accepted: dict[Legs, list[Event]] = defaultdict(list)
        for event in {str(event.fields["gid"]): event for event in events_of(recording, "accepted_transfer")}.values():
            accepted[tuple(sorted(event.fields["legs"].items()))].append(event)
        results = [
            _compare(recording, legs, calls[legs], accepted[legs]) for legs in sorted(calls.keys() | accepted.keys())
        ]
        if finding := most_severe(results):
            return finding
        acked = sum(1 for like in calls.values() for call in like if call.outcome == "ok")
        if not acked:
            return too_few(recording, "No transfer was acknowledged.")
        return passed(
            "Every acknowledged transfer is complete or undone, and no refused one took effect.",
            ok=acked,
            accepted=sum(map(len, accepted.values())),
        )


class NothingLeft:
    """After the grace period, every message is consumed, taken back or kept as a dead letter.

    A message becomes a dead letter after `max_deliveries` failed deliveries. An operator can have it delivered again.
    """

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("events:message_stored", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording: what was stored before the grace period is done at its end."""
        settled_ns, end_ns = settled_by_ns(recording), recording.declared.end_ns
        last = last_of_messages(recording)
        left = [event for event in last.values() if event.event == "message_stored" and event.time <= settled_ns]
        dead, gone = len(dead_letters(recording)), _gone_dead_letters(recording)
        counts = {"messages": len(last), "left": len(left), "dead_letters": dead}
        if (again := _delivered_too_often(recording)) is not None:
            message, nth = again.fields["message"], again.fields["nth"]
            why = f"{again.node} delivered {message} again after {nth} attempts, but should have made it a dead letter."
            return violated(why, event_evidence(again, f"redelivered {message}"), **counts)
        if gone:
            message = gone[0].fields["message"]
            why = f"An operator made {gone[0].node} deliver its dead letters again, but it did not deliver {message}"
            shown = event_evidence(gone[0], f"made {message} a dead letter")
            finding = overdue(f"{why}.", shown, since_ns=gone[0].time, waits_for=recording.declared.nodes, **counts)
            return after_disk_loss(recording, finding)
        if not left:
            why = "At the end, only dead letters were left." if dead else "At the end, no message was left."
            return passed(why, **counts)
        oldest = min(left, key=lambda event: event.time)
        seconds = (end_ns - oldest.time) / 1e9
        message = oldest.fields["message"]
        why = f"{oldest.node} still held message {message} at the end, {seconds:.3f} s after it stored it."
        shown = event_evidence(oldest, f"stored {message}")
        finding = overdue(why, shown, since_ns=oldest.time, waits_for=recording.declared.nodes, **counts)
        return after_disk_loss(recording, finding)


def _delivered_too_often(recording: Recording) -> Event | None:
    """Return the first delivery, by what its node says, of what was delivered as often before as is declared."""
    most = option(recording, "max_deliveries")
    again = events_of(recording, "redelivered") if most is not None else []
    return next((event for event in again if event.fields["nth"] >= most), None)


def _gone_dead_letters(recording: Recording) -> list[Event]:
    """Return what was a dead letter when an operator had those of its node delivered again, and was not since.

    A node that started again after the order may have died before it was carried out.
    """
    ordered_ns: dict[str, int] = {}
    for row in recording.faults:
        if row.phase == "applied" and row.details.get("command") == "redeliver":
            ordered_ns |= dict.fromkeys(row.targets, row.time)
    for event in runner_events(recording, "started"):
        if event.time >= ordered_ns.get(event.node, event.time):
            ordered_ns.pop(event.node, None)
    dead = [event for event in last_of_messages(recording).values() if event.event == "dead_lettered"]
    return [event for event in dead if event.time < ordered_ns.get(event.node, 0)]


def transfers_of(recording: Recording) -> dict[str, Transfer]:
    """Return every transfer that had an effect, by gid."""
    found: dict[str, Transfer] = {}
    for gid, transaction in transactions_of(recording).items():
        for branch in transaction.branches.values():
            for event in branch.all("committed"):
                transfer = found.setdefault(transfer_of(gid), Transfer(transfer_of(gid)))
                transfer.is_compensated = transfer.is_compensated or gid.partition("/")[2].startswith("back")
                transfer.effects.append((event, effects_of(branch) or {}))
    for transfer in found.values():
        transfer.effects.sort(key=lambda effect: effect[0].time)
    return found


def _compare(recording: Recording, moved: Legs, calls: list[Call], accepted: list[Event]) -> CheckResult | None:
    """Return a conviction where what clients were told of like transfers and what was accepted can't both be true."""
    what = legs_text(moved)
    outcomes = Counter(call.outcome for call in calls)
    if outcomes["ok"] > len(accepted):
        acked = [call for call in calls if call.outcome == "ok"][:MOST_SHOWN]
        why = f"{outcomes['ok']} transfers of {what} were acknowledged, but only {len(accepted)} were accepted."
        shown = [
            operation_evidence(call.last, f"{call.last.client} received an acknowledgement for {what}")
            for call in acked
        ]
        # A node that crashed reports what it had accepted only after its restart.
        return after_disk_loss(recording, overdue(why, *shown, since_ns=0, waits_for=recording.declared.nodes))
    if len(accepted) > outcomes["ok"] + outcomes["info"]:
        why = f"{len(accepted)} transfers of {what} were accepted, but {outcomes['fail']} of {len(calls)} were refused."
        return violated(
            why, *(event_evidence(event, f"accepted {event.fields['gid']}") for event in accepted[:MOST_SHOWN])
        )
    return None


def _effects_text(effects: dict[str, int]) -> str:
    return ", ".join(f"{account} {change:+}" for account, change in sorted(effects.items())) or "nothing"


# What a message broker has acknowledged it must deliver: what is lost, the broker has lost.
#
# Queues are first in, first out: a message counts as lost where its consumer has taken in one that was acknowledged
# later, and had the grace period for it. That somebody reconciles, and the money arrives all the same, makes the loss
# no smaller. Whether a killed process forgets is seen here; what a power cut takes is not, for nobody cuts the power.


class AcknowledgedMessages:
    """Every message that the message broker acknowledged reaches its consumer."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("events:message_acknowledged", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; it says what this broker does before it acknowledges."""
        settled_ns = settled_by_ns(recording)
        messages = acknowledged_of(recording)
        due = [message for message in messages if message.taken is None and message.event.time <= settled_ns]
        lost = [message for message in never_taken(recording) if message.event.time <= settled_ns]
        counts = {"acknowledged": len(messages), "lost": len(lost), "undelivered": len(due)}
        by = _broker(recording)
        if not due:
            return passed(f"The consumers received all {len(messages)} messages that {by} acknowledged.", **counts)
        if not lost:
            why = f"{len(due)} of {len(messages)} messages still wait for their consumers."
            if any(one.is_kept for one in due):  # The broker has delivered it, and the consumer may have refused it.
                more_time = time_advice({"grace": 2 * max(recording.declared.grace, recording.declared.recovery)})
                return untested(f"{why} {REDELIVER if dead_letters(recording) else more_time}", **counts)
            # A queue that still moves is not stuck.
            since_ns = max([due[0].event.time, *(one.taken.time for one in messages if one.taken is not None)])
            return overdue(why, since_ns=since_ns, waits_for={one.consumer for one in due}, **counts)
        shown = [
            event_evidence(
                one.event, f"received the acknowledgement of {one.name}, which {one.consumer} never received,"
            )
            for one in lost[:MOST_SHOWN]
        ]
        why = f"{len(lost)} of {len(messages)} messages that {by} acknowledged were lost."
        return overdue(why, *shown, since_ns=lost[0].event.time, waits_for={one.consumer for one in lost}, **counts)


def _broker(recording: Recording) -> str:
    """Return which broker it was, and what it does before it acknowledges."""
    for event in runner_events(recording, "server_started"):
        if event.fields.get("server") == MESSAGE_BROKER:
            return f"{event.fields['kind']} ({event.fields['promise']})"
    return "the broker"


# Reconciliation finds exactly what is wrong: every discrepancy that was injected, and no other (reference I9).
#
# A discrepancy is a transfer and what is wrong with it (`kind`). It may be reported as often as it is looked at, and
# must be repaired once. A disk that forgets is a source of discrepancies too, and nobody tells which. What a message
# broker acknowledged and never delivered is missing, though nobody injected that.


Discrepancy = tuple[str, str]
"""Which message, and what is wrong with it."""


class ReconcilesExactly:
    """The reconciler reports exactly the damage that was done, and repairs it once."""

    needs: ClassVar[tuple[str, ...]] = ("events:committed", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; what was injected after the load had no time to be found."""
        injected, found = first_of(recording, "damaged"), first_of(recording, "discrepancy")
        settled_ns = settled_by_ns(recording)
        missed = [event for one, event in injected.items() if one not in found and event.time <= settled_ns]
        wrong = injected.keys() | _lost(recording)
        false = [event for one, event in found.items() if one not in wrong]
        counts = {"injected": len(injected), "found": len(found), "missed": len(missed), "false": len(false)}
        if (twice := _repaired_twice(recording)) is not None:
            return violated(
                f"{_repair_text(twice)} was repaired twice.",
                event_evidence(twice, f"repaired {_repair_text(twice)}"),
                **counts,
            )
        if not (missed or false):
            lost = (
                "Nodes reported every message that the broker lost."
                if found
                else "There was no error, and none was reported."
            )
            return passed("Nodes reported every injected error, and no other." if injected else lost, **counts)
        if false:
            why = f"{false[0].node} reported {_repair_text(false[0])}, but there was no error."
            return after_disk_loss(
                recording, violated(why, event_evidence(false[0], f"reported {_repair_text(false[0])}"), **counts)
            )
        why = f"No node reported {_repair_text(missed[0])}."
        shown = event_evidence(missed[0], f"was damaged: {_repair_text(missed[0])}")
        finding = overdue(why, shown, since_ns=missed[0].time, waits_for=recording.declared.nodes, **counts)
        return after_disk_loss(recording, finding)


def _lost(recording: Recording) -> set[Discrepancy]:
    """Return what a message broker acknowledged and never delivered."""
    never = [message for message in acknowledged_of(recording) if message.taken is None]
    return {(message.name.partition("/again")[0], "missing") for message in never}


def _repaired_twice(recording: Recording) -> Event | None:
    """Return the first repair of what was repaired before."""
    done: set[Discrepancy] = set()
    for event in events_of(recording, "repaired"):
        if _what(event) in done:
            return event
        done.add(_what(event))
    return None


def first_of(recording: Recording, name: str) -> dict[Discrepancy, Event]:
    """Return the discrepancies of which an event tells, each with the first."""
    found: dict[Discrepancy, Event] = {}
    for event in events_of(recording, name):
        found.setdefault(_what(event), event)
    return found


def _what(event: Event) -> Discrepancy:
    return str(event.fields["gid"]), str(event.fields["kind"])


def _repair_text(event: Event) -> str:
    return f"{event.fields['gid']} ({event.fields['kind']})"
