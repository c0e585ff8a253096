"""A recorded simulation gives the same bytes again, or the replay says where it first differs and why."""

import json

import msgspec
import pytest

from chaosctl.errors import BadInput
from chaosctl.history.folder import EVENTS, MESSAGES, RUN
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.replay import replay
from chaosctl.search.trial import Trial, keep_trial
from tests.conftest import plan_of, text_of
from tests.logs import read_log, write_log


@pytest.fixture
def recorded(tmp_path):
    """Return the folder of a short run."""
    return run_in_simulation(plan_of(text_of("paxos/own-value"), 5), tmp_path).folder


def test_a_replay_is_identical(recorded):
    outcome = replay(recorded)
    assert (outcome.divergence, outcome.reasons) == (None, [])


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["two-phase-commit/partition", "raft-election/leader-crash", "paxos/all-crash"])
def test_a_replay_of_a_swarm_run_is_identical(name, tmp_path):
    kept = keep_trial(Trial(text_of(name), 1, swarm=True), tmp_path)
    assert replay(kept.folder).divergence is None


def test_a_changed_row_is_named_with_its_file_and_line(recorded):
    changed = change_line(recorded / MESSAGES, 7, "id", "99")
    divergence = replay(recorded).divergence
    assert (divergence.file, divergence.line, divergence.recorded) == (MESSAGES, 7, changed)
    assert divergence.replayed != changed


def test_earliest_divergence_is_reported(recorded):
    change_line(recorded / EVENTS, 30, "node", '"n9"')
    change_line(recorded / MESSAGES, 3, "id", "99")
    assert replay(recorded).divergence.file == MESSAGES


def test_a_truncated_recording_diverges_at_its_end(recorded):
    lines = read_log(recorded / EVENTS).splitlines(keepends=True)
    write_log(recorded / EVENTS, b"".join(lines[:-1]))
    divergence = replay(recorded).divergence
    assert (divergence.line, divergence.recorded) == (len(lines), "nothing more")


def test_version_change_is_reported(recorded):
    change_line(recorded / MESSAGES, 7, "id", "99")
    change_run_json(recorded, versions={"source": "0123", "trio": "0.1"}, complete=False)
    reasons = replay(recorded).reasons
    assert [reason.partition(":")[0] for reason in reasons[:-1]] == ["chaosctl", "source", "python", "trio"]
    assert reasons[-1] == "the recorded run did not finish"


def test_same_code_suggests_nondeterminism(recorded):
    change_line(recorded / MESSAGES, 7, "id", "99")
    assert "--check-determinism" in replay(recorded).reasons[0]


def test_a_run_on_processes_is_refused(recorded):
    change_run_json(recorded, runtime="processes")
    with pytest.raises(BadInput, match="ran on processes"):
        replay(recorded)


def test_a_folder_that_holds_no_run_is_refused(tmp_path):
    with pytest.raises(BadInput, match="not a run"):
        replay(tmp_path)


def test_a_replay_does_not_modify_the_recording(recorded):
    before = {path: path.read_bytes() for path in recorded.rglob("*") if path.is_file()}
    replay(recorded)
    assert {path: path.read_bytes() for path in recorded.rglob("*") if path.is_file()} == before


def change_line(path, number, key, value):
    """Set `key` to the JSON text `value` in line `number` of a log, counted from 1. Return the new line."""
    lines = read_log(path).decode().splitlines()
    row = json.loads(lines[number - 1])
    assert key in row
    lines[number - 1] = msgspec.json.encode(row | {key: json.loads(value)}).decode()
    write_log(path, "".join(f"{line}\n" for line in lines).encode())
    return lines[number - 1]


def change_run_json(folder, **changes):
    path = folder / RUN
    path.write_text(json.dumps(json.loads(path.read_text()) | changes))
