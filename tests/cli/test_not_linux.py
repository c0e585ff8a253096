"""Simulation, checks and reports need nothing of Linux or Unix. What does need Linux says so."""

import json
import shutil
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from chaosctl.recording.files.folder import safe_join
from chaosctl.support.errors import BadInput, ExitCode
from chaosctl.support.text import shell_argument
from tests.cli.commands import run_chaosctl
from tests.conftest import SHORT_PAXOS
from tests.runner.whole_program import Program

SERVICE = Path(__file__).parents[2] / "examples" / "kvd" / "kvd.toml"


@pytest.fixture
def chaosctl(tmp_path):
    """Return a function that runs the CLI in a subprocess, in which not_linux.py hides what other systems lack."""
    shutil.copy(Path(__file__).with_name("not_linux.py"), tmp_path / "sitecustomize.py")
    return partial(Program(tmp_path).run, PYTHONPATH=str(tmp_path))


@pytest.mark.conformance
@pytest.mark.processes
def test_all_that_simulates_works(chaosctl):
    name = "paxos/no-fault"
    for command in (
        f"run --simulate {name}",
        "check",
        "report --html --junit junit.xml",
        f"sweep {name} --seeds 1 --workers 1",
        f"compare {name} --seeds 1 --vary workload.timeout=1s,2s",
        "verify single/no-fault --set system.nodes=1 --set verify={timers=0,operations=2}",
    ):
        result = chaosctl(*command.split())
        assert (result.returncode, result.stderr) == (0, ""), command


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("experiment", ["raft-election/leader-crash", str(SERVICE)], ids=["pattern", "service"])
def test_real_processes_are_refused_in_one_sentence(chaosctl, experiment):
    result = chaosctl("run", experiment)
    [sentence] = result.stderr.splitlines()
    assert sentence.startswith("Real processes need Linux")
    assert (result.returncode, result.stdout) == (ExitCode.UNKNOWN, "")


@pytest.mark.conformance
@pytest.mark.processes
def test_json_is_utf_8_in_another_code_page(chaosctl):
    Path("it.toml").write_text(SHORT_PAXOS.replace("ask", "脑裂"), encoding="utf-8")
    result = chaosctl("run", "--simulate", "--json", "it.toml", PYTHONIOENCODING="cp936")
    assert "脑裂" in json.loads(result.stdout)["folder"]


@pytest.fixture
def paths_of_windows(monkeypatch):
    for module in ("support.text", "recording.files.folder"):
        monkeypatch.setattr(f"chaosctl.{module}.sys", SimpleNamespace(platform="win32"))


@pytest.mark.usefixtures("paths_of_windows")
@pytest.mark.parametrize(
    ("argument", "quoted"),
    [
        (r"D:\results\脑裂", r"D:\results\脑裂"),
        ("my results\\", r'"my results\\"'),
        ("a&b", '"a&b"'),
        ('limits=["downtime < 2s"]', '"limits=[""downtime < 2s""]"'),
        ("", '""'),
    ],
)
def test_arguments_are_quoted_for_cmd(argument, quoted):
    assert shell_argument(argument) == quoted


@pytest.mark.usefixtures("paths_of_windows")
@pytest.mark.parametrize("name", [r"..\secret", "D:secret"])
def test_a_name_in_the_results_cannot_leave_its_folder_on_windows(name):
    with pytest.raises(BadInput, match="outside"):
        safe_join(Path("results"), name)


@pytest.mark.thorough
@pytest.mark.usefixtures("paths_of_windows")
def test_the_latest_run_is_known_without_a_link():
    Path("it.toml").write_text(SHORT_PAXOS)
    for seed in (1, 2):
        assert "chaosctl report ask" in run_chaosctl(f"run --simulate it.toml --seed {seed}")

    assert not Path("results/ask/latest").is_symlink()
    assert "seed 2" in run_chaosctl("report results/ask/latest")
