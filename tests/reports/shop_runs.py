"""Builds recordings of a shop whose workers pay for orders."""

from tests.analysis.metrics.run_builder import RunBuilder

FAILED_VERDICT = {
    "verdict": "fail",
    "checks": {"effects": {"result": "fail", "evidence": [{"text": "paid twice", "operations": [1]}]}},
}


def shop():
    """Return a recording in which the API has accepted order A."""
    run = RunBuilder(
        workload="application", placement={"api": ("api",), "db": ("db",), "worker": ("worker-1", "worker-2")}
    )
    return run.call(100, 5, f="order", value="A").message(100, "c0", "api", type="order", ids=("A",))


def add_payment(run, at_ms, request="A", worker="worker-1", insert="INSERT payments"):
    """Add a transaction in which only the INSERT has the ID."""
    exchange = {"connection": 1, "exchange": at_ms}
    for label in ("BEGIN", "UPDATE accounts", insert, "COMMIT"):
        ids = (request,) if label == insert else ()
        run.message(at_ms, worker, "db", type=label, ids=ids, commits=label == "COMMIT", **exchange)
        run.message(at_ms, "db", worker, type=f"answer to {label}", is_answer=True, **exchange)


def paid_twice(insert="INSERT payments"):
    """Return a recording in which the answer to A's commit is lost, B is paid, and another worker pays A again."""
    run = shop()
    add_payment(run, 110, insert=insert)
    run.fault(111, 111, "reset").message(111, "", "", "dropped", id=run.messages[-1].id, faults=[0])
    add_payment(run, 120, request="B", insert="INSERT others")
    add_payment(run, 130, worker="worker-2", insert=insert)
    return run
