"""Watches the limits on `downtime` while a run goes on. `analysis/verdict/budget.py` decides whether one is exceeded.

That takes time from the clients, so we ask only after some operation has had no success for as long as the lowest
limit. And we ask only about the recent past, so the total work grows no faster than the run.
"""

from chaosctl.analysis.verdict.budget import downtime_limits, exceeded_limit
from chaosctl.recording.files.verdict_document import ThresholdResult
from chaosctl.recording.records import Operation
from chaosctl.runner.routes import Route
from chaosctl.runner.subjects.deployment import Parts
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.workload import Invocation
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.support.units import to_ns

PAUSE_FACTOR = 10
"""The pause after a look is this many times as long as the look, so that looks take a tenth of the time at most."""


class DowntimeBudget:
    """The limits on `downtime` of one run."""

    def __init__(self, parts: Parts[ServiceExperiment]) -> None:
        self._parts = parts
        self._limits = downtime_limits(parts.experiment.expect.thresholds)
        self._limits_ns = [to_ns(limit.allowed[1]) for limit in self._limits]
        self._is_per_node = bool(parts.experiment.workload.regions) or any(limit.side for limit in self._limits)
        self._served_ns: dict[Route, int] = {}  # When the last success was sent. The node is "" unless `_is_per_node`.
        self._has_long_gap = False
        self._asked_ns = 0
        self._next_look_ns = 0
        parts.clients.on_outcome.append(self._saw_outcome)

    def exceeded(self, *, is_urgent: bool = False) -> ThresholdResult | None:
        """Return a limit that is certainly exceeded, or None. Unless it `is_urgent`, a later call may be the one."""
        parts = self._parts
        now_ns = parts.clock.now_ns()
        if now_ns < self._next_look_ns and not is_urgent:
            return None
        last_asked_ns, self._asked_ns = self._asked_ns, now_ns
        if not self._has_long_gap:
            return None
        self._has_long_gap = False

        # An outage shows up to a timeout late, and the successes before it show where it began.
        reach_ns = 2 * (max(self._limits_ns) + to_ns(parts.experiment.workload.timeout))
        prefix = parts.journal.recorder.recording(parts.describe_run(now_ns))
        limit = exceeded_limit(self._limits, prefix, last_asked_ns - reach_ns, parts.experiment.workload.regions)
        self._next_look_ns = now_ns + PAUSE_FACTOR * (parts.clock.now_ns() - now_ns)
        return limit

    def _saw_outcome(self, invocation: Invocation, node: str, sent_ns: int, outcome: Operation) -> None:
        if not (self._limits and self._parts.journal.has_begun):
            return
        route = Route(node if self._is_per_node else "", self._parts.workload.part(Probing).kind_of(invocation))
        served_ns = self._served_ns.get(route, 0)
        self._has_long_gap |= outcome.time - served_ns >= min(self._limits_ns)
        if outcome.is_result and not invocation.probe:
            self._served_ns[route] = max(served_ns, sent_ns)
