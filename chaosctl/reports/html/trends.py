"""The cells of index.html, which give the downtime and the availability of each experiment.

A cell has the value of the newest run, and a small plot with a point for each stored run, the oldest first. A plot's
axis starts at 0, so that noise looks small. templates/index.html.j2 draws the plots.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.metrics import depends_on_time
from chaosctl.recording.files.stored_run import StoredRun, read_results
from chaosctl.reports.details.tables import overall_value, unit_of
from chaosctl.reports.screen.of_run import has_numbers
from chaosctl.reports.screen.values import NOT_MEASURED, measured_text
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable

PLOTTED = ("downtime", "availability")

MAX_RUNS = 30
"""A plot shows at most this many runs, the newest ones."""

# In SVG units.
WIDTH, HEIGHT, MARGIN = 120, 36, 5


class TrendSample(NamedTuple):
    """One point of a plot. `label` names its run, and `value` is None if it was not measured."""

    label: str
    is_unexpected: bool
    """Whether the verdict of its run was not the expected one."""
    text: str = NOT_MEASURED
    value: float | None = None
    is_lower_bound: bool = False
    is_disturbed: bool = False


@dataclass(frozen=True)
class Trend:
    """One cell. Its last sample is that of the newest run."""

    metric: str
    unit: str
    samples: Sequence[TrendSample]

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
    if not has_numbers(newest):
        return []
    runs = [*(_with_results_of(folder, newest) for folder in earlier[-(MAX_RUNS - 1) :]), newest]
    names = [name for name in PLOTTED if overall_value(newest, name)]
    return [Trend(name, unit_of(newest, name), [_sample_of(run, name) for run in runs]) for name in names]


def _with_results_of(folder: Path, newest: StoredRun) -> StoredRun:
    """Return a run with the verdict and the metrics of this folder. Its logs are not needed, and slow to read."""
    try:
        verdict, metrics = read_results(folder)
    except BadInput:
        verdict, metrics = None, None
    return replace(newest, folder=folder, verdict=verdict, metrics=metrics)


def _sample_of(run: StoredRun, metric: str) -> TrendSample:
    verdict, measured = run.verdict, overall_value(run, metric)
    label = f"{printable(run.folder.name)}, {verdict.verdict if verdict else 'no verdict'}"
    is_unexpected = verdict is None or not verdict.as_expected
    if measured is None or measured.value is None or not math.isfinite(measured.value):
        return TrendSample(label, is_unexpected)
    is_disturbed = verdict is not None and bool(verdict.disturbance) and depends_on_time(metric)
    text = measured_text(run, metric, measured)
    return TrendSample(label, is_unexpected, text, measured.value, measured.is_lower_bound, is_disturbed)
