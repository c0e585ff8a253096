"""Speed of `explore` on one core: schedules per second, for each kind of distributed transaction.

A schedule is a whole run with one or two faults, including its verdict. Each pattern has two experiments: one transfer
succeeds, and one is refused. All times are CPU time. The time to complete coverage includes the runs that find the
places for a second fault. If not all pairs were tried, it is extrapolated from a random sample.

There is no peer. To compare machines, the table also has the time of an empty run and of a counting loop.
"""

import cProfile
import pstats
import time
from collections import defaultdict
from collections.abc import Generator, Iterable, Sequence

from measuring import Row, conclude, options

from chaosctl.catalogue import catalogue
from chaosctl.experiment.library import find
from chaosctl.experiment.load import load_file
from chaosctl.runtimes.simulation import Simulation, run_simulated
from chaosctl.search.explore import Breadth, Exploration, explore
from chaosctl.search.schedules import Attempt, Outcome, try_schedule

MIN_SCHEDULES = 20_000
EMPTY_RUNS = 500
COUNT_TO = 5_000_000
TWO_PHASE_COMMIT = "two-phase-commit/explore"
TEST_EXPERIMENTS = "tests/experiments"
ONE_TRANSFER = (
    'workload.script=[{ at = "10ms", node = "n1", f = "transfer", value = { from = "a0", to = "a1", amount = 10 } }]'
)
SEEDS = (1, 2)
"""One seed has 12,500 schedules of one transfer."""

MAX_SCHEDULES = {"outbox": 3_000}
"""All pairs of the outbox would take a quarter of an hour. Other patterns have no limit."""


class InProcess:
    """Attempts in this process, one after another: what a single core does. `spent` is CPU time by what was tried."""

    def __init__(self) -> None:
        self.spent: dict[str, float] = defaultdict(float)

    def run(self, jobs: Iterable[Attempt], _seconds: float | None = None) -> Generator[tuple[Attempt, Outcome]]:
        """Yield each job with its outcome. The time limit is ignored."""
        for job in jobs:
            outcome = try_schedule(job)
            self.spent[kind_of(job)] += outcome.cpu_s
            yield job, outcome


def kind_of(job: Attempt) -> str:
    """Return what an attempt is for: its verdict, with one fault or two, or its trace."""
    if job.occurrences:
        return "traces"
    return "singles" if len(job.schedule) == 1 else "pairs"


def explored(
    name: str, worker: InProcess, limit: int | None, overrides: Sequence[str] = (), seed: int = 1
) -> Exploration:
    """Explore at most `limit` schedules of an experiment. None may fail."""
    done = explore(load_file(find(name), catalogue(), overrides), seed, Breadth(pairs=True, limit=limit), worker)
    assert done.baseline.verdict == "pass", done.baseline.why
    assert not done.counterexamples, done.counterexamples[0]
    return done


def empty_run_ms() -> float:
    """Return the CPU time of a simulation in which nothing happens."""

    async def nothing(_: Simulation) -> None:
        return

    begun = time.process_time()
    for _ in range(EMPTY_RUNS):
        run_simulated(1, nothing)
    return (time.process_time() - begun) / EMPTY_RUNS * 1e3


def counting_s() -> float:
    """Return the CPU time of counting to COUNT_TO."""
    begun = time.process_time()
    for _ in range(COUNT_TO):
        pass
    return time.process_time() - begun


def goal_row() -> Row:
    """Return the line that has a bound: all schedules of one transfer, with each seed."""
    tried, spent_s = 0, 0.0
    for seed in SEEDS:
        done = explored(TWO_PHASE_COMMIT, InProcess(), None, [ONE_TRANSFER], seed)
        tried, spent_s = tried + done.tried, spent_s + done.cpu_s
    assert tried >= MIN_SCHEDULES, f"only {tried:,} schedules to count"
    return Row(f"one transfer by two-phase commit: all {tried:,} schedules", tried / spent_s, "/s", at_least=500)


def rows_of(name: str, done: Exploration, spent: dict[str, float]) -> list[Row]:
    """Return the table's lines for an exploration."""
    undecided = done.missed + sum(done.unknown.values())
    singles, pairs = done.singles, done.pairs
    left_s = (pairs.total - pairs.tried) * spent["pairs"] / pairs.tried
    note = f"({'projected' if left_s else 'measured'}; {undecided:,} of {done.tried:,} tried without a verdict)"
    return [
        Row(f"{name}: single faults", singles.tried / spent["singles"], "/s", f"({singles.tried:,}, all)"),
        Row(f"{name}: pairs", pairs.tried / spent["pairs"], "/s", f"({pairs.tried:,} of {pairs.total:,})"),
        Row(f"{name}: to complete coverage", sum(spent.values()) + left_s, "s", note),
    ]


def main() -> None:
    """Measure, print, and check the bound."""
    chosen = options(__doc__ or "", rounds=1)  # A round takes minutes.
    if chosen.profile:
        profile = cProfile.Profile()
        profile.runcall(explored, TWO_PHASE_COMMIT, InProcess(), 1_000, [ONE_TRANSFER])
        pstats.Stats(profile).sort_stats("tottime").print_stats(40)
        return
    rows = [
        Row("a simulation in which nothing happens", empty_run_ms(), "ms"),
        Row(f"counting to {COUNT_TO:,}", counting_s(), "s"),
        goal_row(),
    ]
    for pattern in ("two-phase-commit", "tcc", "message-transaction", "outbox", "saga"):
        built_in = TWO_PHASE_COMMIT.startswith(f"{pattern}/")
        for name in (
            TWO_PHASE_COMMIT if built_in else f"{TEST_EXPERIMENTS}/{pattern}/explore.toml",
            f"{TEST_EXPERIMENTS}/{pattern}/explore-refused.toml",
        ):
            worker = InProcess()
            rows += rows_of(name, explored(name, worker, MAX_SCHEDULES.get(pattern)), worker.spent)
    conclude(rows, check=chosen.check)


if __name__ == "__main__":
    main()
