"""Maelstrom's `kafka` workload: append-only logs with committed offsets.

A poll returns messages from a given offset on, but not necessarily all of them. So the final reads poll each node
repeatedly, until it has returned every known message or makes no progress.

Many programs return a whole log at once, and read each message from a service. Two things keep such a poll within its
timeout: a full log is replaced by a new one, and a final poll asks for one log. Keys are numbers as text, as in
Maelstrom, because programs parse them to choose the owner of a log.

    operation               value              result
    send                    ["1", 7]           4, the offset of message 7 in log "1"
    poll                    {"1": 4}           {"1": [[4, 7], [5, 9]]}, pairs of offset and message
    commit_offsets          {"1": 5}           the same
    list_committed_offsets  ["1"]              {"1": 5}
"""

from collections import Counter
from itertools import count
from random import Random
from typing import Any

from chaosctl.workloads.workload import Count, Invocation, Options, Outcome, Share, Workload, whole

MAX_REREAD_MESSAGES = 5
"""One poll in four starts up to this many messages before the newest polled one."""

MAX_FINAL_ATTEMPTS = 20
"""Final reads without progress after which clients move on. The node's own storage may lag."""

Offsets = dict[str, int]
"""An offset for each key."""

Log = list[list[Any]]
"""Pairs of `[offset, message]`."""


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
        shares = {"send": self.sends, "poll": 1 - self.sends}
        if not self.commits:
            shares |= {"commit_offsets": 0.0, "list_committed_offsets": 0.0}
        return shares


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
        uncommitted = {key: offset for key, offset in self._polled.items() if offset > self._committed.get(key, -1)}
        match random.randrange(5):  # At most a fifth commit, and a fifth list. All others poll.
            case 0 if uncommitted and not self._is_committing and self.options.commits:
                self._is_committing = True
                return Invocation("commit_offsets", uncommitted)
            case 1 if self._committed:
                newest_keys = list(self._committed)[-self.options.keys :]
                return Invocation("list_committed_offsets", sorted(newest_keys))
        return self._poll(random)

    def scripted(self, f: str, value: Any) -> Invocation:
        if f == "send" and not (isinstance(value, list) and len(value) == 2):
            raise ValueError('send takes a key and a message: ["1", 7]')
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        match invocation.f:
            case "send":
                key, message = invocation.value
                return {"type": "send", "key": key, "msg": message}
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
                logs = {key: _parse_log(log) for key, log in reply["msgs"].items()}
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
                highest = {key: _highest_offset(log) for key, log in outcome.value.items() if log}
                _advance(self._newest, highest)
                _advance(self._polled, highest)
            case "commit_offsets":
                _advance(self._committed, invocation.value)
        return self._next_final_read(invocation, outcome) if invocation.final else None

    def final(self) -> list[Invocation]:
        """Poll the first log and list the committed offsets on every node. `ended` continues from there."""
        reads = []
        if self._newest:
            first_log = {min(self._newest): 0}
            reads += [Invocation("poll", first_log, node=node, final=True) for node in self.nodes]
        if keys := sorted(self._committed):
            reads += [Invocation("list_committed_offsets", keys, node=node, final=True) for node in self.nodes]
        return reads

    def _send(self, key: str) -> Invocation:
        self._sent[key] += 1
        if self._sent[key] == self.options.writes_per_key:
            self._keys[self._keys.index(key)] = next(self._next_keys)
        return Invocation("send", [key, next(self._messages)])

    def _poll(self, random: Random) -> Invocation:
        reread = random.choice((0, 0, 0, random.randint(1, MAX_REREAD_MESSAGES)))
        first_unread = {key: self._polled.get(key, -1) + 1 for key in self._keys}
        return Invocation("poll", {key: max(0, offset - reread) for key, offset in first_unread.items()})

    def _next_final_read(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Return a request for what the node has not shown yet, then a poll of the next log, and finally None."""
        find_remaining = self._offsets_to_poll if invocation.f == "poll" else self._keys_to_list
        remaining = find_remaining(invocation, outcome.value)
        return Invocation(invocation.f, remaining, node=invocation.node, final=True) if remaining else None

    def _offsets_to_poll(self, poll: Invocation, logs: dict[str, Log]) -> Offsets:
        """Return where a node's next final poll starts: further on in the same log, or at the start of the next."""
        reached: Offsets = dict(poll.value)
        for key in reached:
            for offset, _message in logs.get(key, ()):
                reached[key] = max(reached[key], offset + 1)
        unread = {key: offset for key, offset in reached.items() if offset <= self._newest[key]}
        if self._count_attempt(poll, is_complete=not unread, made_progress=reached != poll.value):
            return unread
        later_keys = [key for key in self._newest if key > max(poll.value)]
        return {min(later_keys): 0} if later_keys else {}

    def _keys_to_list(self, listing: Invocation, offsets: Offsets) -> list[str]:
        """Return the keys to ask for again, because the node has not shown their latest commit."""
        stale = [key for key in listing.value if offsets.get(key, -1) < self._committed[key]]
        return stale if self._count_attempt(listing, is_complete=not stale, made_progress=False) else []

    def _count_attempt(self, read: Invocation, *, is_complete: bool, made_progress: bool) -> bool:
        """Count a final read against MAX_FINAL_ATTEMPTS, and return whether to ask for the rest."""
        series = (read.node, read.f)
        attempts = 0 if made_progress else self._attempts[series] + 1
        should_continue = not is_complete and attempts < MAX_FINAL_ATTEMPTS
        self._attempts[series] = attempts if should_continue else 0
        return should_continue


def _parse_log(log: Log | None) -> Log:
    """Validate the offsets of a polled log. Go encodes an empty one as null."""
    return [[whole(offset), message] for offset, message in log or ()]


def _highest_offset(log: Log) -> int:
    offsets: list[int] = [offset for offset, _message in log]
    return max(offsets)


def _advance(known: Offsets, seen: Offsets) -> None:
    """Raise the `known` offsets to those in `seen`."""
    for key, offset in seen.items():
        known[key] = max(offset, known.get(key, -1))
