"""The CPU times of a run's processes tell a busy machine from a run that saturates it by itself."""

import pytest

from chaosctl.runner.runtimes import machine_lag
from chaosctl.runner.runtimes.machine_lag import CpuTime, DelayMonitor
from chaosctl.support.units import NS_PER_MS

WINDOW_MS = 50
NODES = ("n1", "n2", "n3", "n4")


@pytest.fixture
def watched(monkeypatch):
    """Return the delays of processes on two cores that run and wait for so many milliseconds in each window."""

    def watch(times_ms, window_count=10, idle_ms=0):
        window = 0

        def cpu_times(name):
            return {name: CpuTime(*(window * each * NS_PER_MS for each in times_ms[name]))}

        monkeypatch.setattr(machine_lag, "cpu_times", cpu_times)
        monkeypatch.setattr(machine_lag, "core_count", lambda: 2)
        monkeypatch.setattr(machine_lag, "idle_ns_by_core", lambda: dict.fromkeys("01", window * idle_ms * NS_PER_MS))
        monitor = DelayMonitor(1, lambda: window * WINDOW_MS * NS_PER_MS)
        monitor.pids_by_name = lambda: {name: name for name in times_ms}
        monitor.take()
        while window < window_count:
            window += 1
            monitor.sample()
        return monitor.take()

    return watch


def test_four_nodes_that_always_want_two_cores_saturate_them_twice_over(watched):
    [saturation] = watched(dict.fromkeys(NODES, (25, 25))).saturations
    assert saturation.load == 2


@pytest.mark.parametrize(("waited_ms", "is_saturated"), [(5, False), (20, True)])
def test_many_nodes_saturate_the_cores_by_queueing_for_them_although_each_rests(watched, waited_ms, is_saturated):
    delay = watched({f"n{number}": (10, waited_ms) for number in range(9)})
    assert bool(delay.saturations) == is_saturated


@pytest.mark.parametrize(
    ("ran_ms", "idle_ms", "is_own_load"),
    [
        pytest.param(25, 0, True, id="the nodes fill both cores"),
        pytest.param(10, 30, True, id="the cores are otherwise idle"),
        pytest.param(10, 0, False, id="other programs take the rest"),
        pytest.param(1, 48, False, id="too little work to explain the wait"),
    ],
)
def test_a_wait_is_blamed_on_those_who_had_the_cpu(watched, ran_ms, idle_ms, is_own_load):
    delay = watched(dict.fromkeys(NODES, (ran_ms, 20)), window_count=1, idle_ms=idle_ms)
    assert (delay.longest_ns, delay.is_own_load) == (20 * NS_PER_MS, is_own_load)


def test_a_burst_is_no_saturation(watched):
    assert not watched(dict.fromkeys(NODES, (25, 25)), window_count=3).saturations


@pytest.mark.parametrize(("process", "is_saturated"), [("runner", True), ("n1", False)])
def test_one_core_limits_the_runner_but_does_not_excuse_a_node_that_spins(watched, process, is_saturated):
    delay = watched({process: (49, 1)})
    assert (bool(delay.saturations), delay.longest_ns) == (is_saturated, NS_PER_MS)


@pytest.mark.parametrize(("waited_ms", "longest_ms"), [(20, 20), (40, 400)])
def test_waits_for_other_programs_add_up_only_while_a_node_cannot_catch_up(watched, waited_ms, longest_ms):
    delay = watched(dict.fromkeys(NODES, (10, waited_ms)))
    assert (delay.saturations, delay.longest_ns) == ((), longest_ms * NS_PER_MS)
