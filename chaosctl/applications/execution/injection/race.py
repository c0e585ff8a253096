"""Runs a second request in the middle of the first, one of whose messages is held meanwhile.

    first request    --- SELECT ------ (UPDATE is held) ------------------ UPDATE --->
    second request                     --- SELECT --- UPDATE --- answer

If the second request only waits for the first, inside the program or on their shared connection, the two requests are
*serialized*, and no race has happened.
"""

from typing import NamedTuple

import trio
from msgspec.structs import replace

from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.injection.attempts import Attempts
from chaosctl.applications.execution.injection.holds import Hold
from chaosctl.applications.execution.injection.lock_expiry import LockExpiry
from chaosctl.applications.records.trials import MAX_TRIAL_MESSAGES, HoldResult, Injection
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.requests.relay import Reply
from chaosctl.support.units import NS_PER_MS

LOCK_WAIT_NS = 250 * NS_PER_MS
"""If a server has not answered a request for this long, we assume that the request waits for a lock."""

FIRST, SECOND = 0, 1
"""The positions of the two requests in a race. Each request goes to the replica with the same number."""


class _DuringHold(NamedTuple):
    """What has happened until the first request was released."""

    held: LabelledMessage | None
    before_second: list[LabelledMessage]
    """The messages before the second request was sent, such as those of a replica that takes over."""
    of_second: list[LabelledMessage]
    """The messages from then on."""
    has_overtaken: bool
    """Whether the second request made progress while the first was held."""
    released_ns: int
    result: HoldResult


class RaceRun:
    """One race. The replies to its requests go to `attempts`."""

    def __init__(self, hold: Hold, attempts: Attempts, harness: Harness) -> None:
        self._hold = hold
        self._attempts = attempts
        self._harness = harness
        self._client = harness.client
        self._clock = harness.client.clock
        self._reply_by_position: dict[int, Reply] = {}
        self._lock_expiry: LockExpiry | None = None
        lock = harness.reference.warm_up.request(attempts.steps[FIRST].name).lock
        if lock and hold.trial.until == "lock-expiry":
            self._lock_expiry = LockExpiry(lock, hold, attempts, harness)

    async def run(self) -> Injection:
        """Send both requests, and return the fields of the record that describe a race."""
        during_hold = await self._send_both()
        replies = self._reply_by_position
        self._attempts.replies.extend(replies[position] for position in sorted(replies))

        after_release = self._client.activity_since(during_hold.released_ns)
        has_overlapped = during_hold.has_overtaken or _second_got_shared_connection(during_hold.held, after_release)
        second_messages = during_hold.before_second + during_hold.of_second
        result = during_hold.result
        # If the second request was answered only after the release, the messages of both requests are mixed from then
        # on. Otherwise they are those of the first, and show whether its late writes were accepted.
        if SECOND in replies and replies[SECOND].row.time > during_hold.released_ns:
            second_messages += _rest_of_second(during_hold.of_second, after_release, replies[SECOND])
        elif self._lock_expiry and result.expired_lock:
            result = replace(result, has_stale_write=self._lock_expiry.has_stale_write(after_release))
        return Injection(
            hold=result,
            is_serialized=self._hold.fault.has_struck and not has_overlapped,
            second_messages=[message.id for message in second_messages[:MAX_TRIAL_MESSAGES]],
        )

    async def _send_both(self) -> _DuringHold:
        """Hold the first request, run the second, and release the first. Without a hold, the second is not sent."""
        hold, fault, replies = self._hold, self._hold.fault, self._reply_by_position
        result = HoldResult()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send, FIRST)
            await self._clock.wait_while(lambda: not fault.has_struck and FIRST not in replies)
            await fault.wait_and_disarm()

            # The first request is held. Its lock may now expire, or another replica may take over.
            stalled_ns = self._clock.now_ns()
            if self._lock_expiry and (write := hold.first_message()):
                result = await self._lock_expiry.outlast(write)
            held = hold.first_message()
            before_second = _of_other_nodes(held, self._client.activity_since(stalled_ns))

            second_sent_ns = self._clock.now_ns()
            if fault.has_struck:
                nursery.start_soon(self._send, SECOND)
                result = await self._let_second_run(second_sent_ns, result)
            of_second = self._client.activity_since(second_sent_ns)
            has_overtaken = _has_overtaken(held, of_second, is_answered=SECOND in replies)

            released_ns = self._clock.now_ns()
            result = hold.release(result)
        await fault.wait_for_end()
        return _DuringHold(held, before_second, of_second, has_overtaken, released_ns, result)

    async def _send(self, position: int) -> None:
        request = self._attempts.requests[position]
        self._reply_by_position[position] = await self._client.send(request, position, patience_s=self._hold.patience_s)

    async def _let_second_run(self, sent_ns: int, result: HoldResult) -> HoldResult:
        """Wait for the second request, and return the hold's result with what that request shows about the lock.

        A plain race releases the first request as soon as the second seems to wait for it. A hold with `until` stands
        for a long stall (`holds.py`), so the second request gets the time for all its work, unless the hold has failed.
        """
        await self._wait_for_second(sent_ns)
        has_hold_failed = bool(result.not_outlasted)
        if self._hold.trial.until and not has_hold_failed:
            await self._wait_for_all_work_of_second(sent_ns)
        if self._lock_expiry and result.expired_lock:
            return self._lock_expiry.confirm(self._attempts.steps[SECOND], sent_ns)
        return result

    async def _wait_for_second(self, since_ns: int) -> None:
        """Wait until the second request of a race has ended, or seems to wait for the first."""
        client = self._client
        # If the first request is already answered, the held message belongs to a worker. The race is then between
        # workers, so we also wait until another worker has done the job of the second request.
        has_to_wait_for_work = FIRST in self._reply_by_position

        def may_still_run() -> bool:
            silence_ns = min(client.silence_ns(), self._clock.now_ns() - since_ns)
            last = client.last_activity
            if last and last.time_ns > since_ns:
                is_behind_held_message = _is_between_services(last) and not last.is_delivered
                # A server that has been asked and has not answered may wait for a lock that the first request has.
                waits_for_server = not last.is_answer and client.is_server(client.kind_of(last).dest)
                if is_behind_held_message or waits_for_server:
                    return silence_ns < LOCK_WAIT_NS
            if SECOND in self._reply_by_position:
                return has_to_wait_for_work and silence_ns < self._harness.work_pause_ns
            return silence_ns < client.wait_limit_ns // 2  # It computes, or waits for a lock inside the program.

        await self._clock.wait_while(may_still_run, timeout_ns=client.wait_limit_ns)

    async def _wait_for_all_work_of_second(self, sent_ns: int) -> None:
        """Wait for its answer and its work, but not for ever, because a careful program may rightly keep it waiting."""
        client = self._client
        step = self._attempts.steps[SECOND]
        await self._clock.wait_while(lambda: SECOND not in self._reply_by_position, timeout_ns=client.wait_limit_ns)
        timeout_ns = client.wait_limit_ns + self._harness.work_pause_ns
        await client.wait_for_messages(sent_ns, step.background_work, timeout_ns)
        await client.wait_for_quiet(step.quiet_ns)


def _is_between_services(message: LabelledMessage) -> bool:
    return bool(message.connection)  # The messages to and from clients have no connection number.


def _of_other_nodes(held: LabelledMessage | None, messages: list[LabelledMessage]) -> list[LabelledMessage]:
    """Return the messages that do not involve the node which the hold has stalled.

    They show whether another replica takes over the job of that node. `held` is None if no message was held.
    """
    if held is None:
        return messages
    stalled = held.dest if held.is_answer else held.source
    return [each for each in messages if stalled not in (each.source, each.dest)]


def _has_overtaken(held: LabelledMessage | None, during_hold: list[LabelledMessage], *, is_answered: bool) -> bool:
    """Return whether the second request of a race has made progress while the first was held.

    Call this before the release, because it depends on which messages are not yet delivered.
    """
    has_run = is_answered or any(_is_between_services(each) and each.is_delivered for each in during_hold)
    if held is None:
        return has_run
    # On a shared connection, a write of the second request cannot overtake the one that is held. An answer that is
    # stuck there does not matter, because its call has reached the server.
    on_connection = [each for each in during_hold if each.connection == held.connection]
    stuck = [each for each in on_connection if not (each.is_delivered or each.hold)]
    return has_run and all(each.is_answer for each in stuck)


def _rest_of_second(
    during_hold: list[LabelledMessage], after_release: list[LabelledMessage], reply: Reply
) -> list[LabelledMessage]:
    """Return the second request's messages after the release.

    We recognize these messages by the connections that the second request used during the hold. The first request can
    get such a connection only after the second request has freed it.
    """
    connections = {message.connection for message in during_hold if _is_between_services(message)}
    return [each for each in after_release if each.connection in connections or each.dest == reply.row.client]


def _second_got_shared_connection(held: LabelledMessage | None, after_release: list[LabelledMessage]) -> bool:
    """Return whether the requests seem to share a connection, and to have overlapped only after the release.

    Say that we hold the answer to the SELECT of the first request, which would go on with an UPDATE. If the next
    message is another read instead, we take it for the SELECT of the second request, which has got its turn.
    """
    if not after_release or held is None or not held.is_answer:
        return False
    return bool(after_release[0].reads) and not after_release[0].writes
