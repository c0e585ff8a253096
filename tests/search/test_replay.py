"""A recorded simulation gives the same bytes again, or the replay says where it first differs and why."""

import json

import msgspec
import pytest

from chaosctl.recording.files.folder import EVENTS_FILE, MESSAGES_FILE, RUN_FILE
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.replay import replay
from chaosctl.search.seed_job import SeedJob, record_seed
from chaosctl.support.errors import BadInput
from tests.conftest import plan_of, text_of
from tests.logs import read_log, renew_digests, write_log


@pytest.fixture
def run_folder(tmp_path):
    """Return the folder of a short run."""
    return run_in_simulation(plan_of(text_of("paxos/own-value"), 5), tmp_path).folder


@pytest.mark.thorough
def test_a_replay_is_identical(run_folder):
    result = replay(run_folder)
    assert (result.divergence, result.reasons) == (None, [])


@pytest.mark.conformance
@pytest.mark.parametrize("name", ["two-phase-commit/partition", "raft-election/leader-crash", "paxos/all-crash"])
def test_a_replay_of_a_swarm_run_is_identical(name, tmp_path):
    run = record_seed(SeedJob(text_of(name), 1, swarm=True), tmp_path)
    assert replay(run.folder).divergence is None


@pytest.mark.conformance
def test_a_changed_row_is_named_with_its_file_and_line(run_folder):
    changed = change_line(run_folder / MESSAGES_FILE, 7, "id", "99")
    divergence = replay(run_folder).divergence
    assert (divergence.file, divergence.line, divergence.recorded) == (MESSAGES_FILE, 7, changed)
    assert divergence.replayed != changed


@pytest.mark.conformance
def test_earliest_divergence_is_reported(run_folder):
    change_line(run_folder / EVENTS_FILE, 30, "node", '"n9"')
    change_line(run_folder / MESSAGES_FILE, 3, "id", "99")
    assert replay(run_folder).divergence.file == MESSAGES_FILE


@pytest.mark.conformance
def test_a_truncated_recording_diverges_at_its_end(run_folder):
    lines = read_log(run_folder / EVENTS_FILE).splitlines(keepends=True)
    write_log(run_folder / EVENTS_FILE, b"".join(lines[:-1]))
    divergence = replay(run_folder).divergence
    assert (divergence.line, divergence.recorded) == (len(lines), "end of file")


@pytest.mark.conformance
def test_version_change_is_reported(run_folder):
    change_line(run_folder / MESSAGES_FILE, 7, "id", "99")
    change_run_json(run_folder, versions={"source": "0123"}, complete=False)
    reasons = replay(run_folder).reasons
    assert [reason.partition(":")[0] for reason in reasons[:-1]] == ["chaosctl", "source", "python"]
    assert reasons[-1] == "the recorded run did not finish"


@pytest.mark.conformance
def test_same_code_suggests_nondeterminism(run_folder):
    change_line(run_folder / MESSAGES_FILE, 7, "id", "99")
    assert "something is nondeterministic" in replay(run_folder).reasons[0]


def test_a_run_on_processes_is_refused(run_folder):
    change_run_json(run_folder, runtime="processes")
    with pytest.raises(BadInput, match="ran on processes"):
        replay(run_folder)


def test_a_folder_that_holds_no_run_is_refused(tmp_path):
    with pytest.raises(BadInput, match="not a run"):
        replay(tmp_path)


@pytest.mark.conformance
def test_a_replay_does_not_modify_the_recording(run_folder):
    before = {path: path.read_bytes() for path in run_folder.rglob("*") if path.is_file()}
    replay(run_folder)
    assert {path: path.read_bytes() for path in run_folder.rglob("*") if path.is_file()} == before


def change_line(path, number, key, value):
    """Set `key` to the JSON text `value` in line `number` of a log, counted from 1. Return the new line."""
    lines = read_log(path).decode().splitlines()
    row = json.loads(lines[number - 1])
    assert key in row
    lines[number - 1] = msgspec.json.encode(row | {key: json.loads(value)}).decode()
    write_log(path, "".join(f"{line}\n" for line in lines).encode())
    return lines[number - 1]


def change_run_json(folder, **changes):
    path = folder / RUN_FILE
    path.write_text(json.dumps(json.loads(path.read_text()) | changes))
    renew_digests(folder)
