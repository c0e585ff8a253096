"""Every style of a correct service of records must pass all checks, and each planted bug must fail its check."""

from itertools import product

import pytest

from chaosctl.analysis.facts.data.resurrections import resurrections_of
from chaosctl.analysis.facts.records.records import records_of
from chaosctl.analysis.facts.records.reused_ids import unjudged_records
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.metrics.consistency import checked_reads, lost_writes
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.recording.calls import calls_of
from tests.analysis.checks.record_services import CHECKS, Service, Simulation

IDS = ("fresh", "highest", "lowest")
REPEAT_SHARE = 0.3
STYLES = list(product(IDS, ("refuse", "ignore", "upsert"), (("create",), ("create", "update"))))


def assert_no_alarm(style: tuple, seeds: range) -> None:
    record_count = unjudged_count = 0
    for seed in seeds:
        recording = Simulation(Service(*style, repeat_share=REPEAT_SHARE * (seed % 2)), seed).run().recording()
        results = {name: judge_check(name, recording) for name in CHECKS}
        assert {name: result.why for name, result in results.items() if result.result != "pass"} == {}, seed
        assert lost_writes(recording).lost_count == 0, seed
        assert not any(read.is_stale for read in checked_reads(recording)), seed
        record_count += len(records_of(recording).by_name)
        unjudged_count += len(unjudged_records(recording))
    assert unjudged_count <= (0 if style[0] == "fresh" else record_count / 10)


@pytest.mark.parametrize("style", STYLES, ids=str)
@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
def test_a_correct_service_raises_no_alarm(style):
    assert_no_alarm(style, range(3))


@pytest.mark.parametrize("style", STYLES, ids=str)
@pytest.mark.conformance
def test_a_correct_service_raises_no_alarm_with_many_seeds(style):
    assert_no_alarm(style, range(3, 100))


@pytest.mark.parametrize(
    ("bug", "check"),
    [
        ("forgets deletes", "no-resurrection"),
        ("forgets records", "durability"),
        ("forgets updates", "durability"),
        ("forgets its last ID", "unique-ids"),
        ("forgets requests", "at-most-once"),
        ("forgets its index", "list-matches-reads"),
    ],
)
@pytest.mark.thorough
def test_a_planted_bug_fails_its_check(bug, check):
    for seed in range(3):
        assert Simulation(Service(repeat_share=REPEAT_SHARE, bug=bug), seed).run().check(check).result == "fail", seed


def assert_one_loss_is_found(ids: str, seeds: range) -> None:
    for seed in seeds:
        run = Simulation(Service(ids, repeat_share=REPEAT_SHARE, bug="loses one record"), seed).run()
        failed = {name for name in CHECKS if run.check(name).result == "fail"}
        if ids == "fresh":
            assert failed >= {"linearizable", "durability"}, seed
            assert len({write.key for write in visibility_of(run.recording()).lost}) == 1, seed
        else:  # A write to the lost record may reach the next holder of its ID, and so seem to restore it.
            assert failed & {"durability", "unique-ids"}, seed


def keys_to_blame(record, service: Service, recording):
    """Return a revived record, and the earlier holder of its ID whose late update has written the last value there."""
    [record_id] = record.creates_by_id
    last_value = service.values.get(int(record_id))
    names = {call.invoked.value[0] for call in calls_of(recording, "update") if call.invoked.value[1] == last_value}
    return {record.key, *(records_of(recording).by_name[name].key for name in names)}


def assert_revivals_are_found(ids: str, seeds: range) -> None:
    found_count = 0
    for seed in seeds:
        service = Service(ids, repeat_share=REPEAT_SHARE, bug="checks too early")
        recording = Simulation(service, seed).run().recording()
        records = records_of(recording).by_name
        found = {case.delete.key for case in resurrections_of(recording).cases}
        excused = {record.key for record in unjudged_records(recording)}
        revived = [records[name] for name in service.revived if records[name].delete.outcome == "ok"]
        to_blame = {record.key: keys_to_blame(record, service, recording) for record in revived}
        revived_ids = {record_id for record in revived for record_id in record.creates_by_id}
        # Late updates of several earlier holders of an ID may each have brought its record back.
        assert found <= {each.key for each in records.values() if revived_ids & each.creates_by_id.keys()}, seed
        assert all(keys & found for key, keys in to_blame.items() if key not in excused), seed
        found_count += len(found)
    assert found_count > 0


@pytest.mark.parametrize("ids", IDS)
@pytest.mark.parametrize("assert_found", [assert_one_loss_is_found, assert_revivals_are_found])
@pytest.mark.parametrize(
    "seeds",
    [pytest.param(range(8), marks=pytest.mark.thorough), pytest.param(range(8, 60), marks=pytest.mark.conformance)],
    ids=str,
)
def test_neither_a_proxy_nor_a_reused_id_hides_a_bug(ids, assert_found, seeds):
    assert_found(ids, seeds)


@pytest.mark.thorough
@pytest.mark.rows(ci={"seeds": [range(3)]})
@pytest.mark.parametrize("seeds", [range(3), range(3, 60)], ids=str)
@pytest.mark.parametrize("ids", IDS)
def test_the_first_step_tells_whether_an_update_brings_a_deleted_record_back(ids, seeds):
    for seed in seeds:
        for on_missing in ("refuse", "ignore", "upsert"):
            correct = Simulation(Service(ids, on_missing, repeat_share=REPEAT_SHARE * (seed % 2)), seed).run_opening()
            assert [name for name in CHECKS if correct.check(name).result == "fail"] == [], (on_missing, seed)
        broken = Service(ids, bug="never checks")
        result = Simulation(broken, seed).run_opening().check("no-resurrection").result
        if ids == "lowest":  # A new record may take each ID before the update comes, or before the read after it.
            assert result != "pass" or not broken.revived, seed
        else:
            assert result == "fail", seed
