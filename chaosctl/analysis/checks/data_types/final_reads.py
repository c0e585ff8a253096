"""Finds the final reads of a set or a counter, for the checks in `sets` and `counters`.

Final reads must show all acknowledged updates. A node that answers no final read is *unread*. It may be down and have
the only copy of an update that it acknowledged, so the checks do not require that update on other nodes.

An *imported* history was recorded by another tool, such as Jepsen. It may neither list its nodes nor mark final reads.
"""

from chaosctl.analysis.checks.sentences import caller_name
from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.recording import Recording

WHY_NO_FINAL_READ = "Nothing was compared: no read began after the last add. End the history with a read."


def final_reads_of(recording: Recording, adds: list[Call], reads: list[Call]) -> list[Call]:
    """Return each node's last final read. In an imported history, every read after the last add is final."""
    marks_final_reads = bool(recording.info.nodes) or any(row.final for row in recording.operations)
    if marks_final_reads:
        finals = [read for read in reads if read.invoked.final]
    else:
        last_add_row = max(add.last.index for add in adds)
        finals = [read for read in reads if read.invoked.index > last_add_row]
    last_by_node = {read.last.node: read for read in finals}
    return list(last_by_node.values())


def unread_nodes(recording: Recording, finals: list[Call]) -> set[str]:
    """Return the nodes that were asked for a final read and answered none. If no node was asked, all should answer."""
    asked_nodes = {row.node for row in recording.operations if row.final}
    expected_nodes = asked_nodes or set(recording.info.nodes)
    return expected_nodes - {read.last.node for read in finals}


def why_unread(unread: set[str]) -> str:
    """Return the reason of a result that is unknown because of these nodes."""
    return f"{', '.join(sorted(unread))} answered no final read."


def responder_name(call: Call) -> str:
    """Return the node that answered, or the client if the history names no nodes."""
    return call.last.node or caller_name(call)
