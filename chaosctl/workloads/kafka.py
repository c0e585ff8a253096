"""Maelstrom's `kafka` workload: append-only logs with committed offsets.

A poll returns messages from a given offset on, but not necessarily all of them. So the final reads poll each node
repeatedly, until it has returned every known message or makes no progress.

Many programs return a whole log at once, and read each message from a service. Two things keep such a poll within its
timeout: a full log is replaced by a new one, and a final poll asks for one log. Keys are numbers as text, as in
Maelstrom, because programs parse them to choose the owner of a log.
"""

from collections import Counter
from itertools import count
from random import Random
from typing import Any

from chaosctl.workloads.workload import (
    Count,
    Invocation,
    Options,
    Outcome,
    Share,
    Workload,
    whole,
)

MAX_REREAD_MESSAGES = 5
"""One poll in four starts up to this many messages before the newest polled one."""

MAX_FINAL_ATTEMPTS = 20
"""Final reads without progress after which clients move on. The node's own storage may lag."""

Offsets = dict[str, int]


class KafkaOptions(Options, frozen=True):
    """What clients do."""

    keys: Count = 4
    """Number of logs in use at the same time."""
    writes_per_key: Count = 128
    """After so many messages, a new log replaces the old one."""
    sends: Share = 0.5
    """Share of operations that send a message. The others poll, commit offsets and list committed offsets."""
    commits: bool = True
    """Whether clients commit offsets and list committed offsets."""

    def shares(self) -> dict[str, float]:
        """Return the highest share of the operations that these options limit."""
        return {"send": self.sends, "poll": 1 - self.sends} | dict.fromkeys(
            () if self.commits else ("commit_offsets", "list_committed_offsets"), 0.0
        )


class Kafka(Workload):
    """Clients `send` messages to logs, `poll` them, and commit the offset up to which they have read.

    In the end, clients poll all logs from the start through every node.
    """

    Options = KafkaOptions
    options: KafkaOptions
    operations = ("send", "poll", "commit_offsets", "list_committed_offsets")
    idempotent = frozenset({"poll", "list_committed_offsets"})
    settle = 1.0

    def __post_init__(self) -> None:
        self._messages = count(1)
        self._keys = [str(number) for number in range(self.options.keys)]
        self._next_keys = map(str, count(self.options.keys))
        self._sent: Counter[str] = Counter()
        self._newest: Offsets = {}
        """The highest offset that a client knows, by key."""
        self._polled: Offsets = {}
        self._committed: Offsets = {}
        self._is_committing = False
        """Commits never overlap, because their order would then be unknown."""
        self._attempts: Counter[tuple[str | None, str]] = Counter()
        """By node and operation, how many final requests in a row have shown nothing new."""

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < self.options.sends:
            return self._send(random.choice(self._keys))
        ahead = {key: offset for key, offset in self._polled.items() if offset > self._committed.get(key, -1)}
        match random.randrange(5):
            case 0 if ahead and not self._is_committing and self.options.commits:
                self._is_committing = True
                return Invocation("commit_offsets", ahead)
            case 1 if self._committed:
                return Invocation("list_committed_offsets", sorted(list(self._committed)[-self.options.keys :]))
        back = random.choice((0, 0, 0, random.randint(1, MAX_REREAD_MESSAGES)))
        return Invocation("poll", {key: max(0, self._polled.get(key, -1) + 1 - back) for key in self._keys})

    def scripted(self, f: str, value: Any) -> Invocation:
        if f == "send" and not (isinstance(value, list) and len(value) == 2):
            raise ValueError('send takes a key and a message: ["1", 7]')
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        match invocation.f:
            case "send":
                return {"type": "send", "key": invocation.value[0], "msg": invocation.value[1]}
            case "list_committed_offsets":
                return {"type": invocation.f, "keys": invocation.value}
            case _:
                return {"type": invocation.f, "offsets": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the offset of a send, the messages of a poll by key, or offsets by key."""
        match invocation.f:
            case "send":
                return Outcome("ok", whole(reply["offset"]))
            case "poll":
                logs = {key: [[whole(offset), msg] for offset, msg in log or ()] for key, log in reply["msgs"].items()}
                return Outcome("ok", logs)
            case "commit_offsets":
                return Outcome("ok", invocation.value)
            case _:
                known = {key: whole(position) for key, position in reply["offsets"].items() if position is not None}
                return Outcome("ok", known)

    def ended(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Track the highest offsets, and continue a node's final reads."""
        if invocation.f == "commit_offsets":
            self._is_committing = False
        if outcome.type != "ok":
            return None
        match invocation.f:
            case "send":
                _advance(self._newest, {invocation.value[0]: outcome.value})
            case "poll":
                highest = {key: max(offset for offset, _ in log) for key, log in outcome.value.items() if log}
                _advance(self._newest, highest)
                _advance(self._polled, highest)
            case "commit_offsets":
                _advance(self._committed, invocation.value)
        return self._next_final_read(invocation, outcome) if invocation.final else None

    def final(self) -> list[Invocation]:
        """Poll the first log and list the committed offsets on every node. `ended` continues from there."""
        first = dict.fromkeys(sorted(self._newest)[:1], 0)
        polls = [Invocation("poll", first, node=node, final=True) for node in self.nodes if first]
        listed = sorted(self._committed)
        return polls + [
            Invocation("list_committed_offsets", listed, node=node, final=True) for node in self.nodes if listed
        ]

    def _send(self, key: str) -> Invocation:
        self._sent[key] += 1
        if self._sent[key] == self.options.writes_per_key:
            self._keys[self._keys.index(key)] = next(self._next_keys)
        return Invocation("send", [key, next(self._messages)])

    def _next_final_read(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Return a request for what the node has not shown yet, then a poll of the next log, and finally None."""
        asked, answered = invocation.value, outcome.value
        if invocation.f == "poll":
            after = {
                key: max([position - 1, *(offset for offset, _ in answered.get(key, ()))]) + 1
                for key, position in asked.items()
            }
            remaining: Any = {key: position for key, position in after.items() if position <= self._newest[key]}
        else:
            after = asked
            remaining = [key for key in asked if answered.get(key, -1) < self._committed[key]]
        series = (invocation.node, invocation.f)
        self._attempts[series] = self._attempts[series] + 1 if after == asked else 0
        if not remaining or self._attempts[series] >= MAX_FINAL_ATTEMPTS:
            self._attempts[series] = 0
            later = [key for key in self._newest if key > max(asked)] if invocation.f == "poll" else []
            remaining = {min(later): 0} if later else None
        return Invocation(invocation.f, remaining, node=invocation.node, final=True) if remaining else None


def _advance(known: Offsets, seen: Offsets) -> None:
    """Raise the `known` offsets to those in `seen`."""
    for key, offset in seen.items():
        known[key] = max(offset, known.get(key, -1))
