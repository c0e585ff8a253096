"""The cells of index.html, which give the consistency, the downtime and the availability of each entry.

A cell for downtime or availability has a number and a small plot. What they show depends on the entry:

    entry           number                    plot
    an experiment   its newest value          a point for each stored run, the oldest first
    a sweep         the median of its seeds   a point for each quantile
    a comparison    its worst variant         a point for each variant

A plot's axis starts at 0, so that noise looks small. templates/index.html.j2 draws the plots.
"""

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from chaosctl.analysis.metrics import depends_on_time
from chaosctl.recording.files.measurements import RunMetrics
from chaosctl.recording.files.search_documents import CompareDocument, SweepDocument, label_text
from chaosctl.recording.files.stored_run import StoredRun, read_results
from chaosctl.recording.files.verdict_document import VerdictDocument
from chaosctl.reports.details.tables import unit_of
from chaosctl.reports.searches.sweep_screen import QUANTILES
from chaosctl.reports.summary.rows import SummaryRow
from chaosctl.reports.summary.summary import summary_of
from chaosctl.reports.wording.formatting import format_rounded, scope_label, with_uncertainty
from chaosctl.support.errors import BadInput
from chaosctl.support.text import plural, printable

PLOTTED = ("downtime", "availability")

MAX_RUNS = 30
"""A plot shows at most this many runs, the newest ones."""

# In SVG units.
WIDTH, HEIGHT, MARGIN = 120, 36, 5


class TrendSample(NamedTuple):
    """One point of a plot. `label` names its run, quantile or variant, and `value` is None if it was not measured."""

    label: str
    value: float | None = None
    is_lower_bound: bool = False
    is_disturbed: bool = False
    is_unexpected: bool = False
    """Whether the verdict of its run was not the expected one."""
    upper_bound: float = 0

    def text(self, unit: str) -> str:
        """Return "87.8 %", ">= 2.10 s" or "not measured"."""
        if self.value is None:
            return "not measured"
        text = with_uncertainty(
            format_rounded(self.value, unit), self.value, self.upper_bound, is_lower_bound=self.is_lower_bound
        )
        return f"{text} (disturbed)" if self.is_disturbed else text


@dataclass(frozen=True)
class Trend:
    """One cell: the row that is printed, and the samples that are plotted."""

    row: SummaryRow
    unit: str = ""
    samples: Sequence[TrendSample] = ()

    def points(self) -> Iterator[tuple[float, float, TrendSample]]:
        """Yield the x and y of each sample. One without a value is at half height."""
        values = [sample.value for sample in self.samples if sample.value is not None]
        low = min([0, *values])
        high = max([0, *values])
        if self.unit == "share":
            high = max(1, high)
        for position, sample in enumerate(self.samples):
            across = position / (len(self.samples) - 1) if len(self.samples) > 1 else 1
            up = 0.5 if sample.value is None else (sample.value - low) / (high - low or 1)
            x = MARGIN + across * (WIDTH - 2 * MARGIN)
            y = HEIGHT - MARGIN - up * (HEIGHT - 2 * MARGIN)
            yield round(x, 1), round(y, 1), sample


def of_runs(newest: StoredRun, earlier: Sequence[Path]) -> list[Trend]:
    """Return the trends of an experiment, given its newest run and the folders of the others."""
    runs = [(folder, *_results_or_nothing(folder)) for folder in earlier[-(MAX_RUNS - 1) :]]
    runs.append((newest.folder, newest.verdict, newest.metrics))
    summary = summary_of(newest)
    availability = [row for row in summary.metrics if row.name == "availability"]
    plots = [
        Trend(row, unit_of(newest, row.name), [_sample_of_run(row.name, *run) for run in runs])
        for row in (summary.downtime, *availability[:1])
    ]
    return [Trend(summary.consistency), *plots]


def of_sweep(document: SweepDocument) -> list[Trend]:
    """Return how the metrics of a sweep spread over its seeds."""
    trends = []
    for name in PLOTTED:
        if f"{name}/all" not in document["metrics"]:
            continue
        spread = document["metrics"][f"{name}/all"]
        samples: dict[str, TrendSample] = {}
        for quantile in QUANTILES:
            is_lower_bound = quantile in spread.get("at_least", ())
            upper_bound = spread.get("upper_bounds", {}).get(quantile, 0)
            samples[quantile] = TrendSample(quantile, spread[quantile], is_lower_bound, upper_bound=upper_bound)
        note = f"median of {spread['seeds']:,} {plural(spread['seeds'], 'seed')}"
        scope = scope_label(name, is_closed_loop=document["is_closed_loop"])
        row = SummaryRow(name, samples["median"].text(spread["unit"]), f"{scope}; {note}")
        trends.append(Trend(row, spread["unit"], list(samples.values())))
    return trends


def of_comparison(document: CompareDocument) -> list[Trend]:
    """Return the medians of a comparison's variants."""
    rows = {row["metric"]: row for row in document["metrics"] if row["phase"] == "all" and not row["slice"]}
    trends = []
    for name in PLOTTED:
        if name not in rows:
            continue
        samples = []
        for column, value in zip(document["columns"], rows[name]["values"], strict=True):
            label = printable(label_text(column["label"]))
            is_disturbed = bool(column["disturbed"]) and depends_on_time(name)
            sample = TrendSample(label, is_disturbed=is_disturbed, is_unexpected=column["exit_code"] != 0)
            if value:
                sample = sample._replace(
                    value=value["median"], is_lower_bound=value["at_least"], upper_bound=value["upper_bound"]
                )
            samples.append(sample)
        if rows[name]["better"] == "higher":
            word = "lowest"
            worst = min(samples, key=lambda sample: math.inf if sample.value is None else sample.value)
        else:
            word = "highest"
            worst = max(samples, key=lambda sample: -math.inf if sample.value is None else sample.value)
        worst_column = document["columns"][samples.index(worst)]
        scope = scope_label(name, is_closed_loop=worst_column["is_closed_loop"])
        row = SummaryRow(name, worst.text(rows[name]["unit"]), f"{scope}; {word} median: {worst.label}")
        trends.append(Trend(row, rows[name]["unit"], samples))
    return trends


def start_text(folder: Path) -> str:
    """Return "2026-07-01 12:00:00 UTC" for the folder "2026-07-01T120000Z-42". Any other name stays as it is."""
    return printable(re.sub(r"^([\d-]{10})T(\d\d)(\d\d)(\d\d)Z.*", r"\1 \2:\3:\4 UTC", folder.name))


def _results_or_nothing(folder: Path) -> tuple[VerdictDocument | None, RunMetrics | None]:
    try:
        return read_results(folder)
    except BadInput:
        return None, None


def _sample_of_run(name: str, folder: Path, verdict: VerdictDocument | None, metrics: RunMetrics | None) -> TrendSample:
    phase = "faults" if name == "availability" else "all"  # The same phase as the number beside the plot.
    measured = None
    if metrics:
        measured = metrics.find(name, phase=phase) or metrics.find(name)
    is_unexpected = verdict is None or not verdict.as_expected
    result = verdict.verdict if verdict else "no verdict"
    label = f"{printable(folder.name)}, {result}"
    if measured is None or measured.value is None or not math.isfinite(measured.value):
        return TrendSample(label, is_unexpected=is_unexpected)
    is_disturbed = verdict is not None and bool(verdict.disturbance) and depends_on_time(name)
    return TrendSample(
        label, measured.value, measured.is_lower_bound, is_disturbed, is_unexpected, measured.upper_bound
    )
