"""The guard keeps simulated nodes from using the real machine, and the watchdog stops those that never wait.

`simulate(scenario, program)` comes from simulated.py: the scenario acts as the runner, and each node runs the
program. `launch()` describes a start of n1.
"""

import os
import random
import socket
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from pathlib import Path

import pytest

from chaosctl.runner.runtimes import guard, watchdog
from chaosctl.runner.runtimes.event_loop import SimulationLimitError
from chaosctl.runner.runtimes.simulated_node import SimulatedHost
from chaosctl.runner.runtimes.simulation import Simulation
from tests.conftest import HANG_TIMEOUT_S
from tests.runner.runtimes.simulated import MS, Exit, Output, launch, program_of, simulate

# Lambdas delay each lookup until the guard has patched the name.
FORBIDDEN_CALLS: dict[str, Callable[[], object]] = {
    "time.time": lambda: time.time(),  # noqa: PLW0108
    "time.monotonic": lambda: time.monotonic(),  # noqa: PLW0108
    "time.sleep": lambda: time.sleep(0),
    "random.random": lambda: random.random(),  # noqa: PLW0108
    "random.shuffle": lambda: random.shuffle([1, 2]),
    "os.urandom": lambda: os.urandom(8),
    "uuid.uuid4": lambda: uuid.uuid4(),  # noqa: PLW0108
    "socket": lambda: socket.socket(),  # noqa: PLW0108
    "open": lambda: open(__file__),  # noqa: SIM115
    "Thread.start": lambda: threading.Thread(target=print).start(),
}


async def start_one_node(simulation: Simulation) -> None:
    simulation.start(launch())
    await simulation.sleep_until(10 * MS)


@pytest.mark.parametrize("name", FORBIDDEN_CALLS)
def test_a_forbidden_call_names_its_location_and_a_replacement(name: str) -> None:
    refusals: list[str] = []

    async def call_forbidden(_: SimulatedHost) -> None:
        with pytest.raises(guard.NotInSimulationError) as refusal:
            FORBIDDEN_CALLS[name]()
        refusals.append(str(refusal.value))

    simulate(start_one_node, program_of(call_forbidden))
    assert f"{name} is not deterministic. Use " in refusals[0]
    assert Path(__file__).name in refusals[0]


def test_child_tasks_are_guarded() -> None:
    async def call_forbidden(host: SimulatedHost) -> None:

        async def later() -> None:
            await host.scheduler.sleep(0.001)
            time.time()

        host.scheduler.spawn(copy_context(), later)

    assert simulate(start_one_node, program_of(call_forbidden)).exits == [Exit("n1", incarnation=0, status=1)]


def test_the_runner_may_use_the_clock_and_files(tmp_path: Path) -> None:
    async def scenario(simulation: Simulation) -> None:
        assert time.time() > 0
        (tmp_path / "history.jsonl").write_text("{}\n")
        simulation.call_at(MS, lambda: (tmp_path / "events.jsonl").write_text("{}\n"))
        await simulation.sleep_until(2 * MS)

    simulate(scenario)
    assert (tmp_path / "events.jsonl").exists()


def test_workloads_are_guarded() -> None:
    workload: dict[str, object] = {"__name__": "chaosctl.runner.workloads.mine", "random": random}
    exec("def next_value(): return random.random()", workload)  # noqa: S102 - a module of that name, for the test.

    async def scenario(_simulation: Simulation) -> None:
        workload["next_value"]()  # type: ignore[operator]

    with pytest.raises(guard.NotInSimulationError, match="random"):
        simulate(scenario)


def test_patches_are_removed_after_the_run() -> None:
    simulate(start_one_node)
    for owner, patches in guard.GUARD.replacements.items():
        for name, patch in patches.items():
            assert getattr(owner, name) is not patch, name


@pytest.mark.thorough
def test_the_watchdog_stops_a_busy_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "MAX_BUSY_S", 0.05)

    async def spin(_: SimulatedHost) -> None:
        while True:
            with suppress(Exception):  # A pattern must not be able to swallow the watchdog's error.
                sum(range(100))

    with pytest.raises(SimulationLimitError, match=r"n1 computed for 0\.05 s of CPU time without yielding"):
        simulate(start_one_node, program_of(spin))


@pytest.mark.thorough
def test_the_watchdog_allows_a_busy_node_that_yields(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "MAX_BUSY_S", 0.03)
    monkeypatch.setattr(watchdog, "CHECK_INTERVAL_S", 0.005)

    async def work(host: SimulatedHost) -> None:
        for _ in range(40):
            sum(range(200_000))
            await host.scheduler.sleep(0.0001)
        host.transmit(b"done")

    assert simulate(start_one_node, program_of(work)).lines == ["done"]


@pytest.mark.thorough
def test_the_watchdog_ignores_the_runner(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "MAX_BUSY_S", 0.02)

    async def scenario(_simulation: Simulation) -> None:
        start_s = time.process_time()
        while time.process_time() - start_s < 5 * watchdog.MAX_BUSY_S:
            sum(range(100))

    simulate(scenario)


def test_a_simulation_runs_outside_the_main_thread() -> None:
    output: list[Output] = []
    thread = threading.Thread(target=lambda: output.append(simulate(start_one_node)))
    thread.start()
    thread.join()
    assert output[0].exits == []


def test_patches_are_removed_after_overlapping_simulations() -> None:
    real_monotonic = time.monotonic
    both_run = threading.Barrier(2)
    first_ended = threading.Event()

    async def end_first(_simulation: Simulation) -> None:
        both_run.wait()

    async def end_last(_simulation: Simulation) -> None:
        both_run.wait()
        first_ended.wait()

    last_simulation = threading.Thread(target=simulate, args=(end_last,))
    last_simulation.start()
    simulate(end_first)
    first_ended.set()
    last_simulation.join()

    assert time.monotonic is real_monotonic


@pytest.mark.thorough
def test_ctrl_c_interrupts_an_endless_simulation() -> None:
    program = """
import os, signal, sys, threading
from chaosctl.runner.runtimes.simulation import run_simulated
async def main(simulation):
    try:
        threading.Thread(target=os.kill, args=(os.getpid(), signal.SIGINT)).start()
        while True:
            await simulation.sleep_until(simulation.now_ns() + 1_000_000)
    finally:
        print("cleaned up", flush=True)
try:
    run_simulated(1, main)
except KeyboardInterrupt:
    print("interrupted")
"""
    result = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=HANG_TIMEOUT_S, check=False
    )
    assert result.stdout.split("\n")[:2] == ["cleaned up", "interrupted"], result.stderr
