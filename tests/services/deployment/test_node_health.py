"""Which responses show that a node of a running cluster is sick."""

import pytest

from chaosctl.recording.records import CANNOT_SERVE, Operation
from chaosctl.runner.routes import Route
from chaosctl.services.deployment.node_health import NodeHealth

RESPONSES = {
    "ok": {"type": "ok"},
    "conflict": {"type": "fail", "error": ["precondition-failed"], "refused": True},
    "refusal": {"type": "fail", "error": [CANNOT_SERVE]},
    "421": {"type": "fail", "error": [CANNOT_SERVE], "status": 421},
    "read-500": {"type": "fail", "error": [CANNOT_SERVE], "status": 500},
    "400": {"type": "info", "error": ["crash"], "status": 400},
    "500": {"type": "info", "error": ["crash"], "status": 500},
    "timeout": {"type": "info", "error": ["net-timeout"]},
    "closed": {"type": "fail", "error": [CANNOT_SERVE], "no_connection": True},
}
ROUTES = [Route(node, "write") for node in ("n1", "n2", "n3")]


def respond(health: NodeHealth, responses: str, sent_ns: int = 0) -> None:
    for route, response in 2 * list(zip(ROUTES, responses.split(), strict=True)):
        outcome = Operation(index=0, time=sent_ns, process=0, f="write", **RESPONSES[response])
        health.saw_outcome(route, sent_ns, outcome)


def unproven(health: NodeHealth) -> str:
    return " ".join(route.node for route in health.unproven(ROUTES))


@pytest.mark.parametrize(
    ("responses", "sick"),
    [
        ("ok conflict ok", ""),
        ("ok refusal refusal", ""),
        ("ok ok refusal", ""),
        ("500 ok 500", ""),
        ("ok ok 500", "n3"),
        ("ok ok read-500", "n3"),
        ("ok refusal 421", ""),
        ("ok refusal 500", "n3"),
        ("ok 400 500", "n2 n3"),
        ("ok refusal timeout", "n3"),
        ("closed ok refusal", "n1"),
        ("refusal refusal refusal", "n1 n2 n3"),
    ],
)
def test_a_node_must_serve_or_leave_that_to_another(responses, sick):
    health = NodeHealth(knows_followers=True)
    respond(health, responses)
    assert unproven(health) == sick


@pytest.mark.parametrize(
    ("before", "after", "sick"),
    [
        ("ok refusal refusal", "refusal ok refusal", ""),
        ("ok 400 400", "400 ok 400", ""),
        ("ok 400 400", "500 ok 400", "n1"),
        ("ok refusal refusal", "500 ok 500", "n1 n3"),
        ("ok ok ok", "refusal ok ok", "n1"),
        ("ok ok ok", "500 500 ok", "n1 n2"),
    ],
)
def test_a_leader_may_change_but_an_equal_node_must_serve_again(before, after, sick):
    health = NodeHealth(knows_followers=True)
    respond(health, before)
    health.learn_roles()
    respond(health, after)
    assert unproven(health) == sick


def test_requests_from_before_the_wait_prove_nothing():
    health = NodeHealth(knows_followers=True)
    health.forget(now_ns=10)
    respond(health, "ok ok ok", sent_ns=9)
    assert unproven(health) == "n1 n2 n3"


@pytest.mark.parametrize(("responses", "sick"), [("500 ok 500", "n1 n3"), ("refusal ok refusal", "")])
def test_without_a_leader_request_only_a_declared_refusal_is_healthy(responses, sick):
    health = NodeHealth(knows_followers=False)
    respond(health, responses)
    assert unproven(health) == sick
