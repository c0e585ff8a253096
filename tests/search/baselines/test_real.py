"""The baseline of a real program detects regressions, and blames it for neither chance nor the machine.

The decision is tested on generated numbers, and the commands on simulated runs that pose as real ones.
"""

import json
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

import pytest
from typer.testing import CliRunner

from chaosctl.analysis.findings.result import Reason
from chaosctl.cli.app import app
from chaosctl.recording.files.search_documents import BaselineComparison
from chaosctl.recording.files.verdict_document import CheckResult, Verdict, VerdictDocument
from chaosctl.reports.wording.numbers import quantity_text
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.runtimes.cpu_probe import CpuSpeed
from chaosctl.runner.subjects.pattern import PatternSubject
from chaosctl.search.baselines.real import RUN_COUNT, WITHOUT_FAULTS, BaselineRun, ClientLoss, LossKey
from chaosctl.search.baselines.real_regressions import judge, needs_more_runs, sensitivity_of, why_unusable
from chaosctl.search.statistics import rank_sum_p_value
from tests.cli.ci_results import is_red
from tests.reports.printed import latest_run, unwrapped

JOBS = 40


@dataclass(frozen=True)
class Service:
    """A service on a machine. Its outage waits for a timer, for other work, and for a restart."""

    timer_s: float = 0.7
    jitter_s: float = 0.03
    work_s: float = 0
    restart_s: float = 0
    error_rate: float = 0
    dropped: int = 0
    latency_s: float = 0.03
    fault_count: int = 0
    slowness: float = 1
    cpu_share: float = 1
    cpu_jitter: float = 3
    cores: int = 4
    fsync_s: float = 0.001
    is_disturbed: bool = False

    def runs(self, random):
        return [self.run(random) for _ in range(RUN_COUNT)]

    def run(self, random):
        losses = []
        for fault in ["", *map(str, range(self.fault_count))]:
            idle_s = random.gauss(self.timer_s, self.jitter_s) + self.work_s * self.slowness
            value = idle_s + self.restart_s * self.slowness
            losses.append(ClientLoss(key=LossKey("downtime", fault=fault), value=value, if_idle=idle_s))
        requests = 500  # Half of a run with 1,000 requests has no fault.
        ratio = sum(random.random() < self.error_rate for _ in range(requests)) / requests if self.error_rate else 0
        losses.append(
            ClientLoss(key=LossKey("availability", WITHOUT_FAULTS), value=ratio, if_idle=ratio, requests=requests)
        )
        losses.append(ClientLoss(key=LossKey("dropped-requests"), value=self.dropped, if_idle=self.dropped))
        losses.append(ClientLoss(key=LossKey("latency-p50"), value=self.latency_s, if_idle=self.latency_s))
        cpu = CpuSpeed(random.gauss(100, self.cpu_jitter) / self.slowness, self.cores, self.cpu_share)
        return BaselineRun(seed=0, cpu=cpu, fsync_s=self.fsync_s, is_disturbed=self.is_disturbed, losses=losses)


def job(saved, now, tolerance=None):
    count = 1
    while count < RUN_COUNT and needs_more_runs(saved, now[:count], tolerance):
        count += 1
    comparison = BaselineComparison(experiment="x", file="x", worse=0, changes=[], real_runs=count)
    return judge(comparison, saved, now[:count], tolerance)


def verdicts(before, now, jobs=JOBS):
    random = Random(1)
    return Counter(job(before.runs(random), now.runs(random)).verdict for _ in range(jobs))


@pytest.mark.thorough
@pytest.mark.parametrize(
    "service", [Service(), Service(jitter_s=0.2), Service(jitter_s=0.2, fault_count=20), Service(error_rate=0.01)]
)
def test_unchanged_code_passes_19_of_20_jobs(service):
    assert verdicts(service, service)["pass"] >= 0.95 * JOBS


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("before", "change"),
    [
        (Service(), {"timer_s": 0.91}),
        (Service(timer_s=0, jitter_s=0), {"timer_s": 0.2}),
        (Service(timer_s=0, restart_s=1), {"restart_s": 1.3}),
        (Service(timer_s=0, restart_s=1, cpu_jitter=12), {"restart_s": 1.3}),
        (Service(), {"error_rate": 0.02}),
        (Service(), {"dropped": 1}),
        (Service(), {"latency_s": 0.09, "slowness": 1.15}),
        (Service(cpu_share=0.5), {"timer_s": 1.05}),
    ],
)
def test_a_regression_fails_19_of_20_jobs(before, change):
    assert verdicts(before, replace(before, **change))["fail"] >= 0.95 * JOBS


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("before", "change"),
    [
        pytest.param(Service(timer_s=0, work_s=2), {"slowness": 1.25}, id="slightly slower"),
        pytest.param(Service(), {"slowness": 2, "error_rate": 0.05}, id="so slow that timeouts expire"),
        pytest.param(Service(work_s=1), {"cores": 2, "work_s": 2}, id="fewer cores"),
        pytest.param(Service(work_s=1), {"fsync_s": 0.01, "work_s": 2}, id="slower disk"),
        pytest.param(Service(), {"latency_s": 0.09, "slowness": 2}, id="latency on a slower CPU"),
        pytest.param(Service(), {"latency_s": 0.09, "cpu_share": 0.7}, id="latency on a busy machine"),
        pytest.param(Service(fsync_s=0.01), {"latency_s": 0.075, "fsync_s": 0.025}, id="latency on a slower disk"),
        pytest.param(Service(restart_s=1, cpu_share=0.5), {"restart_s": 3}, id="busier during restarts"),
        pytest.param(Service(restart_s=1), {"restart_s": 3, "is_disturbed": True}, id="busy only between probes"),
    ],
)
def test_what_the_machine_may_explain_is_unknown(before, change):
    assert verdicts(before, replace(before, **change)) == {"unknown": JOBS}


@pytest.mark.parametrize("machine", [{"cpu_share": 0.5}, {"is_disturbed": True}])
@pytest.mark.parametrize("noise", [{"jitter_s": 0.3}, {"error_rate": 0.2}])
def test_a_baseline_is_rejected_if_the_noise_of_the_machine_may_hide_a_regression(machine, noise):
    assert "overloaded" in why_unusable(Service(**machine, **noise).runs(Random(1)), tolerance=None)
    assert not why_unusable(Service(**machine).runs(Random(1)), tolerance=None)
    assert not why_unusable(Service(**noise).runs(Random(1)), tolerance=None)


@pytest.mark.parametrize(
    ("before_s", "now_s", "verdict"),
    [(0.03, 0.059, "pass"), (0.03, 0.06, "fail"), (0.002, 0.021, "pass"), (0.002, 0.022, "fail")],
)
def test_latency_regresses_if_it_has_doubled_and_grown_by_20_ms(before_s, now_s, verdict):
    saved, now = (Service(latency_s=each).runs(Random(1)) for each in (before_s, now_s))
    comparison = job(saved, now)
    assert comparison.verdict == verdict
    for change in comparison.changes:
        assert (change.now, change.unit) == (pytest.approx(1000 * now_s), "ms")


def test_a_slow_machine_does_not_keep_good_numbers_from_passing():
    assert verdicts(Service(), Service(slowness=3, cpu_share=0.3)) == {"pass": JOBS}


@pytest.mark.thorough
@pytest.mark.parametrize("service", [Service(), Service(jitter_s=0.2, error_rate=0.01)])
def test_regressions_of_the_promised_size_are_detected(service):
    random = Random(1)
    detected = 0
    for _ in range(JOBS // 2):
        saved = service.runs(random)
        promise = sensitivity_of(saved, saved, tolerance=None)
        slower = replace(service, timer_s=service.timer_s + promise.downtime_s)
        failing = replace(service, error_rate=service.error_rate + promise.failure_ratio)
        detected += sum(job(saved, now.runs(random)).verdict == "fail" for now in (slower, failing))
    assert detected >= 0.85 * JOBS


def test_one_outlier_hides_no_regression_but_a_tolerance_does():
    random = Random(1)
    saved, slower = Service().runs(random), Service(timer_s=1.2).runs(random)
    assert job([*saved[1:], Service(timer_s=5).run(random)], slower).verdict == "fail"
    assert job(saved, [*slower[1:], Service(timer_s=0.2).run(random)]).verdict == "fail"
    assert job(saved, slower, tolerance=1).verdict == "pass"


def test_a_value_that_is_no_longer_measured_is_unknown():
    random = Random(1)
    assert job(Service(fault_count=2).runs(random), Service().runs(random)).verdict == "unknown"


def test_rank_sum_agrees_with_the_table_of_mann_and_whitney():
    assert rank_sum_p_value([4, 5, 6], [1, 2, 3]) == 0.05
    assert rank_sum_p_value([2, 5, 6], [1, 3, 4]) == 0.2
    assert rank_sum_p_value([0, 0], [0, 0]) == 1


# The commands.

EXPERIMENT = """
duration = "1s"
grace = "100ms"
seed = 1
system.pattern = "single"
workload = { rate = 40, timeout = "50ms" }
faults = [{ kind = "crash", target = "n1", at = "200ms", restart_after = "300ms" }]
"""

SAME = "description=same"
SLOWER = "faults[0].restart_after=600ms"
FAILING = 'expect.thresholds=[{metric="throughput", min=1000}]'
UNKNOWN = 'expect.thresholds=[{metric="downtime", max=0.3}]'
"""The true downtime, which the requests show only between two bounds."""


@pytest.fixture
def chaosctl(monkeypatch):
    """Return a function that calls `run`. Each run is simulated with the next of `versions`, and all must be used."""
    Path("one.toml").write_text(EXPERIMENT)
    pending = []

    def run_one(plan, results, **_options):
        return run_in_simulation(plan.with_override(pending.pop(0)), results)

    monkeypatch.setattr(PatternSubject, "why_not_simulated", lambda *_: "it is real")
    monkeypatch.setattr("chaosctl.cli.run.run_one", run_one)
    monkeypatch.setattr("chaosctl.cli.baselines.run_one", run_one)
    monkeypatch.setattr("chaosctl.cli.baselines.measure_speed", lambda: CpuSpeed(100, 2, 1))
    monkeypatch.setattr("chaosctl.cli.baselines.measure_fsync_s", lambda _folder: 0.001)

    def invoke(options, versions, exit_code):
        pending.extend(versions)
        result = CliRunner().invoke(app, f"run one.toml --junit junit.xml {options}", catch_exceptions=False)
        assert (result.exit_code, pending) == (exit_code, []), result.output
        assert is_red("junit.xml") == bool(exit_code)
        return result.output

    return invoke


@pytest.mark.conformance
def test_a_job_repeats_only_a_run_that_looks_worse(chaosctl):
    chaosctl("--save-baseline", [SAME] * RUN_COUNT, exit_code=0)
    losses = json.loads(Path("one.baseline.json").read_text())["runs"][0]["losses"]
    assert [loss["key"]["operation"] for loss in losses[-2:]] == ["read", "write"]
    assert [loss["value"] for loss in losses[:4]] == pytest.approx([0.3, 0.3, 0, 0], abs=0.08)

    output = chaosctl("--baseline", [SAME], exit_code=0)
    assert quantity_text(latest_run().baseline.sensitivity.downtime_s, "s") in unwrapped(output)
    chaosctl("--baseline", [SLOWER] * RUN_COUNT, exit_code=1)
    worst = latest_run().baseline.changes[0]
    assert (worst.what, worst.is_worse) == ("downtime", True)
    assert "? workload.rate" in chaosctl("--baseline --set workload.rate=50", [SAME], exit_code=4)

    assert "--save-baseline" not in chaosctl("--baseline", [SLOWER, FAILING], exit_code=1)
    assert "FAIL" in CliRunner().invoke(app, "report results/one/latest").stdout
    assert "Downtime" in chaosctl("--save-baseline", [SLOWER] * RUN_COUNT, exit_code=0)

    file = Path("one.baseline.json")
    content = json.loads(file.read_text())
    content["revisions"]["downtime"] = 1
    for run in content["runs"]:
        run["losses"][0].update(value=0, upper_bound=0)
    file.write_text(json.dumps(content))
    assert "leaving out downtime" in unwrapped(chaosctl("--baseline", [SAME], exit_code=0))


@pytest.mark.thorough
@pytest.mark.parametrize("versions", [[FAILING], [SAME, FAILING]])
def test_a_failure_is_not_saved(chaosctl, versions):
    chaosctl("--save-baseline", versions, exit_code=1)
    assert not Path("one.baseline.json").exists()


@pytest.mark.conformance
def test_a_job_replaces_up_to_three_runs_that_the_machine_left_unknown(chaosctl, monkeypatch):
    with monkeypatch.context() as busy:
        busy.setattr(
            "chaosctl.analysis.verdict.explanation.describe_disturbance", lambda _: Reason("The machine was busy.")
        )
        chaosctl("--save-baseline", [UNKNOWN] + [SAME] * RUN_COUNT, exit_code=0)
        assert "3 of at most 3" in chaosctl("--baseline", [UNKNOWN] * 3 + [SAME], exit_code=0)
        assert "PASS" in CliRunner().invoke(app, "report").stdout
        chaosctl("--baseline", [SLOWER] + [UNKNOWN] * 3 + [SLOWER] * (RUN_COUNT - 1), exit_code=1)
        chaosctl("--baseline", [UNKNOWN, FAILING], exit_code=1)
        assert chaosctl("--baseline", [UNKNOWN] * (3 + RUN_COUNT), exit_code=4).count("replacing") == 3
    assert "replacing" not in chaosctl("--baseline", [UNKNOWN, FAILING], exit_code=1)


@pytest.mark.parametrize(("cited", "is_replaced"), [("busy", True), ("", False)])
def test_a_suspected_bug_is_replaced_only_if_the_machine_explains_it(cited, is_replaced):
    check = CheckResult(result=Verdict.UNKNOWN, why="Late.", is_suspected=True, disturbance=cited)
    verdict = VerdictDocument(verdict=Verdict.UNKNOWN, as_expected=False, checks={"x": check}, disturbance="busy")
    assert verdict.is_unknown_by_machine == is_replaced


@pytest.mark.thorough
def test_noisy_runs_of_a_busy_machine_are_not_saved(chaosctl, monkeypatch):
    monkeypatch.setattr("chaosctl.cli.baselines.measure_speed", lambda: CpuSpeed(50, 2, 0.5))
    assert "overloaded" in chaosctl("--save-baseline", [SAME] * 4 + [SLOWER] * 3, exit_code=4)
    assert not Path("one.baseline.json").exists()


@pytest.mark.conformance
def test_the_screen_of_run_says_why_a_slower_machine_cannot_be_compared(chaosctl, monkeypatch):
    chaosctl("--save-baseline", [SAME] * RUN_COUNT, exit_code=0)
    monkeypatch.setattr("chaosctl.cli.baselines.measure_speed", lambda: CpuSpeed(10, 2, 0.5))
    output = chaosctl("--baseline", [SLOWER] * RUN_COUNT, exit_code=4)
    reason = latest_run().baseline.why_unknown
    assert "machine" in reason
    assert reason in unwrapped(output)


def test_an_outlier_in_the_first_run_costs_only_two_more_runs():
    random = Random(1)
    usual, slow = Service(jitter_s=0).runs(random), Service(timer_s=2).runs(random)
    outlier = job(usual, [slow[0], *usual[1:]])
    assert (outlier.verdict, outlier.real_runs) == ("pass", 3)
    assert job(usual, [slow[0], usual[0], *slow[2:]]).verdict == "fail"
