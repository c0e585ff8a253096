"""Watches for a timer of the application that mistakes a held request for a dead request.

There are two kinds of such timers. A *sweeper* is a periodic job that finishes or cancels rows which have been
unfinished for too long. In a *check-back*, a broker that was told of a coming transaction asks what has become of it:

    bank -> broker: POST /half
    bank -> db: UPDATE accounts         is held
    broker -> bank: POST /check         the timer, which a run without faults never shows
    broker -> db: UPDATE messages

Nothing outside a program proves that it has no timer. So a hold gets the whole `recovery_timeout` only if a timer is
*in sight*: a poll looks like a sweeper, or a callee could call back. Otherwise the hold gets only a part of that time.
The report names each hold that ended before its timer.
"""

import re
from typing import NamedTuple

from chaosctl.applications.execution.client import MessageKind
from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.harness import MIN_WORK_PAUSE_NS, Harness
from chaosctl.applications.records.trials import HoldResult
from chaosctl.applications.records.warm_up import KnownRequest
from chaosctl.applications.reference.table_names import is_among
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.experiment.connections import calls
from chaosctl.services.traffic.sql import MAX_TEXT_CHARS
from chaosctl.support.units import NS_PER_MS, NS_PER_S

MIN_SHORT_WAIT_NS = 10 * NS_PER_S

NEXT_ROUND_NS = 2500 * NS_PER_MS
"""How long the next round of a timer is waited for. A broker may ask several times before it decides alone."""

BLOCKED_AFTER_NS = NEXT_ROUND_NS
"""A statement without an answer for this long waits for a lock."""

CUT_SHORT_HOLD_NS = NEXT_ROUND_NS
"""How long a hold lasts if an earlier hold has waited in vain for the same timer."""

_MAY_COMPARE_TIMES = re.compile(r"<(?!>)|(?<![<>-])>|\bBETWEEN\b", re.IGNORECASE)
"""Matches <, > and BETWEEN in SQL, but not <> or the arrows of JSON."""


def short_wait_ns(timeout_ns: int) -> int:
    """Return how long to wait for a timer that is not in sight. It grows with `recovery_timeout`."""
    return min(timeout_ns, max(MIN_SHORT_WAIT_NS, timeout_ns // 3))


def may_sweep(message: LabelledMessage, tables: set[str]) -> bool:
    """Return whether a poll may treat a row of these tables differently once that row is older.

    Either its statement compares times, or it fetches the request's row, so that its program can compare them.
    The latter shows as a request's ID in the answer. If we do not see the whole statement, it may compare times.
    """
    if message.is_answer:
        return bool(message.ids)
    is_about_tables = not tables.isdisjoint(message.reads | message.writes)
    is_shown_whole = 0 < len(message.sql) < MAX_TEXT_CHARS
    return is_about_tables and (not is_shown_whole or bool(_MAY_COMPARE_TIMES.search(message.sql)))


class _BeforeHold(NamedTuple):
    """What the request has done until its message was held. Redis keys count as tables."""

    locked_tables: set[str]
    """What the held transaction has written, and not yet committed."""
    visible_tables: set[str]
    """What was written outside that transaction, where a timer can see it."""
    committed_calls: list[LabelledMessage]
    """The lasting changes for which the held node has asked outside that transaction."""


class TimerWatch:
    """Watches for timers during one hold, in a request that was sent at `since_ns`.

    `held` is a statement of a transaction, or the answer which confirms that a program has claimed a job.

    `outlast` looks again and again, and the hold ends in one of four ways:

        a timer checks back or changes the rows    outlasted, once its further rounds are over
        a sweeper waits for the held locks         outlasted, because it cannot act until the hold ends
        the held program hangs up                  not outlasted
        the time is up (`_limit_ns`)               not outlasted, and later holds wait only briefly for this timer

    Just after the hold begins, other programs may still do the request's *usual work*, which must not pass for a timer.
    """

    def __init__(self, held: LabelledMessage, request: KnownRequest, harness: Harness, since_ns: int) -> None:
        self._held = held
        self._request = request
        self._harness = harness
        self._client = client = harness.client
        self._clock = client.clock
        if held.is_answer:
            self._node, self._server = held.dest, held.source
        else:
            self._node, self._server = held.source, held.dest
        self._program = client.service_of(self._node)
        self._usual = {(each.source, each.dest, each.label) for each in request.messages}
        self._before = _before_hold(held, self._node, client.activity_since(since_ns))
        self._looked_ns = held.time_ns
        self._rows_at_last_look: list[str] = []

    async def outlast(self, futile_waits: FutileWaits) -> HoldResult:
        """Wait until a timer has acted, or is blocked by the held transaction. If none comes, the result says so."""
        labels = [each.label for each in self._before.committed_calls]
        wait_key = f"no timer for {self._program} after {sorted(self._before.visible_tables)}, {labels}"
        self._rows_at_last_look = await self._rows()
        while not await self._look_for_timer():
            if self._is_sweeper_blocked():
                return HoldResult()
            if self._held.is_abandoned:
                why = f"{self._program} timed out before any check-back or sweeper ran"
                return HoldResult(not_outlasted=why)
            held_ns = self._looked_ns - self._held.time_ns
            limit_ns = CUT_SHORT_HOLD_NS if wait_key in futile_waits else self._limit_ns()
            if held_ns > limit_ns:
                futile_waits.add(wait_key)
                return HoldResult(not_outlasted=f"no check-back or sweeper ran within {held_ns // NS_PER_S} s")
        await self._wait_for_further_rounds()
        return HoldResult()

    async def _wait_for_further_rounds(self) -> None:
        """Wait while a timer that has just acted goes on acting."""
        held = self._held
        # If a COMMIT is held, the transaction has its locks, and a careful check-back waits for them. Further rounds
        # would only wait too, so we allow less time for them.
        is_bare_commit = held.commits and not (held.writes or held.is_answer)
        all_rounds_ns = NEXT_ROUND_NS if is_bare_commit else short_wait_ns(self._harness.application.timeout_ns)
        deadline_ns = self._looked_ns + all_rounds_ns
        acted_ns = self._looked_ns
        while not self._is_taken_over() and self._looked_ns <= min(acted_ns + NEXT_ROUND_NS, deadline_ns):
            if await self._look_for_timer():
                acted_ns = self._looked_ns

    async def _look_for_timer(self) -> bool:
        """Wait a moment. Return whether a timer has checked back or changed the request's rows since the last look."""
        await self._clock.sleep(MIN_WORK_PAUSE_NS)
        rows = await self._rows()
        has_checked_back = any(map(self._is_check_back, self._client.activity_since(self._looked_ns)))
        has_swept = rows != self._rows_at_last_look and not self._may_be_usual_work(self._looked_ns)
        self._rows_at_last_look = rows
        self._looked_ns = self._clock.now_ns()
        return has_checked_back or has_swept

    async def _rows(self) -> list[str]:
        """Return the changes in the request's tables, without times. A sweeper's UPDATE may show nowhere else."""
        tables = self._request.writes
        texts = []
        for row in await self._harness.watcher.read():
            # The rows of earlier requests, and Redis keys that expire, may change without any timer for this request.
            if is_among(row.table, tables) and not (row.is_foreign or row.expires):
                new_values = [(path, str(new)) for path, (_old, new) in row.cells.items()]
                texts.append(f"{row.table} {row.verb} {new_values}")
        return sorted(texts)

    def _is_taken_over(self) -> bool:
        """Return whether another thread of the held program has done the whole job.

        The hold should then end, or the held thread might time out. We require that all commits of the program have
        come again, including the commits from before the hold, which a mere check-back would not repeat.
        """
        confirmations = (each for each in self._request.messages if each.is_answer and each.commits)
        work = [MessageKind(each.source, each.dest, each.label) for each in confirmations if each.dest == self._program]
        return bool(work) and not self._client.missing_since(self._held.time_ns, work)

    def _is_sweeper_blocked(self) -> bool:
        """Return whether a sweeper waits for the locks of the held transaction, and no other timer runs.

        Such a sweeper shows as a statement on a locked table that has had no answer for `BLOCKED_AFTER_NS`.
        """
        later = [each for each in self._client.messages_since(self._held.time_ns) if each is not self._held]
        due_ns = self._clock.now_ns() - BLOCKED_AFTER_NS
        has_other_timer = any(may_sweep(each, self._before.visible_tables) for each in later if each.time_ns > due_ns)
        if has_other_timer or any(map(self._may_call_back, self._before.committed_calls)):
            return False
        last_by_connection = {each.connection: each for each in later}
        # If the last message on a connection goes to the server, no answer has followed it.
        unanswered = [each for each in last_by_connection.values() if each.dest == self._server]
        blocked = [each for each in unanswered if each.time_ns < due_ns]
        return any(self._before.locked_tables & (each.reads | each.writes) for each in blocked)

    def _is_check_back(self, message: LabelledMessage) -> bool:
        """Return whether a message calls the held program, or looks for what that program has yet to commit."""
        held = self._held
        is_own = (message.connection, message.exchange) == (held.connection, held.exchange)
        is_of_client = not message.connection
        if is_own or message.is_answer or is_of_client or self._is_usual_work(message):
            return False
        tables = (message.reads | message.writes) - self._before.visible_tables
        is_lookup = message.dest == self._server and not tables.isdisjoint(self._request.writes)
        return is_lookup or self._client.service_of(message.dest) == self._program

    def _is_usual_work(self, message: LabelledMessage) -> bool:
        """Return whether the steps before the hold have set this message off, as they do without a fault."""
        is_prompt = message.time_ns - self._held.time_ns < self._harness.work_pause_ns
        return is_prompt and self._client.kind_of(message) in self._usual

    def _may_be_usual_work(self, since_ns: int) -> bool:
        """Return whether other programs' usual commits explain a change. A commit may show one reading later."""
        messages = self._client.activity_since(max(self._held.time_ns, since_ns - MIN_WORK_PAUSE_NS))
        commits = [each for each in messages if each.commits and self._node not in (each.source, each.dest)]
        return bool(commits) and all(map(self._is_usual_work, commits))

    def _limit_ns(self) -> int:
        """Return how long the hold may last, by what has been seen during it.

        One extra second lets a timer pass that is exactly as long as the wait.
        """
        client, harness = self._client, self._harness
        timeout_ns = harness.application.timeout_ns
        later = client.messages_since(self._held.time_ns + harness.work_pause_ns)
        is_sweeper_in_sight = any(may_sweep(each, self._before.visible_tables) for each in later)
        if is_sweeper_in_sight or any(map(self._may_call_back, self._before.committed_calls)):
            return timeout_ns + NS_PER_S
        is_usually_polled = not self._before.visible_tables.isdisjoint(harness.reference.warm_up.polled)
        if is_usually_polled and not later:  # The polls have stopped, so the only loop that polls is the held one.
            return harness.work_pause_ns + 2 * NEXT_ROUND_NS
        return short_wait_ns(timeout_ns) + NS_PER_S

    def _may_call_back(self, call: LabelledMessage) -> bool:
        """Return whether the callee has the address of the held program, or may have got it in this call."""
        callee = self._client.service_of(call.dest)
        is_program = self._harness.reference.warm_up.role_of(callee) == "api"
        return is_program and (calls(self._client.system, callee, self._program) or b"://" in call.body)


def _before_hold(held: LabelledMessage, node: str, messages: list[LabelledMessage]) -> _BeforeHold:
    before = _BeforeHold(locked_tables=set(), visible_tables=set(), committed_calls=[])
    open_transaction = None if held.is_answer else (held.connection, held.exchange)
    for message in messages:
        if (message.connection, message.exchange) != open_transaction:
            before.visible_tables.update(message.writes)
            if message.source == node and message.commits and not message.is_answer:
                before.committed_calls.append(message)
        elif message is not held:  # The held statement has not reached the server, so it has locked nothing.
            before.locked_tables.update(message.writes)
    return before
