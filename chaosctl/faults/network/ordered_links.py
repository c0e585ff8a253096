"""Keeps the messages of each link in the order in which they were sent.

With `network.ordered`, no message overtakes another on its link. It waits behind any earlier one that is slow or held,
whatever their types are (head-of-line blocking). A lost message blocks nothing, so it leaves a gap.
"""

from chaosctl.faults.network.effect import Effect
from chaosctl.faults.network.link import LinkEnds, MessageInTransit


class OrderedLinks:
    """What the next message on each link must wait for."""

    def __init__(self) -> None:
        self.holders: dict[LinkEnds, Effect] = {}
        """The effect that holds back the messages of each link. A single effect holds all, to keep their order."""
        self._waits_until_ns: dict[LinkEnds, int] = {}  # Only for the links on which a message has ever had to wait.

    def choose_holder(self, message: MessageInTransit, own_hold: Effect | None, now_ns: int) -> Effect | None:
        """Return the effect that must hold a message: that of its link, or else `own_hold`, which has selected it."""
        ends = (message.source, message.dest)
        holder = self.holders.get(ends, own_hold)
        if holder is not None:
            self.holders[ends] = holder
            self._waits_until_ns.setdefault(ends, now_ns)
        return holder

    def release(self, ended: Effect) -> None:
        self.holders = {ends: holder for ends, holder in self.holders.items() if holder is not ended}

    def arrivals(self, message: MessageInTransit, times_ns: list[int], now_ns: int) -> tuple[int, ...]:
        """Return the arrival times of a message, postponed so that none is before that of an earlier message."""
        if not times_ns:
            return ()
        ends = (message.source, message.dest)
        # If nothing has ever waited on this link, a message without latency cannot overtake another.
        if ends not in self._waits_until_ns and max(times_ns) <= now_ns:
            return tuple(times_ns)
        # The message must arrive later than now. Otherwise the caller would deliver it at once, ahead of an earlier
        # message whose timer is due but has not fired yet.
        earliest_ns = max(self._waits_until_ns.get(ends, 0), now_ns + 1)
        ordered_ns = tuple(max(time_ns, earliest_ns) for time_ns in times_ns)
        self._waits_until_ns[ends] = max(ordered_ns)
        return ordered_ns
