"""Holds a write until the lock that guards it has expired, so that a second request gets the same lock.

    first request    --- SET lock --- SELECT --- (UPDATE is held, and the lock expires) ------------ UPDATE --->
    second request                                                 --- SET lock --- SELECT --- UPDATE

If the servers accept the late UPDATE, it is a *stale write*. `warm_up/locks.py` has found the lock during the warm-up.
"""

from itertools import dropwhile

import trio

from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.injection.attempts import Attempts
from chaosctl.applications.execution.injection.holds import Hold
from chaosctl.applications.execution.scenario.playback import ScenarioStep
from chaosctl.applications.records.trials import HoldResult
from chaosctl.applications.records.warm_up import CLIENTS, KnownLock, UsualMessage
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.support.units import NS_PER_S, to_ns

EXPIRY_MARGIN_NS = NS_PER_S
"""How long we wait beyond the expiry of a lock, because a program may compare times in whole seconds."""


class LockExpiry:
    """The steps that `until = "lock-expiry"` adds to a race, in their order."""

    def __init__(self, lock: KnownLock, hold: Hold, attempts: Attempts, harness: Harness) -> None:
        self._lock = lock
        self._hold = hold
        self._step = attempts.steps[0]
        self._request = harness.reference.warm_up.request(self._step.name)
        self._client = harness.client
        self._clock = harness.client.clock
        self._timeout_ns = harness.application.timeout_ns

    async def outlast(self, held: LabelledMessage) -> HoldResult:
        """Wait until the request's lock has expired.

        We imitate a holder that has stalled, and such a holder could not extend its lock. So its writes to the lock are
        held too.
        """
        lock = self._lock
        if to_ns(lock.lasts_s) > self._timeout_ns + EXPIRY_MARGIN_NS:
            return HoldResult(not_outlasted=f"{lock.name} has a TTL of {lock.lasts_s:.0f} s, and did not expire")
        has_expired = trio.Event()
        # If the lock is a row, a late UPDATE would bring it back to life, so extensions are held until the release. An
        # expired Redis key stays gone. Its extensions are held only until the expiry, because they often block the
        # program's only connection to Redis.
        is_row = any(each.is_sql and lock.name in each.writes for each in self._request.messages)

        def hold_extension(message: LabelledMessage) -> None:
            if message.source == held.source and lock.name in map(self._client.name_of, message.writes):
                message.hold = self._hold.is_released.wait if is_row else has_expired.wait
                message.faults |= held.faults

        with self._client.watching(hold_extension):
            lasts_ns = to_ns(lock.lasts_s) or self._timeout_ns  # If its length is unknown, wait as long as we may.
            await self._clock.sleep(lasts_ns + EXPIRY_MARGIN_NS)
        has_expired.set()
        return HoldResult(expired_lock=lock.name)

    def confirm(self, second: ScenarioStep, sent_ns: int) -> HoldResult:
        """Return the result anew, now that the second request has had its time.

        If the lock's length is unknown, we have only assumed that it expired. Missing work shows that it did not.
        """
        lock = self._lock
        if not lock.lasts_s and self._client.missing_since(sent_ns, second.work):
            why = f"{lock.name} blocked a second request for {self._timeout_ns // NS_PER_S} s"
            return HoldResult(not_outlasted=why)
        return HoldResult(expired_lock=lock.name)

    def has_stale_write(self, after_release: list[LabelledMessage]) -> bool:
        """Return whether the servers accepted the first request's writes although its lock had expired.

        They count as accepted if all messages of the reference runs have come, from the held write on, and no other
        commit may have taken them back.
        """
        work = self._work_under(self._lock)
        # The answer to a script or a stored function does not show whether it has written.
        runs_script = any(each.label.startswith("script") for each in work)
        calls_function = any("()" in "".join(each.writes) for each in work)
        if not work or runs_script or calls_function:
            return False
        kind_of = self._client.kind_of
        seen = set(map(kind_of, [*self._hold.messages(), *after_release]))
        commits = [each for each in after_release if each.commits and not each.is_answer]
        has_unusual_commit = any(kind_of(each) not in self._step.commits for each in commits)
        is_complete = all((each.source, each.dest, each.label) in seen for each in work)
        return is_complete and not has_unusual_commit

    def _work_under(self, lock: KnownLock) -> list[UsualMessage]:
        """Return the usual messages from the held write on that belong to a transaction which commits.

        A later transaction that writes to the lock is left out, because it releases the lock.
        """
        trigger = self._hold.trial.fault.trigger
        assert trigger, "a held message has fired the trigger"
        # In a reference run, the held write is the nth message with its label on its link.
        held_place = *self._client.kind_of(self._hold.messages()[0]), trigger.nth
        rest = list(
            dropwhile(lambda each: (each.source, each.dest, each.label, each.nth) != held_place, self._request.messages)
        )
        if not rest:
            return []
        held_exchange = rest[0].exchange  # All messages of a transaction share this number.
        releases = {each.exchange for each in rest if lock.name in each.writes} - {held_exchange}
        committing = {each.exchange for each in rest if each.commits and each.caller != CLIENTS} - releases
        return [each for each in rest if each.exchange in committing]
