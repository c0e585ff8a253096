"""A command takes effect at some moment while it runs. No number and no verdict may assume which."""

from random import Random

import pytest

from chaosctl.analysis.verdict.decide import judge
from chaosctl.experiment.model import ExpectTable
from chaosctl.recording.files.measurements import MeasuredMetric, MeasuredValue, RunMetrics
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.support.errors import ExitCode
from tests.analysis.game_days import UNAVAILABLE, GameDay, at_most
from tests.analysis.metrics.run_builder import END_MS, MS

START, END = (1000, 4000), (6000, 7500)
POLL_MS = 100


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(4))
def test_slow_commands_change_the_availability_of_no_phase(seed):
    random = Random(seed)
    run = GameDay().command(START, END).outage(random.uniform(*START), random.uniform(*END))
    metrics = run.metrics()
    by_phase = [metrics.find("availability", phase=phase).value for phase in ("before", "faults", "after")]
    assert by_phase == [1, 0, 1]


def test_only_failures_count_for_the_fault_while_its_commands_run():
    run = GameDay().command(START, END).outage(3000, 3200)
    during = run.metric("availability", phase="faults")
    assert (during.samples, during.value) == (110, pytest.approx(100 / 110))  # 2 s of successes, and 10 failures.
    assert run.value("throughput", phase="faults") == pytest.approx(50)
    assert run.metric("availability").samples == 400


def test_a_request_that_hangs_until_end_runs_is_no_success_during_the_fault():
    run = GameDay().command((1000, 1100), (1600, 3000))
    for at_ms in range(10, 5000, 50):
        run.call(at_ms, 1650 - at_ms if 1100 < at_ms < 1650 else 2)
    assert run.value("availability", phase="faults") == 0


def failover(hit_ms: float, took_ms: float, *, is_stopped: bool) -> GameDay:
    """Return a run whose leader is stopped, or else isolated while it goes on acknowledging writes."""
    run = GameDay().command(START, END)
    run.load(lambda at_ms, node: is_stopped and node == "n1" and hit_ms <= at_ms < END[0])
    if is_stopped:
        run.event(hit_ms + POLL_MS, "n1", "leader_silent", within_ns=MS)
    return run.event(hit_ms + took_ms + POLL_MS / 2, "n2", "became_leader", term=2, within_ns=POLL_MS * MS)


@pytest.mark.parametrize("is_stopped", [True, False])
@pytest.mark.parametrize("seed", range(4))
def test_the_bounds_of_a_failover_contain_its_true_time(seed, is_stopped):
    random = Random(seed)
    took_ms = random.uniform(200, 1500)
    low_s, high_s = failover(random.uniform(*START), took_ms, is_stopped=is_stopped).metric("failover-time").bounds
    assert low_s <= took_ms / 1000 <= high_s
    assert high_s - low_s < 3.2
    assert not is_stopped or took_ms / 1000 - low_s < 0.3


def test_writes_that_an_isolated_primary_acknowledges_do_not_shorten_its_failover():
    """`start` isolates it at 1.1 s, and kills it at 3.9 s."""
    run = failover(3900, 500, is_stopped=True)
    assert run.verdict(at_most("failover-time", 2)).verdict is Verdict.UNKNOWN
    assert run.metric("failover-time").bounds[1] >= 3.3


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(("limit", "result"), [(0.5, "fail"), (2, "unknown"), (5, "pass")])
def test_a_limit_within_the_bounds_of_a_failover_is_unknown(limit, result):
    [threshold] = failover(3990, 930, is_stopped=False).verdict(at_most("failover-time", limit)).thresholds
    assert threshold.result == result
    assert ("command" in threshold.why) == (result == "unknown")


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("seed", range(4))
def test_the_bounds_of_a_recovery_contain_its_true_time(seed):
    random = Random(seed)
    ended_ms, took_ms = random.uniform(*END), random.uniform(0, 1500)
    low_s, high_s = GameDay().command(START, END).outage(4000, ended_ms + took_ms).metric("recovery-after-fault").bounds
    assert low_s <= took_ms / 1000 <= high_s


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize("seed", range(4))
def test_the_bounds_of_the_downtime_after_faults_contain_its_true_time(seed):
    random = Random(seed)
    ended_ms, took_ms = random.uniform(*END), random.uniform(100, 1500)
    run = GameDay().command(START, END).outage(4000, ended_ms + took_ms)
    low_s, high_s = run.metric("downtime", phase="after").bounds
    assert low_s <= took_ms / 1000 <= high_s


@pytest.mark.thorough
def test_the_outage_during_the_retries_of_end_fails_no_limit_on_recovery():
    attempts = [(3000, 3100), (4000, 4100), (5000, 5100)]
    run = GameDay().command((1000, 1100), *attempts, failing=attempts[:2]).outage(1100, 5100)
    assert run.value("recovery-after-fault") == 0
    assert run.verdict(at_most("recovery-after-fault", 1)).verdict is Verdict.UNKNOWN
    assert run.verdict(at_most("recovery-after-fault", 3)).verdict is Verdict.PASS


@pytest.mark.thorough
@pytest.mark.parametrize(("node", "expected"), [("n1", Verdict.UNKNOWN), ("n2", Verdict.PASS)])
def test_a_command_that_changes_nothing_passes_only_if_it_spares_the_leader(node, expected):
    assert GameDay().command(START, END, node=node).load().verdict(at_most("downtime", 1)).verdict is expected


def test_a_node_that_always_refuses_an_operation_shows_no_effect():
    run = GameDay().command(START, END).load()
    for at_ms in range(5, END_MS, 500):
        run.call(at_ms, 1, node="n1", refused_by={"n3": at_ms * MS})
    assert run.verdict(at_most("downtime", 1)).cause == "unseen/stop"


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("change", ["failure", "poll", "latency"])
def test_any_change_shows_that_a_command_had_an_effect(change):
    run = GameDay().command(START, END).load()
    if change == "failure":
        run.call(5000, 1, UNAVAILABLE, node="n3", f="write", probe=True)
    elif change == "poll":
        run.event(5000, "n1", "leader_silent").event(5200, "n1", "leader_confirmed")
    else:
        run.call(500, 2).call(5000, 50)
    assert run.verdict(at_most("downtime", 1)).verdict is Verdict.PASS


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("expected", ["pass", "unknown"])
def test_a_fault_that_was_not_undone_blames_nobody_and_never_exits_with_0(expected):
    run = GameDay().command(START, END, failing=[END]).outage(4000, END_MS)
    verdict = run.verdict(at_most("downtime", 1), checks=["progress"], verdict=expected)
    assert (verdict.verdict, verdict.exit_code) == (Verdict.UNKNOWN, ExitCode.UNKNOWN)
    assert verdict.why.startswith("n1 may still be affected")
    assert run.value("recovery-after-fault") is None


def test_a_loss_of_data_still_fails_beside_a_fault_that_was_not_undone():
    run = GameDay().command(START, END, failing=[END]).load()
    metrics = RunMetrics({"lost-writes": MeasuredMetric(unit="writes", better="lower", values=[MeasuredValue(3, 100)])})
    verdict = judge(run.recording, ExpectTable(thresholds=[at_most("lost-writes", 0)]), [], metrics)
    assert verdict.verdict is Verdict.FAIL
    assert verdict.why.startswith("n1 may still be affected")
