"""Run variants of an experiment with the same seeds, and put their verdicts and metrics side by side.

`variants` turns the command line into columns, `compare` runs them, and `as_document` summarises the seeds. All numbers
come from the metrics of the single runs.

Simulations use all cores. On processes, the variants take turns (A B A B) with one slowdown, so that a busy machine
affects all of them alike.
"""

import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from itertools import product
from math import comb
from pathlib import Path
from statistics import fmean, median, median_high
from typing import Any

import tomli

from chaosctl.errors import BadInput, ExitCode, RunError
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml import dump
from chaosctl.experiment.values import toml_text
from chaosctl.history.folder import create, safe_name
from chaosctl.history.phases import AFTER, ALL, BEFORE, FAULTS
from chaosctl.metrics import METRICS, load
from chaosctl.metrics.demand import Window, availability_windows
from chaosctl.node.seeds import stream
from chaosctl.runner.run import RunResult, run_on_processes, simulate_to_verdict
from chaosctl.runtimes.delays import MAX_AUTO_SLOWDOWN, choose_slowdown
from chaosctl.search.pool import Died, Pool
from chaosctl.search.sweep import Search, Sweep, keep_worst
from chaosctl.search.trial import BROKEN, Result, Trial, flat, plan_of
from chaosctl.verdict.machine import is_disturbed, slowdown_needed

WINDOWS = 80
"""Points in a variant's availability over time."""


@dataclass(frozen=True)
class Job:
    """One seed of one column, the experiment as TOML."""

    column: int
    text: str
    seed: int


class Outcome(Result, kw_only=True):
    """The result of one job.

    `checked` names the checks and thresholds that passed or failed. `at_least` names the metrics that the end of the
    run cut short. `windows` is the availability over time. `is_disturbed`: a busy machine changed the metrics.
    """

    checked: tuple[str, ...] = ()
    at_least: tuple[str, ...] = ()
    windows: tuple[Window, ...] = ()
    is_disturbed: bool = False


Outcomes = Generator[tuple[Job, Outcome | Died]]


class Column:
    """An experiment, what tells it from the others, and what its seeds have given so far."""

    def __init__(self, label: tuple[str, ...], overrides: tuple[str, ...], experiment: Experiment) -> None:
        self.label = label
        self.overrides = overrides
        self.experiment = experiment
        self.outcomes: dict[int, Outcome] = {}
        self.died: dict[int, str] = {}

    @property
    def loss(self) -> tuple[str, str | None] | None:
        """What the column is to show, as experiment and broken variant; None if a pass is expected."""
        expected = self.experiment.expect.verdict
        return (self.experiment.name, self.experiment.system.broken) if expected == "fail" else None

    @property
    def seen(self) -> Sweep:
        """What a sweep would have to say of it: groups of failures, the exit code."""
        results: list[Result] = [self.outcomes[seed] for seed in sorted(self.outcomes)]
        return Sweep(self.experiment, Search(count=len(results)), results, self.died)


@dataclass
class Comparison:
    """The columns and the seeds that each goes through; the first column is what the others are measured by."""

    columns: list[Column]
    seeds: range
    runtime: str
    is_interrupted: bool = False
    slowdown: float = 1.0

    @property
    def done(self) -> int:
        """How many runs have ended."""
        return sum(len(column.outcomes) + len(column.died) for column in self.columns)

    @property
    def exit_code(self) -> ExitCode:
        """What the process says: the worst of the columns.

        If a file shows a loss, its other columns may show what prevents it.
        """
        if self.is_interrupted:
            return ExitCode.INTERRUPTED
        codes = [(column.loss, column.seen.exit_code) for column in self.columns]
        shown = {loss for loss, code in codes if loss is not None and code == ExitCode.PASSED}
        return ExitCode.worst([code for loss, code in codes if loss not in shown or code != ExitCode.REGRESSED])


def new_folder(comparison: Comparison, results: Path) -> Path:
    """Make a folder for what is found, below `results`; raises RunError where that can't be done."""
    started = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return create(results, "compare", comparison.seeds.start, started)


def compare(
    comparison: Comparison, run: Callable[[Iterable[Job]], Outcomes], progress: Callable[[Comparison], None]
) -> None:
    """Fill the columns. Ctrl-C (KeyboardInterrupt) ends it in order, with what was seen so far."""
    try:
        with closing(run(_jobs(comparison))) as outcomes:
            for job, outcome in outcomes:
                column = comparison.columns[job.column]
                if isinstance(outcome, Died):
                    column.died[job.seed] = outcome.how
                else:
                    column.outcomes[job.seed] = outcome
                progress(comparison)
    except KeyboardInterrupt:
        comparison.is_interrupted = True


def simulated(workers: int) -> Callable[[Iterable[Job]], Outcomes]:
    """Return what runs jobs in simulation, in so many processes, in memory."""
    return Pool(run_job, workers=workers).run


def on_processes(comparison: Comparison, folder: Path) -> Callable[[Iterable[Job]], Outcomes]:
    """Return a function that runs jobs on real processes, one at a time, and keeps the runs below `folder`.

    A slowdown shrinks the machine's share of each latency, so all runs get the same one: the largest that any variant
    needs. If the machine becomes too busy for it, the whole comparison starts again, once.
    """
    plans = [plan_of(Trial(dump(column.experiment), comparison.seeds.start)) for column in comparison.columns]
    can_run_slower = all(plan.can_run_slower for plan in plans)
    if can_run_slower:
        comparison.slowdown = max(
            choose_slowdown(plan.shortest_delay[0], plan.latency, len(plan.nodes)) for plan in plans
        )

    def run(jobs: Iterable[Job], *, may_restart: bool = can_run_slower) -> Outcomes:
        jobs, has_finding = list(jobs), False
        for job in jobs:
            results = _column_folder(comparison, job.column, folder)
            try:
                finished = run_on_processes(plan_of(Trial(job.text, job.seed)), results, slowdown=comparison.slowdown)
            except RunError as error:
                yield job, _broken(job, error)
                continue
            if finished.interrupted:
                raise KeyboardInterrupt
            needed = (
                min(MAX_AUTO_SLOWDOWN, slowdown_needed(finished.recording))
                if finished.exit_code == ExitCode.UNKNOWN
                else 0
            )
            # A failure or a suspected finding may not happen again, so it is never discarded.
            has_finding = has_finding or finished.verdict.verdict == "fail" or finished.verdict.has_suspected_check
            if may_restart and needed > comparison.slowdown and not has_finding:
                comparison.slowdown = needed
                for column in comparison.columns:
                    column.outcomes.clear()
                yield from run(jobs, may_restart=False)
                return
            yield job, _outcome(job, finished)

    return run


def keep_examples(comparison: Comparison, folder: Path) -> dict[int, Path]:
    """Return the folder of each column's worst run, by column number. Simulations are repeated into `folder`."""
    kept = {}
    for number, column in enumerate(comparison.columns):
        if run := keep_worst(column.seen, _column_folder(comparison, number, folder)):
            kept[number] = run
    return kept


def _column_folder(comparison: Comparison, number: int, folder: Path) -> Path:
    return folder / f"{number + 1}-{safe_name('-'.join(comparison.columns[number].label))}"


def run_job(job: Job) -> Outcome:
    """Run one job in simulation; one that could not be carried out has the verdict BROKEN."""
    try:
        return _outcome(job, simulate_to_verdict(plan_of(Trial(job.text, job.seed)), None))
    except RunError as error:
        return _broken(job, error)


def _jobs(comparison: Comparison) -> Iterator[Job]:
    texts = [dump(column.experiment) for column in comparison.columns]
    for seed in comparison.seeds:
        for number, text in enumerate(texts):
            yield Job(number, text, seed)


def _outcome(job: Job, finished: RunResult) -> Outcome:
    verdict, metrics = finished.verdict, finished.metrics
    return Outcome(
        seed=job.seed,
        verdict=verdict.verdict,
        as_expected=verdict.as_expected,
        why=verdict.why,
        is_suspected=verdict.is_suspected,
        violated=[name for name, check in verdict.checks.items() if check.valid == "fail"]
        + [limit.metric for limit in verdict.thresholds if limit.valid == "fail"],
        checked=(
            *(name for name, check in verdict.checks.items() if check.valid != "unknown"),
            *(limit.metric for limit in verdict.thresholds if limit.valid != "unknown"),
        ),
        metrics=flat(metrics),
        at_least=tuple(name for name, measured in metrics.items() if _never_ended(measured)),
        is_disturbed=is_disturbed(finished.recording),
        windows=tuple(availability_windows(finished.recording, WINDOWS)),
        run=str(finished.folder or ""),
    )


def _never_ended(measured: dict[str, Any]) -> bool:
    """Return whether a metric is the time up to the run's end, because what it waits for never came."""
    return any(value.get("extra", {}).get("at_least", False) for value in measured["values"])


def _broken(job: Job, error: RunError) -> Outcome:
    return Outcome(seed=job.seed, verdict=BROKEN, as_expected=False, why=str(error))


# What a comparison's columns are: experiments, their broken variants, values of their keys; several kinds multiply.


EXPECT_FAILURE = ('expect.verdict="fail"', "expect.violates=[]", "expect.thresholds=[]")
"""A broken variant is expected to fail some check, whatever the file expects of the correct system."""

CORRECT = "correct"


@dataclass(frozen=True)
class Variant:
    """One column: the experiment's name or file, the keys to override, and what tells it from the other columns."""

    experiment: str
    overrides: tuple[str, ...] = ()
    label: tuple[str, ...] = ()


def variants(
    experiments: Sequence[str],
    broken: Sequence[str],
    varied: Sequence[str],
    commands: Sequence[str] = (),
    *,
    program: str = "system.command",
) -> list[Variant]:
    """Return the columns in order; raises BadInput. `varied` are texts such as `workload.clients=1,4,16`.

    With `broken`, the first column of each experiment is the file as it is. `commands` are a user's programs, old and
    new, and `program` is the key of the file that starts one.
    """
    dimensions = [_experiments(experiments)]
    if commands:
        names = ["old", "new", *(f"new {number}" for number in range(2, len(commands)))]
        starts = [f"{program}={_argv(text)}" for text in commands]
        dimensions.append([Variant("", (start,), (name,)) for name, start in zip(names, starts, strict=False)])
    if broken:
        named = [Variant("", (f'system.broken="{name}"', *EXPECT_FAILURE), (name,)) for name in broken]
        dimensions.append([Variant("", (), (CORRECT,)), *named])
    keys = [text.partition("=")[0].strip() for text in varied]
    short = Counter(key.rpartition(".")[2] for key in keys)
    for key, text in zip(keys, varied, strict=True):
        shown = key if short[key.rpartition(".")[2]] > 1 else key.rpartition(".")[2]
        dimensions.append([Variant("", (f"{key}={value}",), (f"{shown}={value}",)) for value in _values(text)])
    return [_joined(parts) for parts in product(*dimensions)]


def _experiments(names: Sequence[str]) -> list[Variant]:
    """Return a column for each; what several stems share is told apart by the whole name, one alone needs none."""
    stems = Counter(Path(name).stem for name in names)
    labels = [Path(name).stem if stems[Path(name).stem] == 1 else name.removesuffix(".toml") for name in names]
    return [Variant(name, (), (label,) if len(names) > 1 else ()) for name, label in zip(names, labels, strict=True)]


def _values(text: str) -> list[str]:
    """Return the values of `key=1,4,16`, each as text: TOML where all of it is TOML, else what commas part."""
    key, _, values = text.partition("=")
    if not key.strip() or not values.strip():
        raise BadInput(f"--vary {text}: must look like workload.clients=1,4,16.")
    try:
        parsed = tomli.loads(f"values = [{values}]")["values"]
    except (ValueError, RecursionError):
        return [value.strip() for value in values.split(",")]
    return [toml_text(value) for value in parsed]


def _argv(command: str) -> str:
    """Return a command's words, as a shell would split them, in TOML; no shell ever sees it."""
    try:
        words = shlex.split(command)
    except ValueError as error:
        raise BadInput(f"--command {command}: {error}") from error
    if not words:
        raise BadInput("--command: must not be empty.")
    return toml_text(words)


def _joined(parts: Sequence[Variant]) -> Variant:
    overrides = [text for part in parts for text in part.overrides]
    label = [text for part in parts for text in part.label]
    return Variant(parts[0].experiment, tuple(overrides), tuple(label) or (Path(parts[0].experiment).stem,))


# How sure a difference of two medians is: a paired bootstrap over the seeds, 95 %.
#
# Bradley Efron, "Bootstrap Methods: Another Look at the Jackknife" (1979): draw as many seeds as there are, with
# replacement, often; between the 2.5th and the 97.5th percentile of the differences lies the interval. It is paired: a
# seed brings its values of both sides along, for the same seed is the same load and the same faults.


MIN_SEEDS, RESAMPLES = 5, 400
"""Fewer seeds say nothing of their spread; so many draws place the ends of an interval well enough for a table."""

SEED = 0
"""All intervals draw from this: the same values give the same interval, in any process."""


def interval(first: Mapping[int, float], other: Mapping[int, float]) -> tuple[float, float] | None:
    """Return between what the difference of the medians (other less first) lies; None where seeds are too few."""
    pairs = [(first[seed], other[seed]) for seed in sorted(other) if seed in first]
    if len(pairs) < MIN_SEEDS:
        return None
    if len(set(pairs)) == 1:
        return (pairs[0][1] - pairs[0][0],) * 2
    differences = sorted(
        median([pairs[place][1] for place in draw]) - median([pairs[place][0] for place in draw])
        for draw in _draws(len(pairs))
    )
    cut = RESAMPLES // 40
    return differences[cut], differences[-1 - cut]


@lru_cache(maxsize=64)
def _draws(count: int) -> tuple[tuple[int, ...], ...]:
    """Return places drawn with replacement, so many each time."""
    random = stream(SEED, f"bootstrap/{count}")
    return tuple(tuple(random.choices(range(count), k=count)) for _ in range(RESAMPLES))


# A comparison as one JSON document: verdicts of each column, and every metric's median over the seeds side by side.
#
# A column is called better or worse than the first where its median is, and that is no chance at 5 %: by the two-sided
# sign test, for the seeds are the same in both; where they are too few for that, four at least, by every value of the
# one being above every value of the other (1 in 35). Beside the difference stands its interval of confidence.


SCHEMA = 1

PAIRS, VALUES = 6, 4
"""The fewest seeds that the sign test can tell anything of, and the fewest that can stand apart by no chance."""


def as_document(comparison: Comparison) -> dict[str, Any]:
    """Return the document."""
    return {
        "schema": SCHEMA,
        "runtime": comparison.runtime,
        "slowdown": comparison.slowdown,
        "first_seed": comparison.seeds.start,
        "seeds": len(comparison.seeds),
        "exit_code": int(comparison.exit_code),
        "is_interrupted": comparison.is_interrupted,
        "columns": [_column(column) for column in comparison.columns],
        "metrics": _measurements([column.outcomes for column in comparison.columns]),
    }


def _column(column: Column) -> dict[str, Any]:
    seen = column.seen
    verdicts = {word: found for word in ("pass", "fail", "unknown", "broken") if (found := seen.having(word))}
    violated = dict.fromkeys(check for result in seen.results for check in result.violated)
    return {
        "label": list(column.label),
        "experiment": column.experiment.name,
        "set": list(column.overrides),
        "expected": column.experiment.expect.verdict,
        "deadline": column.experiment.workload.timeout,
        "exit_code": int(seen.exit_code),
        "verdicts": {word: len(found) for word, found in verdicts.items()},
        "violated": {check: sum(check in result.violated for result in seen.results) for check in violated},
        "checked": sorted({check for outcome in column.outcomes.values() for check in outcome.checked}),
        "disturbed": sum(outcome.is_disturbed for outcome in column.outcomes.values()),
        "availability_over_time": _mean_availability(column.outcomes.values()),
        "why": {word: {"seed": found[0].seed, "why": found[0].why} for word, found in verdicts.items()},
        "died": {str(seed): how for seed, how in column.died.items()},
        "runs": [outcome.run for outcome in column.outcomes.values() if outcome.run],
    }


def _measurements(columns: Sequence[Mapping[int, Outcome]]) -> list[dict[str, Any]]:
    names = {name for outcomes in columns for outcome in outcomes.values() for name in outcome.metrics}
    return [_measurement(name, columns) for name in sorted(names, key=_order)]


def _mean_availability(outcomes: Iterable[Outcome]) -> list[tuple[float, float]]:
    """Return (time in s, mean of the seeds). A median would hide outages that come at another time with each seed."""
    windows = [window for outcome in outcomes for window in outcome.windows]
    step_ns = max((window.end_ns for window in windows), default=1) / WINDOWS  # Runs may differ in length.
    shares: defaultdict[int, list[float]] = defaultdict(list)
    for window in windows:
        if window.share is not None:
            shares[int((window.start_ns + window.end_ns) / 2 / step_ns)].append(window.share)
    return [(round((step + 0.5) * step_ns / 1e9, 6), round(fmean(shares[step]), 6)) for step in sorted(shares)]


def _order(name: str) -> tuple[int, int, str]:
    metric, phase, *rest = name.split("/")
    return list(METRICS).index(metric), (BEFORE, FAULTS, AFTER, ALL).index(phase), "/".join(rest)


def _measurement(name: str, columns: Sequence[Mapping[int, Outcome]]) -> dict[str, Any]:
    metric, phase, *rest = name.split("/")
    definition = load(metric)
    samples = [
        {seed: outcome.metrics[name] for seed, outcome in outcomes.items() if name in outcome.metrics}
        for outcomes in columns
    ]
    values = [_value(metric, found, outcomes) for found, outcomes in zip(samples, columns, strict=True)]
    for found, value in zip(samples[1:], values[1:], strict=True):
        if value is not None and samples[0]:
            value.update(_against(samples[0], found, definition.better))
    return {
        "metric": metric,
        "phase": phase,
        "slice": rest,
        "unit": definition.unit,
        "better": definition.better,
        "values": values,
    }


def _value(metric: str, found: Mapping[int, float], outcomes: Mapping[int, Outcome]) -> dict[str, Any] | None:
    """Return a column's value; None where no seed has any."""
    if not found:
        return None
    unended = [value for seed, value in found.items() if metric in outcomes[seed].at_least]
    return {
        "median": median(found.values()),
        "min": min(found.values()),
        "max": max(found.values()),
        "seeds": len(found),
        "at_least": any(value <= median_high(found.values()) for value in unended),
    }


def _against(first: Mapping[int, float], other: Mapping[int, float], better: str) -> dict[str, Any]:
    """Return how a column differs from the first, and in how many of the seeds that both have a value for."""
    difference = median(other.values()) - median(first.values())
    changes = [other[seed] - first[seed] for seed in other if seed in first]
    higher, lower = sum(change > 0 for change in changes), sum(change < 0 for change in changes)
    judged = ""
    if (
        better
        and difference
        and _is_significant(first.values(), other.values(), (higher, lower), is_higher=difference > 0)
    ):
        judged = "better" if (difference > 0) == (better == "higher") else "worse"
    return {
        "difference": difference,
        "interval": interval(first, other),
        "higher_in": higher,
        "lower_in": lower,
        "of": len(changes),
        "judged": judged,
    }


def _is_significant(
    first: Collection[float], other: Collection[float], changed: tuple[int, int], *, is_higher: bool
) -> bool:
    """Return whether the medians differ, this way, by more than chance; `changed` counts seeds that rose and fell."""
    above, below = (other, first) if is_higher else (first, other)
    if min(len(first), len(other)) < PAIRS:
        return min(len(first), len(other)) >= VALUES and min(above) > max(below)
    rose, fell = changed if is_higher else changed[::-1]
    tail = sum(comb(rose + fell, against) for against in range(fell + 1)) / 2 ** (rose + fell)
    return rose > fell and 2 * tail <= 0.05


# Is the new command worse than the old one? This decides the exit code of `compare --command`.
#
# Worse is a check or limit that fails in some seed and failed in none of the old one's, and an availability that is
# lower by more than chance. Other metrics are shown, and decide nothing: of dozens some always
# differ.


DECIDES: tuple[str, str, list[str]] = ("availability", "all", [])
"""The metric that decides, its phase and slice."""


def what_got_worse(document: dict[str, Any]) -> list[str]:
    """Return what is worse in any column than in the first, each in a sentence; of a comparison's document."""
    old, *new = document["columns"]
    found = []
    for number, column in enumerate(new, start=1):
        name = " ".join(column["label"])
        for check, times in column["violated"].items():
            if check not in old["violated"]:
                found.append(f"{name}: {check} failed in {times} of {document['seeds']} seeds, and never before")
        for measured in document["metrics"]:
            value = measured["values"][number]
            decides = (measured["metric"], measured["phase"], measured["slice"]) == DECIDES
            if decides and value and value.get("judged") == "worse":
                found.append(f"{name}: availability fell by {-value['difference']:.2%}")
    return found


def exit_code(document: dict[str, Any], worse: list[str]) -> ExitCode:
    """Return 1 where something is worse; else 3 where a run broke, 4 where some run of the new ones proved nothing."""
    _old, *new = document["columns"]
    if document["is_interrupted"]:
        return ExitCode.INTERRUPTED
    if any("broken" in column["verdicts"] or column["died"] for column in document["columns"]):
        return ExitCode.RUN_BROKE
    if worse:
        return ExitCode.REGRESSED
    return ExitCode.UNKNOWN if any("unknown" in column["verdicts"] for column in new) else ExitCode.PASSED
