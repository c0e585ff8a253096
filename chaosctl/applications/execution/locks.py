"""Finds the lock that a request takes, if it expires, and the writes that rely on it.

Locks are written in many ways: SET with PX, SETNX and EXPIRE, a script, a row with a time. All look alike from outside:

    api -> redis: SET lock:*        a program commits something,
    api -> db: SELECT accounts
    api -> db: UPDATE accounts      writes other data,
    api -> redis: DEL lock:*        and writes the first thing again

If the traffic has that shape, one more reference run reads the data before each write in the middle. The key or row is
a lock if it has a time then, and is given back in the end.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

import trio

from chaosctl.applications.execution.changes import FLEETING_S
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.playback import Step
from chaosctl.applications.records.trials import Cell, Change, KnownLock, KnownRequest, UsualMessage, WarmUp
from chaosctl.applications.reference.behavior import is_among
from chaosctl.faults.network.labelled import LabelledMessage

MAX_READINGS = 8
MAX_GUARDED_WRITES = 2

MAX_LOCK_KEYS = 3
"""A step that writes more keys or tables at once is the bookkeeping of a queue."""


class _Write(NamedTuple):
    """The first write of a transaction, and the keys and tables that may be locks around it."""

    message: UsualMessage
    around: set[str]
    follows_read: bool


class _Reading(NamedTuple):
    """What a request has committed so far. All times are in seconds since 1970."""

    changes: list[Change]
    times_s: dict[tuple[str, str], float]
    at_s: float
    written_s: dict[str, float]
    """When each key or table was last written."""


async def find_lock(
    harness: Harness, step: Step, request: KnownRequest, messages: list[UsualMessage]
) -> KnownLock | None:
    """`messages` include those after the answer, where a lock may be released. Raises Diverged."""
    writes = list(_enclosed_writes(messages, _queues(request, harness.reference.warm_up)))[:MAX_READINGS]
    if not writes:
        return None
    readings, end = await _read_before(writes, step, harness)
    locks = {number: _lock_among(writes[number].around, readings[number], end) for number in sorted(readings)}
    if not (lock := next(filter(None, locks.values()), None)):
        return None
    inside = [number for number, each in locks.items() if each]
    if len(inside) > 1 and writes[inside[-1]].message.writes == [lock.name]:  # It is the release.
        inside.pop()
    likeliest = [number for number in inside if writes[number].follows_read] or inside[::-1]
    lock.guarded = [writes[number].message for number in likeliest[:MAX_GUARDED_WRITES]]
    lock.tokens = sorted(
        {token for number in likeliest[:MAX_GUARDED_WRITES] for token in _tokens(lock, readings[number], end)}
    )
    return lock


def _queues(request: KnownRequest, warm_up: WarmUp) -> set[str]:
    """Return the tables and keys of job queues. A lease there is no lock, because it keeps no other request out."""
    polled = set(warm_up.polled if request.is_async else ())
    return polled.union(*(each.writes for each in request.messages if not polled.isdisjoint(each.writes)))


def _enclosed_writes(messages: list[UsualMessage], queues: set[str]) -> Iterator[_Write]:
    calls = [each for each in messages if not (each.is_answer or each.is_delivery)]
    for program in dict.fromkeys(each.source for each in calls):
        yield from _enclosed_writes_of([each for each in calls if each.source == program], queues)


def _enclosed_writes_of(calls: list[UsualMessage], queues: set[str]) -> Iterator[_Write]:
    committed: set[str] = set()
    written: defaultdict[int, set[str]] = defaultdict(set)
    has_read = False
    for position, call in enumerate(calls):
        if not (call.writes or call.commits):
            has_read |= bool(call.reads) or call.is_refusable
            continue
        around = committed & {name for later in calls[position:] for name in later.writes}
        # A row may have both the lease and the data. A key is written again for its expiry, or on other servers.
        is_lock_itself = not call.is_sql and set(call.writes) == around
        if around and not (is_lock_itself or written[call.exchange]):
            yield _Write(call, around, has_read)
        has_read = False
        written[call.exchange].update(call.writes)
        if call.commits and len(written[call.exchange]) <= MAX_LOCK_KEYS:
            committed |= written[call.exchange] - queues


async def _read_before(writes: list[_Write], step: Step, harness: Harness) -> tuple[dict[int, _Reading], _Reading]:
    """Send the request once. Return a reading for each write by its position, and one from the end."""
    client, watcher = harness.client, harness.watcher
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
            if (place := (*kind, counts[kind])) in places:
                message.hold = partial(read, message, places.index(place), dict(written_s))
            written_s.update(dict.fromkeys(map(client.name_of, message.writes), time.time()))

    async with harness.iterations_at([step], None) as iterations:
        await client.wait_for_quiet()
        with client.watching(hold):
            observation = await harness.observe([step], iterations.requests)
    return readings, _Reading(observation.changes, watcher.new_times_s(), time.time(), written_s)


def _lock_among(names: set[str], held: _Reading, end: _Reading) -> KnownLock | None:
    """Return the lock with the latest time. A row that only says when it was taken has no known length."""
    for (table, path), time_s in sorted(held.times_s.items(), key=lambda item: -item[1]):
        name = next((each for each in sorted(names) if is_among(table, [each])), None)
        if name is None:
            continue
        lasts_s = round(time_s - held.written_s.get(name, held.at_s), 1) if time_s > held.at_s else 0
        # An idempotency key is a lock at first, and then keeps the result for much longer.
        last_s = end.times_s.get((table, path))
        has_ended = last_s is None or (lasts_s and not end.at_s < last_s < time_s + FLEETING_S)
        if has_ended or _filled_cells(table, held) - _filled_cells(table, end):
            return KnownLock(name=name, lasts_s=lasts_s)
    return None


def _filled_cells(table: str, reading: _Reading) -> set[str]:
    rows = [each for each in reading.changes if each.table == table]
    return {path for row in rows for path, (old, new) in row.cells.items() if new and not old}


def _tokens(lock: KnownLock, held: _Reading, end: _Reading) -> Iterator[tuple[str, str]]:
    """Yield the counters that were drawn before a guarded write, and that this write can be checked against.

    Another program may do the write. So the data tells which tables it changes, and not the traffic.
    """
    so_far = [(row.table, row.cells) for row in held.changes]
    guarded = [row.table for row in end.changes if (row.table, row.cells) not in so_far]
    rows = [
        row for row in held.changes if (row.store, row.verb) != ("table", "new") or is_among(row.table, [lock.name])
    ]
    for row in rows:
        is_near = row.table in guarded or is_among(row.table, [lock.name])
        for path, (_old, new) in row.cells.items():
            if row.step_at(path) == 1 and (is_near or _iterations(new, row, end.changes)):
                yield row.table, path
                yield from _iterations(new, row, [each for each in rows if each.table in guarded])


def _iterations(number: Cell, counter: Change, rows: list[Change]) -> list[tuple[str, str]]:
    others = (row for row in rows if row.table != counter.table)
    return [(row.table, path) for row in others for path, (_old, new) in row.cells.items() if new == number]
