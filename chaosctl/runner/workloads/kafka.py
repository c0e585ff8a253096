"""Maelstrom's `kafka` workload: append-only logs with committed offsets.

Each key names a log, and a message's *offset* is its position in that log. Clients send messages, poll them, and
*commit* the offset up to which they have read. Keys are numbers as text, as in Maelstrom, because the programs under
test parse them to choose the owner of a log.

    operation               value              result
    send                    ["1", 7]           4, the offset of message 7 in log "1"
    poll                    {"1": 4}           {"1": [[4, 7], [5, 9]]}, pairs of offset and message
    commit_offsets          {"1": 5}           the same
    list_committed_offsets  ["1"]              {"1": 5}

When the load has ended, final reads show the checks what each node has kept. A poll returns messages from a given
offset on, but not necessarily all of them. So the final reads poll each node repeatedly, until it has returned every
known message or makes no progress.

Many programs answer a poll with the whole log, and fetch each message from a storage service first. A poll of a long
log, or of many logs, would then time out. So a new log replaces one that has `writes_per_key` messages, and a final
poll asks for only one log.
"""

from collections import Counter
from collections.abc import Iterable
from itertools import count, islice
from random import Random
from typing import Any, ClassVar

from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.operation_types import (
    READ,
    WRITE,
    OperationTypes,
)
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import (
    Body,
    Count,
    Invocation,
    Key,
    Outcome,
    Part,
    Workload,
    WorkloadOptions,
    require_int,
)

SEND_SHARE = 0.5
"""The share of operations that send a message. The others poll, commit offsets and list committed offsets."""

MAX_REREAD_MESSAGES = 5
"""One poll in four starts up to this many messages before the newest polled one."""

MAX_FINAL_ATTEMPTS = 20
"""After this many final reads in a row that show nothing new, clients stop asking a node for what is missing.

One attempt is not enough, because a node may read from storage that lags behind.
"""

NO_OFFSET = -1
"""Lower than every offset."""

Offsets = dict[str, int]
"""An offset for each key."""

Log = list[list[Any]]
"""Pairs of `[offset, message]`."""


class KafkaOptions(WorkloadOptions, frozen=True):
    """What clients do."""

    contended: ClassVar = {"keys": [1]}

    keys: Count = 4
    """Number of logs in use at the same time."""
    writes_per_key: Count = 128
    """After this many messages, a new log replaces the old one."""
    commits: bool = True
    """Whether clients commit offsets and list committed offsets."""

    def shares(self) -> dict[str, float]:
        return {} if self.commits else {"commit_offsets": 0.0, "list_committed_offsets": 0.0}


class KafkaWorkload(Workload):
    """Clients `send` messages to logs, `poll` them, and commit the offset up to which they have read.

    In the end, clients poll all logs from the start through every node.
    """

    Options = KafkaOptions
    options: KafkaOptions
    operation_types = OperationTypes(send=WRITE, poll=READ, commit_offsets=WRITE, list_committed_offsets=READ)
    semantics = Semantics.with_usual_names("log")
    settle = 1.0

    def __post_init__(self) -> None:
        self.next_message = count(1)
        self.open_keys = [str(number) for number in range(self.options.keys)]  # The logs that still get messages.
        self._next_keys = map(str, count(self.options.keys))
        self._send_counts: Counter[str] = Counter()

        # These are shared by all clients.
        self._highest_known: Offsets = {}  # From sends and polls.
        self.highest_polled: Offsets = {}
        self._highest_committed: Offsets = {}

        # The logs whose polled offset is above their committed one. To compute this for each operation would get slower
        # with every log that is replaced.
        self.uncommitted_keys: set[str] = set()
        # Numbers the logs in the order in which polls first returned them. A commit lists its logs in this order.
        self._poll_order: dict[str, int] = {}
        self.is_committing = False  # Commits never overlap, because their order would then be unknown.

        # By node and operation, how many final reads in a row have shown nothing new.
        self._fruitless_attempts: Counter[tuple[str | None, str]] = Counter()

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < SEND_SHARE:
            return self.next_send(random.choice(self.open_keys))
        # Of the other operations, one in five is a commit and one in five lists the committed offsets. The rest are
        # polls. If a commit or a listing is not possible now, the client polls instead.
        match random.randrange(5):
            case 0 if self.uncommitted_keys and not self.is_committing and self.options.commits:
                return self.next_commit()
            case 1 if self._highest_committed:
                newest_keys = islice(reversed(self._highest_committed), self.options.keys)
                return Invocation("list_committed_offsets", sorted(newest_keys))
        return self._next_poll(random)

    def request(self, invocation: Invocation) -> Body:
        match invocation.f:
            case "send":
                key, message = invocation.value
                return {"type": "send", "key": key, "msg": message}
            case "list_committed_offsets":
                return {"type": invocation.f, "keys": invocation.value}
            case _:
                return {"type": invocation.f, "offsets": invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        """Return the offset of a send, the messages of a poll by key, or offsets by key."""
        match invocation.f:
            case "send":
                return Outcome("ok", require_int(reply["offset"]))
            case "poll":
                logs = {key: _parse_log(log) for key, log in reply["msgs"].items()}
                return Outcome("ok", logs)
            case "commit_offsets":
                return Outcome("ok", invocation.value)
            case _:
                offsets = {key: require_int(offset) for key, offset in reply["offsets"].items() if offset is not None}
                return Outcome("ok", offsets)

    def observe(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Track the highest offsets, and continue a node's final reads."""
        if invocation.f == "commit_offsets":
            self.is_committing = False
        if outcome.type != "ok":
            return None
        match invocation.f:
            case "send":
                key, _message = invocation.value
                _advance_offsets(self._highest_known, {key: outcome.value})
            case "poll":
                highest = {key: max(offset for offset, _message in log) for key, log in outcome.value.items() if log}
                _advance_offsets(self._highest_known, highest)
                _advance_offsets(self.highest_polled, highest)
                self._update_uncommitted(highest)
            case "commit_offsets":
                _advance_offsets(self._highest_committed, invocation.value)
                self._update_uncommitted(invocation.value)
        return self._next_final_read(invocation, outcome) if invocation.final else None

    def final(self) -> list[Invocation]:
        """Poll the first log and list the committed offsets on every node. `observe` continues from there."""
        reads = []
        if self._highest_known:
            first_log = {min(self._highest_known): 0}
            reads += [Invocation("poll", first_log, node=node, final=True) for node in self.nodes]
        if self._highest_committed:
            keys = sorted(self._highest_committed)
            reads += [Invocation("list_committed_offsets", keys, node=node, final=True) for node in self.nodes]
        return reads

    # The operations of the load.

    def next_send(self, key: str) -> Invocation:
        """Return a send of a new message. If that fills the log, a new log takes its place."""
        self._send_counts[key] += 1
        if self._send_counts[key] == self.options.writes_per_key:
            self.open_keys[self.open_keys.index(key)] = next(self._next_keys)
        return Invocation("send", [key, next(self.next_message)])

    def _next_poll(self, random: Random) -> Invocation:
        """Return a poll of all logs in use, from the first unread offset. One in four also rereads a few messages."""
        reread = random.choice((0, 0, 0, random.randint(1, MAX_REREAD_MESSAGES)))
        first_unread = {key: self.highest_polled.get(key, NO_OFFSET) + 1 for key in self.open_keys}
        return Invocation("poll", {key: max(0, offset - reread) for key, offset in first_unread.items()})

    def next_commit(self) -> Invocation:
        """Return a commit of everything that was polled since the last one."""
        self.is_committing = True
        keys = sorted(self.uncommitted_keys, key=lambda key: self._poll_order[key])
        return Invocation("commit_offsets", {key: self.highest_polled[key] for key in keys})

    def _update_uncommitted(self, keys: Iterable[str]) -> None:
        """Note which of these logs have been polled beyond their committed offset."""
        for key in keys:
            if key not in self.highest_polled:  # A script may commit a log that no client has polled.
                continue
            if key not in self._poll_order:
                self._poll_order[key] = len(self._poll_order)
            if self.highest_polled[key] > self._highest_committed.get(key, NO_OFFSET):
                self.uncommitted_keys.add(key)
            else:
                self.uncommitted_keys.discard(key)

    # The final reads.

    def _next_final_read(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Return the final read that follows an answered one on the same node, or None if that node is done."""
        remaining: Offsets | list[str]
        if invocation.f == "poll":
            remaining = self._offsets_to_poll(invocation, outcome.value)
        else:
            remaining = self._keys_to_list(invocation, outcome.value)
        return Invocation(invocation.f, remaining, node=invocation.node, final=True) if remaining else None

    def _offsets_to_poll(self, poll: Invocation, logs: dict[str, Log]) -> Offsets:
        """Return where a node's next final poll starts: further on in the same log, or at the start of the next."""
        next_offsets: Offsets = dict(poll.value)
        for key in next_offsets:
            for offset, _message in logs.get(key, ()):
                next_offsets[key] = max(next_offsets[key], offset + 1)
        unread = {key: offset for key, offset in next_offsets.items() if offset <= self._highest_known[key]}
        attempts = self._count_attempt(poll, made_progress=next_offsets != poll.value)
        if unread and attempts < MAX_FINAL_ATTEMPTS:
            return unread
        self._reset_attempts(poll)

        # Each node goes through the logs in the order of their keys as text, starting where `final` does.
        later_keys = [key for key in self._highest_known if key > max(poll.value)]
        return {min(later_keys): 0} if later_keys else {}

    def _keys_to_list(self, listing: Invocation, offsets: Offsets) -> list[str]:
        """Return the keys to ask for again, because the node has not shown their latest commit."""
        stale = [key for key in listing.value if offsets.get(key, NO_OFFSET) < self._highest_committed[key]]
        attempts = self._count_attempt(listing, made_progress=False)
        if stale and attempts < MAX_FINAL_ATTEMPTS:
            return stale
        self._reset_attempts(listing)
        return []

    def _count_attempt(self, read: Invocation, *, made_progress: bool) -> int:
        """Count a final read, and return how many of its kind in a row have shown nothing new on its node."""
        if made_progress:
            self._reset_attempts(read)
        else:
            self._fruitless_attempts[read.node, read.f] += 1
        return self._fruitless_attempts[read.node, read.f]

    def _reset_attempts(self, read: Invocation) -> None:
        self._fruitless_attempts[read.node, read.f] = 0

    def parts(self) -> list[type[Part]]:
        return [KafkaScripts, KafkaProbing]


class KafkaScripts(Scripts):
    """A script gives values as the history shows them."""

    def small_script(self) -> list[Invocation]:
        poll = Invocation("poll", {"0": 0})
        return self.spread(Invocation("send", ["0", 1]), poll, Invocation("send", ["0", 2]), poll)

    def scripted(self, f: str, value: Any) -> Invocation:
        if f == "send" and not (isinstance(value, list) and len(value) == 2):
            raise ValueError('send takes a key and a message: ["1", 7]')
        return Invocation(f, value)


class KafkaProbing(Probing):
    """Probes are sends and commits, which hide no earlier one."""

    workload: KafkaWorkload

    def keys_of(self, invocation: Invocation) -> list[Key]:
        """Return the key of a send. Polls need no probes by key, because the final reads poll every log anyway."""
        return invocation.value[:1] if invocation.f == "send" else []

    def probe_key(self, kind: str, key: Key) -> Invocation | None:
        return Invocation("send", [key, next(self.workload.next_message)]) if kind == "send" else None

    def write_shares(self) -> dict[str, float]:
        return {"send": SEND_SHARE, "commit_offsets": (1 - SEND_SHARE) / 5 if self.workload.options.commits else 0}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        """Return an operation as in the load. A further message hides none, and a commit may repeat the last one."""
        workload = self.workload
        if f == "send":
            return workload.next_send(random.choice(workload.open_keys))
        if workload.is_committing or not workload.highest_polled:
            return None
        if not workload.uncommitted_keys:
            workload.uncommitted_keys.add(next(reversed(workload.highest_polled)))
        return workload.next_commit()


def _parse_log(log: Log | None) -> Log:
    """Validate the offsets of a polled log. Accept null, which is how a program in Go encodes an empty list."""
    return [[require_int(offset), message] for offset, message in log or ()]


def _advance_offsets(known: Offsets, seen: Offsets) -> None:
    """Raise the `known` offsets to those in `seen`."""
    for key, offset in seen.items():
        known[key] = max(offset, known.get(key, NO_OFFSET))
