"""The check `no-dangling-reservations`, which finds money that stays reserved in Try-Confirm-Cancel.

A participant reserves money in its Try. When a client audits the balances, the participant lists its reservations in
the event `Frozen`. This module judges the last lists, and `reservations.py` those during the run.
"""

from collections import Counter
from itertools import chain

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Check, Timing, untested_if_disk_lost
from chaosctl.analysis.checks.evidence import event_evidence
from chaosctl.analysis.checks.needs import CompleteRun, Reported
from chaosctl.analysis.checks.transactions.damage import about_transfer, damaged_amounts
from chaosctl.analysis.checks.transactions.reservations import find_wrong_reservation
from chaosctl.analysis.checks.transactions.wording import amount_text, step_evidence, transaction_text
from chaosctl.analysis.facts.transactions.transactions import branches_of, late_prepares
from chaosctl.analysis.findings.advice import not_applicable, still_settling
from chaosctl.analysis.findings.result import CheckResult, Damage, Rank, Verdict, passed, violated
from chaosctl.analysis.findings.unstated import unstated_fact
from chaosctl.recording.calls import successful_calls
from chaosctl.recording.event_types.transactions import Aborted, Committed, Frozen, Prepared
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording


class _Reserves(Reported):
    """The participants list their reservations. A pattern that states that it has none does not get the check."""

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if recording.info.facts.reserves_nothing:
            return not_applicable(recording, "The pattern states that it reserves nothing.")
        unknown = super().unmet_in(recording)
        if unknown and successful_calls(recording, "audit"):  # A participant lists them at each audit.
            return unstated_fact(recording, unknown.claim, "reserves_nothing")
        return unknown


class NoDanglingReservations(Check):
    """A node reserves exactly what its open transactions withdraw, and after the grace period, no reservation is left.

    Each audit compares the two. The usual cause of a violation is a step that also changes what another transaction has
    reserved on the same account, or a Try that is accepted after its Cancel.
    """

    violation = "a reservation was wrong or left over"
    rank = Rank.PROGRESS
    timing = Timing.NODE_ORDER
    needs = (_Reserves("frozen"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        at_end = _judge_last_lists(recording)
        if at_end.result is Verdict.FAIL:
            return at_end
        return find_wrong_reservation(recording) or at_end


def _judge_last_lists(recording: Recording) -> CheckResult:
    """Judge a node's list only if it is the node's last event, and no Try waits there.

    A listed reservation is not always a leak: a Try that waits for the decision rightly holds its reservation, and a
    later step may have released it.
    """
    last_events = {event.node: event for event in events_of(recording, Frozen, Prepared, Committed, Aborted)}
    waiting = _nodes_with_waiting_tries(recording)
    lists = [event for node, event in last_events.items() if isinstance(event, Frozen) and node not in waiting]
    if leaks := [frozen for frozen in lists if frozen.accounts]:
        return untested_if_disk_lost(recording, _find_late_tries(recording, leaks) or _report_leaks(leaks))
    if len(lists) < len(last_events):
        return still_settling(recording, "During the last audit of a node, a Try still waited for its decision.")
    return passed("At the end, no node had money reserved.", audits=len(lists))


def _nodes_with_waiting_tries(recording: Recording) -> set[str]:
    """A Try that came after its Cancel is open too, but waits for nothing."""
    open_tries = [branch.last_event for branch in branches_of(recording) if branch.is_in_doubt]
    return {each.node for each in open_tries if (each.node, each.gid) not in late_prepares(recording)}


def _report_leaks(leaks: list[Frozen]) -> CheckResult:
    first = leaks[0]
    amounts = ", ".join(amount_text(amount, account) for account, amount in first.accounts.items())
    why = f"At the end, {first.node} still reserves {amounts}, but no transaction needs it."
    if min(first.accounts.values()) < 0:
        why = f"At the end, {first.node} has {amounts} reserved, so it has released more than it had reserved."
    evidence = event_evidence(first, f"still had {amounts} reserved")
    return violated(why, evidence, left=len(leaks)).with_damage(*_wrong_reservations(leaks))


def _find_late_tries(recording: Recording, leaks: list[Frozen]) -> CheckResult | None:
    """Report the Tries that came after their Cancel, if their withdrawals are exactly what the nodes still list."""
    listed = {(frozen.node, account): amount for frozen in leaks for account, amount in frozen.accounts.items()}
    lists = {frozen.node: frozen for frozen in leaks}
    reserved: Counter[tuple[str, str]] = Counter()
    examples = []
    for late in late_prepares(recording).values():
        for account, change in late.prepare.effects.items():
            if change < 0 and late.prepare.node in lists:
                reserved[late.prepare.node, account] -= change
                examples.append((late, account))
    if dict(reserved) != listed:
        return None

    (cancel, late_try), account = min(examples, key=lambda example: example[0].prepare.time)
    node = late_try.node
    finding = violated(
        f"{node} applied the Try of {transaction_text(late_try.gid)} after its Cancel, and never released it.",
        step_evidence(recording, cancel),
        step_evidence(recording, late_try),
        event_evidence(lists[node], f"still had {amount_text(listed[node, account], account)} reserved"),
        left=len(leaks),
    )
    amounts = [(account, amount) for (_node, account), amount in listed.items()]
    predicate = "stayed reserved by a Try that came after its Cancel"
    damage = (replace(each, predicate=predicate) for each in damaged_amounts(amounts, "reserved after a Cancel"))
    return about_transfer(recording, finding, late_try.gid).with_damage(*damage)


def _wrong_reservations(lists: list[Frozen]) -> list[Damage]:
    """Return the reservations that are left. A negative one was released more often than it was made."""
    amounts = list(chain.from_iterable(frozen.accounts.items() for frozen in lists))
    left = [(account, amount) for account, amount in amounts if amount > 0]
    negative = [(account, -amount) for account, amount in amounts if amount < 0]
    return damaged_amounts(left, "reserved for no transaction") + damaged_amounts(
        negative, "released without a reservation"
    )
