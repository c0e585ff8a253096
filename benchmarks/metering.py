"""Runs a command of chaosctl as a user does, and measures what it costs with all the processes that it starts.

A small process stands between the benchmark and the command, for two reasons. It adopts the workers that the command
does not wait for, whose CPU time would be missing. And on Linux, the peak memory of a new process begins at that of its
parent, which a benchmark's own simulations would raise.
"""

import os
import resource
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from chaosctl.support.process_tree import adopt_orphans

BYTES_PER_RSS_UNIT = 1 if sys.platform == "darwin" else 1024


class Cost(NamedTuple):
    """What a command took, from the start of Python to its exit."""

    exit_code: int
    wall_s: float
    cpu_s: float
    memory_mb: float
    """The peak of its largest process."""


def run_metered(
    arguments: list[str], folder: Path, *, exit_code: int | None = 0, variables: dict[str, str] | None = None
) -> Cost:
    """Run `chaosctl ARGUMENTS` in a folder, and return its cost. What it prints is in the file `stdout` there.

    It must end with `exit_code`, unless that is None. `variables` are added to its environment.
    """
    command = [sys.executable, __file__, *arguments]
    # Without a safe path, Python would take the scripts beside this one for modules of the same name.
    environment = os.environ | {"PYTHONSAFEPATH": "1"} | (variables or {})
    report = subprocess.check_output(command, cwd=folder, env=environment)
    cost = msgspec.json.decode(report, type=Cost)
    assert exit_code in (None, cost.exit_code), f"chaosctl {' '.join(arguments)} exited with {cost.exit_code}"
    return cost


def _cost_of(arguments: list[str]) -> Cost:
    adopt_orphans()
    started_s = time.monotonic()
    with Path("stdout").open("wb") as stdout:
        exit_code = subprocess.call([sys.executable, "-m", "chaosctl", *arguments], stdout=stdout)
    wall_s = time.monotonic() - started_s
    with suppress(ChildProcessError):
        while True:
            os.wait()
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return Cost(exit_code, wall_s, usage.ru_utime + usage.ru_stime, usage.ru_maxrss * BYTES_PER_RSS_UNIT / 1e6)


if __name__ == "__main__":
    sys.stdout.buffer.write(msgspec.json.encode(_cost_of(sys.argv[1:])))
