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

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, NamedTuple

import msgspec

CanaryLimit = Annotated[int, msgspec.Meta(ge=0, le=10_000)]

DEFAULT_LIMIT = 500

BATCH_SIZE = 4
"""How many acknowledged writes on each side of a change get a canary key."""

SAMPLE_INTERVAL = 8
"""Away from changes, one in this many writes gets a canary key."""

MAX_SAMPLES = 50
"""The most of those keys that wait to be read back."""

MAX_REREADS = 20
"""How many keys that were read back after their fault are read again, after a graceful shutdown and at the end."""

MAX_SHARE = 3 / 4
"""However many faults a run has, the file's keys get the rest of the writes."""

MAX_SHARE_IN_PARTITION = 1 / 3
"""In a partition, the file's keys get most of the writes, because those of the two sides should conflict."""


class FaultOutlook(NamedTuple):
    """What the runner knows about the faults. Times are nanoseconds since the load began."""

    now_ns: Callable[[], int]
    next_change_ns: Callable[[], int]
    """When a timer will next start or end a fault. A fault with a trigger comes unannounced."""
    is_any_node_starting: Callable[[], bool]
    is_partitioned: Callable[[], bool]


class Canaries:
    """Chooses the canary keys of one run.

    Attributes:
        keys: The canary keys with an acknowledged write, oldest first.
        reserved_keys: Further keys that nobody overwrites, whose writes and reads the workload chooses itself.
        outlook: None until the load begins. Operations from before, such as a preflight, get no canaries.
        used_up_ns: When a write near a change first got no canary because of the limit, or None.

    """

    def __init__(self, limit: int, new_key: Callable[[], int]) -> None:
        """At most about `limit` keys wait to be read back. `new_key` returns a key that was never used."""
        self.keys: list[int] = []
        self.reserved_keys: list[int] = []
        self.outlook: FaultOutlook | None = None
        self.used_up_ns: int | None = None
        self._limit = limit
        self._new_key = new_key

        self._all: set[object] = set()
        self._samples: set[int] = set()
        self._unread: dict[int, None] = {}  # An ordered set: those written since they were last read back.
        self._batch: deque[int] = deque()  # The least recently written first.
        self._acknowledged_since_change = 0
        self._was_node_starting = False

        self._writes_in_run = _WriteCount()
        self._writes_since_change = _WriteCount()
        self._last_written: int | None = None
        self._is_turn_of_canary = False

    def __contains__(self, key: object) -> bool:
        return key in self._all

    def reserve_key(self) -> int:
        """Return a new key for another purpose, such as a delete. It does not count towards the limit."""
        self.reserved_keys.append(self._new_key())
        return self.reserved_keys[-1]

    # What has happened.

    def saw_change(self) -> None:
        """Note that a fault has begun or ended. The keys that were written so far keep their values."""
        self._batch.clear()
        self._acknowledged_since_change = 0
        self._writes_since_change = _WriteCount()

    def saw_acknowledged(self, key: object) -> None:
        """Note that a write to any key was acknowledged."""
        if not isinstance(key, int) or key not in self._all:
            self._last_written = None
            return
        self._last_written = key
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

    def key_for_write(self, *, is_fault_due: bool) -> int | None:
        """Return the canary key for the next write of the load, or None if that write goes to the file's keys.

        `is_fault_due` announces a fault that no timer starts, such as a crash at the next file system call.
        """
        if self.outlook is None:
            return None
        counts = self._writes_in_run, self._writes_since_change
        for count in counts:
            count.total += 1
        key = self._choose_key(self.outlook, is_fault_due=is_fault_due)
        if key is not None:
            for count in counts:
                count.to_canaries += 1
        return key

    def _choose_key(self, outlook: FaultOutlook, *, is_fault_due: bool) -> int | None:
        if self._writes_in_run.has_reached(MAX_SHARE):
            return None
        if outlook.is_partitioned() and self._writes_since_change.has_reached(MAX_SHARE_IN_PARTITION):
            return None
        if self._is_near_change() or (is_fault_due and self._limit):
            key = self._take_key()
            if key is None and self.used_up_ns is None:
                self.used_up_ns = outlook.now_ns()
            return key
        is_turn_of_sample = self._writes_in_run.total % SAMPLE_INTERVAL == 0
        if not is_turn_of_sample or len(self._samples.intersection(self._unread)) >= MAX_SAMPLES:
            return None
        if (key := self._take_new_key()) is not None:
            self._samples.add(key)
        return key

    def key_for_read(self) -> int | None:
        """Return the key of the last acknowledged write for every second read, if that write went to a canary.

        Reads must follow the writes, or a node that is behind would have nothing stale to return. They take turns,
        because a random choice would change the rest of the load.
        """
        if self._last_written is None or not self._is_near_change():
            return None
        self._is_turn_of_canary = not self._is_turn_of_canary
        return self._last_written if self._is_turn_of_canary else None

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
        usual_interval_ns = now_ns / max(1, self._writes_in_run.total)
        return self.outlook.next_change_ns() - now_ns <= BATCH_SIZE * usual_interval_ns

    def _take_key(self) -> int | None:
        if len(self._batch) >= BATCH_SIZE:
            self._batch.rotate(-1)
            return self._batch[-1]
        return self._take_new_key()

    def _take_new_key(self) -> int | None:
        """Return None at the limit. To reuse a key that was not read back would destroy the evidence in it."""
        if len(self._unread) >= self._limit:
            return None
        key = self._new_key()
        self._all.add(key)
        return key

    # The extra operations of a stepwise run, and the final reads.

    def keys_for_last_writes(self, count: int) -> list[int]:
        """Return the keys for `count` writes just before a fault, or fewer at the limit.

        Some bugs lose only an overwrite. So every second write goes to an old key, if one has been read back.
        Each key is read back even if the fault interrupts its write: that may damage the old value, or lose a new one
        that a read has already seen.
        """
        old_keys = [key for key in self.keys if key not in self._unread and key not in self._samples]
        keys = []
        for number in range(count):
            if number % 2 and old_keys:
                keys.append(old_keys.pop())
            elif (key := self._take_key()) is not None:
                keys.append(key)
        self._unread |= dict.fromkeys(keys)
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
        """Return the keys that were not read back yet, and an even sample of the others."""
        others = [key for key in self.keys if key not in self._unread]
        count = min(len(others), MAX_REREADS)
        sample = [others[number * len(others) // count] for number in range(count)]
        return sorted([*self._unread, *sample])


@dataclass
class _WriteCount:
    """The writes of the load, including the one whose key is being chosen."""

    total: int = 0
    to_canaries: int = 0

    def has_reached(self, share: float) -> bool:
        return self.to_canaries >= math.ceil(share * self.total)
