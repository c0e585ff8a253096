"""A command reads each log at most once, and only if it needs it, because the logs of a long run are large."""

from collections import Counter
from pathlib import Path

import pytest

from chaosctl.recording.files import log_files
from chaosctl.recording.files.folder import (
    EVENTS_FILE,
    FAULTS_FILE,
    HISTORY_FILE,
    MESSAGES_FILE,
    METRICS_FILE,
    VERDICT_FILE,
)
from tests.cli.commands import run_chaosctl, write

pytestmark = pytest.mark.thorough

EXPERIMENT = """
seed = 1
duration = "2s"
system = {{ pattern = "{pattern}" }}
faults = [{{ kind = "crash", target = "n2", at = "1s", duration = "200ms" }}]
"""
FOLDER = Path("results/crash/latest")


@pytest.fixture(params=["raft", "two-phase-commit"])
def reads(request, tmp_path, monkeypatch):
    """Write crash.toml, and return how many rows have been read from each log."""
    monkeypatch.chdir(tmp_path)
    write({"crash.toml": EXPERIMENT.format(pattern=request.param)})
    counts = Counter()
    read_lines = log_files.read_lines

    def read_and_count(path, *start):
        for line in read_lines(path, *start):
            counts[path.name] += 1
            yield line

    monkeypatch.setattr(log_files, "read_lines", read_and_count)
    return counts


def row_counts(*names):
    return {name: log_files.count_rows(FOLDER / name) for name in names}


def test_a_run_reads_no_messages_and_a_check_reads_them_once_for_the_same_results(reads):
    screen = run_chaosctl("run --simulate crash.toml")
    assert reads == row_counts(HISTORY_FILE, EVENTS_FILE, FAULTS_FILE)
    results = [(FOLDER / name).read_bytes() for name in (METRICS_FILE, VERDICT_FILE)]
    assert b"messages-per-operation" in results[0]

    reads.clear()
    checked_screen = run_chaosctl(f"check --write {FOLDER}")
    assert reads == row_counts(HISTORY_FILE, EVENTS_FILE, FAULTS_FILE, MESSAGES_FILE)
    assert [(FOLDER / name).read_bytes() for name in (METRICS_FILE, VERDICT_FILE)] == results
    assert checked_screen.splitlines()[:4] == screen.splitlines()[:4]
