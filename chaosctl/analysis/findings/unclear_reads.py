"""Says what a run leaves open if reads have returned no value, but a field that no read of the preflight had.

After an upgrade, that may be the new way to say that no value exists. From GraphQL, it may be an error. Such an
*unclear* read therefore counts neither for the checks nor for availability. The final reads decide about the data
without it, unless they are unclear too.
"""

from chaosctl.analysis.facts.data.values import hashable
from chaosctl.analysis.findings.advice import MAX_ERROR_CHARS
from chaosctl.analysis.findings.inconclusive_reason import CoverageGap
from chaosctl.analysis.findings.result import Advice
from chaosctl.node.messages import UNCLEAR
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording
from chaosctl.support.text import plural, shorten_prose

ADVICE = Advice("Name it in `missing`, or in `indeterminate` if it is an error.")


def unclear_reads(recording: Recording) -> list[Call]:
    """Return the unclear reads, also the final ones and probes."""
    return [call for call in calls_of(recording) if call.last.is_unclear]


def why_final_reads_are_unclear(recording: Recording) -> CoverageGap | None:
    """Return a gap if the last attempt of a final read was unclear, because that may hide a loss."""
    finals = (call for call in calls_of(recording) if call.invoked.final)
    last_attempts = {(call.node, call.invoked.f, hashable(call.invoked.value)): call for call in finals}
    unclear = [call for call in last_attempts.values() if call.last.is_unclear]
    return _gap(unclear, "final read") if unclear else None


def why_thresholds_are_unclear(recording: Recording) -> CoverageGap | None:
    """Return a gap if any read was unclear, because the metrics leave out what may have been a failure."""
    unclear = unclear_reads(recording)
    return _gap(unclear, "read") if unclear else None


def _gap(calls: list[Call], noun: str) -> CoverageGap:
    reason = f"{len(calls)} {plural(len(calls), noun)} returned no value, but a new field."
    response = shorten_prose(calls[0].last.error_description.removeprefix(f"{UNCLEAR}: "), MAX_ERROR_CHARS)
    return CoverageGap("unclear-reads", reason, ADVICE, f"The first was {response}.", depends_on_timing=False)
