"""Draws `Trends` as lines of text, with one character for each run.

If the runs are too many for that, each character stands for several, and shows the worst of them.
"""

import math
from collections.abc import Iterator, Sequence
from typing import TypeVar

from rich.text import Text

from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import TrendPoint, TrendRow, TrendRun, Trends
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.text import align_left, align_right, text_width

T = TypeVar("T")

GAP = "  "
MIN_CELLS = 12
WORST_FIRST = (Verdict.FAIL, None, Verdict.UNKNOWN, Verdict.PASS)


def trend_lines(
    trends: Trends, name_width: int, width: int, symbols: Symbols, styles: dict[Verdict | None, str]
) -> Iterator[Text]:
    """Yield lines of `width` columns. A name that is longer than `name_width` gets a line of its own."""
    ends = [_first_and_now(row, symbols) for row in trends.rows]
    end_widths = [max(map(text_width, column)) for column in zip(("first", "now"), *ends, strict=True)]
    room = max(MIN_CELLS, width - name_width - sum(end_widths) - 3 * len(GAP))
    runs_per_cell = math.ceil(len(trends.runs) / room)
    groups = _grouped(trends.runs, runs_per_cell)
    heading = "oldest first" if runs_per_cell == 1 else f"worst of each {runs_per_cell} runs"
    cells_width = max(len(groups), len(heading))

    def line(name: str, cells: Text, values: Sequence[str] = ()) -> Text:
        padding = " " * (cells_width - cells.cell_len)
        return Text.assemble(
            align_left(name, name_width), GAP, cells, padding, GAP, GAP.join(map(align_right, values, end_widths))
        )

    headings = line("", Text(heading), ("first", "now"))
    headings.stylize("dim")
    yield headings
    yield line("verdict", Text.assemble(*(_verdict_sign(group, symbols, styles) for group in groups)))
    if _change_mark(trends.runs, symbols) != symbols.idle:
        marks = Text("".join(_change_mark(group, symbols) for group in groups).ljust(cells_width), "dim")
        yield line("changed", marks + Text(f"{GAP}e: edit, c: commit", "dim"))
    for row, values in zip(trends.rows, ends, strict=True):
        top = max(abs(point.value) for point in row.points if point)
        cells = Text("".join(_cell(group, row, top, symbols) for group in _grouped(row.points, runs_per_cell)))
        is_long = text_width(row.name) > name_width
        if is_long:
            yield Text(row.name)
        yield line("" if is_long else row.name, cells, values)


def _first_and_now(row: TrendRow, symbols: Symbols) -> tuple[str, str]:
    """Return the oldest value that there is, and that of the newest run, for which no older one may stand in."""
    first, now = next(filter(None, row.points)), row.points[-1]
    return symbols.spell(first.text), symbols.spell(now.text) if now else "-"


def _grouped(items: Sequence[T], size: int) -> list[Sequence[T]]:
    return [items[start : start + size] for start in range(0, len(items), size)]


def _verdict_sign(runs: Sequence[TrendRun], symbols: Symbols, styles: dict[Verdict | None, str]) -> tuple[str, str]:
    worst = min((run.result for run in runs), key=WORST_FIRST.index)
    return symbols.verdicts[worst] if worst else "!", styles[worst]


def _change_mark(runs: Sequence[TrendRun], symbols: Symbols) -> str:
    if any(run.is_edited for run in runs):
        return "e"
    return "c" if any(run.is_new_commit for run in runs) else symbols.idle


def _cell(points: Sequence[TrendPoint | None], row: TrendRow, top: float, symbols: Symbols) -> str:
    """Return a bar from 0 to `top`. A lower bound gets its sign instead, because its height is unknown."""
    measured = [point for point in points if point]
    if not measured:
        return symbols.idle
    worst = (min if row.is_higher_better else max)(measured, key=lambda point: point.value)
    may_be_worst = [worst] if row.is_higher_better else measured
    if any(point.at_most is None for point in may_be_worst):
        return symbols.spell("≥")[0]
    if not worst.value:
        return symbols.outage
    return symbols.levels[max(0, round(abs(worst.value) / top * len(symbols.levels)) - 1)]
