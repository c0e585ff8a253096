"""The row locks of the embedded database, which runs inside a node.

A locked row has a queue of the tasks that wait for it, a trio `ParkingLot`. A free row has no queue. `release` passes a
lock straight to the first task in the queue, so a newcomer can never take it in between.

There is no deadlock detection. Of two transactions that wait for each other, one gives up after the lock timeout.
"""

from __future__ import annotations

from collections.abc import Iterable

from trio.lowlevel import ParkingLot

from chaosctl.node.host import NodeClock
from chaosctl.node.role import LockTimeout


class RowLocks:
    """Exclusive row locks, granted in order of arrival. `timeout` is in seconds on the node's clock."""

    def __init__(self, clock: NodeClock, timeout: float) -> None:
        self._clock = clock
        self._timeout = timeout
        self._waiters: dict[str, ParkingLot] = {}  # Has an entry for each locked row.

    async def acquire(self, key: str) -> None:
        """Lock a row. Raises LockTimeout if it does not become free in time."""
        waiters = self._waiters.get(key)
        if waiters is None:
            self._waiters[key] = ParkingLot()
            return
        with self._clock.timeout(self._timeout):
            await waiters.park()
            return  # `release` has passed the lock directly to this task.
        raise LockTimeout(f"the row {key} stayed locked for {self._timeout:g} s")

    def reacquire(self, keys: Iterable[str]) -> None:
        """Lock the rows of a prepared transaction again after a restart.

        A prepared transaction keeps its locks across a crash. No other transaction has begun yet, so this never waits.
        """
        for key in keys:
            assert key not in self._waiters, f"two prepared transactions hold {key}"
            self._waiters[key] = ParkingLot()

    def release(self, keys: Iterable[str]) -> None:
        """Pass each lock to its next waiter, or free it."""
        for key in keys:
            woken_tasks = self._waiters[key].unpark()
            if not woken_tasks:
                del self._waiters[key]
