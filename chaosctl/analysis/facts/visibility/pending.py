"""Tells the writes that may still arrive from those that are lost.

A final read that misses a write proves a loss only if the write had time to get there. A write can still be on its way
if another node has it, or if the system does its work in the background. Such a write is *pending* until the system has
had its settle time, both after the write and after the last fault:

    write 1 acknowledged     last fault ends     |---- settle time ----|
                                                   a final read here:    a final read here:
                                                   pending               lost

If the reads of a service have lagged (`lag.py`), any write can be on its way, and the settle time grows by that lag.
While the system is still working off a backlog, no time is enough.
"""

from dataclasses import replace

from chaosctl.analysis.facts.requests.overloads import saturated_spans
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.analysis.facts.transactions.backlogs import is_backlog_draining
from chaosctl.analysis.facts.visibility.accesses import Visibility, Write, kept_somewhere, last_final_reads
from chaosctl.analysis.facts.visibility.lag import longest_lag_ns, settle_time_ns
from chaosctl.recording.recording import Recording


def may_be_on_their_way(recording: Recording, visibility: Visibility, writes: set[Write]) -> set[Write]:
    """Return those of these missing writes that more time could bring."""
    if not visibility.reads_whole_keys:
        return set()
    info = recording.info
    works_in_background = bool(info.timing.settle_needed_ns) or "eventual" in info.contract.promises
    if works_in_background:
        return writes
    if visibility.is_guess:
        whole_keys = {read.key for read in last_final_reads(visibility.reads) if not read.missed}
        return {write for write in writes if write.key in whole_keys}
    return kept_somewhere(writes, visibility.reads)


def with_pending(recording: Recording, visibility: Visibility) -> Visibility:
    """Move the lost writes that had too little time to arrive to `pending`."""
    if not visibility.lost:
        return visibility
    lag_ns = longest_lag_ns(recording, visibility)
    candidates = visibility.lost if lag_ns else may_be_on_their_way(recording, visibility, visibility.lost)
    if not candidates:
        return visibility
    pending = set()
    for read in last_final_reads(visibility.reads):
        if not read.missed:
            continue
        read_ns = read.call.invoked.time
        calm_since_ns = _calm_since_ns(recording, read_ns)
        if read.witness:  # What it has shown may have taken effect only then.
            calm_since_ns = max(calm_since_ns, read.witness.ended_ns)
        recent = {
            write
            for write in read.missed
            if read_ns - max(write.call.ended_ns, calm_since_ns) < settle_time_ns(recording, lag_ns)
        }
        if recent and visibility.is_guess:  # A sum does not show which increments it lacks, so they may be the newest.
            recent = {write for write in candidates if write.key == read.key}
        pending |= recent & candidates
    return replace(visibility, lost=visibility.lost - pending, pending=visibility.pending | pending, lag_ns=lag_ns)


def _calm_since_ns(recording: Recording, now_ns: int) -> int:
    """Return since when neither a fault nor too much work had hindered the system."""
    if is_backlog_draining(recording, now_ns):
        return now_ns
    saturation_ends_ns = [end_ns for start_ns, end_ns in saturated_spans(recording) if start_ns <= now_ns]
    return max([Phases.of(recording).faults_end_ns or 0, *saturation_ends_ns])
