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

from chaosctl.applications.execution.changes import FLEETING_S
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.playback import ScenarioStep
from chaosctl.applications.records.trials import Cell, Change, KnownLock, KnownRequest, UsualMessage, WarmUp
from chaosctl.applications.reference.behavior import is_among
from chaosctl.faults.network.labelled import LabelledMessage

MAX_READINGS = 8
MAX_GUARDED_WRITES = 2

MAX_LOCK_KEYS = 3
"""A transaction that writes more keys or tables than this is taken for the bookkeeping of a queue, and not a lock."""


class _Write(NamedTuple):
    """The first write of a transaction, and the keys and tables that may be locks around it."""

    message: UsualMessage
    around: set[str]
    """The keys and tables that the program has committed before this write, and writes again with it or after it."""
    follows_read: bool
    """Whether the program has read data or called another service since its previous write."""


class _Reading(NamedTuple):
    """What a request has committed so far. All times are in seconds since 1970."""

    changes: list[Change]
    times_s: dict[tuple[str, str], float]
    """The timestamps and expiries that the request has written, by table and path."""
    at_s: float
    """When this reading was made."""
    written_s: dict[str, float]
    """When each key or table was last written."""


async def find_lock(
    harness: Harness, step: ScenarioStep, request: KnownRequest, messages: list[UsualMessage]
) -> KnownLock | None:
    """Return the lock of a request, or None. Raises Diverged.

    `messages` include those after the answer, because a lock may be released only then.
    """
    writes = list(_enclosed_writes(messages, _queues(request, harness.reference.warm_up)))[:MAX_READINGS]
    if not writes:
        return None
    readings, end = await _read_before(writes, step, harness)
    lock = None
    under_lock: list[int] = []  # Positions in `writes`.
    for number in sorted(readings):
        if held := _lock_among(writes[number].around, readings[number], end):
            lock = lock or held
            under_lock.append(number)
    if lock is None:
        return None
    ends_with_release = len(under_lock) > 1 and writes[under_lock[-1]].message.writes == [lock.name]
    if ends_with_release:
        under_lock.pop()

    # A lock mostly guards a read and the write that relies on it. Without such a pair, take the last writes.
    after_read = [number for number in under_lock if writes[number].follows_read]
    guarded = (after_read or under_lock[::-1])[:MAX_GUARDED_WRITES]
    tokens: set[tuple[str, str]] = set()
    for number in guarded:
        tokens.update(_fencing_tokens(lock, readings[number], end))
    return replace(lock, guarded=[writes[number].message for number in guarded], tokens=sorted(tokens))


def _queues(request: KnownRequest, warm_up: WarmUp) -> set[str]:
    """Return the tables and keys of job queues. A lease there is no lock, because it keeps no other request out."""
    polled = set(warm_up.polled if request.is_async else ())
    queues = set(polled)
    for message in request.messages:
        if not polled.isdisjoint(message.writes):
            queues.update(message.writes)
    return queues


def _enclosed_writes(messages: list[UsualMessage], queues: set[str]) -> Iterator[_Write]:
    """Yield each write that a program makes between two writes to the same key or table, which may be a lock."""
    calls = [each for each in messages if not (each.is_answer or each.is_delivery)]
    for program in dict.fromkeys(each.source for each in calls):
        yield from _enclosed_writes_of([each for each in calls if each.source == program], queues)


def _enclosed_writes_of(calls: list[UsualMessage], queues: set[str]) -> Iterator[_Write]:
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
            yield _Write(call, around, has_read)
        has_read = False
        written[call.exchange].update(call.writes)
        if call.commits and len(written[call.exchange]) <= MAX_LOCK_KEYS:
            committed |= written[call.exchange] - queues


async def _read_before(
    writes: list[_Write], step: ScenarioStep, harness: Harness
) -> tuple[dict[int, _Reading], _Reading]:
    """Send the request once, and pause each of the `writes` to read the data just before it.

    Returns those readings by the position in `writes`, and a last reading from after the request.
    """
    client, watcher = harness.client, harness.watcher
    # We recognize a write as the nth message with its label on its link.
    places = [(each.source, each.dest, each.label, each.nth) for each, _, _ in writes]
    readings: dict[int, _Reading] = {}
    written_s: dict[str, float] = {}
    counts: Counter[object] = Counter()
    turn = trio.Lock()

    async def read(message: LabelledMessage, number: int, so_far_s: dict[str, float]) -> None:
        with client.pausing(message):
            async with turn:
                readings[number] = _Reading(await watcher.read(), watcher.new_times_s(), time.time(), so_far_s)

    def hold(message: LabelledMessage) -> None:
        if not client.is_background(message):
            kind = client.kind_of(message)
            counts[kind] += 1
            place = (*kind, counts[kind])
            if place in places:
                message.hold = partial(read, message, places.index(place), dict(written_s))
            written_s.update(dict.fromkeys(map(client.name_of, message.writes), time.time()))

    async with harness.iterations_at([step], None) as iterations:
        await client.wait_for_quiet()
        with client.watching(hold):
            run = await harness.observe([step], iterations.requests)
    return readings, _Reading(run.changes, watcher.new_times_s(), time.time(), written_s)


def _lock_among(names: set[str], held: _Reading, end: _Reading) -> KnownLock | None:
    """Return the key or table among `names` that behaves like a lock, or None.

    `held` is a reading from the middle of the request, and `end` from after it. A lock has a time in `held`, and is
    released in `end`: its time is gone or over, or a cell such as its holder is empty again. If several names qualify,
    the latest time wins.

    A time in the future is the lock's expiry. A time in the past only says when the lock was taken, so its length is
    unknown, and `lasts_s` is 0.
    """
    for (table, path), time_s in sorted(held.times_s.items(), key=lambda item: -item[1]):
        name = next((each for each in sorted(names) if is_among(table, [each])), None)
        if name is None:
            continue
        is_expiry = time_s > held.at_s
        taken_s = held.written_s.get(name, held.at_s)
        lasts_s = round(time_s - taken_s, 1) if is_expiry else 0

        final_time_s = end.times_s.get((table, path))
        is_released = final_time_s is None
        if final_time_s is not None and lasts_s:
            has_expired = final_time_s <= end.at_s
            # An idempotency key is a lock at first, and then keeps the result for much longer.
            keeps_result = final_time_s >= time_s + FLEETING_S
            is_released = has_expired or keeps_result
        cleared = _filled_cells(table, held) - _filled_cells(table, end)
        # A time in the past is weak evidence, because any row may have the time of its last change. An amount that was
        # reserved and freed again must not make such a row a lock.
        if not is_expiry:
            cleared -= _reserved_amounts(table, held, end)
        if is_released or cleared:
            return KnownLock(name=name, lasts_s=lasts_s)
    return None


def _filled_cells(table: str, reading: _Reading) -> set[str]:
    """Return the paths in a table that were empty, and now have a value."""
    paths: set[str] = set()
    for row in reading.changes:
        if row.table == table:
            paths.update(path for path, (old, new) in row.cells.items() if new and not old)
    return paths


def _reserved_amounts(table: str, held: _Reading, end: _Reading) -> set[str]:
    """Return the paths of the numbers that have risen from 0, such as money that is frozen during a payment.

    Such an amount may be set and cleared like a lock, but it keeps no other request out. A rise to exactly 1 could be a
    lock's flag. It counts as an amount only if another number in the table falls by 1.
    """
    rows = [each for each in (*held.changes, *end.changes) if each.table == table]
    is_one_taken = any(row.step_at(path) == -1 for row in rows for path in row.cells)  # A step is new minus old.
    paths = set()
    for row in rows:
        for path, (old, new) in row.cells.items():
            may_be_flag = new == 1 and not is_one_taken
            if old == 0 and not may_be_flag:
                paths.add(path)
    return paths


def _fencing_tokens(lock: KnownLock, held: _Reading, end: _Reading) -> Iterator[tuple[str, str]]:
    """Yield the table and the path of each cell that may hold a fencing token of this lock.

    A *fencing token* is a counter that rises whenever the lock is taken, so that a server can refuse the write of an
    earlier holder. We look for a number that has risen by 1 before the guarded write. It must be in the lock, or in a
    table that changes afterwards, or be copied into another table.

    For example, a request raises `locks.epoch` from 6 to 7 as it takes the lock. If it also writes 7 into
    `accounts.epoch` before it changes the balance there, we yield both cells.

    We find the guarded tables from the data and not from the traffic, because another program may do the write.
    """
    so_far = [(row.table, row.cells) for row in held.changes]
    guarded = [row.table for row in end.changes if (row.table, row.cells) not in so_far]
    # A 1 in a newly inserted row is not a counter that has risen, unless that row is the lock itself.
    rows = [
        row for row in held.changes if (row.store, row.verb) != ("table", "new") or is_among(row.table, [lock.name])
    ]
    for row in rows:
        is_near = row.table in guarded or is_among(row.table, [lock.name])
        for path, (_old, new) in row.cells.items():
            has_risen_by_one = row.step_at(path) == 1
            if has_risen_by_one and (is_near or _cells_with(new, row, end.changes)):
                yield row.table, path
                yield from _cells_with(new, row, [each for each in rows if each.table in guarded])


def _cells_with(number: Cell, counter: Change, rows: list[Change]) -> list[tuple[str, str]]:
    """Return the table and the path of each cell that has the number of this counter, outside its own table."""
    cells = []
    for row in rows:
        if row.table != counter.table:
            cells += [(row.table, path) for path, (_old, new) in row.cells.items() if new == number]
    return cells
