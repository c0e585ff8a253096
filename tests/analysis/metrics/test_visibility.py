"""Lost writes, stale reads and convergence for each data type, from histories that can be counted by hand.

`run_of_steps` explains the notation of steps. In workloads with keys,
requests and answers are [key, value]. Times are in
ms.
"""

from typing import NamedTuple

import pytest

from tests.analysis.metrics.run_builder import RunBuilder


def run_of_steps(workload, *steps):
    """Return a run with one operation per step. One starts every 100 ms and takes 10 ms.

    A step is (operation, request, answer). The operation goes to n1 and succeeds, unless it has a suffix:

        read@n2   goes to n2
        read!     is a final read
        read?     gets no answer
    """
    run = RunBuilder(workload=workload)
    for number, (operation, request, answer) in enumerate(steps):
        name, _, node = operation.rstrip("!?").partition("@")
        outcome = "info" if "?" in operation else "ok"
        is_final = "!" in operation
        run.call(100 * number, 10, outcome, f=name, node=node or "n1", value=request, final=is_final)
        run.recording.operations[-1].value = answer
    return run


def at_least(value):
    """Mark a value as a lower bound."""
    return (">=", value)


def measure(run, name, phase="all"):
    """Return the value, or at_least(value) for a lower bound."""
    for row in run.metrics().values_of(name):
        if (row.phase, row.side) == (phase, ""):
            return at_least(row.value) if row.is_lower_bound else row.value
    return None


def successful_steps(f, *values):
    """Return one step per value, whose answer equals its request."""
    return [(f, value, value) for value in values]


class DataType(NamedTuple):
    """Three writes of a workload, and how to read them."""

    writes: list[tuple]
    read: str
    request: object
    after_all: object
    """The answer to the read after all three writes."""
    after_first: object
    """The answer to the read after only the first write."""


DATA_TYPES = {
    "key-value": DataType(
        writes=successful_steps("write", [0, 1]) + successful_steps("cas", [0, [1, 2]], [0, [2, 3]]),
        read="read",
        request=[0, None],
        after_all=[0, 3],
        after_first=[0, 1],
    ),
    "g-set": DataType(
        writes=successful_steps("add", 1, 2, 3),
        read="read",
        request=None,
        after_all=[1, 2, 3],
        after_first=[1],
    ),
    "broadcast": DataType(
        writes=successful_steps("broadcast", 1, 2, 3),
        read="read",
        request=None,
        after_all=[3, 2, 1],
        after_first=[1],
    ),
    "set": DataType(
        writes=successful_steps("add", [0, 1], [0, 2]) + successful_steps("remove", [0, 1]),
        read="read",
        request=[0, None],
        after_all=[0, [2]],
        after_first=[0, [1]],
    ),
    "g-counter": DataType(
        writes=successful_steps("add", 2, 2, 2),
        read="read",
        request=None,
        after_all=6,
        after_first=2,
    ),
    "pn-counter": DataType(
        writes=successful_steps("add", 4, -2, -2),
        read="read",
        request=None,
        after_all=0,
        after_first=4,
    ),
    "counter": DataType(
        writes=successful_steps("increment", [0, 1], [0, 3], [0, 3]),
        read="read",
        request=[0, None],
        after_all=[0, 7],
        after_first=[0, 1],
    ),
    "txn-list-append": DataType(
        writes=successful_steps("txn", [["append", 0, 1]], [["append", 0, 2]], [["append", 0, 3]]),
        read="txn",
        request=[["r", 0, None]],
        after_all=[["r", 0, [1, 2, 3]]],
        after_first=[["r", 0, [1]]],
    ),
    "txn-rw-register": DataType(
        writes=successful_steps("txn", [["w", 0, 1]], [["w", 0, 2]], [["w", 0, 3]]),
        read="txn",
        request=[["r", 0, None]],
        after_all=[["r", 0, 3]],
        after_first=[["r", 0, 1]],
    ),
    "kafka": DataType(
        writes=[("send", ["k", n], n) for n in (1, 2, 3)],
        read="poll",
        request={"k": 2},
        after_all={"k": [[2, 2], [3, 3]]},
        after_first={},
    ),
    "shop": DataType(
        writes=successful_steps("order", *({"number": number, "item": 0} for number in (1, 2, 3))),
        read="books",
        request=None,
        after_all=[[number, 0, "filled"] for number in (1, 2, 3)],
        after_first=[[1, 0, "filled"]],
    ),
}


@pytest.mark.thorough
@pytest.mark.parametrize("workload", DATA_TYPES)
def test_late_writes_are_stale_but_not_lost(workload):
    writes, read, request, after_all, after_first = DATA_TYPES[workload]
    run = run_of_steps(
        workload, *writes, (read, request, after_first), (read, request, after_all), (f"{read}!", request, after_all)
    )
    is_register = workload in ("key-value", "txn-rw-register")  # No read shows whether the second write ever arrived.
    assert measure(run, "lost-writes") == (at_least(0) if is_register else 0)
    assert measure(run, "stale-reads") == 1 / 2
    assert measure(run, "convergence-time") == (at_least(0.19) if "counter" in workload else 0.19)  # 300 - 110 ms


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("workload", DATA_TYPES)
def test_each_write_that_a_final_read_lacks_is_lost(workload):
    writes, read, request, after_all, after_first = DATA_TYPES[workload]
    run = run_of_steps(workload, *writes, (f"{read}@n2!", request, after_first), (f"{read}!", request, after_all))
    if workload != "kafka":  # n2 is read at once, so it may only be behind n1.
        assert measure(run, "lost-writes") == at_least(0)
        run = run_of_steps(workload, *writes, (f"{read}@n2!", request, after_first), (f"{read}!", request, after_first))
    assert measure(run, "lost-writes") == (at_least(2) if "counter" in workload else 2)


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("workload", DATA_TYPES)
def test_zero_lost_writes_need_the_final_reads_of_all_nodes(workload):
    writes, read, request, after_all, _ = DATA_TYPES[workload]
    silent = (f"{read}@n2!?", request, None)
    assert measure(run_of_steps(workload, *writes, (read, request, after_all), silent), "lost-writes") is None
    assert measure(
        run_of_steps(workload, *writes, (f"{read}!", request, after_all), silent), "lost-writes"
    ) == at_least(0)


@pytest.mark.parametrize(
    ("received", "unanswered", "lost"), [(3, 0, 0), (1, 0, 2), (1, 1, at_least(1)), (1, 2, at_least(0))]
)
def test_unanswered_dequeues_may_explain_missing_messages(received, unanswered, lost):
    dequeues = [("dequeue", None, n) for n in range(received)] + [("dequeue?", None, None)] * unanswered
    run = run_of_steps("queue", *successful_steps("enqueue", 0, 1, 2), *dequeues, ("dequeue!", None, None))
    assert measure(run, "lost-writes") == lost


def test_a_later_write_does_not_hide_what_a_register_forgot():
    steps = [
        *successful_steps("write", [0, 1], [0, 2]),
        *successful_steps("read", [0, None]),
        *successful_steps("write", [0, 3]),
        *successful_steps("read!", [0, 3]),
    ]
    assert measure(run_of_steps("key-value", *steps).fault(120, 150), "lost-writes") == 2
    # The read may only have been stale.
    assert measure(run_of_steps("key-value", *steps), "lost-writes") == at_least(0)


def test_an_append_missing_before_a_later_one_is_lost():
    steps = successful_steps("txn", [["append", 0, 1]], [["append", 0, 2]], [["r", 0, [2]]])
    steps += successful_steps("txn!", [["r", 1, None]])
    assert measure(run_of_steps("txn-list-append", *steps), "lost-writes") == at_least(1)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("workload", "f", "values"), [("g-counter", "add", [1, 1, 1]), ("key-value", "write", [[0, 1], [0, 2], [0, 3]])]
)
def test_a_lag_that_later_writes_can_hide_is_a_lower_bound(workload, f, values):
    first_value, own_value, last_value = values
    steps = [
        *successful_steps(f, first_value),
        *successful_steps(f"{f}@n2", own_value),
        *successful_steps(f, last_value),
        *successful_steps("read@n2", own_value),  # At 300 ms. n2 has lacked the first write for 290 ms.
        *successful_steps("read@n2", 3 if workload == "g-counter" else last_value),
    ]
    run = run_of_steps(workload, *steps).fault(0, 250, "partition")
    assert measure(run, "convergence-time") == at_least(0.19 if workload == "g-counter" else 0.09)
    assert measure(run, "convergence-time", phase="after") == 0.05


def test_a_missed_write_whose_node_is_not_read_again_may_never_have_arrived():
    run = run_of_steps("g-set", ("add", 1, 1), ("read@n2", None, []), ("read!", None, [1]))
    assert measure(run, "convergence-time") == at_least(0.09)


def test_a_low_final_sum_proves_only_the_lag_of_the_newest_increment():
    run = run_of_steps("g-counter", ("add", 5, 5), ("read", None, 5), ("add", 1, 1), ("read!", None, 5))
    assert measure(run, "convergence-time") == at_least(0.09)  # From 210 ms to 300 ms.


@pytest.mark.conformance
def test_a_node_that_lacks_the_element_to_remove_has_answered(simulate):
    run = simulate("eventual/set-partition")
    assert run.metric("availability", f="remove") == 1


@pytest.mark.conformance
@pytest.mark.parametrize("name", ["eventual/set-partition", "eventual/siblings-partition"])
def test_convergence_takes_as_long_as_the_partition(simulate, name):
    run = simulate(name, overrides=["faults[0].duration=1s", "workload.rate=200"])
    assert run.metric("convergence-time", phase="faults") == pytest.approx(1, abs=0.25)
    assert run.metric("convergence-time", phase="after") < 0.5


def test_a_write_that_was_read_but_never_acknowledged_is_not_lost():
    run = run_of_steps("g-set", ("add", 1, 1), ("add?", 2, 2), ("read", None, [1, 2]), ("read!", None, []))
    assert measure(run, "lost-writes") == 1
