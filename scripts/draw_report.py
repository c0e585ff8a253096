"""Write results/sample.html, a report to look at, and docs/report.png, its picture in the README.

    python scripts/draw_report.py

It needs Chromium (`make browser`).
"""

import contextlib
import subprocess
import tempfile
from pathlib import Path

from chaosctl.analysis.history.files.run_lookup import find_runs
from chaosctl.analysis.history.files.stored_run import read_run
from chaosctl.experiment import library
from chaosctl.reports.html import page
from chaosctl.runner.planning import load_plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_in_simulation

ROOT = Path(__file__).resolve().parents[1]
SAMPLE = ROOT / "results" / "sample.html"
PICTURE = ROOT / "docs" / "report.png"
WIDTH_PX, HEIGHT_PX = 1280, 1020


def sample() -> str:
    """Return the HTML report of a split brain."""
    _, html = report_of("split-brain/two-three-both-serve")
    return html


def report_of(experiment: str) -> tuple[RunResult, str]:
    """Simulate a built-in experiment, and return the run with its HTML report."""
    plan = load_plan(library.find_experiment(experiment), seed=None, overrides=(), simulate=True)
    results = Path("results")
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        run = run_in_simulation(plan, results)
        return run, page.render(read_run(find_runs([plan.experiment.name], results)[0]))


def screenshot(html: Path, picture: Path) -> None:
    """Save the top of a page as PNG."""
    with tempfile.TemporaryDirectory() as profile:
        options = [
            "--headless",
            "--no-sandbox",  # Chromium refuses to start as root otherwise. The page is our own.
            "--hide-scrollbars",
            f"--user-data-dir={profile}",
            f"--window-size={WIDTH_PX},{HEIGHT_PX}",
            f"--screenshot={picture}",
        ]
        subprocess.run(["chromium", *options, html.as_uri()], check=True, capture_output=True)


if __name__ == "__main__":
    SAMPLE.write_text(sample(), encoding="utf-8")
    screenshot(SAMPLE, PICTURE)
