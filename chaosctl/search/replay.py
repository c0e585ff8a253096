"""Repeat a recorded simulation, and compare its files byte for byte. This is `chaosctl replay`.

A simulation depends only on its experiment, its seed and the code. So a difference means that the code has changed,
which the versions in run.json show, or that the run is not deterministic.

To expose nondeterminism, we repeat the run three times. The first repetition runs in this process. The second runs in a
new process, where sets have another order and objects other addresses. The third runs here again, where the first may
have left some state behind.

The repetitions also log each random choice, because the first choice that differs points to the cause. madsim checks
determinism in a similar way.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import zip_longest
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, TextIO

from chaosctl.node import seeds
from chaosctl.recording.files.folder import (
    EVENTS_FILE,
    FAULTS_FILE,
    HISTORY_FILE,
    MESSAGES_FILE,
    METRICS_FILE,
    RUN_FILE,
)
from chaosctl.recording.files.log_files import read_lines
from chaosctl.recording.files.stored_run import read_run, read_steps
from chaosctl.runner.plan import make_plan
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.subjects import subject_of
from chaosctl.search.pool.local import JobFailure, Pool
from chaosctl.search.recorded import recorded_experiment
from chaosctl.search.verify.counterexample import write_run
from chaosctl.search.verify.scope import BoundedSystem
from chaosctl.support.errors import BadInput, RunError

COMPARED_FILES = (FAULTS_FILE, EVENTS_FILE, MESSAGES_FILE, HISTORY_FILE, METRICS_FILE)
"""The files that depend only on experiment, seed and code. If several diverge at once, we report the first listed."""

DRAWS_FILE = "random choices"
"""The file in which a repetition logs each random number with its purpose. The recorded run has no such file."""


@dataclass(frozen=True)
class Divergence:
    """The first line of a file, counted from 1, that differs between the recorded run and its replay."""

    file: str
    line: int
    recorded: str
    replayed: str

    @property
    def time_ns(self) -> float:
        """The time of the earlier of the two rows. Lines without a time, such as metrics, sort last."""
        return min(_time_of(text) for text in (self.recorded, self.replayed))


@dataclass(frozen=True)
class Replay:
    """The result of a replay: the earliest divergence, if any, and its possible causes."""

    divergence: Divergence | None
    reasons: list[str]


def replay(folder: Path) -> Replay:
    """Replay the run in `folder`. Raises BadInput unless it is a simulation."""
    run = read_run(folder)
    metadata = run.metadata
    if metadata.get("runtime") != "simulation":
        raise BadInput(f"{folder}: ran on {metadata.get('runtime')}. Only simulations can be replayed.")
    experiment = recorded_experiment(run)
    if subject_of(experiment).default_runtime != "simulation":
        raise BadInput(f"{folder}: tested a program. Only simulations can be replayed.")

    if run.recording.is_interrupted:
        raise BadInput(f"{folder}: was interrupted, so a whole run would differ from it. Run the experiment again.")

    with TemporaryDirectory(prefix="chaosctl-replay-") as results:
        first = _repeat(folder, Path(results, "first"))
        new_process = Pool(partial(_repeat, folder), workers=1, environment={"PYTHONHASHSEED": "random"})
        [(_, second)] = new_process.run([Path(results, "second")])
        if isinstance(second, JobFailure):
            raise RunError(f"{folder}: could not be replayed in a new process: {second.reason}")
        third = _repeat(folder, Path(results, "third"))

        # The recorded run has no draws, so these are compared among the repetitions, and all else with the recording.
        draw = _first_divergence(DRAWS_FILE, first, second) or _first_divergence(DRAWS_FILE, first, third)
        by_file = (_first_divergence(name, folder, each) for each in (first, second, third) for name in COMPARED_FILES)
        # One difference causes more in other files, so the earliest in simulated time is closest to the cause.
        earliest = min(filter(None, by_file), key=lambda divergence: divergence.time_ns, default=draw)
        reasons = _possible_causes(metadata, json.loads((first / RUN_FILE).read_bytes())) if earliest else []
    if draw:
        reasons.append(f"random choice {draw.line} differs between replays: {draw.recorded}, then {draw.replayed}")
    return Replay(earliest, reasons)


def _repeat(folder: Path, results: Path) -> Path:
    """Simulate the run in `folder` again, and return its new folder below `results`."""
    run = read_run(folder)
    plan = make_plan(recorded_experiment(run), int(run.metadata["seed"]))
    draws = results.with_suffix(".draws")
    with draws.open("w", encoding="utf-8") as log, _logging_draws(log):
        if run.recording.info.setup.is_counterexample:
            new_folder, _ = write_run(BoundedSystem(plan), plan.seed, read_steps(folder, plan.subject.nodes), results)
        else:
            replayed = run_in_simulation(plan, results).without_rows()
            # The files of an interrupted repetition end early, which must not be reported as a divergence.
            if replayed.interrupted:
                raise KeyboardInterrupt
            new_folder = replayed.folder
    draws.rename(new_folder / DRAWS_FILE)
    return new_folder


@contextmanager
def _logging_draws(log: TextIO) -> Iterator[None]:
    """Make the random generators that are created in this context write their draws to `log`."""

    class LoggingRandom(Random):
        """Logs every draw. All other ways to draw call `random` or `getrandbits`, so we override only these two."""

        def __init__(self, purpose: str, seed: int) -> None:
            super().__init__(seed)
            self._purpose = purpose

        def random(self) -> float:
            value = super().random()
            log.write(f"{self._purpose} draws {value}\n")
            return value

        def getrandbits(self, k: int, /) -> int:
            value = super().getrandbits(k)
            log.write(f"{self._purpose} draws {value}\n")
            return value

    seeds.generator_factory = LoggingRandom
    try:
        yield
    finally:
        seeds.generator_factory = seeds.default_generator


def _first_divergence(name: str, recorded: Path, replayed: Path) -> Divergence | None:
    pairs = zip_longest(read_lines(recorded / name), read_lines(replayed / name), fillvalue=b"")
    for number, (old, new) in enumerate(pairs, 1):
        if old != new:
            return Divergence(name, number, _line_text(old), _line_text(new))
    return None


def _line_text(line: bytes) -> str:
    return line.decode("utf-8", "backslashreplace").rstrip("\n") if line else "end of file"


def _time_of(text: str) -> float:
    """Return the time of a JSON row in nanoseconds, or infinity if the line has none."""
    try:
        return float(json.loads(text)["time"])
    except (ValueError, KeyError, TypeError):
        return float("inf")


def _possible_causes(recorded: dict[str, Any], replayed: dict[str, Any]) -> list[str]:
    """List the possible causes of a divergence, given the run.json of both runs."""
    reasons = []
    for section in ("versions", "machine"):
        recorded_values = recorded.get(section) or {}
        for name, value in replayed[section].items():
            before = recorded_values.get(name, "unknown")
            if before != value:
                reasons.append(f"{name}: was {before}, is now {value}")
    if not recorded.get("complete"):
        reasons.append("the recorded run did not finish")
    if not reasons:
        reasons.append("code and versions are the same, so something is nondeterministic, such as the order of a set")
    return reasons
