"""Failure detectors: monitors that suspect a node when its heartbeats stop.

A monitor cannot tell a crashed node from a slow or isolated one. So it can be wrong, and every rule for "too late" is a
compromise: twice the timeout takes twice as long to notice a crash, and makes a fraction of the errors. A crashed node
is suspected for ever in the end (completeness). A running one is trusted in the end if its heartbeats come in time
(accuracy). No protocol may rely on a suspicion for its safety.

Three rules are here. Each says until when the heartbeats that came are good enough (`fresh_until`):

- Fixed timeout: for a fixed time after the last one.
- Phi accrual: until a later heartbeat would be less likely than 10^-phi, if the times between heartbeats are normally
  distributed as the last ones were.
- NFD-S: heartbeat i is sent at i * period, and is good until (i + 1) * period + shift, whenever it comes. This needs
  clocks that agree.

T. Chandra, S. Toueg, "Unreliable Failure Detectors for Reliable Distributed Systems" (1996), for the properties; N.
Hayashibara, X. Defago, R. Yared, T. Katayama, "The phi Accrual Failure Detector" (2004); W. Chen, S. Toueg, M. K.
Aguilera, "On the Quality of Service of Failure Detectors" (2002), figure 6, for NFD-S, and for the metrics: the time to
detect a crash, the rate and duration of errors. Messages may be lost, late or doubled.
"""

import math
from collections import deque
from functools import partial
from statistics import NormalDist, fmean
from typing import Literal, Protocol

from chaosctl.events import Event
from chaosctl.node.messages import Message
from chaosctl.node.pattern import Interval, Options, Pattern, Timeout, Variants
from chaosctl.node.role import Role

# The three rules.


WINDOW = 200
"""Phi accrual: number of times between heartbeats that count. The paper uses 1,000."""

MIN_DEVIATION = 0.05
"""Phi accrual: least standard deviation, as a share of the mean. Else regular heartbeats would make it too strict."""


class DetectorOptions(Options, frozen=True):
    """When a silent node is suspected."""

    heartbeat: Interval = 0.02
    """Time between heartbeats."""
    detector: Literal["fixed", "phi-accrual"] = "fixed"
    """"fixed": suspects a node after a fixed time. "phi-accrual": adapts to the usual time between heartbeats."""
    suspect: Timeout = 0.25
    """With "fixed": time without a heartbeat until a node is suspected."""
    phi: float = 8.0
    """With "phi-accrual": level of suspicion that counts. A higher one means fewer errors and later detection."""


class NfdOptions(DetectorOptions, frozen=True):
    """When a silent node is suspected."""

    detector: Literal["fixed", "phi-accrual", "nfd-s"] = "fixed"  # type: ignore[assignment]  # One more than there.
    """"fixed": suspects a node after a fixed time. "phi-accrual": adapts to the usual time between heartbeats. "nfd-s":
    expects each heartbeat at its own time, and needs synchronised clocks.
    """
    shift: Timeout = 0.1
    """With "nfd-s": how late a heartbeat may be."""


class FailureDetector(Protocol):
    """A rule, applied to the heartbeats of one node. It trusts the node at first."""

    fresh_until: float

    def heard(self, now: float, number: int = 0) -> None:
        """Count a heartbeat. `number`: its period, for NFD-S."""


class FixedTimeout:
    """Suspects a node after a fixed time without a heartbeat."""

    def __init__(self, timeout: float, now: float) -> None:
        self.timeout = timeout
        self.fresh_until = now + timeout

    def heard(self, now: float, number: int = 0) -> None:  # noqa: ARG002 (only NFD-S needs it)
        """Start the timeout again."""
        self.fresh_until = now + self.timeout


class PhiAccrual:
    """Suspects a node when a later heartbeat would be too unlikely, compared with the earlier ones."""

    def __init__(self, threshold: float, expected_gap: float, now: float) -> None:
        self.threshold = threshold
        self.gaps = deque([expected_gap * 0.75, expected_gap * 1.25], maxlen=WINDOW)  # Until there are measured ones.
        self.last = now
        self.fresh_until = now + self.timeout()

    def heard(self, now: float, number: int = 0) -> None:  # noqa: ARG002 (only NFD-S needs it)
        """Add the time since the last heartbeat, but at most until the suspicion: an outage must not count as usual."""
        self.gaps.append(min(now, self.fresh_until) - self.last)
        self.last = now
        self.fresh_until = now + self.timeout()

    def timeout(self) -> float:
        """Return after how long a later heartbeat has a probability of 10^-threshold."""
        mean = fmean(self.gaps)
        variance = math.fsum((gap - mean) ** 2 for gap in self.gaps) / len(self.gaps)  # pstdev takes 20 times as long.
        deviation = max(math.sqrt(variance), MIN_DEVIATION * mean)
        return mean - deviation * NormalDist().inv_cdf(10.0**-self.threshold)


class NfdS:
    """Suspects a node when its newest heartbeat was sent too long ago."""

    def __init__(self, period: float, shift: float, now: float) -> None:
        self.period, self.shift = period, shift
        self.highest = math.floor(now / period)
        self.fresh_until = (self.highest + 1) * period + shift

    def heard(self, now: float, number: int = 0) -> None:  # noqa: ARG002 (when it came does not matter)
        """Trust the node until the next heartbeat is due, and `shift` longer."""
        self.highest = max(self.highest, number)
        self.fresh_until = (self.highest + 1) * self.period + self.shift


def make_detector(options: DetectorOptions, now: float) -> FailureDetector:
    """Return the rule that the options name."""
    if isinstance(options, NfdOptions) and options.detector == "nfd-s":
        return NfdS(options.heartbeat, options.shift, now)
    if options.detector == "phi-accrual":
        return PhiAccrual(options.phi, options.heartbeat, now)
    return FixedTimeout(options.suspect, now)


class Suspected(Event):
    """A node began to suspect another one."""

    of: str


class Trusted(Event):
    """A node trusts another one again."""

    of: str


class Suspicion:
    """Whether a role suspects the node `of`, whose heartbeats it gets. Reports each change."""

    def __init__(self, role: Role[DetectorOptions], of: str = "") -> None:
        self.role = role
        self.of = of
        self.was_raised = False
        self.latest = role.now()
        self.detector = make_detector(role.options, self.latest)

    def now(self) -> float:
        """Return the time. If the clock was set back, start again: the earlier times say nothing now."""
        now = self.role.now()
        if now < self.latest:
            self.detector = make_detector(self.role.options, now)
        self.latest = now
        return now

    def hear(self, of: str, number: int = 0) -> None:
        """Count a heartbeat. If it is from another node than before, start again."""
        now = self.now()
        if of != self.of:
            self.of = of
            self.detector = make_detector(self.role.options, now)
            self.was_raised = False
        self.detector.heard(now, number)
        self.is_raised()

    def is_raised(self) -> bool:
        """Return whether the node is suspected now."""
        is_raised = self.now() >= self.detector.fresh_until
        if is_raised != self.was_raised and self.of:
            self.role.emit((Suspected if is_raised else Trusted)(of=self.of))
        self.was_raised = is_raised
        return is_raised


# Messages.


class Heartbeat(Message):
    """I am running. `number`: the period that begins now, by my clock."""

    number: int


class Suspects(Message):
    """A client asks which nodes this monitor suspects."""


class SuspectsOk(Message):
    """The suspected nodes."""

    suspected: list[str]


# The two roles. `[system.roles]` says who monitors whom. By default, every node monitors all others.


MIN_WAIT_S = 1e-6
"""Seconds that a role waits at least. Time has whole nanoseconds, and the rest of a float may be less than one."""


class Watched(Role[NfdOptions]):
    """Sends heartbeats."""

    async def start(self) -> None:
        """Start to send."""
        self.spawn(self.beat)

    async def beat(self) -> None:
        """Send heartbeat i at i * period by the clock. So a restart or a pause does not change the numbers."""
        period = self.options.heartbeat
        while True:
            number = round(self.now() / period) + 1
            await self.sleep(max(number * period - self.now(), MIN_WAIT_S))
            for monitor in self.placement["monitor"]:
                if monitor != self.node_id:
                    await self.send(monitor, Heartbeat(number=number))


class Monitor(Role[NfdOptions]):
    """Suspects or trusts each watched node. It saves nothing, and trusts all nodes when it starts."""

    async def start(self) -> None:
        """Watch all other nodes from now on, also those that never sent a heartbeat: they may have crashed before."""
        self.suspicions = {of: self.new_suspicion(of) for of in self.placement["watched"] if of != self.node_id}
        for of in self.suspicions:
            self.spawn(partial(self.watch, of))

    def new_suspicion(self, of: str) -> Suspicion:
        """Trust a node at first. Its first heartbeat must come as soon as any other."""
        return Suspicion(self, of)

    async def watch(self, of: str) -> None:
        """Suspect a node at the moment when its last heartbeat is not good enough any more."""
        suspicion = self.suspicions[of]
        while not suspicion.is_raised():
            left = suspicion.detector.fresh_until - self.now()
            await self.sleep(max(min(left, self.options.heartbeat), MIN_WAIT_S))

    async def on_heartbeat(self, heartbeat: Heartbeat) -> None:
        """Count a heartbeat. If its sender was suspected and is trusted again, watch it again."""
        assert heartbeat.src in self.suspicions, "only watched nodes send heartbeats"
        suspicion = self.suspicions[heartbeat.src]
        was_raised = suspicion.was_raised
        suspicion.hear(heartbeat.src, heartbeat.number)
        if was_raised and not suspicion.was_raised:
            self.spawn(partial(self.watch, heartbeat.src))

    async def on_suspects(self, suspects: Suspects) -> None:
        """Tell a client which nodes are suspected now."""
        suspected = sorted(of for of, suspicion in self.suspicions.items() if suspicion.was_raised)
        await self.reply(suspects, SuspectsOk(suspected=suspected))


# The pattern: checks, and what else a run needs to know.


FAILURE_DETECTOR = Pattern(
    name="failure-detector",
    summary="Monitors that suspect silent nodes: fixed timeout, phi accrual or Chen's NFD-S",
    roles={"monitor": Monitor, "watched": Watched},
    workloads=("suspects",),
    checks=("strong-completeness", "eventual-accuracy"),
    options=NfdOptions,
    grace=1.0,
    broken=Variants("chaosctl.patterns.failure_detector_broken:BROKEN"),
    sometimes=("suspected", "trusted"),
    serving_role="monitor",
)
