"""What a graceful shutdown of a real program costs the requests that it is working on."""

from chaosctl.analysis.facts.requests.drains import drains_of
from chaosctl.analysis.metrics.metric import Metric, Observed
from chaosctl.analysis.metrics.needs import CLIENTS, FAULT, SERVICE
from chaosctl.recording.files.measurements import MeasuredValue


class DroppedRequests(Metric):
    """HTTP requests that were in flight at SIGTERM, and got no response, or a new server error.

    A request is in flight if it was sent in full, and the program had begun to read it. So connections that were
    refused, or not yet accepted, do not count. Nor do stops of several nodes at once. If no request was caught in
    flight, the metric has no value.
    """

    unit = "requests"
    better = "lower"
    dimensions = ("node",)
    needs = (SERVICE, CLIENTS, FAULT)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the total, and the count of each node. The samples are the requests in flight."""
        drains = drains_of(observed.recording)
        values = []
        for node in ("", *observed.recording.info.nodes):
            selected = [drain for drain in drains if node in ("", drain.node)]
            if in_flight_count := sum(drain.in_flight_count for drain in selected):
                values.append(MeasuredValue(sum(drain.dropped_count for drain in selected), in_flight_count, node=node))
        return values
