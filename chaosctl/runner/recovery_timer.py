"""Applies `recovery_timeout` to each wait for recovery, and records the waits that were slow or failed."""

from collections.abc import Awaitable, Callable

from chaosctl.history.event_types.runner import NotRecovered, RecoveredLate
from chaosctl.history.records import Unserved
from chaosctl.runner.journal import Journal
from chaosctl.runner.members import Members

MIN_REPORTED_WAIT_NS = 1_000_000_000

Wait = Callable[[int], Awaitable[list[Unserved]]]
"""Takes a timeout in ns and returns the operations that still fail, like the methods of `Recovery`."""


class RecoveryTimer:
    """Gives up for good after the first timeout or the loss of a node, so a broken system costs only one timeout."""

    def __init__(self, timeout_s: float, members: Members, journal: Journal) -> None:
        self._timeout_ns = round(timeout_s * 1e9)
        self._members = members
        self._journal = journal
        self._has_given_up = False

    async def run(self, wait: Wait) -> bool:
        """Call `wait`, and return whether the system recovered."""
        if self._members.is_any_gone():
            self._has_given_up = True
        if self._has_given_up:
            await wait(0)  # The final reads are still sent once.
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
        return not self._members.is_any_gone()
