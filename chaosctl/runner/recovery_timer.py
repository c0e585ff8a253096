"""Applies `recovery_timeout` to each wait for recovery, and records the waits that were slow or failed.

After a fault, the runner waits until the system serves again, and a run has several such waits. Once one of them has
timed out, the others get no time at all. So a broken system costs one timeout, and not one for each wait.
"""

from collections.abc import Awaitable, Callable

from chaosctl.analysis.history.event_types.runner import NotRecovered, RecoveredLate
from chaosctl.analysis.history.records import UnservedOperation
from chaosctl.runner.cluster.members import Members
from chaosctl.runner.recording.journal import Journal
from chaosctl.support.units import NS_PER_S, to_ns

MIN_REPORTED_WAIT_NS = NS_PER_S
"""A recovery that takes less is not worth a remark in the report."""

Wait = Callable[[int], Awaitable[list[UnservedOperation]]]
"""Takes a timeout in ns and returns the operations that still fail, like the methods of `Recovery`."""


class RecoveryTimer:
    """Limits the waits of one run. It gives up for good after the first timeout, or once a node stays down."""

    def __init__(self, timeout_s: float, members: Members, journal: Journal) -> None:
        self._timeout_ns = to_ns(timeout_s)
        self._members = members
        self._journal = journal
        self._has_given_up = False

    async def run(self, wait: Wait) -> bool:
        """Call `wait`, and return whether the system recovered."""
        if self._members.has_lost_node:
            self._has_given_up = True
        if self._has_given_up:
            # One of the waits sends the last reads, which show what data was kept. It sends them once even now.
            await wait(0)
            return False

        since_ns = self._journal.now_ns()
        unserved = await wait(self._timeout_ns)
        if unserved:
            self._has_given_up = True
            self._journal.event(NotRecovered, since_ns=since_ns, timeout_ns=self._timeout_ns, unserved=unserved)
            return False

        waited_ns = self._journal.now_ns() - since_ns
        if waited_ns >= MIN_REPORTED_WAIT_NS:
            self._journal.event(RecoveredLate, waited_ns=waited_ns)
        return not self._members.has_lost_node
