"""What does each command cost at a usual size, and at ten times that?

Each command runs through the command line, once for each size. The value of a row is the factor by which its CPU time
or its memory grows, whichever is larger, and the goal is the factor by which its job grows. The details have both
sizes, because a command can grow slowly and still take too long.

The times include the start of Python and the imports, because a user waits for those too. That makes the factors
smaller than those of the work alone, which `growth` measures for a run. `play` and the short commands have
scripts of their own.
"""

import json
import shlex
import shutil
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.http_load import EXPERIMENT as SERVICE
from benchmarks.http_load import server
from benchmarks.metering import Cost, run_metered
from benchmarks.rows import Row, Size

PATTERNS = ("raft", "two-phase-commit", "primary-backup")

EXPERIMENT = """
name = "job"
duration = "{duration_s:g}s"
seed = 1
system = {{ pattern = "{pattern}", nodes = 5 }}
workload = {{ rate = 100 }}
faults = [{{ kind = "crash", target = "n1", at = "{crash_s:g}s", duration = "{crash_s:g}s" }}]
"""

READERS = (
    "report",
    "report --json",
    "report --markdown",
    "report --csv",
    "report --junit junit.xml",
    "report --transcript",
    "report --html",
    "check",
)
"""The commands that read the newest run."""

SEARCHED = ("raft-election/leader-crash", "tcc/lost-try")
SHRUNK = "primary-backup/asynchronous"
VERIFIED = {"raft-election/verify": "verify.crashes", "transactional-message/verify": "verify.timers"}
"""Each with a bound that is 0 at the usual size, and 1 at the larger one."""

ECHO_NODE = Path(__file__).parents[1] / "examples" / "echo" / "echo.py"
SERVICE_RATE = 200


class Job(NamedTuple):
    """One size of all commands."""

    folder: Path
    scale: int
    """1 for the usual size. It multiplies the seeds, files or runs of a command."""
    duration_s: float

    def run(self, command: str, *, exit_code: int = 0) -> Cost:
        return run_metered(shlex.split(command), self.folder, exit_code=exit_code)

    def write(self, experiment: str) -> None:
        (self.folder / "job.toml").write_text(experiment)


class Jobs(NamedTuple):
    """The two sizes."""

    usual: Job
    large: Job

    def row(self, what: str, run: Callable[[Job], Cost]) -> Row:
        return _growth(what, run(self.usual), run(self.large), job_growth=self.large.scale)

    def same_command(self, subject: str, command: str) -> Row:
        """Return the row of a command that finds its size in the files of its job."""
        return self.row(f"{subject}: `{command}`", lambda job: job.run(command))

    @property
    def durations(self) -> str:
        return f"{self.usual.duration_s:g} and {self.large.duration_s:g} s"

    def counts(self, usual_count: int, things: str) -> str:
        return f"{usual_count} and {usual_count * self.large.scale} {things}"


def measure(size: Size) -> Iterator[Row]:
    with TemporaryDirectory() as usual, TemporaryDirectory() as large:
        if size is Size.TINY:
            jobs = Jobs(Job(Path(usual), 1, duration_s=1), Job(Path(large), 2, duration_s=2))
            yield from _pattern(jobs, "single", readers=("report",))
            return
        duration_s = 30 if size is Size.LONG else 3
        jobs = Jobs(Job(Path(usual), 1, duration_s), Job(Path(large), 10, duration_s * 10))
        for pattern in PATTERNS:
            yield from _pattern(jobs, pattern, READERS)
        yield from _many_files(jobs)
        for experiment in SEARCHED:
            yield from _searches(jobs, experiment)
        yield _shrink(jobs)
        for experiment, bound in VERIFIED.items():
            yield _verify(jobs.usual, experiment, bound)
        yield from _service(jobs)
        yield _maelstrom_node(jobs)


def _pattern(jobs: Jobs, pattern: str, readers: tuple[str, ...]) -> Iterator[Row]:
    for job in jobs:
        job.write(EXPERIMENT.format(pattern=pattern, duration_s=job.duration_s, crash_s=jobs.usual.duration_s / 3))
    for command in ("run --simulate job.toml", *readers, "replay job"):
        yield jobs.same_command(f"{pattern}, {jobs.durations}", command)


def _many_files(jobs: Jobs) -> Iterator[Row]:
    """Time the commands whose job is a number of experiments, or of stored runs."""
    usual_count = 20
    experiment = (jobs.usual.folder / "job.toml").read_text()
    newest_run = jobs.usual.folder / "results" / "job" / "latest"
    for job in jobs:
        (job.folder / "suite").mkdir()
        for number in range(usual_count * job.scale):
            (job.folder / "suite" / f"{number}.toml").write_text(experiment.replace('"job"', f'"job-{number}"'))
            shutil.copytree(newest_run, job.folder / "history" / "job" / f"{newest_run.resolve().name}{number}")
    yield jobs.same_command(jobs.counts(usual_count, "files"), "validate suite")
    yield jobs.same_command(jobs.counts(usual_count, "runs"), "report job --history --results history")


def _searches(jobs: Jobs, experiment: str) -> Iterator[Row]:
    yield jobs.row(
        f"{experiment}, {jobs.counts(4, 'seeds')}: `sweep`",
        lambda job: job.run(f"sweep {experiment} --seeds {4 * job.scale}"),
    )
    yield jobs.row(
        f"{experiment}, {jobs.counts(1, 'seeds')} of two variants: `compare`",
        lambda job: job.run(f"compare {experiment} --vary network.latency=1ms,2ms --seeds {job.scale}"),
    )
    yield jobs.row(
        f"{experiment}, {jobs.counts(2, 'single faults')} and as many schedules: `explore`",
        lambda job: job.run(f"explore {experiment} --limit {2 * job.scale} --seeds {2 * job.scale}"),
    )


def _shrink(jobs: Jobs) -> Row:
    def shrink(job: Job) -> Cost:
        job.run(f"run --simulate {SHRUNK} --set duration={job.duration_s}s --results failed")
        (run,) = (job.folder / "failed").glob("*/latest")
        return job.run(f"shrink {shlex.quote(str(run))}")

    return jobs.row(f"{SHRUNK}, {jobs.durations}: `shrink`", shrink)


def _verify(job: Job, experiment: str, bound: str) -> Row:
    """Return the row of a model check. No bound gives just ten times the states, so the goal is their factor."""

    def verify(value: int) -> tuple[Cost, int]:
        cost = job.run(f"verify {experiment} --set {bound}={value} --time 600s --json")
        return cost, json.loads((job.folder / "stdout").read_bytes())["finished"][0]["states"]

    (usual, usual_states), (large, large_states) = verify(0), verify(1)
    what = f"{experiment}, {usual_states:,} and {large_states:,} states: `verify`"
    return _growth(what, usual, large, job_growth=large_states / usual_states)


def _service(jobs: Jobs) -> Iterator[Row]:
    with server() as url:
        for job in jobs:
            load = f'duration = "{job.duration_s:g}s"\nworkload.rate = {SERVICE_RATE}'
            job.write(f'{load}\n{SERVICE}\n[system.service]\nendpoints = ["{url}"]')
        for command in ("run job.toml", *READERS):
            yield jobs.same_command(f"HTTP service, {jobs.durations}", command)
        yield jobs.row(
            f"HTTP service, {jobs.counts(1, 'seeds')}: `sweep`",
            lambda job: job.run(f"sweep job.toml --set duration=1s --seeds {job.scale}"),
        )


def _maelstrom_node(jobs: Jobs) -> Row:
    program = shlex.join([sys.executable, "--", str(ECHO_NODE)])
    return jobs.row(
        f"echo node, {jobs.durations}: `test`",
        lambda job: job.run(f"test --workload echo --seed 1 --time-limit {job.duration_s} --bin {program}"),
    )


def _growth(what: str, usual: Cost, large: Cost, job_growth: float) -> Row:
    growth = max(large.cpu_s / usual.cpu_s, large.memory_mb / usual.memory_mb)
    note = (
        f"took {usual.wall_s:.1f} and {large.wall_s:.1f} s, CPU {usual.cpu_s:.1f} and {large.cpu_s:.1f} s, "
        f"memory {usual.memory_mb:.0f} and {large.memory_mb:.0f} MB"
    )
    return Row(what, growth, "times", at_most=job_growth, note=note)
