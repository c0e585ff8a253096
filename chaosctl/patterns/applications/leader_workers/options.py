"""Options of the pattern `leader-workers`."""

from typing import Annotated, Literal

import msgspec

from chaosctl.node.pattern import Duration, Interval, Timeout
from chaosctl.patterns.elections.failure_detector import DetectorOptions


class LeaderWorkersOptions(DetectorOptions, frozen=True):
    """Who takes over, and how long tasks and messages take."""

    standby: Literal["none", "hot", "cold"] = "hot"
    """"hot" receives every change at once, "cold" a copy at each `checkpoint`. "none": no standby."""
    switch: Literal["automatic", "manual", "election"] = "automatic"
    """"automatic": the standby takes over when a majority suspects the leader. "manual": an operator sends `promote`.
    "election": the first supervisor that wins an election leads. Give this role to every node.
    """
    checkpoint: Interval = 0.2
    """With "cold": time between copies."""
    start_cost: Duration = 0.2
    """With "cold": how long the standby needs to start before it can take over."""
    load_rate: Annotated[int, msgspec.Meta(ge=1)] = 10_000
    """With "cold": tasks per second that the standby then loads from its copy."""
    work: Duration = 0.01
    """How long a worker needs for a task."""
    assign_cost: Duration = 0.0
    """How long the leader needs to assign up to `batch` tasks."""
    batch: Annotated[int, msgspec.Meta(ge=1)] = 1
    """Maximum number of tasks in one assignment."""
    task_timeout: Timeout = 0.15
    """Time until an unfinished task goes to another worker. A backlog extends it."""
    retry: Timeout = 0.05
    """Time until an unanswered message is sent again."""
    request_timeout: Timeout = 0.5
    """How long a node waits for the answer to a request that it forwards."""
