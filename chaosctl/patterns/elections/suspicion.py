"""When to suspect that a node has crashed, because its heartbeats have stopped.

A monitor cannot tell a crashed node from a slow or isolated one. So it can be wrong, and every rule for "too late" is a
compromise: a longer timeout suspects fewer running nodes, but notices a crash later. No
protocol may rely on a suspicion for its safety.

This module has three rules. Each computes until when the heartbeats so far keep a node trusted (`fresh_until`):

- Fixed timeout: for a fixed time after the last one.
- Phi accrual: until a later heartbeat would be less likely than 10^-phi, if the times between heartbeats are normally
  distributed as the last ones were.
- NFD-S, Chen's "new failure detector with synchronized clocks": heartbeat i is sent at i * period, and is good until
  (i + 1) * period + shift, whenever it comes. This needs clocks that agree.

Roles use a rule through `Suspicion`: they call `hear` at each heartbeat, and ask `is_suspected` from time to time.

N. Hayashibara, X. Defago, R. Yared, T. Katayama, "The phi Accrual Failure Detector" (2004); W. Chen, S. Toueg, M. K.
Aguilera, "On the Quality of Service of Failure Detectors" (2002), figure 6, for NFD-S.
"""

import math
from collections import deque
from statistics import NormalDist, fmean
from typing import Annotated, ClassVar, Literal, Protocol

from msgspec import Meta

from chaosctl.node.event import Event
from chaosctl.node.pattern import Interval, Mode, Options, Timeout
from chaosctl.node.role import Role

PHI_THRESHOLD = 8.0
"""Phi accrual: the level of suspicion that counts. Cassandra and Akka have the same default."""

INTERVAL_WINDOW = 200
"""Phi accrual: number of times between heartbeats that count. The paper uses 1,000."""

MIN_RELATIVE_DEVIATION = 0.05
"""Phi accrual: least standard deviation, as a share of the mean. Else regular heartbeats would make it too strict."""

ONLY_WITH_FIXED = {"failure_timeout": Mode("detector", "fixed")}
"""The `only_in` of a pattern in which nothing but the detector reads `failure_timeout`."""


class DetectorOptions(Options, frozen=True):
    """When a silent node is suspected."""

    heartbeat_interval: Interval = 0.02
    """Time between heartbeats."""
    detector: Literal["fixed", "phi-accrual"] = "fixed"
    """"fixed": suspects a node after a fixed time. "phi-accrual": adapts to the usual time between heartbeats."""
    failure_timeout: Timeout = 0.25
    """With "fixed": time without a heartbeat until a node is suspected."""


class NfdOptions(DetectorOptions, frozen=True):
    """For the pattern `failure-detector`, which compares the rules. Only its numbered heartbeats allow NFD-S."""

    only_in: ClassVar = {**ONLY_WITH_FIXED, "phi": Mode("detector", "phi-accrual"), "shift": Mode("detector", "nfd-s")}

    detector: Literal["fixed", "phi-accrual", "nfd-s"] = "fixed"  # type: ignore[assignment]  # Adds a choice.
    """"fixed": suspects a node after a fixed time. "phi-accrual": adapts to the usual time between heartbeats. "nfd-s":
    expects each heartbeat at its own time, and needs synchronised clocks.
    """
    phi: Annotated[float, Meta(ge=0.5, le=100)] = PHI_THRESHOLD
    """With "phi-accrual": suspicion threshold. A higher one means fewer false positives, but later detection."""
    shift: Timeout = 0.1
    """With "nfd-s": how late a heartbeat may be."""


class SuspicionOptions(Protocol):
    """The options that a detector needs from the pattern that hosts it. Most patterns extend `DetectorOptions`."""

    @property
    def heartbeat_interval(self) -> float:
        """Seconds between heartbeats."""

    @property
    def detector(self) -> str:
        """The name of the rule."""

    @property
    def failure_timeout(self) -> float:
        """Seconds of silence that the rule "fixed" allows."""


class FailureDetector(Protocol):
    """A rule, applied to the heartbeats of one node. It trusts the node at first."""

    fresh_until: float
    """The time from which the node is suspected, unless another heartbeat comes."""

    def record_heartbeat(self, now: float, number: int = 0) -> None:
        """Count a heartbeat. `number`: its period, for NFD-S."""


class FixedTimeout:
    """Suspects a node after a fixed time without a heartbeat."""

    def __init__(self, timeout: float, now: float) -> None:
        self.timeout = timeout
        self.fresh_until = now + timeout

    def record_heartbeat(self, now: float, number: int = 0) -> None:  # noqa: ARG002 (only NFD-S needs it)
        """Start the timeout again."""
        self.fresh_until = now + self.timeout


class PhiAccrual:
    """Suspects a node when a later heartbeat would be too unlikely, compared with the earlier ones."""

    def __init__(self, threshold: float, expected_interval: float, now: float) -> None:
        self.threshold = threshold
        # Nothing is measured yet. Two invented intervals give a first mean, and a deviation of a quarter of it.
        self.intervals = deque([expected_interval * 0.75, expected_interval * 1.25], maxlen=INTERVAL_WINDOW)
        self.started_at = now
        self.last_heartbeat_at = now
        self.fresh_until = now + self.timeout()

    def record_heartbeat(self, now: float, number: int = 0) -> None:  # noqa: ARG002 (only NFD-S needs it)
        """Add the interval since the last heartbeat to the statistics.

        An interval counts only up to the moment of suspicion. Otherwise one long outage would raise the mean and the
        deviation so much that the next crash would be noticed late.
        """
        if now > self.started_at:  # If this heartbeat itself started the detector, there is no interval to measure yet.
            self.intervals.append(min(now, self.fresh_until) - self.last_heartbeat_at)
        self.last_heartbeat_at = now
        self.fresh_until = now + self.timeout()

    def timeout(self) -> float:
        """Return after how long a later heartbeat has a probability of 10^-threshold."""
        mean = fmean(self.intervals)
        # pstdev takes 20 times as long.
        variance = math.fsum((each - mean) ** 2 for each in self.intervals) / len(self.intervals)
        deviation = max(math.sqrt(variance), MIN_RELATIVE_DEVIATION * mean)
        # The quantile is negative, so the timeout is above the mean. For a threshold of 8 it is -5.6: with intervals of
        # 20 ms and a deviation of 1 ms, the timeout is 25.6 ms.
        return mean - deviation * NormalDist().inv_cdf(10.0**-self.threshold)


class NfdS:
    """Suspects a node when its newest heartbeat was sent too long ago."""

    def __init__(self, period: float, shift: float, now: float) -> None:
        self.period = period
        self.shift = shift
        self.highest_number = math.floor(now / period)
        self.fresh_until = (self.highest_number + 1) * period + shift

    def record_heartbeat(self, now: float, number: int = 0) -> None:  # noqa: ARG002 (when it came does not matter)
        """Trust the node until the next heartbeat is due, and `shift` longer."""
        self.highest_number = max(self.highest_number, number)
        self.fresh_until = (self.highest_number + 1) * self.period + self.shift


def make_detector(options: SuspicionOptions, now: float) -> FailureDetector:
    """Return the rule that the options name."""
    if isinstance(options, NfdOptions) and options.detector == "nfd-s":
        return NfdS(options.heartbeat_interval, options.shift, now)
    if options.detector == "phi-accrual":
        threshold = options.phi if isinstance(options, NfdOptions) else PHI_THRESHOLD
        return PhiAccrual(threshold, options.heartbeat_interval, now)
    return FixedTimeout(options.failure_timeout, now)


class Suspected(Event):
    """A node began to suspect another one."""

    of: str

    caption = "suspects {of}"


class Trusted(Event):
    """A node trusts another one again."""

    of: str

    caption = "trusts {of}"


class Suspicion:
    """Applies a failure detector to the heartbeats that a role receives, and emits `Suspected` and `Trusted`.

    Most roles use it to watch their leader. While `node` is None, it watches no particular node (a leader watches
    the majority, for example), and emits nothing.
    """

    def __init__(self, role: Role[SuspicionOptions], node: str | None = None) -> None:
        self.role = role
        self.node = node
        self.was_suspected = False  # The last result of `is_suspected`.
        self.last_reading = role.now()
        self.detector = make_detector(role.options, self.last_reading)

    def hear(self, node: str | None, number: int = 0) -> None:
        """Count a heartbeat. If it is from another node than before, start with a new detector for that node."""
        now = self.read_clock()
        if node != self.node:
            self.node = node
            self.detector = make_detector(self.role.options, now)
            self.was_suspected = False
        self.detector.record_heartbeat(now, number)
        self.is_suspected()  # Emits `Trusted` if this heartbeat ends a suspicion.

    def suspect_now(self) -> None:
        """Act as if the timeout had just ended."""
        self.detector.fresh_until = self.role.now()

    def is_suspected(self) -> bool:
        """Return whether the node is suspected now, and emit an event if this has changed."""
        is_suspected = self.read_clock() >= self.detector.fresh_until
        if is_suspected != self.was_suspected and self.node is not None:
            self.role.emit(Suspected(of=self.node) if is_suspected else Trusted(of=self.node))
        self.was_suspected = is_suspected
        return is_suspected

    def read_clock(self) -> float:
        """Return the role's time. If its clock was set back, start again: the earlier times mean nothing now."""
        now = self.role.now()
        if now < self.last_reading:
            self.detector = make_detector(self.role.options, now)
        self.last_reading = now
        return now
