"""The simulated disk: atomic syncs, crashes, lost syncs and wipes.

A sync is a dict of writes, in which None deletes a key. `load(n)` undoes the last n syncs, and returns the
data.

`simulate(scenario, program)` comes from simulated.py: the scenario acts as the runner, and each node runs the
program. `launch()` describes a start of n1.
"""

from functools import partial
from random import Random

import pytest

from chaosctl.runner.runtimes.simulated_node import MemoryDisk, SimulatedHost
from chaosctl.runner.runtimes.simulation import Simulation
from tests.runner.runtimes.simulated import ANY_SEED, MS, Output, launch, program_of, simulate

SYNC_S = 0.006
"""Six milliseconds, so a sync that starts at time 0 reports "synced at 6"."""


def disk_after(*syncs: dict[str, bytes | None]) -> MemoryDisk:
    disk = MemoryDisk(partial(Random, ANY_SEED))
    for writes in syncs:
        disk.begin_sync(writes)
        disk.finish_sync()
    return disk


def test_synced_writes_are_loaded_in_key_order() -> None:
    disk = disk_after({"c": b"1", "b": b"1"}, {"c": b"2"}, {"b": None, "a": b"3"})
    assert list(disk.load(0).items()) == [("a", b"3"), ("c", b"2")]


@pytest.mark.parametrize(("lost", "remaining"), [(1, {"a": b"2", "b": b"1"}), (2, {"a": b"1"}), (9, {})])
def test_lost_syncs_are_undone_atomically_and_permanently(lost: int, remaining: dict[str, bytes]) -> None:
    disk = disk_after({"a": b"1"}, {"a": b"2", "b": b"1"}, {"a": None, "b": b"2"})
    assert disk.load(lost) == remaining
    assert disk.load(0) == remaining


def test_wipe_clears_the_undo_log() -> None:
    disk = disk_after({"a": b"1"}, {"a": b"2"})
    disk.wipe()
    assert disk.load(1) == {}


def commit_and_crash(crash_ms: int, seed: int = ANY_SEED) -> tuple[Output, dict[str, bytes]]:
    """Start a commit at each start of the node, and restart it at `crash_ms`. Return its output and recovered data."""
    recovered: dict[str, bytes] = {}

    async def write(host: SimulatedHost) -> None:
        recovered.update(host.disk.load(0))
        await host.disk.commit({"a": b"1", "b": b"2"}, SYNC_S)
        host.transmit(b"synced at %d" % (host.now_ns() // MS))

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(crash_ms * MS)
        simulation.kill("n1")
        simulation.start(launch(incarnation=1))
        await simulation.sleep_until(100 * MS)

    return simulate(scenario, program_of(write), seed), recovered


def test_a_sync_takes_the_configured_time() -> None:
    output, recovered = commit_and_crash(crash_ms=50)

    assert output.lines == ["synced at 6", "synced at 56"]
    assert recovered == {"a": b"1", "b": b"2"}


def test_crash_during_a_sync_keeps_all_or_nothing_and_sends_no_answer() -> None:
    recovered_key_counts = set()
    for seed in range(12):  # The seed decides between all and nothing.
        output, recovered = commit_and_crash(crash_ms=3, seed=seed)
        assert output.lines == ["synced at 9"], "only the restarted node finishes its sync"
        recovered_key_counts.add(len(recovered))

    assert recovered_key_counts == {0, 2}


def test_a_sync_completes_while_its_node_is_paused() -> None:
    async def write(host: SimulatedHost) -> None:
        if not host.disk.load(0):
            await host.disk.commit({"a": b"1"}, SYNC_S)
        host.transmit(b"there at %d" % (host.now_ns() // MS))

    async def scenario(simulation: Simulation) -> None:
        simulation.start(launch())
        await simulation.sleep_until(2 * MS)
        simulation.pause("n1")
        await simulation.sleep_until(20 * MS)
        simulation.kill("n1")
        simulation.start(launch(incarnation=1))
        await simulation.sleep_until(30 * MS)

    assert simulate(scenario, program_of(write)).lines == ["there at 20"]


def test_a_wiped_node_restarts_with_an_empty_disk() -> None:
    async def write(host: SimulatedHost) -> None:
        host.transmit(b"found %d" % len(host.disk.load(0)))
        await host.disk.commit({"a": b"1"}, 0)

    async def scenario(simulation: Simulation) -> None:
        for incarnation, wipe in enumerate([False, False, True]):
            simulation.start(launch(incarnation=incarnation, wipe=wipe))
            await simulation.sleep_until(simulation.now_ns() + MS)
            simulation.kill("n1")

    assert simulate(scenario, program_of(write)).lines == ["found 0", "found 1", "found 0"]
