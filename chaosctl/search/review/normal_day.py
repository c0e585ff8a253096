"""What a design costs without a fault, from one short run at the full rate."""

from copy import deepcopy
from typing import NamedTuple, Self

from chaosctl.analysis.verdict.normal_day import judge_normal_day, write_latency
from chaosctl.analysis.verdict.thresholds import without_result
from chaosctl.experiment.model import GENERATED, Threshold
from chaosctl.experiment.review import Design
from chaosctl.experiment.stepped_load import stages
from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.experiment.values import time_text
from chaosctl.recording.files.verdict_document import ThresholdResult, Verdict
from chaosctl.runner.runtimes.event_loop import EventBudgetError
from chaosctl.runner.search_runs import record_in_memory
from chaosctl.runner.subjects.timers import DesignTimers
from chaosctl.search.review.document import DesignThreshold, WriteLatency
from chaosctl.search.review.runs import MAX_EVENTS
from chaosctl.search.review.schedule import BEFORE_S
from chaosctl.search.seed_job import budgeted_plan
from chaosctl.support.errors import BadInput

REQUESTS = 200
"""In each region. Half of them are writes in most workloads, and a 99th percentile needs a hundred."""


class NormalDayJob(NamedTuple):
    """A design, with the thresholds "before faults"."""

    design: Design
    budget: list[Threshold]
    seed: int


class NormalDay(NamedTuple):
    """The result of that job."""

    write_latency: WriteLatency | None
    thresholds: list[ThresholdResult]

    @classmethod
    def unmeasured(cls, budget: list[Threshold]) -> Self:
        """Return the result of a job that has failed, or was interrupted."""
        return cls(None, [without_result(threshold) for threshold in budget])


def measure_normal_day(job: NormalDayJob) -> NormalDay:
    """Simulate the design. Its load begins only when it has a leader, because a normal day has no first election."""
    design = job.design
    start_s = BEFORE_S + DesignTimers(design.experiment).warm_up_s
    end_s = start_s + REQUESTS * len(design.regions) / design.rate
    data = deepcopy(design.data) | {"duration": time_text(end_s), "grace": "0s", "settle": "0s"}
    data.pop("expect", None)
    data[GENERATED] = {"drawn_faults": True}  # Some keys of the design may need a fault otherwise.
    data["workload"]["stages"] = stages([(start_s, end_s)], 0, design.rate)
    try:
        recording = record_in_memory(budgeted_plan(dump_tables(data), job.seed, MAX_EVENTS), messages_wanted=False)
    except (EventBudgetError, BadInput):  # The cells wait for the same timers, and their notes name them.
        return NormalDay.unmeasured(job.budget)

    thresholds = judge_normal_day(job.budget, recording)
    if latency := write_latency(recording):
        return NormalDay({"p50_s": latency.p50_s, "p99_s": latency.p99_s, "region": latency.region}, thresholds)
    return NormalDay(None, thresholds)


def design_threshold(judged: ThresholdResult) -> DesignThreshold:
    name, why = judged.text or judged.metric, ""
    if judged.result != Verdict.PASS:
        why = f"{name}: {judged.claim or 'The run without a fault did not finish.'} {judged.advice}".rstrip()
    return {"text": name, "metric": judged.metric, "result": judged.result.value, "why": why}
