"""A scenario's assertions count although its client times out while chaosctl waits, or else the verdict is unknown."""

from pathlib import Path

import pytest

from chaosctl import api
from tests.services.requests.experiments import with_program
from tests.services.servers.installed import require

pytestmark = [pytest.mark.processes, pytest.mark.conformance]

SUBSCRIPTIONS = """name = "subscriptions"
settle = "4s"
recovery_timeout = "15s"
workload.scenario = ["sh", "-c", "curl -fsX POST %(client)s {url}/{id} && %(assertion)s"]
[system]
environment = { STORE = "{store:6379}", HABIT = "%(habit)s", LATE_S = "%(late_s)s" }
services.store = { kind = "redis" }
services.api = { start = [PROGRAM, "{port:80}"], ready = "http://{listen:80}/" }
[expect]
matters = ["refund:*"]
ignore = ["access:*"]
[[trials]]
request = "POST /*"
%(fault)s
"""
RESET = 'kind = "reset"\nwhen = { from = "store", to = "api", message = "answer to SET cancelled:*" }'
OUTAGE = 'kind = "crash"\ntarget = "api"\nrestart_after = "7s"'

GIVES_UP = "--max-time 5"
RETRIES = "--max-time 5 --retry 5"

IS_REVOKED = "curl -fs {url}/access/{id} | grep -x revoked"
IS_REFUNDED = "curl -fs {url}/refund/{id} | grep -x paid"


def run(habit, client, assertion, fault=RESET, late_s=7):
    require("redis")
    text = SUBSCRIPTIONS % {"habit": habit, "client": client, "assertion": assertion, "fault": fault, "late_s": late_s}
    Path("subscriptions.toml").write_text(with_program(Path(__file__).with_name("planted_subscriptions.py"), text))
    return api.run("subscriptions.toml")


@pytest.mark.parametrize("client", [GIVES_UP, RETRIES])
def test_a_bug_that_only_an_assertion_shows_fails_although_other_work_outlasts_the_client(client):
    result = run("forgets", client, IS_REVOKED)
    assert (result.verdict, "The scenario fails" in result.why) == ("fail", True), result


@pytest.mark.parametrize(("client", "assertion"), [(GIVES_UP, IS_REVOKED), (RETRIES, IS_REFUNDED)])
def test_the_correct_twin_passes(client, assertion):
    assert (result := run("careful", client, assertion)).verdict == "pass", result


@pytest.mark.parametrize(
    ("assertion", "fault"), [(IS_REFUNDED, RESET), (IS_REVOKED, OUTAGE)], ids=["it looks too early", "a long fault"]
)
def test_a_client_that_cannot_wait_long_enough_proves_nothing(assertion, fault):
    result = run("careful", GIVES_UP, assertion, fault)
    assert (result.verdict, "HTTP client" in result.why) == ("unknown", True), result


@pytest.mark.parametrize("habit", ["dead-pool", "corrupts"])
def test_an_assertion_counts_although_its_read_gets_a_server_error(habit):
    result = run(habit, "", IS_REVOKED, late_s=0.3)
    assert (result.verdict, "The scenario fails" in result.why) == ("fail", True), result


@pytest.mark.parametrize(("habit", "verdict"), [("careful", "pass"), ("corrupts", "unknown")])
def test_a_scenario_that_fails_at_a_later_write_gives_no_pass(habit, verdict):
    assert (result := run(habit, "", "curl -fsX PUT {url}/access/{id}", late_s=0.3)).verdict == verdict, result
