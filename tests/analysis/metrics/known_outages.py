"""Builds the recording that clients would make of outages whose times are known. Times are in milliseconds.

A test draws the truth first, then a `Load`, and passes its requests through the truth:

    outage = Outage(1200, 2000, "hold")
    run = record(outage.hit(Load().requests()), [outage.fault])
"""

import random
from collections.abc import Iterable
from typing import NamedTuple

from hypothesis import strategies as st

from chaosctl.analysis.metrics import load
from chaosctl.analysis.metrics.metric import Observed
from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import Threshold
from chaosctl.recording.files.measurements import MeasuredMetric, RunMetrics
from chaosctl.recording.records import Operation
from tests.analysis.metrics.run_builder import GRACE_MS, MS, RunBuilder

END_MS = 6000
REPAIR_MS = END_MS - GRACE_MS
KINDS = ("write", "read", "cas")


class Request(NamedTuple):
    sent_ms: float
    took_ms: float
    f: str = "write"
    node: str = "n1"
    outcome: str = "ok"

    @property
    def ended_ms(self) -> float:
        return self.sent_ms + self.took_ms

    def failed(self) -> "Request":
        return self._replace(outcome="fail")


class Load(NamedTuple):
    rate: int = 50
    arrivals: str = "even"
    weights: tuple[int, int, int] = (1, 0, 0)
    """How often each of `KINDS` is sent."""
    latency_ms: float = 2
    jitter: float = 0
    """A request is quicker than `latency_ms` by up to this ratio."""
    nodes: int = 1
    seed: int = 0

    def requests(self) -> list[Request]:
        """Return the requests to a healthy system, in order. The run begins and ends with one of each kind."""
        draw = random.Random(self.seed)
        count = END_MS * self.rate // 1000
        if self.arrivals == "poisson":
            times_ms = sorted(draw.uniform(0, END_MS) for _ in range(count))
        else:
            burst = 5 if self.arrivals == "bursts" else 1
            times_ms = [(number - number % burst) * 1000 / self.rate + 0.25 for number in range(count)]

        requests = []
        for number, sent_ms in enumerate(times_ms):
            [f] = draw.choices(KINDS, self.weights)
            took_ms = self.latency_ms * (1 - self.jitter * draw.random())
            requests.append(Request(sent_ms, took_ms, f, f"n{number % self.nodes + 1}"))
        for f in {request.f for request in requests}:
            requests += [Request(sent_ms, self.latency_ms, f) for sent_ms in (0, END_MS - 200)]
        return sorted(requests)


class Fault(NamedTuple):
    start_ms: float
    end_ms: float
    kind: str = "crash"
    keys: dict | None = None
    is_cut_short: bool = False
    late_ms: float = 0
    """How long after its scheduled time it began."""


class Outage(NamedTuple):
    """A time in which the system answers no request of some kinds, including those that were in flight."""

    start_ms: float
    end_ms: float
    symptom: str = "reject"
    """Whether the system will "reject" a request, "drop" it, or "hold" it until the outage ends."""
    kinds: tuple[str, ...] = KINDS

    @property
    def seconds(self) -> float:
        return (self.end_ms - self.start_ms) / 1000

    @property
    def fault(self) -> Fault:
        return Fault(self.start_ms, self.end_ms)

    def hits(self, request: Request) -> bool:
        return request.f in self.kinds and self.start_ms <= request.ended_ms and request.sent_ms < self.end_ms

    def hit(self, requests: Iterable[Request]) -> list[Request]:
        """Return what becomes of these requests."""
        return [self._outcome_of(request) if self.hits(request) else request for request in requests]

    def _outcome_of(self, request: Request) -> Request:
        if self.symptom == "reject":
            return request.failed()
        if self.symptom == "drop":
            return request._replace(took_ms=float("inf"))
        return request._replace(took_ms=self.end_ms - max(self.start_ms, request.sent_ms) + request.took_ms)


def record(requests: Iterable[Request], faults: Iterable[Fault] = (), timeout_ms: int = 5000, **info) -> RunBuilder:
    """Return the run in which clients made these requests, and gave each up after the timeout."""
    requests = list(requests)
    info.setdefault("nodes", len({request.node for request in requests}))
    run = RunBuilder(end_ms=END_MS, timeout=timeout_ms / 1000, **info)
    for fault in sorted(faults, key=lambda fault: fault.start_ms):
        row = {"keys": fault.keys, "is_cut_short": fault.is_cut_short, "late_ns": round(fault.late_ms * MS)}
        run.fault(fault.start_ms, fault.end_ms, fault.kind, **row)
    rows = run.recording.operations
    for process, request in enumerate(requests):
        completion = request.ended_ms, request.outcome
        if request.took_ms > timeout_ms:
            completion = request.sent_ms + timeout_ms, "info"
        for time_ms, row_type in ((request.sent_ms, "invoke"), completion):
            fields = {"process": process, "f": request.f, "node": request.node}
            rows.append(Operation(index=len(rows), time=round(time_ms * MS), type=row_type, **fields))
    rows.sort(key=lambda row: row.time)
    return run


class Measured:
    """One metric of a run, because measuring all of them for each example would be slow."""

    def __init__(self, name: str, run: RunBuilder) -> None:
        metric = load(name)
        values = metric.measure(Observed(run.recording))
        self._name = name
        self._recording = run.recording
        self._metrics = RunMetrics({name: MeasuredMetric(unit=metric.unit, better=metric.better, values=values)})

    def find(self, **selection):
        return self._metrics.find(self._name, **selection)

    def verdict(self, **threshold) -> str:
        [judged] = judge_thresholds([Threshold(metric=self._name, **threshold)], self._metrics, self._recording)
        return judged.result


SYMPTOMS = st.sampled_from(["reject", "drop", "hold"])
TIMEOUTS_MS = st.sampled_from([200, 1000, 5000])
ANY_KINDS = st.sampled_from([KINDS, ("write",), ("write", "cas")])


@st.composite
def outages(draw, kinds=ANY_KINDS, min_ms=20):
    start_ms = draw(st.integers(500, 1500))
    return Outage(start_ms, start_ms + draw(st.integers(min_ms, 2000)), draw(SYMPTOMS), draw(kinds))


def loads(**fixed):
    """Draw a load. The `fixed` fields have the given values."""
    fields = {
        "rate": st.sampled_from([25, 5, 10, 40]),
        "arrivals": st.sampled_from(["even", "poisson", "bursts"]),
        "weights": st.sampled_from([(19, 1, 0), (1, 0, 0), (1, 1, 0), (4, 5, 1), (9, 1, 9), (1, 9, 0)]),
        "latency_ms": st.sampled_from([2, 20, 100]),
        "jitter": st.sampled_from([0, 0.4]),
        "nodes": st.sampled_from([1, 3]),
        "seed": st.integers(0, 10**6),
    }
    return st.builds(Load, **fields | {name: st.just(value) for name, value in fixed.items()})


@st.composite
def harmless_faults(draw, since_ms=200, until_ms=3800):
    """Draw up to two faults that change nothing for clients."""
    faults = []
    for _ in range(draw(st.integers(0, 2))):
        start_ms = draw(st.integers(since_ms, until_ms))
        end_ms = draw(st.integers(start_ms, until_ms))
        choices = [Fault(start_ms, end_ms, "pause"), delay(start_ms, end_ms, 1), command(start_ms)]
        faults.append(draw(st.sampled_from(choices)))
    return faults


def command(at_ms: float) -> Fault:
    return Fault(at_ms, at_ms, "operator", {"command": "promote"})


def delay(start_ms: float, end_ms: float, amount_ms: int) -> Fault:
    return Fault(start_ms, end_ms, "delay", {"amount": f"{amount_ms}ms"})
