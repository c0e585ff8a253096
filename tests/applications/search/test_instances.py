"""Several instances of an application give the result of one, whatever happens to them, and leave nothing behind.

planted_till.py explains the application. test_search.py tries many more failures, without processes.
"""

import json
import os
import pty
import random
import re
import shlex
import signal
import socket
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

import chaosctl as api
from chaosctl.applications.records.exploration import read_search
from chaosctl.services.network.addresses import PortReservations
from chaosctl.support.errors import ExitCode
from tests.applications.search.till import (
    CAUSE,
    CHAOSCTL,
    assert_each_trial_ran_once,
    assert_is_whole,
    chaosctl,
    explore,
    exploring,
    instances,
    processes,
    result_of,
    wait_for_line,
    write_till,
)
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.conformance, pytest.mark.timeout(900)]


# One plan for all.


def test_limit_holds_for_all_workers_together_and_a_log_of_the_output_is_no_shared_file():
    write_till()
    command = shlex.join([*CHAOSCTL, "explore", "till.toml", "--json", "--workers=2", "--limit=7"])
    subprocess.run(["sh", "-c", f"{command} > out.json 2> errors.log"], check=False)
    result = json.loads(Path("out.json").read_text())
    assert sum(request["left"] for request in result["requests"]) > 0
    assert result["gaps"] == [f"{result['planned'] - 7} trials did not run, because --limit was reached."]
    assert "Only" not in Path("errors.log").read_text()


def test_time_counts_from_the_first_trial_and_tee_causes_no_fallback():
    write_till()
    command = shlex.join([*CHAOSCTL, "explore", "till.toml", "--workers=2", "--only=ship", "--time=1ms"])
    subprocess.run(["sh", "-c", f"{command} 2>&1 | tee all.log"], check=False, stdout=subprocess.DEVNULL)
    result = json.loads(Path("results/till/latest/explore.json").read_text())
    assert (result["verdict"], result["tried"] in (1, 2)) == ("unknown", True)
    assert "because --time was reached" in result["gaps"][0]
    assert "Only" not in Path("all.log").read_text()


# Instances that fail.


@pytest.mark.parametrize(
    ("moment", "workers", "victim"),
    [("suspect", 2, 0), ("reproduce the suspects", 1, -1)],
)
def test_a_killed_instance_is_replaced(moment, workers, victim):
    write_till()
    with exploring(f"--workers={workers}", "--only=pay") as process:
        wait_for_line(process, moment)
        os.kill(wait_until(instances)[victim], signal.SIGKILL)
        result = result_of(process)
    assert_is_whole(result)
    assert "An instance of the application was lost" in result["remarks"][0]
    assert chaosctl("check").returncode == ExitCode.REGRESSED
    wait_until(lambda: not processes())


def test_an_application_that_a_trial_has_wrecked_is_replaced():
    write_till(WRECK="{data}/wrecked")
    result = explore("--workers=1", "--only=ship", "--limit=3", "--set=recovery_timeout=2s")
    assert result["findings"]
    assert result["tried"] == 3


# Applications that cannot run twice.


def fallback_of(result):
    assert_is_whole(result)
    assert result["workers"] == 1
    (remark,) = (remark for remark in result["remarks"] if remark.startswith("Only 1 instance"))
    return remark


def test_a_fixed_port_is_named():
    ports = PortReservations()
    port = ports.reserve()
    ports.release()
    write_till(FIXED_PORT=port)
    assert f"port {port}" in fallback_of(explore("--workers=3", "--only=pay"))


def test_a_fixed_port_that_looks_like_a_random_one_shows_when_the_second_instance_starts():
    with closing(socket.create_server(("127.0.0.1", 0))) as listener:
        write_till(FIXED_PORT=listener.getsockname()[1])
    assert "another one" in fallback_of(explore("--workers=3", "--only=pay"))


def test_a_shared_file_is_named():
    write_till(JOURNAL="state.db")
    assert "state.db. Put it under {data}" in fallback_of(explore("--workers=2", "--only=pay"))


def test_a_file_that_is_read_only_after_a_fault_leaves_one_instance():
    write_till(SPOOL="calls.log")
    result = explore("--workers=2", "--only=pay")
    assert_is_whole(result)
    assert "calls.log. Put it under {data}" in result["remarks"][0]


def test_a_file_that_nobody_reads_holds_no_instance_back():
    write_till(LOG="state.db")
    result = explore("--workers=2")
    assert_is_whole(result)
    assert read_search(Path(result["folder"])).shared_file.endswith("state.db")
    assert not any("Only" in remark for remark in result["remarks"])


# Interruptions.


def assert_nothing_stays():
    wait_until(lambda: not processes())
    assert not [*Path().rglob("request-*"), *Path("temporary").iterdir()]


@pytest.fixture
def _own_temporary_folder(monkeypatch):
    Path("temporary").mkdir()
    monkeypatch.setenv("TMPDIR", str(Path("temporary").absolute()))


@pytest.mark.usefixtures("_own_temporary_folder")
@pytest.mark.parametrize(
    ("moment", "number"), [("Starting the application", signal.SIGINT), ("reproduce the suspects", signal.SIGKILL)]
)
def test_nothing_stays_after_a_signal_at_any_moment(moment, number):
    write_till()
    with exploring("--workers=2") as process:
        wait_for_line(process, moment)
        time.sleep(delay_s := random.uniform(0, 3))
        process.send_signal(number)
        assert "Traceback" not in process.communicate()[1], f"after {delay_s} s"
    assert_nothing_stays()


def test_ctrl_c_after_a_finding_keeps_its_verdict_and_its_test():
    write_till()
    with exploring("--workers=2") as process:
        wait_for_line(process, "New suspect: ")
        wait_for_line(process, "Found: ")
        process.send_signal(signal.SIGINT)
        result = result_of(process)
    assert result["verdict"] == "fail"
    assert Path(result["findings"][0]["file"]).is_file()


# Reports.


def test_ci_gets_a_case_for_each_request_and_check_needs_no_new_search():
    write_till()
    variables = {"GITHUB_ACTIONS": "true", "GITHUB_STEP_SUMMARY": "summary.md"}
    process = chaosctl("explore", "till.toml", "--workers=2", **variables)
    assert process.returncode == ExitCode.REGRESSED
    (annotation,) = re.findall("^::.*", process.stdout + process.stderr, re.MULTILINE)
    assert annotation.startswith("::error file=till.toml,line=1,title=POST /pay/*%2C doubled%3A bank::")
    assert "bank got 2 calls" in Path("summary.md").read_text()

    def junit_cases():
        document = ET.parse(chaosctl("report", "--junit", "junit.xml").stdout.strip())  # noqa: S314 - our own.
        return {case.get("name"): case[0].tag for case in document.iter("testcase")}

    assert junit_cases() == {"verdict": "failure"}

    def verdict_with(line, *options):
        write_till()
        Path("till.toml").write_text(f"expect.{line}\n{Path('till.toml').read_text()}")
        return json.loads(chaosctl("check", "--json", *options).stdout)["verdict"]

    assert verdict_with('ignore = ["bank"]') == "unknown"  # Nothing is left to compare.
    assert verdict_with(f'accept."{CAUSE}" = "We refund it."', "--write") == "pass"
    assert set(junit_cases().values()) == {"system-out"}
    assert verdict_with("ignore = []") == "fail"
    assert len(list(Path("results/till").glob("*Z-*"))) == 1


def test_python_gets_the_result_and_an_expected_failure_stays_expected():
    write_till()
    result = api.explore("till.toml", only="/pay", workers=1, overrides={"expect.verdict": "fail"})
    assert result
    assert [finding.cause for finding in result.findings] == [CAUSE]
    assert [request.name for request in result.requests if not request.left] == ["POST /pay/*", "POST /ship/*"]
    assert_each_trial_ran_once({"folder": result.folder})
    assert chaosctl("check").returncode == ExitCode.PASSED
    Path("results/till/latest/messages.jsonl.gz").unlink()
    assert "messages.jsonl.gz has 0 rows" in chaosctl("check").stderr


def test_a_terminal_shows_the_wait_of_the_warm_up_and_then_the_suspects_and_the_time_left():
    write_till()
    ours, theirs = pty.openpty()
    command = [*CHAOSCTL, "explore", "till.toml", "--workers=1", "--limit=4"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=theirs, env=os.environ | {"COLUMNS": "100"}):
        os.close(theirs)
        shown = b""
        with suppress(OSError), open(ours, "rb", buffering=0) as terminal:  # The error marks the end.
            while data := terminal.read(4096):
                shown += data
    assert b"] Warm-up: watching the idle application." in shown
    assert re.search(rb"\[#+ +\] \d+ of \d+ trials, 1 suspect, about \d+ (s|min) left", shown)
