"""How soon does `explore` find known slips of Raft, Multi-Paxos and Viewstamped Replication?

Each search has one worker, begins at seed 0, and has a file that names only the pattern and its slip. A failure counts
only if the correct protocol does not fail under the same faults.
"""

import time
from collections.abc import Iterator
from itertools import count
from pathlib import Path

from benchmarks.rows import Row, Size
from benchmarks.simulating import simulate
from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.search_runs import simulate_drawn
from chaosctl.search.seed_job import SeedJob, plan_of, run_seed

FOLDER = Path(__file__).parents[1] / "tests" / "mutants" / "slips"
RAFT_SLIPS = (
    "acks-whole-log",
    "clears-vote",
    "counts-unsynced-self",
    "figure-8",
    "keeps-match",
    "stale-ack",
    "stale-reply",
    "term-in-memory",
    "truncates-in-memory",
)
PAXOS_SLIPS = ("accept-keeps-promise", "ignores-ballots", "old-promises")
SLIPS = {
    "longest-log": "viewstamped.py",
    **dict.fromkeys(RAFT_SLIPS, "raft_slips.py"),
    **dict.fromkeys(PAXOS_SLIPS, "paxos_slips.py"),
}
BUDGET_S = {Size.TINY: 0, Size.NORMAL: 120, Size.LONG: 1200}


def measure(size: Size) -> Iterator[Row]:
    budget_s = BUDGET_S[size]
    found = 0
    for slip in list(SLIPS)[: 1 if size is Size.TINY else None]:
        cpu_s, seeds, checks = _search(slip, budget_s)
        found += bool(checks)
        yield Row(f"{slip}: CPU of the search", cpu_s, "s", note=f"{checks or 'not found'}, {seeds} seeds")
    yield Row(f"slips found in {budget_s} s each, of {len(SLIPS)}", found, at_least=10)

    leaders = messages = 0
    start_s = time.process_time()
    for job in _jobs("raft", "", budget_s / 4):
        events = list(simulate_drawn(plan_of(job), stated_keys=()).recording.events)
        leaders += sum(row.event == "became_leader" for row in events) - 1
        messages += events[-1].after_message
    cpu_s = time.process_time() - start_s
    yield Row("Raft: changes of leader per CPU second", leaders / cpu_s, note="see the known limits")
    yield Row("Raft: messages per CPU second", messages / cpu_s, note="see the known limits")


def _search(slip: str, budget_s: float) -> tuple[float, int, str]:
    """Return the CPU seconds and the seeds until the first failure, and the checks that failed, if any did."""
    start_s = time.process_time()
    for job in _jobs(str(FOLDER / SLIPS[slip]), slip, budget_s):
        result = run_seed(job)
        cpu_s = time.process_time() - start_s
        if result.violated:
            twin = simulate(dump(plan_of(job).experiment), 'system.broken=""', seed=job.seed)
            assert not twin.verdict.violated, f"the correct protocol fails seed {job.seed} of {slip} too"
            break
    return cpu_s, job.seed + 1, ", ".join(result.violated)


def _jobs(pattern: str, broken: str, budget_s: float) -> Iterator[SeedJob]:
    """Yield the first seed, and further ones while CPU time is left."""
    end_s = time.process_time() + budget_s
    text = dump(load(f'system = {{ pattern = "{pattern}", broken = "{broken}" }}', catalogue()))
    for seed in count():
        yield SeedJob(text, seed, swarm=True)
        if time.process_time() >= end_s:
            return
