"""Only the seed decides the order of tasks. A version of trio that cannot guarantee this is rejected.

trio shuffles runnable tasks with its private random generator, `_r`. chaosctl/runner/runtimes/fixed_order.py controls
it.
"""

import asyncio
import random
import threading
from collections.abc import Iterator

import pytest
import trio
import trio._core._run as trio_run
from chaosctl.runner.runtimes.fixed_order import OrderNotFixed

from chaosctl.runner.runtimes import fixed_order
from chaosctl.runner.runtimes.simulation import Simulation, run_simulated
from tests.runner.runtimes.simulated import ANY_SEED


def order_of_tasks(seed: int) -> str:
    """Return the order in which eight equal tasks finish, such as "cahbgdfe"."""
    order: list[str] = []

    async def write(letter: str) -> None:
        for _ in range(20):
            await trio.lowlevel.checkpoint()
        order.append(letter)

    async def main(_: Simulation) -> None:
        async with trio.open_nursery() as nursery:
            for letter in "abcdefgh":
                nursery.start_soon(write, letter)

    run_simulated(seed, main)
    return "".join(order)


def orders_of_several_seeds() -> list[str]:
    return [order_of_tasks(seed) for seed in range(8)]


def test_only_the_seed_orders_simultaneous_tasks() -> None:
    orders = orders_of_several_seeds()
    random.seed(1)
    trio_run._r.seed(1)
    assert orders_of_several_seeds() == orders
    assert len(set(orders)) > len(orders) / 2, "most seeds give an order of their own"


def test_trio_in_other_threads_does_not_affect_the_order() -> None:
    undisturbed_orders = orders_of_several_seeds()
    orders_in_thread: list[str] = []
    is_over = threading.Event()

    async def keep_scheduler_busy() -> None:
        while not is_over.is_set():
            await trio.lowlevel.checkpoint()

    ordinary_trio = threading.Thread(target=trio.run, args=(keep_scheduler_busy,))
    other_simulations = threading.Thread(target=lambda: orders_in_thread.extend(orders_of_several_seeds()))
    ordinary_trio.start()
    other_simulations.start()
    orders_in_main_thread = orders_of_several_seeds()
    other_simulations.join()
    is_over.set()
    ordinary_trio.join()

    assert orders_in_main_thread == undisturbed_orders
    assert orders_in_thread == undisturbed_orders


def test_awaiting_asyncio_raises_type_error() -> None:
    async def main(_: Simulation) -> None:
        await asyncio.sleep(0)

    with pytest.raises(TypeError, match="unrecognized yield message"):
        run_simulated(ANY_SEED, main)


def test_a_busy_task_does_not_starve_run_sync_soon() -> None:
    async def main(simulation: Simulation) -> int:
        called: list[bool] = []
        trio.lowlevel.current_trio_token().run_sync_soon(called.append, True)
        for waited in range(1_000):
            if called:
                return waited
            await simulation.sleep_until(simulation.now_ns() + 1)
        return 1_000

    assert run_simulated(ANY_SEED, main) < 10


@pytest.fixture
def _repeat_self_test() -> Iterator[None]:
    """Forget that trio was checked, which otherwise happens once per process."""
    fixed_order._enable_fixed_order.cache_clear()
    yield
    fixed_order._enable_fixed_order.cache_clear()


@pytest.mark.usefixtures("_repeat_self_test")
@pytest.mark.parametrize("part", ["_r", "_ALLOW_DETERMINISTIC_SCHEDULING", "GLOBAL_RUN_CONTEXT"])
def test_an_incompatible_trio_is_rejected_with_advice(part: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulates a release of trio that has removed one private attribute."""

    class IncompatibleTrio:
        def __getattr__(self, name: str) -> object:
            if name == part:
                raise AttributeError(name)
            return getattr(trio_run, name)

        def __setattr__(self, name: str, value: object) -> None:
            if name != part:
                setattr(trio_run, name, value)

    monkeypatch.setattr(trio_run, "_r", random.Random(1))
    monkeypatch.setattr(trio_run, "_ALLOW_DETERMINISTIC_SCHEDULING", False)
    monkeypatch.setattr(fixed_order, "TRIO_RUN", IncompatibleTrio())
    with pytest.raises(OrderNotFixed, match=rf"trio {trio.__version__} .* Install trio 0\.\d+, or use real"):
        order_of_tasks(ANY_SEED)


def test_a_nested_simulation_is_rejected() -> None:
    async def main(_: Simulation) -> str:
        with pytest.raises(RuntimeError, match="from inside"):
            order_of_tasks(ANY_SEED)
        return "went on"

    assert run_simulated(ANY_SEED, main) == "went on"
    assert trio.run(trio.sleep, 0) is None
