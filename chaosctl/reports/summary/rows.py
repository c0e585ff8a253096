"""The rows of numbers that follow the two answers of a summary.

    ✓ availability   71 % during faults, within 0.5 s (threshold: at least 60 %)
    ✗ takeover-time  0.103 s (threshold: at most 0.1 s)
      detect-time    99.1 ms

After the availability comes a row for each threshold and each metric in `highlight`. The last rows show what
availability and downtime would hide: slow answers, the busiest node, and the clients of each region.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.files.findings import ThresholdResult
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.metrics import depends_on_time
from chaosctl.experiment.model import SIDES
from chaosctl.reports.details.tables import overall_value, time_share_words, unit_of
from chaosctl.reports.details.unserved import costly_default
from chaosctl.reports.wording.formatting import (
    CLIENT_KINDS,
    PHASE_LABELS,
    bounds_text,
    format_bounds,
    format_measured,
    format_rounded,
    join_nonempty,
)
from chaosctl.support.text import printable

MAX_REGIONS = 6
"""Regions that the opening has room for. The table of metrics has them all."""


LATENCY_RISE = 2
"""Latency rose if it is this many times as high during faults as without them."""


PHASES = ("before", "faults", "after")


class Row(NamedTuple):
    """An answer or a metric. Its text is printable."""

    name: str
    value: str
    note: str = ""
    """Follows the value, in parentheses."""
    result: str = ""
    """The verdict of the threshold or of the checks that it stands for, if there is one to mark."""

    @property
    def text(self) -> str:
        return f"{self.value} ({self.note})" if self.note else self.value


def metric_rows(run: StoredRun) -> list[Row]:
    """Return the rows in their order."""
    thresholds = run.verdict.thresholds if run.verdict else []
    of_availability = next((each for each in thresholds if each.metric == "availability"), None)
    rows = [*_availability(run, of_availability)]
    rows += [
        row_of(run, each.metric, each)
        for each in thresholds
        if each not in (of_availability, threshold_on(run, "downtime"))
    ]

    has_clients = run.recording.info.has_clients
    in_answers = ("availability", "downtime", "lost-writes") if has_clients else ("takeover-time", "dual-leader-time")
    for name in dict.fromkeys(run.experiment.highlight):
        is_told = name in in_answers or threshold_on(run, name)
        if not is_told and (measured := overall_value(run, name)):
            rows.append(row_of(run, name, measured))
    return [*rows, *_stable_latency(run), *_risen_latency(run), *_busiest_node(run), *_regions(run)]


def threshold_on(run: StoredRun, metric: str) -> ThresholdResult | None:
    """Return the first threshold that limits a metric in the whole run, for all clients and operations."""
    thresholds = run.verdict.thresholds if run.verdict else []
    return next(
        (each for each in thresholds if (each.metric, each.phase) == (metric, "all") and not _slice(each)), None
    )


def row_of(
    run: StoredRun,
    name: str,
    measured: MeasuredValue | ThresholdResult,
    notes: Sequence[str] = (),
    which: str = "",
) -> Row:
    """Return the row of a value with all that limits its meaning, and with its threshold if it has one.

    If the row is to show several values, `which` tells this one apart: "first" or "second".
    """
    unit = unit_of(run, name)
    overall = overall_value(run, name)
    precision_s = overall.extra.get("precision_s", 0) if overall else 0
    number = format_measured(measured, unit, precision_s=precision_s) or "not measured"
    phase = PHASE_LABELS[measured.phase] if measured.phase in PHASES and measured.side not in SIDES else ""
    value = join_nonempty(" ", number, time_share_words(run, name), _slice(measured), phase)

    is_disturbed = run.verdict and run.verdict.disturbance and depends_on_time(name)
    polled = f"polled, with a precision of {precision_s:.2g} s" if precision_s else ""
    bounds = bounds_text(measured)
    notes = [
        "disturbed" if is_disturbed else "",
        f"the {number} may be {bounds}" if which and bounds else bounds,
        polled,
        *notes,
    ]
    result = ""
    if isinstance(measured, ThresholdResult):
        result, label = measured.result, f"threshold on the {which}" if which else "threshold"
        notes += [f"{label}: {format_bounds(measured.min, measured.max, unit)}", measured.unanswered]
    return Row(printable(name), printable(value), printable(join_nonempty("; ", *notes)), result)


def _slice(measured: MeasuredValue | ThresholdResult) -> str:
    """Return words such as "for write on the minority side", or "" for all clients and operations."""
    subject = join_nonempty(" ", measured.f, measured.type, measured.fault)
    side = f"the {measured.side} side" if measured.side in SIDES else measured.side
    return join_nonempty(
        " ", subject and f"for {subject}", side and f"on {side}", measured.region and f"in {measured.region}"
    )


def _availability(run: StoredRun, threshold: ThresholdResult | None) -> Iterator[Row]:
    """Yield the share during faults with all that it depends on besides the system, and the value of a threshold."""
    info = run.recording.info
    measured = overall_value(run, "availability", "faults") or overall_value(run, "availability") or threshold
    if measured is None:
        return
    sides = {side: format_measured(overall_value(run, "availability", "faults", side), "share") for side in SIDES}
    has_sides = all(sides.values()) and len(set(sides.values())) > 1 and not (threshold and threshold.side)
    notes = [
        ", ".join(f"{side} side {share}" for side, share in sides.items()) if has_sides else "",
        count_text(measured.samples, "operation") if info.is_scripted else "",
        CLIENT_KINDS["pinned"] if info.client_kind == "pinned" else "",
        f"default rate {info.default_rate:g}/s" if info.default_rate else "",
        costly_default(run),
    ]
    if threshold and (_slice(threshold) or threshold.phase != measured.phase):
        first, row = (
            row_of(run, "availability", measured),
            row_of(run, "availability", threshold, notes, "second"),
        )
        whole = " overall" * (threshold.phase == "all" and not _slice(threshold))
        yield row._replace(value=f"{first.value}, within {info.timeout:g} s; {row.value}{whole}")
    else:
        row = row_of(run, "availability", threshold or measured, notes)
        yield row._replace(value=f"{row.value}, within {info.timeout:g} s")


def _stable_latency(run: StoredRun) -> Iterator[Row]:
    """Yield how long an element of a set took to appear in all reads, by which Maelstrom rates broadcast programs."""
    check = run.verdict.checks.get("set-full") if run.verdict else None
    if run.recording.info.has_real_programs and check and "stable_ms_p50" in check.counts:
        note = f"median time until all reads have an element; at most {check.counts['stable_ms_max']} ms"
        yield Row("stable-latency", f"{check.counts['stable_ms_p50']} ms", note)


def _risen_latency(run: StoredRun) -> Iterator[Row]:
    """Yield the lowest percentile of latency that rose during faults. An outage explains a rise of the higher ones."""
    downtime = overall_value(run, "downtime")
    for name in ("latency-p50",) if downtime and downtime.value else ("latency-p50", "latency-p95", "latency-p99"):
        measured = (overall_value(run, name, phase) for phase in PHASES)
        # A lower bound would only repeat the timeout.
        known = {each.phase: each for each in measured if each and each.value and not each.is_lower_bound}
        calm, faulty = known.get("before") or known.get("after"), known.get("faults")
        if calm and faulty and (faulty.value or 0) >= LATENCY_RISE * (calm.value or 0):
            yield row_of(run, name, faulty, [f"{calm.phase} {format_measured(calm, 'ms')}"])
            return


def _busiest_node(run: StoredRun) -> Iterator[Row]:
    """Yield the bottleneck of a simulation with `[cpu]`, unless its busy share has a row already."""
    shares = run.metrics.values_of("busy-share") if run.metrics else []
    by_node = {share.node: share.value or 0 for share in shares if share.node and share.phase == "all"}
    if run.metrics and by_node and "busy-share" not in run.experiment.highlight:
        node = max(by_node, key=by_node.__getitem__)
        queue = run.metrics.find("queue-length", node=node)
        note = printable(f"{node}, the busiest node; its queue held up to {queue.value if queue else 0:.0f}")
        yield Row("busy-share", format_rounded(by_node[node], "share"), note)


def _regions(run: StoredRun) -> Iterator[Row]:
    """Yield the availability and the median latency that the clients of each region saw."""
    for region in list(run.recording.info.regions)[:MAX_REGIONS]:
        value = partial(overall_value, run, region=region)
        if share := value("availability", "faults") or value("availability"):
            # If nothing was served, the only answers are those that waited for the end of the fault.
            latency = format_measured(value("latency-p50", share.phase), "ms") if share.value else ""
            usual = format_measured(value("latency-p50", "before") or value("latency-p50", "after"), "ms")
            notes = [latency and f"p50 {latency}", usual and f"p50 {usual} without faults" * (share.phase == "faults")]
            yield row_of(run, "availability", share, notes)
