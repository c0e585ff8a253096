"""An unwritable or full results folder gives a clear error and exit code 3. Partial results stay readable."""

import os
import shlex
import subprocess
import sys

import pytest

from chaosctl.support.errors import ExitCode
from tests.conftest import HANG_TIMEOUT_S
from tests.runner.misbehaving import FLOOD_LINE, FLOOD_LINES
from tests.runner.runtimes.leftovers import MARK_VARIABLE, wait_for_leftovers
from tests.runner.whole_program import echo_experiment

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

UNSHARED_SHELL = ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c"]
CHAOSCTL = f"{shlex.quote(sys.executable)} -m chaosctl"


@pytest.fixture
def run_with_tmpfs(program):
    """Return a function that runs a shell script with a private tmpfs mounted on `results`."""
    (program.folder / "results").mkdir()

    def run(options, script):
        mount = f"mount -t tmpfs -o {options} tmpfs results"
        trial_mount = subprocess.run([*UNSHARED_SHELL, mount], cwd=program.folder, capture_output=True, check=False)
        if trial_mount.returncode != 0:
            pytest.skip("this machine forbids mounts in user namespaces")

        environment = os.environ | {MARK_VARIABLE: program.mark}
        command = [*UNSHARED_SHELL, f"{mount} && {{ {script}\n}}"]
        result = subprocess.run(
            command,
            cwd=program.folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=HANG_TIMEOUT_S,
            check=False,
        )
        assert wait_for_leftovers(program.mark, timeout_s=0) == []
        return result

    return run


@pytest.mark.conformance
@pytest.mark.linux
def test_a_read_only_results_folder_is_named_before_anything_starts(program, run_with_tmpfs):
    file = program.write(echo_experiment("correct"))
    result = run_with_tmpfs("ro", f"{CHAOSCTL} run {file}")
    assert result.returncode == ExitCode.RUN_ERROR
    assert result.stderr == "results/correct cannot be written: Read-only file system. Choose another directory.\n"
    assert result.stdout == ""


@pytest.mark.conformance
def test_a_file_in_the_place_of_the_results_folder_is_named(program):
    (program.folder / "results").write_text("not a folder")
    result = program.run("run", program.write(echo_experiment("correct")))
    assert result.returncode == ExitCode.RUN_ERROR
    assert result.stderr == "results/correct cannot be written: Not a directory. Choose another directory.\n"


@pytest.mark.conformance
@pytest.mark.linux
def test_a_full_disk_ends_the_run_and_leaves_it_readable(program, run_with_tmpfs):
    file = program.write(echo_experiment("correct", duration="60s"))
    result = run_with_tmpfs("size=192k", f"{CHAOSCTL} run {file}; echo exit $?; {CHAOSCTL} report")
    assert "No space left on device" in result.stderr
    assert "Traceback" not in result.stderr
    assert result.stdout.startswith("exit 3\n")
    assert "NO VERDICT" in result.stdout
    assert result.returncode == 0


@pytest.mark.conformance
@pytest.mark.linux
def test_a_disk_filled_by_stderr_ends_the_run_cleanly(program, run_with_tmpfs):
    file = program.write(echo_experiment("flood-stderr", duration="60s"))
    result = run_with_tmpfs("size=192k", f"{CHAOSCTL} run {file}; echo exit $?")
    assert "No space left on device" in result.stderr
    assert "Traceback" not in result.stderr
    assert result.stdout == "exit 3\n"


@pytest.mark.linux
def test_a_full_stdout_is_a_run_error():
    with open("/dev/full", "w") as full:
        command = [sys.executable, "-m", "chaosctl", "list"]
        result = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert result.stderr.startswith("Standard output cannot be used: No space left on device.")
    assert result.returncode == ExitCode.RUN_ERROR


@pytest.mark.conformance
@pytest.mark.linux
def test_a_search_into_a_read_only_folder_is_a_run_error(run_with_tmpfs):
    result = run_with_tmpfs("ro", f"{CHAOSCTL} shrink two-phase-commit/no-termination-protocol --results results")
    assert "Read-only file system" in result.stderr
    assert "Traceback" not in result.stderr
    assert result.returncode == ExitCode.RUN_ERROR


@pytest.mark.conformance
def test_a_flood_of_output_does_not_grow_the_runners_memory(program):
    quiet_bytes = measure_peak_bytes(program, echo_experiment("correct", duration="500ms"))
    flooded_bytes = measure_peak_bytes(program, echo_experiment("flood", "n2", duration="500ms"))

    output_bytes = FLOOD_LINES * len(FLOOD_LINE)
    assert flooded_bytes - quiet_bytes < output_bytes / 10


def measure_peak_bytes(program, text):
    """Return the most memory that any process of a run used."""
    process = program.start("run", "--quiet", program.write(text))
    process.stdout.read()
    process.stderr.read()
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    assert process.returncode == ExitCode.PASSED
    return usage.ru_maxrss * (1024 if os.uname().sysname == "Linux" else 1)  # Linux counts in KiB.
