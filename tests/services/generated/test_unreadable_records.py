"""Whole runs in which a version of the shop cannot read the orders that another has written."""

import json
import tomllib

import pytest

from chaosctl.recording.event_types.runner import NotRecovered, StageBegan, StepEnded
from chaosctl.recording.events import events_of
from tests.services.generated.experiment_file import experiment_file, plan_file
from tests.services.generated.habits import Service

pytestmark = [pytest.mark.conformance, pytest.mark.processes]

UPGRADE_AND_ROLLBACK = """[
  { kind = "operator", command = "upgrade", target = "n1", at = "1s" },
  { kind = "operator", command = "rollback", target = "n1", at = "2s" },
]"""


def start_of(**habits):
    return json.dumps(tomllib.loads(plan_file(Service(**habits)))["system"]["service"]["start"])


def test_a_release_fails_in_its_stage_and_still_rolls_back(on_processes):
    new_start = start_of(replicas="2", bug="cannot-read-old-records")
    run = on_processes(f"{plan_file(Service(replicas='2'))}\n[release]\nstart = {new_start}")
    finding = run.finished.verdict.checks["stays-readable"]
    assert finding.result == "fail"
    assert finding.claim.startswith("The new version cannot read")
    assert '"mixed"' in finding.detail
    assert events_of(run.finished.recording, StageBegan)[-1].stage == "rolled back"
    assert not events_of(run.finished.recording, NotRecovered)


def test_a_file_with_its_own_actions_goes_on_after_the_proof(on_processes):
    text = experiment_file(Service(), faults=UPGRADE_AND_ROLLBACK, duration="3s")
    actions = f"upgrade.start = {start_of(bug='cannot-read-old-records')}\nrollback.start = {start_of()}"
    run = on_processes(f"{text}\n[system.service.actions]\n{actions}")
    assert run.finished.verdict.checks["stays-readable"].result == "fail"
    assert len(events_of(run.finished.recording, StepEnded)) == 2
    assert not events_of(run.finished.recording, NotRecovered)
