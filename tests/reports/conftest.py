"""Fixtures that store hand-written recordings as run folders, and open pages in a browser."""

import os
import shutil
from functools import cache

import msgspec
import pytest

from chaosctl.analysis.checks import CLASSES, load_check
from chaosctl.analysis.metrics import measure_all
from chaosctl.cli.running import run_one
from chaosctl.recording.files import folder
from chaosctl.recording.files.recorder import Recorder
from chaosctl.recording.files.stored_run import StoredRun, read_run
from chaosctl.recording.recording import flatten_info
from chaosctl.search.repeats.causes import prove_causes
from tests.conftest import plan_of, text_of
from tests.logs import renew_digests

CUT_OFF = """
// A label of a plot over time may stand beside the box of its bar or its tick.
const boxes = document.querySelectorAll("main :is(div, section, table):not(.timeline *)");
const frames = [document.documentElement, ...boxes];
const scrolled = frames.filter((frame) => frame.clientWidth && frame.scrollWidth > frame.clientWidth + 1);
const outside = [...document.querySelectorAll(":is(.wide, .scroll) text")].filter((text) => {
  const box = text.getBoundingClientRect(), frame = text.closest(".wide, .scroll").getBoundingClientRect();
  return box.width && (box.left < frame.left - 1 || box.right > frame.right + 1);
});
return [...scrolled, ...outside].map((each) => `${each.getAttribute("class")}: ${each.textContent.slice(0, 60)}`);
"""
"""A script that lists what a reader cannot see without scrolling sideways."""


@pytest.fixture
def store(tmp_path):
    """Return a function that saves a run in a folder, and reads it back as reports do.

    It takes a `RunBuilder` (tests/analysis/metrics/run_builder.py) and the content of verdict.json, if the run has a
    verdict. Keyword arguments go into run.json. Metrics are measured from the recording.
    """

    def store_run(builder, verdict=None, **run_json) -> StoredRun:
        recording = builder.recording
        path = folder.create_run_folder(tmp_path, recording.info.experiment, 7, "2026-07-01T12:00:00Z")
        recorder = Recorder.to_folder(path)
        for rows, record in (
            (recording.operations, recorder.operation),
            (recording.events, recorder.event),
            (recording.faults, recorder.fault),
            (builder.messages, recorder.message),
        ):
            for row in rows:
                record(row)
        recorder.close()

        declared = msgspec.to_builtins(flatten_info(recording.info))
        content = {"seed": 7, "runtime": "simulation", "complete": True, "declared": declared} | run_json
        folder.write_json(path / "run.json", content)
        folder.write_json(path / "metrics.json", measure_all(recording).as_json())
        if verdict is not None:
            folder.write_json(path / "verdict.json", _with_declared_anomalies(verdict))
        renew_digests(path)
        return read_run(path)

    return store_run


def _with_declared_anomalies(verdict):
    """Return a verdict that was written by hand with the anomaly of each built-in check, as `judge` stores it."""
    verdict = msgspec.to_builtins(verdict)
    for name, check in verdict.get("checks", {}).items():
        if name in CLASSES:
            check.setdefault("anomaly", load_check(name).anomaly)
    return verdict


@pytest.fixture(scope="session")
def proven(tmp_path_factory):
    """Like `simulated` (tests/conftest.py), but this also makes the control runs that prove a failure's causes."""

    @cache
    def folder_of(experiment: str, *overrides: str):
        plan = plan_of(text_of(experiment), overrides=overrides)
        run = run_one(plan, tmp_path_factory.mktemp("proven"), simulate=True)
        prove_causes(plan, run.folder, run.recording.faults)
        return run.folder

    return lambda experiment, *overrides: read_run(folder_of(experiment, *overrides))


@pytest.fixture(scope="session")
def browser():
    """Return a headless Chromium. Skip the test if it is missing, unless CHAOSCTL_BROWSER is "required"."""
    from selenium import webdriver  # noqa: PLC0415 - half a second that only these tests need.
    from selenium.webdriver.chrome.service import Service  # noqa: PLC0415

    binary, driver = shutil.which("chromium"), shutil.which("chromedriver")
    if binary is None or driver is None:
        missing = "Chromium is not installed: `make browser`, as root, or Debian's chromium and chromium-driver"
        if os.environ.get("CHAOSCTL_BROWSER") == "required":
            pytest.fail(missing)
        pytest.skip(missing)
    options = webdriver.ChromeOptions()
    options.binary_location = binary
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    for argument in ("--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--window-size=1280,900"):
        options.add_argument(argument)
    chrome = webdriver.Chrome(options=options, service=Service(driver))
    yield chrome
    chrome.quit()
