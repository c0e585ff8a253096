"""schemas/names.txt has every documented name, and one may go only with an upgrade step in the changelog."""

import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
sys.path.insert(0, str(ROOT / "scripts"))

import write_names  # noqa: E402
from write_names import NameList  # noqa: E402

SMALL_LIST = NameList(frozenset({"command new", "option new --force", "option run --seed"}), frozenset()).text


@pytest.fixture(scope="module")
def listed():
    return NameList.parse(write_names.LIST.read_text("utf-8"))


@pytest.mark.thorough
def test_each_listed_name_exists_unless_it_is_marked_as_removed(listed):
    existing = write_names.existing_names()
    assert listed.kept - existing == set(), "Users rely on these. To remove them, read scripts/write_names.py."
    assert listed.removed & existing == set()


@pytest.mark.thorough
def test_each_documented_name_is_listed(listed):
    assert write_names.documented_names() - listed.kept == set(), "python scripts/write_names.py"


def test_each_removed_name_has_an_upgrade_step(listed):
    assert listed.removed_without_step((ROOT / "CHANGELOG.md").read_text("utf-8")) == set()


def test_deleting_a_line_removes_no_name_even_with_the_script(tmp_path, monkeypatch):
    shortened = SMALL_LIST.replace("option run --seed\n", "")
    with pytest.raises(ValueError, match="checksum"):
        NameList.parse(shortened)

    file = tmp_path / "names.txt"
    file.write_text(shortened)
    monkeypatch.setattr(write_names, "LIST", file)
    with pytest.raises(SystemExit):
        write_names.main()
    assert file.read_text() == shortened


def test_the_script_adds_names_and_keeps_those_that_the_code_has_lost(tmp_path, monkeypatch):
    file = tmp_path / "names.txt"
    file.write_text(SMALL_LIST)
    monkeypatch.setattr(write_names, "LIST", file)
    monkeypatch.setattr(write_names, "documented_names", lambda: {"metric joy"})
    write_names.main()
    assert NameList.parse(file.read_text()).kept == NameList.parse(SMALL_LIST).kept | {"metric joy"}


@pytest.mark.parametrize(
    ("removed", "changelog", "without_step"),
    [
        (["option run --seed"], "### Upgrade steps\n- Drop `run --seed`.", []),
        (["option run --seed"], "### Upgrade steps\n- Drop `run --seeds` from `run`.", ["option run --seed"]),
        (["option run --seed"], "### Upgrade steps\n### New\n- `run --seed` is faster.", ["option run --seed"]),
        (["command new", "option new --force"], "### Upgrade steps\n- Copy an example instead of `new`.", []),
    ],
)
def test_only_an_upgrade_step_with_its_name_excuses_a_removal(removed, changelog, without_step):
    text = SMALL_LIST
    for name in removed:
        text = text.replace(f"{name}\n", f"removed {name}\n")
    assert NameList.parse(text).removed_without_step(changelog) == set(without_step)
