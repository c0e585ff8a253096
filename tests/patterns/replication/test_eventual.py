"""The merge laws of CRDTs (Shapiro 2011), on states that random updates and merges reach.

The types are `LwwRegister` (a last-writer-wins register), `Siblings` (a multi-value register), `OrSet` (an
add-wins set) and `Counter`. An actor is a replica that updates them. None is the state before any update, and
`read()` is what a client reads.
"""

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaosctl.patterns.replication.crdt import Counter, LwwRegister, OrSet, Siblings, State, merge_states

ACTORS = ("n1/a", "n2/b", "n3/c")


def apply_update(kind, state, actor, number):
    """Return the state after one update by `actor`. `number` chooses the operation and its value."""
    if kind is LwwRegister:
        base = state or LwwRegister()
        return LwwRegister((base.timestamp[0] + 1, actor), number)
    if kind is Counter:
        return (state or Counter()).increment(actor, (number % 7) - 3)
    if kind is Siblings:
        return (state or Siblings()).write(actor, number)
    elements = state or OrSet()
    return elements.remove(number % 3) if number % 2 else elements.add(actor, number % 3)


@st.composite
def reachable_states(draw, kind):
    """Return the three replicas that a random history of updates and merges ends with."""
    replicas = dict.fromkeys(ACTORS)
    actors = st.sampled_from(ACTORS)
    merge_sources = st.sampled_from((None, *ACTORS))  # None: update instead of merging.
    steps = draw(st.lists(st.tuples(actors, merge_sources), max_size=12))
    for number, (actor, other) in enumerate(steps):
        if other is None:
            replicas[actor] = apply_update(kind, replicas[actor], actor, number)
        else:
            replicas[actor] = merge_states(replicas[actor], replicas[other])
    return [replicas[actor] for actor in ACTORS]


every_kind = pytest.mark.parametrize("kind", [LwwRegister, Siblings, OrSet, Counter])


@pytest.mark.thorough
@every_kind
@settings(max_examples=40)
@given(data=st.data())
def test_merge_is_commutative_associative_and_idempotent(kind, data):
    a, b, c = data.draw(reachable_states(kind))
    assert merge_states(a, b) == merge_states(b, a)
    assert merge_states(merge_states(a, b), c) == merge_states(a, merge_states(b, c))
    assert merge_states(a, a) == a
    assert merge_states(merge_states(a, b), b) == merge_states(a, b)


@pytest.mark.thorough
@every_kind
@settings(max_examples=40)
@given(data=st.data())
def test_update_survives_a_merge_with_its_base(kind, data):
    base = merge_states(*data.draw(reachable_states(kind))[:2])
    updated = apply_update(kind, base, "n1/a", 100)
    assert merge_states(base, updated) == merge_states(updated, base) == updated


@pytest.mark.thorough
@every_kind
@settings(max_examples=20)
@given(data=st.data())
def test_state_survives_a_json_round_trip(kind, data):
    for state in data.draw(reachable_states(kind)):
        assert msgspec.json.decode(msgspec.json.encode(state), type=State | None) == state


def test_of_two_concurrent_writes_the_last_writer_wins_and_siblings_keep_both():
    one = LwwRegister((3.0, "n1/a"), "x")
    other = LwwRegister((3.0, "n2/b"), "y")
    assert merge_states(one, other).read() == "y"
    both = merge_states(Siblings().write("n1/a", "x"), Siblings().write("n2/b", "y"))
    assert both.read() == {"siblings": ["x", "y"]}
    assert both.write("n3/c", "z").read() == "z"


def test_add_wins_over_a_concurrent_remove():
    seen = OrSet().add("n1/a", "e")
    removed = seen.remove("e")
    added_again = seen.add("n2/b", "e")
    assert merge_states(removed, seen).read() == []
    assert merge_states(removed, added_again).read() == ["e"]


def test_counter_counts_a_repeated_increment_once():
    one = Counter().increment("n1/a", 5)
    other = Counter().increment("n2/b", -2)
    together = merge_states(merge_states(one, other), one)
    assert together.read() == 3


def test_merge_of_different_types_is_commutative():
    one = LwwRegister((1.0, "n1/a"), "x")
    other = Counter().increment("n2/b", 1)
    assert merge_states(one, other) == merge_states(other, one)
