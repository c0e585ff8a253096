"""What do failover, regions and overload cost a simulation that uses none of their keys?

The same experiments run on this code and on the last commit without those features. CPU time covers the simulation, the
checks and the metrics, and is divided by the number of messages, because the patterns have changed too. Both versions
run at the same time on one CPU, so whatever slows that CPU slows both.
"""

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from benchmarks.growth import EXPERIMENT
from benchmarks.rows import Row, Size

ROOT = Path(__file__).parents[1]
EARLIER_COMMIT = "11c1d478"
MAX_RATIO = 1.1

PATTERNS = ("single", "eventual", "multi-paxos", "raft", "split-brain", "two-phase-commit", "outbox")
"""`single` has the fewest messages per operation, so it shows most of what the clients and the metrics cost."""

MEASURING_PROGRAM = """
import os, sys, time
from benchmarks.simulating import simulate

if hasattr(os, "sched_setaffinity"):
    os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
warm_up, experiment = sys.argv[1:]
simulate(warm_up)
started_s = time.process_time()
run = simulate(experiment)
cpu_s = time.process_time() - started_s
print(cpu_s, sum(row.status == "sent" for row in run.recording.messages()))
"""
"""Prints a `Cost` for the code in its working folder."""


class Cost(NamedTuple):
    """What one simulation took."""

    cpu_s: float
    messages: float

    @property
    def per_message_s(self) -> float:
        return self.cpu_s / self.messages

    def __str__(self) -> str:
        return f"{self.cpu_s:.2f} s for {self.messages:,.0f} messages"


def measure(size: Size) -> Iterator[Row]:
    command = ["git", "archive", EARLIER_COMMIT, "chaosctl", "benchmarks"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if size is Size.TINY or archive.returncode:
        why = f"this checkout lacks the commit {EARLIER_COMMIT}" if archive.returncode else "it needs longer runs"
        yield Row("CPU per message", None, note=why)
        return

    with tempfile.TemporaryDirectory() as earlier:
        subprocess.run(["tar", "-x", "-C", earlier], input=archive.stdout, check=True)
        for pattern in PATTERNS:
            before, now = _costs(pattern, [Path(earlier), ROOT])
            ratio = now.per_message_s / before.per_message_s
            note = f"{now}; at {EARLIER_COMMIT}, {before}"
            yield Row(f"{pattern}: CPU per message", ratio, "times", at_most=MAX_RATIO, note=note)


def _costs(pattern: str, checkouts: list[Path]) -> list[Cost]:
    warm_up = EXPERIMENT.format(pattern=pattern, duration_s=0.5, crash_s=0.1)
    experiment = EXPERIMENT.format(pattern=pattern, duration_s=30, crash_s=2)
    command = [sys.executable, "-c", MEASURING_PROGRAM, warm_up, experiment]
    processes = [subprocess.Popen(command, cwd=checkout, stdout=subprocess.PIPE, text=True) for checkout in checkouts]
    return [Cost(*map(float, process.communicate()[0].split())) for process in processes]
