"""Finds out whether a request takes a lock that can expire, and which of its writes rely on that lock.

Locks are written in many ways: SET with PX, SETNX and EXPIRE, a script, a row with a time. All look alike from outside:

    api -> redis: SET lock:*        a program commits something,
    api -> db: SELECT accounts
    api -> db: UPDATE accounts      writes other data,
    api -> redis: DEL lock:*        and writes the first thing again

If the traffic has that shape, one more reference run reads the data before each write in the middle. The key or row is
a lock if it has an expiry or a timestamp at that moment, and has been released by the end of the request.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

import trio
from msgspec.structs import replace

from chaosctl.applications.execution.changes.redis_changes import FLEETING_S
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.scenario.playback import ScenarioStep
from chaosctl.applications.execution.scenario.serial_order import SerialOrder
from chaosctl.applications.execution.warm_up.fencing_tokens import fencing_tokens
from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.warm_up import KnownLock, KnownRequest, UsualMessage, WarmUp
from chaosctl.applications.reference.table_names import is_among
from chaosctl.faults.network.labelled import LabelledMessage

MAX_READINGS = 8
MAX_GUARDED_WRITES = 2

MAX_LOCK_KEYS = 3
"""A transaction that writes more keys or tables than this is taken for the bookkeeping of a queue, and not a lock."""


class _FirstWrite(NamedTuple):
    """The first write of a transaction, and the keys and tables that may be locks around it."""

    message: UsualMessage
    around: set[str]
    """The keys and tables that the program has committed before this write, and writes again with it or after it."""
    follows_read: bool
    """Whether the program has read data or called another service since its previous write."""


class _CommittedSoFar(NamedTuple):
    """What a request has committed so far. All times are in seconds since 1970."""

    changes: list[Change]
    times_s: dict[tuple[str, str], float]
    """The timestamps and expiries that the request has written, by table and path."""
    at_s: float
    """When this reading was made."""
    written_s: dict[str, float]
    """When each key or table was last written."""


class _ObservedWrite(NamedTuple):
    """A write, with the reading from just before it reached its server."""

    write: _FirstWrite
    reading: _CommittedSoFar


async def find_lock(
    harness: Harness, step: ScenarioStep, request: KnownRequest, messages: list[UsualMessage]
) -> KnownLock | None:
    """Return the lock of a request, or None. Raises Diverged.

    `messages` include those after the answer, because a lock may be released only then.
    """
    writes = list(_enclosed_writes(messages, _queues(request, harness.reference.warm_up)))[:MAX_READINGS]
    if not writes:
        return None
    observed, end = await _observe(writes, step, harness)
    lock = None
    under_lock = []
    for each in observed:
        if found := _lock_among(each.write.around, each.reading, end):
            lock = lock or found
            under_lock.append(each)
    if lock is None:
        return None

    guarded = _guarded_writes(under_lock, lock)
    tokens: set[tuple[str, str]] = set()
    for each in guarded:
        tokens.update(fencing_tokens(lock.name, each.reading.changes, end.changes))
    return replace(lock, guarded=[each.write.message for each in guarded], tokens=sorted(tokens))


def _guarded_writes(under_lock: list[_ObservedWrite], lock: KnownLock) -> list[_ObservedWrite]:
    """Of the writes that came while the lock was held, return the few that most likely rely on it."""
    ends_with_release = len(under_lock) > 1 and under_lock[-1].write.message.writes == [lock.name]
    if ends_with_release:
        under_lock = under_lock[:-1]

    # A lock mostly guards a read and the write that relies on it. Without such a pair, take the last writes.
    after_read = [each for each in under_lock if each.write.follows_read]
    return (after_read or under_lock[::-1])[:MAX_GUARDED_WRITES]


def _queues(request: KnownRequest, warm_up: WarmUp) -> set[str]:
    """Return the tables and keys of job queues. A lease there is no lock, because it keeps no other request out.

    If the request leaves work for later, whatever the idle application polls counts as a queue. So does whatever a
    message writes together with such a table or key.
    """
    polled = set(warm_up.polled if request.is_async else ())
    queues = set(polled)
    for message in request.messages:
        if not polled.isdisjoint(message.writes):
            queues.update(message.writes)
    return queues


def _enclosed_writes(messages: list[UsualMessage], queues: set[str]) -> Iterator[_FirstWrite]:
    """Yield each write that a program makes between two writes to the same key or table, which may be a lock."""
    calls = [each for each in messages if not (each.is_answer or each.is_delivery)]
    for program in dict.fromkeys(each.source for each in calls):
        yield from _enclosed_writes_of([each for each in calls if each.source == program], queues)


def _enclosed_writes_of(calls: list[UsualMessage], queues: set[str]) -> Iterator[_FirstWrite]:
    """Yield the enclosed writes among the calls of one program.

    In the example at the top, `lock:*` is `committed` after the SET. The DEL writes it again, so it is `around` the
    UPDATE, which we yield.
    """
    committed: set[str] = set()
    written: defaultdict[int, set[str]] = defaultdict(set)  # By `exchange`, which is the number of the transaction.
    has_read = False
    for position, call in enumerate(calls):
        if not (call.writes or call.commits):
            has_read |= bool(call.reads) or call.is_refusable  # A request over HTTP may fetch data too.
            continue
        around = committed & {name for later in calls[position:] for name in later.writes}
        # Skip a write to the Redis lock itself, which only sets its expiry or takes it on another server. A write in
        # SQL is never skipped for this reason, because one row may have both the lease and the data.
        is_lock_itself = not call.is_sql and set(call.writes) == around
        is_first_of_transaction = not written[call.exchange]
        if around and is_first_of_transaction and not is_lock_itself:
            yield _FirstWrite(call, around, has_read)
        has_read = False
        written[call.exchange].update(call.writes)
        if call.commits and len(written[call.exchange]) <= MAX_LOCK_KEYS:
            committed |= written[call.exchange] - queues


async def _observe(
    writes: list[_FirstWrite], step: ScenarioStep, harness: Harness
) -> tuple[list[_ObservedWrite], _CommittedSoFar]:
    """Send the request once, and pause each of the `writes` to read the data just before it.

    Returns the writes that came, in their given order, and a last reading from after the request.
    """
    client, watcher = harness.client, harness.watcher
    # We recognize a write as the nth message with its label on its link.
    messages = [write.message for write in writes]
    places = [(each.source, each.dest, each.label, each.nth) for each in messages]
    readings: dict[int, _CommittedSoFar] = {}
    written_s: dict[str, float] = {}
    counts: Counter[object] = Counter()
    reading_lock = trio.Lock()

    async def read(message: LabelledMessage, position: int, written_before_s: dict[str, float]) -> None:
        with client.pausing(message):
            async with reading_lock:
                readings[position] = _CommittedSoFar(
                    await watcher.read(), watcher.new_times_s(), time.time(), written_before_s
                )

    def pause_if_wanted(message: LabelledMessage) -> None:
        if not client.is_background(message):
            kind = client.kind_of(message)
            counts[kind] += 1
            place = (*kind, counts[kind])
            if place in places:
                message.hold = partial(read, message, places.index(place), dict(written_s))
            written_s.update(dict.fromkeys(map(client.name_of, message.writes), time.time()))

    async with harness.iterations_at([step], None) as iterations:
        await client.wait_for_quiet()
        with client.watching(pause_if_wanted):
            run = await harness.send_and_observe(SerialOrder([step]), iterations.requests)
    observed = [_ObservedWrite(writes[position], readings[position]) for position in sorted(readings)]
    return observed, _CommittedSoFar(run.changes, watcher.new_times_s(), time.time(), written_s)


def _lock_among(names: set[str], during: _CommittedSoFar, end: _CommittedSoFar) -> KnownLock | None:
    """Return the key or table among `names` that behaves like a lock, or None.

    A lock has a time `during` the request, and is released at its `end`. Of several such names, the latest time wins.

    A time in the future is the lock's expiry. A time in the past only says when the lock was taken, so its length is
    unknown, and `lasts_s` is 0.
    """
    for (table, path), time_s in sorted(during.times_s.items(), key=lambda item: -item[1]):
        name = next((each for each in sorted(names) if is_among(table, [each])), None)
        if name is None:
            continue
        is_expiry = time_s > during.at_s
        taken_s = during.written_s.get(name, during.at_s)
        lock = KnownLock(name=name, lasts_s=round(time_s - taken_s, 1) if is_expiry else 0)

        final_time_s = end.times_s.get((table, path))
        # A program releases a lock by deleting it, by clearing its holder, or by changing its expiry.
        if final_time_s is None or _is_holder_cleared(table, during, end, has_expiry=is_expiry):
            return lock
        if lock.lasts_s and _is_expiry_over(time_s, final_time_s, end):
            return lock
    return None


def _is_expiry_over(expiry_s: float, final_expiry_s: float, end: _CommittedSoFar) -> bool:
    """Return whether the expiry that is left at the end of the request is no longer that of a lock."""
    has_expired = final_expiry_s <= end.at_s
    # An idempotency key is a lock at first, and then keeps the result for much longer.
    keeps_result = final_expiry_s >= expiry_s + FLEETING_S
    return has_expired or keeps_result


def _is_holder_cleared(table: str, during: _CommittedSoFar, end: _CommittedSoFar, *, has_expiry: bool) -> bool:
    """Return whether the request has filled a cell, such as the name of the holder, and has emptied it again."""
    cleared = _filled_cells(table, during) - _filled_cells(table, end)
    # A time in the past is weak evidence, because any row may have the time of its last change. An amount that was
    # reserved and freed again must not make such a row a lock.
    if not has_expiry:
        cleared -= _reserved_amounts(table, during, end)
    return bool(cleared)


def _filled_cells(table: str, reading: _CommittedSoFar) -> set[str]:
    """Return the paths in a table that were empty, and now have a value."""
    paths: set[str] = set()
    for row in reading.changes:
        if row.table == table:
            paths.update(path for path, (old, new) in row.cells.items() if new and not old)
    return paths


def _reserved_amounts(table: str, during: _CommittedSoFar, end: _CommittedSoFar) -> set[str]:
    """Return the paths of the numbers that have risen from 0, such as money that is frozen during a payment.

    Such an amount may be set and cleared like a lock, but it keeps no other request out. A rise to exactly 1 could be a
    lock's flag. It counts as an amount only if another number in the table falls by 1.
    """
    rows = [each for each in (*during.changes, *end.changes) if each.table == table]
    is_one_taken = any(row.delta_at(path) == -1 for row in rows for path in row.cells)
    paths = set()
    for row in rows:
        for path, (old, new) in row.cells.items():
            may_be_flag = new == 1 and not is_one_taken
            if old == 0 and not may_be_flag:
                paths.add(path)
    return paths
