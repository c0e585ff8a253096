"""When a write takes effect that a service has only accepted, with status 202, and when it is lost.

Such a write is *deferred*. It may take effect at any time after its request, so its response orders nothing. Only the
first read that shows it does, and from then on it is a write like any other:

    write 1, 202     read: nothing     read: 1     read: nothing
                     not stale         shows it    stale

The response is still a promise, so the last final reads must show the write, unless another one may have replaced it.
If they do not, it is `pending`. It is lost once every node serves, the final reads have gone on for `recovery_timeout`,
and they have shown no further deferred write for half that time. So a service that is still working off its queue has
lost nothing.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from operator import attrgetter

from chaosctl.analysis.facts.data.values import hashable_set
from chaosctl.analysis.facts.run.damaged_files import damaged_nodes
from chaosctl.analysis.facts.run.node_lifetimes import nodes_down_at
from chaosctl.analysis.facts.visibility.accesses import (
    Read,
    Visibility,
    Write,
    incompletely_read_nodes,
    last_final_reads,
)
from chaosctl.recording.recording import Recording
from chaosctl.support.grouping import grouped

# When a deferred write has taken effect.


def date_effects(
    writes: Iterable[Write], reads: list[Read], shows: Callable[[Read, Write], bool] | None = None
) -> None:
    """Set `shown_by` and `effect_index` of each deferred write. By default, a read shows it by returning its value."""
    deferred = [write for write in writes if write.call.is_deferred]
    if not deferred:
        return
    reads_by_key = grouped(sorted(reads, key=attrgetter("call.last.index")), attrgetter("key"))
    for key, of_key in grouped(deferred, attrgetter("key")).items():
        unsent = sorted(of_key, key=attrgetter("invocation_index"), reverse=True)
        unshown: set[Write] = set()
        for read in reads_by_key[key]:
            while unsent and unsent[-1].invocation_index < read.call.last.index:
                unshown.add(unsent.pop())
            returned = hashable_set(read.values)
            shown = {write for write in unshown if (shows(read, write) if shows else write.value in returned)}
            for write in shown:
                write.shown_by, write.effect_index = read.call, read.call.last.index
            unshown -= shown


def excuse_early_reads(reads: list[Read]) -> None:
    """Move the writes that did not have to be there yet from `missed` of each read to `unmerged`."""
    last_finals = set(last_final_reads(reads))

    def is_due(write: Write, read: Read) -> bool:
        if write.effect_index < read.invocation_index:
            return True
        return read in last_finals and write.call.verb != "cas"  # When its turn came, a cas may have been rejected.

    for read in reads:
        if early := [write for write in read.missed if not is_due(write, read)]:
            read.unmerged += early
            read.missed = [write for write in read.missed if is_due(write, read)]


# When it is lost.


def with_deferred(recording: Recording, visibility: Visibility) -> Visibility:
    """Keep in `lost` only the deferred writes that are overdue. Those that more time may bring become `pending`."""
    deferred = _deferred_writes(visibility)
    if not deferred:
        return visibility
    finals = last_final_reads(visibility.reads)
    due_ns = deferred_due_ns(recording, visibility)
    has_unread_node = bool(incompletely_read_nodes(recording))
    early_reads = [read for read in finals if has_unread_node or not _is_conclusive(recording, read, due_ns)]

    lacking = deferred & visibility.missing_at_end
    if visibility.reads_whole_keys:
        pending = _missed_by(early_reads, lacking, visibility) | _shown_midway(deferred, finals, early_reads)
        may_be_replaced = lacking - _missed_by(finals, lacking, visibility)
    else:  # Nothing replaces a message, and it may come out through any node.
        pending = lacking if early_reads or not finals else set()
        may_be_replaced = set()
    return replace(
        visibility,
        lost=visibility.lost - pending - may_be_replaced,
        pending=visibility.pending | pending,
        unverified=visibility.unverified | may_be_replaced,
    )


def deferred_due_ns(recording: Recording, visibility: Visibility) -> int:
    """Return from when on a final read proves the loss of a deferred write that it misses."""
    finals = [read for read in visibility.reads if read.call.invoked.final]
    deferred = _deferred_writes(visibility)
    calls = [write.call for write in deferred]
    calls += [read.call for read in finals[:1]]
    advances = [write.shown_by for write in deferred if write.shown_by]
    if visibility.is_guess and finals:  # A sum shows a further add by being the highest so far.
        advances.append(max(finals, key=attrgetter("values")).call)
    timeout_ns = recording.info.timing.recovery_timeout_ns
    start_ns = max((call.ended_ns for call in calls), default=0)
    advance_ns = max((call.ended_ns for call in advances), default=0)
    return max(start_ns + timeout_ns, advance_ns + timeout_ns // 2)


def _deferred_writes(visibility: Visibility) -> set[Write]:
    """Return the deferred writes. A sum cannot tell them from the other adds to its counter, so those count too."""
    deferred = {write for write in visibility.writes if write.call.is_deferred}
    if not visibility.is_guess:
        return deferred
    keys = {write.key for write in deferred}
    return {write for write in visibility.writes if write.key in keys and write.call.outcome == "ok"}


def _is_conclusive(recording: Recording, read: Read, due_ns: int) -> bool:
    """Return whether a final read came late enough, and while all nodes were up. Any of them may hold the queue."""
    sent_ns = read.call.sent_ns
    return sent_ns >= due_ns and nodes_down_at(recording, sent_ns) <= damaged_nodes(recording)


def _missed_by(reads: list[Read], writes: set[Write], visibility: Visibility) -> set[Write]:
    if visibility.is_guess:
        keys = {read.key for read in reads if read.missed}
        return {write for write in writes if write.key in keys}
    return writes.intersection(write for read in reads for write in read.missed)


def _shown_midway(deferred: set[Write], finals: list[Read], early_reads: list[Read]) -> set[Write]:
    """Return the writes that took effect between the final reads of two nodes, which therefore disagree."""
    early_by_key = grouped(early_reads, attrgetter("key"))
    last_calls = {read.call.invoked.index for read in finals}
    midway = set()
    for write in deferred:
        if write.shown_by is None or write.shown_by.invoked.index not in last_calls:
            continue
        if len({write.value in hashable_set(read.values) for read in early_by_key[write.key]}) > 1:
            midway.add(write)
    return midway
