"""How far the reads of a service lag behind its writes, as the run itself has shown.

A service declares no time within which a write becomes visible, so we measure it. A write was *late* on a node if all
reads there missed it, until one showed it. The *lag* of a run is the longest time for which reads missed a late write:

    0.0 s  add 1, ok     0.1 s  read []     0.4 s  read []     0.6 s  read [1]      the lag is 0.4 s

A read that misses a write for no longer than that proves no loss, because other writes were as late and still came.
A write that is really lost never shows, and so adds nothing to the lag. Only a counter cannot tell the two apart while
clients go on adding, because their adds make up for the lost ones. That makes the lag too long, and never too short.
"""

from collections.abc import Iterator
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.data.values import hashable_set
from chaosctl.analysis.facts.run.phases import Phases, end_of_run_ns, fault_periods
from chaosctl.analysis.facts.visibility.accesses import Read, Visibility, Write
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import BEFORE_FIRST_ROW
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME, NS_PER_S

DEFAULT_SETTLE_NS = NS_PER_S
"""The settle time of a system that declares none. A healthy replica on the same machine needs far less.

It is a choice. If a system needs longer, and neither declares nor shows that, a late write can count as lost. A higher
value leaves more losses undecided.
"""


def settle_time_ns(recording: Recording, lag_ns: int = 0) -> int:
    """Return how long a write may need to reach the reads of every node, if they have shown this lag."""
    return lag_ns + (recording.info.timing.settle_needed_ns or DEFAULT_SETTLE_NS)


def longest_lag_ns(recording: Recording, visibility: Visibility) -> int:
    """Return the lag of a service, and 0 for other subjects.

    `recovery_timeout` bounds it, as it does every wait. But if writes came even later to the final reads, the service
    was still catching up when that wait ended.
    """
    lag_ns = 0
    for delay in _delays(recording, visibility):
        has_ended_under_load = delay.until_ns < recording.info.end_ns
        limit_ns = recording.info.timing.recovery_timeout_ns if has_ended_under_load else END_OF_TIME
        lag_ns = max(lag_ns, min(delay.length_ns, limit_ns))
    return lag_ns


def are_reads_frozen(recording: Recording, visibility: Visibility) -> bool:
    """Return whether writes were acknowledged since the last fault, and reads have shown only older ones.

    The run then gives no measure of the lag, which may be longer than the run, as with a cache or the replay of a log.
    """
    since_ns = Phases.of(recording).faults_end_ns or 0
    reads = [read for read in visibility.reads if read.call.due_ns >= since_ns]  # The preflight is due before 0.
    if not reads:
        return False
    new_writes = {write for write in visibility.writes if write.invocation_index > reads[0].call.last.index}
    if not any(write.call.outcome == "ok" for write in new_writes):
        return False
    if visibility.is_guess:  # A sum shows an increment only by changing.
        sums = {(read.call.node, read.key, *read.values) for read in reads}
        return len(sums) == len({(read.call.node, read.key) for read in reads})
    # A damaged value belongs to no write, but it too shows that the reads move on.
    return _returned_by(reads) <= {(write.key, write.value) for write in visibility.writes if write not in new_writes}


def overwritten_while_late(
    recording: Recording, visibility: Visibility, vanished: dict[Write, list[Read]]
) -> set[Write]:
    """Return the `vanished` writes that no read has returned, but for which none came late enough.

    Nobody can read such a write again later, because its key has been overwritten or retired. So only the lag outside
    of faults excuses it, or else one stale read in a partition would hide every such loss.
    """
    faults = fault_periods(recording, end_of_run_ns(recording))
    lag_ns = 0
    for delay in _delays(recording, visibility):
        if not any(fault.start_ns <= delay.until_ns and delay.since_ns <= fault.end_ns for fault in faults):
            lag_ns = max(lag_ns, delay.length_ns)
    if not lag_ns:
        return set()

    returned = _returned_by(visibility.reads)
    late = set()
    for write, missing_reads in vanished.items():
        is_recent = _Delay.of(write, missing_reads[-1]).length_ns < settle_time_ns(recording, lag_ns)
        if is_recent and (write.key, write.value) not in returned:
            late.add(write)
    return late


def _returned_by(reads: list[Read]) -> set[tuple[object, object]]:
    return {(read.key, value) for read in reads for value in hashable_set(read.values)}


class _Delay(NamedTuple):
    """From the acknowledgement of a write to the start of the last read that missed it."""

    since_ns: int
    until_ns: int

    @classmethod
    def of(cls, write: Write, read: Read) -> "_Delay":
        return cls(write.call.ended_ns, read.call.invoked.time)

    @property
    def length_ns(self) -> int:
        return self.until_ns - self.since_ns


def _delays(recording: Recording, visibility: Visibility) -> Iterator[_Delay]:
    """Yield the delay of each late write."""
    if recording.info.subject_kind != "service":
        return
    if not visibility.reads_whole_keys:
        yield from _delays_of_messages(visibility.reads)
        return
    reads_by_copy = grouped(visibility.reads, attrgetter("call.node", "key"))
    for reads in reads_by_copy.values():
        yield from _delays_on_one_node(reads, are_sums=visibility.is_guess)


def _delays_on_one_node(reads: list[Read], *, are_sums: bool) -> Iterator[_Delay]:
    """Yield the delays in the reads of one key. A sum shows every increment that it does not miss."""
    never_shown: set[Write] = set()
    previous = None
    for read in reads:
        missed = set(read.missed)
        if previous and (arrived := never_shown - missed):
            returned = hashable_set(read.values)
            yield from (_Delay.of(write, previous) for write in arrived if are_sums or write.value in returned)
        previous_index = previous.invocation_index if previous else BEFORE_FIRST_ROW
        never_shown = {write for write in missed if write in never_shown or write.ack_index > previous_index}
        previous = read


def _delays_of_messages(reads: list[Read]) -> Iterator[_Delay]:
    """Yield the delays in a queue. Each message comes out only once, through any node."""
    last_misses: dict[object, _Delay] = {}
    for read in reads:
        for value in hashable_set(read.values) & last_misses.keys():
            yield last_misses.pop(value)
        last_misses |= {write.value: _Delay.of(write, read) for write in read.missed}
