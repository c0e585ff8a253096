"""A report leads with the worst harm, blames a fault that came before it, and names no promise for a lost write.

Each test builds the recording of a service by hand, with times in milliseconds, and lets chaosctl judge it.
"""

import io
import re

import msgspec
import pytest
from rich.console import Console

from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.decide import judge
from chaosctl.experiment.guarantees import promised_checks
from chaosctl.experiment.model import ExpectTable
from chaosctl.reports.details.blame import blame_of
from chaosctl.reports.details.evidence import explain_checks
from chaosctl.reports.html import page
from chaosctl.reports.summary.summary import summary_of
from chaosctl.reports.terminal import screen
from tests.analysis.metrics.run_builder import MS, RunBuilder

END_MS = 60_000
FINAL_MS = END_MS + 60_000
NODES = ("n1", "n2")


def service(workload="key-value", **info):
    info = {"leader_event": None, "subject_kind": "service"} | info
    return RunBuilder(2, pattern="", workload=workload, end_ms=END_MS, recovery_timeout_ns=1000 * MS, **info)


@pytest.fixture
def judged(store):
    def judge_and_store(builder, *more_checks):
        recording = builder.recording
        recording.faults.sort(key=lambda row: row.time)
        checks = [*promised_checks(recording.info.workload, recording.info.contract.promises), *more_checks]
        checks.append("durability")
        contract = msgspec.structs.replace(recording.info.contract, optional_checks=("durability",))
        recording.info = msgspec.structs.replace(recording.info, contract=contract)
        verdict = judge(recording, ExpectTable(), checks, measure_all(recording))
        return store(builder, msgspec.to_builtins(verdict))

    return judge_and_store


def history(builder, text):
    """Add operations on key 0, such as "100 n1 w1; 200 n2 r1; end n1 r2". "r" alone finds nothing."""
    for operation in text.split(";"):
        at, node, what = operation.split()
        f, value = "write" if what[0] == "w" else "read", int(what[1:]) if what[1:] else None
        at_ms = FINAL_MS + len(builder.recording.operations) * 10 if at == "end" else int(at)
        builder.call(at_ms, 5, node=node, f=f, value=[0, value], final=at == "end")
    return builder


def reasons(run):
    return " ".join(summary_of(run).reasons + summary_of(run).doubts)


WRITTEN = "100 n1 w1; 200 n2 r1; 1200 n1 w2"
LOST_IN_PARTITION = f"{WRITTEN}; 1300 n2 r1; 1400 n1 r2; 2500 n1 r1; 5000 n1 r1; end n1 r1; end n2 r1"
ONLY_STALE = f"{WRITTEN}; 1300 n2 r1; 2500 n2 r2; end n1 r2; end n2 r2"
LOST_IN_CRASH = f"{WRITTEN}; 2500 n2 r2; 5000 n1 r1; end n1 r1; end n2 r1"


def with_faults(builder, **crash_keys):
    builder.fault(1000, 2000, "partition", name="split")
    return builder.fault(4000, 4200, "crash", name="crash-all", targets=list(NODES), keys=crash_keys)


@pytest.mark.thorough
def test_lost_writes_come_before_the_stale_read(judged):
    run = judged(with_faults(history(service(), LOST_IN_PARTITION)))
    summary = summary_of(run)
    assert summary.reasons[0].endswith("1 acknowledged write is lost. n1 acknowledged it during split.")
    assert summary.reasons[1] == "Also failed: linearizable"
    assert "1 acknowledged write lost" in summary.consistency.value
    assert summary.fault.value.startswith("split: ")
    assert summary.rows[0].value in page.render(run)


def test_a_fault_is_not_blamed_for_a_write_that_another_may_have_lost(judged):
    builder = service().call(50, 5, node="n1", f="write", value=[1, 7])  # No client reads this key until the end.
    history(builder, LOST_IN_PARTITION)
    for node in NODES:
        builder.call(FINAL_MS + 1000, 5, node=node, f="read", value=[1, None], final=True)
    sentence = summary_of(judged(with_faults(builder))).sentence
    assert re.search(r"so at least 1 acknowledged write was lost \((at least )?2 in the whole run\)", sentence)


@pytest.mark.parametrize(("written_ms", "sentence"), [(FINAL_MS - 100, None), (5000, "write is lost on n2.")])
def test_a_replica_that_lags_has_lost_nothing_unless_it_stays_behind(judged, written_ms, sentence):
    run = judged(history(service(), f"100 n1 w1; {written_ms} n1 w2; end n1 r2; end n2 r1"))
    assert (sentence in reasons(run)) if sentence else ("lost" not in reasons(run))


@pytest.mark.rows(quick=6)
@pytest.mark.parametrize("workload", ["key-value", "g-set", "g-counter"])
@pytest.mark.parametrize(("leaders", "is_lost"), [(["n1"], False), (["n2"], True), (["n1", "n2"], True), ([], True)])
def test_a_write_that_the_only_leader_has_is_missing_on_a_replica_and_not_lost(judged, workload, leaders, is_lost):
    builder = service(workload, leader_event="became_leader")
    for term, node in enumerate(leaders, 1):
        builder.event(term, node, "became_leader", term=term)
    if workload == "key-value":
        history(builder, "100 n1 w1; 200 n1 w2; end n1 r2; end n2 r1")
    else:
        builder.call(100, 5, node="n1", f="add", value=1)
        for node, value in zip(NODES, ([1], []) if workload == "g-set" else (1, 0), strict=True):
            builder.call(FINAL_MS, 5, node=node, f="read", value=value, final=True)

    run = judged(builder, {"key-value": "linearizable", "g-set": "set-full", "g-counter": "counter-bounds"}[workload])
    consistency = summary_of(run).consistency
    effect = "lost" if is_lost else "on the leader, but missing on n2"
    assert consistency.result == "fail"
    assert consistency.value.removeprefix("at least ").startswith(f"1 acknowledged write {effect}")
    assert run.metrics.find("lost-writes").value == int(is_lost)


def test_a_message_that_came_twice_is_the_first_answer(judged):
    builder = service("queue").call(100, 5, f="enqueue", value=1)
    for at_ms, value in [(200, 1), (300, 1), (400, None)]:
        builder.call(at_ms, 5, f="dequeue", value=value)
    summary = summary_of(judged(builder))
    assert summary.consistency.value.startswith("1 message delivered more than once")
    assert "set a promise in [expect]: at-least-once, " in summary.reasons[-1]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("info", "promises"),
    [
        ({}, "eventual, cache, no-fsync, no-power-safety, saves-at-stop, no-durability"),
        (
            {"promises": ("no-fsync", "no-power-safety"), "leader_event": "became_leader"},
            "eventual, cache, saves-at-stop, no-durability, stale-leader, no-failover",
        ),
    ],
    ids=["no leader", "a leader and two promises"],
)
def test_a_failure_names_the_promises_that_the_file_may_still_set(judged, info, promises):
    run = judged(with_faults(history(service(**info), ONLY_STALE)))
    assert summary_of(run).reasons[-1] == f"If this is by design, set a promise in [expect]: {promises}."


@pytest.mark.thorough
@pytest.mark.parametrize(
    "operations",
    [LOST_IN_PARTITION, LOST_IN_CRASH, "100 n1 w1; 200 n1 w2; end n1 r2; end n2 r1"],
    ids=["in a partition", "in a crash", "only the leader has it"],
)
def test_no_promise_is_named_for_a_lost_write(judged, operations):
    builder = service(leader_event="became_leader").event(1, "n1", "became_leader", term=1)
    run = judged(with_faults(history(builder, operations)))
    assert run.verdict.verdict == "fail"
    assert "promise" not in reasons(run)


@pytest.mark.parametrize(("counted_as", "is_named"), [(["lost-writes"], False), ([], True)])
def test_no_promise_is_named_for_a_loss_that_only_a_check_has_seen(store, counted_as, is_named):
    damage = {"amount": 1, "unit": "message", "effect": "gone", "counted_as": counted_as}
    check = {"result": "fail", "why": "So.", "damage": [damage]}
    verdict = {"verdict": "fail", "as_expected": False, "checks": {"total-queue": check}}
    assert ("promise" in reasons(store(service("queue"), verdict))) == is_named


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("operations", "promise", "crash_keys", "is_allowed"),
    [
        (LOST_IN_CRASH, "no-durability", {"signal": "TERM"}, True),
        (LOST_IN_CRASH, "saves-at-stop", {}, True),
        (LOST_IN_CRASH, "saves-at-stop", {"signal": "TERM"}, False),
        (LOST_IN_CRASH, "no-fsync", {}, False),
        (LOST_IN_PARTITION, "no-durability", {}, False),
    ],
)
def test_no_check_fails_for_a_loss_that_a_promise_allows(judged, operations, promise, crash_keys, is_allowed):
    builder = with_faults(history(service(promises=(promise,)), operations), **crash_keys)
    result = judged(builder).verdict
    assert (list(result.waived) if is_allowed else result.violated) == ["linearizable", "durability"]


@pytest.mark.thorough
@pytest.mark.parametrize(
    "operations",
    [
        "100 n1 w1; 200 n1 w3; 300 n2 r1; 400 n2 r3; 1200 n1 w2; 2500 n2 r2; 5000 n1 r3; end n1 r3; end n2 r3",
        f"{WRITTEN}; 2500 n2 r2; 5000 n1 r1; 5100 n1 r9; end n1 r1; end n2 r1",
    ],
    ids=["stale before the crash", "invented after it"],
)
def test_an_allowed_loss_excuses_no_other_anomaly_of_its_key(judged, operations):
    builder = with_faults(history(service(promises=("no-durability",)), operations))
    assert judged(builder).verdict.violated == ["linearizable"]


@pytest.mark.parametrize(
    ("changes", "cause"),
    [
        (["emptied", "renamed-back", "restored"], "the directory was not fsynced"),
        (["removed", "restored"], "the directory was not fsynced"),
        (["restored", "emptied"], "the content was not fsynced"),
        (["removed"], "both the file and its directory"),
    ],
)
def test_the_missing_fsync_is_named(judged, changes, cause):
    builder = with_faults(history(service(), LOST_IN_CRASH), disk="lose-unsynced")
    for how in changes:
        builder.event(4300, "n1", "file_reverted", role="runner", file=how, how=how)
    text = reasons(judged(builder))
    assert cause in text
    assert text.count("The power cut") == 1


@pytest.mark.parametrize(
    ("reads", "blame", "advice"),
    [
        ("500 n1 1; 600 n2 1; 700 n1 0; 800 n2 0", "before any fault.", ""),
        ("500 n1 1; 600 n2 0; 2500 n1 1; 5000 n1 0", "after crash-all.", ""),  # n2 was only behind.
        ("1500 n1 1; 1600 n2 0; 2500 n2 0; 5000 n2 0; 5100 n1 1", "after split.", "`settle`"),  # They have diverged.
    ],
)
def test_the_blamed_fault_began_before_the_loss_was_seen(judged, reads, blame, advice):
    builder = service("g-set").call(100, 5, f="add", value=1)
    last = {}
    for read in reads.split(";"):
        at_ms, node, count = read.split()
        last[node] = [1] * int(count)
        builder.call(int(at_ms), 5, node=node, value=last[node])
    for number, node in enumerate(NODES):
        builder.call(FINAL_MS + 10 * number, 5, node=node, value=last[node], final=True)

    run = judged(with_faults(builder))
    check = run.verdict.checks["set-full"]
    assert check.why.endswith(f"The anomaly appeared {blame}")
    assert any("was killed" in evidence.text for evidence in check.evidence) == ("crash" in blame)
    assert [word for word in ("promise", "`settle`") if word in reasons(run)] == [advice] * bool(advice)


def test_the_first_screen_names_the_blamed_one_of_many_steps(judged):
    builder = service("g-counter", waits_for_recovery=True).call(100, 5, f="add", value=1).call(2300, 5, value=0)
    for number in range(1, 30):
        builder.fault(1000 * number, 1000 * number + 200, "pause", name=f"pause-{number}", targets=["n1"])
        builder.event(1000 * number + 500, "", "step_ended", "runner", fault=f"pause-{number}", has_recovered=True)
    run = judged(builder.call(FINAL_MS, 5, value=1, final=True))
    output = io.StringIO()
    screen.render(run, Console(file=output, width=100))
    assert "pause-2: n1 is paused" in output.getvalue()
    assert "pause-20" not in output.getvalue()


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("is_slow", "sentence"),
    [
        (lambda at_ms, _node: at_ms > 4000, "But latency stayed high after crash-all: the median was 352 ms"),
        (lambda at_ms, _node: at_ms > 1000, "But latency stayed high after split:"),
        (lambda at_ms, node: at_ms > 4000 and node == "n2", "But latency at n2 stayed high after crash-all:"),
        (lambda at_ms, _node: 1000 < at_ms < 20_000, None),  # It took long, but it recovered.
    ],
)
def test_a_pass_tells_of_latency_that_stays_high(judged, is_slow, sentence):
    builder = service("echo")
    for at_ms in range(0, 40_000, 20):
        node = "n2" if at_ms % 60 == 0 else "n1"
        builder.call(at_ms, 352 if is_slow(at_ms, node) else 2, node=node, f="echo", value="a")
    run = judged(with_faults(builder))
    assert run.verdict.verdict == "pass"
    assert (sentence in reasons(run)) if sentence else ("latency" not in reasons(run))


def test_a_failed_restart_blames_its_step_and_the_page_folds_the_harmless_ones(judged):
    builder = service("echo", waits_for_recovery=True).call(100, 5, f="echo", value="a")
    for number in range(1, 11):
        builder.fault(1000 * number, 1000 * number + 200, "crash", name=f"crash-{number}", targets=list(NODES))
        builder.event(1000 * number + 500, "", "step_ended", "runner", fault=f"crash-{number}", has_recovered=True)
    for node in NODES:
        builder.event(10_300, node, "exited", "runner", status=2, expected=False, was_starting=True, incarnation=10)
    run = judged(builder, "progress")
    assert "n2 exited too. The last fault was crash-10." in reasons(run)
    assert summary_of(run).fault.value.startswith("crash-10: ")
    assert "8 earlier faults" in page.render(run)


def test_a_later_harmless_fault_does_not_take_the_blame_for_a_crash(judged):
    builder = history(service(), "100 n1 w1; 900 n1 w2; 2000 n1 r1; 2100 n2 r1; end n1 r1; end n2 r1")
    builder.fault(200, 300, "pause", name="earlier", targets=["n2"]).fault(1000, 1200, targets=list(NODES))
    summary = summary_of(judged(builder.fault(1500, 1600, "pause", name="later", targets=["n2"])))
    assert [summary.fault.text.count(word) for word in ("earlier", "crash", "later", "not proven")] == [1, 1, 1, 1]
    assert not blame_of(summary.run).causes


def test_a_threshold_that_was_missed_before_the_fault_does_not_blame_it(store):
    builder = RunBuilder().call(100, 50).call(1100, 50).fault(1000, 2000, targets=["n1"])
    missed = {"metric": "latency-p50", "max": 10, "value": 50, "result": "fail"}
    assert "n1" not in summary_of(store(builder, {"verdict": "fail", "thresholds": [missed]})).fault.text


STALE_IN_PARTITION = f"{WRITTEN}; 1300 n2 r1"
ALL_GONE = "5000 n1 r; 5100 n2 r; end n1 r; end n2 r"


def answers(run):
    """Return the harm and the names of its faults, as the first screen has them."""
    rows = [row for row in summary_of(run).rows if row.name in ("consistency", "fault")]
    return [re.findall(r"([\w-]+): ", row.value) if row.name == "fault" else row.value.split()[-1] for row in rows]


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("later", ["2500 n1 r2", "2500 n1 w3; 2600 n2 r3"], ids=["read again", "overwritten"])
def test_a_stale_read_does_not_date_a_loss(judged, later):
    run = judged(with_faults(history(service(), f"{STALE_IN_PARTITION}; {later}; {ALL_GONE}")))
    assert answers(run) == ["lost", ["crash-all"], "stale", ["split"]]
    evidence = {each.name: " ".join(each.lines()) for each in explain_checks(run)}
    assert "n1 served a read without it at 5.005 s" in evidence["lost-writes"]
    assert "n2 served a read without it at 1.305 s" in evidence["stale-reads"]


def test_a_loss_that_no_read_can_date_has_candidates(judged):
    run = judged(with_faults(history(service(), "100 n1 w1; 200 n2 r1; end n1 r; end n2 r")))
    assert answers(run)[-1] == ["split", "crash-all"]
    assert summary_of(run).fault.note == "cause not proven"
