"""The virtual clock keeps events in order, advances only when all tasks wait, and reports why a run ended.

`run_simulated(seed, main)` runs `main` in virtual time, and returns its result. An event is a callback
scheduled with `call_at`. Times are in nanoseconds.
"""

import gc

import pytest
import trio

from chaosctl.runner.runtimes import virtual_clock
from chaosctl.runner.runtimes.simulation import Simulation, run_simulated
from chaosctl.runner.runtimes.virtual_clock import LimitReached
from chaosctl.support.units import NS_PER_S, to_ns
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
        woken = trio.Event()

        async def wait() -> None:
            await woken.wait()
            fired.append("task")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait)
            simulation.call_at(MS, woken.set)
            simulation.call_at(MS, lambda: fired.append("next event"))
        await simulation.sleep_until(2 * MS)
        return fired

    assert run_simulated(ANY_SEED, main) == ["task", "next event"]


def test_time_keeps_nanosecond_precision_after_a_year() -> None:
    async def main(simulation: Simulation) -> int:
        await simulation.sleep_until(YEAR_NS + 1)
        return simulation.now_ns()

    assert run_simulated(ANY_SEED, main) == YEAR_NS + 1


@pytest.mark.parametrize("seconds", [0.001, 0.3, 1.001, 0.1 + 0.2, 12345.678901234])
def test_trio_deadlines_pass_in_virtual_time_between_events(seconds: float) -> None:
    async def main(simulation: Simulation) -> tuple[int, list[int]]:
        times: list[int] = []
        for offset in (-MS, MS):
            time_ns = to_ns(seconds) + offset
            simulation.call_at(time_ns, lambda: times.append(simulation.now_ns()))
        with trio.move_on_after(seconds) as scope:
            await trio.sleep_forever()
        assert scope.cancelled_caught
        return simulation.now_ns(), times

    cancelled_ns, times = run_simulated(ANY_SEED, main)
    assert abs(cancelled_ns - to_ns(seconds)) <= 1
    assert len(times) == 1, "only the event before the deadline has fired"


def test_the_seed_breaks_ties_between_events_and_deadlines() -> None:
    async def main(simulation: Simulation) -> str:
        first: list[str] = []
        simulation.call_at(MS, lambda: first.append("event"))
        with trio.move_on_after(0.001):
            await trio.sleep_forever()
        return first[0] if first else "deadline"

    orders = {seed: run_simulated(seed, main) for seed in range(20)}
    assert set(orders.values()) == {"event", "deadline"}
    assert orders == {seed: run_simulated(seed, main) for seed in range(20)}


def test_a_deadlock_is_detected() -> None:
    cleanup_times: list[int] = []

    async def main(simulation: Simulation) -> None:
        try:
            await simulation.sleep_until(3 * MS)
            await trio.sleep_forever()
        finally:
            cleanup_times.append(simulation.now_ns())

    with pytest.raises(LimitReached, match=r"deadlock at 0\.003000 s"):
        run_simulated(ANY_SEED, main)
    assert cleanup_times == [3 * MS], "the main task is cancelled, so that it can save the recording"


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # From the abandoned task.
def test_a_deadlock_in_a_shielded_task_is_detected() -> None:
    async def main(_: Simulation) -> None:
        with trio.CancelScope(shield=True):
            await trio.sleep_forever()

    with pytest.raises(LimitReached, match="deadlock"):
        run_simulated(ANY_SEED, main)
    gc.collect()


def test_an_event_that_reschedules_itself_hits_the_step_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(virtual_clock, "MAX_STEPS_PER_INSTANT", 1_000)

    async def main(simulation: Simulation) -> None:
        def reschedule() -> None:
            simulation.call_at(simulation.now_ns(), reschedule)

        reschedule()
        await simulation.sleep_until(MS)

    with pytest.raises(LimitReached, match=r"1,000 steps at 0\.000000 s.*never waits"):
        run_simulated(ANY_SEED, main)


def test_a_task_that_only_yields_hits_the_step_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(virtual_clock, "MAX_STEPS_PER_INSTANT", 1_000)

    async def main(_: Simulation) -> None:
        while True:
            await trio.lowlevel.checkpoint()

    with pytest.raises(LimitReached, match="never waits"):
        run_simulated(ANY_SEED, main)


def test_exponential_growth_hits_the_pending_event_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(virtual_clock, "MAX_PENDING_EVENTS", 1_000)

    async def main(simulation: Simulation) -> None:
        def double() -> None:
            for _ in range(2):
                simulation.call_at(simulation.now_ns() + MS, double)

        double()
        await simulation.sleep_until(1_000 * MS)

    with pytest.raises(LimitReached, match="each message causes more messages"):
        run_simulated(ANY_SEED, main)


def test_an_exception_in_an_event_propagates_unwrapped() -> None:
    async def main(simulation: Simulation) -> None:
        simulation.call_at(MS, lambda: 1 // 0)
        await simulation.sleep_until(2 * MS)

    with pytest.raises(ZeroDivisionError):
        run_simulated(ANY_SEED, main)


def test_an_exception_in_main_propagates_unwrapped() -> None:
    async def main(_: Simulation) -> None:
        async with trio.open_nursery():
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
    monkeypatch.setattr(virtual_clock, "MAX_BURST_EVENTS", 100)

    async def main(simulation: Simulation) -> None:
        def reschedule() -> None:
            simulation.call_at(simulation.now_ns() + MS // 2, reschedule)

        reschedule()
        await simulation.sleep_until(10_000 * MS)

    with pytest.raises(LimitReached, match=r"200 events by 0\.099500 s, more than 1,000 per second"):
        run_simulated(ANY_SEED, main, events_per_s=1_000)
