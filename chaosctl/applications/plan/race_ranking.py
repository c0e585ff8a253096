"""Ranks the messages at which a race can hold its first request.

A hold lets a second request overtake all that came before it. A later hold covers more, but the second request may then
only wait for a lock of the first. So each write or lock counts that follows a read, a lock or a call to another
service. The best is a write to what the request has read before, because that is where an update gets lost.
"""

from enum import IntEnum
from typing import NamedTuple

from chaosctl.applications.records.warm_up import CLIENTS, UsualMessage


class _Rank(IntEnum):
    """What a second request can overtake if the first is held at a message."""

    READ_OF_SAME_DATA = 0
    EARLIER_STEP = 1
    OTHER_DATA = 2
    NOTHING_NEW = 3


class _Hold(NamedTuple):
    message: UsualMessage
    rank: _Rank
    is_unrelated: bool
    """Whether it writes nothing that the second request uses."""


class HoldRanking:
    """Follows the messages of a request in their order. The second request uses `shared`."""

    def __init__(self, shared: set[str]) -> None:
        self._shared = shared
        self._holds: list[_Hold] = []
        self._unused_reads: set[str] = set()
        self._written_exchanges: set[int] = set()
        self._last: UsualMessage | None = None

    def add_hold(self, message: UsualMessage) -> None:
        # With nothing before it, a hold only gives one of the serial orders.
        rank = self._rank(message, self._last) if self._last else _Rank.NOTHING_NEW
        writes_only_other_data = bool(self._shared and message.writes) and self._shared.isdisjoint(message.writes)
        is_unrelated = writes_only_other_data and bool(self._holds)
        self._holds.append(_Hold(message, rank, is_unrelated))
        self._unused_reads -= set(message.writes)
        self._written_exchanges.add(message.exchange)

    def move_past(self, message: UsualMessage) -> None:
        self._unused_reads |= set(message.reads)
        is_call_of_service = message.caller != CLIENTS and not message.is_answer
        if message.is_delivery or (is_call_of_service and message.label != "BEGIN"):
            self._last = message

    def likeliest_first(self) -> list[UsualMessage]:
        """Return the holds that let the second request overtake something new, or else only the first hold."""
        useful = [hold for hold in self._holds if hold.rank < _Rank.NOTHING_NEW] or self._holds[:1]
        useful.sort(key=lambda hold: (hold.is_unrelated, hold.message.nth > 2, hold.rank))
        return [hold.message for hold in useful]

    def _rank(self, message: UsualMessage, last: UsualMessage) -> _Rank:
        overwrites = not self._unused_reads.isdisjoint(message.writes)
        if not self._holds or (overwrites and _changes_rows(message)):
            return _Rank.READ_OF_SAME_DATA
        if overwrites or message.exchange not in self._written_exchanges or last.callee != message.callee:
            return _Rank.EARLIER_STEP
        if _takes_second_lock(message, last):
            return _Rank.EARLIER_STEP if self._shared or message.locks else _Rank.OTHER_DATA
        return _Rank.OTHER_DATA if last.reads and not last.writes else _Rank.NOTHING_NEW


def _changes_rows(message: UsualMessage) -> bool:
    return bool(message.writes) and not message.begins_with_insert


def _takes_second_lock(message: UsualMessage, last: UsualMessage) -> bool:
    """Return whether a transaction that has a lock takes another one here, which may lead to a deadlock."""
    holds_lock = last.exchange == message.exchange and (last.locks or bool(last.writes))
    return holds_lock and (message.locks or _changes_rows(message))
