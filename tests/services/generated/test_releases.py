"""Whole releases of the shop: a correct one passes, and each mistake fails in its own stage."""

import pytest

from chaosctl.analysis.facts.run.stages import stage_at, version_at
from chaosctl.recording.calls import successful_calls
from chaosctl.recording.event_types.runner import KeptFailing, NotRecovered, StageBegan
from chaosctl.recording.events import events_of
from chaosctl.reports.details.limits import largest_gaps
from tests.conftest import ends_as, skip_at_end
from tests.services.generated.experiment_file import release_file
from tests.services.generated.habits import Service

pytestmark = [pytest.mark.conformance, pytest.mark.processes]

TWO_REPLICAS = Service.from_words(["replicas=2"])
ADD_COLUMN = "alter table orders add column region text"
REQUIRE_COLUMN = "create trigger region before insert on orders begin select raise(abort, 'region is required'); end"
ALL_STAGES = ["old", "migrated", "mixed", "new", "mixed again", "rolled back"]


def stages_of(run):
    return [event.stage for event in events_of(run.finished.recording, StageBegan)]


def test_in_a_correct_release_each_version_writes_and_reads_in_each_of_its_stages(on_processes):
    run = on_processes(release_file(TWO_REPLICAS, ADD_COLUMN), overrides=["workload.rate=1"])
    recording = run.finished.recording
    assert ends_as(run.finished.verdict, "pass"), run.why
    of_old = {(stage, "old") for stage in ALL_STAGES if stage != "new"}
    of_new = {(stage, "new") for stage in ("mixed", "new", "mixed again")}
    for f in ("create", "read"):
        calls = successful_calls(recording, f)
        served = {
            (stage_at(recording, call.ended_ns), version_at(recording, call.node, call.ended_ns)) for call in calls
        }
        assert served >= of_old | of_new
    assert "SIGTERM" not in largest_gaps(recording)


def test_a_required_column_fails_once_it_is_migrated_and_all_stages_still_run(on_processes):
    run = on_processes(release_file(TWO_REPLICAS, REQUIRE_COLUMN))
    recording = run.finished.recording
    assert run.finished.verdict.checks["rolls-out"].result == "fail"
    assert stage_at(recording, events_of(recording, KeptFailing)[0].time) == "migrated"
    assert stages_of(run) == ALL_STAGES
    assert not events_of(recording, NotRecovered)


def test_a_migration_that_holds_a_lock_misses_a_limit_on_downtime(on_processes):
    limit = 'expect.thresholds=[{ metric = "downtime", fault = "migrate", max = "2s" }]'
    run = on_processes(release_file(TWO_REPLICAS, ADD_COLUMN, "5"), overrides=[limit, "release.rollback=false"])
    [threshold] = run.finished.verdict.thresholds
    assert threshold.value > 2
    assert run.verdict == "fail" or (threshold.is_suspected and skip_at_end(run.finished.verdict.disturbance)), run.why
    assert run.finished.verdict.checks["rolls-out"].result == "pass"
    assert stages_of(run) == ALL_STAGES[:4]


def test_a_failed_migration_is_quoted_and_ends_the_release(on_processes):
    run = on_processes(release_file(Service(), "drop table invoices"))
    assert run.finished.verdict.verdict == "fail"
    assert "no such table: invoices" in run.why
    assert stages_of(run) == ["old", "migrated"]


@pytest.mark.parametrize("on_exit", ["fail", "restart"])
def test_a_version_that_does_not_start_is_quoted_and_replaced_by_the_old_one(on_processes, on_exit):
    run = on_processes(release_file(Service(), new_words=("ids=roman",)), overrides=[f"system.on_exit={on_exit}"])
    checks = run.finished.verdict.checks
    assert checks["rolls-out"].result == "fail"
    assert "ids cannot be roman" in checks["rolls-out"].claim
    assert stages_of(run) == ["old", "new"]
    assert checks["linearizable"].result == "pass"
