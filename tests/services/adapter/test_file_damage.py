"""Damage hits the used part of one file in the data folder, and the seed decides where."""

from pathlib import Path

import pytest

from chaosctl.node.host import FileDamage
from chaosctl.services.adapter.file_damage import damage_file, data_files

CONTENT = bytes(70_000) + b"1234" + bytes(70_000)


def damage(how, file="*", seed=0):
    """Return the file and the offset that were announced, or None."""
    hits = []
    folder = Path("data")
    damage_file(folder, data_files(folder), FileDamage(0, how, file, seed), lambda *hit: hits.append(hit))
    return hits[0] if hits else None


@pytest.fixture(autouse=True)
def log():
    Path("data/wal").mkdir(parents=True)
    Path("data/unused").write_bytes(bytes(100))
    Path("data/wal/1.log").write_bytes(CONTENT)
    return Path("data/wal/1.log")


@pytest.mark.thorough
def test_a_flip_changes_one_bit_of_the_used_part(log):
    offsets = set()
    for seed in range(30):
        name, offset = damage("flip", seed=seed)
        assert log.read_bytes() == CONTENT[:offset] + bytes([CONTENT[offset] ^ 1]) + CONTENT[offset + 1 :]
        assert damage("flip", seed=seed) == (name, offset)
        offsets.add(offset)
    assert offsets == set(range(70_000, 70_004))


def test_a_truncation_loses_used_bytes(log):
    _, offset = damage("truncate")
    assert 70_000 <= log.stat().st_size == offset < 70_004


@pytest.mark.parametrize(
    ("file", "is_hit"), [("1.log", True), ("wal/*", True), ("**/*.log", True), ("log", False), ("unused", False)]
)
def test_a_pattern_chooses_among_the_files_with_data(log, file, is_hit):
    assert bool(damage("remove", file)) == is_hit != log.exists()


def test_no_link_leads_the_damage_out_of_the_folder(log):
    Path("outside").mkdir()
    precious = log.rename("outside/precious").absolute()
    Path("data/file").symlink_to(precious)
    Path("data/folder").symlink_to(precious.parent)
    assert damage("flip") is None
    Path("data/second-name").hardlink_to(precious)
    assert damage("flip") is None
