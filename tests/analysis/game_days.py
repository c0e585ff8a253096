"""Recordings of game days with known answers: the test says when each command ran, and when it took effect."""

from collections.abc import Callable, Sequence

from chaosctl.analysis.verdict.decide import judge
from chaosctl.experiment.model import ExpectTable, Threshold
from chaosctl.recording.event_types.runner import CommandRan
from chaosctl.recording.files.verdict_document import VerdictDocument
from tests.analysis.metrics.run_builder import END_MS, MS, RunBuilder

NODES = ("n1", "n2", "n3")
INTERVAL_MS = 20
UNAVAILABLE = "fail:temporarily-unavailable"

SpanMs = tuple[float, float]


def at_most(metric: str, limit: float) -> Threshold:
    return Threshold(metric=metric, max=limit)


class GameDay(RunBuilder):
    """A service whose leader is n1, with one `command` fault."""

    def __init__(self) -> None:
        super().__init__(subject_kind="service", pattern="", workload="kv", read_only=("read",))
        self.event(-100, "n1", "became_leader", term=1, within_ns=100 * MS)

    def command(
        self, start: SpanMs, *ends: SpanMs, node: str = "n1", failing: Sequence[SpanMs] = (), output: str = ""
    ) -> "GameDay":
        """Add the fault, with the times at which `start` and each `end` ran. Those that are `failing` exit with 255."""
        keys = {"start": ["svc", "stop", "{name}"], "end": ["svc", "go on", "{name}"], "target": node}
        self.fault(start[0], ends[-1][1], "command", name="stop", targets=[node], keys=keys)
        for step, word, span in [("start", "stop", start), *(("end", "go on", end) for end in ends)]:
            launched_ms, returned_ms = span
            self.event(
                returned_ms,
                node,
                CommandRan.event_name(),
                role="runner",
                occurrence=0,
                step=step,
                words=["svc", word, node, "--token=${TOKEN}"],
                launched_ns=round(launched_ms * MS),
                returned_ns=round(returned_ms * MS),
                problem="exited with status 255" if span in failing else "",
                output=output,
            )
        return self

    def load(self, is_down: Callable[[float, str], bool] = lambda _at_ms, _node: False) -> "GameDay":
        """Add writes that take 2 ms, to each node in turn. They fail where and when the system `is_down`."""
        for number, at_ms in enumerate(range(1, END_MS - INTERVAL_MS, INTERVAL_MS)):
            node = NODES[number % len(NODES)]
            self.call(at_ms, 2, UNAVAILABLE if is_down(at_ms, node) else "ok", node=node, f="write")
        return self

    def outage(self, from_ms: float, to_ms: float) -> "GameDay":
        return self.load(lambda at_ms, _node: from_ms <= at_ms < to_ms)

    def verdict(self, *thresholds: Threshold, checks: Sequence[str] = (), **expect) -> VerdictDocument:
        self.recording.events.sort(key=lambda row: row.time)
        self.recording.cache.clear()
        table = ExpectTable(thresholds=list(thresholds), **expect)
        return judge(self.recording, table, checks, self.metrics())
