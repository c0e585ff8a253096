"""Derives the history of an experiment from the small files of its runs.

Each verdict and metric is as the run stored it, and its digest vouches for that. Only the logs of the newest run are
compared with their digests too, because that run gives the headline.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Any, Literal, NamedTuple

from chaosctl.experiment.toml.differences import changed_values
from chaosctl.experiment.toml.positions import path_text
from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.measurements import MeasuredValue, RunMetrics
from chaosctl.recording.files.origin import Origin, read_origin
from chaosctl.recording.files.run_lookup import start_of, started_runs_of
from chaosctl.recording.files.stored_run import RunOutline, read_outline, require_intact
from chaosctl.recording.files.verdict_document import ThresholdResult, VerdictDocument
from chaosctl.reports.searches.search_result import search_result_file
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.threshold_text import limits_on, scope_text
from chaosctl.support import garbage_collector
from chaosctl.support.errors import BadInput, ExitCode
from chaosctl.support.grouping import grouped

ALWAYS_SHOWN = ("downtime", "availability", "lost-writes")

IGNORED_KEYS = ("seed", "code_folder")
"""The seed has a column of its own, and the folder only says where a CI job has put its checkout."""

Caveat = Literal["", "damaged", "incomplete", "missing-logs", "busy-machine"]


class RunEdit(NamedTuple):
    """A key whose value differs from that in the run before. The values are TOML, or empty if the key was not set."""

    key: str
    before: str
    now: str


class RunValue(NamedTuple):
    """One value of one run."""

    value: float
    at_least: float
    at_most: float | None
    """These two enclose the real value, and are equal if it is exact. A lower bound has no `at_most`."""
    is_timeout: bool


@dataclass
class PastRun:
    """One run of a history. A run that cannot be read has no `outline`, and is kept all the same."""

    folder: Path
    outline: RunOutline | None = None
    origin: Origin | None = None
    caveat: Caveat = ""
    problem: str = ""
    """A sentence on the caveat."""
    edits: list[RunEdit] = field(default_factory=list)
    """How its experiment differs from that of the last readable run before it."""
    setup_edits: list[RunEdit] = field(default_factory=list)
    """Likewise for what is no key of the experiment: its file's path, the runtime and the versions."""
    is_new_commit: bool = False

    @property
    def started_at(self) -> str:
        """A UTC time such as "2026-07-01T12:00:00Z", or "" if the folder was renamed."""
        return start_of(self.folder)

    @property
    def verdict(self) -> VerdictDocument | None:
        return self.outline.verdict if self.outline else None

    @property
    def exit_code(self) -> ExitCode | None:
        """That of its verdict and of the comparison with its baseline, or None if it has no verdict."""
        if self.outline is None or self.outline.verdict is None:
            return None
        codes = [ExitCode(self.outline.verdict.exit_code)]
        if self.outline.baseline:
            codes.append(self.outline.baseline.exit_code)
        return ExitCode.worst(codes)

    @property
    def seed(self) -> int | None:
        seed = self.outline.metadata.get("seed") if self.outline else None
        return seed if isinstance(seed, int) else None

    @property
    def runtime(self) -> str:
        return str(self.outline.metadata.get("runtime", "")) if self.outline else ""

    @property
    def chaosctl_version(self) -> str:
        """The version with the digest of its code, which tells the commits between two releases apart."""
        return join_nonempty("+", self.version_of("chaosctl"), self.version_of("source")[:7])

    def version_of(self, name: str) -> str:
        """Return a version that run.json records, such as that of the "system" or the "commit", or else ""."""
        versions = self.outline.metadata.get("versions") if self.outline else None
        return str(versions.get(name) or "") if isinstance(versions, dict) else ""


@dataclass
class MetricSeries:
    """One quantity over all runs, such as "downtime" or "availability during faults"."""

    name: str
    metric: str
    unit: str
    is_higher_better: bool
    limits: list[float]
    """What its thresholds allow in the newest run that has any."""
    readings: list[RunValue | None]
    """One for each run, or None if that run has not measured it."""


class History(NamedTuple):
    """The runs of one experiment, the oldest first."""

    name: str
    runs: list[PastRun]
    series: list[MetricSeries]


@garbage_collector.paused()
def read_history(experiment: Path) -> History:
    """Return the history of the runs in RESULTS/EXPERIMENT. Raises BadInput only if there is none."""
    runs = [_read_past_run(folder) for folder in started_runs_of(experiment)]
    if not runs:
        raise BadInput(f"{experiment}: contains no runs, so it has no history. Only `chaosctl run` records every run.")
    _verify_logs(runs[-1])
    # A search, such as `shrink`, records variations of the experiment. They have no origin, and are no edits.
    for has_origin in (True, False):
        for before, now in pairwise(run for run in runs if run.outline and bool(run.origin) == has_origin):
            _compare(before, now)
    return History(experiment.resolve().name, runs, list(_series_of(runs)))


def _read_past_run(folder: Path) -> PastRun:
    try:
        outline = read_outline(folder)
        run = PastRun(folder, outline, read_origin(folder))
        is_finished = run.exit_code is not None
    except (BadInput, ValueError) as error:  # ValueError: an exit code that does not exist.
        return PastRun(folder, caveat="damaged", problem=_problem_text(error, folder))
    if not is_finished or not outline.metadata.get("complete"):
        run.caveat, run.problem = "incomplete", "The run did not finish."
    elif outline.missing_logs:
        run.caveat, run.problem = "missing-logs", f"{outline.missing_logs[0]} is missing."
    elif outline.verdict and outline.verdict.disturbance:
        run.caveat, run.problem = "busy-machine", "A busy machine disturbed the run."
    return run


def _verify_logs(run: PastRun) -> None:
    """Take good news from a run whose logs have changed, as `read_run` does."""
    if run.outline is None:
        return
    try:
        require_intact(run.folder)
    except BadInput as error:
        run.caveat, run.problem = "damaged", _problem_text(error, run.folder)
        if run.verdict and (run.verdict.as_expected or run.verdict.verdict == "pass"):
            run.outline = run.outline._replace(verdict=None)


def _problem_text(error: Exception, folder: Path) -> str:
    return " ".join(str(error).replace(f"{folder}: ", "").replace(f"{folder}/", "").splitlines())


# What was changed.


def _compare(before: PastRun, now: PastRun) -> None:
    assert before.outline is not None, "only readable runs are compared"
    assert now.outline is not None, "only readable runs are compared"
    with suppress(RecursionError):  # No experiment that chaosctl has accepted is nested so deeply.
        now.edits = list(_edits(before.outline.experiment, now.outline.experiment))
    old, new = _setup_of(before), _setup_of(now)
    now.setup_edits = [
        RunEdit(key, old[key], new[key]) for key in new if old[key] and new[key] and old[key] != new[key]
    ]
    commit = now.version_of("commit")
    now.is_new_commit = bool(commit) and commit != before.version_of("commit")


def _edits(before: dict[str, Any], now: dict[str, Any]) -> Iterator[RunEdit]:
    for path, old, new in changed_values(before, now):
        if path[0] not in IGNORED_KEYS:
            yield RunEdit(path_text(path), "" if old is None else toml_text(old), "" if new is None else toml_text(new))


def _setup_of(run: PastRun) -> dict[str, str]:
    return {
        "file": run.origin.file if run.origin else "",
        "runtime": run.runtime,
        "version of the system": run.version_of("system"),
        "version of chaosctl": run.chaosctl_version,
    }


# The trends.


def _series_of(runs: Sequence[PastRun]) -> Iterator[MetricSeries]:
    """Yield what is always shown, and each quantity on which any run has a threshold, unless no run has measured it."""
    thresholds: dict[str, list[ThresholdResult]] = {name: [] for name in ALWAYS_SHOWN}
    by_run = [_thresholds_by_name(run) for run in runs]
    for of_run in by_run:
        thresholds |= of_run
    metrics_by_run = [_metrics_of(run) for run in runs]
    for name, newest in thresholds.items():
        metric = newest[0].metric if newest else name
        readings: list[RunValue | None] = []
        for metrics, own in zip(metrics_by_run, by_run, strict=True):
            if metrics is None:
                readings.append(None)
                continue
            measured = _find(metrics, newest[0]) if newest else metrics.find(metric)
            # The verdict rests on the value of a threshold, which may be worse than the metric's total.
            shown = own[name][0] if name in own else measured
            readings.append(_reading(shown, is_timeout=measured is not None and measured.is_timeout))
        described = [metrics[metric] for metrics in metrics_by_run if metrics and metric in metrics]
        if described and any(readings):
            unit, better = described[-1].unit, described[-1].better
            yield MetricSeries(name, metric, unit, better == "higher", limits_on(metric, newest), readings)


def _thresholds_by_name(run: PastRun) -> dict[str, list[ThresholdResult]]:
    thresholds = run.verdict.thresholds if run.verdict else []
    return grouped(thresholds, lambda threshold: join_nonempty(" ", threshold.metric, scope_text(threshold)))


def _metrics_of(run: PastRun) -> RunMetrics | None:
    """Return None if the metrics would mislead.

    A counterexample of `verify` has made-up times, the folder of a search has the metrics of only one of its runs, and
    faults without any effect would look like a perfect night.
    """
    outline = run.outline
    if outline is None or outline.info.setup.is_counterexample or search_result_file(run.folder):
        return None
    if outline.verdict and outline.verdict.cause.startswith("no-effect"):
        return None
    return outline.metrics


def _find(metrics: RunMetrics, threshold: ThresholdResult) -> MeasuredValue | None:
    selection = {key: getattr(threshold, key) or "" for key in ("phase", "side", "f", "region", "fault", "type")}
    return metrics.find(threshold.metric, **selection)


def _reading(measured: MeasuredValue | ThresholdResult | None, *, is_timeout: bool) -> RunValue | None:
    if measured is None or measured.value is None:
        return None
    numbers = [measured.value, *measured.bounds]
    if not all(isinstance(number, int | float) and math.isfinite(number) for number in numbers):
        return None
    ends = measured.bounds or numbers
    return RunValue(measured.value, min(ends), None if measured.is_lower_bound else max(ends), is_timeout)
