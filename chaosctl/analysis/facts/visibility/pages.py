"""Tells a response that may be only the first page of a collection from one that proves a loss.

Many services return a long collection in pages. If the file has no `next`, clients see only the first one, and all
other items seem to be lost. A page differs from a loss in two ways:

- It has a fixed length. No response is longer, and no shorter one skips an item.
- Its end has nothing to do with a fault. A store that drops writes begins or ceases to do so at a fault.

    add 1, 2, 3    crash    add 4, 5    read [1 2 3]    lost: the cut is at the crash
    add 1, 2    crash    add 3, 4, 5    read [1 2 3]    may be a page of 3

A page may also end at a fault by chance. So a response with a length that pages often have is never taken for a loss.

That applies to sets. Records need no such guess, because clients try to lengthen their list (`ListMatchesReads`).
"""

from collections.abc import Sequence
from operator import attrgetter

from chaosctl.analysis.facts.phases import Phases
from chaosctl.analysis.facts.values import hashable_set
from chaosctl.analysis.facts.visibility.accesses import Read, Visibility, Write, last_final_reads
from chaosctl.recording.recording import Recording

USUAL_PAGE_SIZES = frozenset({10, 20, 25, 30, 50, 100, 200, 250, 500, 1000})
"""Round numbers, such as frameworks have as defaults. They can only turn a failure into an unknown result."""

PAGE_ADVICE = "If it has pages, set `next`."


def may_have_unread_pages(recording: Recording) -> bool:
    """Return whether the collection comes over HTTP, and the file does not say where a next page would be."""
    return recording.info.workload_options.get("follows_pages") is False


def with_pages(recording: Recording, visibility: Visibility) -> Visibility:
    """Leave out the reads of a single set that may be only its first page, if that explains all that is missing."""
    semantics = recording.info.semantics
    if not (semantics and semantics.data_type == "set" and not semantics.is_keyed):
        return visibility
    missing = visibility.missing_at_end
    if not missing or any(write.call.verb == "remove" for write in missing):  # No page has an element that is gone.
        return visibility
    adds = [write for write in visibility.writes if write.call.verb == "add"]
    size = _page_size(recording, adds, visibility.reads)
    if not size:
        return visibility
    whole_reads = [read for read in visibility.reads if len(read.values) < size]
    return Visibility(visibility.writes, whole_reads, lost=set(), has_upper_bound=False, page_size=size)


def _page_size(recording: Recording, adds: Sequence[Write], reads: Sequence[Read]) -> int:
    """Return the length at which the reads of one set may all be cut, or 0 if no page explains what they miss."""
    size = max((len(read.values) for read in reads), default=0)
    finals = [read for read in last_final_reads(list(reads)) if read.missed]
    if not (may_have_unread_pages(recording) and size and finals):
        return 0
    if any(len(read.values) < size for read in finals) or _skips_an_element(adds, reads, size):
        return 0
    if size in USUAL_PAGE_SIZES:
        return size
    is_page = _has_stopped_growing(adds, reads, size) and not _is_cut_at_fault(recording, adds, reads, finals[0])
    return size if is_page else 0


def _has_stopped_growing(adds: Sequence[Write], reads: Sequence[Read], size: int) -> bool:
    """Return whether a client added more after a read of this length. If not, the set has only grown so far."""
    first_full = next(read for read in reads if len(read.values) == size)
    return any(add.call.outcome == "ok" and add.invocation_index > first_full.call.last.index for add in adds)


def _is_cut_at_fault(recording: Recording, adds: Sequence[Write], reads: Sequence[Read], final: Read) -> bool:
    """Return whether a fault came between the adds that reads show and those that a final one lacks, in any order."""
    returned = set().union(*(hashable_set(read.values) for read in reads))
    shown = [add.call for add in adds if add.value in returned]
    lacking = [add.call for add in final.missed]
    if not shown:
        return False
    older, newer = sorted((shown, lacking), key=lambda calls: min(call.sent_ns for call in calls))
    last_older = max(older, key=attrgetter("sent_ns"))
    first_newer = min(newer, key=attrgetter("sent_ns"))
    if first_newer.ended_ns < last_older.sent_ns:
        return False  # The two are mixed, so there is no single cut.
    since_ns = min(last_older.sent_ns, first_newer.sent_ns)
    until_ns = max(last_older.ended_ns, first_newer.ended_ns)
    edges_ns = [time_ns for fault in Phases.of(recording).faults for time_ns in (fault.start_ns, fault.end_ns)]
    return any(since_ns <= time_ns <= until_ns for time_ns in edges_ns)


def _skips_an_element(adds: Sequence[Write], reads: Sequence[Read], size: int) -> bool:
    """Return whether a read with room for more has missed an element for good, although it had a newer one."""
    sent_indexes = {add.value: add.invocation_index for add in adds}
    returned_later: set[object] = set()
    for read in reversed(reads):
        values = hashable_set(read.values)
        gone = [add for add in read.missed if add.value not in returned_later and add.value not in values]
        if gone and len(read.values) < size:
            newest_index = max((sent_indexes.get(value, 0) for value in values), default=0)
            if any(add.ack_index < newest_index for add in gone):
                return True
        returned_later |= values
    return False
