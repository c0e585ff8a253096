"""Checks for transfers whose parts commit one after the other, as in sagas and outboxes.

Money is in transit between the first commit and the last (D. Pritchett, "BASE: An ACID Alternative", 2008). By the end
of the grace period, each transfer must be complete, compensated or repaired.

A transfer is named by its `gid`, such as "c1-7". Its compensation is the transaction "c1-7/back". Its *legs* are the
changes that the client asked for, by account. The history has no `gid`, so requests are matched by their legs.

For example, a transfer of 5 from a0 to a1 may end with these commits:

    a0 -5, a1 +5    complete
    a0 -5, a0 +5    undone by its compensation
    a0 -5           overdue: the money is still in transit

A *reconciler* compares the records of the nodes, and repairs each *discrepancy*, such as a credit that is missing.
"""

from collections import Counter, defaultdict
from typing import ClassVar, NamedTuple

from chaosctl.checkers.check import (
    MAX_EXAMPLES,
    after_disk_loss,
    changes_text,
    event_evidence,
    legs_text,
    operation_evidence,
)
from chaosctl.history.balances import Commit, Legs, calls_by_legs
from chaosctl.history.calls import Call
from chaosctl.history.deliveries import acknowledged_messages
from chaosctl.history.event_types.transactions import (
    AcceptedTransfer,
    Committed,
    Damaged,
    DiscrepancyEvent,
    DiscrepancyFound,
    Effects,
    Repaired,
)
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.history.transactions import branches_of, last_activity_ns, settled_by_ns, transfer_of
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, Rank, most_severe, overdue, passed, violated


class EventualAtomicity:
    """At the end, each transfer is complete, or its money is back."""

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("events:committed", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        transfers = _transfers(recording)
        settled_ns = settled_by_ns(recording)
        requested = {event.gid: event.legs for event in events_of(recording, AcceptedTransfer)}
        due = [transfer for transfer in transfers if transfer.commits[0].event.time <= settled_ns]
        unfinished = [transfer for transfer in due if not transfer.is_finished(requested.get(transfer.gid))]
        counts = {"transfers": len(transfers), "half": len(unfinished)}
        if not unfinished:
            return passed("Every transfer is complete or undone.", **counts)

        idle_since_ns = last_activity_ns(recording)
        oldest = min(unfinished, key=lambda transfer: idle_since_ns[transfer.gid])
        finding = overdue(
            f"{oldest.gid} is neither complete nor undone: in total it changed {_effects_text(oldest.net_effects())}.",
            *(event_evidence(commit.event, f"committed {_effects_text(commit.effects)}") for commit in oldest.commits),
            since_ns=idle_since_ns[oldest.gid],
            waits_for=recording.info.nodes,
            **counts,
        )
        return after_disk_loss(recording, finding)


class AcksSettled:
    """At the end, an acknowledged transfer is complete or undone, and a refused one has no effect."""

    needs: ClassVar[tuple[str, ...]] = ("events:accepted_transfer", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        calls = calls_by_legs(recording)
        by_gid = {event.gid: event for event in events_of(recording, AcceptedTransfer)}
        accepted: defaultdict[Legs, list[AcceptedTransfer]] = defaultdict(list)
        for event in by_gid.values():
            accepted[tuple(sorted(event.legs.items()))].append(event)

        groups = sorted(calls.keys() | accepted.keys())
        if finding := most_severe(_compare(recording, legs, calls[legs], accepted[legs]) for legs in groups):
            return finding
        acknowledged = sum(call.outcome == "ok" for group in calls.values() for call in group)
        if not acknowledged:
            return too_few(recording, "No transfer was acknowledged.")
        why = "Every acknowledged transfer is complete or undone, and no refused one took effect."
        return passed(why, ok=acknowledged, accepted=len(by_gid))


class ReconcilesExactly:
    """The reconciler reports exactly the damage that was done, and repairs it once."""

    needs: ClassVar[tuple[str, ...]] = ("events:committed", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        injected = _first_events(recording, Damaged)
        reported = _first_events(recording, DiscrepancyFound)
        real = injected.keys() | _lost_by_broker(recording)
        settled_ns = settled_by_ns(recording)
        missed = [event for key, event in injected.items() if key not in reported and event.time <= settled_ns]
        invented = [event for key, event in reported.items() if key not in real]
        counts = {"injected": len(injected), "found": len(reported), "missed": len(missed), "false": len(invented)}

        if repair := _second_repair(recording):
            evidence = event_evidence(repair, f"repaired {repair.subject}")
            return violated(f"{repair.subject} was repaired twice.", evidence, **counts)
        if invented:
            report = f"reported {invented[0].subject}"
            why = f"{invented[0].node} {report}, but there was no error."
            return after_disk_loss(recording, violated(why, event_evidence(invented[0], report), **counts))
        if missed:
            why = f"No node reported {missed[0].subject}."
            evidence = event_evidence(missed[0], f"was damaged: {missed[0].subject}")
            finding = overdue(why, evidence, since_ns=missed[0].time, waits_for=recording.info.nodes, **counts)
            return after_disk_loss(recording, finding)

        if injected:
            return passed("Nodes reported every injected error, and no other.", **counts)
        if reported:
            return passed("Nodes reported every message that the broker lost.", **counts)
        return passed("There was no error, and none was reported.", **counts)


class _Transfer(NamedTuple):
    """The commits of a transfer, of its compensation and of its repairs, in order of time."""

    gid: str
    commits: list[Commit]

    def net_effects(self) -> Effects:
        total: Counter[str] = Counter()
        for commit in self.commits:
            total.update(commit.effects)
        return {account: change for account, change in total.items() if change}

    def is_finished(self, requested: Effects | None) -> bool:
        """Return whether the money has arrived or is back. If the request is unknown, any balanced effects count."""
        if not (net := self.net_effects()):
            return True
        if any(commit.event.gid.startswith(f"{self.gid}/back") for commit in self.commits):
            return False  # A compensation must restore each account, not only the total.
        if requested is None:
            return sum(net.values()) == 0
        return net == requested


def _transfers(recording: Recording) -> list[_Transfer]:
    commits: defaultdict[str, list[Commit]] = defaultdict(list)
    for branch in branches_of(recording):
        for event in branch.all(Committed):
            commits[transfer_of(event.gid)].append(Commit(event, branch.effects or {}))
    return [_Transfer(gid, sorted(commits[gid], key=lambda commit: commit.event.time)) for gid in commits]


def _compare(
    recording: Recording, legs: Legs, calls: list[Call], accepted: list[AcceptedTransfer]
) -> CheckResult | None:
    """Find too few or too many accepted transfers for equal requests."""
    what = legs_text(legs)
    acknowledged = [call.last for call in calls if call.outcome == "ok"]
    if len(acknowledged) > len(accepted):
        why = f"{len(acknowledged)} transfers of {what} were acknowledged, but only {len(accepted)} were accepted."
        evidence = [
            operation_evidence(row, f"{row.client} received an acknowledgement for {what}")
            for row in acknowledged[:MAX_EXAMPLES]
        ]
        # This is not a violation yet: a crashed node reports what it had accepted only after its restart.
        return after_disk_loss(recording, overdue(why, *evidence, since_ns=0, waits_for=recording.info.nodes))
    refused = sum(call.outcome == "fail" for call in calls)
    if len(accepted) > len(calls) - refused:
        why = f"{len(accepted)} transfers of {what} were accepted, but {refused} of {len(calls)} were refused."
        return violated(why, *(event_evidence(event, f"accepted {event.gid}") for event in accepted[:MAX_EXAMPLES]))
    return None


class _Discrepancy(NamedTuple):
    gid: str
    kind: str


def _first_events(recording: Recording, step: type[DiscrepancyEvent]) -> dict[_Discrepancy, DiscrepancyEvent]:
    first: dict[_Discrepancy, DiscrepancyEvent] = {}
    for event in events_of(recording, step):
        first.setdefault(_Discrepancy(event.gid, event.kind), event)
    return first


def _lost_by_broker(recording: Recording) -> set[_Discrepancy]:
    """Return the discrepancies that no fault injected: messages that were acknowledged but never delivered."""
    names = (message.name for message in acknowledged_messages(recording) if message.consumed_ns is None)
    return {_Discrepancy(name.partition("/again")[0], "missing") for name in names}


def _second_repair(recording: Recording) -> Repaired | None:
    repaired: set[str] = set()
    for event in events_of(recording, Repaired):
        if event.subject in repaired:
            return event
        repaired.add(event.subject)
    return None


def _effects_text(effects: Effects) -> str:
    return changes_text(sorted(effects.items())) or "nothing"
