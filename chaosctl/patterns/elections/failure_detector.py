"""The pattern `failure-detector`: nodes send heartbeats, and monitors suspect those whose heartbeats stop.

It tests the rules of suspicion.py on their own. A `Watched` node sends numbered heartbeats. A `Monitor` has one
`Suspicion` for each such node, and tells clients which nodes it suspects. In the end, it suspects a crashed node for
ever (completeness), and trusts one whose heartbeats come in time (accuracy).

T. Chandra, S. Toueg, "Unreliable Failure Detectors for Reliable Distributed Systems" (1996), for these properties; W.
Chen, S. Toueg, M. K. Aguilera, "On the Quality of Service of Failure Detectors" (2002), for the metrics: the time to
detect a crash, the rate and duration of errors. Messages may be lost, late or doubled.
"""

from chaosctl.node.messages import Message
from chaosctl.node.pattern import CRASH_RECOVERY, AlwaysResponding, Pattern, Variants
from chaosctl.node.role import Role
from chaosctl.patterns.elections.suspicion import NfdOptions, Suspicion

# Messages.


class Heartbeat(Message):
    """I am running. `number`: the period that begins now, by my clock."""

    number: int

    is_periodic = True


class Suspects(Message):
    """A client asks which nodes this monitor suspects."""

    caption = "get suspected nodes"


class SuspectsOk(Message):
    """The suspected nodes."""

    suspected: list[str]


# The two roles. `[system.roles]` says who monitors whom. By default, every node monitors all others.


MIN_WAIT_S = 1e-6
"""Seconds that a role waits at least. A shorter sleep could round to 0 nanoseconds, and the loop would spin."""


class Watched(Role[NfdOptions]):
    """Sends heartbeats."""

    async def start(self) -> None:
        """Start to send."""
        self.spawn(self.send_heartbeats)

    async def send_heartbeats(self) -> None:
        """Send heartbeat i at i * period by the clock. So a restart or a pause does not change the numbers."""
        period = self.options.heartbeat_interval
        while True:
            # The last sleep may have ended just before its period began. Rounding down would then repeat that number.
            number = round(self.now() / period) + 1
            await self.sleep(max(number * period - self.now(), MIN_WAIT_S))
            for monitor in self.placement["monitor"]:
                if monitor != self.node_id:
                    await self.send(monitor, Heartbeat(number=number))


class Monitor(Role[NfdOptions]):
    """Suspects or trusts each watched node. It saves nothing, and trusts all nodes when it starts."""

    async def start(self) -> None:
        """Watch all other nodes from now on, also those that never sent a heartbeat: they may have crashed before."""
        self.suspicions = {node: self.new_suspicion(node) for node in self.placement["watched"] if node != self.node_id}
        for node in self.suspicions:
            self.spawn(self.watch, node)

    def new_suspicion(self, node: str) -> Suspicion:
        """Trust a node at first. Its first heartbeat must come as soon as any other."""
        return Suspicion(self, node)

    async def watch(self, node: str) -> None:
        """Suspect a node at the moment when its last heartbeat is not good enough any more."""
        suspicion = self.suspicions[node]
        while not suspicion.is_suspected():
            remaining = suspicion.detector.fresh_until - self.now()
            # Look again at least once per period: `fresh_until` and the clock can both change during the sleep.
            await self.sleep(max(min(remaining, self.options.heartbeat_interval), MIN_WAIT_S))

    async def on_heartbeat(self, heartbeat: Heartbeat) -> None:
        """Count a heartbeat. If its sender was suspected and is trusted again, watch it again."""
        assert heartbeat.src in self.suspicions, "only watched nodes send heartbeats"
        suspicion = self.suspicions[heartbeat.src]
        was_suspected = suspicion.was_suspected
        suspicion.hear(heartbeat.src, heartbeat.number)
        if was_suspected and not suspicion.was_suspected:
            self.spawn(self.watch, heartbeat.src)

    async def on_suspects(self, suspects: Suspects) -> None:
        """Tell a client which nodes are suspected now."""
        suspected = sorted(node for node, suspicion in self.suspicions.items() if suspicion.was_suspected)
        await self.reply(suspects, SuspectsOk(suspected=suspected))


# The pattern: checks, and what else a run needs to know.


FAILURE_DETECTOR = Pattern(
    name="failure-detector",
    summary="Monitors that suspect unresponsive nodes: fixed timeout, phi accrual or Chen's NFD-S",
    roles=AlwaysResponding({"monitor": Monitor, "watched": Watched}),
    workloads=("suspects",),
    checks=("strong-completeness", "eventual-accuracy"),
    cost_metrics={
        "detection-time": "until all suspect a crashed node",
        "mistake-rate": "false suspicions of a node",
    },
    options=NfdOptions,
    grace=1.0,  # Seconds after the last fault within which the system must work again.
    broken=Variants("chaosctl.patterns.elections.failure_detector_broken:BROKEN"),
    tolerates=(*CRASH_RECOVERY, "clock-drift", "clock-jump"),
    swarm={"system.options.detector": ["fixed", "phi-accrual"]},
    serving_role="monitor",
)
