"""The load of an open loop: stages, Poisson arrivals, and retries of reads. The expected values are arithmetic."""

from collections import Counter
from itertools import islice, pairwise
from random import Random
from statistics import mean, variance

import pytest

from chaosctl.experiment.load import load
from chaosctl.experiment.model import WorkloadTable
from chaosctl.experiment.toml.dump import dump
from chaosctl.recording.calls import calls_of, workload_calls
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.workloads.arrivals import arrival_times
from chaosctl.support.errors import BadInput
from chaosctl.support.units import NS_PER_MS, NS_PER_S

SINGLE = """
name = "load"
duration = "4s"
grace = "1s"
seed = 1
system = { pattern = "single", nodes = 1 }
"""

PAUSE = """
[[faults]]
kind = "pause"
target = "n1"
at = "1s"
duration = "2s"
"""


def due_times_ns(run):
    return [call.due_ns for call in workload_calls(run.finished.recording)]


@pytest.mark.thorough
@pytest.mark.parametrize("burst", [1, 2])
def test_stages_change_the_rate_linearly_and_the_last_rate_stays(simulate, burst):
    stages = '{ duration = "2s", rate = 200 }, { duration = "0s", rate = 0 }, { duration = "1s", rate = 0 }'
    run = simulate(
        f'{SINGLE}workload = {{ rate = 0, burst = {burst}, stages = [{stages}, {{ duration = "1s", rate = 80 }}] }}'
    )

    by_second = Counter(time_ns // NS_PER_S for time_ns in due_times_ns(run))
    assert [by_second[second] for second in range(5)] == pytest.approx([50, 150, 0, 40, 80], abs=3 * burst)
    assert run.verdict == "pass"
    assert run.metric("downtime") == 0, "a time without load is no outage"


def test_a_load_that_falls_to_zero_ends(simulate):
    run = simulate(SINGLE + 'workload = { rate = 100, stages = [{ duration = "2s", rate = 0 }] }')

    assert len(due_times_ns(run)) == 100
    assert run.verdict == "pass"


@pytest.mark.thorough
@pytest.mark.parametrize(("arrivals", "dispersion"), [("even", 0), ("poisson", 1)])
def test_only_poisson_arrivals_have_a_variance_equal_to_their_mean(arrivals, dispersion):
    times_ns = islice(arrival_times(WorkloadTable(arrivals=arrivals), 200, Random(1)), 21_000)

    by_window = Counter(time_ns // (20 * NS_PER_MS) for time_ns in times_ns)
    counts = [by_window[window] for window in range(5000)]
    assert mean(counts) == pytest.approx(4, rel=0.03)
    assert variance(counts) / mean(counts) == pytest.approx(dispersion, abs=0.07)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("arrivals", "same_share"), [("even", 0), ("poisson", 1 / 3)])
def test_only_poisson_users_choose_their_nodes_independently(simulate, arrivals, same_share):
    run = simulate(SINGLE + f'workload = {{ rate = 150, arrivals = "{arrivals}" }}', overrides=["system.nodes=3"])

    nodes = [call.node for call in workload_calls(run.finished.recording)]
    assert mean(one == other for one, other in pairwise(nodes)) == pytest.approx(same_share, abs=0.06)
    assert [nodes.count(node) / len(nodes) for node in ("n1", "n2", "n3")] == pytest.approx([1 / 3] * 3, abs=0.06)


def test_burst_of_poisson_users_still_goes_to_different_nodes(simulate):
    run = simulate(SINGLE + 'workload = { rate = 30, arrivals = "poisson", burst = 3 }', overrides=["system.nodes=3"])

    calls = workload_calls(run.finished.recording)
    assert len({(call.due_ns, call.node) for call in calls}) == len(calls) > 50


def test_only_reads_are_retried_after_a_pause_that_doubles(simulate):
    workload = 'workload = { rate = 20, timeout = "100ms", retries = 2, backoff = "50ms" }'
    run = simulate(SINGLE + workload + PAUSE)

    calls = calls_of(run.finished.recording)
    retries = [call for call in calls if call.invoked.probe]
    assert {call.invoked.f for call in retries} == {"read"}
    first = next(call for call in calls if call.invoked.f == "read" and not call.has_result)
    # The timeout and 50 ms, then the timeout and 100 ms. A third retry would follow after the timeout and 200 ms.
    delays_ms = {(call.due_ns - first.due_ns) / NS_PER_MS for call in retries}
    assert delays_ms & {150, 350, 650} == {150, 350}


@pytest.mark.thorough
def test_retries_change_neither_availability_nor_the_length_of_an_outage(simulate):
    experiment = SINGLE + 'workload = { rate = 50, timeout = "200ms" }' + PAUSE
    without = simulate(experiment)
    with_retries = simulate(experiment, overrides=["workload.retries=20"])

    assert with_retries.outcomes("read").count("ok") > without.outcomes("read").count("ok")
    assert with_retries.metric("availability") == without.metric("availability") == pytest.approx(0.55, abs=0.02)
    for metric in ("downtime", "throughput", "latency-max"):
        assert with_retries.metric(metric) == without.metric(metric)


def test_the_keys_of_the_load_survive_the_saved_experiment():
    keys = 'rate = 0, stages = [{ duration = "0s", rate = 5 }], arrivals = "poisson", retries = 1, backoff = "1s"'
    experiment = load(f"{SINGLE}workload = {{ {keys} }}", catalogue())

    assert load(dump(experiment), catalogue()) == experiment


@pytest.mark.parametrize(
    ("pattern", "keys", "key", "problem"),
    [
        ("single", 'stages = [{ duration = "1s", rate = 5 }]', "stages", "needs `rate`"),
        ("single", 'rate = 1, stages = [{ duration = "5s", rate = 5 }]', "stages", "take 5 s, but the workload runs"),
        ("single", 'arrivals = "poisson", clients = 3', "arrivals", "needs `rate`"),
        ("single", "retries = 1, clients = 3", "retries", "needs `rate`"),
        ("single", 'rate = 1, backoff = "1s"', "backoff", "needs `retries`"),
        ("single", "rate = 1, retries = 1, options = { reads = 0.0 }", "retries", "sends none"),
        ("leader-workers", "rate = 1, retries = 1", "retries", "sends none"),
        ("single", 'retries = 1, script = [{ at = "0s", node = "n1", f = "read", value = 1 }]', "retries", "script"),
    ],
)
def test_a_key_that_would_be_ignored_is_an_error_with_its_line(pattern, keys, key, problem):
    text = f'duration = "4s"\nsystem = {{ pattern = "{pattern}" }}\nworkload = {{ {keys} }}'
    with pytest.raises(BadInput) as raised:
        load(text, catalogue())

    [error] = raised.value.diagnostics
    assert (error.line, error.path) == (3, f"workload.{key}")
    assert problem in error.what
