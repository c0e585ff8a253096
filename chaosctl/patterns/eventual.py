"""Eventual consistency, as in Dynamo: every node answers clients, and replicas exchange their data later.

Every node can coordinate every request. It sends the request to all replicas of the key, and answers the client after
the first R or W of them. So with R = W = 1, a node serves clients even if it is alone. Meanwhile, replicas may differ,
and clients may read old values. Three mechanisms make replicas equal again: a read updates the old ones that it finds
(read repair); a coordinator keeps the writes that a silent replica has missed (hinted handoff); and each node exchanges
its data with a random other one from time to time (anti-entropy).

This works because values can be merged, and the order and number of merges do not matter. What happens to concurrent
writes depends on the type of the value: one of them wins, or all are kept, or they add up.

G. DeCandia and others, "Dynamo: Amazon's Highly Available Key-value Store" (2007), called "the paper" here. Messages
may be lost, late, doubled or out of order, and a node comes back from a crash with what it synced. When writes stop and
links work, all replicas become equal. Nothing is linearizable, not even with R + W > N: two reads during a write may
return first the new value and then the old one, because a read does not store its value before it answers
(quorum_register.py does).
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial, reduce
from typing import Annotated, Any, Literal, NamedTuple, Self, TypeVar
from zlib import crc32

import msgspec
from msgspec import Meta

from chaosctl.events import Event
from chaosctl.node.messages import Error, ErrorCode, Message, Request, RpcError
from chaosctl.node.pattern import Options, Pattern, Pause, Timeout, Variants
from chaosctl.node.requests import is_new
from chaosctl.node.role import Role
from chaosctl.patterns.key_value import Read, ReadOk, Write, WriteOk

# Values that merge: `merge` is commutative, associative and idempotent, and no update is lost by it.
#
# M. Shapiro, N. Preguiça, C. Baquero, M. Zawirski, "Conflict-free Replicated Data Types" (2011).


Actor = str
"""A node and a random number that it chooses at each start: after a crash, it may have forgotten its last updates."""
Stamp = tuple[float, Actor]
"""A clock and its node. No two writes share a timestamp."""


class Latest(msgspec.Struct, frozen=True, tag=True):
    """A register in which the last writer wins: of two concurrent writes, one is lost.

    Lamport clocks decide who is last (L. Lamport, 1978), or the clocks of the nodes.
    """

    stamp: Stamp = (0.0, "")
    value: Any = None

    def merge(self, other: Self) -> Self:
        """Return the one with the higher timestamp."""
        return other if other.stamp > self.stamp else self

    def shown(self) -> Any:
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
    """Items, and how many updates of each actor are known here.

    An item that is known but missing was removed or replaced. So no tombstones are needed (A. Bieniusa and others, "An
    Optimized Conflict-free Replicated Set", 2012).
    """

    items: tuple[Item, ...] = ()
    known: dict[Actor, int] = {}

    def merge(self, other: Self) -> Self:
        """Return the items that both have, and those that one has and the other does not know."""
        items = [item for item in self.items if item in other.items or not other.knows(item)]
        items += [item for item in other.items if item not in self.items and not self.knows(item)]
        actors = {**self.known, **other.known}
        known = {actor: max(self.known.get(actor, 0), other.known.get(actor, 0)) for actor in sorted(actors)}
        return type(self)(tuple(sorted(items, key=Item.dot)), known)

    def knows(self, item: Item) -> bool:
        """Return whether the update that added this item is known here."""
        return self.known.get(item.actor, 0) >= item.counter

    def with_item(self, actor: Actor, value: Any, replaced: tuple[Item, ...]) -> Self:
        """Return this state with a new item in place of others."""
        counter = self.known.get(actor, 0) + 1
        items = [item for item in self.items if item not in replaced]
        known = dict(sorted({**self.known, actor: counter}.items()))
        return type(self)(tuple(sorted([*items, Item(actor, counter, value)], key=Item.dot)), known)


class Siblings(Dotted, frozen=True, tag=True):
    """A register that keeps concurrent writes as siblings (the paper's section 4.4). The next write replaces them."""

    def write(self, actor: Actor, value: Any) -> Self:
        """Return this state with the value in place of all siblings."""
        return self.with_item(actor, value, self.items)

    def values(self) -> list[Any]:
        """Return the values of all siblings."""
        return [item.value for item in self.items]

    def shown(self) -> Any:
        """Return the value, or all siblings if there are several."""
        values = self.values()
        return values[0] if len(values) == 1 else {"siblings": values}


class Elements(Dotted, frozen=True, tag=True):
    """A set. A remove only affects the adds that it knows, so a concurrent add wins (Shapiro's OR-Set)."""

    def add(self, actor: Actor, element: Any) -> Self:
        """Return this state with the element, as a new item."""
        return self.with_item(actor, element, tuple(item for item in self.items if item.value == element))

    def remove(self, element: Any) -> Self:
        """Return this state without the element."""
        return type(self)(tuple(item for item in self.items if item.value != element), self.known)

    def shown(self) -> Any:
        """Return the elements, each once, in the same order on all nodes."""
        by_json = {msgspec.json.encode(item.value): item.value for item in self.items}  # Values may be unhashable.
        return sorted(by_json.values(), key=repr)


class Counter(msgspec.Struct, frozen=True, tag=True):
    """A counter. Each actor has its own two sums, of what it added and subtracted (Shapiro's PN-Counter)."""

    slots: dict[Actor, tuple[int, int]] = {}

    def increment(self, actor: Actor, amount: int) -> "Counter":
        """Return this state with the amount added to the actor's sums."""
        added, taken = self.slots.get(actor, (0, 0))
        slot = (added + max(amount, 0), taken + max(-amount, 0))
        return Counter(dict(sorted({**self.slots, actor: slot}.items())))

    def merge(self, other: "Counter") -> "Counter":
        """Return the higher one of each sum: sums only grow."""
        actors = sorted({**self.slots, **other.slots})
        pairs = {actor: (self.slots.get(actor, (0, 0)), other.slots.get(actor, (0, 0))) for actor in actors}
        return Counter({actor: (max(a[0], b[0]), max(a[1], b[1])) for actor, (a, b) in pairs.items()})

    def shown(self) -> Any:
        """Return the total."""
        return sum(added - taken for added, taken in self.slots.values())


State = Latest | Siblings | Elements | Counter


def merged(one: State | None, other: State | None) -> State | None:
    """Merge two states of a key, which may be missing.

    A key has one type. If clients use it as two, all replicas keep the same one.
    """
    if one is None or other is None:
        return one if other is None else other
    if type(one) is not type(other):
        return max(one, other, key=lambda state: type(state).__name__)
    return one.merge(other)  # type: ignore[arg-type]  # Both have the same type, see above.


# Messages: clients' for sets and counters, then those of the paper. Read and write are in key_value.py.


class Add(Request):
    """A client adds an element to a set."""

    key: int | str
    element: Any


class AddOk(Message):
    """The element is added."""


class Remove(Request):
    """A client removes an element from a set."""

    key: int | str
    element: Any


class RemoveOk(Message):
    """The element is removed, as far as this node knew it."""


class Increment(Request):
    """A client adds an amount to a counter. It may be negative."""

    key: int | str
    amount: int


class IncrementOk(Message):
    """The amount is added."""


class Fetch(Message):
    """A coordinator reads a replica."""

    round: int
    key: str


class FetchOk(Message):
    """The state of the key here, if there is any."""

    round: int
    state: State | None = None


class Store(Message):
    """A coordinator sends a replica an update, to merge."""

    round: int
    key: str
    state: State


class StoreOk(Message):
    """The update is on disk here."""

    round: int


class Hint(Message):
    """A coordinator gives its hinted handoff an update that the replica `replica` has not confirmed."""

    round: int
    replica: str = msgspec.field(name="home")
    key: str
    state: State


class HintOk(Message):
    """The hint is on disk."""

    round: int
    replica: str = msgspec.field(name="home")


class HandBack(Message):
    """You have missed this update."""

    key: str
    state: State


class HandBackOk(Message):
    """The update is on disk here."""


class Push(Message):
    """Anti-entropy: everything that the sender has and the receiver should have."""

    states: dict[str, State]


class Newer(Message):
    """Newer states than yours: the answer to `Push`, or a read repair."""

    states: dict[str, State]


class Replaced(Event):
    """A write replaced siblings that had these values."""

    key: int | str
    value: Any
    values: list[Any]


class Stored(Event):
    """A replica has this version of a key."""

    key: str
    version: int


class HandedBack(Event):
    """Hinted handoff brought a replica an update that it had missed."""

    home: str
    key: str


@dataclass
class Round:
    """A request at its coordinator. `needed`: R or W. `state`: what an update stores, None for a read."""

    request: Message
    key: str
    needed: int
    done: Message
    state: State | None = None
    asked: list[str] = field(default_factory=list)
    answers: dict[str, State | None] = field(default_factory=dict)
    is_answered: bool = False


# The coordinator and the replica: every node is both.


S = TypeVar("S", Latest, Siblings, Elements, Counter)
MIN_TICK_S = 1e-6  # Seconds between two timestamps of a node, at least: its clock may be coarse.


class Replica(Role["EventualOptions"]):
    """Coordinates requests for all keys, and has a copy of some or all of them.

    Clients send no versions. So a write replaces what its coordinator knew: its own copy, and what it has read or
    written for clients before.
    """

    async def start(self) -> None:
        """Restart with the copies that were synced, as a new actor."""
        self.actor = f"{self.node_id}/{self.random.getrandbits(32):08x}"
        self.copies: dict[str, State] = self.store.scan("key/", State)
        self.seen: dict[str, State] = {}  # What clients have read and written here since the start.
        self.rounds: dict[int, Round] = {}
        self.last_round = self.random.getrandbits(32) << 20  # Late answers from before a crash must not count.
        self.last_reading = 0.0
        for key in self.copies:
            self.record_version(key)
        if self.options.gossip:
            self.spawn(self.gossip)

    # Clients' requests (the paper's section 4.5).

    async def on_read(self, read: Read) -> None:
        """Read all replicas, and answer with the merged state of the first R."""
        await self.begin(Round(read, f"key/{read.key}", self.options.r, ReadOk(value=None)))

    async def on_write(self, write: Write) -> None:
        """Store a new version at all replicas. It replaces what this node knows."""
        key = f"key/{write.key}"
        if self.options.conflict == "siblings":
            siblings = self.base(key, Siblings)
            replaced = siblings.values()
            state = siblings.write(self.actor, write.value)
            await self.update(write, state, WriteOk(), replaced)
        else:
            latest = self.base(key, Latest)
            await self.update(write, Latest(self.stamp(latest.stamp), write.value), WriteOk(), [latest.value])

    async def on_increment(self, increment: Increment) -> None:
        """Add the amount to this actor's sums."""
        counter = self.base(f"key/{increment.key}", Counter)
        await self.update(increment, counter.increment(self.actor, increment.amount), IncrementOk())

    async def on_add(self, add: Add) -> None:
        """Add the element."""
        elements = self.base(f"key/{add.key}", Elements)
        await self.update(add, elements.add(self.actor, add.element), AddOk())

    async def on_remove(self, remove: Remove) -> None:
        """Remove the element, as far as this node knows it."""
        elements = self.base(f"key/{remove.key}", Elements)
        if remove.element not in elements.shown():
            raise RpcError(ErrorCode.KEY_DOES_NOT_EXIST, "nobody has shown that element here")
        await self.update(remove, elements.remove(remove.element), RemoveOk())

    def base(self, key: str, kind: type[S]) -> S:
        """Return what this node knows of a key: its own copy, and what clients have read and written here."""
        state = self.join(self.copies.get(key), self.seen.get(key))
        return state if isinstance(state, kind) else kind()

    def stamp(self, base: Stamp) -> Stamp:
        """Return a new timestamp: above the one that is replaced, or the time of this node's clock."""
        if self.options.stamps == "lamport":
            return (base[0] + 1, self.actor)
        self.last_reading = max(self.now(), self.last_reading + MIN_TICK_S)
        return (self.last_reading, self.actor)

    async def update(
        self, request: Write | Increment | Add | Remove, state: State, done: Message, replaced: Iterable[Any] = ()
    ) -> None:
        """Store a new state at all replicas, unless the request came twice."""
        if not is_new(self.store, request):
            return
        key = f"key/{request.key}"
        self.seen[key] = state
        if isinstance(request, Write):
            self.emit(Replaced(key=request.key, value=request.value, values=list(replaced)))
        if isinstance(request, Increment):
            await self.store.sync("request")  # Before any replica has it: a crash must not repeat it.
        await self.begin(Round(request, key, self.options.w, done, state))

    # The coordinator.

    async def begin(self, round_: Round) -> None:
        """Send a request to all replicas of its key, or only to as many as must answer."""
        round_.asked = self.replicas_of(round_.key)
        if self.options.ask == "quorum":
            round_.asked = self.random.sample(round_.asked, min(round_.needed, len(round_.asked)))
        self.last_round += 1
        number = self.last_round
        self.rounds[number] = round_
        self.spawn(partial(self.expire, number))
        for replica in round_.asked:
            if round_.state is None:
                await self.send(replica, Fetch(round=number, key=round_.key))
            else:
                await self.send(replica, Store(round=number, key=round_.key, state=round_.state))

    def replicas_of(self, key: str) -> list[str]:
        """Return the N replicas of a key. Its hash chooses the first one (the paper's section 4.2)."""
        place = crc32(key.encode()) % len(self.nodes)
        return [*self.nodes[place:], *self.nodes[:place]][: self.options.n or None]

    async def on_fetch_ok(self, answer: FetchOk) -> None:
        """Count a replica that was read."""
        await self.count(answer.round, answer.src, answer.state)

    async def on_store_ok(self, answer: StoreOk) -> None:
        """Count a replica that has the update."""
        if round_ := self.rounds.get(answer.round):
            await self.count(answer.round, answer.src, round_.state)

    async def on_hint_ok(self, answer: HintOk) -> None:
        """Count a hint in place of its replica: a sloppy quorum (the paper's section 4.6)."""
        if round_ := self.rounds.get(answer.round):
            await self.count(answer.round, answer.replica, round_.state)

    async def count(self, number: int, replica: str, state: State | None) -> None:
        """Answer the client after R or W replicas. The request ends when all have answered."""
        round_ = self.rounds.get(number)
        if round_ is None:
            return
        assert replica in round_.asked, "only the replicas that were asked count"
        round_.answers[replica] = state
        if len(round_.answers) >= round_.needed and not round_.is_answered:
            round_.is_answered = True
            await self.reply(round_.request, self.answer(round_))
        if len(round_.answers) == len(round_.asked):
            await self.end(number)

    def answer(self, round_: Round) -> Message:
        """Return the answer for the client, and remember what it has read."""
        state = reduce(self.join, round_.answers.values(), None)
        if round_.state is not None or state is None:
            return round_.done
        self.seen[round_.key] = self.join(self.seen.get(round_.key), state) or state
        return ReadOk(value=state.shown())

    async def expire(self, number: int) -> None:
        """Leave hints for silent replicas. If there is still no quorum later, the request fails."""
        await self.sleep(self.options.request_timeout)
        round_ = self.rounds.get(number)
        if round_ is None:
            return
        if self.options.handoff and round_.state is not None:
            for replica in [replica for replica in round_.asked if replica not in round_.answers]:
                await self.send(self.node_id, Hint(round=number, replica=replica, key=round_.key, state=round_.state))
        await self.sleep(self.options.request_timeout)
        await self.end(number)
        if not round_.is_answered:
            code = ErrorCode.TEMPORARILY_UNAVAILABLE if round_.state is None else ErrorCode.TIMEOUT
            await self.reply(round_.request, Error(code=code, text="no quorum of copies"))

    async def end(self, number: int) -> None:
        """End a request. After a read, update the replicas that were behind (read repair)."""
        round_ = self.rounds.pop(number, None)
        if round_ is None or round_.state is not None or not self.options.read_repair:
            return
        newest = reduce(self.join, round_.answers.values(), None)
        for replica, state in round_.answers.items():
            if newest is not None and state != newest:
                await self.send(replica, Newer(states={round_.key: newest}))

    # The replica.

    async def on_fetch(self, fetch: Fetch) -> None:
        """Return the copy here."""
        await self.reply(fetch, FetchOk(round=fetch.round, state=self.copies.get(fetch.key)))

    async def on_store(self, store: Store) -> None:
        """Merge an update. It is on disk before the answer."""
        await self.merge_in({store.key: store.state})
        await self.reply(store, StoreOk(round=store.round))

    async def on_hand_back(self, hint: HandBack) -> None:
        """Merge an update that this node has missed."""
        await self.merge_in({hint.key: hint.state})
        await self.reply(hint, HandBackOk())

    async def merge_in(self, states: dict[str, State]) -> None:
        """Merge states into the copies here, and return when they are on disk."""
        newer = {key: self.join(self.copies.get(key), state) or state for key, state in states.items()}
        changed = [key for key, state in newer.items() if state != self.copies.get(key)]
        for key in changed:
            self.copies[key] = newer[key]
            self.store.put(key, newer[key])
        await self.store.sync("take")
        for key in changed:
            self.record_version(key)

    def record_version(self, key: str) -> None:
        """Record the version here, so that chaosctl can tell when replicas are equal."""
        encoded = msgspec.json.encode(self.copies[key], order="deterministic")
        self.emit(Stored(key=key.removeprefix("key/"), version=crc32(encoded)))

    def join(self, one: State | None, other: State | None) -> State | None:
        """Merge two states."""
        return merged(one, other)

    # Anti-entropy (the paper's section 4.7), without Merkle trees: a random node, push and pull (A. Demers and others,
    # "Epidemic Algorithms for Replicated Database Maintenance", 1987, section 1.3).

    async def gossip(self) -> None:
        """Push everything to a random node from time to time."""
        while len(self.nodes) > 1:
            await self.sleep(self.options.gossip * self.random.uniform(0.5, 1.5))
            peer = self.choose_peer()
            await self.send(peer, Push(states=self.shared_with(peer)))

    def choose_peer(self) -> str:
        """Return any other node. If it is down, the next choice will be another one."""
        return self.random.choice([node for node in self.nodes if node != self.node_id])

    def shared_with(self, peer: str) -> dict[str, State]:
        """Return the copies here that the other node should have too."""
        return {key: state for key, state in self.copies.items() if peer in self.replicas_of(key)}

    async def on_push(self, push: Push) -> None:
        """Merge what is newer, and return what the sender has missed."""
        here = {key: self.join(push.states.get(key), state) for key, state in self.shared_with(push.src).items()}
        missed = {key: state for key, state in here.items() if state is not None and state != push.states.get(key)}
        await self.merge_in(push.states)
        if missed:
            await self.reply(push, Newer(states=missed))

    async def on_newer(self, newer: Newer) -> None:
        """Merge what is newer."""
        await self.merge_in(newer.states)


# Hinted handoff (the paper's section 4.6). As in Cassandra, the coordinator's node keeps the hints.


class MissedUpdate(NamedTuple):
    """What a replica has missed of a key."""

    replica: str
    key: str
    state: State


class Handoff(Role["EventualOptions"]):
    """Keeps hints on disk, and sends them to their replicas."""

    async def start(self) -> None:
        """Restart with the hints that were synced."""
        self.hints: dict[str, MissedUpdate] = self.store.scan("hint/", MissedUpdate)
        self.spawn(self.hand_back)

    async def on_hint(self, hint: Hint) -> None:
        """Merge the hint with earlier ones for the same replica and key.

        It counts in place of the replica, so it must be on disk before the answer.
        """
        name = f"hint/{hint.replica}/{hint.key}"
        before = self.hints[name].state if name in self.hints else None
        self.hints[name] = MissedUpdate(hint.replica, hint.key, merged(before, hint.state) or hint.state)
        self.store.put(name, self.hints[name])
        await self.store.sync("hint")
        await self.reply(hint, HintOk(round=hint.round, replica=hint.replica))

    async def hand_back(self) -> None:
        """Try to deliver all hints from time to time."""
        while True:
            await self.sleep(self.options.handoff_retry)
            for replica in sorted({missed.replica for missed in self.hints.values()}):
                await self.hand_back_to(replica)

    async def hand_back_to(self, replica: str) -> None:
        """Send a replica its hints one by one. Stop if it does not answer."""
        for name, missed in [(name, missed) for name, missed in self.hints.items() if missed.replica == replica]:
            try:
                await self.rpc(
                    replica, HandBack(key=missed.key, state=missed.state), self.options.request_timeout, HandBackOk
                )
            except RpcError:
                return
            if self.hints[name] == missed:  # Else it has missed another update meanwhile.
                del self.hints[name]
                self.store.delete(name)
                self.emit(HandedBack(home=replica, key=missed.key.removeprefix("key/")))


# The pattern: options, checks, and what else a run needs to know.


class EventualOptions(Options, frozen=True):
    """How replicas resolve conflicts, and how they exchange writes."""

    conflict: Literal["last-writer-wins", "siblings"] = "last-writer-wins"
    """Of concurrent writes, "last-writer-wins" keeps the newest. "siblings" keeps all until the next write. Sets and
    counters always merge.
    """
    stamps: Literal["lamport", "wall"] = "lamport"
    """What makes a write newer: "lamport" clocks, or the "wall" clocks of the nodes."""
    n: Annotated[int, Meta(ge=0)] = 0
    """Replicas of each key. 0 means all nodes."""
    r: Annotated[int, Meta(ge=1)] = 1
    """Replicas that must answer a read."""
    w: Annotated[int, Meta(ge=1)] = 1
    """Replicas that must answer a write."""
    ask: Literal["all", "quorum"] = "all"
    """Send each request to "all" replicas, or only to a random "quorum"."""
    gossip: Pause = 0.05
    """Time between exchanges with a random node. 0 means never."""
    read_repair: bool = True
    """A read updates old replicas."""
    handoff: bool = True
    """A node keeps writes for a silent replica and sends them later."""
    handoff_retry: Timeout = 0.1
    """Time between these attempts."""
    request_timeout: Timeout = 0.15
    """Time until a replica counts as silent. After twice this time, the request fails."""


EVENTUAL = Pattern(
    name="eventual",
    summary="Every node answers, and replicas converge later, as in Dynamo",
    roles={"replica": Replica, "handoff": Handoff},
    everywhere=("replica",),
    workloads=("key-value", "set", "counter"),
    checks=("convergence", "hints-delivered", "discarded-for-good"),
    options=EventualOptions,
    settle=1.0,
    broken=Variants("chaosctl.patterns.eventual_broken:BROKEN"),
    sometimes=("stored", "handed_back"),
    serving_role="replica",
)
