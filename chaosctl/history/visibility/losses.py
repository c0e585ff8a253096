"""The signs that a write is lost and not merely late, for all data types.

A read *misses* a write that was acknowledged before the read began and that it does not show. The write is lost if a
final read misses it, or if after a crash reads miss it on every node and none returns it again.
"""

from collections import defaultdict
from typing import NamedTuple

from chaosctl.history.calls import calls_of
from chaosctl.history.downtimes import NEVER
from chaosctl.history.events import key_of
from chaosctl.history.phases import end_of, occurrences
from chaosctl.history.recording import Recording
from chaosctl.history.visibility.accesses import Read, Write, hash_keys


def missed_by_final_reads(reads: list[Read]) -> set[Write]:
    """Return the writes that a node's final read missed, and that the node did not return when asked again."""
    missed: defaultdict[tuple[str, str], set[Write]] = defaultdict(set)
    for read in reads:
        if not read.call.invoked.final:
            continue
        node = read.call.invoked.node
        shown = hash_keys(read.values)
        still_missing = {write for write in missed[node, read.key] if write.value not in shown}
        missed[node, read.key] = still_missing.union(read.missed)
    return set().union(*missed.values())


def vanished_writes(reads: list[Read]) -> dict[Write, list[Read]]:
    """Return the writes that reads missed after the last read that returned them, each with these reads."""
    last_seen = {(read.key, value): read.begun for read in reads for value in hash_keys(read.values)}
    vanished: defaultdict[Write, list[Read]] = defaultdict(list)
    for read in reads:
        for write in read.missed:
            if last_seen.get((write.key, write.value), -1) < read.begun:
                vanished[write].append(read)
    return vanished


def rolled_back(recording: Recording, vanished: dict[Write, list[Read]], reads: list[Read]) -> set[Write]:
    """Return the writes that vanished on every node after a crash."""
    nodes = {read.call.last.node for read in reads}
    crashes = [fault.end_ns for fault in occurrences(recording, end_of(recording)) if fault.row.kind == "crash"]
    lost = set()
    for write, missing in vanished.items():
        restart_ns = min((time for time in crashes if time > write.call.invoked.time), default=NEVER)
        nodes_without_it = {read.call.last.node for read in missing if read.call.ended_ns >= restart_ns}
        if nodes_without_it == nodes:
            lost.add(write)
    return lost


def unread_nodes(recording: Recording) -> set[str]:
    """Return the nodes that answered no attempt of some final read."""
    asked: set[_FinalRead] = set()
    answered: set[_FinalRead] = set()
    for call in calls_of(recording):
        if call.invoked.final:
            read = _FinalRead(call.invoked.node, call.invoked.f, key_of(call.invoked.value))
            asked.add(read)
            if call.outcome == "ok":
                answered.add(read)
    return {read.node for read in asked - answered}


class _FinalRead(NamedTuple):
    """A hash key that is equal for all attempts of one final read."""

    node: str
    f: str
    argument: bytes
