"""Decides how many events a simulation may have before it counts as a runaway and is stopped.

The limit is generous: it lets every node talk to every other at full speed, and take part in every request.
"""

from chaosctl.runner.plan import Plan
from chaosctl.support.units import NS_PER_S

MAX_EVENTS_PER_LINK = 3_000
"""Simulated events per second that a link between two nodes may cause: three messages per millisecond."""

MAX_EVENTS_PER_REQUEST = 50
"""Simulated events per node that a request may cause; the patterns need up to 15."""

MIN_ANSWER_TIME_S = 0.005
"""A workload without a `rate` sends each request after the last answer. We assume that this takes at least so long."""

MAX_EVENTS_PER_S = NS_PER_S
"""The virtual clock cannot count more than one event per nanosecond."""


def max_events_per_s(plan: Plan) -> int:
    """Return the highest mean rate of events that a simulation of this plan may have."""
    workload = plan.experiment.workload
    requests_per_s = workload.rate
    if requests_per_s is None:
        requests_per_s = workload.client_count(len(plan.subject.serving_nodes)) / MIN_ANSWER_TIME_S
    node_count = len(plan.subject.nodes)
    events_per_node = node_count * MAX_EVENTS_PER_LINK + requests_per_s * MAX_EVENTS_PER_REQUEST
    return min(MAX_EVENTS_PER_S, round(node_count * events_per_node))
