"""The `Check` protocol, and the rules that many checks share for deciding how certain a finding is.

A check reads the recording of a run, and returns one of the four results in `verdict.result`:

    class NoNegativeReads:
        needs = (Succeeded("read"),)

        def judge(self, recording):
            reads = successful_calls(recording, "read")
            if any(read.result < 0 for read in reads):
                return violated("A read returned a negative number.")
            return passed("No read was negative.", reads=len(reads))

A *finding* is any result other than a pass. It is `violated` if nothing can repair it, `overdue` if more time could,
and `untested` if the recording cannot decide. The functions here refer to the end of a run, which has these steps:

    load and faults  |  grace period: the system recovers  |  settle: writes spread  |  final reads
                                                      `info.end_ns`

The final reads of a set or a counter must show all acknowledged updates. A node that answers no final read is *unread*.
It may be down and have the only copy of an update that it acknowledged, so the checks do not require that update on
other nodes.

An *imported* history was recorded by another tool, such as Jepsen. It may neither list its nodes nor mark final reads.
"""

from typing import ClassVar, Protocol

from chaosctl.analysis.checks.evidence import caller_name
from chaosctl.analysis.checks.needs import Need
from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.downtimes import nodes_with_disk_loss
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.result import CheckResult, overdue, untested
from chaosctl.support.units import NS_PER_MS, NS_PER_S

MAX_FINAL_WINDOW_NS = 500 * NS_PER_MS
"""A property counts as true "at the end" if it was true at some moment in a window of this length."""

KEEP_DISK_ADVICE = 'Remove "disk" from the crash fault.'
"""The advice if lost data may explain a finding."""

REDELIVER_ADVICE = 'Add a fault with kind = "operator" and command = "redeliver".'
"""The advice for dead letters: messages whose delivery was given up. A longer run does not deliver them."""

WHY_NO_FINAL_READ = "Nothing was compared: no read began after the last add. End the history with a read."


class Check(Protocol):
    """A property of a run. `chaosctl list` prints the docstring of each check.

    A check may also have a `rank` (see `Rank`), which decides how early reports show its failure.
    """

    needs: ClassVar[tuple[Need, ...]]
    """What the recording must have. Otherwise the result is unknown, and `judge` is not called."""

    def judge(self, recording: Recording) -> CheckResult:
        """Return one of the results in `verdict.result`. If this raises an exception, the result is unknown."""


def overdue_in_final_read(recording: Recording, read: Call, since_ns: int, finding: CheckResult) -> CheckResult:
    """Turn a finding about a final read into `overdue`: the update that it lacks may still be on its way.

    `since_ns` is when the update was made. `verdict.liveness` later fails the check if the update had enough time to
    reach all replicas before the read. Otherwise it tells the user which period to extend.
    """
    info = recording.info
    # An update may be acknowledged after the read began. Then it had no time to spread, and not a negative time.
    waiting_since_ns = min(since_ns, read.invoked.time)
    # For a time after `end_ns`, the advice is to extend `settle` and not `grace`. That is the right advice for a final
    # read, which needs time without new writes, so the time must be at least 1 ns after `end_ns`.
    last_missing_ns = max(read.invoked.time, info.end_ns + 1)
    return overdue(
        finding.why,
        *finding.evidence,
        since_ns=waiting_since_ns,
        waits_for=info.nodes,
        needs_ns=info.settle_needed_ns,
        until_ns=last_missing_ns,
        **finding.counts,
    )


def untested_if_disk_lost(recording: Recording, finding: CheckResult) -> CheckResult:
    """Turn a finding into `untested` if a fault erased synced data. The recording does not say which data it was."""
    nodes = nodes_with_disk_loss(recording)
    if not nodes:
        return finding
    why = f"{finding.why} But the disk of {', '.join(sorted(nodes))} lost data. {KEEP_DISK_ADVICE}"
    return untested(why, **finding.counts)


def final_window_ns(recording: Recording) -> int:
    """Return the length of the window in which a property must be true once to count as true "at the end".

    A correct system may be changing its leader at the last instant, so one instant is not enough. The window takes at
    most the second half of the grace period, which keeps it away from the faults.
    """
    return min(MAX_FINAL_WINDOW_NS, round(recording.info.grace * NS_PER_S / 2))


def hosts_of(recording: Recording, role: str) -> tuple[str, ...]:
    """Return the nodes that have a role; all nodes if the experiment does not place it."""
    return recording.info.placement.get(role, recording.info.nodes)


# The final reads of a set or a counter.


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
