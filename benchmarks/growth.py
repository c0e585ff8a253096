"""What does a run cost that is eight times as long?

Every pattern is simulated with 5 nodes, 100 operations per second and one crash. CPU time covers the simulation, the
checks, the metrics and the run folder. It leaves out Python's start and the imports, which would hide growth. Memory is
the peak of a process that runs only this pattern. The speed of a shared machine drifts, so the short run is measured
before and after the long one, and the mean counts.

The size `long` goes on to 640 s, and adds an hour of Raft with its HTML page.
"""

import gc
import multiprocessing
import resource
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from benchmarks.rows import Row, Size
from benchmarks.simulating import simulate
from chaosctl.history.stored_run import read_run
from chaosctl.patterns import PATTERNS
from chaosctl.reports.html import page

EXPERIMENT = """
name = "growth"
duration = "{duration_s:g}s"
system = {{ pattern = "{pattern}", nodes = 5 }}
workload = {{ rate = 100 }}
faults = [{{ kind = "crash", target = "n1", at = "{crash_s:g}s", duration = "{crash_s:g}s" }}]
"""

LENGTH_RATIO = 8
CPU_RATIO_GOAL = 9
FOLDER_GOAL_MB_PER_S = 19 / 80
"""A fifth of the 95 MB that a run of 80 s took with an uncompressed message log."""
HOUR_GOAL_MB = 1000

WARM_UP_S = 0.1
CRASH_S = 2
"""When the node crashes, and how long it stays down. Short and long runs have the same crash."""


@dataclass(frozen=True)
class Cost:
    """What one run took."""

    pattern: str
    verdict: str
    cpu_s: float
    memory_mb: float
    folder_mb: float


def measure(size: Size) -> Iterator[Row]:
    if size is Size.TINY:
        yield from _growth(["single"], short_s=0.1)
        return
    yield from _growth(list(PATTERNS), short_s=10)
    if size is Size.LONG:
        yield from _growth(list(PATTERNS), short_s=80)
        yield _hour_of_raft()


def _growth(patterns: Sequence[str], short_s: float) -> Iterator[Row]:
    long_s = short_s * LENGTH_RATIO
    long_runs = []
    with _fresh_processes() as pool:
        for short_cpu_s, long in pool.map(partial(_run_short_and_long, short_s=short_s, long_s=long_s), patterns):
            what = f"{long.pattern}: CPU of {long_s:g} s against {short_s:g} s"
            yield Row(what, long.cpu_s / short_cpu_s, "times", at_most=CPU_RATIO_GOAL, note=_describe(long))
            long_runs.append(long)
    largest = max(long_runs, key=lambda run: run.folder_mb)
    goal_mb = FOLDER_GOAL_MB_PER_S * long_s
    yield Row(f"largest folder after {long_s:g} s", largest.folder_mb, "MB", at_most=goal_mb, note=largest.pattern)


def _hour_of_raft() -> Row:
    with _fresh_processes() as pool:
        cost = pool.submit(_run, "raft", 3600, with_html=True).result()
    return Row("raft: memory of an hour, with HTML", cost.memory_mb, "MB", at_most=HOUR_GOAL_MB, note=_describe(cost))


def _fresh_processes() -> ProcessPoolExecutor:
    """Return a pool with a new process for each job, because a process cannot forget its peak memory."""
    return ProcessPoolExecutor(2, multiprocessing.get_context("forkserver"), max_tasks_per_child=1)


def _run_short_and_long(pattern: str, short_s: float, long_s: float) -> tuple[float, Cost]:
    """Return the CPU seconds of the short run, and the cost of the long one."""
    _run(pattern, WARM_UP_S)  # The first run imports the pattern, its checks and the metrics.
    before = _run(pattern, short_s)
    long = _run(pattern, long_s)
    gc.collect()  # Otherwise the next run would pay for freeing this one.
    after = _run(pattern, short_s)
    return (before.cpu_s + after.cpu_s) / 2, long


def _run(pattern: str, duration_s: float, *, with_html: bool = False) -> Cost:
    experiment = EXPERIMENT.format(pattern=pattern, duration_s=duration_s, crash_s=min(CRASH_S, duration_s / 5))
    with tempfile.TemporaryDirectory() as results:
        started_s = time.process_time()
        run = simulate(experiment, results=Path(results))
        folder, verdict = run.folder, run.verdict.verdict
        assert folder is not None, "the run was given a place for its folder"
        if with_html:
            del run  # `chaosctl report` is a command of its own, and has only the folder.
            page.render(read_run(folder))
        cpu_s = time.process_time() - started_s
        folder_bytes = sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())
    return Cost(pattern, verdict, cpu_s, _peak_memory_bytes() / 1e6, folder_bytes / 1e6)


def _peak_memory_bytes() -> int:
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit


def _describe(cost: Cost) -> str:
    return f"CPU {cost.cpu_s:.1f} s, memory {cost.memory_mb:.0f} MB, folder {cost.folder_mb:.1f} MB, {cost.verdict}"
