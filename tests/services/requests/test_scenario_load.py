"""`chaosctl run` on an application: its set-up, its default rate, and a scenario under load."""

import pytest

from chaosctl.cli.running import run_one
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.event_types.runner import RateChosen
from chaosctl.recording.events import events_of
from chaosctl.reports.details.limits import untested_notes
from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import RunError

pytestmark = [pytest.mark.processes, pytest.mark.conformance]

SERVER = """
import http.server, os, pathlib, sys, time

port, folder = pathlib.Path(sys.argv[1]).read_text().split()
starts = pathlib.Path(folder, "starts")
is_restarted = starts.exists()
starts.touch()

class Handler(http.server.SimpleHTTPRequestHandler):
    def do_POST(self):
        time.sleep(float(os.environ.get("SLEEP", 0)))
        with open("posts", "a") as posts:
            print(self.path, file=posts)
        is_disconnected = is_restarted and self.path.endswith("pay") and os.environ.get("BUG")
        self.send_response(int(is_disconnected or (409 if self.path == "/taken" else 200)))
        self.end_headers()

http.server.HTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
"""

SCENARIO = """
import http.client, os, sys

for path, status in (("/orders/ID", 200), ("/orders/ID/pay", 200), ("/taken", 409)):
    connection = http.client.HTTPConnection(sys.argv[1].removeprefix("http://"))
    connection.request("POST", path.replace("ID", os.environ["CHAOSCTL_ID"]))
    assert connection.getresponse().status == status
"""

HEAD_HANDLER = """
    def do_HEAD(self):
        self.send_response(200)
        self.send_header("Content-Length", "42")
        self.end_headers()
"""

HEAD_REQUEST = """
connection = http.client.HTTPConnection(sys.argv[1].removeprefix("http://"))
connection.request("HEAD", "/file")
response = connection.getresponse()
assert (response.status, response.headers["Content-Length"]) == (200, "42")
"""

SHOP = """name = "shop"
duration = "4s"
wait_for_recovery = true
grace = "0s"
recovery_timeout = "8s"
faults = [{ kind = "crash", target = "api", at = "2s", duration = "2s" }]
workload.scenario = ["python3", "scenario.py", "${BASE_URL}"]
[system.services.api]
start = ["python3", "server.py", "{data}/settings"]
files.settings = "settings.in"
ready = "http://{listen:80}/"
"""


@pytest.fixture
def run(tmp_path):
    files = {"server.py": SERVER, "scenario.py": SCENARIO, "settings.in": "{port:80} {data}", "shop.toml": SHOP}
    for name, text in files.items():
        (tmp_path / name).write_text(text)

    def run_shop(*overrides):
        plan = load_plan(tmp_path / "shop.toml", seed=1, overrides=overrides, simulate=False)
        return run_one(plan, tmp_path / "results", simulate=False)

    return run_shop


def test_a_head_request_arrives_as_such(run, tmp_path):
    (tmp_path / "server.py").write_text(SERVER.replace("    def do_POST", HEAD_HANDLER + "    def do_POST"))
    (tmp_path / "scenario.py").write_text(SCENARIO + HEAD_REQUEST)
    finished = run('workload.timeout="1s"', "workload.rate=2")
    assert any(call.invoked.f == "HEAD /file" and call.outcome == "ok" for call in workload_calls(finished.recording))


def test_an_iteration_that_fails_early_counts_with_all_its_requests(run):
    finished = run('workload.timeout="1s"', "workload.rate=2")
    assert finished.verdict.verdict == "pass", finished.verdict.why
    calls = workload_calls(finished.recording)
    names = [call.invoked.f for call in calls]
    assert names.count("POST /orders/*") == names.count("POST /orders/*/pay") == names.count("POST /taken")
    assert any(call.error == "not-sent" for call in calls)
    assert any("chaosctl explore" in note for note in untested_notes(finished.recording))


@pytest.mark.parametrize("status", [500, 404])
def test_a_scenario_that_keeps_failing_after_a_fault_is_no_recovery(run, status):
    finished = run(f'system.environment.BUG="{status}"')
    assert finished.verdict.checks["progress"].result == "fail", finished.verdict.why
    assert {call.invoked.f for call in workload_calls(finished.recording) if call.last.refused} == {"POST /taken"}


def test_the_default_rate_fits_a_slow_application_and_an_overload_is_unknown(run):
    slow = ('system.environment.SLEEP="0.2"', "faults=[]", "wait_for_recovery=false", 'workload.timeout="2s"')
    (chosen,) = events_of(run(*slow).recording, RateChosen)
    assert chosen.rate < 1

    verdict = run(*slow, "workload.rate=6").verdict
    assert verdict.verdict == "unknown"
    assert any("Set workload.rate = 0." in reason for reason in verdict.reasons), verdict.reasons


def test_faults_between_the_requests_of_a_slow_scenario_prove_nothing(run):
    fault = 'faults=[{ kind = "pause", target = "api", at = "8s", duration = "10ms" }]'
    verdict = run(fault, "workload.rate=0.01", 'duration="9s"').verdict
    assert verdict.verdict == "unknown"
    assert "No request was in flight" in verdict.why


@pytest.mark.parametrize(
    ("command", "error"),
    [("exit 1", "fails without any fault"), ("true", "sends no request"), ("sleep 60", "hangs")],
)
def test_an_unusable_scenario_gets_no_verdict(run, command, error):
    with pytest.raises(RunError, match=error):
        run(f'workload.scenario=["sh", "-c", "{command}"]', 'recovery_timeout="2s"', 'workload.timeout="1s"')


def test_a_request_that_fails_without_a_fault_comes_with_the_log_from_that_moment(run):
    scenario = "curl {url}/earlier; curl --request PUT {url}/orders"
    with pytest.raises(RunError, match=r"(?s)has logged:.*api: .*Unsupported method") as error:
        run(f'workload.scenario=["sh", "-c", "{scenario}"]')

    assert "GET /earlier" not in str(error.value)


def test_a_program_that_answers_ready_with_errors_is_not_called_slow(run, tmp_path):
    failing = "    def do_GET(self): print('no such table: users', file=sys.stderr); self.send_error(500)\n"
    (tmp_path / "server.py").write_text(SERVER.replace("    def do_POST", f"{failing}    def do_POST"))
    with pytest.raises(RunError, match=r"(?s)returns a server error.*no such table: users.*before_start"):
        run('system.services.api.start_timeout="10s"')


def test_a_program_that_answers_ready_with_503_may_only_be_slow(run, tmp_path):
    not_yet = "    def do_GET(self): self.send_error(503)\n"
    (tmp_path / "server.py").write_text(SERVER.replace("    def do_POST", f"{not_yet}    def do_POST"))
    with pytest.raises(RunError, match="was not ready in time"):
        run('system.services.api.start_timeout="2s"')


def test_a_program_can_run_once_between_the_start_and_the_setup(run, tmp_path):
    post = "import sys, urllib.request as http; http.urlopen(sys.argv[1], b'')"
    register = f'{{ start = ["python3", "-c", "{post}", "http://{{listen:80}}/users"], once = true, after = "api" }}'
    run(f"system.services.register={register}", 'system.services.api.setup=[{ post = "/shops" }]')
    posts = (tmp_path / "posts").read_text().split()
    assert posts[:2] == ["/users", "/shops"]
    assert not {"/users", "/shops"} & set(posts[2:])


def test_every_program_waits_for_a_migration_and_no_restart_repeats_it(run, tmp_path):
    migrate = '{ start = ["sh", "-c", "sleep 1; echo migrate >> order"], once = true }'
    worker = '{ start = ["sh", "-c", "echo worker >> order; exec python3 -m http.server -b 127.0.0.1 0"] }'
    run(f"system.services.migrate={migrate}", f"system.services.worker={worker}")
    first, *later = (tmp_path / "order").read_text().split()
    assert (first, set(later)) == ("migrate", {"worker"})


def test_a_status_that_the_scenario_asserts_is_no_outage(run, tmp_path):
    (tmp_path / "server.py").write_text(SERVER.replace("409", "429"))
    (tmp_path / "scenario.py").write_text(SCENARIO.replace("409", "429"))
    verdict = run("workload.rate=2").verdict
    assert verdict.verdict == "pass", verdict.why


HEAD_THEN_POST = """
import http.client, sys

connection = http.client.HTTPConnection(sys.argv[1].removeprefix("http://"))
for method in ("HEAD", "POST"):
    connection.request(method, "/")
    connection.getresponse().read()
"""


def test_a_scenario_keeps_its_connection_after_a_head_request(run, tmp_path):
    (tmp_path / "scenario.py").write_text(HEAD_THEN_POST)
    finished = run("faults=[]", "wait_for_recovery=false", "workload.rate=2")
    assert "POST /" in {call.invoked.f for call in workload_calls(finished.recording)}
