"""Minimal node programs, and a driver that runs them in a simulation.

A scenario is an async function that acts as the runner: it starts, pauses and kills nodes, and delivers lines
to them. A program is what runs on a node. Times are in nanoseconds, so `5 * MS` is five milliseconds.
"""

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from chaosctl.node.host import Settings
from chaosctl.runner.runtimes.runtime import Launch
from chaosctl.runner.runtimes.simulated_node import HostedProgram, SimulatedHost
from chaosctl.runner.runtimes.simulation import Simulation, run_simulated

MS = 1_000_000

ANY_SEED = 1
"""For tests whose outcome does not depend on the seed."""


class FunctionProgram:
    """A program that runs one async function, and marks all input as ignored."""

    def __init__(self, host: SimulatedHost, body: Callable[[SimulatedHost], Awaitable[None]]) -> None:
        self.host = host
        host.scheduler.spawn(copy_context(), body, host)

    def receive(self, line: bytes) -> None:
        self.host.transmit(b"ignored " + line)


class Echo:
    """A program that echoes each line from its own task, and appends the time in ms."""

    def __init__(self, host: SimulatedHost) -> None:
        self.host = host

    def receive(self, line: bytes) -> None:
        assert not self.host.scheduler.tasks, "a line came while the last one was not yet read"
        self.host.scheduler.spawn(copy_context(), self.echo, line)

    async def echo(self, line: bytes) -> None:
        self.host.transmit(b"%s at %d" % (line, self.host.now_ns() // MS))


class Exit(NamedTuple):
    node: str
    incarnation: int
    status: int


@dataclass
class Output:
    """What the nodes of a run did, in order."""

    lines: list[str] = field(default_factory=list)
    exits: list[Exit] = field(default_factory=list)
    log: list[str] = field(default_factory=list)
    """Both lines and exits, as text."""

    def on_line(self, _node: str, line: bytes) -> None:
        self.lines.append(line.decode())
        self.log.append(line.decode())

    def on_exit(self, node: str, incarnation: int, status: int) -> None:
        self.exits.append(Exit(node, incarnation, status))
        self.log.append(f"exit {status}")


def launch(node: str = "n1", incarnation: int = 0, *, wipe: bool = False, **settings: Any) -> Launch:
    """Describe a start of a node. `incarnation` counts its earlier starts, and `wipe` empties its disk."""
    return Launch(node, incarnation, command=None, settings=Settings(incarnation=incarnation, **settings), wipe=wipe)


def simulate(
    scenario: Callable[[Simulation], Awaitable[None]],
    program: Callable[[SimulatedHost], HostedProgram] = Echo,
    seed: int = ANY_SEED,
) -> Output:
    """Simulate `scenario` with `program` on every node."""
    output = Output()

    async def main(simulation: Simulation) -> None:
        simulation.on_line = output.on_line
        simulation.on_exit = output.on_exit
        await scenario(simulation)

    run_simulated(seed, main, lambda _, host: program(host))
    return output


def program_of(function: Callable[[SimulatedHost], Awaitable[None]]) -> Callable[[SimulatedHost], HostedProgram]:
    """Return the program that runs this function."""
    return lambda host: FunctionProgram(host, function)
