"""A command reads each log at most once, and only if it needs it, because the logs of a long run are large."""

from collections import Counter
from pathlib import Path

import pytest

from chaosctl.recording.files import log_files
from chaosctl.recording.files.folder import (
    EVENTS_FILE,
    FAULTS_FILE,
    HISTORY_FILE,
    HTML_REPORT_FILE,
    INDEX_ENTRY_FILE,
    LOG_FILES,
    MESSAGES_FILE,
    METRICS_FILE,
    VERDICT_FILE,
)
from chaosctl.support.errors import RunError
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


def row_counts(*names, folder=FOLDER):
    return Counter({name: log_files.count_rows(folder / name) for name in names})


def assert_read_once(reads, command, folder):
    reads.clear()
    run_chaosctl(command)
    assert reads[EVENTS_FILE], command
    assert reads <= row_counts(*LOG_FILES, folder=folder), command


@pytest.mark.conformance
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
    assert_read_once(reads, "run --simulate crash.toml --html --junit all.xml", folder)
    for command in ("check", "report", "report --html", "report --html --junit all.xml"):
        assert_read_once(reads, f"{command} {folder}", folder)


@pytest.mark.conformance
def test_a_page_reads_a_long_message_log_once(reads):
    write({"crash.toml": EXPERIMENT.format(pattern="raft") + "workload = { rate = 1500, clients = 100 }"})
    assert_read_once(reads, "run --simulate crash.toml --html", FOLDER)
    assert reads[MESSAGES_FILE]
    assert (FOLDER / MESSAGES_FILE).stat().st_size > log_files.MIB


@pytest.mark.conformance
def test_several_runs_are_read_once_for_the_same_files_as_report_writes(reads):
    names = ("a", "b")
    write({f"{name}.toml": EXPERIMENT.format(pattern="paxos") for name in names})
    folders = [Path("results", name, "latest") for name in names]
    files = [Path("all.xml"), Path("results/index.html"), *(folder / HTML_REPORT_FILE for folder in folders)]
    contents = []
    for command in ("run --simulate -x a.toml b.toml", "report"):
        reads.clear()
        run_chaosctl(f"{command} --html --junit all.xml")
        assert reads == sum((row_counts(*LOG_FILES, folder=folder) for folder in folders), Counter()), command
        contents.append([file.read_bytes() for file in files])
        for folder in folders:
            (folder / INDEX_ENTRY_FILE).unlink()
    assert contents[0] == contents[1]


@pytest.mark.conformance
@pytest.mark.usefixtures("reads")
def test_a_page_that_cannot_be_written_does_not_stop_the_junit_file():
    write({f"{name}.toml": EXPERIMENT.format(pattern="paxos") for name in ("a", "b")})
    run_chaosctl("run --simulate -x a.toml b.toml --junit expected.xml")
    Path("results/a/latest", HTML_REPORT_FILE).mkdir()
    with pytest.raises(RunError, match="html cannot be written"):
        run_chaosctl("report a b --html --junit all.xml")
    assert Path("all.xml").read_bytes() == Path("expected.xml").read_bytes()
