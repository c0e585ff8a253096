"""What an experiment must have so that its runs can show a metric.

A metric declares its `needs`, and all of them must be met. This one needs a fault, and nodes that report at least one
of two events:

    needs = (Feature.FAULT, AnyOf(events=("suspected", "election_started")))

`measurable.py` compares the needs with an experiment, so that a threshold without data is refused before the run.
"""

from enum import Enum, auto

import msgspec


class Feature(Enum):
    """A property that an experiment has or lacks."""

    FAULT = auto()
    """It has at least one fault."""
    PARTITION = auto()
    """One of its faults is a partition."""
    LEADER = auto()
    """chaosctl can tell which node leads."""
    PATTERN = auto()
    """The system under test is a pattern, not a program or a server."""
    MESSAGES = auto()
    """chaosctl carries the messages between the nodes, so it can count them."""
    ELECTION_MESSAGES = auto()
    """The pattern declares which of its messages belong to an election."""


class AnyOf(msgspec.Struct, frozen=True, kw_only=True):
    """Met if the experiment uses one of these workloads, or if its nodes can report one of these events."""

    workloads: tuple[str, ...] = ()
    events: tuple[str, ...] = ()


MetricNeed = Feature | AnyOf
