"""The two documents of a run, with their JSON Schemas: `RunSummary` for `--json`, and `Report` for `--json --all`.

    {"schema":1,"experiment":"split","verdict":"pass",...,"metrics":{"downtime":0.113,...},...}

Other programs read them, so the field names are a public interface. The docstrings of the structs become
descriptions in the schema.
"""

from typing import Any, Literal

import msgspec

from chaosctl.analysis.facts.consensus.leadership import LeaderTerm, terms_of
from chaosctl.analysis.facts.run.phases import PhaseName, Phases
from chaosctl.analysis.metrics import depends_on_time
from chaosctl.analysis.metrics.clients import Window, availability_windows
from chaosctl.analysis.metrics.failed_requests import FailureReason
from chaosctl.faults.row import FaultRow, encode_fault
from chaosctl.recording.files.measurements import MeasuredMetric, MeasuredValue, RunMetrics
from chaosctl.recording.files.origin import Origin, read_origin
from chaosctl.recording.files.search_documents import BaselineComparison
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict, VerdictDocument
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.details.failed_requests import reasons_by_phase
from chaosctl.reports.details.tables import overall_value, unit_of
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.threshold_text import threshold_text
from chaosctl.support.text import printable

AVAILABILITY_WINDOWS = 100
"""The number of time windows in `Report.availability`."""


MAX_TEXT_CHARS = 300
MAX_LINES = 8
"""The limits on the length of texts and of lists keep a `RunSummary` at a few kB."""


class MissedThreshold(msgspec.Struct, forbid_unknown_fields=True):
    """A threshold whose `result` is "fail" or "unknown". Its `name` is its condition, such as "downtime < 1s"."""

    name: str
    result: Verdict
    value: float | None
    min: float | None
    max: float | None


class GateCondition(msgspec.Struct, forbid_unknown_fields=True):
    """A check, several checks or a threshold, with what was found. A line that only informs has no `result`."""

    result: Verdict | None
    name: str
    value: str


class RunSummary(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """The first screen of one run."""

    schema: Literal[1]
    """Increases when a key is removed or changes its meaning."""
    experiment: str
    folder: str
    seed: int | None
    verdict: Literal["pass", "fail", "unknown", "error"]
    """It is "error" if the run did not finish."""
    as_expected: bool
    """Whether the verdict is the one that the file expects, and the comparison with a baseline, if any, has passed."""
    answer: str
    """What happened to the data, and then to the clients, in the words of the terminal."""
    why: str
    """The reason that verdict.json records. For an unknown one, it says what to change."""
    gate: list[GateCondition]
    """The first eight conditions of the verdict, as the terminal shows them."""
    notes: list[str]
    """The first eight notes of the terminal, such as what chaosctl has adapted, or what a pass has not tested."""
    failed_checks: list[str]
    unknown_checks: list[str]
    missed_thresholds: list[MissedThreshold]
    """At most the first eight."""
    baseline: str | None
    """The verdict of the comparison with the baseline. None without one."""
    metrics: dict[str, float | None]
    """The values of the whole run, in the units of docs/reference/metrics.md. "downtime" is always there.

    With `workload.regions`, it is the downtime of the worst region.
    """
    bounds: dict[str, tuple[float, float | None]]
    """The least and the most that the run shows, for each metric that is not exact. A lower bound has no most."""
    disturbed: list[str]
    """The metrics that describe a busy machine too."""


class PhaseTimes(msgspec.Struct, forbid_unknown_fields=True):
    """When the faults started and ended, if there were any, and when the run ended."""

    faults_start_ns: int | None
    faults_end_ns: int | None
    end_ns: int


class Report(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """One run. Times are in nanoseconds. An unfinished run has no verdict and no metrics."""

    schema: Literal[1]
    """Increases when a key is removed or changes its meaning."""
    folder: str
    experiment: str
    origin: Origin | None
    """Tells apart experiments with the same name. None for a run that a search has recorded."""
    seed: int
    runtime: Literal["simulation", "processes"]
    mechanism: str
    """How chaosctl intercepted the traffic between nodes."""
    client_kind: str
    """Either "failover" or "sticky". Empty without a load."""
    versions: dict[str, Any]
    machine: dict[str, Any]
    complete: bool
    """False if the run was interrupted, or a log ends in the middle of a line. `notes` then says which."""
    notes: list[str]
    problems: dict[str, Any]
    """For each node that misbehaved, how often it had each kind of problem, such as exiting on its own."""
    verdict: VerdictDocument | None
    metrics: dict[str, MeasuredMetric] | None
    baseline: BaselineComparison | None
    """How the results differ from those that were saved earlier. None if they were not compared."""
    phases: PhaseTimes
    faults: list[FaultRow]
    leaders: list[LeaderTerm]
    availability: list[Window]
    """For each equal part of the run, the availability: a share of operations, or without a rate of their time."""
    unserved: dict[PhaseName, list[FailureReason]]
    """Why availability is short in the phases "all" and "faults", the most costly reason first."""


def summary_json(run: StoredRun) -> dict[str, Any]:
    """Return the run's `RunSummary` as built-in types."""
    screen = screen_of(run)
    verdict = run.verdict or VerdictDocument(verdict=Verdict.UNKNOWN)
    measured = _values_of_whole_run(run)
    disturbed = list(filter(depends_on_time, measured)) if verdict.disturbance else []
    document = RunSummary(
        schema=1,
        experiment=screen.headline.name,
        folder=str(run.folder),
        seed=run.metadata.get("seed"),
        verdict=verdict.verdict.value if run.verdict else "error",
        as_expected=screen.headline.result is Verdict.PASS,
        answer=join_nonempty(" ", screen.alert_text, printable(screen.answer, MAX_TEXT_CHARS)),
        why=printable(verdict.why or " ".join(run.recording.notes), MAX_TEXT_CHARS),
        gate=[GateCondition(*line) for line in screen.gate[:MAX_LINES]],
        notes=[printable(f"{label}: {text}", MAX_TEXT_CHARS) for label, text in screen.main_notes[:MAX_LINES]],
        failed_checks=list(failed_checks(run)),
        unknown_checks=[name for name, check in verdict.checks.items() if check.result == "unknown"],
        missed_thresholds=_missed_thresholds(run)[:MAX_LINES],
        baseline=run.baseline.verdict if run.baseline else None,
        metrics={"downtime": None, **{name: each.value for name, each in measured.items()}},
        bounds=_bounds_of(measured),
        disturbed=disturbed,
    )
    return dict(msgspec.to_builtins(document))


def _values_of_whole_run(run: StoredRun) -> dict[str, MeasuredValue]:
    metrics = run.metrics or RunMetrics()
    values = {name: metrics.find(name) for name in metrics} | {"downtime": overall_value(run, "downtime")}
    return {name: each for name, each in values.items() if each and each.value is not None}


def _bounds_of(measured: dict[str, MeasuredValue]) -> dict[str, tuple[float, float | None]]:
    return {name: each.ends for name, each in measured.items() if each.is_lower_bound or each.bounds}


def _missed_thresholds(run: StoredRun) -> list[MissedThreshold]:
    missed = []
    for each in run.thresholds:
        if each.result != "pass":
            name = threshold_text(each, unit_of(run, each.metric))
            missed.append(MissedThreshold(name, each.result, each.value, each.min, each.max))
    return missed


def as_json(run: StoredRun) -> dict[str, Any]:
    """Return the run's `Report` as built-in types."""
    phases = Phases.of(run.recording)
    copied_keys = ("experiment", "seed", "runtime", "mechanism", "versions", "machine")
    copied_metadata: dict[str, Any] = {key: run.metadata.get(key) for key in copied_keys}
    # A counterexample of `chaosctl verify` has made-up times, so its availability over time would mean nothing.
    has_true_times = not run.recording.info.setup.is_counterexample
    report = Report(
        schema=1,
        folder=str(run.folder),
        origin=read_origin(run.folder),
        **copied_metadata,
        client_kind=run.recording.info.load.client_kind,
        complete=run.recording.complete,
        notes=run.recording.notes,
        problems=run.metadata.get("problems") or {},
        verdict=run.verdict,
        metrics=None if run.metrics is None else dict(run.metrics),
        baseline=run.baseline,
        phases=PhaseTimes(phases.faults_start_ns, phases.faults_end_ns, phases.end_ns),
        faults=list(run.recording.faults),
        leaders=terms_of(run.recording),
        availability=availability_windows(run.recording, AVAILABILITY_WINDOWS) if has_true_times else [],
        unserved=reasons_by_phase(run),
    )
    return dict(msgspec.to_builtins(report, enc_hook=encode_fault))


def schema(document: type[Report | RunSummary] = Report) -> dict[str, Any]:
    """Return the JSON Schema that schemas/ publishes as report.schema.json or summary.schema.json."""
    fault = {"type": "object", "description": "The keys of the fault, as in its table of the experiment file."}
    generated = msgspec.json.schema(document, schema_hook=lambda _fault_class: fault)
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **generated}
