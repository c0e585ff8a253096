"""The virtual clock keeps events in order, advances only when all tasks wait, and reports why a run ended.

`run_simulated(seed, main)` runs `main` in virtual time, and returns its result. An event is a callback
scheduled with `call_at`. Times are in nanoseconds.
"""

import pytest

from chaosctl.runner.runtimes import event_loop
from chaosctl.runner.runtimes.event_loop import SimulationLimitError
from chaosctl.runner.runtimes.simulation import Simulation, run_simulated
from chaosctl.support.units import NS_PER_S
from tests.runner.runtimes.simulated import ANY_SEED, MS

YEAR_NS = 365 * 86_400 * NS_PER_S


def test_events_fire_by_time_and_then_in_scheduling_order() -> None:
    async def main(simulation: Simulation) -> list[str]:
        fired: list[str] = []
        for time_ms, name in [(3, "late"), (1, "first"), (1, "second"), (2, "middle"), (1, "third")]:
            simulation.call_at(time_ms * MS, lambda name=name: fired.append(name))
        await simulation.sleep_until(5 * MS)
        return fired

    assert run_simulated(ANY_SEED, main) == ["first", "second", "third", "middle", "late"]


def test_simultaneous_events_fire_by_rank() -> None:
    async def main(simulation: Simulation) -> list[int]:
        fired: list[int] = []
        for rank in (1, 0, -1, 0):
            simulation.call_at(MS, lambda rank=rank: fired.append(rank), rank)
        await simulation.sleep_until(2 * MS)
        return fired

    assert run_simulated(ANY_SEED, main) == [-1, 0, 0, 1]


def test_a_cancelled_event_does_not_fire() -> None:
    async def main(simulation: Simulation) -> list[str]:
        fired: list[str] = []
        simulation.call_at(MS, lambda: fired.append("cancelled")).cancel()
        await simulation.sleep_until(2 * MS)
        return fired

    assert run_simulated(ANY_SEED, main) == []


def test_an_event_in_the_past_fires_now() -> None:
    async def main(simulation: Simulation) -> list[int]:
        times: list[int] = []
        await simulation.sleep_until(5 * MS)
        simulation.call_at(2 * MS, lambda: times.append(simulation.now_ns()))
        await simulation.sleep_until(6 * MS)
        return times

    assert run_simulated(ANY_SEED, main) == [5 * MS]


def test_a_woken_task_runs_before_the_next_simultaneous_event() -> None:
    async def main(simulation: Simulation) -> list[str]:
        fired: list[str] = []
        queue = simulation.wait_queue()
        simulation.call_at(MS, queue.unpark)
        simulation.call_at(MS, lambda: fired.append("next event"))
        await queue.park()
        fired.append("task")
        await simulation.sleep_until(2 * MS)
        return fired

    assert run_simulated(ANY_SEED, main) == ["task", "next event"]


def test_time_keeps_nanosecond_precision_after_a_year() -> None:
    async def main(simulation: Simulation) -> int:
        await simulation.sleep_until(YEAR_NS + 1)
        return simulation.now_ns()

    assert run_simulated(ANY_SEED, main) == YEAR_NS + 1


def test_a_deadlock_is_detected() -> None:
    cleanup_times: list[int] = []

    async def main(simulation: Simulation) -> None:
        try:
            await simulation.sleep_until(3 * MS)
            await simulation.wait_queue().park()
        finally:
            cleanup_times.append(simulation.now_ns())

    with pytest.raises(SimulationLimitError, match=r"deadlock at 0\.003000 s"):
        run_simulated(ANY_SEED, main)
    assert cleanup_times == [3 * MS], "the main task is cancelled, so that it can save the recording"


def test_an_event_that_reschedules_itself_hits_the_step_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_loop, "MAX_STEPS_PER_INSTANT", 1_000)

    async def main(simulation: Simulation) -> None:
        def reschedule() -> None:
            simulation.call_at(simulation.now_ns(), reschedule)

        reschedule()
        await simulation.sleep_until(MS)

    with pytest.raises(SimulationLimitError, match=r"1,000 steps at 0\.000000 s.*never waits"):
        run_simulated(ANY_SEED, main)


def test_a_task_that_only_yields_hits_the_step_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_loop, "MAX_STEPS_PER_INSTANT", 1_000)

    async def main(simulation: Simulation) -> None:
        while True:
            await simulation.sleep_until(0)

    with pytest.raises(SimulationLimitError, match="never waits"):
        run_simulated(ANY_SEED, main)


def test_exponential_growth_hits_the_pending_event_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_loop, "MAX_PENDING_EVENTS", 1_000)

    async def main(simulation: Simulation) -> None:
        def double() -> None:
            for _ in range(2):
                simulation.call_at(simulation.now_ns() + MS, double)

        double()
        await simulation.sleep_until(1_000 * MS)

    with pytest.raises(SimulationLimitError, match="each message causes more messages"):
        run_simulated(ANY_SEED, main)


def test_a_limit_has_one_cause_whenever_a_run_reaches_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_loop, "MAX_PENDING_EVENTS", 10)

    def error_of(time_ns: int, timer_count: int) -> SimulationLimitError:
        async def main(simulation: Simulation) -> None:
            await simulation.sleep_until(time_ns)
            for _ in range(timer_count):
                simulation.call_at(time_ns + MS, lambda: None)
            await simulation.sleep_until(time_ns + 2 * MS)

        with pytest.raises(SimulationLimitError) as raised:
            run_simulated(ANY_SEED, main)
        return raised.value

    early_backlog = error_of(MS, timer_count=20)
    late_backlog = error_of(900 * MS, timer_count=20)
    monkeypatch.setattr(event_loop, "MAX_STEPS_PER_INSTANT", 5)
    busy_loop = error_of(MS, timer_count=8)

    assert str(early_backlog) != str(late_backlog)
    assert early_backlog.cause == late_backlog.cause != busy_loop.cause


def test_an_exception_in_an_event_propagates_unwrapped() -> None:
    async def main(simulation: Simulation) -> None:
        simulation.call_at(MS, lambda: 1 // 0)
        await simulation.sleep_until(2 * MS)

    with pytest.raises(ZeroDivisionError):
        run_simulated(ANY_SEED, main)


def test_an_exception_in_main_propagates_unwrapped() -> None:
    async def main(_: Simulation) -> None:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        run_simulated(ANY_SEED, main)


def test_pending_events_are_dropped_when_main_returns() -> None:
    fired: list[str] = []

    async def main(simulation: Simulation) -> None:
        simulation.call_at(MS, lambda: fired.append("after the end"))

    run_simulated(ANY_SEED, main)
    assert fired == []


def test_the_event_rate_limit_is_deterministic(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two events per millisecond, where one is allowed, use up the burst of 100 after 100 ms."""
    monkeypatch.setattr(event_loop, "MAX_BURST_EVENTS", 100)

    async def main(simulation: Simulation) -> None:
        def reschedule() -> None:
            simulation.call_at(simulation.now_ns() + MS // 2, reschedule)

        reschedule()
        await simulation.sleep_until(10_000 * MS)

    with pytest.raises(SimulationLimitError, match=r"200 events by 0\.099500 s, more than 1,000 per second"):
        run_simulated(ANY_SEED, main, events_per_s=1_000)
