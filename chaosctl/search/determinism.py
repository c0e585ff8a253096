"""Check that a simulation depends only on its seed, by running each seed in two processes.

The processes differ in PYTHONHASHSEED, in object addresses, and in the seed that they ran before, so a dependency on
any of these shows up. Each run yields a trace with one line per random draw and per recorded row. The first line that
differs points to the cause. madsim checks determinism in a similar way.
"""

import zlib
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import tee, zip_longest
from random import Random

import msgspec

from chaosctl.errors import RunError
from chaosctl.history.folder import EVENTS, FAULTS, HISTORY, MESSAGES, METRICS, VERDICT
from chaosctl.history.recorder import Recorder
from chaosctl.history.records import Event, FaultRow, MessageRow, Operation
from chaosctl.node import seeds
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.pool import Died, Pool
from chaosctl.search.trial import Trial, plan_of

HASH_SEEDS = ("1", "2")


@dataclass(frozen=True)
class Difference:
    """The first difference between two traces: its `place`, the line in each trace, and the line `before` it."""

    seed: int
    place: str
    first: str
    second: str
    before: str = ""


def check_determinism(
    trials: Iterable[Trial], workers: int, trace: "Callable[[Trial], bytes] | None" = None
) -> Generator[tuple[int, Difference | None]]:
    """Yield each seed with its first difference, or None. `trace` replaces `traced`, and must be importable."""
    work = trace or traced
    pool_size = max(1, workers // 2)
    first_trials, second_trials = tee(trials)
    pools = [Pool(work, workers=pool_size, environment={"PYTHONHASHSEED": hash_seed}) for hash_seed in HASH_SEEDS]

    # The pools finish the seeds in different orders, so the first trace of a seed waits here for the second.
    unpaired: dict[int, bytes | Died] = {}
    with closing(pools[0].run(first_trials)) as first, closing(pools[1].run(_swapped(second_trials))) as second:
        for pair in zip(first, second, strict=True):
            for trial, result in pair:
                if trial.seed in unpaired:
                    yield trial.seed, _compare_traces(trial.seed, unpaired.pop(trial.seed), result)
                else:
                    unpaired[trial.seed] = result


def traced(trial: Trial) -> bytes:
    """Run a trial and return its compressed trace. Each line has a kind, a tab, and the content."""
    lines: list[str] = []
    try:
        with _trace_draws(lines):
            finished = run_in_simulation(plan_of(trial), None, recorder=_TracingRecorder(lines))
    except RunError as error:
        lines.append(f"its end\t{error}")
    else:
        lines += [
            f"{name}\t{msgspec.json.encode(content).decode()}"
            for name, content in ((METRICS, finished.metrics.as_json()), (VERDICT, finished.verdict))
        ]
    return zlib.compress("\n".join(lines).encode(), 1)


def _compare_traces(seed: int, left: bytes | Died, right: bytes | Died) -> Difference | None:
    """Return the first difference between two compressed traces. A worker that died counts as one."""
    if isinstance(left, Died) or isinstance(right, Died):
        return Difference(seed, "a worker", first=_how_died(left), second=_how_died(right))
    if left == right:
        return None

    first = zlib.decompress(left).decode().split("\n")
    second = zlib.decompress(right).decode().split("\n")
    before = ""
    for index, (first_line, second_line) in enumerate(zip_longest(first, second, fillvalue="nothing more")):
        if first_line != second_line:
            places = dict.fromkeys([_place(first, index), _place(second, index)])
            return Difference(seed, " against ".join(places), first_line, second_line, before)
        before = first_line
    return None


def _how_died(result: bytes | Died) -> str:
    return result.how if isinstance(result, Died) else ""


def _place(lines: list[str], index: int) -> str:
    """Name a line of a trace by its kind and its number among lines of that kind."""
    if index == len(lines):
        return "the end"
    kinds = [line.partition("\t")[0] for line in lines[: index + 1]]
    return f"{kinds[-1]}, number {kinds.count(kinds[-1])}"


def _swapped(trials: Iterable[Trial]) -> Iterator[Trial]:
    """Swap neighbouring trials, so that each has a different predecessor than in the other pool."""
    waiting: list[Trial] = []
    for trial in trials:
        if waiting:
            yield trial
            yield waiting.pop()
        else:
            waiting.append(trial)
    yield from waiting


@contextmanager
def _trace_draws(lines: list[str]) -> Iterator[None]:
    """Make random generators that are created in this context append their draws to `lines`."""

    def make(purpose: str, number: int) -> Random:
        generator = _TracingRandom(number)
        generator.on_draw = lambda value: lines.append(f"draw of {purpose}\t{value!r}")
        return generator

    seeds.make = make
    try:
        yield
    finally:
        seeds.make = seeds.plain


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

    def __init__(self, lines: list[str]) -> None:
        super().__init__(None, messages_wanted=True)
        self._lines = lines
        self._encode = msgspec.json.Encoder().encode

    def operation(self, row: Operation) -> None:
        self._trace(HISTORY, row)
        super().operation(row)

    def event(self, row: Event) -> None:
        self._trace(EVENTS, row)
        super().event(row)

    def message(self, row: MessageRow) -> None:
        self._trace(MESSAGES, row)
        super().message(row)

    def fault(self, row: FaultRow) -> None:
        self._trace(FAULTS, row)
        super().fault(row)

    def _trace(self, file: str, row: object) -> None:
        self._lines.append(f"{file}\t{self._encode(row).decode()}")
