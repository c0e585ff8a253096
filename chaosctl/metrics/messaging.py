"""The price of at-least-once delivery in outboxes and brokers: redeliveries, duplicates and dead letters.

A sender that gets no acknowledgement *redelivers* its message. If the first copy had arrived, the consumer must
*absorb* the second: recognise it and do nothing. A message that the sender gives up on becomes a *dead letter*.
"""

from typing import ClassVar

from chaosctl.history.deliveries import dead_letters, final_message_states
from chaosctl.history.event_types.transactions import DeadLettered, Parked
from chaosctl.history.events import events_of
from chaosctl.history.measurements import MeasuredValue
from chaosctl.metrics.metric import Observed, counts_by_phase


class Redeliveries:
    """Messages that were sent to their consumer again."""

    unit: ClassVar[str] = "messages"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("event:redelivered",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no message was stored."""
        times = [event.time for event in observed.events("redelivered")]
        return counts_by_phase(observed, times, len(observed.events("message_stored")))


class DuplicatesAbsorbed:
    """Repeated messages and steps that were recognised and had no effect.

    These are messages of an outbox or broker, prepares and commits, Try, Confirm and Cancel, and steps and
    compensations. Aborts of two-phase commit do not count, because nodes do not record them.
    """

    unit: ClassVar[str] = "messages"
    better: ClassVar[str] = ""
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("event:absorbed",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing without transactions."""
        times = [event.time for event in observed.events("absorbed")]
        return counts_by_phase(observed, times, len(observed.events("absorbed", "prepared", "message_stored")))


class DeadLetters:
    """Messages that no consumer accepted, at the end of the run. `extra.ever` includes those delivered later."""

    unit: ClassVar[str] = "messages"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("event:message_stored",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing if no message was stored."""
        stored = {event.message for event in final_message_states(observed.recording)}
        if not stored:
            return []
        dead_at_end = dead_letters(observed.recording)
        ever_dead = {event.message for event in events_of(observed.recording, DeadLettered, Parked)}
        return [MeasuredValue(len(dead_at_end), samples=len(stored), extra={"ever": len(ever_dead)})]
