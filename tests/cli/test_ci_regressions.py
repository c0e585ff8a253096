"""The schedules that docs/ci.md recommends fail the bugs of real services, and no harmless commit."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from tests import machine

pytestmark = [pytest.mark.conformance, pytest.mark.processes, pytest.mark.linux, pytest.mark.timeout(1200)]

PAGE = Path(__file__).parents[2] / "docs/ci.md"

SERVICE = f"""
[system]
nodes = 3

[system.service]
start = ['{sys.executable}', "store.py", "{{number}}", "{{data}}", "{{listen:80}}", "{{listen:70}}", "{{peers:70}}"]
ready = "http://{{listen:80}}/health"
leader = {{ get = "/leader" }}
operations.read = {{ get = "/kv/{{key}}", missing = 404, refused = [503] }}
operations.write = {{ put = "/kv/{{key}}", body = "{{value}}", refused = [503] }}
"""

# Each commit replaces one text of the store with another. The third entry is what the job must say.
COMMITS = {
    "harmless": ("WORK_S = 0.02", "WORK_S = 0.025", "1 passed"),
    "slower-failover": ("ELECTION_TIMEOUT_S = 0.7", "ELECTION_TIMEOUT_S = 1.05", "(?i)downtime"),
    "no-fsync": ("os.fsync(self.log.fileno())", "", "acknowledged write"),
}


def schedule_that_begins_with(words):
    [schedule] = re.findall(rf"```text\n({words}.*?)```", PAGE.read_text("utf-8"), re.DOTALL)
    return schedule


def create_project(folder):
    recommended = schedule_that_begins_with("# For a service with a `leader` request")
    (folder / "chaos").mkdir()
    (folder / "chaos/store.toml").write_text(recommended + SERVICE)
    shutil.copy(Path(__file__).with_name("replicated_store.py"), folder / "chaos/store.py")


def run_job(project, option):
    """Return the exit code and the output. Skips the test if this machine is too busy, or cannot cut the power."""
    command = [sys.executable, "-m", "chaosctl", "run", option, "chaos"]
    job = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)
    output = job.stdout + job.stderr
    if job.returncode == 4 and "The power cut cannot be injected" in output:
        pytest.skip("this machine cannot cut the power of a disk")
    if job.returncode == 4 and re.search(r"machine\s+was|idle\s+machine", output):
        assert machine.was_busy(), f"chaosctl blames a machine that was idle.\n{output}"
        pytest.skip("the machine was busy")
    return job.returncode, output


@pytest.fixture(scope="module")
def main_branch(tmp_path_factory):
    project = tmp_path_factory.mktemp("main")
    create_project(project)
    exit_code, output = run_job(project, "--save-baseline")
    assert exit_code == 0, output
    return project


@pytest.mark.xdist_group("recommended-job")  # One worker saves the baseline for all commits.
@pytest.mark.parametrize("commit", COMMITS)
def test_the_recommended_job_fails_exactly_the_regressions(commit, main_branch, tmp_path):
    old, new, finding = COMMITS[commit]
    store = shutil.copytree(main_branch / "chaos", tmp_path / "chaos") / "store.py"
    assert store.read_text().count(old) == 1
    store.write_text(store.read_text().replace(old, new))

    exit_code, output = run_job(tmp_path, "--baseline")

    assert exit_code == (0 if commit == "harmless" else 1), output
    assert re.search(finding, output), output


@pytest.mark.parametrize(("file", "expected"), [("kvd.toml", 1), ("majority.toml", 0)])
def test_the_schedule_without_a_leader_finds_the_bug_of_the_example_and_passes_its_fix(file, expected, tmp_path):
    assert CliRunner().invoke(app, "new service").exit_code == 0
    (tmp_path / "chaos").mkdir()
    shutil.copy("kvd.py", tmp_path / "chaos")
    schedule = schedule_that_begins_with("wait_for_recovery")
    (tmp_path / "chaos" / file).write_text(Path(file).read_text().replace("[system]\n", f"{schedule}[system]\n"))

    exit_code, output = run_job(tmp_path, "--all")

    assert exit_code == expected, output
    assert bool(re.search(r"✗ linearizable", output)) == bool(expected), output


def test_without_root_and_fuse_the_job_stops_with_what_to_install_or_remove(tmp_path, monkeypatch):
    create_project(tmp_path)
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setattr("chaosctl.services.disk.power_cut.find_program", lambda _name: "")
    job = CliRunner().invoke(app, "run chaos")
    assert job.exit_code == 4
    assert "apt-get install fuse3" in job.output
    assert 'remove disk = "lose-unsynced"' in job.output


def test_a_power_cut_that_misses_the_data_is_no_pass(tmp_path):
    create_project(tmp_path)
    store = tmp_path / "chaos/store.py"
    store.write_text(store.read_text().replace('Path(data, "log")', f"Path({str(tmp_path)!r}, number)"))
    exit_code, output = run_job(tmp_path, "--all")
    assert exit_code == 4, output
    assert "could lose no data" in output
