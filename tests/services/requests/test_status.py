"""A status fault answers an HTTP request or a mail in place of the service (calling_application.py)."""

from pathlib import Path

import pytest

from chaosctl.reports.wording.fault_text import fault_clause
from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import BadInput
from tests.services.requests.labelled_run import Run

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("status")]

EXPERIMENT = """name = "status"
duration = "1s"
grace = "0s"
settle = "100ms"
wait_for_recovery = true
workload = { rate = 2, timeout = "30s" }  # Even a slow machine stays below MAX_FOLLOWED_IDS open requests.
system.environment = { BANK_PORT = "{bank:80|port}", MAIL_PORT = "{mail:25|port}" }
expect.effects.order.command = ["cat", "orders"]
expect.pending.nothing.command = ["echo", "0"]
[system.services]
bank = { start = [PROGRAM, "bank", "{port:80}"], ready = "http://{listen:80}/", stub = true }
mail = { start = [PROGRAM, "mail", "{port:25}"], stub = true }
api = { start = [PROGRAM, "api", "{port:80}"], ready = "http://{listen:80}/", operations.order = { post = "/{id}" } }
""".replace("PROGRAM", f'"python3", "{Path(__file__).with_name("calling_application.py")}"')

FAULTS = """faults = [
    { name = "pay", kind = "status", when = { message = "POST /pay/*" } },
    { name = "limit", kind = "status", status = 429, when = { message = "POST /pay/*", nth = 2 } },
    { name = "mail", kind = "status", when = { message = "SMTP message", with_id = true } },
    { name = "bounce", kind = "status", status = 400, when = { message = "SMTP message" } },
]
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    return Run(tmp_path_factory.mktemp("status"), FAULTS, experiment=EXPERIMENT)


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("fault", "code", "statuses", "arrived"),
    [
        ("pay", 503, "200 503 250", ["reserve", "mail"]),
        ("limit", 429, "200 429 250", ["reserve", "mail"]),
        ("mail", 451, "200 200 451", ["reserve", "pay"]),
        ("bounce", 554, "200 200 554", ["reserve", "pay"]),
    ],
)
def test_the_caller_gets_the_status_and_the_service_gets_nothing(run, fault, code, statuses, arrived):
    hit = run.hit_by(fault)
    assert run.count_lines("statuses", f"{hit.request_id} {statuses}") == 1
    calls = [call for call in ("reserve", "pay", "mail") if run.count_lines("received", f"/{call}/{hit.request_id}")]
    assert calls == arrived

    assert hit.ended.status == "dropped"
    exchange = [
        row for row in run.sent.values() if (row.connection, row.exchange) == (hit.sent.connection, hit.sent.exchange)
    ]
    assert [row.type for row in exchange] == [hit.sent.type, f"error answer to {hit.sent.type}"]
    assert fault_clause(hit.fault, all_nodes=(), roles={}).endswith(f"status {code}")


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("message", ["order", "answer to POST /pay", "part of answer to GET /events"])
def test_a_status_needs_a_call_between_services(tmp_path, message):
    file = tmp_path / "status.toml"
    file.write_text(f'faults = [{{ kind = "status", when = {{ message = "{message}" }} }}]\n{EXPERIMENT}')
    with pytest.raises(BadInput, match="responds to a call from one service to another"):
        load_plan(file, seed=1, overrides=(), simulate=False)
