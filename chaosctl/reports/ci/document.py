"""The document of `chaosctl report --json`, and its JSON Schema. Both come from the `Report` struct.

    {"schema":1,"folder":"results/...","experiment":"raft-election-leader-crash","seed":1,"runtime":"simulation",...}

Other programs read this document, so the field names are a public interface. The docstrings of the structs become
descriptions in the schema.
"""

from typing import Any, Literal

import msgspec

from chaosctl.analysis.history.files.findings import VerdictDocument
from chaosctl.analysis.history.files.measurements import MeasuredMetric
from chaosctl.analysis.history.files.origin import Origin, read_origin
from chaosctl.analysis.history.files.search_documents import BaselineComparison
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.leadership import LeaderTerm, terms_of
from chaosctl.analysis.history.phases import PhaseName, Phases
from chaosctl.analysis.metrics.clients import Window, availability_windows
from chaosctl.analysis.metrics.unserved import UnservedReason
from chaosctl.faults.row import FaultRow, encode_fault
from chaosctl.reports.unserved import reasons_by_phase

AVAILABILITY_WINDOWS = 100
"""The number of time windows in `Report.availability`."""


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
    """Either "failover" or "pinned". Empty without a load."""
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
    unserved: dict[PhaseName, list[UnservedReason]]
    """Why availability is short in the phases "all" and "faults", the most costly reason first."""


def as_json(run: StoredRun) -> dict[str, Any]:
    """Return the run's `Report` as built-in types."""
    phases = Phases.of(run.recording)
    copied_keys = ("experiment", "seed", "runtime", "mechanism", "versions", "machine")
    copied_metadata: dict[str, Any] = {key: run.metadata.get(key) for key in copied_keys}
    has_true_times = not run.recording.info.is_counterexample
    report = Report(
        schema=1,
        folder=str(run.folder),
        origin=read_origin(run.folder),
        **copied_metadata,
        client_kind=run.recording.info.client_kind,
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


def schema() -> dict[str, Any]:
    """Return the JSON Schema that schemas/report.schema.json publishes."""
    fault = {"type": "object", "description": "The keys of the fault, as in its table of the experiment file."}
    generated = msgspec.json.schema(Report, schema_hook=lambda _fault_class: fault)
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **generated}
