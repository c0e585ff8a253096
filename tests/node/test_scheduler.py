"""Tasks, timeouts, locks and signals behave alike on the stepper and on trio, which schedules real processes.

A script is an async function that runs as the `start` of a role. `run(script)` returns what it returns.
"""

import asyncio
import traceback
from contextlib import suppress
from contextvars import Context
from functools import partial

import pytest
import trio
import trio.lowlevel
import trio.testing

from chaosctl.node import stepper
from chaosctl.node.node import Node
from chaosctl.node.role import Role
from chaosctl.node.stepper import ForeignAwait, Stepper
from chaosctl.runner.runtimes.event_loop import SimulationLimitError
from chaosctl.runner.runtimes.simulation import run_simulated
from chaosctl.support.units import to_ns
from tests.node.fake_host import Bench, make_pattern
from tests.runner.runtimes.simulated import launch

INIT = b'{"src":"c0","dest":"n1","body":{"type":"init","msg_id":1,"node_id":"n1","node_ids":["n1"]}}'
RUN_S = 100


def pattern_of(script, results):
    class Scripted(Role):
        async def start(self) -> None:
            results.append(await script(self))

    return make_pattern({"scripted": Scripted})


def on_stepper(script, seed=1):
    results = []

    async def main(simulation):
        simulation.start(launch())
        simulation.deliver("n1", INIT)
        await simulation.sleep_until(to_ns(RUN_S))
        assert not simulation.stderr("n1")

    run_simulated(seed, main, lambda start, host: Node(host, pattern_of(script, results), start.settings))
    return results[0]


def on_trio(script):
    results = []

    async def main():
        async with trio.open_nursery() as nursery:
            host = await Bench(nursery, pattern_of(script, results)).start()
            await trio.sleep(RUN_S)
            assert not host.exception
            nursery.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    return results[0]


@pytest.fixture(params=[on_stepper, on_trio])
def run(request):
    return request.param


def test_a_lock_goes_to_its_waiters_in_order_and_skips_one_that_gave_up(run):
    async def script(role):
        lock, entries = role.lock(), []

        async def hold(name, patience_s):
            with role.timeout(patience_s):
                for _ in range(2):
                    async with lock:
                        entries.append((name, role.now()))
                        await role.sleep(10)

        for name, patience_s in {"first": 90, "impatient": 5, "interrupted": 13, "last": 90}.items():
            role.spawn(hold, name, patience_s)
            await role.sleep(1)
        await role.sleep(60)
        async with lock:
            return entries

    assert run(script) == [("first", 0), ("interrupted", 10), ("last", 15), ("first", 25), ("last", 35)]


def test_a_signal_wakes_all_waiters_and_stays_set_until_it_is_cleared(run):
    async def script(role):
        signal, times = role.signal(), []

        async def wait(from_s):
            await role.sleep(from_s)
            await signal.wait()
            times.append((role.now(), signal.is_set()))

        for from_s in (-1, 1, 3, 5):
            role.spawn(wait, from_s)
        await role.sleep(2)
        signal.set()
        signal.clear()
        await role.sleep(2)
        signal.set()
        return times

    assert run(script) == [(2, False), (2, False), (4, True), (5, True)]


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("outer_s", "inner_s", "expected"),
    [(1, 2, (True, False, 11)), (2, 1, (False, True, 11)), (8, 9, (False, False, 16))],
)
def test_the_first_timeout_cancels_every_wait_in_its_block_and_none_after_it(run, outer_s, inner_s, expected):
    async def script(role):
        with role.timeout(outer_s) as outer, role.timeout(inner_s) as inner:
            try:
                with suppress(Exception):
                    await role.sleep(3)
            finally:
                await role.sleep(3)
        await role.sleep(10)
        return outer.cancelled_caught, inner.cancelled_caught, role.now()

    assert run(script) == expected


def test_a_timeout_does_not_cancel_the_tasks_that_its_block_spawns(run):
    async def script(role):
        done = role.signal()

        async def finish():
            await role.sleep(2)
            done.set()

        with role.timeout(1):
            role.spawn(finish)
            await done.wait()
        await done.wait()
        return role.now()

    assert run(script) == 2


def test_the_seed_orders_tasks_that_are_ready_together():
    async def script(role):
        order = []

        async def write(letter):
            order.append(letter)

        for letter in "abcdefgh":
            role.spawn(write, letter)
        await role.sleep(1)
        return "".join(order)

    orders = [on_stepper(script, seed) for seed in range(4)]
    assert orders == [on_stepper(script, seed) for seed in range(4)]
    assert len(set(orders)) == 4


def test_tasks_that_never_all_wait_end_the_simulation(monkeypatch):
    monkeypatch.setattr(stepper, "MAX_ROUNDS", 100)

    async def script(role):
        role.spawn(script, role)

    with pytest.raises(SimulationLimitError, match="n1: tasks woke each other 100 times"):
        on_stepper(script)


# The stepper alone, as a model checker drives it.


def started(function):
    tasks = Stepper(on_timer=lambda _timer: None)
    tasks.spawn(Context(), function, tasks)
    tasks.run()
    return tasks


@pytest.mark.parametrize(
    ("fired", "expected"),
    [([1], ["inner"]), ([2], ["outer"]), ([1, 2], ["outer"]), ([1, 3], ["inner"]), ([3, 1], ["slept", "inner"])],
)
def test_timers_fire_in_any_order_and_leave_nothing_behind(fired, expected):
    log = []

    async def wait(tasks):
        with tasks.timeout(2) as outer, tasks.timeout(1) as inner:
            await tasks.sleep(3)
            log.append("slept")
            await tasks.wait_queue().park()
        log.extend(name for name, scope in {"outer": outer, "inner": inner}.items() if scope.cancelled_caught)

    tasks = started(wait)
    timers = {timer.seconds: timer for timer in tasks.timers}
    for seconds in fired:
        timers[seconds].fire()
    tasks.run()
    assert log == expected
    assert [*tasks.tasks, *tasks.timers, *tasks.ready] == []


def test_no_task_goes_on_after_close():
    log = []

    async def wait(tasks):
        with tasks.timeout(1):
            try:
                await tasks.sleep(2)
            finally:
                tasks.spawn(Context(), wait, tasks)
                await tasks.sleep(2)
        log.append("went on")

    tasks = started(wait)
    next(iter(tasks.timers)).fire()
    tasks.close()
    tasks.run()
    assert [*log, *tasks.tasks, *tasks.timers] == []


@pytest.mark.parametrize(
    "library",
    [
        partial(trio.sleep, 1),
        trio.lowlevel.checkpoint,
        lambda: trio.Lock().acquire(),
        lambda: trio.Lock().acquire_nowait(),
        lambda: trio.Event().wait(),
        lambda: trio.move_on_after(1).__enter__(),
        lambda: trio.open_nursery().__aenter__(),
        lambda: trio.to_thread.run_sync(print),
        trio.sleep_forever,
        trio.current_time,
        lambda: asyncio.sleep(0),
        lambda: asyncio.sleep(1),
    ],
)
def test_an_event_loop_is_an_error_that_names_its_place_and_the_cure(library):
    async def handler(_tasks):
        await library()

    with pytest.raises(ForeignAwait, match=r"use self\.lock\(\), self\.signal\(\)") as error:
        started(handler)
    assert "handler" in [frame.name for frame in traceback.extract_tb(error.tb)]


def test_other_errors_are_not_blamed_on_an_event_loop():
    async def handler(_tasks):
        raise RuntimeError("trio")

    with pytest.raises(RuntimeError, match="trio"):
        started(handler)
