"""A damaged results folder is never a pass, and `check` exits as its report says."""

import hashlib
import json
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from chaosctl.recording.files import folder as layout
from chaosctl.support.errors import BadInput, ExitCode
from tests.cli.commands import chaosctl, stdout_of, write

OUTAGE = """duration = "500ms"
grace = "200ms"
seed = 1
system.pattern = "single"
workload.rate = 20
faults = [{ kind = "crash", target = "n1", at = "100ms", duration = "300ms" }]
expect.thresholds = ["downtime < 100ms"]
"""

LENIENT = "--set expect.thresholds[0].max=1s"

FILES = ("experiment.toml", "run.json", "metrics.json", "verdict.json", "digests.json", *layout.LOG_FILES)


def record(options="", exit_code=ExitCode.REGRESSED):
    write({"e.toml": OUTAGE})
    return Path(json.loads(stdout_of(f"run --simulate e.toml --json {options}", exit_code))["folder"])


def assert_is_no_pass(run):
    assert isinstance(chaosctl(f"check {run}").exception, BadInput)
    report = chaosctl(f"report {run}")
    assert isinstance(report.exception, BadInput) or "NO VERDICT" in report.stdout
    assert "PASS" not in report.stdout


@pytest.mark.thorough
@pytest.mark.parametrize("name", FILES)
def test_a_run_that_passed_does_not_pass_with_a_file_that_is_cut_foreign_or_lost(name):
    other = record(f"{LENIENT} --set faults[0].duration=200ms --seed 2", ExitCode.PASSED)
    run = record(LENIENT, ExitCode.PASSED)
    content = (run / name).read_bytes()
    without_last_line = content[: content.rstrip().rfind(b"\n") + 1]

    for damaged in (without_last_line, (other / name).read_bytes()):
        (run / name).write_bytes(damaged)
        assert_is_no_pass(run)
    (run / name).unlink()
    assert_is_no_pass(run)

    (run / name).write_bytes(content)
    assert "PASS" in stdout_of(f"check {run}")


@pytest.mark.thorough
def test_the_digests_are_those_of_sha256sum_and_hold_in_a_copy():
    copy = shutil.copytree(record(), Path("download"))
    digests = json.loads((copy / "digests.json").read_text())
    names = {*FILES, "controls.json"} - {"digests.json"}
    assert digests == {name: hashlib.sha256((copy / name).read_bytes()).hexdigest() for name in names}
    assert "differs" not in stdout_of(f"check {copy}", ExitCode.REGRESSED)


@pytest.mark.thorough
def test_the_advice_for_a_foreign_verdict_brings_back_the_true_one():
    passed, run = record(LENIENT, ExitCode.PASSED), record()
    shutil.copy(passed / "verdict.json", run)
    error = str(chaosctl(f"report {run}").exception)
    assert error.startswith(f"{run / 'verdict.json'}:1")

    stdout_of(error.partition("run: chaosctl ")[2], ExitCode.REGRESSED)
    assert "FAIL" in stdout_of(f"report {run}")


@pytest.mark.thorough
def test_check_says_when_other_limits_change_the_verdict_and_can_save_it():
    run = record()
    notice = 'This differs from the recorded verdict, which was "fail" with exit code 1.'
    assert notice in stdout_of(f"check {run} {LENIENT}")
    assert json.loads(stdout_of(f"check {run} {LENIENT} --json"))["verdict"]["verdict"] == "pass"

    assert notice in stdout_of(f"check {run} {LENIENT} --write")
    assert "PASS" in stdout_of(f"report {run}")
    assert 'which was "pass"' in stdout_of(f"check {run}", ExitCode.REGRESSED)


class Killed(BaseException):
    """Ends a command at one of its writes."""


@pytest.mark.conformance
def test_a_run_that_is_killed_before_any_of_its_writes_can_be_read_and_is_no_pass(monkeypatch):
    write({"e.toml": OUTAGE})
    replace = Path.replace
    writes_left = 0

    def replace_until_killed(path, target):
        nonlocal writes_left
        writes_left -= 1
        if writes_left < 0:
            raise Killed
        return replace(path, target)

    monkeypatch.setattr(Path, "replace", replace_until_killed)
    exit_codes = set()
    for write_count in range(20):
        shutil.rmtree("results", ignore_errors=True)
        writes_left = write_count
        with suppress(Killed):
            chaosctl("run --simulate e.toml -q")
            chaosctl("check --write")
        if writes_left >= 0:
            break
        if Path("results/e/latest/run.json").exists():
            assert "PASS" not in stdout_of("report")
            exit_codes.add(chaosctl("check").exit_code)
    assert writes_left >= 0, "the last attempt was not killed"
    assert exit_codes == {ExitCode.UNKNOWN, ExitCode.REGRESSED}


@pytest.mark.thorough
@pytest.mark.processes
def test_check_fails_a_run_that_is_worse_than_its_baseline_even_if_the_comparison_is_lost():
    election = 'duration = "1s"\ngrace = "1s"\nseed = 1\nsystem.pattern = "raft-election"\nworkload.rate = 5\n'
    write({"e.toml": election + 'faults = [{ kind = "crash", target = "leader", at = "400ms" }]'})
    stdout_of("run --simulate --save-baseline e.toml")
    stdout_of("run --simulate --baseline e.toml --set system.options.election_timeout_min=200ms", ExitCode.REGRESSED)
    assert "FAIL" in stdout_of("check", ExitCode.REGRESSED)

    Path("results/e/latest/baseline.json").unlink()
    assert_is_no_pass("results/e/latest")
