"""The value that the adapters of a service share, and the folder that holds it."""

import os
import stat
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

from chaosctl.runner.data_folders.private_folder import private_folder
from chaosctl.runner.runtimes.supervisor import remove_data
from chaosctl.services.adapter.shared_state import SharedState


class Counter(msgspec.Struct, frozen=True):
    count: int = 0


def increment(state):
    state.update(lambda old: Counter(old.count + 1))


def test_no_update_is_lost(tmp_path):
    states = [SharedState(str(tmp_path / "state"), Counter()) for _ in range(4)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, states * 50))
    assert {state.read() for state in states} == {Counter(200)}


def test_a_write_that_ends_halfway_leaves_the_old_value(tmp_path, monkeypatch):
    state = SharedState(str(tmp_path / "state"), Counter())
    increment(state)
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda descriptor, data, offset: pwrite(descriptor, data[:-1], offset))
    with pytest.raises(OSError, match="no room"):
        increment(state)
    assert SharedState(str(tmp_path / "state"), Counter()).read() == Counter(1)


def test_secrets_lie_outside_the_results_and_go_even_if_the_runner_is_killed(tmp_path):
    with private_folder(tmp_path) as folder:
        assert not folder.is_relative_to(tmp_path)
        assert stat.S_IMODE(folder.stat().st_mode) == 0o700
        remove_data(tmp_path, nodes=())  # As the supervisor does.
        assert not folder.exists()
