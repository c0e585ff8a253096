"""The design reviews that ship with chaosctl, and how the commands for experiments treat them."""

import json
from pathlib import Path

import pytest

from chaosctl.experiment import library
from tests.cli.commands import chaosctl, run_chaosctl

REVIEWS = [name for name in library.built_in_names() if library.is_review(name)]


@pytest.mark.thorough
@pytest.mark.parametrize(("name", "file"), [("review", "store.toml"), ("review/checkout", "checkout.toml")])
def test_new_writes_a_valid_review_and_names_the_command_that_runs_it(name, file):
    assert f"chaosctl compare {file}" in run_chaosctl(f"new {name}")
    assert "review/" not in Path(file).read_text()
    run_chaosctl(f"validate {file}")


@pytest.mark.thorough
def test_a_run_of_a_folder_skips_a_review_and_says_so_but_validate_reads_it():
    run_chaosctl("new review/checkout")
    run_chaosctl("new single/crash")

    assert "checkout.toml: skipped" in run_chaosctl("run --simulate .")
    assert "skipped" not in run_chaosctl("validate checkout.toml .").replace("results: skipped", "")


def test_list_finds_the_reviews():
    listed = run_chaosctl("list experiments")
    assert [name for name in REVIEWS if name.partition("/")[2] not in listed] == []


@pytest.mark.conformance
@pytest.mark.parametrize("name", REVIEWS)
def test_every_value_of_a_shipped_review_is_known_and_bounded(name):
    document = json.loads(chaosctl(f"compare {name} --json").stdout)
    cells = [cell for design in document["designs"] for cell in design["cells"]]
    assert len(cells) >= 16
    for cell in cells:
        estimates = [cell["bad_minutes"], cell["lost_writes"], *(harm["seconds"] for harm in cell["harms"])]
        assert cell["verdict"] != "unknown", cell
        assert all(estimate and estimate["high"] is not None for estimate in estimates), cell
