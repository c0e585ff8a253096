"""Merges the logs of all services into one list, with rows for the faults and the violations in between.

Each line is marked if it is routine (log_templates.py), or if the summary quotes it (log_quotes.py).
"""

from collections.abc import Iterator
from heapq import merge
from operator import attrgetter
from typing import NamedTuple

from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.log_quotes import quotes_of
from chaosctl.reports.details.log_templates import templated_logs_of
from chaosctl.reports.details.log_windows import LogWindow, log_windows_of
from chaosctl.reports.timeline.facts import facts_about_faults
from chaosctl.reports.wording.formatting import time_text
from chaosctl.support.text import printable

MAX_LINE_CHARS = 600


class LogRow(NamedTuple):
    """A line of the merged logs, or the start or end of a fault, or the violation. All text is printable."""

    time_ns: int
    node: str
    text: str
    kind: str
    """One of "line", "routine", "quoted", "fault" and "violation"."""

    @property
    def time(self) -> str:
        return time_text(self.time_ns)


class MergedLogs(NamedTuple):
    """The rows of all nodes in order of time, and how many lines had no room."""

    rows: list[LogRow]
    left_out: int


def merged_logs(run: StoredRun, limit: int, *, with_routine: bool = True) -> MergedLogs:
    """Return at most `limit` lines of all nodes in order of time, with extra rows for the faults and violations.

    If there are too many lines, we first drop routine lines, then lines with a frequent template, and then the lines
    that are furthest from the failure. Quoted lines are dropped last.
    """
    logs = templated_logs_of(run)
    windows = log_windows_of(run)
    if not logs.lines:
        return MergedLogs([], 0)
    quoted_lines = [quote.line for quotes in quotes_of(run) for quote in quotes.ranked]
    quoted = set(map(id, quoted_lines))
    focus_ns = 0
    if quoted_lines:
        focus_ns = quoted_lines[0].time
    elif windows:
        focus_ns = windows[0].start_ns

    def dispensability(index: int) -> tuple[bool, bool, bool, int]:
        line, template = logs.lines[index], logs.templates[index]
        is_frequent = len(logs.by_template[template]) > limit // 10  # It alone would fill over a tenth of the rows.
        return id(line) not in quoted, template in logs.routine, is_frequent, abs(line.time - focus_ns)

    wanted = [index for index, template in enumerate(logs.templates) if with_routine or template not in logs.routine]
    rows = []
    kept = sorted(wanted, key=dispensability)[:limit]
    for index in sorted(kept):
        line = logs.lines[index]
        if id(line) in quoted:
            kind = "quoted"
        elif logs.templates[index] in logs.routine:
            kind = "routine"
        else:
            kind = "line"
        rows.append(LogRow(line.time, printable(line.node), printable(line.text, MAX_LINE_CHARS), kind))
    marks = sorted(_marks(run.recording, windows))
    return MergedLogs(list(merge(marks, rows, key=attrgetter("time_ns"))), len(logs.lines) - len(rows))


def _marks(recording: Recording, windows: list[LogWindow]) -> Iterator[LogRow]:
    for fact in facts_about_faults(recording):
        yield LogRow(fact.time_ns, "", printable(fact.text), "fault")
    for window in windows:
        if window.violation_ns is not None:
            yield LogRow(window.violation_ns, "", printable(f"{window.check} is violated"), "violation")
