"""Broken variants: common bugs with failure detectors; each overrides one step of the monitor."""

import math

from chaosctl.node.role import Role
from chaosctl.patterns.elections.failure_detector import Heartbeat, Monitor
from chaosctl.patterns.elections.suspicion import Suspicion


class WaitsForFirstHeartbeat(Monitor):
    """Watches a node only after its first heartbeat. A node that crashed earlier is never suspected."""

    violates = "strong-completeness"

    def new_suspicion(self, node: str) -> Suspicion:
        suspicion = super().new_suspicion(node)
        suspicion.detector.fresh_until = math.inf
        return suspicion


class SuspectsForever(Monitor):
    """Never withdraws a suspicion. After a pause, a running node stays suspected."""

    violates = "eventual-accuracy"

    async def on_heartbeat(self, heartbeat: Heartbeat) -> None:
        if not self.suspicions[heartbeat.src].was_suspected:
            await super().on_heartbeat(heartbeat)


BROKEN: dict[str, type[Role]] = {"needs-first-heartbeat": WaitsForFirstHeartbeat, "suspects-forever": SuspectsForever}
