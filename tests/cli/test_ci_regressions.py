"""The job that docs/ci.md recommends fails the regressions in its table, and no harmless commit."""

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

FAILS_ONE_IN_50 = """await asyncio.sleep(WORK_S)
            self.request_count = getattr(self, "request_count", 0) + 1
            if self.request_count % 50 == 0:
                return 500, ''"""

# Each commit replaces one text of the store with another. The third entry is what the job must say.
COMMITS = {
    "harmless": ("WORK_S = 0.02", "WORK_S = 0.025", "1 passed"),
    "stale-reads": ('return 503, ""', 'return self.read(path) if method == "GET" else (503, "")', "✗ linearizable"),
    "early-acknowledgement": (
        "if await self.commit(changes)",
        "if await self.commit(changes) or changes",
        "✗ lineariz",
    ),
    "no-fsync": ("os.fsync(self.log.fileno())", "", "acknowledged write"),
    "no-draining": ("while self.in_flight:", "while False:", "✗ dropped"),
    "errors": ("await asyncio.sleep(WORK_S)", FAILS_ONE_IN_50, "✗ availability"),
    "slower-failover": ("ELECTION_TIMEOUT_S = 0.7", "ELECTION_TIMEOUT_S = 1.05", "(?i)downtime"),
    "tripled-latency": ("WORK_S = 0.02", "WORK_S = 0.11", "(?i)latency"),
}


def create_project(folder):
    [recommended] = re.findall(r'```text\n(plan = "quick".*?)```', PAGE.read_text("utf-8"), re.DOTALL)
    (folder / "chaos").mkdir()
    (folder / "chaos/store.toml").write_text(recommended + SERVICE)
    shutil.copy(Path(__file__).with_name("replicated_store.py"), folder / "chaos/store.py")


def run_job(project, option):
    """Return the exit code and the output. Skips the test if this machine is too busy, or cannot cut the power."""
    command = [sys.executable, "-m", "chaosctl", "run", option, "chaos"]
    job = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)
    output = job.stdout + job.stderr
    if re.search(r"the\s+power\s+cut:(?!\s+no\s+node)", output):
        pytest.skip("this machine cannot cut the power of a disk")
    skip_if_undecided(job.returncode, output)
    return job.returncode, output


def skip_if_undecided(exit_code, output):
    if exit_code == 4 and re.search(r"machine\s+was|idle\s+machine", output):
        assert machine.was_busy(), f"chaosctl blames a machine that was idle.\n{output}"
        pytest.skip("the machine was busy")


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


@pytest.mark.parametrize(
    ("example", "broken", "fixed"),
    [
        ("records", "notes.toml", "log-deletes.toml"),
        ("service", "kvd.toml", "majority.toml"),
        ("election", "election.toml", "check-quorum.toml"),
    ],
)
def test_the_quick_plan_finds_the_bug_of_an_example_and_passes_its_fix(example, broken, fixed):
    assert CliRunner().invoke(app, ["new", example]).exit_code == 0
    for file, expected in ((broken, 1), (fixed, 0)):
        job = CliRunner().invoke(app, ["run", file, "--set", "plan=quick"])
        assert job.exit_code == expected, job.output


def test_without_root_and_fuse_the_job_says_that_it_has_not_cut_the_power(tmp_path, monkeypatch):
    create_project(tmp_path)
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setattr("chaosctl.services.disk.power_cut.find_program", lambda _name: "")
    job = CliRunner().invoke(app, "run chaos")
    skip_if_undecided(job.exit_code, job.output)
    assert re.search(r"the\s+power\s+cut:.*fuse3", job.output, re.DOTALL), job.output


def test_the_job_says_if_its_power_cut_would_miss_the_data(tmp_path):
    create_project(tmp_path)
    store = tmp_path / "chaos/store.py"
    store.write_text(store.read_text().replace('Path(data, "log")', f"Path({str(tmp_path)!r}, number)"))
    _, output = run_job(tmp_path, "--all")
    assert "no node has stored anything in {data}" in " ".join(output.split())
