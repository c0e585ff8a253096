"""The equality of values, for the checks of queues."""

from chaosctl.analysis.facts.values import hashable

__all__ = ["hashable"]
