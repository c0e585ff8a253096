"""`progress` fails a system that refuses for good what its own reads allow, and no system that has a reason."""

import pytest

from chaosctl import Facts
from chaosctl.analysis.metrics import measure_all
from tests.analysis.checks.recording_builder import RecordingBuilder

WORKLOADS = {
    "account": ("withdraw", {"number": 1, "amount": 5}, "balance", lambda left: {"index": 1, "balance": left}),
    "bank": ("transfer", {"from": "a0", "to": "a1", "amount": 5}, "audit", lambda left: {"a0": left, "a1": 50}),
    "order": (
        "buy",
        {"customer": "c0", "item": "i0", "price": 5},
        "audit",
        lambda left: {"wallet/c0": 500, "stock/i0": left, "sold/i0": 50, "revenue/i0": 50},
    ),
    "shop": ("order", {"number": 1, "item": 0}, "browse", lambda left: {"item": 0, "left": {"n1": left}}),
}
"""For each: the operation that takes something, its value, the read, and the read's result."""


def history(workload, is_refused, left=lambda _at_ms: 1000, nodes=("n1",), **info):
    """Return a run with a pause from 1 s to 2 s, and a read and a request through each node every 100 ms."""
    f, value, read, result_of = WORKLOADS[workload]
    run = RecordingBuilder(workload=workload, **info).fault(1000, 2000, kind="pause")
    for at_ms in range(0, 10_000, 100):
        run.call(read, at_ms, at_ms + 10, result=result_of(left(at_ms)))
        for node in nodes:
            refused = is_refused(at_ms, node)
            outcome = "fail:abort" if refused else "ok"
            run.call(
                f, at_ms + 20, at_ms + 30, outcome, value=value, result=value | {"index": 1}, node=node, refused=refused
            )
    return run


def after_fault(at_ms, _node):
    return at_ms >= 2000


@pytest.mark.thorough
@pytest.mark.parametrize("workload", WORKLOADS)
def test_refusing_for_ever_fails_unless_nothing_is_left(workload):
    broken = history(workload, after_fault)
    assert broken.check("progress").result == "fail"
    assert measure_all(broken.recording()).value("availability", f=WORKLOADS[workload][0]) == 20 / 80

    empty = history(workload, after_fault, left=lambda at_ms: 1000 if at_ms < 2000 else 0)
    assert empty.check("progress").result == "pass"
    assert measure_all(empty.recording()).value("availability") == 1


def test_one_node_must_not_refuse_for_ever_but_a_follower_may():
    stuck = history("account", lambda at_ms, node: node == "n2" and at_ms >= 2000, nodes=("n1", "n2"))
    assert "No withdraw through n2 succeeded after 2.020 s. " in stuck.check("progress").why
    follower = history("account", lambda _at_ms, node: node == "n2", nodes=("n1", "n2"))
    assert follower.check("progress").result == "pass"


@pytest.mark.parametrize(
    "run",
    [
        pytest.param(history("bank", lambda at_ms, _: 2000 <= at_ms < 9000), id="a success ends the refusals"),
        pytest.param(history("bank", lambda at_ms, _: at_ms >= 9500), id="a few conflicts at the end"),
        pytest.param(history("bank", lambda at_ms, _: at_ms % 2500 > 0), id="conflicts refuse most requests"),
        pytest.param(history("bank", after_fault, facts=Facts(max_balance=54)), id="the receiver is full"),
        pytest.param(
            history("bank", after_fault, left=lambda at_ms: 0 if 2000 <= at_ms < 9900 else 1000),
            id="the money came back only at the end",
        ),
    ],
)
def test_refusals_with_a_reason_pass(run):
    assert run.check("progress").result == "pass"
