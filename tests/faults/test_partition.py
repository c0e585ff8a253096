"""Partitions: the links that each shape blocks, the sides of clients, and the recorded groups.

A link is one direction between two nodes: (source, destination). `FakeRun` applies faults to the nodes n1 to n5, and
`run.row("applied")` is what faults.jsonl says about the start of the partition.
"""

from collections.abc import Container
from itertools import permutations, product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaosctl.faults.partition import ring_cuts
from tests.faults.fake_run import FakeRun

NODES = ["n1", "n2", "n3", "n4", "n5"]


def blocked_links(run: FakeRun, *, leader: str | None = None) -> set[tuple[str, str]]:
    """Return the links that drop messages, and assert that exactly these were recorded."""
    if leader:
        run.emit(leader, "became_leader")
    links = product(run.control.nodes, repeat=2)
    blocked = {link for link in links if run.send(*link).dropped == "cut"}
    assert blocked == {tuple(link) for link in run.row("applied").cuts}
    return blocked


def links_between(left: list[str], right: list[str]) -> set[tuple[str, str]]:
    """Return the links between two groups of nodes, in both directions."""
    return set(product(left, right)) | set(product(right, left))


def senders_reaching(node: str, nodes: list[str], blocked: Container[tuple[str, str]]) -> frozenset[str]:
    """Return the nodes whose messages reach `node`, including itself."""
    return frozenset(sender for sender in nodes if (sender, node) not in blocked)


def partition(**keys: Any) -> dict[str, Any]:
    """Return the table of a partition fault. Write `from_` for the key `from`."""
    table = {key.removesuffix("_"): value for key, value in keys.items()}
    return {"kind": "partition", **table}


# Groups.


def test_only_links_between_groups_are_blocked() -> None:
    run = FakeRun(partition(groups=[["n1", "n4"], ["rest"]]))
    assert blocked_links(run) == links_between(["n1", "n4"], ["n2", "n3", "n5"])
    assert run.row("applied").groups == [["n1", "n4"], ["n2", "n3", "n5"]]


def test_unlisted_nodes_form_their_own_group() -> None:
    run = FakeRun(partition(groups=[["n1"], ["n2"]]))
    blocked_links(run)
    assert run.row("applied").groups == [["n1"], ["n2"], ["n3", "n4", "n5"]]


def test_leader_can_be_grouped_with_a_random_node() -> None:
    run = FakeRun(partition(groups=[["leader", "random"], ["rest"]]))
    blocked_links(run, leader="n3")
    minority, majority = run.row("applied").groups
    assert "n3" in minority
    assert (len(minority), len(majority)) == (2, 3)


@pytest.mark.parametrize(("nodes", "sizes"), [(3, [1, 2]), (4, [1, 3]), (5, [2, 3])])
def test_minority_is_less_than_half(nodes: int, sizes: list[int]) -> None:
    run = FakeRun(partition(groups=[["minority"], ["rest"]]), nodes=nodes)
    assert [len(group) for group in run.row("applied").groups] == sizes


def test_partition_never_starts_if_the_minority_is_empty() -> None:
    run = FakeRun(partition(groups=[["minority"], ["rest"]]), nodes=2)
    assert run.end().row("never").why == "it had no link to block"


def test_random_groups_are_the_same_for_the_same_seed() -> None:
    def groups(seed: int) -> list[list[str]]:
        return FakeRun(partition(groups=[["minority"], ["rest"]]), seed=seed).row("applied").groups

    assert groups(1) == groups(1)
    assert len({str(groups(seed)) for seed in range(20)}) > 3


def test_node_in_two_groups_is_a_bridge() -> None:
    run = FakeRun(partition(groups=[["n1", "n2", "n3"], ["n3", "n4", "n5"]]))
    assert blocked_links(run) == links_between(["n1", "n2"], ["n4", "n5"])
    assert run.row("applied").groups == []


def test_clients_are_on_the_side_of_their_node() -> None:
    run = FakeRun(partition(groups=[["n1"], ["rest"]]))
    assert not run.send("c1", "n1").dropped
    assert not run.send("c2", "n3").dropped
    assert run.send("c1", "n2").dropped == "cut"
    assert run.send("n2", "c1").dropped == "cut"


# Shapes.


@pytest.mark.parametrize(
    ("ends", "expected"),
    [
        ({"from_": "n1", "to": "n2"}, {("n1", "n2")}),
        ({"from_": "leader"}, {("n3", other) for other in NODES if other != "n3"}),
        ({"to": ["n1", "n2"]}, set(product(["n3", "n4", "n5"], ["n1", "n2"]))),
    ],
    ids=["from and to", "only from", "only to"],
)
def test_one_way_partition_blocks_one_direction(ends: dict[str, Any], expected: set[tuple[str, str]]) -> None:
    assert blocked_links(FakeRun(partition(shape="one-way", **ends)), leader="n3") == expected


def test_isolate_blocks_only_the_links_of_its_target() -> None:
    run = FakeRun(partition(shape="isolate", target="n2"))
    assert blocked_links(run) == links_between(["n2"], ["n1", "n3", "n4", "n5"])
    assert run.row("applied").groups == [["n2"], ["n1", "n3", "n4", "n5"]]


def test_bridge_connects_two_separated_halves() -> None:
    blocked = blocked_links(FakeRun(partition(shape="bridge", target="n3")))
    assert len(blocked) == 2 * 2 * 2  # Two nodes on each side, in both directions.
    assert not any("n3" in link for link in blocked)


def test_star_keeps_only_the_links_of_its_centre() -> None:
    run = FakeRun(partition(shape="star", target="n1"))
    assert blocked_links(run) == set(permutations(["n2", "n3", "n4", "n5"], 2))


def test_chain_starts_at_its_target_and_links_neighbours() -> None:
    blocked = blocked_links(FakeRun(partition(shape="chain", target="n4")))
    peers = {node: senders_reaching(node, NODES, blocked) - {node} for node in NODES}
    assert len(peers["n4"]) == 1
    assert sorted(len(others) for others in peers.values()) == [1, 1, 2, 2, 2]


@given(st.integers(3, 9))
def test_ring_gives_each_node_a_different_majority(total: int) -> None:
    ring = [f"n{number}" for number in range(total)]
    cuts = ring_cuts(ring)
    peers = [senders_reaching(node, ring, cuts) for node in ring]
    assert {len(majority) for majority in peers} == {total // 2 + 1}
    assert len(set(peers)) == total
    assert all(node in majority for node, majority in zip(ring, peers, strict=True))


# Partitions over time.


def test_node_in_a_ring_reaches_equally_far_to_both_sides() -> None:
    assert senders_reaching("a", list("abcdefghi"), ring_cuts("abcdefghi")) == set("hiabc")


def test_overlapping_partitions_heal_independently() -> None:
    one = partition(name="one", groups=[["n1"], ["rest"]], duration="2s")
    run = FakeRun(one, partition(name="two", groups=[["n2"], ["rest"]], at="1s", duration="2s"))

    def blocked_senders(seconds: float) -> list[str]:
        run.at(seconds)
        return [node for node in ("n1", "n2", "n4") if run.send(node, "n3").dropped == "cut"]

    assert blocked_senders(0) == ["n1"]
    assert blocked_senders(1.5) == ["n1", "n2"]
    assert blocked_senders(2.5) == ["n2"]
    assert blocked_senders(4) == []


def test_partition_counts_dropped_messages() -> None:
    run = FakeRun(partition(groups=[["n1"]], duration="1s"))
    for ends in (("n1", "n2"), ("n2", "n3"), ("n4", "n1")):
        run.send(*ends)
    assert run.end().row("healed").touched == 2
