"""A scenario may call several programs, even at the same path, and each request is tested at its own program."""

from contextlib import closing
from pathlib import Path

import pytest

from chaosctl.recording.calls import workload_calls
from chaosctl.recording.files.stored_run import read_run
from chaosctl.services.network.scenario_network import isolating_scenarios, network_for_iteration
from chaosctl.support.errors import ExitCode
from tests.applications.execution.runs import explore, run_chaosctl
from tests.services.requests.experiments import with_program
from tests.services.servers.installed import require

pytestmark = [pytest.mark.processes, pytest.mark.timeout(900)]

# The program that BUG names reads a counter and writes it back without WATCH, so a race loses an update.
PROGRAM = """
import http.server, os, sys, redis

name, port = sys.argv[1:]
store = redis.Redis.from_url(os.environ["STORE"])

def add_one(transaction):
    count = int(transaction.get(name) or 0)
    transaction.multi()
    transaction.set(name, count + 1)

class Handler(http.server.SimpleHTTPRequestHandler):
    def do_POST(self):
        if name != "bank":
            store.transaction(add_one, "nothing" if name == os.environ["BUG"] else name)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(name.encode())

http.server.ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
"""

SCENARIO = """set -e
test -z "$STORE"
test "$(curl -fsX POST "$BANK_URL/accounts")" = bank
test "$(curl -fsX POST "$1/accounts")" = points
test "$(curl -fsX POST "$BASE_URL/accounts")" = cash
"""

WALLET = """name = "wallet"
settle = "1s"
expect.matters = ["*"]
workload.scenario = ["sh", "scenario.sh", "http://{points:80}"]
system.environment = { BUG = "points", STORE = "redis://{store:6379}", BANK_URL = "http://{bank:80}" }
[system.services]
store = { kind = "redis" }
bank = { start = [PROGRAM, "bank", "{port:80}"], ready = "http://{listen:80}/", stub = true }
points = { start = [PROGRAM, "points", "{port:80}"], ready = "http://{listen:80}/", replicas = 2 }
cash = { start = [PROGRAM, "cash", "{port:80}"], ready = "http://{listen:80}/" }
"""


@pytest.fixture
def wallet():
    require("redis")
    Path("program.py").write_text(PROGRAM)
    Path("scenario.sh").write_text(SCENARIO)
    Path("wallet.toml").write_text(with_program(Path("program.py").absolute(), WALLET))
    return Path("wallet.toml")


@pytest.mark.conformance
def test_a_bug_is_found_in_the_program_that_has_it_and_its_regression_test_fails_until_the_fix(wallet):
    findings = explore(wallet, "--only=points", "--limit=3")["findings"]
    (finding,) = (each for each in findings if "race" in each["cause"])  # redis-py also repeats an unanswered EXEC.
    assert (finding["verdict"], finding["requests"]) == ("fail", ["POST /accounts at points"])
    assert run_chaosctl("run", finding["file"]).returncode == ExitCode.REGRESSED

    wallet.write_text(wallet.read_text().replace('BUG = "points"', 'BUG = "none"'))
    assert run_chaosctl("run", finding["file"]).returncode == ExitCode.PASSED


@pytest.mark.conformance
def test_a_load_reaches_every_replica_of_every_program(wallet):
    process = run_chaosctl("run", wallet, "--set=faults=[]", "--set=duration=2s", "--set=workload.rate=3")
    assert process.returncode in (ExitCode.PASSED, ExitCode.UNKNOWN), process.stdout + process.stderr
    calls = workload_calls(read_run(Path("results/wallet/latest")).recording)
    assert {call.invoked.node for call in calls if call.invoked.time > 0} == {"bank", "cash", "points-1", "points-2"}


@pytest.mark.thorough
@pytest.mark.linux
def test_under_compose_each_program_has_a_port_of_its_own_even_if_it_publishes_none():
    programs = ["api", "stock", "mail"]
    with (
        isolating_scenarios(programs, {9000: "stock"}, {}, [], is_wanted=True),
        closing(network_for_iteration(programs)) as network,
    ):
        ports = {name: network.address_of(name).port for name in programs}
        assert len(set(ports.values())) == len(programs)
        assert ports["stock"] == 9000 or network.namespace_fd is None
