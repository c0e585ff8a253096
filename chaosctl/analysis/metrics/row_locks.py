"""How long a distributed transaction kept other transactions from its rows.

Unlike the time in doubt, this time begins before the vote:

    rows_locked        prepared                    committed or aborted
    |                  |------ in-doubt-time ------|
    |--------------- lock-hold-time ---------------|
"""

from collections.abc import Iterator

from chaosctl.analysis.facts.run.node_lifetimes import downtimes_of
from chaosctl.analysis.metrics.metric import PHASES, Interval, Metric, Observed, longest_duration
from chaosctl.analysis.metrics.needs import AnyOf
from chaosctl.recording.event_types.transactions import (
    Aborted,
    Committed,
    Prepared,
    ReadOnly,
    RowsLocked,
    VotedNo,
    WorkUndone,
)
from chaosctl.recording.events import events_of, group_by_node, was_emitted
from chaosctl.recording.files.measurements import MeasuredValue


class LockHoldTime(Metric):
    """Time for which a participant of two-phase commit kept rows locked for one transaction. The longest counts.

    It begins when the participant has updated its rows (event `rows_locked`), and ends when it commits or rolls back
    (`committed`, `aborted`, `work_undone`, `voted_no` or `read_only`). If it updates a row at 1 s, prepares at 1.1 s
    and commits at 3 s, the value is 2 s, and `in-doubt-time` is 1.9 s.

    - A crash releases the locks of a participant that has not prepared. Those of a prepared one survive it.
    - If rows were still locked at the end of the run, the value is a lower bound.
    - A phase counts only its own part of the time.
    - TCC, sagas and messages have no value, because they commit each local transaction at once. A participant of TCC
      is in doubt too, but it has only reserved some units, and other transactions can use the rest of the row.
    """

    unit = "s"
    better = "lower"
    dimensions = ("phase",)
    needs = (AnyOf(events=("rows_locked",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time per phase; nothing if no node reported a lock."""
        if not was_emitted(observed.recording, "rows_locked"):
            return []
        holds = list(_lock_holds(observed))
        return [longest_duration(observed, holds, phase) for phase in PHASES if observed.phases.spans(phase)]


def _lock_holds(observed: Observed) -> Iterator[Interval]:
    """Yield each time for which a branch held its locks. A duplicate request may lock the rows a second time."""
    steps = events_of(observed.recording, RowsLocked, Prepared, Committed, Aborted, WorkUndone, VotedNo, ReadOnly)
    for events in group_by_node(steps).values():
        unprepared: dict[str, RowsLocked] = {}
        prepared: dict[str, RowsLocked] = {}
        for event in events:
            if event.gid in unprepared:
                lock = unprepared.pop(event.gid)
                if isinstance(event, Prepared):
                    prepared.setdefault(event.gid, lock)
                else:
                    yield _unprepared_hold(observed, lock, event.time)
            if isinstance(event, RowsLocked):
                unprepared[event.gid] = event
            elif isinstance(event, Committed | Aborted) and event.gid in prepared:
                yield observed.interval(prepared.pop(event.gid).time, event.time)

        for lock in unprepared.values():
            yield _unprepared_hold(observed, lock, released_ns=None)
        for lock in prepared.values():
            yield observed.interval(lock.time, None)


def _unprepared_hold(observed: Observed, lock: RowsLocked, released_ns: int | None) -> Interval:
    """Return the time from a lock until its release, or until its node crashed if that came first."""
    downtimes = downtimes_of(observed.recording).get(lock.node, [])
    # The report of a lock may be recorded just after the crash that has released it.
    ends_ns = [downtime.died_ns for downtime in downtimes if downtime.is_death and lock.time < downtime.started_ns]
    if released_ns is not None:
        ends_ns.append(released_ns)
    return observed.interval(lock.time, min(ends_ns, default=None))
