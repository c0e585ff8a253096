"""`explore` finds the planted bugs of applications, passes their correct twins, and writes regression tests.

planted_application.py explains the bugs. In a result, `findings` are the bugs found, and `gaps` are the reasons
why the search is incomplete. A finding's fault was `repeated` some times, and `reproduced` counts the failures.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.adapter.servers import SERVERS
from tests.systems.test_application import EXAMPLES, SHOP

pytestmark = [pytest.mark.processes, pytest.mark.timeout(900)]

COMMAND = [sys.executable, "-m", "chaosctl"]


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def servers():
    """Skip the test unless PostgreSQL and Redis are installed."""
    if missing := SERVERS["postgresql"].missing() or SERVERS["redis"].missing():
        pytest.skip(missing)


def chaosctl(*arguments):
    return subprocess.run([*COMMAND, *arguments], capture_output=True, text=True, check=False)


def explore(*arguments):
    """Run `chaosctl explore`, and return its JSON result."""
    done = chaosctl("explore", "--json", *arguments)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def explore_until(progress, *arguments):
    """Press Ctrl-C at the first line that starts with `progress`."""
    command = [*COMMAND, "explore", "--json", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        next(line for line in process.stderr if line.startswith(progress))
        process.send_signal(signal.SIGINT)
        return json.loads(process.communicate()[0])


def planted(bug):
    """Write the shop with this bug to app.toml, and return that name. A later `planted("none")` fixes the bug."""
    Path("app.toml").write_text(f'system.environment.BUG = "{bug}"\n{SHOP}')
    return "app.toml"


def test_a_lost_answer_shows_a_double_payment_and_the_written_file_repeats_it():
    result = explore(planted("twice"), "--limit=4")
    (finding,) = result["findings"]
    assert (result["exit_code"], finding["title"]) == (1, '"payment" happened twice.')
    assert finding["faults"][0].startswith("reset at bank -> worker")
    assert finding["reproduced"] == finding["repeated"] > 0
    assert f"chaosctl run {finding['file']}" in chaosctl("report").stdout


@pytest.mark.conformance
def test_a_compensation_that_only_some_requests_need_is_explored_and_one_that_none_needs_is_named():
    result = explore(
        planted("refunds-twice"),
        "--limit=6",
        "--set=system.environment.REFUNDS=yes",
        '--set=expect.effects.refund={command=["cat", "refunds"]}',
        '--set=expect.outcomes={done=["order", "payment"], undone=["order", "payment", "refund"], gift=["refund"]}',
    )
    (finding,) = result["findings"]
    assert finding["title"] == '"refund" happened twice.'
    assert finding["reproduced"] == finding["repeated"] > 0
    assert 'The outcome "gift"' in str(result["not_tested"])
    planted("none")
    assert chaosctl("run", finding["file"]).returncode == 0


@pytest.mark.conformance
def test_a_search_that_was_cut_short_does_not_pass():
    result = explore(planted("none"), "--limit=1")
    assert (result["verdict"], result["findings"]) == ("unknown", [])
    assert "--limit" in result["why"]
    for form in ("--markdown", "--all"):
        report = chaosctl("report", form).stdout
        assert "unknown" in report[:200].lower()
        assert "--limit" in report
    junit = Path(chaosctl("report", "--junit").stdout.strip())
    assert '<error message="unknown' in junit.read_text()


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("bug", "option", "gap"),
    [
        ("none", "--time=1ms", "did not run"),
        ("new-paths", "--limit=1", "worker takes part in each request"),
        ("unreadable", "--limit=1", "cannot read the traffic between worker and bank"),
    ],
)
def test_what_got_no_fault_is_the_reason_for_unknown(bug, option, gap):
    result = explore(planted(bug), option)
    assert result["verdict"] == "unknown"
    assert gap in str(result["gaps"])


@pytest.mark.conformance
def test_a_delayed_message_waits_for_a_retry_that_takes_longer_than_the_delay():
    Path("race.toml").write_text(f"""name = "race"
application = "{planted("slow-race")}"
[[faults]]
request = "order"
kind = "delay"
when = {{ from = "api", to = "bank", message = "POST /o-*" }}
amount = "100ms"
""")
    done = chaosctl("run", "race.toml", "--json")
    assert (done.returncode, "more than once" in done.stdout) == (1, True), done.stderr or done.stdout


@pytest.mark.conformance
def test_a_worker_that_only_a_restart_repairs_fails():
    (finding,) = explore(planted("stuck"), "--limit=4", "--set=recovery_timeout=5s")["findings"]
    assert (finding["verdict"], finding["title"]) == ("fail", "The application did not recover.")


@pytest.mark.conformance
def test_a_missing_effect_without_evidence_is_unknown():
    result = explore(planted("drops"), "--limit=4", "--set=recovery_timeout=5s", "--set=expect.pending={}")
    assert result["verdict"] == "unknown"
    assert "[expect.pending]" in result["findings"][0]["why"]


@pytest.mark.conformance
def test_the_written_file_has_a_fault_that_fails_every_time():
    (finding,) = explore(planted("twice-at-times"), "--limit=2")["findings"]
    assert len(finding["faults"]) == 2
    assert finding["reproduced"] == finding["repeated"] > 0
    assert "answer to POST" in Path(finding["file"]).read_text()


@pytest.mark.conformance
def test_work_that_came_late_is_not_shown_as_missing_after_ctrl_c():
    result = explore_until("Waiting for late work", planted("late"), "--limit=4")
    assert (result["verdict"], result["findings"]) == ("unknown", [])
    assert "Work came late" in str(result["gaps"])


@pytest.mark.conformance
def test_ctrl_c_keeps_a_regression_test_that_passes_after_the_fix():
    result = explore_until("Found", planted("twice"))
    assert (result["is_interrupted"], result["verdict"]) == (True, "fail")

    copy = shutil.copy(result["findings"][0]["file"], ".")
    assert chaosctl("run", copy).returncode == 1
    planted("none")
    assert chaosctl("run", copy).returncode == 0
    vanished = chaosctl("run", copy, "--json", "--set=faults[0].when.message=GET /gone")
    assert (vanished.returncode, "none matched" in vanished.stdout) == (4, True)


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("name", "bug", "titles"),
    [
        ("outbox", "none", set()),
        ("outbox", "not-idempotent", {'"payment" happened twice.'}),
        ("dual-write", "dual-write", {'"order" happened without "payment".'}),
    ],
)
@pytest.mark.usefixtures("servers")
def test_the_shop(name, bug, titles):
    result = explore(EXAMPLES / f"shop/{name}.toml", f"--set=system.environment.BUG={bug}")
    assert result["verdict"] == ("fail" if titles else "pass"), result["why"]
    assert {finding["title"] for finding in result["findings"]} == titles


@pytest.mark.conformance
@pytest.mark.usefixtures("servers")
def test_a_request_that_reached_no_server_is_lost_even_without_pending_queries():
    overrides = ["--set=system.environment.BUG=hides-errors", "--set=expect.pending={}", "--set=recovery_timeout=10s"]
    (finding,) = explore(EXAMPLES / "shop/outbox.toml", "--limit=2", *overrides)["findings"]
    assert (finding["verdict"], finding["title"]) == ("fail", "An acknowledged order had no effect.")


@pytest.mark.conformance
@pytest.mark.usefixtures("servers")
def test_celery_loses_a_task_with_the_answer_to_brpop_despite_late_acks():
    pytest.importorskip("celery")
    result = explore(EXAMPLES / "celery/late-ack.toml")
    assert result["verdict"] == "fail", result["why"]
    assert "BRPOP" in str(result["findings"])
