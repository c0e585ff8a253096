"""`chaosctl explore` finds the planted bugs of applications, passes their correct twins, and writes regression tests.

The application is the shop in planted_application.py, which explains the bugs. The tests read the result as JSON:

    findings   the bugs that were found, each with the `file` of a regression test if it happened again
    gaps       the reasons why the search is incomplete
"""

import json
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import ExitCode
from tests.applications.execution.runs import CHAOSCTL, explore, run_chaosctl
from tests.services.requests.experiments import EXAMPLES, SHOP

pytestmark = [pytest.mark.processes, pytest.mark.timeout(900)]


@pytest.fixture
def servers():
    """Skip the test unless PostgreSQL and Redis are installed."""
    if missing := load_system("postgresql").install_command() or load_system("redis").install_command():
        pytest.skip(missing)


def explore_and_interrupt(progress, *arguments):
    """Press Ctrl-C at the first line that has the text `progress`."""
    command = [*CHAOSCTL, "explore", "--json", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        next(line for line in process.stderr if progress in line)
        process.send_signal(signal.SIGINT)
        return json.loads(process.communicate()[0])


def write_shop(bug):
    """Write the shop with this bug to app.toml, and return that name. A later `write_shop("none")` fixes the bug."""
    Path("app.toml").write_text(f'system.environment.BUG = "{bug}"\n{SHOP}')
    return "app.toml"


@pytest.mark.thorough
def test_a_lost_answer_shows_a_double_payment_and_the_written_file_repeats_it():
    result = explore(write_shop("twice"), "--limit=1")
    (finding,) = result["findings"]
    assert result["exit_code"] == ExitCode.REGRESSED
    assert finding["title"].startswith("Acknowledged work is duplicated.")
    assert '"payment" happened twice' in finding["title"]
    assert "at bank -> worker: answer to POST" in finding["faults"][0]
    assert f"chaosctl run {finding['file']}" in run_chaosctl("report").stdout


@pytest.mark.conformance
def test_an_operation_that_ends_in_several_ways_without_a_fault_is_undecided():
    result = explore(
        write_shop("none"),
        "--limit=3",
        "--set=system.environment.REFUNDS=yes",
        '--set=expect.effects.refund={command=["cat", "refunds"]}',
        '--set=expect.outcomes={done=["order", "payment"], undone=["order", "payment", "refund"]}',
    )
    assert result["verdict"] == "unknown"
    assert "happens 0 to 1 times" in str(result["gaps"])
    assert "[expect.outcomes]" in str(result["not_tested"])


@pytest.mark.conformance
def test_a_search_that_was_cut_short_does_not_pass():
    result = explore(write_shop("none"), "--limit=1")
    assert (result["verdict"], result["findings"]) == ("unknown", [])
    assert "--limit" in result["why"]
    for report_format in ("--markdown", "--all"):
        report = run_chaosctl("report", report_format).stdout
        assert "unknown" in report[:200].lower()
        assert "--limit" in report
    junit = Path(run_chaosctl("report", "--junit", "junit.xml").stdout.strip())
    assert '<error message="unknown' in junit.read_text()
    assert run_chaosctl("check", "--write").returncode == ExitCode.UNKNOWN, "its one run alone would pass"


@pytest.mark.conformance
def test_traffic_that_got_no_fault_makes_the_verdict_unknown():
    result = explore(write_shop("new-paths"), "--limit=1")
    assert result["verdict"] == "unknown"
    assert "its label is never the same" in str(result["gaps"])


@pytest.mark.conformance
def test_an_unknown_protocol_is_named_and_prevents_no_pass():
    result = explore(write_shop("unreadable"), "--limit=1")
    assert "Not decoded: the traffic between worker and bank" in str(result["not_tested"])
    assert "Not decoded" not in str(result["gaps"])


@pytest.mark.conformance
def test_a_held_message_waits_for_a_slow_second_request():
    Path("race.toml").write_text(f"""name = "race"
application = "{write_shop("slow-race")}"
[[trials]]
request = "order"
kind = "race"
when = {{ from = "api", to = "bank", message = "POST /o-*" }}
against = "itself"
""")
    process = run_chaosctl("run", "race.toml", "--json", "--all")
    assert process.returncode == ExitCode.REGRESSED, process.stderr or process.stdout
    assert "happened twice" in process.stdout


@pytest.mark.conformance
def test_a_worker_that_only_a_restart_repairs_fails():
    (finding,) = explore(write_shop("stuck"), "--limit=1", "--set=recovery_timeout=5s")["findings"]
    assert finding["verdict"] == "fail"
    assert "stuck until" in finding["title"]


@pytest.mark.conformance
def test_a_missing_effect_without_evidence_is_unknown():
    result = explore(write_shop("drops"), "--limit=6", "--set=recovery_timeout=5s", "--set=expect.pending={}")
    assert result["verdict"] == "unknown"
    assert "cannot see what is pending" in result["why"]


@pytest.mark.conformance
def test_ctrl_c_keeps_a_suspect_but_offers_no_test_that_has_not_repeated_it():
    result = explore_and_interrupt("suspect", write_shop("twice"))
    assert (result["is_interrupted"], result["verdict"]) == (True, "unknown")
    assert not result["findings"][0]["file"]


@pytest.mark.conformance
def test_a_regression_test_passes_after_the_fix():
    result = explore(write_shop("twice"), "--limit=1")
    regression_test = shutil.copy(result["findings"][0]["file"], ".")
    assert run_chaosctl("run", regression_test).returncode == ExitCode.REGRESSED

    write_shop("none")
    assert run_chaosctl("run", regression_test).returncode == ExitCode.PASSED

    # If the application no longer sends the message that the fault aims at, the test must not pass.
    outdated = run_chaosctl("run", regression_test, "--json", "--all", "--set=trials[0].when.message=GET /gone")
    assert outdated.returncode == ExitCode.UNKNOWN
    assert "none matched" in outdated.stdout


@pytest.mark.conformance
@pytest.mark.usefixtures("servers")
def test_the_correct_example_shop_passes():
    result = explore(EXAMPLES / "shop/outbox.toml", "--set=system.environment.BUG=none")
    assert (result["verdict"], result["findings"]) == ("pass", []), result["why"]


@pytest.mark.conformance
@pytest.mark.usefixtures("servers")
def test_a_request_that_reached_no_server_is_lost_even_without_pending_queries():
    overrides = ["--set=system.environment.BUG=hides-errors", "--set=expect.pending={}", "--set=expect.deadline=10s"]
    (finding,) = explore(EXAMPLES / "shop/outbox.toml", "--limit=20", *overrides)["findings"]
    assert finding["verdict"] == "fail"
    assert finding["title"].startswith("Acknowledged work is lost (")
    assert "did not happen" in finding["title"]
