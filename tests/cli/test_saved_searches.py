"""`chaosctl report` finds a search that has recorded no run, in every format."""

import csv
import json
import shutil
from pathlib import Path

import pytest

from tests.cli.ci_results import FAILING_EXPERIMENT, PASSING_EXPERIMENT, is_red
from tests.cli.commands import chaosctl, run_chaosctl, stdout_of, write
from tests.search.inline_pool import InlinePool

SAME_NAME_FAILING = FAILING_EXPERIMENT.replace("bad", "good")


@pytest.fixture(autouse=True)
def _no_workers(monkeypatch):
    monkeypatch.setattr("chaosctl.search.seed_job.simulation_pool", lambda *_arguments: InlinePool())


def sweep(text, file="good.toml"):
    write({file: text})
    return chaosctl(f"sweep {file} --seeds 2 --json")


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("name", ["", "good", "results/good/sweep"])
@pytest.mark.parametrize("has_failed_before", [False, True])
def test_a_sweep_that_passed_is_found_in_every_format(name, has_failed_before):
    if has_failed_before:
        sweep(SAME_NAME_FAILING)
    printed = json.loads(sweep(PASSING_EXPERIMENT).stdout)

    assert stdout_of(f"report {name}").startswith("✓ PASS")
    assert stdout_of(f"report {name} --markdown").startswith("## ✓ PASS")
    assert json.loads(stdout_of(f"report {name} --json")) == printed
    rows = list(csv.DictReader(stdout_of(f"report {name} --csv").splitlines()))
    assert {(row["verdict"], row["caveat"]) for row in rows} == {("pass", "median")}
    assert {float(row["value"]) for row in rows if row["metric"] == "availability"} == {1}
    _junit, page, _index = stdout_of(f"report {name} --html --junit j.xml").split()
    assert "<title>PASS: good" in Path(page).read_text(encoding="utf-8")
    assert not is_red("j.xml")


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("failing", ["run --simulate", "sweep --seeds 2"])
def test_a_sweep_that_passed_hides_no_earlier_failure_of_another_experiment(failing):
    write({"bad.toml": FAILING_EXPERIMENT})
    chaosctl(f"{failing} bad.toml")
    sweep(PASSING_EXPERIMENT)

    assert "bad" in stdout_of("report")
    run_chaosctl("report --junit j.xml")
    assert is_red("j.xml")


@pytest.mark.thorough
def test_a_sweep_is_found_after_its_run_was_deleted_and_gives_way_to_a_later_run():
    sweep(SAME_NAME_FAILING)
    shutil.rmtree(Path("results/good/latest").resolve())
    assert json.loads(stdout_of("report good --json"))["failed"] == 2

    write({"good.toml": PASSING_EXPERIMENT})
    run_chaosctl("run --simulate good.toml --seed 7")
    for name in ("", "good"):
        assert json.loads(stdout_of(f"report {name} --json"))["seed"] == 7


@pytest.mark.thorough
def test_a_comparison_is_found():
    write({"good.toml": PASSING_EXPERIMENT})
    printed = json.loads(stdout_of("compare good.toml --vary workload.rate=20,30 --seeds 1 --json"))
    for name in ("", printed["folder"]):
        assert json.loads(stdout_of(f"report {name} --json")) == printed
        for options in ("", "--markdown", "--csv", "--html", "--junit j.xml"):
            run_chaosctl(f"report {name} {options}")


def test_a_killed_sweep_says_that_it_can_be_resumed():
    write({"results/good/sweep/seeds-0123.jsonl": "\n{}"})
    for words in ("report", "report good", "report --html"):
        assert "resume" in chaosctl(words).stderr
    assert "resume" in Path("results/index.html").read_text(encoding="utf-8")
