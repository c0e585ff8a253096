"""`chaosctl explore` judges a scenario by its changes: it finds planted bugs without a query, and passes a fix.

planted_notes.py explains its bugs. test_explore_application.py explains the result.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import ExitCode
from tests.applications.execution.runs import CHAOSCTL, explore, run_chaosctl
from tests.services.requests.experiments import EXAMPLES, with_program
from tests.services.servers.installed import require
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.timeout(900)]

TICKETS = EXAMPLES / "tickets"

NOTES = with_program(
    Path(__file__).with_name("planted_notes.py"),
    """name = "notes"
settle = "1s"
expect.matters = ["*"]
workload.scenario = [PROGRAM, "scenario", "{url}", "{id}"]
[system.environment]
CACHE = "{cache:6379}"
MAIL = "{mail:80}"
[system.services]
cache = { kind = "redis" }
migrate = { start = [PROGRAM, "migrate"], once = true }
worker = { start = [PROGRAM, "worker"] }
mail = { start = [PROGRAM, "mail", "{port:80}"], ready = "http://{listen:80}/", stub = true }
api = { start = [PROGRAM, "api", "{port:80}"], ready = "http://{listen:80}/" }
""",
)


def explore_notes(bug, *arguments, kind="postgresql"):
    require(kind, "redis")
    (port,) = load_system(kind).ports
    variables = f'BUG = "{bug}"\nKIND = "{kind}"\nDATABASE = "{{db:{port}}}"\nCACHE ='
    Path("notes.toml").write_text(NOTES.replace("CACHE =", variables) + f'db = {{ kind = "{kind}" }}\n')
    return explore("notes.toml", "--only=PUT", *arguments)


def copy_tickets():
    require("postgresql")
    for source in TICKETS.glob("*.*"):
        Path(source.name).write_text(source.read_text().replace('"python3"', json.dumps(sys.executable)))


@pytest.mark.conformance
def test_the_last_seat_is_sold_twice_and_the_report_shows_the_race():
    copy_tickets()
    result = explore("tickets.toml", "--only=tickets/", "--limit=2")
    (finding,) = result["findings"]
    assert result["exit_code"] == ExitCode.REGRESSED
    assert "tickets gained 2 rows. Run serially, it gains 1 row." in finding["title"]
    report = run_chaosctl("report").stdout
    assert all(text in report for text in ("first", "second", "(held)", f'"{finding["keys"][0]}" = "WHY"'))
    assert "INSERT INTO tickets" in report
    innermost = finding["stacks"][0]["frames"][0]
    assert "INSERT INTO tickets" in Path(innermost["file"]).read_text().splitlines()[innermost["line"] - 1]


HANGS_AT_A_POST = """
import http.server, sys, time
class Handler(http.server.SimpleHTTPRequestHandler):
    def do_POST(self): time.sleep(600)
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""


@pytest.mark.conformance
def test_a_request_that_is_under_way_at_a_kill_does_not_stay_in_the_results():
    Path("api.py").write_text(HANGS_AT_A_POST)
    Path("scenario.py").write_text("import sys, urllib.request; urllib.request.urlopen(sys.argv[1], b'a secret')")
    python = json.dumps(sys.executable)
    Path("hang.toml").write_text(f"""name = "hang"
        workload = {{ scenario = [{python}, "scenario.py", "{{url}}"], timeout = "5m" }}
        system.services.api = {{ start = [{python}, "api.py", "{{port:80}}"], ready = "http://{{listen:80}}/" }}""")

    def files_with_the_request():
        return list(Path("results").glob("*/*/nodes/api/request-[0-9]*"))

    with subprocess.Popen([*CHAOSCTL, "explore", "hang.toml"]) as process:
        try:
            wait_until(files_with_the_request)
        finally:
            process.kill()
    wait_until(lambda: not files_with_the_request())


@pytest.mark.conformance
def test_the_shop_that_locks_its_seats_passes():
    copy_tickets()
    assert explore("locked.toml")["verdict"] == "pass"


@pytest.mark.conformance
def test_a_race_is_found_in_mariadb():
    result = explore_notes("lost-count", kind="mariadb")
    assert result["verdict"] == "fail", result["why"]
    assert result["findings"][0]["cause"] == "PUT /notes/*, race: totals"


@pytest.mark.conformance
def test_a_bug_that_shows_only_once_does_not_pass(tmp_path):
    result = explore_notes("rare-mail", "--workers=1", f'--set=system.environment.ONCE="{tmp_path / "once"}"')
    assert result["verdict"] == "unknown"
    assert "did not reproduce" in result["why"]


@pytest.mark.conformance
def test_a_scenario_that_works_only_once_ends_before_the_first_trial():
    copy_tickets()
    post = "urllib.request.urlopen(os.environ['BASE_URL'] + '/shows/a?seats=1', b'')"
    Path("scenario.py").write_text(f"import os, urllib.request\n{post}\nopen('first', 'x')")
    process = run_chaosctl("explore", "tickets.toml", "--set=recovery_timeout=5s")
    assert process.returncode == ExitCode.RUN_ERROR
    for words in ("when it runs again", "$CHAOSCTL_ID", "FileExistsError"):
        assert words in process.stderr
