"""`--dask` for real processes gives one result in one folder, even if a worker is killed."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from chaosctl.recording.files.origin import read_origin
from chaosctl.support.errors import ExitCode
from chaosctl.support.process_tree import parent_of
from tests.applications.search.till import (
    CHAOSCTL,
    assert_is_whole,
    chaosctl,
    exploring,
    instances,
    processes,
    result_of,
    wait_for_line,
    write_till,
)
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.conformance, pytest.mark.timeout(900)]

SHORT_RUN = [
    "--set=duration=1s",
    "--set=grace=500ms",
    '--set=faults=[{ kind = "crash", target = "api", at = "300ms" }]',
]


@pytest.fixture
def cluster(distributed, monkeypatch):
    """Yield a cluster of two workers in the test's folder. A killed one does not come back."""
    Path(".temporary").mkdir()
    monkeypatch.setenv("TMPDIR", str(Path(".temporary").absolute()))
    options = {"n_workers": 2, "threads_per_worker": 1, "dashboard_address": None, "silence_logs": 50}
    with distributed.LocalCluster(processes=True, **options) as cluster:
        for nanny in cluster.workers.values():
            nanny.auto_restart = False
        yield cluster


def kill_a_worker():
    os.kill(parent_of(instances()[0]), signal.SIGKILL)


def assert_nothing_stays():
    wait_until(lambda: not (instances() or processes("planted_till") or list(Path(".temporary").glob("chaosctl-*"))))


def test_the_trials_of_a_killed_worker_run_again(cluster):
    write_till()
    with exploring("--dask", cluster.scheduler_address, "--only=pay") as process:
        wait_for_line(process, "suspect")
        kill_a_worker()
        result = result_of(process)
    assert_is_whole(result)
    assert "An instance of the application was lost" in result["remarks"][0]
    assert chaosctl("report", "--html", "--junit", "junit.xml").returncode == ExitCode.PASSED
    assert_nothing_stays()


def test_the_run_of_a_killed_worker_runs_again(cluster):
    write_till()
    shutil.copy("till.toml", "other.toml")
    command = [
        *CHAOSCTL,
        "run",
        "till.toml",
        "other.toml",
        "--json",
        "--all",
        "--dask",
        cluster.scheduler_address,
        *SHORT_RUN,
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        wait_until(lambda: processes("planted_till"))
        kill_a_worker()
        documents = [json.loads(line) for line in process.stdout]
    codes = [json.loads(file.read_text())["exit_code"] for file in Path("results").glob("till/*Z-*/verdict.json")]
    assert len(documents) == len(codes) == 2
    assert process.returncode == ExitCode.worst(list(map(ExitCode, codes))) != ExitCode.RUN_ERROR
    assert_nothing_stays()


def test_the_jobs_end_with_a_killed_command(cluster):
    write_till()
    with exploring("--dask", cluster.scheduler_address) as process:
        wait_for_line(process, "suspect")
        process.kill()
    assert_nothing_stays()


@pytest.mark.linux
def test_a_worker_says_what_it_lacks_and_gets_no_secret(cluster, monkeypatch):
    def error_of(*arguments, **variables):
        process = chaosctl(*arguments, "--dask", cluster.scheduler_address, **variables)
        assert process.returncode == ExitCode.BAD_INPUT, process.stderr
        assert "the worker tcp://" in process.stderr
        assert not list(Path().rglob("run.json"))
        return process.stderr

    write_till()
    Path("bin").mkdir()
    Path("bin/only-here").symlink_to(shutil.which("true"))
    path = f"{Path('bin').absolute()}{os.pathsep}{os.environ['PATH']}"
    assert "only-here" in error_of("run", "till.toml", '--set=system.services.bank.start=["only-here"]', PATH=path)
    assert "only-here" in error_of("explore", "till.toml", '--set=workload.scenario=["only-here"]', PATH=path)

    option = "--set=system.services.api.environment.PASSWORD=hunter22"
    assert "CHAOSCTL_SECRET_PASSWORD is not set" in error_of("explore", "till.toml", option)
    assert "WORD is not set" in error_of("explore", "till.toml", option.replace("hunter22", '"${WORD}"'), WORD="x")

    # Through this link, the command and the workers see different folders, as on two machines.
    monkeypatch.chdir("bin")
    write_till(OTHER="version")
    assert "differs from the file" in error_of("explore", "/proc/self/cwd/till.toml")
    Path("../till.toml").unlink()
    assert "no such file" in error_of("explore", "/proc/self/cwd/till.toml")


def test_a_run_remembers_its_baseline_so_that_no_plain_run_can_replace_it(cluster):
    command = [*CHAOSCTL, "run", "single/crash", "--baseline", "--dask", cluster.scheduler_address]
    subprocess.run(command, check=False)
    assert read_origin(Path("results/single-crash/latest")).options == ("--baseline",)
