"""What does a run cost that is eight times as long?

Every pattern is simulated with 5 nodes, 100 operations per second and one crash. CPU time covers the simulation, the
checks, the metrics and the run folder. It leaves out Python's start and the imports, which would hide growth. Memory is
the peak of a process that runs only this pattern.

The speed of a shared machine changes by 20 % or more from one second to the next. So the long run and eight short ones
run at the same time, and Linux lets them take turns on one CPU. Whatever slows that CPU then slows both.

The size `long` goes on to 640 s, and adds an hour of Raft with its HTML page.
"""

import gc
import multiprocessing
import os
import resource
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from statistics import fmean

from benchmarks.rows import Row, Size
from benchmarks.simulating import simulate
from chaosctl.patterns import PATTERNS
from chaosctl.recording.files.stored_run import read_run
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
"""A limit on the size of a run folder, which only a compressed message log can meet."""
HOUR_GOAL_MB = 1000

MAX_CPUS = 4
"""Bounds the memory: a long run takes up to a gigabyte."""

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
    for short, long in _on_each_cpu(partial(_run_short_and_long, short_s=short_s), patterns):
        what = f"{long.pattern}: CPU of {long_s:g} s against {short_s:g} s"
        yield Row(what, long.cpu_s / short.cpu_s, "times", at_most=CPU_RATIO_GOAL, note=_describe(long))
        long_runs.append(long)
    largest = max(long_runs, key=lambda run: run.folder_mb)
    goal_mb = FOLDER_GOAL_MB_PER_S * long_s
    yield Row(f"largest folder after {long_s:g} s", largest.folder_mb, "MB", at_most=goal_mb, note=largest.pattern)


def _hour_of_raft() -> Row:
    with _fresh_processes(1) as pool:
        cost = pool.submit(_run, "raft", 3600, with_html=True).result()
    return Row("raft: memory of an hour, with HTML", cost.memory_mb, "MB", at_most=HOUR_GOAL_MB, note=_describe(cost))


def _on_each_cpu(job: Callable[[str, int], tuple[Cost, Cost]], patterns: Sequence[str]) -> Iterator[tuple[Cost, Cost]]:
    """Yield `job(pattern, cpu)` for each pattern. As many jobs run at once as there are CPUs, each with its own."""
    if sys.platform != "linux":
        raise NotImplementedError
    free_cpus: SimpleQueue[int] = SimpleQueue()
    for cpu in sorted(os.sched_getaffinity(0))[:MAX_CPUS]:
        free_cpus.put(cpu)

    def run_on_free_cpu(pattern: str) -> tuple[Cost, Cost]:
        cpu = free_cpus.get()
        try:
            return job(pattern, cpu)
        finally:
            free_cpus.put(cpu)

    with ThreadPoolExecutor(free_cpus.qsize()) as threads:
        yield from threads.map(run_on_free_cpu, patterns)


def _run_short_and_long(pattern: str, cpu: int, short_s: float) -> tuple[Cost, Cost]:
    """Return the costs of a short and of a long run, measured at the same time on one CPU."""
    with _fresh_processes(2) as pool:
        short = pool.submit(_mean_cost, pattern, cpu, short_s, runs=LENGTH_RATIO)
        long = pool.submit(_mean_cost, pattern, cpu, short_s * LENGTH_RATIO, runs=1)
        return short.result(), long.result()


def _fresh_processes(count: int) -> ProcessPoolExecutor:
    """Return a pool with a new process for each job, because a process cannot forget its peak memory."""
    return ProcessPoolExecutor(count, multiprocessing.get_context("forkserver"), max_tasks_per_child=1)


def _mean_cost(pattern: str, cpu: int, duration_s: float, runs: int) -> Cost:
    """Bind this process to a CPU, and return the cost of a run, with the mean CPU time of several."""
    if sys.platform != "linux":
        raise NotImplementedError
    os.sched_setaffinity(0, {cpu})
    _run(pattern, WARM_UP_S)  # The first run imports the pattern, its checks and the metrics.
    costs = []
    for _ in range(runs):
        gc.collect()  # Otherwise this run would pay for freeing the previous one.
        costs.append(_run(pattern, duration_s))
    return replace(costs[0], cpu_s=fmean(cost.cpu_s for cost in costs))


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
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def _describe(cost: Cost) -> str:
    return f"CPU {cost.cpu_s:.1f} s, memory {cost.memory_mb:.0f} MB, folder {cost.folder_mb:.1f} MB, {cost.verdict}"
