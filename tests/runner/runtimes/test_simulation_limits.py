"""Limits and Ctrl-C stop a simulation whose nodes never finish. A run that hits a limit is unknown.

Each role here misbehaves in one way when it gets the message `Go`. Tests lower the limits to reach them
quickly.
"""

import contextlib
import gc
import os
import signal
import time
from pathlib import Path

import pytest

from chaosctl.experiment.load import load_file
from chaosctl.node.host import Settings
from chaosctl.node.messages import Message
from chaosctl.node.node import Node
from chaosctl.node.pattern import Pattern
from chaosctl.node.role import Role
from chaosctl.patterns.consensus.paxos import Acceptor, Prepare
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.runtimes import event_loop, watchdog
from chaosctl.runner.runtimes.event_loop import SimulationLimitError
from chaosctl.runner.runtimes.guard import NotInSimulationError
from chaosctl.runner.runtimes.runtime import Launch
from chaosctl.runner.runtimes.simulated_node import SimulatedHost
from chaosctl.runner.runtimes.simulation import Simulation, run_simulated
from chaosctl.support.errors import ExitCode, RunError
from tests.runner.runtimes.simulated import ANY_SEED, MS, launch, simulate

EXPERIMENT = Path(__file__).parents[3] / "experiments" / "paxos" / "no-fault.toml"
INIT = b'{"src":"c0","dest":"n1","body":{"type":"init","msg_id":1,"node_id":"n1","node_ids":["n1"]}}'
GO = b'{"src":"c1","dest":"n1","body":{"type":"go"}}'


class Go(Message):
    """Triggers the role under test."""


class YieldsForever(Role):
    """Yields to the scheduler, but never lets time advance."""

    async def on_go(self, _go: Go) -> None:
        while True:
            await self.sleep(0)


class SendsInFinally(Role):
    """Sends one message immediately, and another when it is cancelled."""

    async def on_go(self, go: Go) -> None:
        await self.send("n1", go)
        try:
            await self.sleep(10)
        finally:
            await self.send("n1", go)


def run_role(role: type[Role], until_ms: int, kill_ms: int | None = None) -> list[bytes]:
    """Start one node with this role, trigger it, and return its output."""
    lines: list[bytes] = []
    pattern = make_pattern(role)

    async def main(simulation: Simulation) -> None:
        simulation.on_line = lambda _node, line: lines.append(line)
        simulation.start(launch())
        simulation.deliver("n1", INIT)
        await simulation.sleep_until(MS)
        simulation.deliver("n1", GO)
        if kill_ms is not None:
            await simulation.sleep_until(kill_ms * MS)
            simulation.kill("n1")
        await simulation.sleep_until(until_ms * MS)

    run_simulated(ANY_SEED, main, lambda start, host: Node(host, pattern, start.settings))
    return lines


def make_pattern(role: type[Role]) -> Pattern:
    return Pattern(name="test", summary="For tests.", roles={"player": role}, workloads=(), checks=())


def make_paxos_plan() -> Plan:
    return make_plan(load_file(EXPERIMENT, catalogue()), ANY_SEED)


def test_endless_zero_sleeps_hit_the_step_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_loop, "MAX_STEPS_PER_INSTANT", 2_000)
    with pytest.raises(SimulationLimitError, match=r"2,000 steps at 0\.001000 s"):
        run_role(YieldsForever, until_ms=2)


def test_endless_messages_without_latency_hit_the_step_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_loop, "MAX_STEPS_PER_INSTANT", 100)

    async def scenario(simulation: Simulation) -> None:
        simulation.on_line = simulation.deliver
        simulation.start(launch())
        simulation.deliver("n1", b"again")
        await simulation.sleep_until(MS)

    with pytest.raises(SimulationLimitError, match="100 steps"):
        simulate(scenario)


def test_a_killed_role_cannot_send_from_finally() -> None:
    assert len(run_role(SendsInFinally, until_ms=20, kill_ms=10)) == 2, "only init_ok and the first message"


def test_hitting_a_limit_makes_the_verdict_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_loop, "MAX_STEPS_PER_INSTANT", 10)
    result = run_in_simulation(make_paxos_plan(), results_folder=None)

    assert (result.verdict.verdict, result.exit_code) == ("unknown", ExitCode.UNKNOWN)
    assert "10 steps at 0.000000 s" in result.verdict.why


def test_an_external_program_cannot_be_simulated() -> None:
    async def main(simulation: Simulation) -> None:
        simulation.start(Launch("n1", incarnation=0, command=("node", "my_node.js"), settings=Settings()))

    with pytest.raises(RunError, match="n1: only built-in patterns can be simulated"):
        run_simulated(ANY_SEED, main)


def test_ctrl_c_runs_cleanup_and_restores_the_signal_handler() -> None:
    previous_handler = signal.getsignal(signal.SIGINT)
    cleanup_times: list[int] = []

    async def main(simulation: Simulation) -> None:
        simulation.call_at(MS, lambda: os.kill(os.getpid(), signal.SIGINT))
        try:
            for time_ms in range(1_000):
                await simulation.sleep_until(time_ms * MS)
        finally:
            cleanup_times.append(simulation.now_ns())

    with pytest.raises(KeyboardInterrupt):
        run_simulated(ANY_SEED, main)
    assert cleanup_times
    assert cleanup_times <= [2 * MS], "the run must stop promptly"
    assert signal.getsignal(signal.SIGINT) is previous_handler


class ReadsRealClock(Role):
    """Sends a message if the guard rejects its call to `time.time`."""

    async def on_go(self, go: Go) -> None:
        try:
            time.time()
        except NotInSimulationError:
            await self.send("n1", go)


def test_third_party_patterns_are_guarded() -> None:
    assert len(run_role(ReadsRealClock, until_ms=2)) == 2, "init_ok and the message from the except block"


class BusyLoop(Role):
    """Begins a loop that never waits."""

    async def on_go(self, _go: Go) -> None:
        while True:
            pass


@pytest.mark.thorough
def test_the_watchdog_stops_a_busy_handler(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog, "MAX_BUSY_S", 0.05)
    with pytest.raises(SimulationLimitError, match=r"n1 computed for 0\.05 s of CPU time without yielding"):
        run_role(BusyLoop, until_ms=2)


@pytest.mark.thorough
def test_no_search_tolerates_a_run_that_the_simulation_had_to_stop(monkeypatch: pytest.MonkeyPatch) -> None:
    """A livelock after one fault in a hundred must not count as one of the few unknown runs that a search forgives."""
    monkeypatch.setattr(watchdog, "MAX_BUSY_S", 0.05)

    async def never_waits(_: Acceptor, _prepare: Prepare) -> None:
        await BusyLoop.on_go(BusyLoop, Go())

    monkeypatch.setattr(Acceptor, "on_prepare", never_waits)
    verdict = run_in_simulation(make_paxos_plan(), None).verdict
    assert verdict.verdict == "unknown"
    assert verdict.is_suspected
    assert "without yielding" in verdict.why


class InterruptedOnce(Role):
    """Computes forever, and receives Ctrl-C meanwhile."""

    async def on_go(self, _go: Go) -> None:
        os.kill(os.getpid(), signal.SIGINT)
        while True:
            pass


def test_ctrl_c_interrupts_a_busy_handler() -> None:
    previous_handler = signal.getsignal(signal.SIGINT)
    with pytest.raises(KeyboardInterrupt):
        run_role(InterruptedOnce, until_ms=2)
    assert signal.getsignal(signal.SIGINT) is previous_handler


def test_ctrl_c_in_a_busy_handler_keeps_the_recording(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(watchdog, "CHECK_INTERVAL_S", 0.01)

    async def never_waits(_: Acceptor, _prepare: Prepare) -> None:
        await InterruptedOnce.on_go(InterruptedOnce, Go())

    monkeypatch.setattr(Acceptor, "on_prepare", never_waits)
    result = run_in_simulation(make_paxos_plan(), tmp_path)

    assert result.exit_code is ExitCode.INTERRUPTED
    assert result.recording.operations


def test_shutdown_writes_no_traceback() -> None:
    hosts: list[SimulatedHost] = []

    async def main(simulation: Simulation) -> None:
        simulation.start(launch())
        simulation.deliver("n1", INIT)
        await simulation.sleep_until(MS)

    def start(node_launch: Launch, host: SimulatedHost) -> Node:
        hosts.append(host)
        return Node(host, make_pattern(SendsInFinally), node_launch.settings)

    run_simulated(ANY_SEED, main, start)
    assert hosts[0]._machine.stderr == []


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # From the abandoned task.
def test_a_task_that_ignores_cancellation_does_not_hang_shutdown() -> None:
    class IgnoresCancellation(Role):
        async def on_go(self, go: Go) -> None:
            while True:
                with contextlib.suppress(BaseException):
                    await self.send("n1", go)
                    await self.sleep(10)

    assert len(run_role(IgnoresCancellation, until_ms=20, kill_ms=10)) == 2, "only init_ok and the first message"
    gc.collect()
