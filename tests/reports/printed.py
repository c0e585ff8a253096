"""Reads what reports print, for tests of facts. Only the golden screens in screens/ pin sentences."""

import html
import re
from math import inf
from pathlib import Path

from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.screen.layout import screen_lines, screen_text
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.wording.symbols import ASCII, UNICODE
from chaosctl.support.text import text_width

RANGE = re.compile(r"(?P<sign>[<≥] )?(?P<low>-?[\d.]+)(?:–(?P<high>-?[\d.]+))?")
CUT = re.compile(r"(?m)…| \.\.\.$|[A-Za-z]\.\.\.")
"""Matches an ellipsis, but not the dots of an ASCII strip."""


def latest_run(experiment="*"):
    """Return the last run of an experiment in the default results folder."""
    [folder] = Path("results").glob(f"{experiment}/latest")
    return read_run(folder.resolve())


def suggested_commands(output):
    """Return the arguments of each chaosctl command at the end of a screen or a report, as one line each."""
    return re.findall(r"(?m)^  \w+ +chaosctl (.*)", re.sub(r" \\\n +", " ", output))


def first_screen(run):
    return screen_text(screen_of(run))


def report_of(run, *options, columns=100, encoding="utf-8"):
    """Return what `chaosctl report` prints for a saved run."""
    result = CliRunner(encoding, env={"COLUMNS": str(columns)}).invoke(app, ["report", str(run.folder), *options])
    assert result.exit_code == 0, result.output or result.exception
    return result.stdout


def unwrapped(text):
    """Return a text without its layout."""
    return " ".join(text.split())


def visible_words(markup, hidden="style|script|svg"):
    """Return the text of a page, without that of the `hidden` elements."""
    return unwrapped(html.unescape(re.sub(rf"(?s)<({hidden}).*?</\1>|<[^>]*>", " ", markup)))


def cell_of(run, metric, heading="whole run"):
    """Return a cell of the screen's table, or "" if the table has none."""
    table = screen_of(run).table
    if table is None:
        return ""
    rows = {name: dict(zip(table.headings, cells, strict=True)) for name, *cells in table.rows}
    return rows.get(metric, {}).get(heading, "")


def strip_rows(run, kind):
    """Return the cells of the strip's rows of one kind, by their label."""
    return {row.label.strip(): row.cells for row in screen_of(run).strip.rows if row.kind == kind}


def range_of(text):
    """Return the lowest and the highest number that a text such as "< 0.05 s", "≥ 9 ms" or "1–2 s" stands for."""
    match = RANGE.match(text)
    number = float(match["low"])
    if match["sign"] == "< ":
        return 0, number
    if match["sign"] == "≥ ":
        return number, inf
    return number, float(match["high"] or number)


def assert_fits_a_terminal(run, *, may_cut=False):
    """Assert that the screen of a run fits 24 lines of 80 columns, in Unicode and in plain ASCII."""
    screen = screen_of(run)
    for symbols in (UNICODE, ASCII):
        lines = [line.plain for line in screen_lines(screen, symbols)]
        text = "\n".join(lines)
        assert len(lines) <= 24, text
        assert max(map(text_width, lines)) <= 80, text
        assert may_cut or not re.search(CUT, text), text
        assert symbols is UNICODE or text.isascii(), text
    assert 1 <= len(re.findall(r"\.(?: |$)", screen.answer)) <= 2, screen.answer
    assert not (screen.table and screen.steps), "the steps take the place of the table"
    assert len(screen.steps) <= 5
    assert 1 <= len(screen.commands) <= 3
