"""A screen says what its counts cover, tells each moment at its recorded time, and names what the nodes hold."""

import re

import pytest
from msgspec.structs import replace

from chaosctl.analysis.checks import CLASSES, CLASSES_BY_DATA_TYPE, load_check
from chaosctl.reports.details.anomalies import failed_checks, found_anomalies
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.support import registry
from tests.analysis.metrics.run_builder import MS, RunBuilder

SERVICE = {"pattern": "", "end_ms": 5000, "leader_event": None, "subject_kind": "service"}


@pytest.fixture
def judged(store):
    """Return a function that stores a run with the result of one check, which must fail."""

    def judge(builder, name):
        check = load_check(name)
        result = replace(check.judge(builder.recording), rank=check.rank, anomaly=check.anomaly)
        assert result.result == "fail"
        return store(builder, {"verdict": "fail", "why": result.why, "checks": {name: result}})

    return judge


@pytest.mark.thorough
def test_a_count_of_requests_beside_damage_covers_the_duration_and_says_so(simulated):
    run = simulated("""
        seed = 1
        duration = "1500ms"
        grace = "500ms"
        workload.rate = 50
        system.pattern = "single"
        expect.thresholds = ["availability > 10%"]
        faults = [{ kind = "crash", target = "n1", at = "1s", duration = "100ms", disk = "wipe" }]
    """)
    counted = re.search(r"\d+ of (\d+) requests (.*)", screen_of(run).answer)
    assert failed_checks(run)
    sent = [row for row in run.recording.operations if row.type == "invoke" and not (row.probe or row.final)]
    assert int(counted[1]) == sum(row.time < 1_500_000_000 for row in sent)
    assert "1.5 s" in counted[2]


def test_an_invariant_that_failed_beside_damage_is_told_with_its_reason(store):
    damage = [{"amount": 6, "unit": "row", "effect": "still locked"}]
    checks = {
        "no-in-doubt-transactions": {"result": "fail", "rank": 2, "damage": damage},
        "valid-transitions": {"result": "fail", "rank": 1, "claim": "n3 prepared c1 after its rollback."},
    }
    gate = screen_of(store(RunBuilder().call(0, 1), {"verdict": "fail", "why": "", "checks": checks})).gate
    assert {line.name: line.value for line in gate}["valid-transitions"] == "n3 prepared c1 after its rollback"


def test_an_exit_is_a_step_at_its_time_and_its_error_is_told_once(judged):
    builder = RunBuilder(**SERVICE).call(0, 1)
    builder.event(578, "n1", "exited", role="runner", status=1, expected=False, error="index is full")
    screen = screen_of(judged(builder, "progress"))

    assert screen.steps[-1].when == "0.578 s"
    assert " ".join([screen.answer, *(step.text for step in screen.steps)]).count("index is full") == 1


def test_a_request_that_still_failed_is_a_step_at_the_end_of_the_wait(judged):
    builder = RunBuilder(**SERVICE).call(0, 1)
    unserved = [{"node": "n1", "kind": "read", "error": "net-timeout", "is_required": True}]
    wait = {"since_ns": 5000 * MS, "until_ns": 7000 * MS, "timeout_ns": 2000 * MS}
    builder.event(7000, "runner", "not_recovered", role="runner", unserved=unserved, **wait)

    assert screen_of(judged(builder, "progress")).steps[-1].when == "7.000 s"


@pytest.mark.parametrize(("delta", "total"), [(4, 3), (-4, -3)])
def test_a_wrong_counter_shows_its_value_and_the_acknowledged_sum(judged, delta, total):
    builder = RunBuilder(1, workload="pn-counter", **SERVICE)
    for number in range(3):
        builder.call(100 * number, 1, f="add", value=delta)
    builder.call(9000, 1, value=total, final=True)

    step = screen_of(judged(builder, "durability")).steps[-1]

    assert re.findall(r" (-?\d+)", step.text) == [str(total), str(3 * delta)]


@pytest.mark.parametrize(("on_n1", "gone_count"), [([1, 2], 0), ([1], 1), ([], 2)])
def test_writes_that_their_node_still_has_are_told_from_those_that_are_gone(judged, on_n1, gone_count):
    builder = RunBuilder(3, workload="g-set", paging="none", **SERVICE)
    for element in (1, 2):
        builder.call(100 * element, 1, f="add", value=element)
    for node, elements in {"n1": on_n1, "n2": [], "n3": []}.items():
        builder.call(60_000, 1, node=node, value=elements, final=True)

    damages = [anomaly.damage for anomaly in found_anomalies(judged(builder, "durability"))]

    assert sum(damage.amount for damage in damages) == 2
    assert sum(damage.amount for damage in damages if damage.effect == "lost") == gone_count


def test_the_row_of_every_built_in_check_says_what_its_failure_means():
    """The words are the check's own, and not those of a base class, and they fit beside its name."""
    for classes in (CLASSES, *CLASSES_BY_DATA_TYPE.values()):
        for name, reference in classes.items():
            violation = vars(registry.load(reference)).get("violation", "")
            assert len(violation.split()) >= 3, name
            assert len(f"✗ {name}  {violation}") <= 80, name


@pytest.mark.parametrize("count", [1, 3, 4])
def test_each_failed_check_has_a_finding_or_is_named_with_the_others(store, count):
    names = ["no-minority-progress", "leader-agreement", "snapshot-isolation", "own.py"][-count:]
    checks = {name: {"result": "fail", "rank": 2, "claim": f"Something broke {name}."} for name in names}
    gate = screen_of(store(RunBuilder().call(0, 1), {"verdict": "fail", "why": "", "checks": checks})).gate
    for name in names:
        [line] = [line for line in gate if line.name == name or name in line.value.split(", ")]
        assert line.name != name or len(line.value.split()) >= 3
