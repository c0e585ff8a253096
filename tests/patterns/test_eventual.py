"""The merge laws of CRDTs (Shapiro 2011), on states that random updates and merges reach.

The types are `Latest` (a last-writer-wins register), `Siblings` (a multi-value register), `Elements` (an
add-wins set) and `Counter`. An actor is a replica that updates them. None is the state before any update, and
`shown()` is what a client reads.
"""

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaosctl.patterns.eventual import Counter, Elements, Latest, Siblings, State, merged

ACTORS = ("n1/a", "n2/b", "n3/c")


def update(kind, state, actor, number):
    """Return the state after one update by `actor`. `number` chooses the operation and its value."""
    if kind is Latest:
        base = state or Latest()
        return Latest((base.stamp[0] + 1, actor), number)
    if kind is Counter:
        return (state or Counter()).increment(actor, (number % 7) - 3)
    if kind is Siblings:
        return (state or Siblings()).write(actor, number)
    elements = state or Elements()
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
            replicas[actor] = update(kind, replicas[actor], actor, number)
        else:
            replicas[actor] = merged(replicas[actor], replicas[other])
    return [replicas[actor] for actor in ACTORS]


every_kind = pytest.mark.parametrize("kind", [Latest, Siblings, Elements, Counter])


@every_kind
@settings(max_examples=40)
@given(data=st.data())
def test_merge_is_commutative_associative_and_idempotent(kind, data):
    a, b, c = data.draw(reachable_states(kind))
    assert merged(a, b) == merged(b, a)
    assert merged(merged(a, b), c) == merged(a, merged(b, c))
    assert merged(a, a) == a
    assert merged(merged(a, b), b) == merged(a, b)


@every_kind
@settings(max_examples=40)
@given(data=st.data())
def test_update_survives_a_merge_with_its_base(kind, data):
    base = merged(*data.draw(reachable_states(kind))[:2])
    updated = update(kind, base, "n1/a", 100)
    assert merged(base, updated) == merged(updated, base) == updated


@every_kind
@settings(max_examples=20)
@given(data=st.data())
def test_state_survives_a_json_round_trip(kind, data):
    for state in data.draw(reachable_states(kind)):
        assert msgspec.json.decode(msgspec.json.encode(state), type=State | None) == state


def test_of_two_concurrent_writes_the_last_writer_wins_and_siblings_keep_both():
    one, other = Latest((3.0, "n1/a"), "x"), Latest((3.0, "n2/b"), "y")
    assert merged(one, other).shown() == "y"
    both = merged(Siblings().write("n1/a", "x"), Siblings().write("n2/b", "y"))
    assert both.shown() == {"siblings": ["x", "y"]}
    assert both.write("n3/c", "z").shown() == "z"


def test_add_wins_over_a_concurrent_remove():
    seen = Elements().add("n1/a", "e")
    removed, added_again = seen.remove("e"), seen.add("n2/b", "e")
    assert merged(removed, seen).shown() == []
    assert merged(removed, added_again).shown() == ["e"]


def test_counter_counts_a_repeated_increment_once():
    one, other = Counter().increment("n1/a", 5), Counter().increment("n2/b", -2)
    together = merged(merged(one, other), one)
    assert together.shown() == 3


def test_merge_of_different_types_is_commutative():
    one, other = Latest((1.0, "n1/a"), "x"), Counter().increment("n2/b", 1)
    assert merged(one, other) == merged(other, one)
