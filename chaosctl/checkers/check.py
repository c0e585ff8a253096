"""The `Check` protocol, and the helpers that checks share to qualify findings and to word evidence."""

from collections.abc import Iterable
from typing import Any, ClassVar, Protocol, TypedDict, Unpack

from chaosctl.checkers.values import encode
from chaosctl.history.balances import Audit, Legs
from chaosctl.history.calls import Call
from chaosctl.history.downtimes import nodes_with_disk_loss
from chaosctl.history.event_types import RecordedEvent
from chaosctl.history.event_types.consensus import Ballot
from chaosctl.history.events import incarnation_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import Operation
from chaosctl.text import shorten
from chaosctl.verdict.result import CheckResult, Evidence, overdue, untested

MAX_EXAMPLES = 3
"""The evidence of a finding lists at most this many similar events or operations."""

MAX_VALUE_CHARS = 60
MAX_FINAL_WINDOW_NS = 500_000_000

KEEP_DISK = 'Remove "disk" from the crash fault.'
"""The advice if lost data may explain a finding."""

REDELIVER = 'Add a fault with kind = "operator" and command = "redeliver".'
"""The advice for dead letters, which wait for an operator and not for time."""


class Check(Protocol):
    """A property of a run. `chaosctl list` prints the docstring of each check.

    A check may also have a `rank` (see `Rank`), which decides how early reports show its failure.
    """

    needs: ClassVar[tuple[str, ...]]
    """What the recording must have. Otherwise the result is unknown, and `judge` is not called.

    - "operations", "messages": at least one of them.
    - "events:NAME", "f:NAME", "ok:NAME": such an event, operation or successful operation. "A|B" accepts either name.
    - "quorum": the system declares its quorum size.
    - "complete": the run was not cut short. A check that fails because something is absent needs this.
    """

    def judge(self, recording: Recording) -> CheckResult:
        """Return one of the results in `verdict.result`. If this raises an exception, the result is unknown."""


def missing_from_read(recording: Recording, read: Call, since_ns: int, finding: CheckResult) -> CheckResult:
    """Turn a finding into `overdue`: a final read lacks an update from `since_ns` that may still arrive."""
    info = recording.info
    return overdue(
        finding.why,
        *finding.evidence,
        since_ns=min(since_ns, read.invoked.time),
        waits_for=info.nodes,
        needs_ns=info.settle_needed_ns,
        until_ns=max(read.invoked.time, info.end_ns + 1),
        **finding.counts,
    )


def after_disk_loss(recording: Recording, finding: CheckResult) -> CheckResult:
    """Turn a finding into `untested` if a fault erased synced data. The recording does not say which data it was."""
    if nodes := ", ".join(sorted(nodes_with_disk_loss(recording))):
        return untested(f"{finding.why} But the disk of {nodes} lost data. {KEEP_DISK}", **finding.counts)
    return finding


def final_window_ns(recording: Recording) -> int:
    """Return the length of the window in which a property must be true once to count as true "at the end".

    A single instant could fall into a change of leaders. The window takes at most half of the grace period.
    """
    return min(MAX_FINAL_WINDOW_NS, round(recording.info.grace * 1e9 / 2))


def hosts_of(recording: Recording, role: str) -> tuple[str, ...]:
    """Return the nodes that have a role; all nodes if the experiment does not place it."""
    return recording.info.placement.get(role, recording.info.nodes)


class CitedRows(TypedDict, total=False):
    """The fields of `Evidence` that refer to rows of the recording."""

    operations: tuple[int, ...]
    events: tuple[str, ...]
    messages: tuple[int, ...]
    faults: tuple[int, ...]


def timed_evidence(text: str, time_ns: int, suffix: str = "", **rows: Unpack[CitedRows]) -> Evidence:
    """Return evidence that reads "TEXT at 1.250 s", followed by `suffix`."""
    untimed = f"{text}{suffix}".rstrip(",") if time_ns >= 0 else ""  # "during the start" explains a negative time.
    return Evidence(f"{text} {at(time_ns)}{suffix}", time_ns=time_ns, untimed_text=untimed, **rows)


def event_evidence(event: RecordedEvent, text: str) -> Evidence:
    """Cite an event. The text "voted for n1" becomes "n2 voted for n1 at 0.202 s"."""
    restarts = incarnation_of(event)
    node = f"{event.node} (after restart {restarts})" if restarts else event.node
    return timed_evidence(f"{node} {text}", event.time, events=(event.id,) if event.id else ())


def operation_evidence(operation: Operation, text: str) -> Evidence:
    """Cite a row of the history. Its time is appended to the text."""
    return timed_evidence(text, operation.time, operations=(operation.index,))


def audit_evidence(audit: Audit) -> Evidence:
    text = f"the final audit of {audit.node} found {sum(audit.balances.values())} on {len(audit.balances)} accounts"
    return operation_evidence(audit.call.last, text)


def at(time_ns: int) -> str:
    """Format a time as "at 1.250 s". Before time 0, the nodes are still starting."""
    return f"at {time_ns / 1e9:.3f} s" if time_ns >= 0 else "during the start"


def client_name(operation: Operation) -> str:
    """Return "c3", or "process 3" in an imported history, which has no client names."""
    return operation.client or f"process {operation.process}"


def value_text(value: Any) -> str:
    """Format a value as short JSON."""
    return shorten(encode(value), MAX_VALUE_CHARS)


def count_text(count: int, noun: str) -> str:
    """Format a count as "1 read" or "2 reads"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def ballot_text(ballot: Ballot) -> str:
    """Format a ballot as "(2, n1)"."""
    return f"({', '.join(str(part) for part in ballot)})"


def legs_text(legs: Legs) -> str:
    """Format a transfer as "5 from a0 to a1", and an order as a list of its changes."""
    if len(legs) == 2:
        (source, _), (dest, amount) = sorted(legs, key=lambda leg: leg[1])
        return f"{amount} from {source} to {dest}"
    return ", ".join(f"{change:+} on {account}" for account, change in legs)


def changes_text(changes: Iterable[tuple[str, int]]) -> str:
    """Format changes of balances as "a0 -5, a1 +5"."""
    return ", ".join(f"{account} {change:+}" for account, change in changes)
