"""An experiment without faults gets default ones, which find planted bugs and pass the same service without them.

The service is planted_service.py, which explains the bugs. It can act as a store, a counter, a queue or a lock. The
operations that the experiment lists decide the workload and the checks.
"""

import pytest

from chaosctl.cli.running import run_one
from chaosctl.recording.calls import workload_calls
from chaosctl.reports.details.limits import not_tried
from chaosctl.runner.planning import load_plan
from chaosctl.services.experiment.step import steps_of
from chaosctl.support.units import NS_PER_S
from tests.conftest import ends_as, skip_at_end
from tests.reports.timeline.step_rows import step_rows
from tests.services.experiment.service_files import OPERATIONS, PROGRAM

pytestmark = pytest.mark.processes


DEFAULT_RATE = 30
"""Operations per second."""


def run_service(folder, kind, bug, *overrides):
    return run_one(plan_service(folder, kind, bug, *overrides), folder, simulate=False)


def plan_service(folder, kind, bug, *overrides):
    """Plan the service as a `kind` from OPERATIONS. The bug "none" is the correct service."""
    file = folder / "planted.toml"
    file.write_text(f"""name = "planted"
[system.service]
start = ["python3", "{PROGRAM}", "{{listen:80}}", "{{number}}", "{{members:80}}", "{{data}}", "{bug}"]
ready = "http://{{listen:80}}/"
[system.service.operations]
{OPERATIONS[kind]}
""")
    return load_plan(file, seed=1, overrides=overrides, simulate=False)


@pytest.mark.conformance
def test_a_lock_is_held_during_the_crash_and_skipped_faults_are_reported(tmp_path):
    finished = run_service(tmp_path, "lock", "forgets-owner", "system.nodes=1", "duration=2.1s", "workload.timeout=10s")
    recording = finished.recording
    assert finished.verdict.checks["mutual-exclusion"].result == "fail"
    assert [row.fault for row in step_rows(recording)] == ["crash-all"]
    assert {"reset", "delay", "partition", "half-open"} <= not_tried(recording).keys()

    # Neither races nor holding the lock change the number of operations that availability counts.
    first_two_seconds = [call for call in workload_calls(recording) if call.due_ns < 2 * NS_PER_S]
    assert len(first_two_seconds) == pytest.approx(2 * DEFAULT_RATE, abs=4)


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("kind", "bug", "nodes", "check"),
    [
        ("counter", "early-answer", 1, "counter-no-stale-reads"),
        ("queue", "retries", 2, "at-most-once"),
        ("queue", "lazy-dequeue", 1, "at-most-once"),
        ("store", "no-keep-alive", 2, "progress"),
    ],
)
def test_an_ordinary_bug_is_found(tmp_path, kind, bug, nodes, check):
    verdict = run_service(tmp_path, kind, bug, f"system.nodes={nodes}").verdict
    found = verdict.checks[check]
    assert found.result == "fail" or (found.is_suspected and skip_at_end(verdict.disturbance)), found.why


@pytest.mark.conformance
@pytest.mark.parametrize("kind", ["counter", "queue", "lock"])
def test_a_correct_service_passes(tmp_path, kind):
    verdict = run_service(tmp_path, kind, "none").verdict
    assert ends_as(verdict, "pass"), verdict.why


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("override", "crashed"),
    [("system.nodes=3", [["n1", "n2"]]), ("system.nodes=2", []), ("expect.promise=no-durability", [])],
)
def test_a_durable_majority_restarts_during_a_partition(tmp_path, override, crashed):
    faults = plan_service(tmp_path, "store", "none", override).experiment.faults
    pairs = [step for step in steps_of(faults) if step.second and step.fault.kind == "partition"]
    assert [step.second.target for step in pairs] == crashed
    assert sum(fault.name == "restart-in-partition" for fault in faults) == len(crashed)


@pytest.mark.conformance
def test_a_lock_is_released_after_a_crash_behind_held_messages(tmp_path):
    hold = '{ kind = "delay", from = "n1", to = "n2", at = "500ms", duration = "100ms" }'
    crash = '{ kind = "crash", target = "n1", at = "500ms", duration = "100ms" }'
    settings = ("system.nodes=2", "wait_for_recovery=true", "duration=700ms", "grace=0s", "workload.rate=30")
    recording = run_service(tmp_path, "lock", "none", f"faults=[{hold}, {crash}]", *settings).recording
    assert [row.recovery.split()[0] for row in step_rows(recording)] == ["recovered"]
