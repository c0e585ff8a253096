"""Which nodes have had a file damaged by a crash, and what became of them.

Such a node need not serve, because to stop is the right answer to data that it cannot trust. Every answer that it does
give is checked like any other.
"""

from chaosctl.analysis.facts.run.node_lifetimes import nodes_down_at
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.event_types.runner import FileDamaged
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME


def damaged_nodes(recording: Recording, until_ns: int = END_OF_TIME) -> set[str]:
    """Return the nodes with a file that was damaged by this time."""
    return {event.node for event in events_of(recording, FileDamaged) if event.time <= until_ns}


def nodes_that_stayed_down(recording: Recording) -> set[str]:
    """Return the damaged nodes that were down, or not ready, when the run ended."""
    return damaged_nodes(recording) & nodes_down_at(recording, END_OF_TIME - 1)


def failed_final_reads(recording: Recording, node: str) -> list[Call]:
    """Return the last attempt of each final read that this node never answered."""
    finals = (call for call in calls_of(recording) if call.invoked.final and call.invoked.node == node)
    last_attempts = {(call.invoked.f, repr(call.invoked.value)): call for call in finals}
    return [call for call in last_attempts.values() if not call.has_result]
