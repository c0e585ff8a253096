"""Renders the metrics of runs as CSV with one value in each row (H. Wickham, "Tidy Data", 2014).

    experiment,variant,seed,verdict,caveat,run,metric,phase,slice,value,unit,is_lower_bound,at_least,at_most
    split,split.toml,1,pass,,,availability,faults,minority,0.0,share,False,0.0,0.0
    split,split.toml,1,pass,,,downtime,all,all,0.21,s,False,0.2,0.24

`report`, `sweep` and `compare` share these columns: see docs/reference/commands.md. If any run has measured a value,
every run gets a row for it. In a run that lacks the value, the cell is empty, so the run does not vanish from a count
of rows.
"""

import csv
import io
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from chaosctl.analysis.facts.run.phases import ALL, BEFORE
from chaosctl.analysis.metrics import load
from chaosctl.recording.files.measurements import REGION_PREFIX, MetricKey
from chaosctl.recording.files.origin import read_origin
from chaosctl.recording.files.search_documents import LabelPart
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.searches.search_result import search_result_file
from chaosctl.search.review.document import Estimate, ReviewCell, ReviewDocument, ReviewedDesign, ReviewedFault
from chaosctl.support.text import escape_controls
from chaosctl.support.units import MS_PER_S

if TYPE_CHECKING:
    from chaosctl.search.sweep import Sweep

RUN_COLUMNS = ("experiment", "variant", "seed", "verdict", "caveat", "run")
VALUE_COLUMNS = ("metric", "phase", "slice", "value", "unit", "is_lower_bound", "at_least", "at_most")

FORMULA = re.compile(r"(?!-[\d.]+$)\s*[=+@-]")
"""Text that a spreadsheet would evaluate. A negative number is harmless."""


class Measurement(NamedTuple):
    """One value of one run. It is None if the run had no sample."""

    value: float | None
    unit: str
    is_lower_bound: bool = False
    at_least: float | None = None
    at_most: float | None = None
    """These two enclose the real value, and are equal if it is exact. A lower bound has no `at_most`."""

    @classmethod
    def of(cls, value: float | None, unit: str, bounds: Sequence[float], *, is_lower_bound: bool) -> Self:
        """Return a value with its `bounds`, which are empty if the run shows no others than the value itself."""
        if value is None:
            return cls(None, unit, is_lower_bound)
        at_least, at_most = map(float, bounds or (value, value))
        return cls(value, unit, is_lower_bound, at_least, None if is_lower_bound else at_most)

    @classmethod
    def of_estimate(cls, estimate: Estimate | None, unit: str) -> Self:
        """Return the middle of an estimate's bounds, or its lower bound."""
        if estimate is None:
            return cls(None, unit)
        low, high = estimate["low"], estimate["high"]
        return cls(low if high is None else (low + high) / 2, unit, high is None, low, high)


@dataclass
class MeasuredRun:
    """What the table says about one run. The defaults describe an experiment that could not run."""

    experiment: str
    variant: str = ""
    seed: int | None = None
    verdict: str = "error"
    caveat: str = ""
    """A reason to distrust the values: "incomplete", "busy-machine", "skipped" or "projected", or else empty."""
    run: str = ""
    """The folder of the run, if it has one."""
    label: Sequence[LabelPart] = ()
    """What sets this run's variant apart in a comparison, such as `clients=4`."""
    values: dict[MetricKey, Measurement] = field(default_factory=dict)

    def varied_cells(self) -> dict[str, object]:
        """Return the value that this run has for each key of `--vary`, by the name of its column."""
        return {f"vary_{part['key']}": part["value"] for part in self.label if part["key"]}


def render(runs: Sequence[MeasuredRun]) -> str:
    """Return the table, with one more column for each key of `--vary`."""
    varied: dict[str, object] = {}
    units: dict[MetricKey, str] = {}
    for run in runs:
        varied |= run.varied_cells()
        units |= {key: measurement.unit for key, measurement in run.values.items()}

    text = io.StringIO()
    writer = csv.DictWriter(text, [*RUN_COLUMNS, *varied, *VALUE_COLUMNS], lineterminator="\n")
    writer.writeheader()
    for run in runs:
        about_run = {column: getattr(run, column) for column in RUN_COLUMNS}
        about_run = safe_cells(about_run | run.varied_cells())
        if not units:  # No run has any value, but each still gets a row.
            writer.writerow(about_run | {"is_lower_bound": False})
        for key, unit in units.items():
            measurement = run.values.get(key, Measurement(None, unit))
            place = {"metric": key.metric, "phase": key.phase, "slice": "/".join(key.slices) or "all"}
            writer.writerow(about_run | safe_cells(place | measurement._asdict()))
    return text.getvalue()


def recorded_run(folder: Path) -> MeasuredRun:
    """Return the run in a folder. Raises BadInput if it is damaged."""
    run = read_run(folder)
    origin = read_origin(folder)
    info = run.recording.info
    measured = MeasuredRun(info.experiment, origin.text if origin else "", run.metadata.get("seed"), run=str(folder))
    if run.verdict is not None:
        measured.verdict = run.verdict.verdict
        measured.caveat = "busy-machine" if run.verdict.disturbance else ""
    if not run.recording.complete:
        measured.caveat = "incomplete"
    # Leave out metrics that would mislead. A counterexample of `verify` has made-up times. And in the folder of a
    # search, the metrics describe only one of the runs that the search has made.
    if run.metrics and not (info.setup.is_counterexample or search_result_file(folder)):
        for name, metric in run.metrics.items():
            for value in metric.values:
                measured.values[MetricKey.of(name, value)] = Measurement.of(
                    value.value, metric.unit, value.bounds, is_lower_bound=value.is_lower_bound
                )
    return measured


def runs_of_sweep(sweep: "Sweep", variant: str, label: Sequence[LabelPart] = ()) -> Iterator[MeasuredRun]:
    """Yield each seed that has ended, including those that crashed their worker."""
    name = sweep.experiment.name
    sweep.experiment.code.activate()  # The user's files define the units of the user's own metrics.
    key_texts = set(chain.from_iterable(result.metrics for result in sweep.results))
    keys = {text: MetricKey.parse(text) for text in key_texts}
    units = {text: load(key.metric).unit for text, key in keys.items()}
    for result in sorted(sweep.results, key=lambda result: result.seed):
        values = {}
        for text, value in result.metrics.items():
            bounds = (result.shortest[text], result.upper_bounds[text]) if text in result.shortest else ()
            values[keys[text]] = Measurement.of(value, units[text], bounds, is_lower_bound=text in result.lower_bounds)
        caveat = ""
        if not result.is_complete:
            caveat = "incomplete"
        elif result.is_disturbed:
            caveat = "busy-machine"
        yield MeasuredRun(name, variant, result.seed, result.verdict, caveat, result.folder, label, values)
    for seed in sorted(sweep.worker_crashes):
        yield MeasuredRun(name, variant, seed, label=label)


def runs_of_review(document: ReviewDocument) -> Iterator[MeasuredRun]:
    """Yield each cell, with the values of one occurrence of its fault, and those of its design."""
    for design in document["designs"]:
        for fault, cell in zip(document["faults"], design["cells"], strict=True):
            label = [LabelPart(key="design", value=design["name"]), LabelPart(key="fault", value=fault["name"])]
            caveat = _caveat_of(cell)
            values = _values_of_cell(cell, fault) | _values_of_design(design)
            yield MeasuredRun(
                document["name"], design["name"], cell["seed"], cell["verdict"], caveat, label=label, values=values
            )


def _caveat_of(cell: ReviewCell) -> str:
    if cell["skipped_s"] is None:
        return "projected"
    return "skipped" if cell["skipped_s"] else ""


def _exactly(value: float | None, unit: str) -> Measurement:
    return Measurement.of(value, unit, (), is_lower_bound=False)


def _values_of_design(design: ReviewedDesign) -> dict[MetricKey, Measurement]:
    values = {
        MetricKey("nodes", ALL): _exactly(design["nodes"], "count"),
        MetricKey("yearly-availability", ALL): Measurement.of_estimate(design["year"]["availability"], "share"),
    }
    if latency := design["write_latency"]:
        values[MetricKey("write-latency-p50", BEFORE)] = _exactly(latency["p50_s"] * MS_PER_S, "ms")
        values[MetricKey("write-latency-p99", BEFORE)] = _exactly(latency["p99_s"] * MS_PER_S, "ms")
    return values


def _values_of_cell(cell: ReviewCell, fault: ReviewedFault) -> dict[MetricKey, Measurement]:
    by_name = {
        "per-year": _exactly(fault["per_year"], "count"),
        "duration": _exactly(fault["duration_s"], "s"),
        "skipped-time": _exactly(cell["skipped_s"], "s"),
        "seeds": _exactly(cell["seeds"], "count"),
        "failed-seeds": _exactly(cell["failed_seeds"], "count"),
        "bad-minutes": Measurement.of_estimate(cell["bad_minutes"], "min"),
        "lost-writes": Measurement.of_estimate(cell["lost_writes"], "count"),
        "rpo": Measurement.of_estimate(cell["rpo_s"], "s"),
    }
    if cell["harms"]:
        by_name["failing-share"] = _exactly(cell["failing_share"], "share")
    if cell["harms"] and cell["permanent_damage"] is not None:
        by_name["all-data-lost"] = _exactly(1 if cell["loses_all_data"] else 0, "count")
        by_name["permanent-damage"] = _exactly(1 if cell["permanent_damage"] else 0, "count")
    values = {MetricKey(name, ALL): value for name, value in by_name.items()}
    for harm in cell["harms"]:
        for slices in [(), *((REGION_PREFIX + region,) for region in harm["regions"])]:
            values[MetricKey(harm["name"], ALL, slices)] = Measurement.of_estimate(harm["seconds"], "s")
    return values


def safe_cells(cells: Mapping[str, object]) -> dict[str, object]:
    """Return cells whose text can control neither a terminal nor a spreadsheet, because results are untrusted."""
    safe = dict(cells)
    for column, cell in cells.items():
        if isinstance(cell, str):
            text = escape_controls(cell)
            safe[column] = f"'{text}" if FORMULA.match(text) else text
    return safe
