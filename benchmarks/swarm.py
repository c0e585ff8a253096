"""How soon does `explore` find known bugs of Raft, Multi-Paxos and Viewstamped Replication?

Each search is that of `explore`, with its single faults and its seeds from 0 on, and has a file that names only the
pattern and its slip. It runs in this process, with the CPU time as its clock. A failure counts only if the correct
protocol does not fail under the same faults.
"""

import time
from collections.abc import Generator, Iterable, Iterator
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from unittest.mock import Mock, patch

from benchmarks.rows import Row, Size
from benchmarks.simulating import simulate
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.search_runs import simulate_drawn
from chaosctl.search.explore import Display, ExploreOptions, explore_nodes
from chaosctl.search.seed_job import SeedJob, SeedResult, plan_of, run_seed
from chaosctl.search.sweep.runner import job_of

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
OTHER_SLIPS = {"arrival-order": "primary_backup_slips.py"}
"""Slips of other protocols, which do not count towards the goal."""
MISSED = {"stale-ack": "not found: one handler must stall through two changes of leader (see the known limits)"}
BUDGET_S = {Size.TINY: 0.1, Size.NORMAL: 120, Size.LONG: 1200}


def measure(size: Size) -> Iterator[Row]:
    budget_s = BUDGET_S[size]
    found = 0
    for slip in [*SLIPS, *OTHER_SLIPS][: 1 if size is Size.TINY else None]:
        cpu_s, failure = _search(slip, budget_s)
        found += bool(failure) and slip in SLIPS
        yield Row(f"{slip}: CPU of the search", cpu_s, "s", note=failure or MISSED.get(slip, "not found"))
    yield Row(f"known bugs found in {budget_s} s each, of {len(SLIPS)}", found, at_least=11)

    leaders = messages = 0
    start_s = time.process_time()
    for job in _raft_jobs(budget_s / 8):
        events = list(simulate_drawn(plan_of(job), stated_keys=()).recording.events)
        leaders += sum(row.event == "became_leader" for row in events) - 1
        messages += events[-1].after_message
    cpu_s = time.process_time() - start_s
    yield Row("Raft: changes of leader per CPU second", leaders / cpu_s, note="see the known limits")
    yield Row("Raft: messages per CPU second", messages / cpu_s, note="see the known limits")


def _search(slip: str, budget_s: float) -> tuple[float, str]:
    """Return the CPU seconds until the first failure, and what failed in which run. That is "" without a failure."""
    start_s = time.process_time()
    experiment = experiment_of(slip)
    display = Display(progress=lambda _state: None, say=lambda _text: None, watch_run=Mock())
    with (
        TemporaryDirectory() as results,
        patch("chaosctl.search.explore.workers_for", return_value=_ThisProcess()),
        patch("chaosctl.search.sweep.runner.time", SimpleNamespace(perf_counter=time.process_time)),
    ):
        options = ExploreOptions(seconds=budget_s)
        state = explore_nodes(make_plan(experiment, seed=0), options, Path(results), display)
    cpu_s = time.process_time() - start_s
    last = state.results[-1]
    if not last.violated:
        return cpu_s, ""

    job = job_of(state, last)
    failed = simulate_drawn(plan_of(job), stated_keys=()).plan.experiment
    twin = simulate(dump(failed), 'system.broken=""', seed=job.seed)
    assert not twin.verdict.violated, f"the correct protocol fails seed {job.seed} of {slip} too"
    return cpu_s, f"{', '.join(last.violated)}, by {_describe(job)}"


def experiment_of(slip: str) -> Experiment:
    """Return an experiment that names only the slip and its pattern."""
    file = FOLDER / {**SLIPS, **OTHER_SLIPS}[slip]
    return load(f'system = {{ pattern = "{file}", broken = "{slip}" }}', catalogue())


def _describe(job: SeedJob) -> str:
    if not job.swarm:
        return "a single fault" if job.schedule else "the run without faults"
    return f"the {'moving partition' if plan_of(job).adversary else 'storm'} of seed {job.seed}"


class _ThisProcess:
    """A pool without workers, so that the CPU time of this process is that of the search."""

    def run(self, jobs: Iterable[SeedJob], _seconds: float | None) -> Generator[tuple[SeedJob, SeedResult]]:
        for job in jobs:
            yield job, run_seed(job)


def _raft_jobs(budget_s: float) -> Iterator[SeedJob]:
    """Yield the first seed, and further ones while CPU time is left."""
    end_s = time.process_time() + budget_s
    text = dump(load('system.pattern = "raft"', catalogue()))
    for seed in count():
        yield SeedJob(text, seed, swarm=True)
        if time.process_time() >= end_s:
            return
