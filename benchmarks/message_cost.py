"""What do failover, regions and overload cost a simulation that uses none of their keys?

The same experiments run on this code and on the last commit without those features. CPU time covers the simulation, the
checks and the metrics, and is divided by the number of messages, because the patterns have changed too. Both versions
run at the same time on one CPU, so whatever slows that CPU slows both.
"""

from collections.abc import Iterator
from pathlib import Path

from benchmarks.growth import EXPERIMENT
from benchmarks.rows import Row, Size
from benchmarks.side_by_side import ROOT, Cost, checkout_of, finish, start

EARLIER_COMMIT = "11c1d478"
MAX_RATIO = 1.1

PATTERNS = ("single", "eventual", "multi-paxos", "raft", "split-brain", "two-phase-commit", "outbox")
"""`single` has the fewest messages per operation, so it shows most of what the clients and the metrics cost."""

MEASURING_PROGRAM = """
from benchmarks.simulating import simulate

warm_up, experiment = sys.argv[1:]
simulate(warm_up)
started_s = time.process_time()
run = simulate(experiment)
cpu_s = time.process_time() - started_s
print(cpu_s, sum(row.status == "sent" for row in run.recording.messages()))
"""
"""Prints a `Cost` for the code in its working folder."""


def measure(size: Size) -> Iterator[Row]:
    with checkout_of(EARLIER_COMMIT) as earlier:
        if size is Size.TINY or earlier is None:
            why = "it needs longer runs" if earlier else f"this checkout lacks the commit {EARLIER_COMMIT}"
            yield Row("CPU per message", None, note=why)
            return
        for pattern in PATTERNS:
            before, now = _costs(pattern, [earlier, ROOT])
            ratio = now.per_message_s / before.per_message_s
            note = f"{now}; at {EARLIER_COMMIT}, {before}"
            yield Row(f"{pattern}: CPU per message", ratio, "times", at_most=MAX_RATIO, note=note)


def _costs(pattern: str, checkouts: list[Path]) -> list[Cost]:
    warm_up = EXPERIMENT.format(pattern=pattern, duration_s=0.5, crash_s=0.1)
    experiment = EXPERIMENT.format(pattern=pattern, duration_s=30, crash_s=2)
    return finish([start(MEASURING_PROGRAM, checkout, warm_up, experiment) for checkout in checkouts])
