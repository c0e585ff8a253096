"""Faults of messages: which ones they affect, and what is counted.

`FakeRun` applies `[[faults]]` tables, given as dicts, to the nodes n1 to n5, of which n3 to n5 are acceptors. `ends`
describes a message as (source, destination) or (source, destination, type). The default type is "accept".
"""

from typing import Any

import pytest
import trio

from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.support.units import NS_PER_MS, NS_PER_S
from tests.faults.fake_run import WORKLOAD_END_S, FakeRun, load_table

LATENCY_NS = NS_PER_MS  # Of each link in a FakeRun.
LOSS = {"kind": "loss"}


def which_are_lost(run: FakeRun, *sent: tuple[str, ...]) -> list[bool]:
    """Send the messages in order, and return for each whether it was lost."""
    return [run.send(*ends).dropped == "loss" for ends in sent]


# Which messages a fault selects.


@pytest.mark.parametrize(
    ("keys", "ends", "is_affected"),
    [
        ({}, ("n1", "n2"), True),
        ({"target": "n2"}, ("n1", "n2"), True),
        ({"target": "n2"}, ("n2", "c2"), True),
        ({"target": "n2"}, ("n1", "n3"), False),
        ({"target": "n2", "message": "learn"}, ("n1", "n2", "accept"), False),
        ({"from": "n1"}, ("n1", "n3"), True),
        ({"from": "n1"}, ("n3", "n1"), False),
        ({"from": "n1", "to": ["n3", "n4"]}, ("n1", "n4"), True),
        ({"from": "n1", "to": ["n3", "n4"]}, ("n1", "n2"), False),
        ({"to": "acceptor"}, ("n1", "n5"), True),
        ({"to": "acceptor"}, ("n5", "n1"), False),
        ({"from": "c1"}, ("c1", "n1"), True),
        ({"from": "c1"}, ("c2", "n2"), False),
        ({"from": "clients", "to": "n2"}, ("c2", "n2"), True),
        ({"from": "clients"}, ("n2", "c2"), False),
        ({"from": "all", "to": "all"}, ("c1", "n1"), False),
        ({"match": {"from": "acceptor", "message": "accept"}}, ("n4", "n1"), True),
        ({"match": {"from": "acceptor", "message": "accept"}}, ("n1", "n4"), False),
        ({"match": {"to": "c1"}}, ("n1", "c1"), True),
    ],
)
def test_fault_affects_only_matching_messages(keys: dict[str, Any], ends: tuple[str, ...], is_affected: bool) -> None:
    assert which_are_lost(FakeRun({**LOSS, **keys}), ends) == [is_affected]


@pytest.mark.parametrize(
    ("match", "affected"),
    [
        ({}, [1, 2, 3, 4, 5]),
        ({"nth": 1}, [1]),
        ({"nth": 3}, [3]),
        ({"nth": 2, "count": 2}, [2, 3]),
        ({"count": 2}, [1, 2]),
    ],
)
def test_nth_and_count_select_a_range_of_messages(match: dict[str, int], affected: list[int]) -> None:
    run = FakeRun({**LOSS, "match": {"message": "accept", **match}})
    run.send("n1", "n2", "learn")
    assert [number for number in range(1, 6) if which_are_lost(run, ("n1", "n2"))[0]] == affected


@pytest.mark.parametrize(
    ("source", "dest", "first", "other"), [("voter", "acceptor", "n1", "n2"), ("clients", "n3", "c1", "c2")]
)
def test_match_with_both_ends_counts_per_link(source: str, dest: str, first: str, other: str) -> None:
    run = FakeRun({**LOSS, "match": {"from": source, "to": dest, "nth": 2}})
    messages = [(first, "n3"), (first, "n4"), (other, "n3"), (first, "n3"), (first, "n3")]
    assert which_are_lost(run, *messages) == [False, False, False, True, False]


def test_match_follows_the_current_leader() -> None:
    run = FakeRun({**LOSS, "match": {"from": "leader", "message": "accept"}})
    run.emit("n2", "became_leader")
    assert which_are_lost(run, ("n2", "n3"), ("n1", "n3")) == [True, False]
    run.emit("n1", "became_leader")
    assert which_are_lost(run, ("n2", "n3"), ("n1", "n3")) == [False, True]


def test_fault_ends_after_its_last_match() -> None:
    run = FakeRun({**LOSS, "match": {"message": "accept", "count": 2}})
    for second in (1, 2, 3):
        run.at(second).send("n1", "n2")
    assert run.end().history() == [(0, "applied"), (2, "healed")]
    assert run.row("healed").touched == 2


def test_fault_without_matches_counts_zero() -> None:
    run = FakeRun({**LOSS, "match": {"message": "accept"}}, {"kind": "partition", "groups": [["n1"]], "at": "1s"})
    run.at(2).send("n3", "n4", "learn")
    assert [row.touched for row in run.end().rows if row.phase == "healed"] == [0, 0]


# What each kind does to them.


def test_delay_holds_messages_until_its_trigger() -> None:
    run = FakeRun({"kind": "delay", "match": {"message": "accept", "to": "n2"}, "until": {"message": "learn"}})
    assert run.send("n1", "n2").held
    assert run.send("n1", "n3").deliver_at == (LATENCY_NS,)
    run.at(2).send("n3", "n1", "learn")
    [(message, delivery)] = run.control.released
    assert (message.dest, delivery.deliver_at) == ("n2", (2 * NS_PER_S + LATENCY_NS,))
    assert run.row("healed").touched == 1


def test_held_message_is_released_when_the_workload_ends() -> None:
    run = FakeRun({"kind": "delay", "match": {"message": "accept", "nth": 1}, "until": {"event": "decided"}})
    run.send("n1", "n2")
    run.at(5)
    assert run.control.released == []
    run.end()
    assert [delivery.deliver_at for _, delivery in run.control.released] == [(WORKLOAD_END_S * NS_PER_S + LATENCY_NS,)]


def test_constant_delay_is_added_to_the_latency() -> None:
    constant = FakeRun({"kind": "delay", "amount": "50ms"})
    assert {constant.send("n1", "n2").deliver_at for _ in range(5)} == {(50 * NS_PER_MS + LATENCY_NS,)}


def test_random_delay_is_drawn_for_each_message() -> None:
    ranged = FakeRun({"kind": "delay", "amount": {"random": ["10ms", "20ms"]}})
    times = {ranged.send("n1", "n2").deliver_at[0] for _ in range(20)}
    assert len(times) == 20
    assert all(10 * NS_PER_MS + LATENCY_NS <= time <= 20 * NS_PER_MS + LATENCY_NS for time in times)


def test_delay_is_drawn_from_its_distribution() -> None:
    run = FakeRun({"kind": "delay", "latency": {"distribution": "uniform", "min": "10ms", "max": "20ms"}})
    delays_ms = [(run.send("n1", "n2").deliver_at[0] - LATENCY_NS) / NS_PER_MS for _ in range(20)]
    assert 10 <= min(delays_ms) < max(delays_ms) <= 20


def test_message_names_the_occurrence_that_hit_it() -> None:
    run = FakeRun({"kind": "loss", "from": "n1"}, {"kind": "loss", "from": "n2"})
    assert [run.send(source, "n3").faults for source in ("n1", "n2")] == [(0,), (1,)]


def test_match_on_a_single_link_ends_with_its_message() -> None:
    run = FakeRun({"kind": "loss", "match": {"from": "c1", "to": "n1", "nth": 1}})
    run.at(1).send("c1", "n1")
    assert run.end().history() == [(0, "applied"), (1, "healed")]


def test_duplicate_arrives_twice() -> None:
    assert FakeRun({"kind": "duplicate"}).send("n1", "n2").deliver_at == (LATENCY_NS, LATENCY_NS)


def test_bandwidth_limit_queues_a_burst() -> None:
    run = FakeRun({"kind": "bandwidth", "bytes_per_second": 10_000})  # A message of 100 bytes takes 10 ms.
    assert [run.send("n1", "n2").deliver_at for _ in range(2)] == [
        (10 * NS_PER_MS + LATENCY_NS,),
        (20 * NS_PER_MS + LATENCY_NS,),
    ]


def test_reordering_delays_by_at_least_half_a_window() -> None:
    run = FakeRun({"kind": "reorder", "probability": 0.5, "window": "20ms"})
    times = [run.send("n1", "n2").deliver_at[0] for _ in range(100)]
    delayed = [time for time in times if time > LATENCY_NS]
    assert 30 < len(delayed) < 70
    assert 10 * NS_PER_MS + LATENCY_NS <= min(delayed) < max(delayed) <= 20 * NS_PER_MS + LATENCY_NS


def test_a_race_is_logged_for_as_long_as_it_holds_its_message() -> None:
    run = FakeRun()
    run.control.has_labels = True
    planned = run.schedule.add(load_table("delay", amount="1ms", when={"message": "COMMIT"}))
    planned.hold = trio.Event().wait

    run.at(1).schedule.saw_labelled(LabelledMessage(id=1, time_ns=NS_PER_S, source="n1", dest="n2", label="COMMIT"))
    run.at(3).schedule.end(planned)

    assert run.history() == [(1, "applied"), (3, "healed")]
