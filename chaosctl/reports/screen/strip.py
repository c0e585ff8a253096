"""The strip of a run: its faults, the requests that succeeded and the damage, over one time axis.

                  0 s             2 s             4 s          6 s
    partition                     ━━━━━━━━━━━━━━━━
    succeeded     ████████████████_▁▅▄▅▅▅▅▅▅▅▅▅▅▅▅▆████████████████
      n2 n3 n4                    _▁██████████████
      n1 n5                       ________________
    writes lost                  xxxxx

The height of a cell is the availability in its window of time.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import partial

from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.metrics.clients import availability_between
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.analysis.shown_time import end_of_strip_ns
from chaosctl.faults.node_faults import Crash
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import Span, overlapping_spans
from chaosctl.reports.details.anomalies import found_anomalies
from chaosctl.reports.screen.blocks import STRIP_CELLS, Strip, StripRow
from chaosctl.reports.screen.layout import MAX_NAME_WIDTH
from chaosctl.reports.timeline.facts import roles_at
from chaosctl.support.text import printable

MAX_FAULT_ROWS = 3
MAX_NODES_IN_LABEL = 4

MIN_REQUESTS_PER_WINDOW = 2
"""With fewer on average, most windows would be empty or all black, so the windows get wider."""


def strip_of(run: StoredRun) -> Strip | None:
    """Return the strip, or None if there is nothing to draw."""
    recording = run.recording
    end_ns = end_of_strip_ns(recording)
    if end_ns < STRIP_CELLS:
        return None
    rows = [*fault_rows(recording, end_ns), *request_rows(recording, end_ns), *damage_rows(run, end_ns)]
    return Strip(end_ns, rows) if rows else None


def fault_rows(recording: Recording, end_ns: int) -> list[StripRow]:
    """Return a row for each fault. If those are too many, return one for each kind, or else one for all."""
    faults = [fault for fault in Phases.of(recording).faults if not fault.commands.has_only_failed_starts]
    if has_many_faults(recording):
        all_spans = [(fault.start_ns, fault.release_ns) for fault in faults]
        return [StripRow("fault", "all faults", _marks(all_spans, end_ns))]
    for label_of in (partial(_kind_and_target, recording), _kind):
        spans: defaultdict[str, list[Span]] = defaultdict(list)
        for fault in faults:
            spans[label_of(fault)].append((fault.start_ns, fault.release_ns))
        if len(spans) <= MAX_FAULT_ROWS:
            break
    return [StripRow("fault", printable(label), _marks(each, end_ns)) for label, each in spans.items()]


def has_many_faults(recording: Recording) -> bool:
    """Return whether the faults are of too many kinds to get rows of their own."""
    return len({_kind(fault) for fault in Phases.of(recording).faults}) > MAX_FAULT_ROWS


def _kind_and_target(recording: Recording, fault: FaultPeriod) -> str:
    """Return "crash n1 (leader)", "pause n2 n3", or only the kind. Only its name tells what a command does."""
    row = fault.row
    kind = row.name if row.fault.runs_commands else _kind(fault)
    if row.groups or row.fault.selected_port() or not 0 < len(row.targets) < MAX_NODES_IN_LABEL:
        return kind
    label = " ".join([kind, *row.targets])
    role = roles_at(recording, row, fault.start_ns).get(row.targets[0]) if len(row.targets) == 1 else ""
    return f"{label} ({role})" if role and len(f"{label} ({role})") <= MAX_NAME_WIDTH else label


def _kind(fault: FaultPeriod) -> str:
    if not isinstance(fault.row.fault, Crash):
        return fault.row.kind + fault.row.fault.port_phrase()
    if fault.row.fault.disk == "wipe":
        return "crash and wipe"
    return "SIGTERM" if fault.row.fault.is_graceful_shutdown() else fault.row.fault.stop_kind


def request_rows(recording: Recording, end_ns: int) -> Iterator[StripRow]:
    """Yield the availability of all clients, and of each side of the partitions."""
    demand = demand_of(recording)
    if not demand.calls:
        return
    yield StripRow("requests", "succeeded", _availability(recording, end_ns))
    if has_many_faults(recording):  # The reader could not see to which partition a side belongs.
        return
    sides = [
        StripRow("requests", f"  {_side_label(recording, side)}", _availability(recording, end_ns, side))
        for side in demand.phases.named_sides
    ]
    if all(any(cell is not None for cell in row.cells) for row in sides):  # One side alone would repeat the first row.
        yield from sides


def _side_label(recording: Recording, name: str) -> str:
    """Return "minority n1 n5", without the nodes if they are many or have changed sides."""
    first, *others = {side.nodes for side in Phases.of(recording).sides if side.name == name}
    if others or len(first) >= MAX_NODES_IN_LABEL:
        return name
    return printable(" ".join([name, *(node for node in recording.info.nodes if node in first)]))


def _availability(recording: Recording, end_ns: int, side: str = "") -> list[float | None]:
    request_count = len(demand_of(recording).calls)
    widths = [width for width in range(1, STRIP_CELLS + 1) if STRIP_CELLS % width == 0]
    full_enough = [width for width in widths if request_count * width >= MIN_REQUESTS_PER_WINDOW * STRIP_CELLS]
    width = 1 if recording.info.load.is_scripted else min(full_enough, default=1)
    edges_ns = [cell * end_ns // STRIP_CELLS for cell in range(0, STRIP_CELLS + 1, width)]
    windows = availability_between(recording, edges_ns, side)
    shares = without_single_gaps([window.share for window in windows])
    cells = []
    for window, share in zip(windows, shares, strict=True):
        has_pause = overlapping_spans(demand_of(recording).pauses, (window.start_ns, window.end_ns))
        cells += [window.share if has_pause else share] * width  # A pause is no chance, so it stays empty.
    return cells


def without_single_gaps(shares: Sequence[float | None]) -> list[float | None]:
    """Give a window without requests the share of its two neighbours if they agree. A load misses some by chance."""
    filled = list(shares)
    for number in range(1, len(shares) - 1):
        if shares[number] is None and shares[number - 1] == shares[number + 1]:
            filled[number] = shares[number - 1]
    return filled


def damage_rows(run: StoredRun, end_ns: int) -> Iterator[StripRow]:
    """Yield when the gravest damage happened, if the run shows that."""
    for anomaly in found_anomalies(run)[:1]:
        if anomaly.damage and (times_ns := [time for time in anomaly.damage.times_ns if time < end_ns]):
            label = anomaly.counted_as or anomaly.check
            yield StripRow("damage", printable(label), _marks(((time, time) for time in times_ns), end_ns))


def _marks(spans: Iterable[Span], end_ns: int) -> Sequence[float | None]:
    """Return cells that are 1 wherever a span touches them. An instant has one cell."""
    cells: list[float | None] = [None] * STRIP_CELLS
    for start_ns, until_ns in spans:
        first, last = (_cell_at(time_ns, end_ns) for time_ns in (start_ns, max(start_ns, until_ns - 1)))
        for cell in range(first, last + 1):
            cells[cell] = 1
    return cells


def _cell_at(time_ns: int, end_ns: int) -> int:
    return max(0, min(STRIP_CELLS - 1, time_ns * STRIP_CELLS // end_ns))
