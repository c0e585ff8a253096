"""Applications of several services: planted bugs fail, their correct twins pass, and wrong files get no verdict.

The programs lie beside this file, and each explains its values of BUG: planted_application.py for SHOP,
planted_consumer.py for CONSUMER, and planted_cache.py for LONE_API and CACHE_API. In an experiment, `effects`
list the requests that left a trace, and `pending` counts unfinished work.
"""

import os
import sys
from pathlib import Path

import pytest

from chaosctl.adapter.servers import SERVERS
from chaosctl.cli.plans import load_plan, run_one
from chaosctl.errors import RunError
from chaosctl.history.calls import calls_of
from chaosctl.reports.steps import not_tried

pytestmark = pytest.mark.processes

HERE = Path(__file__).parent
EXAMPLES = HERE.parents[1] / "examples"

SHOP = """name = "planted"
duration = "3s"
stepwise = true
grace = "0s"
settle = "1s"
faults = [{ kind = "reset", from = "bank", to = "worker", at = "1s", duration = "2s" }]
workload = { rate = 5, timeout = "10s" }
system.environment.BANK_PORT = "{bank:80|port}"
[system.services]
migrate = { start = [PROGRAM, "migrate"], once = true }
worker = { start = [PROGRAM, "worker"] }
bank = { start = [PROGRAM, "bank", "{port:80}"], ready = "http://{listen:80}/" }
[system.services.api]
start = [PROGRAM, "api", "{port:80}"]
ready = "http://{listen:80}/"
operations.order = { post = "/{id}", answer = "order", retries = 1 }
[expect]
effects.order = { command = ["cat", "orders"] }
effects.payment = { get = "/", service = "bank", answer = "payments.*.order" }
pending.backlog = { get = "/", service = "api", answer = "backlog" }
""".replace("PROGRAM", f'"python3", "{HERE / "planted_application.py"}"')

CONSUMER = """name = "consumer"
duration = "6s"
stepwise = true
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
""".replace("PROGRAM", f'"python3", "{HERE / "planted_consumer.py"}"')

WITH_LOGIN = """name = "login"
duration = "4s"
stepwise = true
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
""".replace("PROGRAM", f'"python3", "{HERE / "planted_cache.py"}"')

LONE_API = f"""{WITH_LOGIN}operations.pay.post = "/pay/{{id}}"
[expect]
effects.payment.get = "/paid"
deadline = "1s"
"""

CACHE_API = f"""{WITH_LOGIN.replace("system.service", "system.services.api")}environment.STORE = "{{store:6379|port}}"
operations.read = {{ get = "/keys/{{key}}", missing = 404 }}
operations.write.post = "/keys/{{key}}/{{value}}"
[system.services.store]
kind = "redis"
"""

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

LOST_REQUESTS = '{ kind = "reset", from = "worker", to = "bank", at = "1s", duration = "1s" }'


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that runs an experiment, as TOML or a path. It skips the test if `servers` are missing."""
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)

    def run(experiment, *overrides, servers=()):
        for kind in servers:
            if missing := SERVERS[kind].missing():
                pytest.skip(missing)
        file = experiment
        if isinstance(experiment, str):
            file = tmp_path / "application.toml"
            file.write_text(experiment)
        return run_one(load_plan(file, seed=1, overrides=overrides, simulate=False), tmp_path, simulate=False)

    return run


@pytest.mark.parametrize(("bug", "valid"), [("none", "pass"), ("twice", "fail")])
def test_lost_answers_show_whether_a_payment_is_idempotent(run, bug, valid):
    check = run(SHOP, f"system.environment.BUG={bug}").verdict.checks["effects"]
    assert check.valid == valid, check.why


@pytest.mark.conformance
def test_a_write_with_the_name_of_a_read_is_indeterminate_after_a_server_error(run, tmp_path):
    (tmp_path / "server.py").write_text(FAILING_SERVER)
    (tmp_path / "applied").touch()
    outcomes = {call.outcome for call in calls_of(run(AUDITS).recording)}
    assert outcomes - {"ok"} == {"info"}


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("file", "bug", "valid"),
    [
        (LONE_API, "none", "pass"),
        (LONE_API, "twice", "fail"),
        (CACHE_API, "none", "pass"),
        (CACHE_API, "stale", "fail"),
    ],
    ids=["lone", "lone-twice", "cache", "cache-stale"],
)
def test_both_forms_sign_up_log_in_and_judge_either_kind_of_operation(run, file, bug, valid):
    verdict = run(file, f"system.environment.BUG={bug}", servers=["redis"]).verdict
    assert verdict.verdict == valid, verdict.why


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
def test_a_wrong_setup_request_is_named(run):
    with pytest.raises(RunError, match=r"setup\[1\]: POST /cart: status 404"):
        run(LONE_API, 'system.service.setup=[{ post = "/users" }, { post = "/cart" }]', servers=["redis"])


@pytest.mark.conformance
def test_the_lost_orders_are_counted(run, tmp_path):
    check = run(SHOP, "system.environment.BUG=drops", f"faults=[{LOST_REQUESTS}]").verdict.checks["effects"]
    orders, payments = (set((tmp_path / table).read_text().split()) for table in ("handled", "payments"))
    assert check.counts["incomplete"] == len(orders - payments) > 0


@pytest.mark.conformance
def test_no_later_crash_heals_a_stuck_worker(run):
    faults = f'faults=[{LOST_REQUESTS}, {{ kind = "crash", target = "worker", at = "2.5s", duration = "0.1s" }}]'
    result = run(SHOP, "system.environment.BUG=stuck", faults, "recovery_timeout=3s")
    assert result.verdict.verdict == "unknown"
    assert "work was still pending" in result.verdict.why
    assert "did not recover" in "".join(not_tried(result.recording))


@pytest.mark.conformance
def test_a_retry_has_the_same_id_and_goes_to_the_next_replica(run):
    faults = 'faults=[{ kind = "crash", target = "api-1", at = "1s", duration = "1s" }]'
    calls = calls_of(run(SHOP, "system.services.api.replicas=2", "grace=1s", faults).recording)
    failed = {call.invoked.value for call in calls if call.outcome != "ok"}
    assert failed
    assert failed <= {call.invoked.value for call in calls if (call.outcome, call.last.node) == ("ok", "api-2")}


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
def test_an_unused_server_prevents_a_pass(run):
    verdict = run(SHOP, "system.services.cache.kind=redis", servers=["redis"]).verdict
    assert verdict.verdict == "unknown"
    assert "No program connected to cache" in verdict.why


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("override", "message"),
    [
        ('system.services.migrate.start=["python3", "-c", "1/0"]', "migrate failed with status 1: ZeroDivisionError"),
        ('system.services.worker.start=["false"]', "worker ended before it was ready"),
        ('expect.effects.order.command=["cat", "ordres"]', "expect.effects.order: cat failed"),
        ('expect.effects.order.command=["cut", "-c3-", "orders"]', "expect.effects.order lists only others"),
        ("system.services.api.operations.order.answer=id", 'Did you mean answer = "order"'),
        ("expect.pending.backlog.answer=payments.*.order", "must return one number"),
    ],
)
def test_a_wrong_file_ends_the_run_before_the_first_fault(run, override, message):
    with pytest.raises(RunError, match=message):
        run(SHOP, override, "recovery_timeout=3s")


@pytest.mark.conformance
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("bug", "valid"), [("none", "pass"), ("ack-first", "fail")])
def test_a_consumer_on_rabbitmq_and_mariadb(run, bug, valid):
    verdict = run(CONSUMER, f"system.environment.BUG={bug}", servers=["mariadb", "rabbitmq"]).verdict
    assert verdict.verdict == valid, verdict.why


@pytest.mark.conformance
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("name", "valid"),
    [("shop/outbox", "pass"), ("shop/dual-write", "fail"), ("celery/early-ack", "fail"), ("celery/late-ack", "pass")],
)
def test_an_example_is_as_expected(run, name, valid):
    if name.startswith("celery"):
        pytest.importorskip("celery")
    verdict = run(EXAMPLES / f"{name}.toml", servers=["postgresql", "redis"]).verdict
    assert verdict.verdict == verdict.checks["effects"].valid == valid, verdict.why


@pytest.mark.conformance
@pytest.mark.timeout(600)
def test_the_default_faults_find_a_consumer_that_is_not_idempotent(run):
    result = run(
        EXAMPLES / "shop/outbox.toml", "system.environment.BUG=not-idempotent", servers=["postgresql", "redis"]
    )
    assert '"payment" happened more than once' in result.verdict.why
