"""Check that a simulation depends only on its seed, by running each seed in two processes.

The processes differ in PYTHONHASHSEED, in object addresses, and in the seed that they ran before, so a dependency on
any of these shows up. Each run yields a trace with one line per random draw and per recorded row. The first line that
differs points to the cause. madsim checks determinism in a similar way.
"""

import zlib
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import islice, tee, zip_longest
from random import Random
from typing import NamedTuple

import msgspec

from chaosctl.analysis.history.files.folder import (
    EVENTS_FILE,
    FAULTS_FILE,
    HISTORY_FILE,
    MESSAGES_FILE,
    METRICS_FILE,
    VERDICT_FILE,
)
from chaosctl.analysis.history.files.recorder import Recorder
from chaosctl.analysis.history.records import EventRow, MessageRow, Operation
from chaosctl.experiment.toml.dump import dump
from chaosctl.faults.row import FaultRow, encode_fault
from chaosctl.node import seeds
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.pool.local import JobFailure, Pool
from chaosctl.search.seed_job import SeedJob, plan_of
from chaosctl.support.errors import RunError

HASH_SEEDS = ("1", "2")
"""The PYTHONHASHSEED of each of the two pools."""

Trace = bytes
"""The `_TraceLine`s of a run as compressed JSON. Equal runs give equal bytes, so most are never decoded."""


@dataclass(frozen=True)
class Difference:
    """The first line in which the two traces of a seed differ."""

    seed: int
    place: str
    """Such as "events.jsonl.gz, number 12"."""
    first: str
    """The line in the first trace."""
    second: str
    """The line in the second trace."""
    before: str = ""
    """The last line that both traces share."""


class _TraceLine(NamedTuple):
    """One step of a run: a recorded row or a random draw."""

    stream: str
    """The file that the row goes to, or the purpose of the draw."""
    content: str

    def __str__(self) -> str:
        return f"{self.stream}\t{self.content}"


def check_determinism(
    jobs: Iterable[SeedJob], workers: int, trace: Callable[[SeedJob], Trace] | None = None
) -> Generator[tuple[int, Difference | None]]:
    """Yield each seed with its first difference, or None. `trace` replaces `trace_run`, and must be importable."""
    work = trace or trace_run
    pool_size = max(1, workers // 2)  # The two pools run at the same time, and share the workers.
    first_jobs, second_jobs = tee(jobs)
    pools = [Pool(work, workers=pool_size, environment={"PYTHONHASHSEED": hash_seed}) for hash_seed in HASH_SEEDS]

    # The pools finish the seeds in different orders, so the first trace of a seed waits here for the second.
    unpaired: dict[int, Trace | JobFailure] = {}
    with (
        closing(pools[0].run(first_jobs)) as first_traces,
        closing(pools[1].run(_swap_neighbours(second_jobs))) as second_traces,
    ):
        for pair in zip(first_traces, second_traces, strict=True):
            for job, result in pair:
                if job.seed in unpaired:
                    yield job.seed, _compare_traces(job.seed, unpaired.pop(job.seed), result)
                else:
                    unpaired[job.seed] = result


def trace_run(job: SeedJob) -> Trace:
    """Run a job and return its trace."""
    lines: list[_TraceLine] = []
    try:
        plan = plan_of(job)  # Not traced: only the first seed of a swarm in each process runs the pilot.
        lines += [_TraceLine("its experiment", line) for line in dump(plan.experiment).splitlines() if job.swarm]
        with _trace_draws(lines):
            run = run_in_simulation(plan, None, recorder=_TracingRecorder(lines))
    except RunError as error:
        lines.append(_TraceLine("its end", str(error)))
    else:
        lines.append(_TraceLine(METRICS_FILE, _to_json(run.metrics.as_json())))
        lines.append(_TraceLine(VERDICT_FILE, _to_json(run.verdict)))
    return zlib.compress(msgspec.json.encode(lines), level=1)


def _compare_traces(seed: int, first: Trace | JobFailure, second: Trace | JobFailure) -> Difference | None:
    """Return the first difference between two traces. A crashed worker counts as one."""
    if isinstance(first, JobFailure) or isinstance(second, JobFailure):
        first_reason, second_reason = (each.reason if isinstance(each, JobFailure) else "" for each in (first, second))
        return Difference(seed, "a worker", first_reason, second_reason)
    if first == second:
        return None

    first_lines, second_lines = _decode(first), _decode(second)
    previous_line = ""
    for index, (first_line, second_line) in enumerate(zip_longest(first_lines, second_lines, fillvalue="nothing more")):
        if first_line != second_line:
            place = _describe_place(first_lines, second_lines, index)
            return Difference(seed, place, str(first_line), str(second_line), before=previous_line)
        previous_line = str(first_line)
    return None


def _decode(trace: Trace) -> list[_TraceLine]:
    return msgspec.json.decode(zlib.decompress(trace), type=list[_TraceLine])


def _to_json(content: object) -> str:
    return msgspec.json.encode(content, enc_hook=encode_fault).decode()


def _describe_place(first_lines: list[_TraceLine], second_lines: list[_TraceLine], index: int) -> str:
    """Name the line at which two traces differ. One run may draw a number where the other sends a message."""
    first_name = _name_line(first_lines, index)
    second_name = _name_line(second_lines, index)
    return first_name if first_name == second_name else f"{first_name} against {second_name}"


def _name_line(lines: list[_TraceLine], index: int) -> str:
    """Name a line of a trace by its stream and its number within that stream."""
    if index == len(lines):
        return "the end"
    streams = [line.stream for line in lines[: index + 1]]
    return f"{streams[-1]}, number {streams.count(streams[-1])}"


def _swap_neighbours(jobs: Iterable[SeedJob]) -> Iterator[SeedJob]:
    """Turn 0 1 2 3 into 1 0 3 2, so that each job has a different predecessor than in the other pool."""
    remaining = iter(jobs)
    while pair := list(islice(remaining, 2)):
        yield from reversed(pair)


@contextmanager
def _trace_draws(lines: list[_TraceLine]) -> Iterator[None]:
    """Make random generators that are created in this context append their draws to `lines`."""

    def make_generator(purpose: str, seed: int) -> Random:
        generator = _TracingRandom(seed)
        generator.on_draw = lambda value: lines.append(_TraceLine(f"draw of {purpose}", repr(value)))
        return generator

    seeds.generator_factory = make_generator
    try:
        yield
    finally:
        seeds.generator_factory = seeds.default_generator


class _TracingRandom(Random):
    """Reports every draw. All other methods of `Random` call one of these two."""

    on_draw: Callable[[float], None]

    def random(self) -> float:
        value = super().random()
        self.on_draw(value)
        return value

    def getrandbits(self, k: int, /) -> int:
        value = super().getrandbits(k)
        self.on_draw(value)
        return value


class _TracingRecorder(Recorder):
    """An in-memory recorder that also appends each row to a trace."""

    def __init__(self, lines: list[_TraceLine]) -> None:
        super().__init__(None, messages_wanted=True)
        self._lines = lines

    def operation(self, row: Operation) -> None:
        self._trace(HISTORY_FILE, row)
        super().operation(row)

    def event(self, row: EventRow) -> None:
        self._trace(EVENTS_FILE, row)
        super().event(row)

    def message(self, row: MessageRow) -> None:
        self._trace(MESSAGES_FILE, row)
        super().message(row)

    def fault(self, row: FaultRow) -> None:
        self._trace(FAULTS_FILE, row)
        super().fault(row)

    def _trace(self, file: str, row: object) -> None:
        self._lines.append(_TraceLine(file, _to_json(row)))
