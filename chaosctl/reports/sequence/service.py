"""Finds the operations that show how a service failed, where the evidence of its check does not.

A node that never serves again gives no wrong answer that a check could cite. The diagram then shows the last operation
that failed at this node.
"""

from msgspec.structs import replace

from chaosctl.recording.calls import calls_named
from chaosctl.recording.event_types.runner import NotRecovered
from chaosctl.recording.events import events_of
from chaosctl.recording.files.verdict_document import CheckResult, Evidence
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import NOT_SENT


def with_last_failure(recording: Recording, check: CheckResult) -> CheckResult:
    """Return the result with the last failed operation added, if the check waited in vain and cites no operation."""
    cites_operations = any(piece.operations for piece in check.evidence)
    if check.overdue and not cites_operations and (failure := _last_failure(recording)):
        return replace(check, evidence=[*check.evidence, failure])
    return check


def _last_failure(recording: Recording) -> Evidence | None:
    """Return evidence that cites the last failed attempt at an operation that the system never served again.

    If there are several such operations, we prefer one that the system is required to serve.
    """
    outages = events_of(recording, NotRecovered)
    if not outages or not outages[0].unserved:
        return None
    outage = outages[0]
    worst = max(outage.unserved, key=lambda operation: operation.is_required)
    for call in reversed(calls_named(recording, worst.kind)):
        is_attempt = call.node == worst.node and outage.since_ns <= call.ended_ns <= outage.until_ns
        if is_attempt and call.outcome != "ok" and call.error != NOT_SENT:
            return Evidence("", operations=(call.invoked.index,))
    return None
