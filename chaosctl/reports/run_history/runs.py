"""Derives the history of an experiment from the small files of its runs.

Each verdict and metric is as the run stored it, and its digest vouches for that. Only the logs of the newest run are
compared with their digests too, because that run gives the headline.

A history may have thousands of runs, so it holds the files of only a few at a time, and keeps a `PastRun` of each.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, NamedTuple

from chaosctl.analysis.metrics.downtime import worst_downtime
from chaosctl.analysis.metrics.recovery_point import ALL_DATA
from chaosctl.experiment.toml.differences import changed_values
from chaosctl.experiment.toml.positions import path_text
from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.measurements import MeasuredValue, RunMetrics
from chaosctl.recording.files.origin import Origin, read_origin
from chaosctl.recording.files.run_order import runs_of, start_of
from chaosctl.recording.files.stored_run import RunOutline, read_outline, read_thresholds, require_intact
from chaosctl.recording.files.verdict_document import ThresholdResult, Verdict
from chaosctl.reports.run_history.reason import reason_of
from chaosctl.reports.searches.search_result import search_result_file
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.threshold_text import limits_on, scope_text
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
    is_all_data: bool
    """Whether all data was lost, of which the numbers show only the part that was written during the run."""


class PastResult(NamedTuple):
    """How a run with a verdict has ended."""

    verdict: Verdict
    expected: Verdict
    baseline: str | None
    """The verdict of the comparison with its baseline, if one was made."""
    exit_code: ExitCode
    """That of its verdict and of that comparison."""


@dataclass(slots=True)
class PastRun:
    """The summary of one run of a history. A run that cannot be read is kept all the same."""

    folder: Path
    started_at: str
    """A UTC time such as "2026-07-01T12:00:00Z", or "" if it is unknown."""
    is_readable: bool = False
    result: PastResult | None = None
    origin: Origin | None = None
    seed: int | None = None
    runtime: str = ""
    commit: str = ""
    system_version: str = ""
    chaosctl_version: str = ""
    """The version with the digest of its code, which tells the commits between two releases apart."""
    caveat: Caveat = ""
    problem: str = ""
    """A sentence on the caveat."""
    edits: list[RunEdit] = field(default_factory=list)
    """How its experiment differs from that of the last readable run before it."""
    setup_edits: list[RunEdit] = field(default_factory=list)
    """Likewise for what is no key of the experiment: its file's path, the runtime and the versions."""
    is_new_commit: bool = False

    @property
    def exit_code(self) -> ExitCode | None:
        return self.result.exit_code if self.result else None


@dataclass
class MetricSeries:
    """One quantity over all runs, such as "downtime" or "availability during faults"."""

    name: str
    metric: str
    thresholds: Sequence[ThresholdResult]
    """Those of the newest run that has any on this quantity."""
    unit: str | None = None
    """None until a run has measured the metric."""
    is_higher_better: bool = False
    readings: list[RunValue | None] = field(default_factory=list)
    """One for each run, or None if that run has not measured it."""

    @property
    def limits(self) -> list[float]:
        return limits_on(self.metric, self.thresholds)


class History(NamedTuple):
    """The runs of one experiment, the oldest first."""

    name: str
    runs: list[PastRun]
    series: list[MetricSeries]
    reason: str
    """Why the newest run was not as expected, in whole sentences, or "" if it was."""


class _OpenRun(NamedTuple):
    """A run together with the content of its files, if they can be read."""

    summary: PastRun
    outline: RunOutline | None


def read_history(experiment: Path) -> History:
    """Return the history of the runs in RESULTS/EXPERIMENT. Raises BadInput only if there is none."""
    folders = runs_of(experiment)
    if not folders:
        raise BadInput(f"{experiment}: contains no runs, so it has no history. Only `chaosctl run` records every run.")
    all_series = _empty_series(folders)
    runs = []
    # A search, such as `shrink`, records variations of the experiment. They have no origin, and are no edits.
    previous_by_has_origin: dict[bool, _OpenRun] = {}
    for folder in folders:
        run = _open_run(folder)
        if folder == folders[-1]:
            run = _with_verified_logs(run)
        if run.outline:
            has_origin = run.summary.origin is not None
            if has_origin in previous_by_has_origin:
                _compare(previous_by_has_origin[has_origin], run)
            previous_by_has_origin[has_origin] = run
        _add_readings(all_series, run)
        runs.append(run.summary)
    measured = [series for series in all_series if series.unit is not None and any(series.readings)]
    return History(experiment.resolve().name, runs, measured, _reason(run))


def _reason(run: _OpenRun) -> str:
    if run.outline is None or run.summary.result is None:
        return run.summary.problem
    return reason_of(run.outline)


def _open_run(folder: Path) -> _OpenRun:
    try:
        outline = read_outline(folder)
        return _OpenRun(_summary_of(folder, outline), outline)
    except (BadInput, ValueError) as error:  # ValueError: an exit code that does not exist.
        damaged = PastRun(folder, start_of(folder), caveat="damaged", problem=_problem_text(error, folder))
        return _OpenRun(damaged, None)


def _summary_of(folder: Path, outline: RunOutline) -> PastRun:
    seed = outline.metadata.get("seed")
    caveat, problem = _caveat_of(outline)
    return PastRun(
        folder,
        start_of(folder),
        is_readable=True,
        result=_result_of(outline),
        origin=read_origin(folder),
        seed=seed if isinstance(seed, int) else None,
        runtime=str(outline.metadata.get("runtime", "")),
        commit=_version(outline, "commit"),
        system_version=_version(outline, "system"),
        chaosctl_version=join_nonempty("+", _version(outline, "chaosctl"), _version(outline, "source")[:7]),
        caveat=caveat,
        problem=problem,
    )


def _result_of(outline: RunOutline) -> PastResult | None:
    verdict, baseline = outline.verdict, outline.baseline
    if verdict is None:
        return None
    exit_code = ExitCode(verdict.exit_code)
    if baseline is None:
        return PastResult(verdict.verdict, verdict.expected, None, exit_code)
    worst = ExitCode.worst([exit_code, baseline.exit_code])
    return PastResult(verdict.verdict, verdict.expected, baseline.verdict, worst)


def _caveat_of(outline: RunOutline) -> tuple[Caveat, str]:
    if outline.verdict is None or not outline.metadata.get("complete"):
        return "incomplete", "The run did not finish."
    if outline.missing_logs:
        return "missing-logs", f"{outline.missing_logs[0]} is missing."
    if outline.verdict.disturbance:
        return "busy-machine", "A busy machine disturbed the run."
    return "", ""


def _version(outline: RunOutline, name: str) -> str:
    versions = outline.metadata.get("versions")
    return str(versions.get(name) or "") if isinstance(versions, dict) else ""


def _with_verified_logs(run: _OpenRun) -> _OpenRun:
    """Take good news from a run whose logs have changed, as `read_run` does."""
    summary, outline = run
    if outline is None:
        return run
    try:
        require_intact(summary.folder)
    except BadInput as error:
        summary.caveat, summary.problem = "damaged", _problem_text(error, summary.folder)
        if outline.verdict and (outline.verdict.as_expected or outline.verdict.verdict == "pass"):
            summary.result = None
            return _OpenRun(summary, outline._replace(verdict=None))
    return run


def _problem_text(error: Exception, folder: Path) -> str:
    return " ".join(str(error).replace(f"{folder}: ", "").replace(f"{folder}/", "").splitlines())


# What was changed.


def _compare(before: _OpenRun, now: _OpenRun) -> None:
    assert before.outline is not None, "only readable runs are compared"
    assert now.outline is not None, "only readable runs are compared"
    run = now.summary
    with suppress(RecursionError):  # No experiment that chaosctl has accepted is nested so deeply.
        run.edits = list(_edits(before.outline.experiment, now.outline.experiment))
    old, new = _setup_of(before.summary), _setup_of(run)
    run.setup_edits = [
        RunEdit(key, old[key], new[key]) for key in new if old[key] and new[key] and old[key] != new[key]
    ]
    run.is_new_commit = bool(run.commit) and run.commit != before.summary.commit


def _edits(before: dict[str, Any], now: dict[str, Any]) -> Iterator[RunEdit]:
    for path, old, new in changed_values(before, now):
        if path[0] not in IGNORED_KEYS:
            yield RunEdit(path_text(path), "" if old is None else toml_text(old), "" if new is None else toml_text(new))


def _setup_of(run: PastRun) -> dict[str, str]:
    return {
        "file": run.origin.file if run.origin else "",
        "runtime": run.runtime,
        "version of the system": run.system_version,
        "version of chaosctl": run.chaosctl_version,
    }


# The trends.


def _empty_series(folders: Sequence[Path]) -> list[MetricSeries]:
    """Return a series for what is always shown, and for each quantity on which any run has a threshold.

    This takes a pass of its own, because a threshold of a later run also needs the values of the earlier ones.
    """
    newest: dict[str, list[ThresholdResult]] = {name: [] for name in ALWAYS_SHOWN}
    for folder in folders:
        with suppress(BadInput):  # `_open_run` reports it.
            newest |= _by_quantity(read_thresholds(folder))
    return [MetricSeries(name, each[0].metric if each else name, each) for name, each in newest.items()]


def _by_quantity(thresholds: Sequence[ThresholdResult]) -> Mapping[str, list[ThresholdResult]]:
    return grouped(thresholds, lambda threshold: join_nonempty(" ", threshold.metric, scope_text(threshold)))


def _add_readings(all_series: Sequence[MetricSeries], run: _OpenRun) -> None:
    metrics = _metrics_of(run) or RunMetrics()
    verdict = run.outline.verdict if run.outline and metrics else None
    own = _by_quantity(verdict.thresholds if verdict else [])
    for series in all_series:
        measured = _find(metrics, series.thresholds[0]) if series.thresholds else metrics.find(series.metric)
        if series.name == "downtime":
            measured = worst_downtime(metrics, _client_regions(run))
        # The verdict rests on the value of a threshold, which may be worse than the metric's total.
        shown = own[series.name][0] if series.name in own else measured
        series.readings.append(_reading(shown, measured))
        if series.metric in metrics:
            series.unit = metrics[series.metric].unit
            series.is_higher_better = metrics[series.metric].better == "higher"


def _client_regions(run: _OpenRun) -> list[str]:
    """Return `workload.regions`. The stored file is untrusted, and may have any shape."""
    match run.outline.experiment if run.outline else None:
        case {"workload": {"regions": list(regions)}}:
            return regions
    return []


def _metrics_of(run: _OpenRun) -> RunMetrics | None:
    """Return None if the metrics would mislead.

    A counterexample of `verify` has made-up times, the folder of a search has the metrics of only one of its runs, and
    faults without any effect would look like a perfect night.
    """
    outline = run.outline
    if outline is None or outline.info.setup.is_counterexample or search_result_file(run.summary.folder):
        return None
    if outline.verdict and outline.verdict.cause.startswith("no-effect"):
        return None
    return outline.metrics


def _find(metrics: RunMetrics, threshold: ThresholdResult) -> MeasuredValue | None:
    selection = {key: getattr(threshold, key) or "" for key in ("phase", "side", "f", "region", "fault", "type")}
    return metrics.find(threshold.metric, **selection)


def _reading(shown: MeasuredValue | ThresholdResult | None, measured: MeasuredValue | None) -> RunValue | None:
    """Return the numbers of `shown`, with what only the metric's own value says about them."""
    if shown is None or shown.value is None:
        return None
    numbers = [shown.value, *shown.bounds]
    if not all(isinstance(number, int | float) and math.isfinite(number) for number in numbers):
        return None
    ends = shown.bounds or numbers
    return RunValue(
        shown.value,
        at_least=min(ends),
        at_most=None if shown.is_lower_bound else max(ends),
        is_timeout=measured is not None and measured.is_timeout,
        is_all_data=measured is not None and bool(measured.extra.get(ALL_DATA)),
    )
