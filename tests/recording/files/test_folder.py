"""Creating the folder of a run, and writing JSON files into it.

A run gets the folder `results/<experiment>/<time>-<seed>`, and `latest` beside it points at the newest run. Most tests
use `tmp_path` as the results folder, and an experiment called "x".
"""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from chaosctl.recording.files import folder
from chaosctl.support.errors import RunError

SEED = 7
STARTED = "2026-07-01T12:00:00Z"


def test_a_run_gets_a_folder_named_after_experiment_time_and_seed(tmp_path):
    path = folder.create_run_folder(tmp_path / "results", "leader-crash", SEED, STARTED)
    assert path.relative_to(tmp_path) == Path(f"results/leader-crash/2026-07-01T120000Z-{SEED}")
    assert path.is_dir()


def test_simultaneous_runs_get_distinct_folders(tmp_path):
    paths = {folder.create_run_folder(tmp_path, "x", SEED, STARTED) for _ in range(3)}
    assert len(paths) == 3


def test_latest_leads_to_the_newest_run(tmp_path):
    for seed in (1, 2):
        newest = folder.create_run_folder(tmp_path, "x", seed, STARTED)
    assert (tmp_path / "x" / "latest").resolve() == newest.resolve()
    assert not list((tmp_path / "x").glob(".latest*"))


def test_latest_falls_back_to_a_text_file(tmp_path, monkeypatch):
    monkeypatch.setattr(Path, "symlink_to", Mock(side_effect=OSError("not supported")))
    path = folder.create_run_folder(tmp_path, "x", SEED, STARTED)
    assert (tmp_path / "x" / "latest").read_text().strip() == path.name


def test_a_folder_called_latest_stops_no_run(tmp_path):
    (tmp_path / "x" / "latest").mkdir(parents=True)
    (tmp_path / "x" / "latest" / "something").touch()
    assert folder.create_run_folder(tmp_path, "x", SEED, STARTED).is_dir()


@pytest.mark.parametrize(
    "name", ["../../etc", "/etc/passwd", "..", ".", "", "a/b", "a\x00b", "-rf", "é" * 300, "a" * 999]
)
def test_names_cannot_escape_the_results_folder(tmp_path, name):
    results = tmp_path / "results"
    path = folder.create_run_folder(results, name, SEED, STARTED)
    assert path.resolve().parent.parent == results.resolve()
    assert not path.parent.name.startswith((".", "-"))


def test_unwritable_results_are_a_run_error(tmp_path):
    (tmp_path / "results").write_text("a file, not a folder")
    with pytest.raises(RunError, match="results/x cannot be written"):
        folder.create_run_folder(tmp_path / "results", "x", SEED, STARTED)


def test_json_is_replaced_atomically(tmp_path):
    path = tmp_path / "run.json"
    for content in ({"a": 1}, {"b": [1, 2]}):
        folder.write_json(path, content)
    assert json.loads(path.read_text()) == {"b": [1, 2]}
    assert path.read_text().endswith("\n")
    assert [file.name for file in tmp_path.iterdir()] == ["run.json"]


def test_unwritable_json_is_a_run_error(tmp_path):
    with pytest.raises(RunError, match=r"run\.json"):
        folder.write_json(tmp_path / "nowhere" / "run.json", {})


def test_two_commands_can_write_one_file_at_once(tmp_path, monkeypatch):
    file = tmp_path / "shared.json"
    rename = Path.replace

    def let_another_command_write_first(temporary, target):
        monkeypatch.setattr(Path, "replace", rename)
        folder.write_json(file, "other")
        rename(temporary, target)

    monkeypatch.setattr(Path, "replace", let_another_command_write_first)
    folder.write_json(file, "mine")

    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("shared.json", '"mine"\n')]
