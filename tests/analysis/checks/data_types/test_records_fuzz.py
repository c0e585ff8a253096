"""Every style of a correct service of records must pass all checks, and each planted bug must fail its check."""

from itertools import product

import pytest

from chaosctl.analysis.facts.records import records_of
from chaosctl.analysis.facts.tombstones import unjudged_records
from chaosctl.analysis.metrics.consistency import checked_reads, lost_writes
from chaosctl.analysis.verdict.checking import judge_check
from tests.analysis.checks.record_services import CHECKS, Service, Simulation

STYLES = list(
    product(("fresh", "highest", "lowest"), ("refuse", "ignore", "upsert"), (("create",), ("create", "update")))
)


def assert_no_alarm(style: tuple, seeds: range) -> None:
    record_count = unjudged_count = 0
    for seed in seeds:
        recording = Simulation(Service(*style), seed).run().recording()
        results = {name: judge_check(name, recording) for name in CHECKS}
        assert {name: result.why for name, result in results.items() if result.result != "pass"} == {}, seed
        assert lost_writes(recording).lost_count == 0, seed
        assert not any(read.is_stale for read in checked_reads(recording)), seed
        record_count += len(records_of(recording).by_name)
        unjudged_count += len(unjudged_records(recording))
    assert unjudged_count <= (0 if style[0] == "fresh" else record_count / 2)


@pytest.mark.parametrize("style", STYLES, ids=str)
@pytest.mark.thorough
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
        ("forgets its last ID", "unique-ids"),
        ("forgets requests", "at-most-once"),
        ("forgets its index", "list-matches-reads"),
    ],
)
@pytest.mark.thorough
def test_a_planted_bug_fails_its_check(bug, check):
    for seed in range(3):
        assert Simulation(Service(bug=bug), seed).run().check(check).result == "fail", seed
