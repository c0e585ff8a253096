"""Sets up a runtime, calls a function with the run's conductor, and tears the runtime down again.

Each runtime is imported only when it is used, which shortens the start of every command.
"""

import gc
from collections.abc import Awaitable, Callable
from contextlib import nullcontext

import trio

from chaosctl.history.recorder import Recorder
from chaosctl.node.host import ArmedPoint
from chaosctl.node.points import EVERY_PASS, EVERY_POINT
from chaosctl.runner.assembly import assemble
from chaosctl.runner.conductor import Conductor
from chaosctl.runner.interrupts import Interrupts
from chaosctl.runner.journal import record_limit
from chaosctl.runner.machine import connect_service, mount_disks
from chaosctl.runner.plan import Plan
from chaosctl.runner.run_folder import Ending, RunFolder
from chaosctl.runtimes.runtime import Launch

# ruff: noqa: PLC0415

GC_THRESHOLD = 100_000
"""Allocations between two garbage collections during a run in memory. Python's default is 700."""

Main = Callable[[Conductor], Awaitable[None]]


def host_on_processes(
    main: Main, plan: Plan, folder: RunFolder, recorder: Recorder, ending: Ending, slowdown: float
) -> None:
    """Run `main` on real processes and update `ending`. No process outlives the call."""
    from chaosctl.runtimes.processes import Processes
    from chaosctl.runtimes.supervisor import Supervisor, remove_data

    interrupts = Interrupts(ending)
    temporary = plan.nodes if plan.experiment.system.has_services else ()  # A service may write hundreds of MB.

    async def root_task() -> None:
        with interrupts.cancellable():
            async with Processes(supervisor, slowdown=slowdown) as runtime, trio.open_nursery() as nursery:
                conductor = assemble(
                    plan, runtime, recorder, folder, origin_ns=runtime.origin_ns, why_no_power_cut=why_no_power_cut
                )
                if carrier is not None:
                    network = conductor.router.network
                    report = conductor.journal.reached_past_network
                    nursery.start_soon(carrier.carry, network, runtime, runtime.roots, report, conductor.router.traffic)
                await _track_ending(main, conductor, ending)
                nursery.cancel_scope.cancel()

    try:
        with (
            interrupts,
            mount_disks(plan, folder) as why_no_power_cut,
            connect_service(plan, folder) as carrier,
            Supervisor(folder.path, temporary) as supervisor,
        ):
            trio.run(root_task, strict_exception_groups=True)
    finally:
        remove_data(folder.path, temporary)


def host_in_simulation(
    main: Main,
    plan: Plan,
    recorder: Recorder,
    ending: Ending,
    *,
    report_points: bool = False,
    is_interruptible: bool = False,
) -> None:
    """Run `main` in a simulation and update `ending`.

    `report_points` makes nodes report every named point. `is_interruptible` installs signal handlers, so it needs the
    main thread. A simulation that exceeds its event limit is recorded as incomplete.
    """
    from chaosctl.node.node import Node
    from chaosctl.runtimes.simulated_node import SimulatedHost
    from chaosctl.runtimes.simulation import Simulation, run_simulated
    from chaosctl.runtimes.virtual_clock import LimitReached

    plan.experiment.code.activate()
    interrupts = Interrupts(ending) if is_interruptible else None

    async def root_task(runtime: Simulation) -> None:
        conductor = assemble(plan, runtime, recorder)
        if report_points:
            for node in plan.nodes:
                conductor.members.arm(node, ArmedPoint(EVERY_POINT, EVERY_PASS, "report"))
        try:
            with interrupts.cancellable() if interrupts else nullcontext():
                await _track_ending(main, conductor, ending)
        finally:
            ending.stderr = {node: runtime.stderr(node) for node in plan.nodes}

    def start(launch: Launch, host: SimulatedHost) -> Node:
        assert plan.pattern is not None, "simulation refuses commands before it asks for a node"
        return Node(host, plan.pattern, launch.settings)

    try:
        with interrupts or nullcontext():
            run_simulated(plan.seed, root_task, start, plan.events_per_s, lambda: ending.interrupted)
    except LimitReached as limit:
        record_limit(recorder, ending.end_ns, str(limit))


def collect_previous_run() -> None:
    """Free the reference cycles of the previous simulation, and postpone further garbage collections.

    Few young objects are alive between runs, so this is cheap, and the next run reuses memory that is still in the
    CPU cache. Searches take about 10 % less time than with Python's default schedule.
    """
    gc.collect(0)
    gc.set_threshold(GC_THRESHOLD, *gc.get_threshold()[1:])


async def _track_ending(main: Main, conductor: Conductor, ending: Ending) -> None:
    try:
        await main(conductor)
        ending.complete = True
    finally:
        ending.load_end_ns = conductor.load_end_ns
        ending.end_ns = conductor.ended_ns or conductor.journal.now_ns()
        for (node, problem), count in sorted(conductor.journal.problems.items()):
            ending.problems.setdefault(node, {})[problem] = count
