"""A primary with a standby passes with true numbers, and its lost writes fail. The pair is that of examples/standby."""

import json
import sys
from pathlib import Path

import pytest

from chaosctl.cli.running import run_one
from chaosctl.recording.calls import calls_of
from chaosctl.reports.details.rejections import undeclared_status_hints
from chaosctl.runner.planning import load_plan
from tests.conftest import skip_at_end

EXAMPLE = Path(__file__).parents[3] / "examples" / "standby"

WITHOUT_FAULTS = ("faults=[]", "wait_for_recovery=false", "duration=2s", "grace=0s", "expect.thresholds=[]")
PATIENT_CLIENTS = ("workload.rate=20", "workload.timeout=10s")

pytestmark = pytest.mark.processes


def run(name, folder, *overrides):
    plan = load_plan(EXAMPLE / f"{name}.toml", seed=1, overrides=overrides, simulate=False)
    return run_one(plan, folder, simulate=False)


def start_with(*arguments):
    """Return the override for the Python that has Flask."""
    return f"system.service.start={json.dumps([sys.executable, *arguments])}"


@pytest.fixture
def patient_pair(tmp_path):
    """The asynchronous pair with timeouts that no busy machine reaches."""
    program = (EXAMPLE / "pair.py").read_text()
    for timeout in ("PEER_TIMEOUT_S = ", "FAILOVER_AFTER_S = "):
        assert timeout in program
        program = program.replace(timeout, f"{timeout}60 + ")
    (tmp_path / "pair.py").write_text(program)
    return start_with(str(tmp_path / "pair.py")), *WITHOUT_FAULTS, *PATIENT_CLIENTS


@pytest.mark.conformance
def test_a_healthy_pair_serves_every_operation(tmp_path, patient_pair):
    result = run("asynchronous", tmp_path, *patient_pair)
    assert result.verdict.checks["progress"].result == "pass"
    assert result.metrics.find("availability").value == 1
    assert list(undeclared_status_hints(result.recording)) == []


@pytest.mark.conformance
def test_the_report_names_refused_if_the_file_lacks_it(tmp_path, patient_pair):
    result = run("asynchronous", tmp_path, *patient_pair, "system.service.operations.write.refused=[]")
    [hint] = undeclared_status_hints(result.recording)
    assert "refused = [503]" in hint
    assert "(write)" in hint
    assert result.metrics.find("availability", f="read").value == 1


@pytest.mark.conformance
def test_the_last_writes_before_a_crash_reach_the_primary(tmp_path, patient_pair):
    """If the standby's refusals ended them, the crash would come before any was acknowledged, and could lose none."""
    crash = 'faults=[{ kind = "crash", target = "n2", at = "1s", restart_after = "100ms" }]'
    recording = run("asynchronous", tmp_path, *patient_pair, "wait_for_recovery=true", crash).recording
    crash_ns = next(row.time for row in recording.faults if row.is_crash_start)
    last_writes = [call for call in calls_of(recording, "write") if call.invoked.probe and call.due_ns < crash_ns][-4:]
    assert {call.invoked.node for call in last_writes} == {"n1", "n2"}
    assert sum(call.outcome == "ok" and call.ended_ns <= crash_ns for call in last_writes) >= 2
    assert "temporarily-unavailable" not in {call.error for call in last_writes}


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("name", "flags", "linearizable"), [("asynchronous", [], "fail"), ("synchronous", ["--synchronous"], "pass")]
)
def test_only_the_synchronous_pair_keeps_its_writes_at_a_failover(tmp_path, name, flags, linearizable):
    verdict = run(name, tmp_path, start_with("pair.py", *flags)).verdict
    result = verdict.checks["linearizable"].result
    # If the crash comes late, a heartbeat may have copied the last writes.
    assert result == linearizable or (result != "fail" and skip_at_end(verdict.disturbance))
    assert "fail" not in {threshold.result for threshold in verdict.thresholds}
