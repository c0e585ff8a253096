"""Grouping keeps the order of the items, on which the choice of an example in a report depends."""

from chaosctl.support.grouping import first_of_each, grouped, repeats_among

WORDS = ("paxos", "raft", "bully", "zab", "ring")


def test_groups_and_their_items_keep_the_order_of_the_input() -> None:
    assert list(grouped(WORDS, len).items()) == [(5, ["paxos", "bully"]), (4, ["raft", "ring"]), (3, ["zab"])]


def test_a_key_without_items_has_an_empty_group() -> None:
    assert grouped(WORDS, len)[9] == []


def test_the_first_item_of_a_key_wins() -> None:
    assert list(first_of_each(WORDS, len).items()) == [(5, "paxos"), (4, "raft"), (3, "zab")]


def test_only_the_later_items_of_a_key_are_repeats() -> None:
    assert list(repeats_among(WORDS, len)) == ["bully", "ring"]
