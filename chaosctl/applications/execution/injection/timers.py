"""Watches for a timer of the application that mistakes a held request for a dead request.

In a *check-back*, a broker that was told of a coming transaction asks what has become of it:

    bank -> broker: POST /half
    bank -> db: UPDATE accounts         is held
    broker -> bank: POST /check         the timer, which a run without faults never shows
    broker -> db: UPDATE messages

Nothing outside a program proves that it has no timer. So a hold gets the whole `recovery_timeout` only if a callee
could call back, and otherwise only a part of that time. The report names each hold that ended before its timer.
"""

import re

from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.records.trials import HoldResult
from chaosctl.applications.records.warm_up import KnownRequest
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.experiment.connections import calls
from chaosctl.services.traffic.sql import MAX_TEXT_CHARS
from chaosctl.support.units import NS_PER_MS, NS_PER_S

MIN_SHORT_WAIT_NS = 10 * NS_PER_S

NEXT_ROUND_NS = 2500 * NS_PER_MS
"""How long the next round of a timer is waited for. A broker may ask several times before it decides alone."""


CUT_SHORT_HOLD_NS = NEXT_ROUND_NS
"""How long a hold lasts if an earlier hold has waited in vain for the same timer."""

_MAY_COMPARE_TIMES = re.compile(r"<(?!>)|(?<![<>-])>|\bBETWEEN\b", re.IGNORECASE)
"""Matches <, > and BETWEEN in SQL, but not <> or the arrows of JSON."""


def short_wait_ns(timeout_ns: int) -> int:
    """Return how long to wait for a timer that nothing suggests. It grows with `recovery_timeout`."""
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


class TimerWatch:
    """Watches for a check-back while a statement is `held`, in a request that was sent at `since_ns`."""

    def __init__(self, held: LabelledMessage, request: KnownRequest, harness: Harness, since_ns: int) -> None:
        self._held = held
        self._request = request
        self._harness = harness
        self._client = harness.client
        self._clock = harness.client.clock
        self._program = harness.client.service_of(held.source)
        self._earlier = [each for each in harness.client.activity_since(since_ns) if not self._is_held_too(each)]
        """The messages before the hold, without those of the held transaction."""

    async def outlast(self, futile_waits: FutileWaits) -> HoldResult:
        """Wait until a check-back has come, and its further rounds are over. If none comes, the result says so."""
        held = self._held
        announcements = [each for each in self._earlier if each.source == held.source and each.commits]
        wait_key = f"no check-back of {self._program} after {[each.label for each in announcements]}"
        limit_ns = CUT_SHORT_HOLD_NS if wait_key in futile_waits else self._limit_ns(announcements)
        if await self._wait_for_check_back(held.time_ns, limit_ns):
            await self._wait_for_further_rounds()
            return HoldResult()
        if held.is_abandoned:
            return HoldResult(not_outlasted=f"{self._program} timed out before any check-back")
        futile_waits.add(wait_key)
        return HoldResult(not_outlasted=f"no check-back came within {limit_ns // NS_PER_S} s")

    async def _wait_for_further_rounds(self) -> None:
        """Wait while the check-backs go on."""
        # If a COMMIT is held, the transaction has its locks, and a careful check-back waits for them. Further rounds
        # would only wait too, so we allow less time for them.
        is_bare_commit = self._held.commits and not self._held.writes
        all_rounds_ns = NEXT_ROUND_NS if is_bare_commit else short_wait_ns(self._harness.application.timeout_ns)
        deadline_ns = self._clock.now_ns() + all_rounds_ns
        has_come = True
        while has_come and self._clock.now_ns() < deadline_ns:
            has_come = await self._wait_for_check_back(self._clock.now_ns(), NEXT_ROUND_NS)

    async def _wait_for_check_back(self, since_ns: int, timeout_ns: int) -> bool:
        """Return whether one has come. The wait also ends if the held program hangs up."""

        def has_come() -> bool:
            return any(map(self._is_check_back, self._client.activity_since(since_ns + 1)))

        await self._clock.wait_while(lambda: not (has_come() or self._held.is_abandoned), timeout_ns=timeout_ns)
        return has_come()

    def _is_check_back(self, message: LabelledMessage) -> bool:
        """Return whether a message calls the held program, or looks for what that program has yet to commit."""
        is_of_client = not message.connection
        if self._is_held_too(message) or message.is_answer or is_of_client or self._is_usual_work(message):
            return False
        uncommitted = self._request.writes.difference(*(each.writes for each in self._earlier))
        is_lookup = message.dest == self._held.dest and not uncommitted.isdisjoint(message.reads | message.writes)
        return is_lookup or self._client.service_of(message.dest) == self._program

    def _is_held_too(self, message: LabelledMessage) -> bool:
        return (message.connection, message.exchange) == (self._held.connection, self._held.exchange)

    def _is_usual_work(self, message: LabelledMessage) -> bool:
        """Return whether the steps before the hold have set this message off, as they do without a fault."""
        is_prompt = message.time_ns - self._held.time_ns < self._harness.work_pause_ns
        usual = ((each.source, each.dest, each.label) for each in self._request.messages)
        return is_prompt and self._client.kind_of(message) in usual

    def _limit_ns(self, announcements: list[LabelledMessage]) -> int:
        """Return how long the hold may last. One extra second lets a timer pass that is exactly as long as the wait."""
        timeout_ns = self._harness.application.timeout_ns
        if any(map(self._may_call_back, announcements)):
            return timeout_ns + NS_PER_S
        return short_wait_ns(timeout_ns) + NS_PER_S

    def _may_call_back(self, call: LabelledMessage) -> bool:
        """Return whether the callee has the address of the held program, or may have got it in this call."""
        callee = self._client.service_of(call.dest)
        is_program = self._harness.reference.warm_up.role_of(callee) == "api"
        return is_program and (calls(self._client.system, callee, self._program) or b"://" in call.body)
