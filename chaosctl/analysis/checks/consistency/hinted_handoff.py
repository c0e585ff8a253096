"""The check `hints-delivered`, for hinted handoff (G. DeCandia et al., "Dynamo", 2007, section 4.6).

If a replica does not answer, another node keeps the write for it. That write is a *hint*, and the replica is its
*home*. Once the home is back, the *handoff* delivers the hint:

    n1 sends n3 a hint for n2, which is down
    n3 confirms it, and the write counts towards the quorum
    n2 restarts, and n3 must hand the write over

Replicas also repair each other in the background, so clients may never notice a lost hint. This check therefore ignores
what clients read. It takes the hints from the message log, and the handoffs from the events that nodes report.
"""

from collections.abc import Iterator

import msgspec

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import timed_evidence
from chaosctl.analysis.checks.needs import CompleteRun, MessageLog
from chaosctl.analysis.facts.transactions.transactions import settled_by_ns
from chaosctl.analysis.findings.damage import MISSED_WRITES, at_least_one
from chaosctl.analysis.findings.result import CheckResult, overdue, passed
from chaosctl.analysis.findings.unstated import untested_unless_stated
from chaosctl.recording.event_types.storage import HintDelivered
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, messages_of
from chaosctl.recording.records import MessageRow
from chaosctl.support.units import NS_PER_S

HANDOFF_MARGIN = 1.5
"""A safety factor on the time that a handoff needs according to the retry interval and the timeouts.

It must be at least 1 / `MIN_ELAPSED_SHARE` = 4 / 3, or a handoff could be overdue before it has had that time. The rest
is a choice: a higher value only turns `fail` into `unknown`.
"""


class HintsDelivered(Check):
    """After the grace period, every hinted write for an unreachable replica has been handed off to it."""

    violation = "a hinted write was never handed off"
    timing = Timing.END_OF_RUN
    needs = (MessageLog(), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        handoffs = events_of(recording, HintDelivered)
        # When each node last handed a key over to its home.
        delivered_ns = {(event.node, event.replica, str(event.key)): event.time for event in handoffs}
        # A hint from the last moments of the run need not have been delivered yet.
        settled_ns = settled_by_ns(recording)
        hints = [hint for hint in _confirmed_hints(recording) if hint.time <= settled_ns]

        for hint in hints:
            body = msgspec.json.decode(hint.body)
            node = hint.dest
            home = body["replica"]
            key = str(body["key"]).removeprefix("key/")  # Messages name key "x" as "key/x", but events as "x".
            last_delivery_ns = delivered_ns.get((node, home, key))
            if last_delivery_ns is None or last_delivery_ns < hint.time:
                finding = overdue(
                    f"{node} acknowledged a hinted write of key {key} for {home}, but never delivered it.",
                    timed_evidence(f"{node} received the write", hint.time, messages=(hint.id,)),
                    since_ns=hint.time,
                    waits_for=(node, home),
                    needs_ns=_handoff_ns(recording),
                )
                finding = at_least_one(finding, "hinted write", f"never handed off to {home}", MISSED_WRITES)
                return untested_unless_stated(recording, finding, "handoff_interval_s", "pattern")
        why = f"Nodes handed off every hinted write that they had stored by {settled_ns / NS_PER_S:.3f} s."
        return passed(why if hints else "No node had a hinted write to hand off.", hints=len(hints))


def _confirmed_hints(recording: Recording) -> Iterator[MessageRow]:
    """Yield the `hint` messages that their receiver answered, and so must have on disk."""
    hints: dict[tuple[str, int | None], MessageRow] = {}  # By sender and `msg_id`, which an answer refers to.
    for row in messages_of(recording, "hint", "hint_ok"):
        if row.status == "sent" and row.type == "hint":
            hints[row.process, row.msg_id] = row
        elif row.status == "sent" and row.type == "hint_ok" and (row.dest, row.in_reply_to) in hints:
            yield hints.pop((row.dest, row.in_reply_to))


def _handoff_ns(recording: Recording) -> int:
    """Return how long the delivery of a hint may take.

    A node pauses for one interval, and then tries the homes of its hints one after another. Each home that does
    not answer costs it a timeout, and in the worst case this hint's home comes last.
    """
    facts = recording.info.facts
    seconds = facts.handoff_interval_s + len(recording.info.nodes) * facts.handoff_timeout_s
    return round(HANDOFF_MARGIN * seconds * NS_PER_S)
