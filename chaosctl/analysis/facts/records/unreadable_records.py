"""Finds the records that a ready node keeps answering with an error after a change of version.

Only the reads in a *quiet span* count, which lasts from the end of an upgrade or a migration until the next fault. So a
request that is dropped at SIGTERM, or that meets the lock of a running migration, proves nothing.

    reads of one record at one node    ok   500   500   timeout   500   500   500   500   ok
    its streak of errors                    |---------------------------------------|

One streak of `MIN_ERRORS` that lasts for `MIN_STREAK_NS` is the proof. A status such as 503, a closed connection, and
any error of a cluster, which may be electing a leader, can also mean that the whole node is unavailable or over its
rate limit. Such a streak is a proof only if, between its errors, the node has served other records, and has failed none
that it served later.

Once a node has a proof, each record that has failed there twice in a row counts as unreadable too, unless a rate
limit can explain that in the same way.
"""

from bisect import bisect_right
from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

from chaosctl.analysis.facts.records.records import RecordHistory, records_of
from chaosctl.analysis.facts.requests.error_responses import TEMPORARY_STATUSES, is_error, is_error_response
from chaosctl.analysis.facts.run.node_lifetimes import nodes_down_at
from chaosctl.analysis.facts.run.stages import quiet_spans
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span
from chaosctl.support.grouping import grouped
from chaosctl.support.units import NS_PER_S

MIN_ERRORS = 6
"""Even if a tenth of all requests fail at random, only one read in a million begins so long a streak."""

MIN_STREAK_NS = 2 * NS_PER_S
"""A program that has just become ready gets this long to open its connections.

The 2 s are a choice. A program that answers with errors for longer while it warms up fails, and errors that end sooner
are no proof.
"""

MIN_ERRORS_AFTER_PROOF = 2
"""Once a node has a proof, a record with this many errors in a row counts as unreadable too.

It is the smallest number that excludes a single stray error. It changes how many records are counted, and not whether
there is a proof.
"""


class RecordRead(NamedTuple):
    """A read that has ended, with its record."""

    record: RecordHistory
    call: Call


class NodeReads(NamedTuple):
    """What one node made of the records in one quiet span."""

    node: str
    span: Span
    served: set[RecordHistory]
    unreadable: dict[RecordHistory, list[Call]]
    """Each record with its streak of errors. It is empty without a proof, and otherwise begins with the earliest."""


@cached_per_recording
def reads_after_changes(recording: Recording) -> list[NodeReads]:
    """Return the reads of each node in each quiet span, in the order of the spans."""
    reads = sorted(_completed_reads(recording), key=lambda read: read.call.last.index)
    found = []
    for start_ns, end_ns in quiet_spans(recording):
        in_span = [read for read in reads if start_ns <= read.call.sent_ns and read.call.ended_ns < end_ns]
        for node, at_node in grouped(in_span, lambda read: read.call.node).items():
            served = {read.record for read in at_node if read.call.has_result}
            found.append(NodeReads(node, (start_ns, end_ns), served, _unreadable(recording, at_node)))
    return found


def unreadable_records(recording: Recording) -> list[NodeReads]:
    """Return those of `reads_after_changes` that have a proof."""
    return [reads for reads in reads_after_changes(recording) if reads.unreadable]


def _completed_reads(recording: Recording) -> Iterator[RecordRead]:
    for record in records_of(recording).by_name.values():
        yield from (RecordRead(record, call) for call in record.calls if call.verb == "read" and call.completed)


def _unreadable(recording: Recording, reads: list[RecordRead]) -> dict[RecordHistory, list[Call]]:
    """Return the records that are unreadable by the reads of one node in one quiet span."""
    successes = [read.call.last.index for read in reads if read.call.has_result]
    streaks = list(_streaks(recording, reads))
    last_successes = {read.record: read.call.last.index for read in reads if read.call.has_result}
    transient_errors = sorted(
        call.last.index
        for record, errors in streaks
        for call in errors
        if call.last.index < last_successes.get(record, 0)
    )
    proofs = [streak for streak in streaks if _is_proof(recording, streak[1], successes, transient_errors)]
    if not proofs:
        return {}
    proofs.sort(key=lambda proof: proof[1][0].ended_ns)
    unreadable: dict[RecordHistory, list[Call]] = {}
    further = [streak for streak in streaks if _counts_after_proof(recording, streak[1], transient_errors)]
    for record, errors in [*proofs, *further]:
        unreadable.setdefault(record, errors)
    return unreadable


def _streaks(recording: Recording, reads: list[RecordRead]) -> Iterator[tuple[RecordHistory, list[Call]]]:
    """Yield each series of errors for one record that no success interrupts."""
    open_streaks: dict[RecordHistory, list[Call]] = {}
    for record, call in reads:
        if call.has_result and record in open_streaks:
            yield record, open_streaks.pop(record)
        elif is_error(call.last) and call.node not in nodes_down_at(recording, call.ended_ns):
            open_streaks.setdefault(record, []).append(call)
    yield from open_streaks.items()


def _is_proof(recording: Recording, errors: list[Call], successes: list[int], transient_errors: list[int]) -> bool:
    """The sorted indexes are those of the same node: its successes, and its errors for records that it served later."""
    if _is_lasting(_plain_errors(recording, errors)):
        return True
    while_available = [
        later
        for earlier, later in pairwise(errors)
        if _is_any_between(successes, earlier, later) and not _is_any_between(transient_errors, earlier, later)
    ]
    return _is_lasting(while_available)


def _counts_after_proof(recording: Recording, errors: list[Call], transient_errors: list[int]) -> bool:
    if len(errors) < MIN_ERRORS_AFTER_PROOF:
        return False
    return bool(_plain_errors(recording, errors)) or not _is_any_between(transient_errors, errors[0], errors[-1])


def _plain_errors(recording: Recording, errors: list[Call]) -> list[Call]:
    """Return the errors that cannot mean that the whole node is unavailable."""
    if recording.info.service.peers:
        return []
    return [call for call in errors if is_error_response(call.last) and call.last.status not in TEMPORARY_STATUSES]


def _is_any_between(indexes: list[int], earlier: Call, later: Call) -> bool:
    return bisect_right(indexes, earlier.last.index) < bisect_right(indexes, later.invoked.index)


def _is_lasting(errors: list[Call]) -> bool:
    return len(errors) >= MIN_ERRORS and errors[-1].sent_ns - errors[0].ended_ns >= MIN_STREAK_NS
