"""The signs that a write is lost and not merely late, for all data types.

A read *misses* a write that was acknowledged before the read began and that it does not show. That alone proves no
loss, because the write may still be on its way to that node. There are two signs of a loss:

- A final read misses the write.
- The write was *rolled back*: after a crash, reads miss it on every node, and none returns it again. This sign finds
  losses that a final read cannot show, for example because a later write has replaced the value.

If a node answers no final read, we cannot know what it holds. `unread_nodes` names these nodes.
"""

from collections import defaultdict
from typing import NamedTuple

from chaosctl.analysis.history.calls import calls_of
from chaosctl.analysis.history.events import json_key
from chaosctl.analysis.history.phases import end_of_run_ns, fault_periods
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import BEFORE_FIRST_ROW, END_OF_TIME
from chaosctl.analysis.history.visibility.accesses import Read, Write, hashable_set


def missed_by_final_reads(reads: list[Read]) -> set[Write]:
    """Return the writes that a node's final read missed, and that the node did not return when asked again."""
    missed: defaultdict[tuple[str, str], set[Write]] = defaultdict(set)  # By node and key.
    for read in reads:
        if not read.call.invoked.final:
            continue
        node = read.call.invoked.node
        returned_values = hashable_set(read.values)
        still_missing = {write for write in missed[node, read.key] if write.value not in returned_values}
        missed[node, read.key] = still_missing.union(read.missed)
    return set().union(*missed.values())


def vanished_writes(reads: list[Read]) -> dict[Write, list[Read]]:
    """Return the writes that some read missed and that no later read returned.

    Each comes with the reads that missed it after it was last seen. A write that no read ever returned counts too.
    """
    # For each key and value, the index of the last read that returned it.
    last_seen = {(read.key, value): read.invocation_index for read in reads for value in hashable_set(read.values)}
    vanished: defaultdict[Write, list[Read]] = defaultdict(list)
    for read in reads:
        for write in read.missed:
            if last_seen.get((write.key, write.value), BEFORE_FIRST_ROW) < read.invocation_index:
                vanished[write].append(read)
    return vanished


def rolled_back_writes(recording: Recording, vanished: dict[Write, list[Read]], reads: list[Read]) -> set[Write]:
    """Return the `vanished` writes that every node missed after the end of a crash.

    "Every node" means each that answered any of the `reads`. The crash is the first that ended after the write began.
    If there is none, the write is not rolled back.
    """
    nodes = {read.call.last.node for read in reads}
    restarts_ns = [
        fault.end_ns for fault in fault_periods(recording, end_of_run_ns(recording)) if fault.row.kind == "crash"
    ]
    lost = set()
    for write, missing_reads in vanished.items():
        restart_ns = min((time for time in restarts_ns if time > write.call.invoked.time), default=END_OF_TIME)
        nodes_without_it = {read.call.last.node for read in missing_reads if read.call.ended_ns >= restart_ns}
        if nodes_without_it == nodes:
            lost.add(write)
    return lost


def unread_nodes(recording: Recording) -> set[str]:
    """Return the nodes that answered no attempt of some final read."""
    attempted_reads: set[_FinalRead] = set()
    answered_reads: set[_FinalRead] = set()
    for call in calls_of(recording):
        if call.invoked.final:
            read = _FinalRead(call.invoked.node, call.invoked.f, json_key(call.invoked.value))
            attempted_reads.add(read)
            if call.outcome == "ok":
                answered_reads.add(read)
    return {read.node for read in attempted_reads - answered_reads}


class _FinalRead(NamedTuple):
    """A hash key that is equal for all attempts of one final read."""

    node: str
    f: str
    argument: bytes
