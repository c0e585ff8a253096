"""A metric, which own.toml uses."""

from collections import Counter

from chaosctl import MeasuredValue, Observed


class BusiestNode:
    """Share of successful operations that the busiest node completed."""

    unit = "share"
    better = "lower"
    dimensions = ()  # Or phase, side, f and node, if it has a value for each.

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the values. A run in which nothing succeeded has none."""
        nodes = Counter(call.last.node for call in observed.calls if call.outcome == "ok")
        return [MeasuredValue(max(nodes.values()) / nodes.total(), samples=nodes.total())] if nodes else []
