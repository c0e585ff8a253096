"""Values that replicas can merge without coordination (CRDTs): two kinds of register, a set and a counter.

The pattern `eventual` stores one of them under each key. Every `merge` is commutative, associative and idempotent, so
replicas that have seen the same updates are equal, whatever the order and however often they merged:

    left = Counter().increment("n1", 2)
    right = Counter().increment("n2", 3)
    left.merge(right).merge(right).read()  # 5

All values are immutable: an update returns a new one.

M. Shapiro, N. Preguiça, C. Baquero, M. Zawirski, "Conflict-free Replicated Data Types" (2011).
"""

from typing import Any, NamedTuple, Self

import msgspec

Actor = str
"""Who made an update: a node, and a random number that it chooses at each start, such as "n1/09f3a2c4".

After a crash, a node may have forgotten its last updates. Under its old name, it would use their numbers again for
other updates. Under a new name, it can safely count from the beginning.
"""


class Stamp(NamedTuple):
    """The timestamp of a write. The actor breaks ties, so no two writes share one."""

    time: float
    actor: Actor


class LwwRegister(msgspec.Struct, frozen=True, tag=True):
    """A register in which the last writer wins: of two concurrent writes, only one is kept.

    Lamport clocks decide who is last (L. Lamport, 1978), or the clocks of the nodes.
    """

    timestamp: Stamp = Stamp(0.0, "")
    value: Any = None

    def merge(self, other: Self) -> Self:
        """Return the one with the higher timestamp."""
        return other if other.timestamp > self.timestamp else self

    def read(self) -> Any:
        """Return what a client reads."""
        return self.value


class Item(NamedTuple):
    """A value, and the update that added it: the `counter`-th one of this actor for this key."""

    actor: Actor
    counter: int
    value: Any

    def dot(self) -> tuple[Actor, int]:
        """Return what identifies the update, and orders items alike on all nodes."""
        return self.actor, self.counter


class Dotted(msgspec.Struct, frozen=True, tag=True):
    """Items, and how many updates of each actor are known here. An actor and a counter, a *dot*, name one update.

    Suppose that `context` is {"a": 2}, and `items` has only the dot ("a", 2). Then this replica has seen ("a", 1), and
    has removed or replaced it. A merge must not bring that item back. But ("a", 3) is new here, so a merge adds it.

    A removed item therefore needs no marker, or tombstone (A. Bieniusa and others, "An Optimized Conflict-free
    Replicated Set", 2012).
    """

    items: tuple[Item, ...] = ()
    context: dict[Actor, int] = {}

    def merge(self, other: Self) -> Self:
        """Return the items that both have, and those that one has and the other does not know."""
        if self == other:  # The usual case in gossip.
            return self
        theirs = {item.dot(): item for item in other.items}
        # Keep our item unless the other replica has seen it and removed it.
        items = [item for item in self.items if theirs.get(item.dot()) == item or not other.knows(item)]
        # Add the items that we have never seen. This adds none twice, because we know every item that we have.
        items += [item for item in other.items if not self.knows(item)]

        actors = sorted(self.context.keys() | other.context.keys())
        known = {actor: max(self.context.get(actor, 0), other.context.get(actor, 0)) for actor in actors}
        return type(self)(tuple(sorted(items, key=Item.dot)), known)

    def knows(self, item: Item) -> bool:
        """Return whether the update that added this item is known here."""
        return self.context.get(item.actor, 0) >= item.counter

    def with_item(self, actor: Actor, value: Any, replaced: tuple[Item, ...]) -> Self:
        """Return this state with a new item in place of others."""
        counter = self.context.get(actor, 0) + 1
        items = [item for item in self.items if item not in replaced]
        items.append(Item(actor, counter, value))
        return type(self)(tuple(sorted(items, key=Item.dot)), {**self.context, actor: counter})


class Siblings(Dotted, frozen=True, tag=True):
    """A register that keeps concurrent writes as siblings (Dynamo, section 4.4). The next write replaces them."""

    def write(self, actor: Actor, value: Any) -> Self:
        """Return this state with the value in place of all siblings."""
        return self.with_item(actor, value, self.items)

    def delete(self) -> Self:
        """Return this state without siblings. Its context remains as a tombstone, so a merge brings none back."""
        return type(self)((), self.context)

    def values(self) -> list[Any]:
        """Return the values of all siblings."""
        return [item.value for item in self.items]

    def read(self) -> Any:
        """Return the value, all siblings if there are several, or None after a delete."""
        values = self.values()
        if not values:
            return None
        return values[0] if len(values) == 1 else {"siblings": values}


class OrSet(Dotted, frozen=True, tag=True):
    """A set. A remove only affects the adds that it knows, so a concurrent add wins (Shapiro's OR-Set)."""

    def add(self, actor: Actor, element: Any) -> Self:
        """Return this state with the element, as a new item.

        The item is new even if the set has the element already. A concurrent remove does not know it, and so leaves it.
        """
        return self.with_item(actor, element, tuple(item for item in self.items if item.value == element))

    def remove(self, element: Any) -> Self:
        """Return this state without the element."""
        return type(self)(tuple(item for item in self.items if item.value != element), self.context)

    def read(self) -> Any:
        """Return the elements, each once, in the same order on all nodes."""
        by_json = {msgspec.json.encode(item.value): item.value for item in self.items}  # Values may be unhashable.
        return sorted(by_json.values(), key=repr)


class Sums(NamedTuple):
    """What one actor has added to a counter and subtracted from it. Both only grow."""

    added: int = 0
    subtracted: int = 0


class Counter(msgspec.Struct, frozen=True, tag=True):
    """A counter. Each actor changes only its own sums (Shapiro's PN-Counter)."""

    slots: dict[Actor, Sums] = {}

    def increment(self, actor: Actor, amount: int) -> "Counter":
        """Return this state with the amount, which may be negative, added to the actor's sums."""
        old = self.slots.get(actor, Sums())
        new = Sums(old.added + max(amount, 0), old.subtracted + max(-amount, 0))
        return Counter({**self.slots, actor: new})

    def merge(self, other: "Counter") -> "Counter":
        """Return the higher one of each sum."""
        slots = dict(self.slots)
        for actor, theirs in other.slots.items():
            ours = slots.get(actor, Sums())
            slots[actor] = Sums(max(ours.added, theirs.added), max(ours.subtracted, theirs.subtracted))
        return Counter(slots)

    def read(self) -> int:
        """Return the total."""
        return sum(added - subtracted for added, subtracted in self.slots.values())


State = LwwRegister | Siblings | OrSet | Counter


def merge_states(one: State | None, other: State | None) -> State | None:
    """Merge two states of a key, which may be missing.

    Clients may misuse one key as two types, such as a set and a counter. These cannot be merged. The type whose name
    sorts last then wins, which is arbitrary but the same on all replicas.
    """
    if one is None:
        return other
    if other is None:
        return one
    if type(one) is not type(other):
        return max(one, other, key=lambda state: type(state).__name__)
    return one.merge(other)  # type: ignore[arg-type]  # Both have the same type, see above.
