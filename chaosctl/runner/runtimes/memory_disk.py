"""The disk of a simulated node: a dictionary that survives crashes.

A *sync* makes a batch of writes durable, as fsync does, and is atomic. If the node crashes during a sync, the seed
decides whether all of its writes survive or none. The undo log holds the values that the latest syncs replaced. The
`lose-tail` fault uses it to imitate a disk that loses writes that it had confirmed.
"""

from collections import deque
from collections.abc import Callable, Mapping
from random import Random

from chaosctl.node.host import MAX_LOST_SYNCS

Writes = Mapping[str, bytes | None]
"""New values by key. None deletes the key."""


class MemoryDisk:
    """The durable state of one node, which it finds again after each restart.

    `random` returns the generator for crashes. It is a function because seeding is slow, and most disks never need it.
    """

    def __init__(self, random: Callable[[], Random]) -> None:
        self._random = random
        self._durable: dict[str, bytes] = {}
        self._undo_log: deque[Writes] = deque(maxlen=MAX_LOST_SYNCS)
        self._in_flight: Writes | None = None

    def load(self, lost: int) -> dict[str, bytes]:
        """Permanently undo the last `lost` syncs, and return the contents sorted by key."""
        for _ in range(min(lost, len(self._undo_log))):
            self._apply(self._undo_log.pop())
        return dict(sorted(self._durable.items()))

    def begin_sync(self, writes: Writes) -> None:
        """Begin a sync; a crash before `finish_sync` leaves all of it or none."""
        assert self._in_flight is None, "the store begins one sync at a time"
        self._in_flight = dict(writes)

    def finish_sync(self) -> None:
        """Make the sync that was begun durable."""
        assert self._in_flight is not None, "only a sync that was begun can finish"
        writes, self._in_flight = self._in_flight, None
        self._undo_log.append({key: self._durable.get(key) for key in writes})
        self._apply(writes)

    def crash(self) -> None:
        """Keep or discard the sync in progress, with equal probability."""
        if self._in_flight is not None:
            if self._random().getrandbits(1):
                self.finish_sync()
            self._in_flight = None

    def wipe(self) -> None:
        """Erase the contents and the undo log."""
        self._durable.clear()
        self._undo_log.clear()

    def _apply(self, writes: Writes) -> None:
        for key, value in writes.items():
            if value is None:
                self._durable.pop(key, None)
            else:
                self._durable[key] = value
