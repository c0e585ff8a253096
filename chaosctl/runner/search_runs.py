"""Simulations for searches such as `sweep` and `explore`, which need a definite verdict for thousands of plans.

A finding is *suspected* if it may be a bug but the run cannot prove it, such as replicas that still differ when a short
run ends. Its verdict is unknown (see `verdict/liveness.py`). The seed determines a simulation, so a search can simply
repeat the same run with more time at its end.
"""

from pathlib import Path

import msgspec

from chaosctl.analysis.history.files.findings import VerdictDocument
from chaosctl.analysis.history.files.measurements import RunMetrics
from chaosctl.analysis.history.files.recorder import Recorder
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.decide import judge
from chaosctl.analysis.verdict.liveness import time_needed_s
from chaosctl.runner.hosting import host_simulation_in_memory
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.result import RunResult, RunStatus, make_recording
from chaosctl.runner.run import conduct, run_in_simulation

MAX_EXTENSIONS = 3
"""How often a suspected run is extended. A system that is still recovering may need more than one extension."""


def simulate_to_verdict(plan: Plan, results: Path | None) -> RunResult:
    """Simulate a plan. If it ends too early for a suspected finding, clear or confirm that in a longer run.

    The metrics are those of the first run, so that they compare with other seeds.
    """
    first_run = run_in_simulation(plan, results)
    last_run = first_run
    for _ in range(MAX_EXTENSIONS):
        longer_plan = extend_plan(last_run.plan, last_run.verdict)
        if longer_plan is None:
            break
        last_run = run_in_simulation(longer_plan, results)
    return msgspec.structs.replace(last_run, metrics=first_run.metrics)


def extend_plan(plan: Plan, verdict: VerdictDocument) -> Plan | None:
    """Return the plan with enough time to decide its suspected findings, or None if more time would not help."""
    # New values for the two waits after the last fault, such as {"grace": 4, "settle": 2}.
    longer_periods = time_needed_s(verdict.checks.values())
    if not (verdict.is_suspected and longer_periods):
        return None
    experiment = plan.experiment.model_copy(update={key: float(seconds) for key, seconds in longer_periods.items()})
    return make_plan(experiment, plan.seed)


def judge_in_simulation(
    plan: Plan, *, messages_wanted: bool, report_points: bool = False
) -> tuple[Recording, VerdictDocument]:
    """Simulate a plan once, in memory. To save time, skip the metrics unless a threshold needs them.

    With `report_points`, nodes emit `point_reached` at every place in their code where a fault could crash them.
    """
    recorder = Recorder.in_memory(messages_wanted=messages_wanted)
    status = RunStatus()
    host_simulation_in_memory(conduct, plan, recorder, status, report_points=report_points)

    recording = make_recording(plan, recorder, status, is_simulated=True)
    expect = plan.experiment.expect
    metrics = measure_all(recording, plan.experiment.own_metrics) if expect.thresholds else RunMetrics()
    return recording, judge(recording, expect, plan.subject.check_names, metrics)
