"""A job fails in one checkout, which is then deleted. Its results must work in another one."""

import itertools
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from chaosctl.experiment.load import load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import BadInput
from tests.cli.ci_results import FAILING_EXPERIMENT, PASSING_EXPERIMENT, red_suites
from tests.cli.commands import run_chaosctl, write
from tests.reports.printed import suggested_commands

EXAMPLES = Path(__file__).parents[2] / "examples"

CONSTANT_IDS = """
from pathlib import Path
from chaosctl import Message, Pattern, Role

Path("imported").touch()

class Generate(Message):
    pass

class GenerateOk(Message):
    id: str

class Constant(Role):
    async def on_generate(self, generate: Generate) -> None:
        await self.reply(generate, GenerateOk(id="same"))

IDS = Pattern(name="ids", summary="IDs", roles={"ids": Constant}, workloads=("unique-ids",), checks=("unique-ids",))
"""

PROJECT = {
    "chaos/a.toml": PASSING_EXPERIMENT,
    "chaos/b.toml": FAILING_EXPERIMENT,
    "chaos/c.toml": PASSING_EXPERIMENT.replace("good", "last"),
    "ids.py": CONSTANT_IDS,
    "own/ids.toml": 'duration = "300ms"\nsystem = { pattern = "../ids.py", nodes = 1 }\nworkload.rate = 20',
}


@pytest.fixture(autouse=True)
def go_to_laptop(tmp_path, monkeypatch):
    """Start in the runner's checkout. Return a function that replaces it by a copy, as an artifact would have it."""
    runner, laptop = tmp_path / "runner", tmp_path / "my laptop"
    runner.mkdir()
    monkeypatch.chdir(runner)
    write(PROJECT)

    def go():
        shutil.copytree(runner, laptop, ignore=shutil.ignore_patterns("results", "imported"))
        shutil.copytree("results", laptop / "download", ignore=shutil.ignore_patterns(".*"), copy_function=shutil.copy)
        monkeypatch.chdir(laptop)
        shutil.rmtree(runner)

    return go


def repeat_command(output):
    [command] = [command for command in suggested_commands(output) if command.startswith(("run ", "sweep "))]
    return command


def history_in(experiment):
    return Path(experiment, "latest/history.jsonl").read_bytes()


@pytest.mark.conformance
@pytest.mark.parametrize("commands", [["chaos"], ["chaos/a.toml chaos/c.toml", "chaos/b.toml"]])
def test_a_download_stays_red_whatever_the_times_of_its_files(commands, go_to_laptop):
    for files in commands:
        run_chaosctl(f"run --simulate {files}", exit_code=int(files == commands[-1]))
    go_to_laptop()
    for files in itertools.permutations(Path("download").glob("*/2*/run.json")):
        for time_s, file in enumerate(files):
            os.utime(file, (time_s, time_s))
        assert "FAIL  bad" in run_chaosctl("report --results download").splitlines()[0]
    run_chaosctl("check --results download", exit_code=1)
    run_chaosctl("report --results download --junit junit.xml")
    assert red_suites("junit.xml").count(True) == 1


@pytest.mark.thorough
def test_a_report_keeps_the_caret_of_an_input_error_below_its_place():
    write({"typo.toml": 'duration = "1s"\nsystem.pattern = "rafft"'})
    run_chaosctl("run --simulate chaos/a.toml")
    with pytest.raises(BadInput):
        run_chaosctl("run --simulate typo.toml chaos/a.toml")
    source, carets = (line for line in run_chaosctl("report").splitlines() if " | " in line)
    assert source.index('"rafft"') == carets.index("^")


@pytest.mark.conformance
@pytest.mark.processes
def test_a_download_stays_red_if_a_program_did_not_start(go_to_laptop):
    write({"dead.toml": 'duration = "1s"\nsystem = { command = ["false"], nodes = 1 }\nworkload.kind = "echo"'})
    run_chaosctl("run dead.toml chaos/a.toml", exit_code=3)
    go_to_laptop()
    assert "dead.toml has no verdict" in run_chaosctl("check --results download", exit_code=3)


@pytest.mark.thorough
def test_the_summary_begins_with_the_failure_and_folds_each_pass(monkeypatch):
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    run_chaosctl("run --simulate chaos", exit_code=1)
    failure, *passes = Path("summary.md").read_text(encoding="utf-8").split("<details><summary>✓ ")
    assert "chaosctl run --simulate --seed 1 chaos/b.toml" in failure
    assert ["chaosctl run" in each for each in passes] == [False, False]


@pytest.mark.thorough
@pytest.mark.processes
def test_own_code_is_found_in_the_new_checkout_but_not_trusted(go_to_laptop, monkeypatch):
    git = "git init -q && git -c user.name=a -c user.email=a@b commit -q --allow-empty -m a && git rev-parse HEAD"
    commit = subprocess.check_output(["/bin/sh", "-c", git], text=True)
    run_chaosctl("run --simulate own --set workload.rate=40", exit_code=1)
    go_to_laptop()
    monkeypatch.chdir("chaos")

    report = run_chaosctl("report ../download/ids")
    assert commit.strip() in report
    for command in ("check", "replay", "shrink"):
        with pytest.raises(BadInput, match=r"my laptop.*you have never run"):
            run_chaosctl(f"{command} ../download/ids")
    assert not Path("imported").exists()

    run_chaosctl(repeat_command(report), exit_code=1)
    assert history_in("results/ids") == history_in("../download/ids")
    run_chaosctl("check ../download/ids", exit_code=1)
    run_chaosctl("shrink ../download/ids --limit 2")


@pytest.mark.conformance
@pytest.mark.processes
def test_a_real_program_is_repeated_until_it_fails(go_to_laptop):
    counter = (EXAMPLES / "unique-ids/counter.py").read_text()
    write({"node/counter.py": counter.replace("count += 1", "count = 1")})
    system = 'system = { command = ["python3", "counter.py"], nodes = 1 }'
    workload = 'workload = { kind = "unique-ids", timeout = "30s" }'
    write({"node/e.toml": f'duration = "1s"\ngrace = "0s"\n{system}\n{workload}'})
    command = repeat_command(run_chaosctl("run node/e.toml --seed 5", exit_code=1))
    go_to_laptop()
    assert command.startswith("sweep --until-fail --first-seed 5")
    run_chaosctl(command, exit_code=1)


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("example", ["echo/echo.toml", "kvd/kvd.toml", "chain/chain.toml"])
def test_a_saved_experiment_equals_the_file_of_the_new_checkout(example, go_to_laptop):
    shutil.copytree((EXAMPLES / example).parent, Path(example).parent)
    not_a_file = f'description="{Path.cwd()}/health"'

    def planned():
        return load_plan(Path(example), seed=1, overrides=[not_a_file], simulate=None).experiment

    write({"results/saved.toml": dump(planned(), portable=True)})
    go_to_laptop()
    assert dump(load_file("download/saved.toml", catalogue())) == dump(planned())


@pytest.mark.parametrize("note", ["3", '{ folder = "/a" }', '{ folder = "/a", paths = ["/b"] }'])
def test_a_damaged_note_of_the_checkout_is_bad_input(note):
    write({"saved.toml": f"{PASSING_EXPERIMENT}generated.checkout = {note}"})
    with pytest.raises(BadInput, match=r"saved.toml:7.*generated.checkout"):
        load_file("saved.toml", catalogue())
