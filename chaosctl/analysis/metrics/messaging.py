"""The price of at-least-once delivery in outboxes and brokers: redeliveries, duplicates and dead letters.

A sender that gets no acknowledgement *redelivers* its message. If the first copy had arrived, the consumer must
*absorb* the second: recognise it and do nothing. A message that the sender gives up on becomes a *dead letter*.

Each count comes with its `samples`: the number of messages or steps to which it could have happened. A run without any
has no value, rather than a count of 0.
"""

from typing import ClassVar

from chaosctl.analysis.history.deliveries import dead_letters, final_message_states
from chaosctl.analysis.history.event_types.transactions import DeadLettered, Parked
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.metrics.metric import Dimension, Direction, Observed, counts_by_phase
from chaosctl.analysis.metrics.needs import AnyOf


class Redeliveries:
    """Messages that were sent to their consumer again."""

    unit: ClassVar[str] = "messages"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs = (AnyOf(events=("redelivered",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing if no message was stored."""
        times_ns = [event.time for event in observed.events("redelivered")]
        return counts_by_phase(observed, times_ns, samples=len(observed.events("message_stored")))


class DuplicatesAbsorbed:
    """Repeated messages and steps that were recognised and had no effect.

    These are messages of an outbox or broker, prepares and commits, Try, Confirm and Cancel, and steps and
    compensations. Aborts of two-phase commit do not count, because nodes do not record them.
    """

    unit: ClassVar[str] = "messages"
    better: ClassVar[Direction] = ""
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase",)
    needs = (AnyOf(events=("absorbed",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase; nothing without transactions."""
        times_ns = [event.time for event in observed.events("absorbed")]
        # Every delivery is a sample: the duplicates, the first prepare of a transaction, and each stored message.
        deliveries = observed.events("absorbed", "prepared", "message_stored")
        return counts_by_phase(observed, times_ns, samples=len(deliveries))


class DeadLetters:
    """Messages that no consumer accepted, at the end of the run. `extra.ever` includes those delivered later."""

    unit: ClassVar[str] = "messages"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ()
    needs = (AnyOf(events=("message_stored",)),)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the count; nothing if no message was stored."""
        stored_messages = {event.message for event in final_message_states(observed.recording)}
        if not stored_messages:
            return []
        dead_at_end = dead_letters(observed.recording)
        ever_dead = {event.message for event in events_of(observed.recording, DeadLettered, Parked)}
        return [MeasuredValue(len(dead_at_end), samples=len(stored_messages), extra={"ever": len(ever_dead)})]
