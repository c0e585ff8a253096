"""How the live display describes blocked links.

`blocked` has a (source, destination) pair for each blocked direction. `╫` blocks both directions, and `↛` one.
"""

import pytest

from chaosctl.reports.terminal.live import links_text


def both_ways(*pairs):
    """Return these links and their reverses."""
    reverses = [(dest, source) for source, dest in pairs]
    return {*pairs, *reverses}


@pytest.mark.parametrize(
    ("nodes", "blocked", "expected"),
    [
        ("n1 n2 n3", set(), ""),
        ("n1 n2 n3", both_ways(("n1", "n2"), ("n1", "n3")), "n1 ╫ n2 n3"),
        ("n1 n2 n3", both_ways(("n1", "n2"), ("n1", "n3"), ("n2", "n3")), "n1 ╫ n2 ╫ n3"),
        ("n1 n2 n3 n4", both_ways(("n2", "n1"), ("n2", "n3"), ("n4", "n1"), ("n4", "n3")), "n1 n3 ╫ n2 n4"),
        ("n1 n2 n3", both_ways(("n1", "n2")), "n1 ╫ n2"),  # A bridge: n3 still reaches both.
        ("n1 n2 n3", {("n1", "n2")}, "n1 ↛ n2"),
        ("n1 n2 n3", both_ways(("n1", "n2")) | {("n3", "n1")}, "n1 ╫ n2, n3 ↛ n1"),
    ],
    ids=["no partition", "isolated node", "three sides", "two sides", "bridge", "one-way", "mixed"],
)
def test_partition_is_shown_by_sides_or_links(nodes, blocked, expected):
    assert links_text(nodes.split(), blocked) == expected
