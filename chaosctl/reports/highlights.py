"""Choose the few key metrics that a report shows below its verdict, each with a note to compare it with.

    downtime       0.131 s
    availability   87.8 %   before 100 % (ready at 0.151 s), during faults 71.0 %, after 100 %
    takeover-time  0.103 s  threshold: at most 1 s
    detect-time    99.1 ms

Lost or doubled writes come first, if there are any. Then come the downtime and the availability: the share of
operations that were answered within their timeout, or without a rate their share of the clients' time. How fast a
broadcast spread may follow it. Then come the metrics that have a threshold, those that the experiment file lists in
`highlight`, the latency if it rose, and a line for the clients of each region.

A threshold covers the whole run unless it has a scope. A scope is a phase (before, during or after the faults), a side
of a partition, or one kind of operation.
"""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.analysis.history.files.findings import ThresholdResult
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.metrics import depends_on_time
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.experiment.model import SIDES
from chaosctl.reports.formatting import (
    PHASE_LABELS,
    SLICE_LABELS,
    bounds_text,
    format_bounds,
    format_measured,
    format_rounded,
    join_nonempty,
    region_label,
    scope_label,
    time_text,
)
from chaosctl.reports.harm import doubled_count
from chaosctl.reports.outages import downtime_notes
from chaosctl.reports.summary import overall_value, time_share_words, unit_of
from chaosctl.support.text import printable

MAX_METRICS = 5
"""Metrics that the opening shows, besides the latency."""

MAX_REGIONS = 6
"""Regions that the opening has room for. The table of metrics has them all."""

LATENCY_RISE = 2
"""Latency rose if it is this many times as high during faults as without them."""

PHASES = ("before", "faults", "after")


class Highlight(NamedTuple):
    """One key metric: its name, its value, and what to compare it with."""

    name: str
    value: str
    note: str = ""
    scope: str = PHASE_LABELS["all"]
    """What the value covers, for the tile of a page. A line of text has room only for the note."""
    is_missed: bool = False
    """Whether this very value failed a threshold."""
    is_harm: bool = False
    """Whether it counts lost or doubled writes, which a page shows largest."""


def highlights_of(run: StoredRun) -> list[Highlight]:
    """Return the first MAX_METRICS key metrics that have a value, and what shows that clients had to wait."""
    thresholds = run.verdict.thresholds if run.verdict else []
    for_whole_run = {threshold.metric: threshold for threshold in thresholds if not _has_scope(threshold)}

    harms = list(_harms(run, for_whole_run.get("lost-writes")))
    candidates = [
        *harms,
        metric_highlight(run, "downtime", for_whole_run.get("downtime")),
        metric_highlight(run, "availability", for_whole_run.get("availability")),
        _stable_latency(run),
    ]

    scoped = [threshold for threshold in filter(_has_scope, thresholds) if not _is_in_availability_note(threshold)]
    candidates += [metric_highlight(run, threshold.metric, threshold) for threshold in scoped]

    # Metrics of the whole run follow, each once.
    shown = {"downtime", "availability", *(harm.name for harm in harms)}
    names = dict.fromkeys([*for_whole_run, *run.experiment.highlight])
    candidates += [metric_highlight(run, name, for_whole_run.get(name)) for name in names if name not in shown]

    measured = [highlight for highlight in candidates if highlight is not None]
    lines = Counter(highlight.name for highlight in measured)  # Two values of one metric must say how they differ.
    measured = [each._replace(note=each.note or "whole run") if lines[each.name] > 1 else each for each in measured]
    special_lines = [*_risen_latency(run), *_busiest_node(run, measured), *_regions(run)]
    return [*measured[:MAX_METRICS], *special_lines]


def metric_highlight(run: StoredRun, name: str, threshold: ThresholdResult | None) -> Highlight | None:
    """Format a metric with its threshold, if it has one. Return None if it has no value."""
    measured = threshold or overall_value(run, name)
    if measured is None or measured.value is None:
        return None
    unit = unit_of(run, name)
    notes = [time_share_words(run, name), bounds_text(measured)]
    if threshold is not None:
        notes.append(f"threshold{_scope_phrase(threshold)}: {format_bounds(threshold.min, threshold.max, unit)}")
        notes.append(threshold.unanswered)
    if name == "availability" and not (threshold and _has_scope(threshold)):
        notes.append(_availability_note(run))
    if name == "downtime" and not (threshold and _has_scope(threshold)):
        notes += downtime_notes(run.recording)
    if (overall := overall_value(run, name)) and (precision_s := overall.extra.get("precision_s")):
        notes.append(f"polled, with a precision of {precision_s:.2g} s")

    value = format_measured(measured, unit)
    note = _with_warning(run, name, join_nonempty("; ", *notes))
    subject = join_nonempty(", ", region_label(measured.region), measured.fault, measured.f, measured.type)
    is_closed_loop = run.recording.info.is_closed_loop
    scope = scope_label(name, measured.phase, measured.side or "", subject, is_closed_loop=is_closed_loop)
    is_missed = threshold is not None and threshold.result == "fail"
    return Highlight(printable(name), value, printable(note), printable(scope), is_missed=is_missed)


def side_highlights(run: StoredRun) -> list[Highlight]:
    """Return the availability of the two sides of a partition, or nothing unless both had clients."""
    scope = scope_label("availability", "faults", is_closed_loop=run.recording.info.is_closed_loop)
    note = _with_warning(run, "availability", "")
    sides = [
        Highlight(f"availability, {SLICE_LABELS[side]}", format_rounded(share.value, "share"), note, scope)
        for side in SIDES
        if (share := overall_value(run, "availability", "faults", side)) and share.value is not None
    ]
    return sides if len(sides) == len(SIDES) else []


def _with_warning(run: StoredRun, metric: str, note: str) -> str:
    """Begin a note with "disturbed" if a busy machine changed the timing. Metrics of time then describe it too."""
    is_disturbed = run.verdict is not None and run.verdict.disturbance and depends_on_time(metric)
    return join_nonempty(", ", "disturbed", note) if is_disturbed else note


def _has_scope(threshold: ThresholdResult) -> bool:
    """Return whether a threshold covers only one operation (`f`), outcome (`type`), side, region, fault or phase."""
    return bool(_scope_phrase(threshold))


def _scope_phrase(threshold: ThresholdResult) -> str:
    """Describe a threshold's scope, such as " on the minority side during faults". Empty for the whole run."""
    subject = threshold.f or threshold.type or threshold.fault
    subject_phrase = f" for {subject}" if subject else ""
    side = f"the {threshold.side} side" if threshold.side in ("majority", "minority") else threshold.side
    side_phrase = f" on {side}" if side else ""
    phase_phrase = f" {PHASE_LABELS[threshold.phase]}" if threshold.phase in PHASES else ""
    region_phrase = f" in {threshold.region}" if threshold.region else ""
    return subject_phrase + side_phrase + region_phrase + phase_phrase


# Special lines.


def _harms(run: StoredRun, lost_threshold: ThresholdResult | None) -> Iterator[Highlight]:
    lost = overall_value(run, "lost-writes")
    if lost and lost.value and (highlight := metric_highlight(run, "lost-writes", lost_threshold)):
        yield highlight._replace(is_harm=True)
    if doubled := doubled_count(run):
        yield Highlight("doubled", str(doubled), "took effect, or came out, more than once", is_harm=True)


def _risen_latency(run: StoredRun) -> Iterator[Highlight]:
    """Yield the lowest percentile of latency that rose during faults. A lower bound would only repeat the timeout."""
    for name in ("latency-p50", "latency-p95", "latency-p99"):
        measured = (overall_value(run, name, phase) for phase in PHASES)
        latencies = {each.phase: each.value for each in measured if each and each.value and not each.is_lower_bound}
        calm = "before" if "before" in latencies else "after"
        if calm in latencies and latencies.get("faults", 0) >= LATENCY_RISE * latencies[calm]:
            note = _with_warning(run, name, f"during faults; {calm} {format_rounded(latencies[calm], 'ms')}")
            yield Highlight(name, format_rounded(latencies["faults"], "ms"), note, PHASE_LABELS["faults"])
            return


def _busiest_node(run: StoredRun, shown: list[Highlight]) -> Iterator[Highlight]:
    """Yield the bottleneck of a simulation with `[cpu]`, unless its busy share has a line already."""
    shares = run.metrics.values_of("busy-share") if run.metrics else []
    by_node = {share.node: share.value or 0 for share in shares if share.node and share.phase == "all"}
    if run.metrics and by_node and all(each.name != "busy-share" for each in shown[:MAX_METRICS]):
        node = max(by_node, key=by_node.__getitem__)
        queue = run.metrics.find("queue-length", node=node)
        note = printable(f"{node}, the busiest node; its queue held up to {queue.value if queue else 0:.0f}")
        yield Highlight("busy-share", format_rounded(by_node[node], "share"), note, note)


def _regions(run: StoredRun) -> Iterator[Highlight]:
    """Yield the availability and the median latency that the clients of each region saw, without and with faults."""
    regions = [region for region in run.recording.info.regions if overall_value(run, "availability", region=region)]
    for region in regions[:MAX_REGIONS]:
        share = overall_value(run, "availability", "faults", region=region)
        if share is None:
            note = _regional_latency(run, region, "all")
        else:
            calm = "before" if _regional_latency(run, region, "before") else "after"
            usual = _regional_latency(run, region, calm)
            # If nothing was served, the only answers are those that waited for the end of the fault.
            latency = _regional_latency(run, region, "faults") if share.value else ""
            during_faults = join_nonempty(", ", f"during faults {format_measured(share, 'share')}", latency)
            note = join_nonempty("; ", usual and f"{usual} {calm} faults", during_faults)
        availability = format_measured(overall_value(run, "availability", region=region), "share")
        yield Highlight(printable(f"availability in {region}"), availability, _with_warning(run, "availability", note))


def _regional_latency(run: StoredRun, region: str, phase: str) -> str:
    median = format_measured(overall_value(run, "latency-p50", phase, region=region), "ms")
    return median and f"p50 {median}"


def _stable_latency(run: StoredRun) -> Highlight | None:
    """Return how long an element that was added to a set took to appear in all reads, for a user's own program.

    Maelstrom, Jepsen's workbench for toy systems, rates broadcast programs by this time. The check `set-full` measures
    it.
    """
    check = run.verdict.checks.get("set-full") if run.verdict else None
    if run.recording.info.subject_kind == "pattern" or check is None or "stable_ms_p50" not in check.counts:
        return None
    median = check.counts["stable_ms_p50"]
    longest = check.counts["stable_ms_max"]
    note = f"median time until all reads have an element; at most {longest} ms"
    return Highlight("stable-latency", f"{median} ms", note)


# The note of the availability line.


def _is_in_availability_note(threshold: ThresholdResult) -> bool:
    """Return whether a threshold is shown in the availability line, next to its phase or side."""
    is_overall_or_by_side = threshold.side in (None, "", "majority", "minority") and not threshold.region
    return threshold.metric == "availability" and not threshold.f and is_overall_or_by_side


def _availability_note(run: StoredRun) -> str:
    """Describe availability by phase, and by side if there was a partition."""
    overall = overall_value(run, "availability")
    has_one_operation = overall is not None and overall.samples == 1
    if not any(row.phase == "applied" for row in run.recording.faults):
        return "of 1 operation" if has_one_operation else _startup_remark(run)

    during_faults = _availability_text(run, "during faults", phase="faults") or "no operation during faults"
    if has_one_operation:
        return f"of 1 operation, {during_faults}"
    before, after = (_availability_text(run, phase, phase) for phase in ("before", "after"))
    by_phase = join_nonempty(", ", before or _startup_remark(run), during_faults, after)
    sides = [_availability_text(run, f"{side} side", "faults", side) for side in ("majority", "minority")]
    return f"{by_phase}; in partitions: {', '.join(sides)}" if all(sides) else by_phase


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
