"""How many messages does a simulation carry per CPU second, against other simulators?

`pings/` has one protocol for each simulator. Both sides of a comparison run at the same time on one CPU, so whatever
slows that CPU slows both.
"""

import subprocess
import sys
from collections.abc import Iterator
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path

from benchmarks.rows import Row, Size

ROOT = Path(__file__).parents[1]
PEER_GOALS = {"simloop": 1.0, "simpy": None}
PING_S = {Size.TINY: 0.2, Size.NORMAL: 60, Size.LONG: 600}

PING_PROGRAM = """
import os, sys, time
from importlib import import_module

if hasattr(os, "sched_setaffinity"):
    os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})

run = import_module(f"benchmarks.pings.in_{sys.argv[1]}").run
run(0.2)
started_s = time.process_time()
messages = run(float(sys.argv[2]))
print(messages / (time.process_time() - started_s))
"""
"""Warms up a simulator, and prints its messages per CPU second."""


def measure(size: Size) -> Iterator[Row]:
    for peer, goal in PEER_GOALS.items():
        what = f"pings: against {peer}"
        if find_spec(peer) is None:
            yield Row(what, None, note=f"{peer} is not installed")
            continue
        processes = [_start_pings(simulator, PING_S[size]) for simulator in ("chaosctl", peer)]
        ours, theirs = (float(process.communicate()[0]) for process in processes)
        note = f"{ours:,.0f} per CPU second; {peer} {version(peer)}: {theirs:,.0f}"
        yield Row(what, ours / theirs, "times", at_least=goal, note=note)


def _start_pings(simulator: str, duration_s: float) -> subprocess.Popen[str]:
    command = [sys.executable, "-c", PING_PROGRAM, simulator, str(duration_s)]
    return subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)
