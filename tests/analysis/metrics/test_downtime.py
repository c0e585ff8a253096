"""`downtime` against outages of known length. It must describe the system, whatever the clients do."""

import random
import re

import pytest

from chaosctl.analysis.metrics.degradation import degraded_periods
from chaosctl.analysis.metrics.downtime import Downtime
from chaosctl.analysis.metrics.metric import Observed
from chaosctl.analysis.metrics.outage_estimate import notable_outages
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import Threshold
from tests.analysis.metrics.known_outages import Fault, Request, record
from tests.analysis.metrics.run_builder import MS, RunBuilder


def close_to(seconds):
    return pytest.approx(seconds, rel=0.15, abs=0.1)


def modelled(down_until, *, seed=0, timeout_ms=1000, holds=False):
    """Return 6 s of a store with three nodes, which refuses or `holds` an operation until `down_until` says.

    That function gets the time in ms, the kind of operation, the node and a key from 0 to 9.
    """
    draw = random.Random(seed)
    requests = []
    for number in range(300):
        at_ms, node = (number + draw.random()) * 20, f"n{number % 3 + 1}"
        [f] = draw.choices(["read", "write", "cas"], [5, 4, 1])
        took_ms = 2 * draw.lognormvariate(0, 0.3) + draw.choices([0, 15], [98, 2])[0]
        request = Request(at_ms, took_ms, f, node)
        if until_ms := down_until(at_ms, f, node, draw.randrange(10)):
            request = request._replace(took_ms=took_ms + until_ms - at_ms) if holds else request.failed()
        requests.append(request)
    return record(requests, [Fault(900, 900, "pause")], timeout_ms)


def between(start_ms, end_ms, affects=lambda _f, _node, _key: True):
    return lambda at_ms, *operation: end_ms if start_ms <= at_ms < end_ms and affects(*operation) else 0


def downtime(run):
    return Downtime().measure(Observed(run.recording))[0]


def judged(run, **threshold):
    [result] = judge_thresholds([Threshold(metric="downtime", **threshold)], run.metrics(), run.recording)
    return result


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("is_closed_loop", [False, True])
@pytest.mark.parametrize(("write_every_ms", "result"), [(2000, "unknown"), (200, "pass")])
def test_a_limit_does_not_pass_on_reads_alone(is_closed_loop, write_every_ms, result):
    run = RunBuilder(is_closed_loop=is_closed_loop, read_only=("read",))
    for at_ms in range(0, 10_000, 50):
        run.call(at_ms, 5, f="read" if at_ms % write_every_ms else "checkout")

    assert judged(run, max=0.5).result == result
    assert judged(run, max=0.5, f="read").result == "pass"


# Outages that are planted in simulated systems.

PLANTED = {
    "crash": ('pattern = "single", nodes = 1', 'kind = "crash", target = "n1", restart_after = "700ms"', 0.7),
    "pause": ('pattern = "single", nodes = 1', 'kind = "pause", target = "n1", duration = "1500ms"', 1.5),
    "quorum": ('pattern = "quorum-register"', 'kind = "pause", target = ["n1", "n2"], duration = "1s"', 1),
    "follower": ('pattern = "raft"', 'kind = "pause", target = "follower", duration = "1500ms"', 0),
    "leader": ('pattern = "raft", options.election_timeout_min = "300ms"', 'kind = "pause", target = "leader"', None),
    "split": ('pattern = "multi-paxos"', 'kind = "partition", groups = [["leader"], ["rest"]]', None),
    "standby": ('pattern = "leader-workers", nodes = 5', 'kind = "crash", target = "leader"', None),
}
"""The system, its fault, and the true downtime. None stands for the time until the next leader says that it leads."""

CLIENTS = [(50, "100ms"), (50, "5s"), (150, "1s")]


def planted(name):
    system, fault, _ = PLANTED[name]
    return f'duration = "3s"\ngrace = "500ms"\nsystem = {{ {system} }}\nfaults = [{{ at = "1300ms", {fault} }}]'


@pytest.mark.rows(ci=2)
@pytest.mark.thorough
@pytest.mark.parametrize(("name", "rate", "timeout"), [(name, *clients) for name in PLANTED for clients in CLIENTS])
def test_every_client_measures_the_planted_outage(simulate, name, rate, timeout):
    run = simulate(planted(name), 1, [f"workload.rate={rate}", f"workload.timeout={timeout}"])
    true_s = PLANTED[name][-1]
    assert run.metric("downtime") == close_to(run.metric("failover-time") if true_s is None else true_s)
    if true_s is None:
        assert run.finished.metrics.find("downtime").upper_bound >= run.metric("failover-time")


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("name", "clients", "limit", "verdict"),
    [
        ("crash", "rate=2", "500ms", "fail"),
        ("crash", "rate=2", "900ms", "pass"),
        ("standby", "clients=3", "600ms", "pass"),
    ],
)
def test_a_threshold_between_the_bounds_names_a_rate_that_decides_it(simulate, name, clients, limit, verdict):
    text = f'{planted(name)}\nexpect.thresholds = [{{ metric = "downtime", max = "{limit}" }}]'
    [vague] = simulate(text, 1, [f"workload.{clients}"]).finished.verdict.thresholds
    assert vague.result == "unknown"

    [rate] = re.findall(r"Set workload.rate = (\S+)\.$", vague.why)
    assert simulate(text, 1, [f"workload.rate={rate}"]).verdict == verdict


@pytest.mark.thorough
def test_an_overload_that_ends_only_with_the_load_is_a_lower_bound(simulate):
    metrics = simulate("capacity/retry-storm", overrides=["duration=7s"]).finished.metrics
    assert [metrics.find(name).is_lower_bound for name in ("downtime", "recovery-after-fault")] == [True, True]


# Outages of a model, whose every operation is known.


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("dead_keys", [2, 5, 8])
@pytest.mark.parametrize("seed", range(3))
def test_a_dead_shard_is_a_share_over_a_period(dead_keys, seed):
    run = modelled(between(1000, 4000, lambda _f, _node, key: key < dead_keys), seed=seed)
    [period] = degraded_periods(run.recording)
    assert downtime(run).value == 0
    assert len(period.unserved) / period.due_count == pytest.approx(dead_keys / 10, abs=0.1)
    assert (period.end_ns - period.start_ns) / MS / 1000 == close_to(3)


@pytest.mark.thorough
def test_outages_in_quick_succession_are_counted_and_added_up():
    value = downtime(modelled(lambda at_ms, *_: 1200 <= at_ms < 4200 and at_ms % 600 < 500))
    assert (value.value, value.extra["outages"], value.extra["total_s"]) == (close_to(0.5), 5, close_to(2.5))


@pytest.mark.thorough
def test_no_rate_proves_a_downtime_of_zero():
    run = modelled(between(0, 0))
    assert [judged(run, max=limit).result for limit in (0, 0.01, 1)] == ["unknown", "unknown", "pass"]


@pytest.mark.thorough
@pytest.mark.parametrize(("is_adaptive", "overall_s"), [(True, 1.5), (False, 2)])
def test_each_fault_has_a_value_and_only_the_time_of_our_own_stop_is_left_out(is_adaptive, overall_s):
    run = modelled(lambda at_ms, *_: 1000 <= at_ms < 1500 or 3000 <= at_ms < 5000)
    for name, targets, start_ms, end_ms in [("one", ["n1"], 1000, 2000), ("two", ["n1", "n2"], 3000, 3500)]:
        run.fault(start_ms, end_ms, name=name, targets=targets, keys={"adaptive": is_adaptive})
        run.event(start_ms + 1900, "runner", "step_ended", role="runner", fault=name, has_recovered=True)
    assert downtime(run).value == close_to(overall_s)
    assert [judged(run, fault=name, max=1).result for name in ("one", "two")] == ["pass", "fail"]


def test_failed_probes_prove_an_outage_while_the_load_is_held_back():
    run = RunBuilder().fault(1000, 1100)
    for at_ms in range(0, 4000, 50):
        is_down, is_held_back = 1000 <= at_ms < 3000, 1500 <= at_ms < 3000
        if is_held_back:
            run.call(at_ms, 0, "fail:not-sent")
        run.call(at_ms, 2, "fail:temporarily-unavailable" if is_down else "ok")
        for row in run.recording.operations[-2:]:
            row.probe = is_held_back
    assert judged(run, max=1.5).result == "fail"


@pytest.mark.thorough
def test_a_later_fault_does_not_cut_an_outage_short():
    run = modelled(between(1000, 2000)).fault(1000, 1100, name="first").fault(1200, 1300, name="second")
    assert run.value("downtime", fault="first") == close_to(1)


@pytest.mark.thorough
def test_a_node_stays_cut_off_when_its_partition_changes_shape():
    run = modelled(between(1000, 4000, lambda _f, node, _key: node == "n1"))
    run.fault(1000, 2500, "partition", groups=[["n1"], ["n2", "n3"]])
    run.fault(2500, 4000, "partition", groups=[["n1"], ["n2"], ["n3"]])
    assert run.value("downtime", side="minority") == close_to(3)


@pytest.mark.thorough
def test_the_outages_of_a_recurring_fault_do_not_explain_each_other():
    run = modelled(lambda at_ms, *_: 1000 <= at_ms < 4000 and at_ms % 200 < 150)
    for at_ms in range(1000, 4000, 200):
        run.fault(at_ms, at_ms + 150)
    assert downtime(run).extra["outages"] == 15


def test_a_time_in_which_nobody_asked_is_no_proven_downtime():
    run = RunBuilder().fault(800, 1100).fault(3900, 4200)
    for at_ms in [*range(0, 1000, 20), *range(4000, 6000, 20)]:
        run.call(at_ms, 2, "fail" if 800 <= at_ms < 4200 else "ok")
    assert judged(run, max=1).result == "unknown"


@pytest.mark.thorough
def test_frequent_reads_prove_nothing_about_a_rare_kind():
    run = modelled(between(0, 0))
    assert [judged(run, f=f, max=0.3).result for f in ("read", "cas")] == ["pass", "unknown"]


def test_an_outage_of_all_kinds_is_not_named_after_the_first_that_hung():
    run = modelled(between(1000, 2000), holds=True, timeout_ms=5000).call(999, 1001, f="write").call(999, 10)
    assert [outage.f for outage in notable_outages(outages_of(run.recording).of_system)] == [""]
