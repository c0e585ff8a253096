"""The `Check` protocol, and the functions with which checks word their evidence."""

from typing import Any, ClassVar, Protocol

from chaosctl.checkers.values import encode
from chaosctl.history.calls import Call
from chaosctl.history.downtimes import forgetful_nodes
from chaosctl.history.events import Ballot, incarnation_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event, Operation
from chaosctl.history.transactions import Audit, Legs
from chaosctl.text import shorten
from chaosctl.verdict.result import CheckResult, Evidence, overdue, untested


class Check(Protocol):
    """A check, named in the registry; its docstring is what `chaosctl list` says of it.

    `needs` names what must be there, or the verdict is unknown: "operations", "events:<name>", "f:<operation>",
    "ok:<operation>" (one that completed), "messages", "quorum" (the experiment declares one), and "complete" (the
    recording is whole: for a check that convicts by what is missing in it). "|" stands between names of which one is
    enough, in events, f and ok. An optional `rank` (see `Rank`) says how early reports show a failure of this check.
    """

    needs: ClassVar[tuple[str, ...]]

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""


KEEP_DISK = 'Remove "disk" from the crash fault.'

REDELIVER = 'Add a fault with kind = "operator" and command = "redeliver".'
"""The advice for dead letters, which wait for an operator and not for time."""


def missing_from_read(recording: Recording, read: Call, since_ns: int, finding: CheckResult) -> CheckResult:
    """Return a finding as overdue: a final read lacks an update of `since_ns` that other nodes may still deliver."""
    declared = recording.declared
    return overdue(
        finding.why,
        *finding.evidence,
        since_ns=min(since_ns, read.invoked.time),
        waits_for=declared.nodes,
        needs_ns=declared.settle_needed_ns,
        until_ns=max(read.invoked.time, declared.end_ns + 1),
        **finding.counts,
    )


def after_disk_loss(recording: Recording, finding: CheckResult) -> CheckResult:
    """Return a finding, or `untested` if a fault erased synced data: the history does not say which."""
    if not (nodes := ", ".join(sorted(forgetful_nodes(recording)))):
        return finding
    why = f"{finding.why} But the disk of {nodes} lost data. {KEEP_DISK}"
    return untested(why, **finding.counts)


def ballot_text(ballot: Ballot) -> str:
    """Return a ballot for people."""
    return f"({', '.join(str(part) for part in ballot)})"


def value_text(value: Any) -> str:
    """Return a value for people, shortened."""
    return shorten(encode(value), 60)


def count_text(count: int, noun: str) -> str:
    """Return "1 read", "2 reads"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def legs_text(legs: Legs) -> str:
    """Return legs for people."""
    if len(legs) == 2:
        (source, _), (dest, amount) = sorted(legs, key=lambda leg: leg[1])
        return f"{amount} from {source} to {dest}"
    return ", ".join(f"{change:+} on {account}" for account, change in legs)


def at(time_ns: int) -> str:
    """Return a run time for people; the time before 0 is that in which nodes start."""
    return f"at {time_ns / 1e9:.3f} s" if time_ns >= 0 else "during the start"


def event_evidence(event: Event, text: str) -> Evidence:
    """Return an event as evidence: its node, what the text says of it, when."""
    restarted = incarnation_of(event)
    node = f"{event.node} (after restart {restarted})" if restarted else event.node
    return Evidence(f"{node} {text} {at(event.time)}", events=(event.id,) if event.id else (), time_ns=event.time)


def operation_evidence(operation: Operation, text: str) -> Evidence:
    """Return a row of the history as evidence."""
    return Evidence(f"{text} {at(operation.time)}", operations=(operation.index,), time_ns=operation.time)


def audited(audit: Audit) -> Evidence:
    """Return a final audit as evidence."""
    total = sum(audit.balances.values())
    return operation_evidence(
        audit.call.last, f"the final audit of {audit.node} found {total} on {len(audit.balances)} accounts"
    )
