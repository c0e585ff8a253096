"""A write with status 202 may take effect at any later time, and all checks and metrics agree on when it is lost."""

import pytest

from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.metrics.consistency import checked_reads, lost_writes
from chaosctl.analysis.verdict.checking import judge_check
from tests.analysis.checks.recording_builder import MS, RecordingBuilder
from tests.analysis.queued_services import RECOVERY_TIMEOUT_MS, WRITES, QueuedService

SEEDS = [
    pytest.param(range(1), id="quick"),
    pytest.param(range(1, 6), id="ci", marks=pytest.mark.thorough),
    pytest.param(range(6, 50), id="nightly", marks=pytest.mark.conformance),
]
KINDS = [*((workload, ()) for workload in WRITES), ("records", ("eventual",)), ("key-value", ("eventual",))]


def results_of(service):
    recording = service.recording()
    return {name: judge_check(name, recording).result for name in service.checks}


def read_while_awaited(service):
    """Repeat the final reads as a run does. Until it stops, nothing may fail or count as lost."""
    service.read_finally()
    while visibility_of(service.recording()).awaited:
        results = results_of(service)
        assert "fail" not in results.values(), (service.seed, results)
        assert results["durability"] == "unknown", service.seed
        assert not lost_writes(service.recording()).lost_count, service.seed
        service.read_finally(after_ms=RECOVERY_TIMEOUT_MS / 2)


@pytest.mark.rows(quick=10)
@pytest.mark.parametrize("seeds", SEEDS)
@pytest.mark.parametrize(("workload", "promises"), KINDS)
def test_a_service_that_works_off_its_queue_passes_by_the_time_it_is_empty(workload, promises, seeds):
    for seed in seeds:
        service = QueuedService(workload, seed, promises=promises).run_load()
        read_while_awaited(service)
        assert set(results_of(service).values()) == {"pass"}, (seed, results_of(service))
        assert not any(read.is_stale for read in checked_reads(service.recording())), seed

        drained = QueuedService(workload, seed, promises=promises).run_load()
        drained.read_finally(after_ms=RECOVERY_TIMEOUT_MS)
        assert not visibility_of(drained.recording()).awaited, seed


@pytest.mark.parametrize("seeds", SEEDS)
@pytest.mark.parametrize(("workload", "promises"), KINDS)
def test_a_service_that_drops_its_queue_fails_for_only_those_writes(workload, promises, seeds):
    for seed in seeds:
        service = QueuedService(workload, seed, drops_queue=True, promises=promises).run_load()
        service.read_finally(after_ms=RECOVERY_TIMEOUT_MS)
        assert results_of(service)["durability"] == "unknown", seed
        service.read_finally(after_ms=RECOVERY_TIMEOUT_MS)
        assert results_of(service)["durability"] == "fail", seed

        lost = visibility_of(service.recording()).lost
        if workload == "g-counter":
            assert len(lost) == len(service.dropped), seed
            continue
        lost_tasks = {task for task in service.sent for write in lost if write.call.sent_ns == round(task.sent_ms * MS)}
        assert service.dropped[-1] in lost_tasks, seed
        # An update of a record whose create was dropped goes with it.
        assert {task.key for task in lost_tasks} <= {task.key for task in service.dropped}, seed


def store(workload="key-value", events=""):
    return RecordingBuilder(
        events, nodes=2, subject_kind="service", paging="none", workload=workload, recovery_timeout_ns=1000 * MS
    )


def read_finally(run, at_ms, value, nodes=("n1", "n2"), outcome="ok"):
    for node in nodes:
        run.call("read", at_ms, at_ms + 1, outcome, value=[1, None], result=[1, value], node=node, final=True)


@pytest.mark.parametrize(("is_first_read", "result"), [(False, "pass"), (True, "fail")])
def test_an_earlier_write_may_replace_a_later_one_until_a_read_has_shown_it(is_first_read, result):
    run = store().then("write", value=[1, 5], result=[1, 5], deferred=True)
    if is_first_read:
        run.then("read", value=[1, None], result=[1, 5])
    run.then("write", value=[1, 6], result=[1, 6], deferred=True)
    read_finally(run, 11_000, 5)
    read_finally(run, 13_000, 5)
    assert run.check("durability").result == result


@pytest.mark.parametrize(
    ("events", "outcome", "result"),
    [
        ("", "ok", "fail"),
        ("", "fail:connection-refused", "unknown"),
        ("@0 !n2 ready; @9000 !n2 killed", "ok", "unknown"),
    ],
)
def test_a_loss_needs_every_node_to_serve(events, outcome, result):
    run = store(events=events).then("write", value=[1, 5], result=[1, 5], deferred=True)
    for at_ms in (11_000, 13_000):
        read_finally(run, at_ms, None, ["n1"])
        read_finally(run, at_ms, None, ["n2"], outcome)
    assert run.check("durability").result == result
    assert lost_writes(run.recording()).lost_count == (result == "fail")


def test_a_queue_that_still_advances_has_lost_nothing():
    run = store("g-set")
    for element in range(3):
        run.then("add", value=element, result=element, deferred=True)
    for size in range(3):
        for node in ("n1", "n2"):
            run.call("read", 11_000 + 900 * size, 11_001 + 900 * size, result=list(range(size)), node=node, final=True)
    assert run.check("durability").result == "unknown"


@pytest.mark.parametrize(
    ("workload", "check", "write", "rows"),
    [
        ("key-value", "linearizable", ("write", [1, 5]), ([1, None], [1, 5])),
        ("g-set", "set-no-stale-reads", ("add", 5), ([], [5])),
        ("g-counter", "counter-no-stale-reads", ("add", 5), (0, 5)),
    ],
)
def test_a_write_that_a_read_has_shown_must_stay(workload, check, write, rows):
    (f, value), (without, with_it) = write, rows
    run = store(workload).then(f, value=value, result=value, deferred=True)
    for result in (without, with_it):
        run.then("read", value=without, result=result)
    assert run.check(check).result == "pass"
    assert run.then("read", value=without, result=without).check(check).result == "fail"


def test_a_service_that_never_comes_back_has_lost_no_deferred_write():
    run = store().call("write", 0, 1, value=[1, 5], result=[1, 5], deferred=True)
    run.fault(100, 200, kind="crash", name="crash", targets=["n1"])
    run.call("read", 300, 301, value=[1, None], result=[1, None])
    read_finally(run, 13_000, None, outcome="fail:connection-refused")
    assert (run.check("durability").result, lost_writes(run.recording()).lost_count) == ("unknown", 0)


def test_a_delete_that_was_never_carried_out_is_called_lost():
    run = store().then("write", value=[1, 5], result=[1, 5])
    run.then("delete", value=[1, None], result=[1, None], deferred=True)
    for at_ms in (11_000, 13_000):
        read_finally(run, at_ms, 5)
    assert [damage.effect for damage in run.check("no-resurrection").damage] == ["lost"]
