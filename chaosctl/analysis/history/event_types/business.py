"""Events of two applications: a leader that hands tasks to workers, and a shop.

In the first, a leader takes tasks from clients and lets workers run them. A *standby* takes over if the leader fails.
An *epoch* numbers the leaders: each new one has a higher epoch. In the shop, *storefronts* take orders and *stocks*
hold the units of each item.

Each class reads the recorded events that have its name in snake case, or its `tag`. If unrelated events share that
name, `marker` names a field that only this one has.
"""

from chaosctl.analysis.history.event_types import RecordedEvent

# The leader and its workers.


class EpochEvent(RecordedEvent):
    """A leader or a worker acted in a leader's epoch."""

    epoch: int


class Promoted(EpochEvent):
    """A standby replaced the leader."""


class Serving(EpochEvent):
    """A new leader finished its recovery, and now takes tasks."""

    done: int
    """How many completed tasks it knows."""


class Obeyed(EpochEvent):
    """A worker began to follow the leader of this epoch."""


class TaskEvent(EpochEvent):
    """A step in the life of a task."""

    task: int | str


class TaskAccepted(TaskEvent, tag="accepted"):
    """The leader took a task from a client."""

    marker = "task"


class TaskStarted(TaskEvent, tag="started"):
    """A worker began a run of a task. A task may run more than once."""


class TaskFinished(TaskEvent, tag="finished"):
    """The leader recorded which run of a task counts."""

    run: str
    """The ID of that run."""


# The shop.


class StockEvent(RecordedEvent):
    """A stock reported how many units of an item it has `left`."""

    marker = "left"

    item: int
    left: int


class Stocked(StockEvent):
    """The stock started with these units."""


class Sold(StockEvent):
    """The stock sold one unit."""


class Settled(RecordedEvent):
    """A storefront closed an order with the status "filled" or "refused"."""

    order: int
    status: str
