"""The newest run is the one that started last, whatever has happened to its folder since."""

import os
import random
import shutil
from pathlib import Path

import pytest

from chaosctl.recording.files.folder import point_latest_at, write_json
from chaosctl.recording.files.run_lookup import default_run, find_runs, is_latest
from chaosctl.recording.files.run_order import runs_of
from chaosctl.recording.files.stored_run import is_unexpected
from tests.cli.ci_results import PASSING_EXPERIMENT
from tests.cli.commands import chaosctl, stdout_of, write
from tests.logs import renew_digests
from tests.recording.files.small_run import write_run


def recorded_run(results, tenths, seed=1):
    """Store a run that started so many tenths of a second after noon."""
    second = f"2026-07-01T12:00:{tenths // 10:02}"
    return write_run(results, seed=seed, started=f"{second}Z", started_at=f"{second}.{tenths % 10}Z")


def with_verdict(run, verdict):
    write_json(run / "verdict.json", {"verdict": verdict, "as_expected": verdict == "pass"})
    renew_digests(run)
    return run


def found(names, results):
    return [run.absolute() for run in find_runs(names, results)]


def shuffle_file_times(folder, rng):
    for file in sorted(folder.rglob("*")):
        os.utime(file, (0, rng.randrange(2**31)))


@pytest.mark.parametrize("seed", range(3))
def test_names_file_times_and_a_stale_link_do_not_change_the_order(tmp_path, seed):
    rng = random.Random(seed)
    runs = [recorded_run(tmp_path, tenths, rng.randrange(99)) for tenths in sorted(rng.sample(range(20), 6))]
    for position, name in zip(rng.sample(range(6), 3), ["0", "last-good", "2099-01-01T000000Z-1"], strict=True):
        runs[position] = runs[position].rename(tmp_path / "x" / name)
    point_latest_at(runs[0])
    shuffle_file_times(tmp_path, rng)

    assert runs_of(tmp_path / "x") == runs
    assert found(["x", "x/latest", "latest"], tmp_path) == [runs[-1]] * 3
    assert list(filter(is_latest, runs)) == runs[-1:]


def test_latest_as_a_folder_counts_only_if_its_original_is_gone(tmp_path):
    older, newest = recorded_run(tmp_path, 0), recorded_run(tmp_path, 10)
    latest = tmp_path / "x/latest"
    latest.unlink()
    shutil.copytree(newest, latest)
    assert runs_of(latest.parent) == [older, newest]
    shutil.rmtree(newest)
    assert runs_of(latest.parent) == [older, latest]


@pytest.mark.parametrize("name", ["2026-07-01T120000Z-0", "a"])
@pytest.mark.parametrize("damage", [Path.unlink, lambda file: file.write_text("[")], ids=["lost", "cut"])
def test_no_older_pass_stands_for_a_damaged_run(tmp_path, name, damage):
    with_verdict(recorded_run(tmp_path, 1), "pass")
    newest = with_verdict(recorded_run(tmp_path, 2), "pass").rename(tmp_path / "x" / name)
    damage(newest / "run.json")
    for file in newest.iterdir():
        os.utime(file, (0, 2**31 - 1))
    assert default_run(tmp_path) == newest
    assert is_unexpected(newest)


@pytest.mark.parametrize("renamed", ["pass", "fail"])
def test_a_renamed_run_of_an_older_format_hides_no_failure(tmp_path, renamed):
    runs = {
        "pass": with_verdict(write_run(tmp_path, started="2020-01-01T00:00:00Z"), "pass"),
        "fail": with_verdict(write_run(tmp_path, started="2020-01-02T00:00:00Z"), "fail"),
    }
    runs[renamed] = runs[renamed].rename(tmp_path / "x/kept")
    assert found(["x"], tmp_path) == [runs["fail"]]


@pytest.mark.thorough
def test_a_sweep_keeps_its_place_after_a_renamed_run_in_a_download():
    write({"good.toml": PASSING_EXPERIMENT, "other.toml": PASSING_EXPERIMENT.replace("good", "other")})
    chaosctl("run --simulate -q other.toml")
    chaosctl("run --simulate -q good.toml")
    chaosctl("sweep good.toml --seeds 1")
    Path("results/good/latest").resolve().rename("results/good/last-good")
    for file in Path("results/good/sweep").iterdir():
        os.utime(file, (0, 0))

    sweep = stdout_of("report results/good/sweep")
    assert stdout_of("report good") == stdout_of("report") == sweep
