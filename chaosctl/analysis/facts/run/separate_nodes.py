"""Whether the nodes of a service are separate programs, which share no data.

A file without `nodes` starts three of them. If the service is meant to be a single process, each then has only the
writes that it has received itself, so clients see lost writes although no fault has lost any.
"""

from collections import defaultdict
from collections.abc import Hashable

from chaosctl.analysis.facts.data.tombstones import TOMBSTONE
from chaosctl.analysis.facts.data.values import hashable, hashable_set
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.recording.calls import calls_of
from chaosctl.recording.recording import Recording


def are_nodes_separate(recording: Recording) -> bool:
    """Return whether several nodes have returned written values, but each only those that clients had sent to it."""
    visibility = visibility_of(recording)
    if recording.info.subject_kind != "service" or visibility.is_guess:  # A sum does not show which writes it has.
        return False
    receivers_by_index = _receivers(recording)
    receivers: defaultdict[tuple[Hashable, Hashable], set[str]] = defaultdict(set)
    for write in visibility.writes:
        if write.value != TOMBSTONE:  # A node that never had a record returns the same as one that has deleted it.
            receivers[write.key, write.value] |= receivers_by_index[write.invocation_index]

    nodes_with_own_values = set()
    for read in visibility.reads:
        for value in hashable_set(read.values):
            nodes = receivers.get((read.key, value), set())
            if read.call.node in nodes:
                nodes_with_own_values.add(read.call.node)
            elif nodes:
                return False
    return len(nodes_with_own_values) > 1


def _receivers(recording: Recording) -> dict[int, set[str]]:
    """Return the nodes that got each request, in any of its attempts, by the index of its invocation."""
    nodes_by_request: defaultdict[tuple[str, Hashable], set[str]] = defaultdict(set)
    nodes_by_index = {}
    for call in calls_of(recording):
        nodes = nodes_by_request[call.invoked.f, hashable(call.invoked.value)]
        nodes.add(call.node)
        nodes_by_index[call.invoked.index] = nodes
    return nodes_by_index
