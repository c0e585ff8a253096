"""The pause after a race of which the service has refused a part.

A rate limit may respond with 503 instead of 429, as that of nginx does. Races that follow each other at once would then
keep it used up, so that hardly any of them reached the service whole. A cluster gets no pause, because its followers
may refuse every race.
"""

from chaosctl.runner.subjects.deployment import Parts
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.support.units import NS_PER_MS

PAUSE_NS = 250 * NS_PER_MS
"""The time is a choice. A limit that leaves 16 requests per second beside the load then admits another race."""


class RacePause:
    """Remembers how many of chaosctl's own requests had been refused at the last pause."""

    def __init__(self, parts: Parts[ServiceExperiment]) -> None:
        self._pacer = parts.clients.pacer
        self._clock = parts.clock
        self._is_cluster = bool(parts.describe_run(0).service.peers)
        self._refused_count = self._pacer.refused_count

    async def wait_if_refused(self, deadline_ns: int) -> None:
        """Pause if a request was refused since the last call, but not beyond the deadline."""
        if self._pacer.refused_count > self._refused_count and not self._is_cluster:
            await self._clock.sleep_until(min(self._clock.now_ns() + PAUSE_NS, deadline_ns))
        self._refused_count = self._pacer.refused_count
