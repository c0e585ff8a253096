"""Finding and reading stored runs, including truncated and invalid ones.

A run is stored in the folder `results/<experiment>/<time>-<seed>`. Here `tmp_path` stands for `results`.
"""

import os

import pytest

from chaosctl.recording.files import folder
from chaosctl.recording.files.digests import unlist
from chaosctl.recording.files.run_lookup import find_runs
from chaosctl.recording.files.stored_run import read_run, require_intact
from chaosctl.support.errors import BadInput
from tests.logs import read_log, renew_digests, write_log
from tests.recording.files.small_run import RUN_INFO, write_run


@pytest.fixture
def run(tmp_path):
    """The folder of a valid run."""
    return write_run(tmp_path)


def read_error(path):
    """Return the only diagnostic that reading the run at `path` raises."""
    with pytest.raises(BadInput) as raised:
        list(read_run(path).recording.messages())
    [diagnostic] = raised.value.diagnostics
    return diagnostic


# Reading a run.


def test_a_run_is_read_as_it_was_recorded(run):
    stored = read_run(run)
    assert stored.recording.info == RUN_INFO
    assert len(stored.recording.operations) == 3
    assert [row.why for row in stored.recording.messages()] == ["cut"]
    assert (stored.recording.complete, stored.recording.notes) == (True, [])
    assert (stored.verdict, stored.metrics) == (None, None)


def test_verdict_and_metrics_are_read_if_present(run):
    check = {"result": "fail", "why": "two values", "evidence": [{"text": "n1 and n2 differ", "operations": [1]}]}
    folder.write_json(run / "verdict.json", {"verdict": "fail", "checks": {"agreement": check}, "new-key": 1})
    values = [{"value": None, "samples": 0}, {"value": 1, "samples": 2, "phase": "faults"}]
    folder.write_json(run / "metrics.json", {"availability": {"unit": "share", "better": "higher", "values": values}})
    renew_digests(run)
    stored = read_run(run)
    assert stored.verdict.checks["agreement"].evidence[0].operations == (1,)
    assert [value.value for value in stored.metrics["availability"].values] == [None, 1]


def test_a_truncated_line_marks_the_run_incomplete(run):
    path = run / "history.jsonl"
    path.write_bytes(path.read_bytes()[:-20])
    recording = read_run(run).recording
    assert len(recording.operations) == 2
    assert not recording.complete
    assert recording.notes == ["history.jsonl is truncated or corrupt."]


@pytest.mark.thorough
def test_a_file_truncated_anywhere_keeps_its_complete_rows(run):
    path = run / "history.jsonl"
    content = path.read_bytes()
    for length in range(len(content)):
        truncated = content[:length]
        path.write_bytes(truncated)

        recording = read_run(run).recording

        complete_lines = truncated.count(b"\n")
        assert len(recording.operations) in {complete_lines, complete_lines + 1}  # A row may lack only its newline.
        assert not recording.complete


def test_a_killed_run_may_end_inside_a_row(tmp_path):
    run = write_run(tmp_path, complete=False, rows={})
    unlist(run, *folder.LOG_FILES)
    (run / "history.jsonl").write_text("{")
    require_intact(run)


def test_an_interrupted_run_is_marked(tmp_path):
    recording = read_run(write_run(tmp_path, complete=False)).recording
    assert not recording.complete
    assert recording.notes


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("file", ["history.jsonl", "events.jsonl.gz", "faults.jsonl", "messages.jsonl.gz"])
@pytest.mark.parametrize(
    "line",
    [
        pytest.param(b"{]", id="not JSON"),
        pytest.param(b"\xff\xfe", id="not UTF-8"),
        pytest.param(b"[1]", id="a list"),
        pytest.param(b'{"time":"soon"}', id="a field of the wrong type"),
        pytest.param(b"", id="empty"),
        pytest.param(b"null", id="null"),
        pytest.param(b'{"time":0,"fields":{"a":' + b"[" * 100_000, id="too deep"),
    ],
)
def test_an_invalid_row_is_reported_with_its_line(run, file, line):
    path = run / file
    valid_lines = read_log(path).splitlines(keepends=True)
    write_log(path, b"".join([*valid_lines, line + b"\n", *valid_lines]))
    diagnostic = read_error(run)
    assert (diagnostic.file, diagnostic.line) == (str(path), len(valid_lines) + 1)
    assert file in diagnostic.what


@pytest.mark.parametrize(
    ("content", "line"),
    [
        pytest.param(b'{\n "format": 1,\n oops}', 3, id="not JSON"),
        pytest.param(b"", 1, id="empty"),
        pytest.param(b"\xff", 1, id="not UTF-8"),
        pytest.param(b"[]", 1, id="a list"),
        pytest.param(b"{}", 1, id="not from chaosctl"),
        pytest.param(b'{"declared": {}}', 1, id="missing fields"),
        pytest.param(b'{"declared": {"nodes": 3}}', 1, id="a field of the wrong type"),
        pytest.param(b'{"format": "1", "declared": {}}', 1, id="the format is no number"),
        pytest.param(b"[" * 100_000, 1, id="too deep"),
    ],
)
def test_an_invalid_run_json_is_bad_input(run, content, line):
    (run / "run.json").write_bytes(content)
    diagnostic = read_error(run)
    assert (diagnostic.file, diagnostic.line) == (str(run / "run.json"), line)


def test_a_newer_format_is_rejected(tmp_path):
    assert "newer" in read_error(write_run(tmp_path, format=99)).what


@pytest.mark.rows(quick=5)
@pytest.mark.parametrize("file", ["verdict.json", "metrics.json"])
@pytest.mark.parametrize("content", ["[1]", '{"x": 1}', "{", '{"verdict": {}}'])
def test_malformed_verdict_or_metrics_are_bad_input(run, file, content):
    (run / file).write_text(content)
    renew_digests(run)
    assert read_error(run).file == str(run / file)


def test_a_folder_without_a_run_is_named(tmp_path):
    (tmp_path / "empty").mkdir()
    (tmp_path / "file").touch()
    assert "not a run" in read_error(tmp_path / "empty").what
    assert "not a directory" in read_error(tmp_path / "file").what
    assert "no such directory" in read_error(tmp_path / "nowhere").what


@pytest.mark.skipif(os.geteuid() == 0, reason="root reads everything")
def test_an_unreadable_file_is_bad_input(run):
    (run / "history.jsonl").chmod(0)
    assert "cannot be read" in read_error(run).what


def test_a_missing_file_has_no_rows(run):
    (run / "messages.jsonl.gz").unlink()
    assert list(read_run(run).recording.messages()) == []


# Finding a run by its name.


def test_the_default_is_the_newest_run(tmp_path):
    write_run(tmp_path, "b", started="2026-07-01T11:00:00Z")
    newest = write_run(tmp_path, "a", started="2026-07-02T09:00:00Z")
    write_run(tmp_path, "c", started="2026-07-01T23:00:00Z")
    assert find_runs([], tmp_path) == find_runs(["latest"], tmp_path) == [newest]


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize("name", ["x", "x/latest", "{results}/x", "{results}/x/latest", "{run}"])
def test_a_run_is_found_by_experiment_folder_or_path(tmp_path, name):
    write_run(tmp_path, started="2026-07-01T11:00:00Z")
    newest = write_run(tmp_path)
    [run_folder] = find_runs([name.format(results=tmp_path, run=newest)], tmp_path)
    assert run_folder.resolve() == newest.resolve()


def test_latest_may_be_a_text_file(tmp_path):
    run_folder = write_run(tmp_path)
    (tmp_path / "x" / "latest").unlink()
    (tmp_path / "x" / "latest").write_text(run_folder.name + "\n")
    assert [found.absolute() for found in find_runs(["x/latest"], tmp_path)] == [run_folder]


def test_several_runs_are_found_in_the_order_they_are_named(tmp_path):
    run_a = write_run(tmp_path, "a")
    run_b = write_run(tmp_path, "b")
    assert [found.absolute() for found in find_runs(["b", "a"], tmp_path)] == [run_b, run_a]


def test_unknown_runs_are_reported_with_suggestions(tmp_path):
    write_run(tmp_path, "leader-crash")
    (tmp_path / "other").mkdir()
    with pytest.raises(BadInput) as raised:
        find_runs(["leader-crush", str(tmp_path / "other"), "a\x00b"], tmp_path)
    misspelled, not_a_run, _null_byte = (diagnostic.what for diagnostic in raised.value.diagnostics)
    assert 'did you mean "leader-crash"' in misspelled
    assert "not a run" in not_a_run


def test_results_without_runs_are_bad_input(tmp_path):
    with pytest.raises(BadInput, match="no runs"):
        find_runs([], tmp_path / "results")
