"""A command reads each log at most once, and only if it needs it, because the logs of a long run are large.

The exception is a message log that is too long to keep in memory. A page, the diagram of a failure, and a check that
looks into messages each read that again.
"""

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
from tests.conftest import text_of

pytestmark = pytest.mark.thorough

EXPERIMENT = """
seed = 1
duration = "2s"
system = {{ pattern = "{pattern}" }}
faults = [{{ kind = "crash", target = "n2", at = "1s", duration = "200ms" }}]
"""
FOLDER = Path("results/crash/latest")


@pytest.fixture
def reads(tmp_path, monkeypatch):
    """Return how many rows have been read from each log."""
    monkeypatch.chdir(tmp_path)
    counts = Counter()
    read_lines = log_files.read_lines

    def read_and_count(path, *start):
        for line in read_lines(path, *start):
            counts[path.name] += 1
            yield line

    monkeypatch.setattr(log_files, "read_lines", read_and_count)
    return counts


@pytest.fixture
def long_logs(monkeypatch):
    monkeypatch.setattr(log_files, "MAX_KEPT_BYTES", 0)


def row_counts(*names, folder=FOLDER):
    return Counter({name: log_files.count_rows(folder / name) for name in names})


def assert_read_once(reads, command, folder):
    reads.clear()
    run_chaosctl(command)
    assert reads[EVENTS_FILE], command
    del reads[FAULTS_FILE]  # It has a few rows, which the search for a cause reads again.
    assert reads <= row_counts(HISTORY_FILE, EVENTS_FILE, MESSAGES_FILE, folder=folder), command


@pytest.mark.usefixtures("long_logs")
@pytest.mark.parametrize("pattern", ["raft", "two-phase-commit"])
def test_a_run_reads_no_messages_and_a_check_reads_them_once_for_the_same_results(reads, pattern):
    write({"crash.toml": EXPERIMENT.format(pattern=pattern)})
    screen = run_chaosctl("run --simulate crash.toml")
    assert reads == row_counts(HISTORY_FILE, EVENTS_FILE, FAULTS_FILE)
    results = [(FOLDER / name).read_bytes() for name in (METRICS_FILE, VERDICT_FILE)]
    assert b"messages-per-operation" in results[0]

    reads.clear()
    checked_screen = run_chaosctl(f"check --write {FOLDER}")
    assert reads == row_counts(HISTORY_FILE, EVENTS_FILE, FAULTS_FILE, MESSAGES_FILE)
    assert [(FOLDER / name).read_bytes() for name in (METRICS_FILE, VERDICT_FILE)] == results
    assert checked_screen.splitlines()[:4] == screen.splitlines()[:4]

    assert_read_once(reads, "report crash", FOLDER)


def test_no_command_reads_a_log_of_a_failed_run_twice(reads):
    write({"crash.toml": text_of("paxos/promise-unsynced")})
    folder = Path("results/paxos-promise-unsynced/latest")
    assert_read_once(reads, "run --simulate crash.toml", folder)
    for command in ("check", "report", "report --html", "report --html --junit all.xml"):
        assert_read_once(reads, f"{command} {folder}", folder)
