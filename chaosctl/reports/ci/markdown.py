"""Render a run as Markdown, for a pull request or the summary of a CI job.

    ## ✓ PASS: leader-crash

    **The data stayed consistent. The system was down for 0.21–0.24 s.**

The screen comes first, and the rest of `chaosctl report` is folded below it. The tested nodes write part of the text,
so everything outside code blocks passes through `escape`.
"""

import html
import io
import re
from collections.abc import Sequence
from dataclasses import replace

from rich.console import Console

from chaosctl.recording.files.origin import distinct_name
from chaosctl.recording.files.search_documents import CompareDocument
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.screen.blocks import PER_YEAR, Matrix, MatrixFact, MatrixRow, Screen
from chaosctl.reports.screen.layout import screen_text
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.searches.compare_screen import compare_screen, variant_table
from chaosctl.reports.terminal.full import print_details
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.support.text import escape_lines

CODE_COLUMNS = 100
"""A code block of this width fits on a GitHub page without scrolling."""

_MARKUP_CHARACTER = re.compile(r"([\\`*_{}\[\]<>#|~&@])")

_REFERENCE_START = re.compile(r"@(?=\S)|(?:#|GH-)(?=\d)|:(?=//)|www(?=\.)", re.IGNORECASE)
"""Where GitHub begins a mention, a reference to an issue, or a link, which may lead to an issue too.

It finds the first two in the rendered page, so a backslash does not stop them (github/cmark-gfm, issue 181).
"""

CUT_NOTICE = "The rest is left out, because GitHub takes at most 1 MiB. `chaosctl report` shows each result in full."


def render(run: StoredRun) -> str:
    """Return the report of a run. Its heading tells it from other runs of the same name."""
    screen = screen_of(run)
    headline = screen.headline._replace(name=distinct_name(screen.headline.name, run.folder))
    details = io.StringIO()
    print_details(run, Console(file=details, width=CODE_COLUMNS, color_system=None, highlight=False, emoji=False))
    folded_details = folded("Details", code_block(details.getvalue().strip("\n")))
    return f"{screen_markdown(replace(screen, headline=headline))}\n{folded_details}"


def compare_markdown(document: CompareDocument) -> str:
    """Return a comparison with a row for each variant. It names no folder, because that may be one of a CI runner."""
    screen = compare_screen(document)
    gate = [line for line in screen.gate if line.result is None]
    return screen_markdown(replace(screen, gate=gate, table=None, commands=[]), table(variant_table(document), 2))


def screen_markdown(screen: Screen, first_block: str = "") -> str:
    """Return a screen: its headline as a heading, its answer as a paragraph, and the other blocks as in a terminal."""
    result, label, name, subject = screen.headline
    heading = f"## {UNICODE.verdicts.get(result or '', '!')} {escape(label)}: {escape(name)}"
    _headline, _, other_blocks = screen_text(screen, is_whole=True).partition("\n\n")
    blocks = [f"**{escape(text)}**\n\n{code_block(command)}" for text, command in screen.alerts]
    answer = f"**{escape(screen.answer)}**" if screen.answer else ""
    blocks += [heading, escape(", ".join(subject)), answer, first_block]
    if screen.matrix:
        notes = [f"- {escape(label)}: {escape(text)}" for label, text in [*screen.main_notes, *screen.commands]]
        blocks += [escape(screen.matrix.caption), _matrix_table(screen.matrix), "\n".join(notes)]
    elif other_blocks:
        blocks.append(code_block(other_blocks))
    return join_nonempty("\n\n", *blocks) + "\n"


def folded(line: str, report: str) -> str:
    """Return one line of plain text, which opens to show a report."""
    return f"<details><summary>{_without_references(html.escape(line))}</summary>\n\n{report}\n</details>\n"


def table(rows: Sequence[Sequence[str]], text_columns: int = 1) -> str:
    """Return a table whose first row has the headings. The columns after the `text_columns` are aligned right."""
    headings, *body = (f"| {' | '.join(map(escape, row))} |" for row in rows)
    return "\n".join([headings, "|" + "---|" * text_columns + "---:|" * (len(rows[0]) - text_columns), *body])


def escape(text: str) -> str:
    """Escape the characters that have a meaning in Markdown or HTML, or to GitHub."""
    return _without_references(_MARKUP_CHARACTER.sub(r"\\\1", text))


def code_block(text: str) -> str:
    """Fence a text. Three backticks in it are spaced out, because they would end the block early."""
    return f"```text\n{escape_lines(text).replace('```', '` ` `')}\n```"


def shortened(report: str, max_bytes: int) -> str:
    """Return a report of at most that size in UTF-8: its first lines and a notice, or "" if not even that fits.

    We close the blocks that are open at the cut, or the text that is appended next would lose its protection.
    """
    if len(report.encode()) <= max_bytes:
        return report
    kept: list[str] = []
    closing_lines: list[str] = []
    room = max_bytes - len(CUT_NOTICE) - len("\n\n")
    for line in report.split("\n"):
        closing_after = _closing_lines_after(line, closing_lines)
        room -= len(line.encode()) + 1
        if room < sum(len(each) + 1 for each in closing_after):
            break
        kept.append(line)
        closing_lines = closing_after
    cut = "\n".join([*kept, *closing_lines, "", CUT_NOTICE, ""])
    return cut if len(cut.encode()) <= max_bytes else ""


def _closing_lines_after(line: str, closing_lines: list[str]) -> list[str]:
    """Return the lines that close all open blocks, the innermost first, given those from before this line."""
    if closing_lines[:1] == [line]:
        return closing_lines[1:]
    if "```" in closing_lines:
        return closing_lines
    if line.startswith("```"):
        return ["```", *closing_lines]
    if line.startswith("<details>"):
        return ["</details>", *closing_lines]
    return closing_lines


def _without_references(markup: str) -> str:
    return _REFERENCE_START.sub(r"\g<0>&ZeroWidthSpace;", markup)


def _matrix_table(matrix: Matrix) -> str:
    """Return one row for each design. Markdown has no lines within a row, so each sum of a year gets a column."""
    sums_by_row = [{line.sum_label or line.label: line.per_year for line in row.lines} for row in matrix.rows]
    summed = list(dict.fromkeys(label for sums in sums_by_row for label in sums if sums[label]))
    headings = [*map(", ".join, matrix.headings), *(f"{label} {PER_YEAR}" for label in summed)]
    rows = [["design", *headings, *(join_nonempty(" ", *heading) for heading in matrix.facts)]]
    for row, sums, *facts in zip(matrix.rows, sums_by_row, *matrix.facts.values(), strict=True):
        cells = [_matrix_cell(row, number) for number in range(len(matrix.headings))]
        rows.append([row.name, *cells, *(sums.get(label, "") for label in summed), *map(_matrix_fact, facts)])
    return table(rows, text_columns=1 + len(matrix.headings))


def _matrix_fact(fact: MatrixFact) -> str:
    return join_nonempty(" ", UNICODE.verdicts[fact.result] if fact.result else "", fact.text)


def _matrix_cell(row: MatrixRow, number: int) -> str:
    harms = [f"{line.label} {line.cells[number]}" for line in row.lines if line.cells[number]]
    return join_nonempty(" ", UNICODE.verdicts[row.results[number]], "; ".join(harms))
