"""Builds the evidence with which a check explains a failure, and formats the times and values in it.

Each piece of `Evidence` is one line of a report, with references to the rows of the recording that support it:

    n2 voted for n1 in term 4 at 0.202 s
    n2 (after restart 1) voted for n3 in term 4 at 0.950 s
"""

from collections.abc import Iterable
from typing import TypedDict, Unpack

from chaosctl.analysis.checks.values import to_json
from chaosctl.analysis.history.balances import Audit, Legs
from chaosctl.analysis.history.event_types import RecordedEvent
from chaosctl.analysis.history.event_types.consensus import Ballot
from chaosctl.analysis.history.events import incarnation_of
from chaosctl.analysis.history.records import Operation
from chaosctl.analysis.verdict.result import Evidence
from chaosctl.support.text import shorten
from chaosctl.support.units import NS_PER_S

MAX_EXAMPLES = 3
"""The evidence of a finding lists at most this many similar events or operations."""

MAX_VALUE_CHARS = 60
"""Longer values are shortened."""


# Evidence.


class CitedRows(TypedDict, total=False):
    """The fields of `Evidence` that refer to rows of the recording."""

    operations: tuple[int, ...]
    events: tuple[str, ...]
    messages: tuple[int, ...]
    faults: tuple[int, ...]


def timed_evidence(text: str, time_ns: int, suffix: str = "", **rows: Unpack[CitedRows]) -> Evidence:
    """Return evidence that reads "TEXT at 1.250 s", followed by `suffix`."""
    # A table shows the time in a column of its own, and so uses a second text without it. For a time before 0 we leave
    # that text empty. The table then uses the full text, which explains the negative time with "during the start".
    untimed = f"{text}{suffix}".rstrip(",") if time_ns >= 0 else ""
    return Evidence(f"{text} {at_time(time_ns)}{suffix}", time_ns=time_ns, untimed_text=untimed, **rows)


def event_evidence(event: RecordedEvent, text: str) -> Evidence:
    """Cite an event. The text "voted for n1" becomes "n2 voted for n1 at 0.202 s"."""
    restarts = incarnation_of(event)
    node = f"{event.node} (after restart {restarts})" if restarts else event.node
    return timed_evidence(f"{node} {text}", event.time, events=(event.id,) if event.id else ())


def operation_evidence(operation: Operation, text: str) -> Evidence:
    """Cite a client's request or the answer to it. Its time is appended to the text."""
    return timed_evidence(text, operation.time, operations=(operation.index,))


def audit_evidence(audit: Audit) -> Evidence:
    """Cite a final audit: a client's read of all balances on one node, at the end of the run."""
    text = f"the final audit of {audit.node} found {sum(audit.balances.values())} on {len(audit.balances)} accounts"
    return operation_evidence(audit.call.last, text)


# Parts of sentences.


def at_time(time_ns: int) -> str:
    """Format a time as "at 1.250 s". Before time 0, the nodes are still starting."""
    return f"at {time_ns / NS_PER_S:.3f} s" if time_ns >= 0 else "during the start"


def client_name(operation: Operation) -> str:
    """Return "c3", or "process 3" in an imported history, which has no client names."""
    return operation.client or f"process {operation.process}"


def value_text(value: object) -> str:
    """Format a value as short JSON."""
    return shorten(to_json(value), MAX_VALUE_CHARS)


def count_text(count: int, noun: str) -> str:
    """Format a count as "1 read" or "2 reads"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def ballot_text(ballot: Ballot) -> str:
    """Format a Paxos ballot, which is a round and a proposer, as "(2, n1)"."""
    return f"({', '.join(str(part) for part in ballot)})"


def legs_text(legs: Legs) -> str:
    """Format a transfer as "5 from a0 to a1", and an order as a list of its changes.

    `legs` has an (account, change) pair for each account. A transfer has two, and its source has the negative change.
    """
    if len(legs) == 2:
        (source, _), (dest, amount) = sorted(legs, key=lambda leg: leg[1])
        return f"{amount} from {source} to {dest}"
    return ", ".join(f"{change:+} on {account}" for account, change in legs)


def changes_text(changes: Iterable[tuple[str, int]]) -> str:
    """Format changes of balances as "a0 -5, a1 +5"."""
    return ", ".join(f"{account} {change:+}" for account, change in changes)
