"""Draw docs/report.svg, the picture in the README, and write results/sample.html, a report to look at.

    python docs/draw_report.py

Tests fail if the picture is out of date.
"""

import contextlib
import html
import io
import re
import tempfile
from pathlib import Path

from rich.console import Console
from rich.highlighter import NullHighlighter

from chaosctl.cli.plans import load_plan
from chaosctl.experiment import library
from chaosctl.history.folder import StoredRun, find_runs, read_run
from chaosctl.reports import terminal
from chaosctl.reports.html import page
from chaosctl.runner.run import run_in_simulation

PICTURE = Path(__file__).with_name("report.svg")
FOLDER = Path(__file__).parents[1] / "examples" / "split-brain"
EXPERIMENTS = (FOLDER / "both-sides-serve.toml", FOLDER / "smaller-side-refuses.toml")
COLUMNS = 120
SAMPLE = Path(__file__).parents[1] / "results" / "sample.html"


def draw() -> Console:
    """Return a console on which the report has been printed."""
    console = Console(file=io.StringIO(), width=COLUMNS, record=True, force_terminal=True, color_system="truecolor")
    console.highlighter = NullHighlighter()
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        terminal.side_by_side([_simulate(path, Path(path.stem)) for path in EXPERIMENTS], console)
    return console


def words_of(svg: str) -> str:
    """Return the text of an SVG without whitespace, because Rich splits lines at each change of style."""
    texts = re.findall(r"<text[^>]*>([^<]*)</text>", svg.partition('-matrix">')[2])
    return "".join("".join(html.unescape(text).split()) for text in texts)


def sample() -> str:
    """Return the HTML report of a split brain."""
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        return page.render(_simulate(library.find("split-brain/two-three-both-serve"), Path("results")))


def _simulate(path: Path, results: Path) -> StoredRun:
    plan = load_plan(path, seed=None, overrides=(), simulate=True)
    run_in_simulation(plan, results)
    return read_run(find_runs([plan.experiment.name], results)[0])


if __name__ == "__main__":
    PICTURE.write_text(draw().export_svg(title="chaosctl report", unique_id="report"), encoding="utf-8")
    SAMPLE.write_text(sample(), encoding="utf-8")
