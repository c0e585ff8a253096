"""Each sentence of docs/results.md follows from its table, and the numbers agree with arithmetic.

These tests only read the page. test_docs.py checks that its tables are what their commands print.
"""

from pathlib import Path

import pytest

PAGE = (Path(__file__).parents[2] / "docs" / "results.md").read_text("utf-8")


def table(command):
    """Return the rows of the first table after these words, by label. Numbers have the unit that the page shows."""
    lines = PAGE[PAGE.index(command) :].split("-->\n")[1].splitlines()[2:-1]
    rows = (line.strip("| ").split(" | ") for line in lines)
    return {label: [float(cell.split()[0]) if cell[0].isdigit() else cell for cell in cells] for label, *cells in rows}


def test_no_store_is_both_consistent_and_available():
    rows = table("cap/{")
    three, two = rows["availability, side of three nodes"], rows["availability, side of two nodes"]
    assert rows["verdict"] == ["pass"] * 4 + ["fail"] * 2
    assert three[:4] == pytest.approx([100, 100, 0, 0], abs=2)
    assert two[:4] == pytest.approx([0, 0, 0, 100], abs=2)
    assert three[5] == two[5] == 100
    assert rows["stale reads"][5] > 0
    assert [lost > 0 for lost in rows["lost writes"]] == [False] * 4 + [True] * 2


def test_replicas_need_ten_times_the_messages_and_answer_later():
    rows, paxos, single = table("cap/{"), 0, 3
    assert rows["messages per operation"][paxos] == pytest.approx(10 * rows["messages per operation"][single], rel=0.2)
    assert rows["latency before, median"][paxos] > rows["latency before, median"][single]


def test_a_majority_loses_nothing_and_equal_halves_stop():
    rows = table("split-brain/{")
    assert [lost > 0 for lost in rows["lost account entries"]] == [True, False, False]
    assert rows["availability, sides of two nodes"] == pytest.approx([100, 0, 0], abs=2)


def test_the_timeout_is_most_of_every_election():
    rows = table("takeover/{")
    timeout_s, heartbeat_s = 0.2, 0.02
    assert all(timeout_s - heartbeat_s <= time < 0.3 for time in rows["time until the next leader"])
    served = [80 * (1 - time) for time in rows["time until the next leader"]]  # Four nodes, for the rest of 1 s.
    assert rows["availability during the fault"] == pytest.approx(served, abs=5)


def test_a_hot_standby_saves_the_start_and_pays_for_every_task():
    rows = table("leader-workers/{")
    start = 0.2 + 60 * 0.0001
    assert rows["time until the next leader"] == pytest.approx([1.5, 0.8, 0.25, 0.8 + start, 0.25 + start], abs=0.06)
    assert rows["availability during the fault"][0] == 0
    for cost in (rows["disk syncs per operation"], rows["latency before, median"]):
        assert min(cost[1:3]) > max(cost[3:])


def test_workers_help_until_the_leader_is_the_limit():
    worker_s_per_task, leader_s_per_task = 0.02, 0.002
    limits = [min(workers / worker_s_per_task, 1 / leader_s_per_task) for workers in (2, 4, 16, 32)]
    assert table("leader-workers/bottleneck")["operations per second"] == pytest.approx(limits, rel=0.03)


def test_separate_services_limit_a_crash_and_replicas_replace_the_crashed_part():
    rows = table("base/{together")
    together, split, replicated = rows["availability during the fault"]
    assert 0 == together < split < replicated == 100
    assert rows["orders accepted during the fault"] == [0, 100, 100]
    assert rows["messages per operation"][2] > rows["messages per operation"][1]
    assert table("base/{split")["availability without a storefront"] == pytest.approx([0, 50], abs=2)


def test_every_transfer_depends_on_two_nodes_and_an_outbox_costs_least():
    rows = table("transfers/participant-crash")
    locking, *not_locking = rows["availability during the fault"]
    left = 22 / 30  # The crashed node has 8 of the 30 accounts, and a quarter of the clients.
    assert not_locking == pytest.approx([100 * left * 21 / 29] * 2 + [100 * left * 3 / 4] * 2, abs=5)
    assert 35 < locking < min(not_locking)
    for *others, outbox in (rows["latency before, median"], rows["disk syncs per transfer"]):
        assert outbox < min(others)
    two_phase_commit, tcc, *_ = rows["messages per transfer"]
    assert tcc == pytest.approx(two_phase_commit, rel=0.05)


def test_participants_are_in_doubt_until_the_coordinator_is_back():
    rows = table("transactions/{")
    assert rows["longest time in doubt"] == pytest.approx([0.5, 0.5, 0, 0], abs=0.02)
    assert rows["availability without the coordinator"] == pytest.approx([0, 0, 0, 100 * 9 / 29], abs=6)


def test_two_phase_commit_is_slow_with_contention():
    rows = table("transfers/claim")
    spread, hot, outbox_spread, outbox_hot = rows["transfers per second"]
    assert 1 < outbox_spread / spread < 1.5
    assert outbox_hot / hot > 2
    assert rows["latency, median"][0] < 1.5 * rows["latency, median"][2]
    assert rows["aborted"] == [0] * 4, "the table compares lock timeouts, not patterns"


def test_one_acceptance_chooses_no_value():
    assert table("paxos/{")["verdict"] == ["fail", "pass"]
