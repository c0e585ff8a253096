"""Simulated nodes behave like processes: input, output, exits, kills and pauses.

`simulate(scenario, program)` comes from simulated.py: the scenario acts as the runner, and each node runs the
program. `launch()` describes a start of n1.

The default program echoes each line with the time: "one at 7" means that it read "one" at 7 ms.
"""

import asyncio
import signal
from types import SimpleNamespace

from chaosctl.runner.runtimes.runtime import MAX_INBOX_LINES
from chaosctl.runner.runtimes.simulated_node import SimulatedHost
from chaosctl.runner.runtimes.simulation import Simulation
from tests.runner.runtimes.simulated import MS, Exit, launch, program_of, simulate

FAILED_EXIT = Exit("n1", incarnation=0, status=1)
KILLED_EXIT = Exit("n1", incarnation=0, status=-signal.SIGKILL)


def test_node_reads_its_lines_in_the_order_of_delivery() -> None:
    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        for line in (b"one", b"two", b"three"):
            simulation.deliver("n1", line)
        await simulation.sleep_until(MS)

    assert simulate(scenario).lines == ["one at 0", "two at 0", "three at 0"]


def test_nodes_that_start_together_do_so_in_any_order() -> None:
    async def scenario(simulation: Simulation) -> None:
        for node in ("n1", "n2"):
            simulation.start(launch(node))
            simulation.deliver(node, node.encode())
        await simulation.sleep_until(MS)

    assert {simulate(scenario, seed=seed).lines[0] for seed in range(10)} == {"n1 at 0", "n2 at 0"}


def test_on_line_is_not_called_from_inside_transmit() -> None:
    calls: list[str] = []

    async def write(host: SimulatedHost) -> None:
        host.transmit(b"hello")
        calls.append("transmit returned")

    async def scenario(simulation: Simulation) -> None:
        simulation.on_line = lambda *_: calls.append("on_line")
        simulation.start(launch())
        await simulation.sleep_until(MS)

    simulate(scenario, program_of(write))
    assert calls == ["transmit returned", "on_line"]


def test_exit_is_reported_after_all_output() -> None:
    async def write(host: SimulatedHost) -> None:
        for number in range(3):
            host.transmit(b"%d" % number)
        await host.crash("for the test")

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(MS)

    assert simulate(scenario, program_of(write)).log == ["0", "1", "2", "exit -9"]


def test_finally_blocks_of_a_killed_node_have_no_effect() -> None:
    reached: list[str] = []

    async def clean_up(host: SimulatedHost) -> None:
        try:
            await host.scheduler.sleep(10)
        finally:
            host.transmit(b"goodbye")
            reached.append("after sending")
            try:
                await host.disk.commit({"ghost": b"1"}, 0.001)
                reached.append("after storing")
            finally:
                await host.scheduler.sleep(1)
                reached.append("after sleeping")

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(MS)
        simulation.kill("n1")
        await simulation.sleep_until(5_000 * MS)
        assert simulation._machine("n1").disk.load(0) == {}

    output = simulate(scenario, program_of(clean_up))
    assert output.lines == []
    assert output.exits == [KILLED_EXIT]
    assert reached == ["after sending"], "a killed node must stop at its first await"


def test_repeated_kills_report_one_exit() -> None:
    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch(incarnation=4))
        await simulation.sleep_until(MS)
        simulation.kill("n1")
        simulation.kill("n1")
        await simulation.sleep_until(2 * MS)
        simulation.kill("n1")
        await simulation.sleep_until(3 * MS)

    assert simulate(scenario).exits == [Exit("n1", incarnation=4, status=-signal.SIGKILL)]


def stderr_of_failure(main) -> str:
    """Run `main` as n1, require that it exits with the status 1, and return its stderr."""
    errors: list[str] = []

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(2 * MS)
        errors.append(simulation.stderr("n1"))

    assert simulate(scenario, program_of(main)).exits == [FAILED_EXIT]
    return errors[0]


def test_an_exception_exits_1_with_a_traceback() -> None:
    async def fail(host: SimulatedHost) -> None:
        await host.scheduler.sleep(0.001)
        raise ZeroDivisionError("a bug of the pattern")

    stderr = stderr_of_failure(fail)
    assert "ZeroDivisionError: a bug of the pattern" in stderr
    assert "in fail" in stderr


def test_awaiting_asyncio_exits_1_with_an_explanation() -> None:
    async def wait(_: SimulatedHost) -> None:
        await asyncio.sleep(0)

    stderr = stderr_of_failure(wait)
    assert "use self.lock(), self.signal() or self.sleep(), not trio or asyncio" in stderr


def test_an_exception_in_the_constructor_exits_1() -> None:
    def refuse(_: SimulatedHost) -> None:
        raise ValueError("these options make no sense")

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        simulation.deliver("n1", b"init")
        await simulation.sleep_until(2 * MS)

    assert simulate(scenario, refuse).exits == [FAILED_EXIT]


def test_a_pause_delays_input_and_keeps_its_order() -> None:
    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(MS)
        simulation.pause("n1")
        for line in (b"one", b"two"):
            assert simulation.deliver("n1", line)
        await simulation.sleep_until(7 * MS)
        simulation.resume("n1")
        simulation.deliver("n1", b"three")
        await simulation.sleep_until(8 * MS)

    assert simulate(scenario).lines == ["one at 7", "two at 7", "three at 7"]


def test_a_pause_delays_sleeps_and_timeouts() -> None:
    async def wait(host: SimulatedHost) -> None:
        with host.scheduler.timeout(0.004) as scope:
            await host.scheduler.wait_queue().park()
        host.transmit(b"timed out %d at %d" % (scope.cancelled_caught, host.now_ns() // MS))
        await host.scheduler.sleep(0.010)
        host.transmit(b"slept at %d" % (host.now_ns() // MS))

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        for begin_ms, end_ms in ((2, 9), (15, 30)):
            await simulation.sleep_until(begin_ms * MS)
            simulation.pause("n1")
            await simulation.sleep_until(end_ms * MS)
            simulation.resume("n1")
        await simulation.sleep_until(50 * MS)

    assert simulate(scenario, program_of(wait)).lines == ["timed out 1 at 9", "slept at 30"]


def test_a_timeout_does_not_fire_after_its_block() -> None:
    async def wait(host: SimulatedHost) -> None:
        with host.scheduler.timeout(0.004) as scope:
            await host.scheduler.sleep(0.003)
        await host.scheduler.sleep(0.010)
        host.transmit(b"slept at %d, cancelled %d" % (host.now_ns() // MS, scope.cancelled_caught))

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(50 * MS)

    assert simulate(scenario, program_of(wait)).lines == ["slept at 13, cancelled 0"]


def test_a_full_inbox_rejects_lines() -> None:
    accepted: list[bool] = []

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(MS)
        simulation.pause("n1")
        accepted.extend(simulation.deliver("n1", b"x") for _ in range(MAX_INBOX_LINES + 2))
        simulation.kill("n1")
        await simulation.sleep_until(2 * MS)
        assert simulation.unread_line_count("n1") == MAX_INBOX_LINES

    assert simulate(scenario).lines == []
    assert accepted == [True] * 10_000 + [False, False]


def test_resume_does_not_restart_a_killed_node() -> None:
    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(MS)
        simulation.pause("n1")
        simulation.deliver("n1", b"one")
        simulation.kill("n1")
        simulation.resume("n1")
        await simulation.sleep_until(2 * MS)

    output = simulate(scenario)
    assert output.lines == []
    assert output.exits == [KILLED_EXIT]


def test_urgent_line_reaches_a_paused_node_whose_inbox_is_full() -> None:
    received: list[bytes] = []

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(MS)
        simulation.pause("n1")
        while simulation.deliver("n1", b"ordinary"):
            pass
        simulation.deliver_urgent("n1", b"urgent")

    simulate(scenario, lambda _host: SimpleNamespace(receive=received.append))
    assert received == [b"urgent"]
