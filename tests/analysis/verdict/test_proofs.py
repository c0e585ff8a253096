"""A prefix of a correct run never has a proof, and a proof is a violation that the whole run has too."""

from bisect import bisect_right
from random import Random

import pytest
from msgspec.structs import replace

from chaosctl.analysis.checks import CLASSES
from chaosctl.analysis.checks.isolation.levels import LEVELS
from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.analysis.verdict.decide import judge
from chaosctl.analysis.verdict.proofs import checks_with_proofs, proofs_in
from chaosctl.experiment.guarantees import promised_checks
from chaosctl.experiment.model import ExpectTable, Threshold
from chaosctl.recording.files.measurements import RunMetrics
from chaosctl.recording.recording import Recording
from tests.analysis import correct_systems
from tests.analysis.checks import record_services
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.analysis.queued_services import WRITES, QueuedService
from tests.reports.run_files import BUILT_IN

CUT_COUNT = 12
SEEDS = range(20)


def prefix_of(recording: Recording, end_ns: int) -> Recording:
    """Return what the runner has recorded by this time. Operations may be in flight."""
    count = bisect_right(recording.operations, end_ns, key=lambda row: row.time)
    return Recording(
        replace(recording.info, load_end_ns=end_ns, end_ns=end_ns),
        operations=recording.operations[:count],
        events=[row for row in recording.events if row.time <= end_ns],
        faults=[row for row in recording.faults if row.time <= end_ns],
        complete=False,
    )


def proven_in(recording: Recording, names, seed: int = 0) -> set[str]:
    """Return the checks that have a proof at the end of the load, or at any of some earlier cuts."""
    times_ns = [row.time for row in recording.operations if not row.final] or [row.time for row in recording.events]
    cuts_ns = [*Random(seed).choices(times_ns, k=CUT_COUNT), max(times_ns)]
    checks = checks_with_proofs(names, recording.info)
    return {name for end_ns in cuts_ns for name in proofs_in(prefix_of(recording, end_ns), checks)}


def failed_in(recording: Recording, names) -> set[str]:
    return {name for name in names if judge_check(name, recording).result == "fail"}


# Correct systems.

CHECKS_BY_MODEL = {
    correct_systems.Queue: ("total-queue", "fifo-queue", "at-most-once"),
    correct_systems.Logs: ("kafka",),
    correct_systems.Registers: ("strict-serializable", "long-fork"),
    correct_systems.Lists: ("strict-serializable", "snapshot-isolation"),
    correct_systems.Lock: promised_checks("lock", ()),
    correct_systems.Bank: promised_checks("bank", ()),
}


@pytest.mark.rows(quick={"seed": [0]}, ci={"seed": [0, 1]})
@pytest.mark.parametrize("model", CHECKS_BY_MODEL)
@pytest.mark.parametrize("seed", SEEDS)
def test_a_correct_system_has_no_proof(model, seed):
    recording = correct_systems.History(model, seed).play().recording()
    assert proven_in(recording, CHECKS_BY_MODEL[model], seed) == set()


@pytest.mark.thorough
@pytest.mark.rows(ci={"seed": [0, 1]})
@pytest.mark.parametrize("ids", ["fresh", "highest", "lowest"])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_correct_service_with_records_has_no_proof(ids, seed):
    service = record_services.Service(ids=ids, repeat_share=0.1)
    recording = record_services.Simulation(service, seed).run().recording()
    assert proven_in(recording, record_services.CHECKS, seed) == set()


@pytest.mark.rows(quick={"seed": [0]}, ci={"seed": [0, 1]})
@pytest.mark.parametrize("workload", WRITES)
@pytest.mark.parametrize("seed", SEEDS)
def test_writes_that_are_still_queued_are_no_proof(workload, seed):
    service = QueuedService(workload, seed).run_load()
    assert proven_in(service.recording(), service.checks, seed) == set()


@pytest.mark.conformance
@pytest.mark.parametrize("name", BUILT_IN)
def test_a_proof_in_a_shipped_experiment_holds_at_its_end(shipped):
    """These have elections, leases, sessions and replicas that lag, and many have a planted bug."""
    names = [name for name in shipped.verdict.checks if name in CLASSES or name in LEVELS]
    failed = {name for name in names if shipped.verdict.checks[name].result == "fail"}
    assert proven_in(shipped.recording, names) <= failed


# Bugs.


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("bug", "check"),
    [
        ("forgets deletes", "no-resurrection"),
        ("forgets records", "linearizable"),
        ("forgets its last ID", "unique-ids"),
    ],
)
def test_a_bug_has_a_proof_that_the_whole_run_confirms(bug, check):
    for seed in SEEDS:  # With some seeds, only the final reads meet the damage.
        recording = record_services.Simulation(record_services.Service(bug=bug), seed).run().recording()
        proven = proven_in(recording, record_services.CHECKS)
        assert proven <= failed_in(recording, proven)
        if check in proven:
            return
    pytest.fail("No seed has a proof.")


def history(workload: str, *calls: tuple[str, object, object], **info) -> RecordingBuilder:
    run = RecordingBuilder(workload=workload, **info)
    for f, value, result in calls:
        run.then(f, value=value, result=result)
    return run


STALE_READ = [("write", [1, 5], [1, 5]), ("read", [1, None], [1, None])]


@pytest.mark.parametrize(
    ("workload", "calls", "proven"),
    [
        ("key-value", STALE_READ, {"linearizable"}),
        ("g-set", [("add", 1, 1), ("read", None, [])], {"set-no-stale-reads"}),
        ("g-set", [("add", 1, 1), ("read", None, [1, 9])], {"set-full"}),
        ("g-counter", [("add", 1, 1), ("read", None, 0)], {"counter-no-stale-reads"}),
        ("g-counter", [("add", 1, 1), ("read", None, 2)], {"counter-bounds"}),
        ("queue", [("enqueue", 1, 1), ("dequeue", None, None)], set()),
        ("queue", [("enqueue", 1, 1), ("dequeue", None, 9)], {"total-queue"}),
        ("queue", [("enqueue", 1, 1), ("dequeue", None, 1), ("dequeue", None, 1)], {"at-most-once"}),
        ("bank", [("audit", None, {"a0": -1, "a1": 201})], {"no-overdraft"}),
        ("lock", [("acquire", {"owner": owner}, {"owner": owner}) for owner in "ab"], {"mutual-exclusion"}),
    ],
)
def test_only_what_time_cannot_repair_is_a_proof(workload, calls, proven):
    assert proven_in(history(workload, *calls).recording(), promised_checks(workload, ())) == proven


@pytest.mark.parametrize(
    ("later", "proven"),
    [
        ("", set()),
        ("@3010 n2 stepped_down term=1; @3010 n2 became_leader term=2", set()),
        ("@5000 n2 stepped_down term=1; @6000 n3 became_leader term=2", {"election-safety"}),
    ],
)
def test_a_polled_term_that_may_only_lag_is_no_proof(later, proven):
    events = f"@100 n1 became_leader term=1; @2000 n1 stepped_down term=1; @3000 n2 became_leader term=1; {later}"
    leaders = {"leader_event": "became_leader", "stepped_down_event": "stepped_down"}
    run = RecordingBuilder(events, subject_kind="service", has_leader_request=True, **leaders)
    assert proven_in(run.recording(), ["election-safety"]) == proven


@pytest.mark.parametrize(
    ("contract", "is_proof"),
    [
        ({}, True),
        ({"promises": ("no-fsync",)}, True),
        ({"promises": ("no-durability",)}, False),
        ({"accepted_lost_writes": 1}, False),
        ({"accepts_older_winners": True}, False),
    ],
)
def test_a_loss_that_the_file_accepts_is_no_proof(contract, is_proof):
    run = RecordingBuilder(workload="key-value", **contract)
    run.call("write", 10, 20, value=[1, 5], result=[1, 5]).fault(30, 40, kind="crash", targets=["n1"])
    run.call("read", 50, 60, value=[1, None], result=[1, None])
    assert bool(proven_in(run.recording(), ["linearizable"])) == is_proof


# The verdict on a plan that has ended early.


def ended_early(read_value: int | None) -> Recording:
    run = RecordingBuilder(workload="key-value", subject_kind="service")
    run.call("write", 10, 20, value=[1, 5], result=[1, 5]).fault(30, 2000, name="first")
    run.call("write", 100, 110, value=[2, 6], result=[2, 6])
    run.call("read", 2050, 2060, value=[1, None], result=[1, read_value])
    run.events('@2070 !runner step_judged step=first violated=["linearizable"]')
    run.events('!runner ended_at_proof skipped=["second"]')
    return run.recording()


@pytest.mark.parametrize(("read_value", "verdict"), [(None, "fail"), (5, "unknown")])
def test_a_run_that_ended_early_never_passes(read_value, verdict):
    document = judge(ended_early(read_value), ExpectTable(), ["linearizable"], RunMetrics({}))
    assert (document.verdict, document.as_expected) == (verdict, False)


@pytest.mark.parametrize(
    ("selection", "result"),
    [
        ({"metric": "availability", "min": 0.5}, "unknown"),
        ({"metric": "availability", "min": 0.5, "phase": "faults"}, "unknown"),
        ({"metric": "availability", "min": 0.5, "phase": "before"}, "pass"),
        ({"metric": "downtime", "max": 60}, "unknown"),
        ({"metric": "downtime", "max": 60, "fault": "first"}, "pass"),
    ],
)
def test_a_threshold_is_judged_only_if_no_skipped_step_could_change_it(selection, result):
    recording = ended_early(read_value=None)
    threshold = Threshold(**selection)
    metrics = measure_all(recording, [])
    [judged] = judge(recording, ExpectTable(thresholds=[threshold]), ["linearizable"], metrics).thresholds
    assert judged.result == result
