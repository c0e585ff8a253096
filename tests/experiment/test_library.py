"""Finding experiments by path or by built-in name."""

import pytest

from chaosctl.experiment import library
from chaosctl.support.errors import BadInput


@pytest.fixture(autouse=True)
def built_in(tmp_path, monkeypatch):
    """Replace the built-in experiments with four empty files, return their folder, and work in `empty`."""
    root = tmp_path / "built_in"
    for name in ("raft-election/leader-crash", "raft-election/split", "paxos/split", "paxos/dueling"):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / f"{name}.toml").write_text("")
    monkeypatch.setattr(library, "experiments_folder", lambda: root)
    empty = tmp_path / "empty"
    empty.mkdir()
    monkeypatch.chdir(empty)
    return root


@pytest.mark.parametrize(
    "name",
    [
        "raft-election/leader-crash",
        "raft-election/leader-crash.toml",
        "experiments/raft-election/leader-crash.toml",
    ],
)
def test_built_in_experiment_is_found_from_any_folder(name, built_in):
    assert library.find_experiment(name) == built_in / "raft-election/leader-crash.toml"


def test_local_file_takes_precedence(tmp_path):
    local_file = tmp_path / "empty" / "leader-crash"
    local_file.write_text("")
    assert library.find_experiment("leader-crash").resolve() == local_file


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("raft-election/leader-crsh", "Did you mean raft-election/leader-crash"),
        ("leader-crsh", "Did you mean raft-election/leader-crash"),
        ("split", "Did you mean paxos/split or raft-election/split"),
        ("paxso", r"Did you mean paxos\?"),
        ("dueling.toml", "no such file"),
        ("zzz", "chaosctl list experiments"),
        ("", "not a file name"),
        ("a\0b", "not a file name"),
    ],
)
def test_unknown_name_gets_a_hint(name, hint):
    with pytest.raises(BadInput, match=hint):
        library.find_experiment(name)


def test_misspelt_path_suggests_a_sibling(tmp_path):
    (tmp_path / "empty" / "my-split.toml").write_text("")
    with pytest.raises(BadInput, match=r"Did you mean my-split\.toml"):
        library.find_experiment("my-splt.toml")


def test_folder_suggests_a_file_in_it(built_in):
    with pytest.raises(BadInput, match=r"this is a directory.*dueling\.toml"):
        library.find_experiment(str(built_in / "paxos"))
