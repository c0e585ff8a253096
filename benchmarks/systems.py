"""What each real system costs: memory, processor time, and the time to start and remove it.

A run without faults of as many nodes as the first experiment of the system has. Whatever the run starts is counted: the
servers, their clients, and chaosctl. A laptop with 8 GB must be able to run them one at a time.
"""

import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from resource import RUSAGE_CHILDREN, getrusage

from measuring import Row, conclude, options

from chaosctl.catalogue import catalogue
from chaosctl.experiment import library
from chaosctl.linux.process_tree import descendants
from chaosctl.systems.system import load_system

LOAD_S = 5

MAX_MEMORY_GIB = 4
"""GiB. What a laptop with 8 GB has left beside a browser."""


def peak_memory(process: subprocess.Popen[bytes]) -> float:
    """Return the most memory in GiB that a process and its descendants have until it ends; shared pages count once."""
    peak = 0.0
    while process.poll() is None:
        peak = max(peak, sum(map(_memory, [process.pid, *descendants(process.pid)])))
        time.sleep(0.1)
    return peak


def _memory(pid: int) -> float:
    with suppress(OSError):  # It has ended.
        for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
            if line.startswith("Pss:"):
                return int(line.split()[1]) / 1024**2
    return 0.0


def costs(system: str, experiment: str) -> Iterator[Row]:
    """Run an experiment without its faults, and yield what it took."""
    began, before = time.monotonic(), getrusage(RUSAGE_CHILDREN)
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "chaosctl", "run", experiment, "--quiet", "--results", folder]
        settings = ["faults=[]", f"duration={LOAD_S}s", "expect.verdict=pass", "expect.violates=[]"]
        command += [word for setting in settings for word in ("--set", setting)]
        with subprocess.Popen(command) as process:
            peak = peak_memory(process)
    after = getrusage(RUSAGE_CHILDREN)
    processor = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    yield Row(f"{system}: memory", peak, "GiB", at_most=MAX_MEMORY_GIB)
    yield Row(f"{system}: to start, to judge and to remove", time.monotonic() - began - LOAD_S, "s")
    yield Row(f"{system}: processor time", processor, "s")


def main() -> None:
    """Measure every system that is installed, one at a time."""
    chosen = options(__doc__ or "", rounds=1)
    rows: list[Row] = []
    for system in catalogue().systems:
        if missing := load_system(system).missing():
            print(f"{system}: not measured. Install it: {missing}")
            continue
        experiment = next(name for name in library.names() if name.startswith(f"{system}/"))
        rows += costs(system, experiment)
    conclude(rows, check=chosen.check)


if __name__ == "__main__":
    main()
