"""Canary keys: keys that nobody overwrites, so that the final reads show whether a fault has lost a write.

If a store loses the value 1 and a client then writes 2 to the same key, every later read is correct. So the writes that
a fault is most likely to lose go to keys of their own. Those are the writes next to a *change*: the start of the run,
the start or the end of a fault, or the moment when restarted nodes are ready.

    fault                        |------ n2 is down ------|-- n2 starts --|
    writes    c c c c . . . c c c c c c c c . . . . c c c c c c c c c c c c c c c c . . . . c . . .

Here `c` is a write to a canary key, and `.` is a write to one of the file's `keys`. A sample of the other writes gets
canary keys too, because a crash can also lose what was written long before it, such as during a snapshot.

Only the key of a write changes, so the rate and the mix of operations stay as the file says. The file's keys stay in
use, because other bugs need contention.

The canaries near a change come in *batches*. A new batch begins at each change, and whenever the number of writes
since that change has doubled. Clients overwrite only the keys of the current batch, and only if it is full. So a long
series of writes, such as during a slow start, needs few keys, and leaves data of every age.
"""

from collections import deque
from collections.abc import Callable
from typing import Annotated, NamedTuple

import msgspec

CanaryLimit = Annotated[int, msgspec.Meta(ge=0, le=1000)]

DEFAULT_LIMIT = 100

BATCH_SIZE = 4
"""How many acknowledged writes on each side of a change get a canary key."""

SAMPLE_INTERVAL = 8
"""Away from changes, one in this many writes gets a canary key, while at least half of the limit is left."""

MAX_SHARE = 0.75
"""However many faults a run has, the file's keys get the rest of the writes."""


class FaultOutlook(NamedTuple):
    """What the runner knows about the faults. Times are nanoseconds since the load began."""

    now_ns: Callable[[], int]
    next_change_ns: Callable[[], int]
    """When a timer will next start or end a fault. A fault with a trigger comes unannounced."""
    is_any_node_starting: Callable[[], bool]


class Canaries:
    """Chooses the canary keys of one run.

    Attributes:
        keys: The canary keys with an acknowledged write, oldest first. No other one can show a loss.
        outlook: None until the load begins. Operations from before, such as a preflight, get no canaries.

    """

    def __init__(self, limit: int, new_key: Callable[[], int]) -> None:
        """`limit` is the most keys that clients read back at a time. `new_key` returns a key that was never used."""
        self.keys: list[int] = []
        self.outlook: FaultOutlook | None = None
        self._limit = limit
        self._new_key = new_key

        self._all: set[object] = set()
        self._samples: set[int] = set()
        self._unread: dict[int, None] = {}  # An ordered set: those written since they were last read back.
        self._batch: deque[int] = deque()  # The least recently written first.
        self._acknowledged_since_change = 0
        self._was_node_starting = False

        self._load_writes = 0
        self._diverted_writes = 0
        self._turn = 0  # Rotates through the keys, because a random choice would change the rest of the load.

    def __contains__(self, key: object) -> bool:
        return key in self._all

    # What has happened.

    def saw_change(self) -> None:
        """Note that a fault has begun or ended. The keys that were written so far keep their values."""
        self._batch.clear()
        self._acknowledged_since_change = 0

    def saw_acknowledged(self, key: object) -> None:
        """Note that a write to any key was acknowledged."""
        if not isinstance(key, int) or key not in self._all:
            return
        if key not in self.keys:
            self.keys.append(key)
        self._unread[key] = None
        if key in self._samples:
            return
        if key not in self._batch:
            self._batch.append(key)
        self._acknowledged_since_change += 1
        batches, rest = divmod(self._acknowledged_since_change, BATCH_SIZE)
        if not rest and batches.bit_count() == 1:  # After 4, 8, 16 and so on.
            self._batch.clear()

    # The load.

    def key_for_write(self) -> int | None:
        """Return the canary key for the next write of the load, or None if that write goes to the file's keys."""
        if self.outlook is None:
            return None
        self._load_writes += 1
        if self._diverted_writes + 1 > MAX_SHARE * self._load_writes:
            return None
        if self._is_near_change():
            key = self._take_key()
        elif self._load_writes % SAMPLE_INTERVAL == 0 and 2 * len(self._unread) < self._limit:
            key = self._take_new_key()
            self._samples.add(key)
        else:
            return None
        self._diverted_writes += 1
        return key

    def key_for_read(self) -> int | None:
        """Return a recent canary key for every second read near a change, and otherwise None.

        Reads must follow the writes, or a node that is behind would have nothing stale to return.
        """
        if not self.keys or not self._is_near_change():
            return None
        self._turn += 1
        if self._turn % 2:
            return None
        recent = self.keys[-BATCH_SIZE:]
        return recent[self._turn // 2 % len(recent)]

    def _is_near_change(self) -> bool:
        if self.outlook is None or not self._limit:
            return False
        is_starting = self.outlook.is_any_node_starting()
        if self._was_node_starting and not is_starting:
            self.saw_change()
        self._was_node_starting = is_starting
        if is_starting or self._acknowledged_since_change < BATCH_SIZE:
            return True
        now_ns = self.outlook.now_ns()
        usual_interval_ns = now_ns / max(1, self._load_writes)
        return self.outlook.next_change_ns() - now_ns <= BATCH_SIZE * usual_interval_ns

    def _take_key(self) -> int:
        if len(self._batch) >= BATCH_SIZE:
            self._batch.rotate(-1)
            return self._batch[-1]
        if len(self._unread) >= self._limit:  # We could not read back another key, so an old one gives way.
            self._turn += 1
            key = list(self._unread)[self._turn % len(self._unread)]
            self._samples.discard(key)
            return key
        return self._take_new_key()

    def _take_new_key(self) -> int:
        key = self._new_key()
        self._all.add(key)
        return key

    # The extra operations of a stepwise run, and the final reads.

    def keys_for_last_writes(self, count: int) -> list[int]:
        """Return the keys for `count` writes just before a fault, or none if canaries are turned off.

        Some bugs lose only an overwrite. So every second write goes to an old key, if one has been read back.
        """
        if not self._limit:
            return []
        old_keys = [key for key in self.keys if key not in self._unread and key not in self._samples]
        keys = []
        for number in range(count):
            keys.append(old_keys.pop() if number % 2 and old_keys else self._take_key())
        return keys

    def take_unread(self) -> list[int]:
        """Return the keys that were written since they were last read back, and count them as read."""
        keys = list(self._unread)
        self._unread.clear()
        self._batch.clear()
        return keys

    def mark_as_unread(self) -> None:
        """Let the next `take_unread` return the keys of the final reads."""
        self._unread = dict.fromkeys(self.for_final_reads())

    def for_final_reads(self) -> list[int]:
        """Return at most `limit` keys: those that were not read back yet, and an even sample of the others."""
        unread = list(self._unread)[-self._limit :]
        others = [key for key in self.keys if key not in self._unread]
        count = min(len(others), self._limit - len(unread))
        sample = [others[number * len(others) // count] for number in range(count)]
        return sorted([*unread, *sample])
