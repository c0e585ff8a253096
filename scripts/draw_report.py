"""Draw the pictures of the README, the tutorial and the guide into docs/pictures/, and write results/sample.html.

    python scripts/draw_report.py          # all pictures
    python scripts/draw_report.py paxos    # only those whose name contains this word

Each picture is a screenshot of a real HTML report, of which only some parts are left visible. The script needs Chromium
(`make browser`).
"""

import base64
import contextlib
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from chaosctl.experiment import library
from chaosctl.recording.files.run_lookup import find_runs
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.html import page
from chaosctl.runner.planning import load_plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.repeats.causes import prove_causes

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

ROOT = Path(__file__).resolve().parents[1]
SAMPLE = ROOT / "results" / "sample.html"
FOLDER = ROOT / "docs" / "pictures"


@dataclass(frozen=True)
class View:
    """What a picture shows of a page."""

    parts: str
    """A CSS selector of the elements that stay visible."""
    width_px: int = 880
    max_height_px: int = 2000
    scale: float = 1
    """The pixels of the picture for each pixel of the page."""


DIAGRAM = View(".stepper figure .wide")
OVER_TIME = View(".screen .over-time", width_px=1200)
FIRST_SCREEN = View(".screen", width_px=1366)
"""The verdict, the answer, the gate and the plot."""
THUMBNAIL = View(f".top h1, {DIAGRAM.parts}", max_height_px=480, scale=0.75)
"""For the gallery: the verdict, and the beginning of the sequence diagram."""

FAILOVER = "failover.toml"
"""The file that the README asks its reader to save, which is its first block of TOML."""

PICTURES = {
    "report": ([FAILOVER], FIRST_SCREEN),
    "split-brain": (["split-brain/no-quorum"], DIAGRAM),
    "standby": ([f"leader-workers/{name}" for name in ("no-standby", "cold-automatic", "hot-automatic")], OVER_TIME),
    "cap": (["cap/multi-paxos", "cap/eventual"], OVER_TIME),
    "xa": (["two-phase-commit/coordinator-crash"], DIAGRAM),
    "tcc": (["tcc/coordinator-crash"], DIAGRAM),
    "message-table": (["outbox/resend"], DIAGRAM),
    "transactional-message": (["transactional-message/producer-crash"], DIAGRAM),
    "paxos": (["paxos/duel"], DIAGRAM),
}
"""The experiments and the view of each picture, by its name. Several experiments give the page of `compare`."""

SHOW_ONLY = """
const parts = [...document.querySelectorAll(arguments[0])];
for (const element of document.querySelectorAll("main *")) {
  if (parts.some(part => element.contains(part))) {
    element.style.maxHeight = "none";  // A picture cannot scroll.
    // Take the room of hidden neighbours.
    if (!parts.includes(element) && !element.matches("table")) element.style.display = "block";
  } else if (!parts.some(part => part.contains(element))) element.style.display = "none";
}
document.querySelector("main").style.padding = "8px 12px";
return parts.length;
"""


def main(word: str) -> None:
    """Write the sample, and the pictures whose name contains `word`."""
    SAMPLE.write_text(sample(), encoding="utf-8")
    with open_browser() as browser:
        for name, (experiments, view) in PICTURES.items():
            if word in name:
                html = comparison_of(experiments) if experiments[1:] else report_of(experiments[0])[1]
                screenshot(browser, html, FOLDER / f"{name}.png", view)


def sample() -> str:
    """Return the HTML report that the README pictures."""
    _, html = report_of(FAILOVER)
    return html


def report_of(experiment: str) -> tuple[RunResult, str]:
    """Simulate a built-in experiment or `FAILOVER`, and return the run with its HTML report."""
    results = Path("results")
    toml_blocks = re.findall(r"```toml\n(.*?)```", (ROOT / "README.md").read_text("utf-8"), re.DOTALL)
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        Path(FAILOVER).write_text(toml_blocks[0], "utf-8")
        plan = load_plan(library.find_experiment(experiment), seed=None, overrides=(), simulate=True)
        run = run_in_simulation(plan, results)
        folder_of_run = find_runs([plan.experiment.name], results)[0]
        prove_causes(plan, folder_of_run, run.recording.faults)
        return run, page.render(read_run(folder_of_run))


def comparison_of(experiments: list[str]) -> str:
    """Compare built-in experiments on one seed, and return the HTML page."""
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "chaosctl", "compare", "--seeds", "1", "--html", *experiments]
        subprocess.run(command, cwd=folder, check=True, stdout=subprocess.DEVNULL)
        return next(Path(folder).rglob("compare.html")).read_text("utf-8")


@contextlib.contextmanager
def open_browser() -> Iterator["Chrome"]:
    """Start a headless Chromium for any number of screenshots."""
    from selenium import webdriver  # noqa: PLC0415 - `report_of` works without it.

    binary, driver = shutil.which("chromium"), shutil.which("chromedriver")
    if binary is None or driver is None:
        raise SystemExit("The pictures need Chromium and its driver. On Debian, run `make browser` as root.")
    options = webdriver.ChromeOptions()
    options.binary_location = binary
    options.add_argument("--no-sandbox")  # Chromium refuses to start as root otherwise. The pages are our own.
    for argument in ("--headless=new", "--disable-dev-shm-usage", "--hide-scrollbars", "--disable-lcd-text"):
        options.add_argument(argument)
    with webdriver.Chrome(options=options, service=webdriver.ChromeService(driver)) as browser:
        yield browser


def screenshot(browser: "Chrome", html: str, picture: Path, view: View = THUMBNAIL) -> None:
    """Save a view of a report as PNG."""
    screen = {"width": view.width_px, "height": 2000, "deviceScaleFactor": 1, "mobile": False}
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "report.html"
        file.write_text(html, "utf-8")
        browser.get(file.as_uri())
    if not browser.execute_script(SHOW_ONLY, view.parts):
        raise SystemExit(f"{picture.name}: the report has nothing that matches `{view.parts}`.")
    height_px = min(view.max_height_px, browser.execute_script("return document.querySelector('main').offsetHeight"))
    clip = {"x": 0, "y": 0, "width": view.width_px, "height": height_px, "scale": view.scale}
    picture.parent.mkdir(parents=True, exist_ok=True)
    picture.write_bytes(base64.b64decode(browser.execute_cdp_cmd("Page.captureScreenshot", {"clip": clip})["data"]))


if __name__ == "__main__":
    main(sys.argv[1] if sys.argv[1:] else "")
