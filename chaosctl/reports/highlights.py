"""Choose the few key metrics that a report shows below its verdict, each with a note to compare it with.

    availability   87.8 %   before 100 % (ready at 0.151 s), during faults 71.0 %, after 100 %
    takeover-time  0.103 s  threshold: at most 1 s
    detect-time    99.1 ms

Availability comes first: the share of operations that were answered within their timeout. Two special lines may follow
it: operations that were never sent, and how fast a broadcast spread. Then come the metrics that have a threshold, and
last those that the experiment file lists in `highlight`.

A threshold is a limit that the experiment file sets on a metric. It covers the whole run unless it has a scope. A scope
is a phase (before, during or after the faults), a side of a partition, or one kind of operation.
"""

from collections import Counter

import msgspec

from chaosctl.history.findings import ThresholdResult
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.records import NOT_SENT
from chaosctl.history.stored_run import StoredRun
from chaosctl.metrics import depends_on_time
from chaosctl.metrics.demand import demand_of
from chaosctl.reports.formatting import PHASE_LABELS, format_bounds, format_rounded, join_nonempty, time_text
from chaosctl.reports.metric_values import overall_value, unit_of
from chaosctl.text import printable

MAX_METRICS = 4
"""Metrics that the opening shows."""

PHASES = ("before", "faults", "after")


class Highlight(msgspec.Struct, frozen=True):
    """One key metric: its name, its value, and what to compare it with."""

    name: str
    value: str
    note: str = ""


def highlights_of(run: StoredRun) -> list[Highlight]:
    """Return the first MAX_METRICS key metrics that have a value."""
    thresholds = run.verdict.thresholds if run.verdict else []
    for_whole_run = {threshold.metric: threshold for threshold in thresholds if not _has_scope(threshold)}

    candidates = [
        _metric_highlight(run, "availability", for_whole_run.get("availability")),
        _unsent_operations(run),
        _stable_latency(run),
    ]

    # The note of the availability line shows its threshold for the whole run, or else those for phases and sides.
    note_lists_phases = "availability" not in for_whole_run
    for threshold in filter(_has_scope, thresholds):
        is_already_shown = note_lists_phases and _is_in_availability_note(threshold)
        if not is_already_shown:
            candidates.append(_metric_highlight(run, threshold.metric, threshold))

    # Metrics of the whole run follow, each once. Availability already has its line.
    names = dict.fromkeys([*for_whole_run, *run.experiment.highlight])
    candidates += [_metric_highlight(run, name, for_whole_run.get(name)) for name in names if name != "availability"]

    measured = [highlight for highlight in candidates if highlight is not None]
    return measured[:MAX_METRICS]


def _metric_highlight(run: StoredRun, name: str, threshold: ThresholdResult | None) -> Highlight | None:
    """Format a metric with its threshold, if it has one. Return None if it has no value."""
    unit = unit_of(run, name)
    notes = []
    if threshold is not None:
        number = threshold.value
        is_lower_bound = threshold.is_lower_bound
        notes.append(f"threshold{_scope_phrase(threshold)}: {format_bounds(threshold.min, threshold.max, unit)}")
    elif (measured := overall_value(run, name)) is not None:
        number = measured.value
        is_lower_bound = measured.is_lower_bound
        if name == "availability":
            notes.append(_availability_note(run, measured))
    else:
        return None
    if number is None:
        return None

    # A run is disturbed if a busy machine changed its timing. Metrics of time then describe the machine too.
    if run.verdict is not None and run.verdict.disturbance and depends_on_time(name):
        notes.insert(0, "disturbed," if any(notes) else "disturbed")
    prefix = ">= " if is_lower_bound else ""
    return Highlight(printable(name), prefix + format_rounded(number, unit), printable(" ".join(notes)))


def _unsent_operations(run: StoredRun) -> Highlight | None:
    """Return how many operations the workload scheduled but no client sent, with the most frequent reason.

    The error of such an operation is a list that starts with NOT_SENT and ends with the reason.
    """
    errors = [row.error for row in run.recording.operations if row.error]
    reasons = Counter(str(error[-1]) for error in errors if error[0] == NOT_SENT)
    if not reasons:
        return None
    reason, _count = reasons.most_common(1)[0]
    return Highlight("not sent", str(reasons.total()), printable(f"counted as unavailable: {reason}"))


def _stable_latency(run: StoredRun) -> Highlight | None:
    """Return how long an element that was added to a set took to appear in all reads, for a user's own program.

    Maelstrom, Jepsen's workbench for toy systems, rates broadcast programs by this time. The check `set-full` measures
    it.
    """
    check = run.verdict.checks.get("set-full") if run.verdict else None
    if run.recording.info.pattern or check is None or "stable_ms_p50" not in check.counts:
        return None
    median = check.counts["stable_ms_p50"]
    longest = check.counts["stable_ms_max"]
    note = f"median time until all reads have an element; at most {longest} ms"
    return Highlight("stable-latency", f"{median} ms", note)


def _has_scope(threshold: ThresholdResult) -> bool:
    """Return whether a threshold covers only one operation (`f`), outcome (`type`), side or phase."""
    return bool(threshold.f or threshold.type or threshold.side) or threshold.phase in PHASES


def _scope_phrase(threshold: ThresholdResult) -> str:
    """Describe a threshold's scope, such as " on the minority side during faults". Empty for the whole run."""
    subject = threshold.f or threshold.type
    subject_phrase = f" for {subject}" if subject else ""
    side = f"the {threshold.side} side" if threshold.side in ("majority", "minority") else threshold.side
    side_phrase = f" on {side}" if side else ""
    phase_phrase = f" {PHASE_LABELS[threshold.phase]}" if threshold.phase in PHASES else ""
    return subject_phrase + side_phrase + phase_phrase


def _is_in_availability_note(threshold: ThresholdResult) -> bool:
    """Return whether a threshold is shown in the availability line, next to its phase or side."""
    is_overall_or_by_side = threshold.side in (None, "", "majority", "minority")
    return threshold.metric == "availability" and not threshold.f and is_overall_or_by_side


def _availability_note(run: StoredRun, availability: MeasuredValue) -> str:
    """Return what a reader needs to interpret the availability of the whole run."""
    if availability.samples == 1:
        return "of 1 operation"
    return _availability_by_phase(run) or _startup_remark(run)


def _availability_by_phase(run: StoredRun) -> str:
    """Describe availability by phase, or by side if there was a partition. Return "" if there is only one value."""
    majority = _availability_text(run, "majority side", phase="faults", side="majority")
    minority = _availability_text(run, "minority side", phase="faults", side="minority")
    during_faults = _availability_text(run, "during faults", phase="faults")
    if majority and minority:
        if all(row.groups for row in run.recording.faults if row.phase == "applied"):
            return f"during faults: {majority}, {minority}"
        # Sides exist only in partitions. Alone, they would hide what the other faults did.
        return f"{during_faults}; in partitions: {majority}, {minority}"

    phases = [
        _availability_text(run, "before", phase="before"),
        during_faults,
        _availability_text(run, "after", phase="after"),
    ]
    measured = [text for text in phases if text]
    return ", ".join(measured) if len(measured) > 1 else ""


def _availability_text(run: StoredRun, label: str, phase: str, side: str = "") -> str:
    """Return "after 98.2 % (threshold: at least 95 %)", or "" if that availability was not measured."""
    share = overall_value(run, "availability", phase, side)
    if share is None or share.value is None:
        return ""

    required = _availability_threshold_text(run, phase, side)
    if side and not required:
        # A side exists only during faults. So a threshold for that side in the whole run limits the same value.
        required = _availability_threshold_text(run, "all", side)
    start = _startup_remark(run) if phase == "before" else ""
    remarks = join_nonempty(", ", start, required)

    text = f"{label} {format_rounded(share.value, 'share')}"
    return f"{text} ({remarks})" if remarks else text


def _availability_threshold_text(run: StoredRun, phase: str, side: str) -> str:
    """Describe the last threshold for exactly this phase and side, or return ""."""
    thresholds = run.verdict.thresholds if run.verdict else []
    for threshold in reversed(thresholds):
        if _is_in_availability_note(threshold) and threshold.phase == phase and (threshold.side or "") == side:
            return f"threshold: {format_bounds(threshold.min, threshold.max, 'share')}"
    return ""


def _startup_remark(run: StoredRun) -> str:
    """Return "ready at 0.151 s" if operations failed while the system was still starting, or else "".

    Availability does not count those early failures, so the reader must learn that they were left out.
    """
    started_ns = demand_of(run.recording).startup_end_ns
    return f"ready at {time_text(started_ns)}" if started_ns else ""
