"""The screen of a history.

✗ FAIL  nightly  ·  12 runs, 2026-12-06 to 2026-12-17, simulated
The last 4 runs were not as expected, since 2026-12-14. The check durability failed: 4 acknowledged writes are lost.

oldest first         first         now
verdict          ✓✓✓✓✓✓✓✓✗✗✗✗
changed          ····e···e·c·
downtime         ▄▄▄▄████████   0.34–0.40 s 0.71–0.78 s

2026-12-10  3f2a91c  system.options.failure_timeout: "300ms", then "600ms"
"""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import accumulate, takewhile

from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.run_history.runs import History, MetricSeries, PastRun, RunEdit, RunValue
from chaosctl.reports.screen.blocks import (
    Headline,
    NextCommand,
    NoteLine,
    Screen,
    StepLine,
    TrendPoint,
    TrendRow,
    TrendRun,
    Trends,
)
from chaosctl.reports.screen.layout import ROWS, screen_lines
from chaosctl.reports.searches.search_screen import counted, search_label
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.numbers import TIMED_OUT, bounds_text
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.support.errors import ExitCode
from chaosctl.support.grouping import grouped
from chaosctl.support.text import abbreviate, printable, shell_argument

MIN_CHANGE_LINES = 3
"""So many changes are listed even if the other blocks fill the terminal."""

COMMIT_DIGITS = 7

TIME_FORMS = ("2026-07-01", "2026-07-01 12:00", "2026-07-01 12:00:00")
"""How exactly a label may give the start of a run."""

NOTE_LABELS = {"damaged": "Damaged", "incomplete": "Partial", "missing-logs": "Damaged", "busy-machine": "Noisy"}


def history_screen(history: History, *, show_all: bool = False) -> Screen:
    """Return the screen. Without `show_all`, it lists only as many changes as fit on a terminal."""
    runs = history.runs
    labels = _time_labels(runs)
    rows = [_trend_row(series) for series in history.series]
    screen = Screen(
        headline=Headline(*_result_and_label(runs[-1]), printable(history.name), _subject(runs)),
        answer=printable(_answer(history, labels)),
        trends=Trends(list(map(_trend_run, runs, labels)), rows),
        notes=list(_notes(runs, show_all=show_all)),
        commands=[NextCommand("More", f"chaosctl report {shell_argument(run.folder)}") for run in _run_to_open(runs)],
    )
    changes = _change_lines(runs, labels, rows)
    screen = replace(screen, steps=[line for lines in changes.values() for line in lines])
    if show_all:
        return screen
    whole = screen
    more = f"chaosctl report --history --all {shell_argument(runs[-1].folder.parent)}"
    ranked = _most_telling_first(changes, runs, rows)
    for count in range(min(len(ranked) - 1, ROWS), MIN_CHANGE_LINES - 1, -1):
        if len(screen_lines(screen, UNICODE, is_whole=True)) <= ROWS:
            break
        steps = [changes[position][number] for position, number in sorted(ranked[:count])]
        screen = replace(
            whole, steps=steps, commands=[NextCommand(f"{len(ranked) - count:,} more", more), *whole.commands]
        )
    return screen


def edit_text(edit: RunEdit) -> str:
    return f"{edit.key}: {edit.before or 'not set'}, then {edit.now or 'not set'}"


def _result_and_label(run: PastRun) -> tuple[Verdict | None, str]:
    if run.result is None:
        return None, "NO VERDICT"
    return search_label(run.result.exit_code, run.result.expected, "PASS", "FAIL")


def _day(run: PastRun) -> str:
    return run.started_at.partition("T")[0] or printable(run.folder.name)


def _time_labels(runs: Sequence[PastRun]) -> list[str]:
    """Return a different label for each run: its start, only as exactly as that needs. Those of one second count up."""
    for form in TIME_FORMS:
        times = [run.started_at.replace("T", " ")[: len(form)] or printable(run.folder.name) for run in runs]
        if len(set(times)) == len(times):
            return times
    seen: Counter[str] = Counter()
    labels = []
    for time in times:
        seen[time] += 1
        labels.append(time if seen[time] == 1 else f"{time} #{seen[time]}")
    return labels


def _subject(runs: Sequence[PastRun]) -> list[str]:
    parts = [counted(len(runs), "run"), " to ".join(dict.fromkeys([_day(runs[0]), _day(runs[-1])]))]
    runtimes = {run.runtime for run in runs if run.runtime}
    if len(runtimes) == 1:
        parts.append("simulated" if "simulation" in runtimes else "real processes")
    return parts


def _answer(history: History, labels: Sequence[str]) -> str:
    runs = history.runs
    streak = _unexpected_streak(runs)
    if not streak:
        others = [label for run, label in zip(runs, labels, strict=True) if run.exit_code != ExitCode.PASSED]
        if not others:
            return "Every run was as expected."
        if len(others) == 1:
            return f"The newest run was as expected. 1 of {len(runs):,} was not, on {others[0]}."
        count = f"{len(others):,} of {len(runs):,}"
        return f"The newest run was as expected. {count} were not, most recently on {others[-1]}."
    if len(streak) == 1:
        since = "The newest run was not as expected."
    elif len(streak) == len(runs):
        since = "No run was as expected."
    else:
        since = f"The last {len(streak):,} runs were not as expected, since {labels[-len(streak)]}."
    return f"{since} {history.reason}"


def _unexpected_streak(runs: Sequence[PastRun]) -> list[PastRun]:
    """Return the runs after the last one that was as expected."""
    return list(takewhile(lambda run: run.exit_code != ExitCode.PASSED, reversed(runs)))[::-1]


def _run_to_open(runs: Sequence[PastRun]) -> list[PastRun]:
    """Return the first bad run with a verdict, or else the newest that can be read, if there is any."""
    bad = [run for run in _unexpected_streak(runs) if run.result]
    return bad[:1] or [run for run in runs if run.is_readable][-1:]


def _notes(runs: Sequence[PastRun], *, show_all: bool) -> Iterator[NoteLine]:
    """Yield the runs that have a caveat. Without `show_all`, those with the same label share a note."""
    for label in dict.fromkeys(NOTE_LABELS.values()):
        affected = [run for run in runs if NOTE_LABELS.get(run.caveat) == label]
        if show_all or len(affected) == 1:
            yield from (NoteLine(label, printable(f"{run.folder.name}: {run.problem}")) for run in affected)
        elif affected:
            yield NoteLine(label, printable(abbreviate([run.folder.name for run in reversed(affected)])))


# The trends.


def _trend_run(run: PastRun, when: str) -> TrendRun:
    result, label = _result_and_label(run)
    return TrendRun(
        name=printable(run.folder.name),
        when=when,
        result=result,
        label=label,
        is_edited=bool(run.edits or run.setup_edits),
        is_new_commit=run.is_new_commit,
        is_disturbed=run.caveat == "busy-machine",
    )


def _trend_row(series: MetricSeries) -> TrendRow:
    points = [_trend_point(reading, series) if reading else None for reading in series.readings]
    return TrendRow(printable(series.name), series.unit or "", series.is_higher_better, series.limits, points)


def _trend_point(reading: RunValue, series: MetricSeries) -> TrendPoint:
    return TrendPoint(_reading_text(reading, series), reading.value, reading.at_least, reading.at_most)


def _reading_text(reading: RunValue, series: MetricSeries) -> str:
    if reading.is_all_data:
        return "all data"
    if reading.is_timeout:
        return TIMED_OUT
    bounds = (reading.at_least, reading.at_most or reading.at_least)
    return bounds_text(bounds, series.unit or "", series.limits, is_open=reading.at_most is None)


# What was changed.


def _change_lines(
    runs: Sequence[PastRun], labels: Sequence[str], rows: Sequence[TrendRow]
) -> dict[int, list[StepLine]]:
    """Return the lines of each run that has a new commit or edits, by its position."""
    shifted_rows = grouped(rows, _largest_shift)
    has_own_runs = any(run.origin for run in runs)
    has_commits = any(run.commit for run in runs)
    lines = {}
    for position, run in enumerate(runs):
        texts = [edit_text(edit) for edit in (*run.edits, *run.setup_edits)]
        if has_own_runs and run.is_readable and not run.origin:
            texts = ["recorded by a search"]
        elif run.is_new_commit and not texts:
            steps = [_step_text(row, position) for row in shifted_rows[position]]
            texts = [join_nonempty("; ", "new commit", _verdict_step_text(runs, position), *steps)]
        when = labels[position]
        if has_commits:
            when += f"  {run.commit[:COMMIT_DIGITS] or '-':{COMMIT_DIGITS}}"
        if texts:
            lines[position] = [StepLine(printable(when), printable(text)) for text in texts]
    return lines


def _verdict_step_text(runs: Sequence[PastRun], position: int) -> str:
    """Return "PASS, then FAIL" if a run's verdict differs from the last one before it, or else ""."""
    before = next((run for run in reversed(runs[:position]) if run.result), None)
    if before is None or runs[position].exit_code in (None, before.exit_code):
        return ""
    return f"{_result_and_label(before)[1]}, then {_result_and_label(runs[position])[1]}"


def _step_text(row: TrendRow, position: int) -> str:
    *_, before, now = (point.text for point in row.points[: position + 1] if point)
    return "" if before == now else f"{row.name}: {before}, then {now}"


def _largest_shift(row: TrendRow) -> int | None:
    """Return the position at which two constant levels fit a trend best, by least squares. A flat trend has none."""
    measured = [(position, point.value) for position, point in enumerate(row.points) if point]
    values = [value for _, value in measured]
    if len(set(values)) == 1:
        return None
    count, sums = len(values), list(accumulate(values))

    def gain(split: int) -> float:
        return abs(sums[split - 1] - sums[-1] * split / count) / math.sqrt(split * (count - split))

    return measured[max(range(1, count), key=gain)][0]


def _most_telling_first(
    changes: dict[int, list[StepLine]], runs: Sequence[PastRun], rows: Sequence[TrendRow]
) -> list[tuple[int, int]]:
    """Return all lines, each as the position of its run and its number there.

    The first bad run comes first, then edits, then shifts of a trend, then new verdicts. Among equals, the newest wins.
    """
    first_bad = _run_to_open(runs) if _unexpected_streak(runs) else []
    shifts = {_largest_shift(row) for row in rows}

    def rank(position: int) -> tuple[bool, bool, bool, bool, int]:
        run = runs[position]
        is_first_bad = any(run is each for each in first_bad)
        is_edited = bool(run.edits or run.setup_edits)
        return is_first_bad, is_edited, position in shifts, bool(_verdict_step_text(runs, position)), position

    ranked = sorted(changes, key=rank, reverse=True)
    lines = [(position, number) for position in ranked for number in range(len(changes[position]))]
    is_plain = {position: not any(rank(position)[:-1]) for position in ranked}
    # Each of those runs gets one line before any gets a second. A commit that changed nothing visible comes last.
    return sorted(lines, key=lambda line: (is_plain[line[0]], line[1]))
