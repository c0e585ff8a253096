"""Applications of several services: planted bugs fail, their correct twins pass, and wrong files get no verdict.

Each experiment below runs a small program that lies beside this file, and whose docstring explains its values of BUG.
In an experiment, `effects` list the requests that left a trace, and `pending` counts unfinished work.
"""

import pytest

from chaosctl.cli.running import run_one
from chaosctl.recording.calls import calls_of, workload_calls
from chaosctl.reports.details.limits import untested_notes
from chaosctl.runner.planning import load_plan
from chaosctl.services.network.namespaces import why_namespaces_are_forbidden
from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import BadInput, RunError
from tests.conftest import ends_as, fails_given_time, skip_at_end
from tests.services.requests.experiments import EXAMPLES, HERE, SHOP, with_program

pytestmark = pytest.mark.processes


CONSUMER = with_program(
    "planted_consumer.py",
    """name = "consumer"
duration = "6s"
wait_for_recovery = true
faults = [
    { kind = "crash", target = "db", at = "2s", duration = "2s" },
    { kind = "crash", target = "broker", at = "5s", duration = "200ms" },
]
workload = { rate = 2, timeout = "5s" }
system.environment = { DB = "{db:3306|port}", BROKER = "{broker:5672}" }
[system.services]
db = { kind = "mariadb" }
broker = { kind = "rabbitmq", start_timeout = "3m" }
migrate = { start = [PROGRAM, "migrate"], once = true }
worker = { start = [PROGRAM, "worker"] }
api = { start = [PROGRAM, "api", "{port:80}"], ready = "http://{listen:80}/", operations.pay.post = "/{id}" }
[expect]
effects.payment.sql = "SELECT id FROM payments"
pending.queued.queue = "payments"
""",
)

PAYMENT_API = with_program(
    "planted_cache.py",
    """name = "login"
duration = "4s"
wait_for_recovery = true
grace = "0s"
settle = "1s"
faults = [{ kind = "crash", target = "all", at = "2s", duration = "200ms" }]
workload = { rate = 20, timeout = "10s" }
[system.service]
start = [PROGRAM, "{port:80}"]
ready = "http://{listen:80}/"
replicas = 2
setup = [{ post = "/users" }]
login.post = "/login"
headers.Token = "{token}"
operations.pay.post = "/pay/{id}"
[expect]
effects.payment.get = "/paid"
deadline = "1s"
""",
)
"""A single `[system.service]`, whose operation has a free name and effects."""

CACHE_API = with_program(
    "planted_cache.py",
    """name = "login"
duration = "4s"
wait_for_recovery = true
grace = "0s"
settle = "1s"
faults = [{ kind = "crash", target = "all", at = "2s", duration = "200ms" }]
workload = { rate = 20, timeout = "10s" }
[system.services.api]
start = [PROGRAM, "{port:80}"]
ready = "http://{listen:80}/"
replicas = 2
setup = [{ post = "/users" }]
login.post = "/login"
headers.Token = "{token}"
environment.STORE = "{store:6379|port}"
operations.read = { get = "/keys/{key}", missing = 404 }
operations.write.post = "/keys/{key}/{value}"
[system.services.store]
kind = "redis"
""",
)
"""Several `[system.services]`, with the standard operations of a key-value store."""

FAILING_SERVER = """
import http.server, itertools, sys

statuses = itertools.cycle([200, 200, 500])

class Handler(http.server.SimpleHTTPRequestHandler):
    def do_POST(self):
        with open("applied", "a") as applied:
            print(self.path[1:], file=applied)
        self.send_response(next(statuses))
        self.end_headers()

http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""

AUDITS = """name = "audits"
duration = "400ms"
grace = "0s"
settle = "0s"
faults = []
workload = { rate = 20, timeout = "5s" }
expect.effects.entry.command = ["cat", "applied"]
[system.services.api]
start = ["python3", "server.py", "{port:80}"]
ready = "http://{listen:80}/"
operations.audit.post = "/{id}"
"""

NUMBERED_SERVER = """
import http.server, redis, sys

class Handler(http.server.SimpleHTTPRequestHandler):
    def do_POST(self):
        redis.Redis.from_url(sys.argv[2]).sadd("applied", self.path[1:])
        self.send_response(200)
        self.end_headers()

http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""

NUMBERED_AUDITS = """name = "audits"
duration = "1s"
grace = "0s"
settle = "0s"
recovery_timeout = "5s"
faults = []
workload.timeout = "5s"
expect.effects.entry.redis = ["SMEMBERS", "applied"]
system.services.store.kind = "redis"
[system.services.api]
start = ["python3", "server.py", "{port:80}", "redis://{store:6379}/3"]
ready = "http://{listen:80}/"
operations.audit.post = "/{id}"
"""

CHANGING_SERVER = """
import http.server, os, pathlib, sys, threading

behaviour, applied = os.environ["BEHAVIOUR"], pathlib.Path(os.environ["DATA"], "applied")
is_restarted = applied.exists()
applied.touch()

class Handler(http.server.SimpleHTTPRequestHandler):
    def do_POST(self):
        is_refused = {"stale-lock": is_restarted, "sells-out": len(applied.read_text().split()) >= 15}.get(behaviour)
        if not is_refused:
            with applied.open("a") as file:
                print(self.path[1:], file=file)
        self.send_response(409 if is_refused else 200)
        self.end_headers()

if is_restarted and behaviour in ("crash-loop", "recycles"):
    threading.Timer(2, os._exit, [int(behaviour == "crash-loop")]).start()
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
"""Changes after a crash or with time. "recycles" exits without an error, as some servers do after many requests."""

CHANGING_AUDITS = """name = "audits"
duration = "8s"
grace = "0s"
settle = "1s"
recovery_timeout = "10s"
faults = [{ kind = "crash", target = "api", at = "2s", duration = "100ms" }]
workload = { rate = 5, timeout = "5s" }
expect = { effects.entry.command = ["sh", "-c", "cat $DATA/applied"], pending.none.command = ["echo", "0"] }
system.environment.DATA = "{data}"
[system.services.api]
start = ["python3", "server.py", "{port:80}"]
ready = "http://{listen:80}/"
operations.audit.post = "/{id}"
"""

ETCD_API = with_program(
    "planted_etcd_api.py",
    """name = "etcd-api"
duration = "3s"
wait_for_recovery = true
grace = "0s"
faults = [{ kind = "crash", target = "db", at = "1s", duration = "1s" }]
workload = { rate = 5, timeout = "10s" }
expect = { effects.order.get = "/", deadline = "1s" }
[system.services]
db.kind = "etcd"
[system.services.api]
start = [PROGRAM, "{listen:80}", "{db:2379}"]
ready = "http://{listen:80}/"
operations.order.post = "/{id}"
""",
)

BANK_CLASS = f"""
import json
from http.client import HTTPConnection
from chaosctl import System

class Bank(System):
    ports = (80,)
    queries = ("get",)
    working_folder = FOLDER

    def start(self):
        return [["python3", "{HERE / "planted_application.py"}", "bank", self.node.listen_address(80).port]]

    def connect(self):
        client = HTTPConnection(self.node.listen(80))
        client.connect()
        return client

    def query(self, client, query):
        client.request("GET", query.get)
        return [payment["order"] for payment in json.load(client.getresponse())["payments"]]
"""
"""The bank of SHOP as a server that the user describes."""

LOST_REQUESTS = '{ kind = "reset", from = "worker", to = "bank", at = "1s", duration = "1s" }'


@pytest.fixture
def run(tmp_path):
    """Return a function that runs an experiment, as TOML or a path. It skips the test if `servers` are missing."""

    def run(experiment, *overrides, servers=()):
        for kind in servers:
            if missing := load_system(kind).install_command():
                pytest.skip(missing)
        file = experiment
        if isinstance(experiment, str):
            file = tmp_path / "application.toml"
            file.write_text(experiment)
        return run_one(load_plan(file, seed=1, overrides=overrides, simulate=False), tmp_path, simulate=False)

    return run


@pytest.mark.conformance
@pytest.mark.parametrize(("bug", "expected"), [("none", "pass"), ("twice", "fail")])
def test_lost_answers_show_whether_a_payment_is_idempotent(run, bug, expected):
    check = run(SHOP, f"system.environment.BUG={bug}").verdict.checks["effects"]
    assert check.result == expected, check.why


@pytest.mark.conformance
def test_a_write_with_the_name_of_a_read_is_indeterminate_after_a_server_error(run, tmp_path):
    (tmp_path / "server.py").write_text(FAILING_SERVER)
    (tmp_path / "applied").touch()
    outcomes = {call.outcome for call in calls_of(run(AUDITS).recording)}
    assert outcomes - {"ok"} == {"info"}


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("experiment", "bug", "expected"),
    [
        pytest.param(PAYMENT_API, "none", "pass", id="payments"),
        pytest.param(CACHE_API, "stale", "fail", id="cache-stale"),
    ],
)
def test_a_service_behind_a_sign_up_and_a_login_is_checked(run, experiment, bug, expected):
    verdict = run(experiment, f"system.environment.BUG={bug}", servers=["redis"]).verdict
    assert verdict.verdict == expected, verdict.why


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("override", "message"),
    [
        ("system.environment.BUG=exits", "worker exited"),
        ('expect.effects.order.command=["true"]', "with nothing pending"),
    ],
)
def test_a_hopeless_start_does_not_wait_for_the_timeout(run, override, message):
    with pytest.raises(RunError, match=message):
        run(SHOP, override, "recovery_timeout=60m")


@pytest.mark.conformance
def test_a_query_must_ask_the_redis_database_that_the_programs_use(run, tmp_path):
    (tmp_path / "server.py").write_text(NUMBERED_SERVER)
    with pytest.raises(BadInput, match=r"effects\.entry: no program uses database 0 of Redis\. Add database = 3"):
        run(NUMBERED_AUDITS, servers=["redis"])
    assert run(NUMBERED_AUDITS, "expect.effects.entry.database=3").verdict.checks["effects"].result == "pass"


@pytest.mark.conformance
def test_a_wrong_setup_request_is_named(run):
    with pytest.raises(RunError, match=r"setup\[1\]: POST /cart: status 404"):
        run(PAYMENT_API, 'system.service.setup=[{ post = "/users" }, { post = "/cart" }]', servers=["redis"])


@pytest.mark.conformance
def test_the_lost_orders_are_counted(run, tmp_path):
    check = run(SHOP, "system.environment.BUG=drops", f"faults=[{LOST_REQUESTS}]").verdict.checks["effects"]

    orders = set((tmp_path / "handled").read_text().split())
    payments = set((tmp_path / "payments").read_text().split())
    assert check.counts["incomplete"] == len(orders - payments) > 0


@pytest.mark.conformance
def test_a_worker_that_only_our_restart_repairs_is_stuck(run):
    later_crash = '{ kind = "crash", target = "worker", at = "2.5s", duration = "0.1s" }'
    faults = f"faults=[{LOST_REQUESTS}, {later_crash}]"

    result = run(SHOP, "system.environment.BUG=stuck", faults, "wait_for_recovery=true", "recovery_timeout=10s")

    assert "stuck until restarted" in result.verdict.checks["progress"].why
    assert fails_given_time("progress", result.recording)
    assert {row.kind for row in result.recording.faults} == {"reset"}
    assert "did not recover" in "".join(untested_notes(result.recording))


@pytest.mark.conformance
def test_work_that_a_restart_does_not_bring_is_only_suspected(run):
    overrides = ('expect.pending.backlog={ command = ["echo", "1"] }', "wait_for_recovery=false", "recovery_timeout=2s")
    verdict = run(SHOP, "system.environment.BUG=drops", f"faults=[{LOST_REQUESTS}]", *overrides).verdict
    assert verdict.verdict == "unknown"
    assert "even after a restart. Set expect.deadline" in verdict.why


@pytest.mark.conformance
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("behaviour", "symptom"),
    [
        ("crash-loop", "kept exiting with an error"),
        ("stale-lock", "rejected every audit"),
        ("recycles", None),
        ("sells-out", None),
    ],
)
def test_exits_and_refusals_fail_only_if_a_fault_has_caused_them(run, tmp_path, behaviour, symptom):
    (tmp_path / "server.py").write_text(CHANGING_SERVER)
    result = run(CHANGING_AUDITS, f"system.environment.BEHAVIOUR={behaviour}")
    progress = result.verdict.checks["progress"]
    if symptom is None:
        assert progress.result == "pass", progress.why
    else:
        assert symptom in progress.why
        assert fails_given_time("progress", result.recording)
    if behaviour == "stale-lock":
        after_crash = [
            call for call in workload_calls(result.recording) if call.due_ns > result.recording.faults[-1].time
        ]
        assert not any(call.is_in_time for call in after_crash)


@pytest.mark.conformance
@pytest.mark.timeout(600)
def test_a_healthy_replica_does_not_hide_one_that_refuses_everything(run, tmp_path):
    (tmp_path / "server.py").write_text(CHANGING_SERVER)
    overrides = ("system.environment.BEHAVIOUR=stale-lock", "system.services.api.replicas=2")
    result = run(CHANGING_AUDITS.replace('target = "api"', 'target = "api-2"'), *overrides)
    assert "api-2 rejected every audit" in result.verdict.checks["progress"].why


@pytest.mark.conformance
def test_a_retry_has_the_same_id_and_goes_to_the_next_replica(run):
    faults = 'faults=[{ kind = "crash", target = "api-1", at = "1s", duration = "1s" }]'
    calls = calls_of(run(SHOP, "system.services.api.replicas=2", "grace=1s", faults).recording)

    failed_ids = {call.invoked.value for call in calls if call.outcome != "ok"}
    ok_at_other_replica = {call.invoked.value for call in calls if call.outcome == "ok" and call.last.node == "api-2"}
    assert failed_ids
    assert failed_ids <= ok_at_other_replica


@pytest.mark.conformance
def test_outcomes_belong_to_their_operation_and_a_deadline_replaces_pending(run):
    verdict = run(
        SHOP + 'effects.refund = { command = ["true"] }',
        'expect.outcomes={ done = ["order", "payment"], refunded = ["order", "refund"] }',
        'system.services.bank.operations.browse={ get = "/" }',
        'system.services.bank.login={ get = "/" }',
        *(f"expect.effects.{effect}.operation=order" for effect in ("order", "payment", "refund")),
        "expect.pending={}",
        "expect.deadline=3s",
    ).verdict
    assert verdict.verdict == "pass", verdict.why
    assert "done, 0 refunded" in verdict.checks["effects"].why


@pytest.mark.conformance
def test_a_class_of_the_user_serves_an_application_and_answers_its_queries(run, tmp_path):
    (tmp_path / "bank.py").write_text(BANK_CLASS.replace("FOLDER", repr(str(tmp_path))))
    verdict = run(SHOP, 'system.services.bank={ kind = "bank.py" }', "system.environment.BUG=none").verdict
    assert verdict.verdict == "pass", verdict.why


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("network", "replicas", "bug", "expected"),
    [("streams", 3, "none", "pass"), ("packets", 1, "swallows", "fail")],
)
def test_an_application_uses_etcd_over_either_network(run, network, replicas, bug, expected):
    if refused := why_namespaces_are_forbidden():
        pytest.skip(refused)
    overrides = (f"system.services.api.network={network}", f"system.services.db.replicas={replicas}")
    verdict = run(ETCD_API, *overrides, f"system.environment.BUG={bug}", servers=["etcd"]).verdict
    assert verdict.verdict == expected, verdict.why


@pytest.mark.conformance
def test_an_unused_server_prevents_a_pass(run):
    if refused := why_namespaces_are_forbidden():
        pytest.skip(refused)
    unused_server = 'system.services.cache={ kind = "redis", network = "packets" }'
    verdict = run(ETCD_API, unused_server, servers=["etcd", "redis"]).verdict
    assert verdict.verdict == "unknown"
    assert "No program connected to cache" in verdict.why


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("override", "message"),
    [
        ('system.services.migrate.start=["python3", "-c", "1/0"]', "migrate failed with status 1: ZeroDivisionError"),
        ('system.services.worker.start=["false"]', "worker exited before it was ready"),
        ('expect.effects.order.command=["cat", "ordres"]', "expect.effects.order: cat failed"),
        ('expect.effects.order.command=["cut", "-c3-", "orders"]', "expect.effects.order lists only others"),
        ("system.services.api.operations.order.extract=id", 'Did you mean extract = "order"'),
        ("expect.pending.backlog.extract=payments.*.order", "must return one number"),
    ],
)
def test_a_wrong_file_ends_the_run_before_the_first_fault(run, override, message):
    with pytest.raises(RunError, match=message):
        run(SHOP, override, "recovery_timeout=3s")


@pytest.mark.conformance
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("bug", "expected"), [("none", "pass"), ("ack-first", "fail")])
def test_a_rabbitmq_consumer_loses_payments_only_if_it_acknowledges_first(run, bug, expected):
    verdict = run(CONSUMER, f"system.environment.BUG={bug}", servers=["mariadb", "rabbitmq"]).verdict
    assert ends_as(verdict, expected), verdict.why


@pytest.mark.conformance
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("name", "expected"),
    [("shop/dual-write", "fail"), ("celery/early-ack", "fail"), ("celery/late-ack", "pass")],
)
def test_an_example_is_as_expected(run, name, expected):
    if name.startswith("celery"):
        pytest.importorskip("celery")
    result = run(EXAMPLES / f"{name}.toml", servers=["postgresql", "redis"])
    verdict = result.verdict
    effects = verdict.checks["effects"]
    assert effects.result == expected or (effects.is_suspected and skip_at_end(verdict.disturbance)), verdict.why
    assert ends_as(verdict, expected), verdict.why
