"""The workload `kafka`: logs of messages, and how far each was processed (Maelstrom's, workload/kafka.clj).

Nodes give each message an offset in the log of its key. Who polls from an offset gets the messages from there on, and
may get only some: the next poll asks for the rest. So in the end each node is polled until nothing comes any more.

Many programs return a whole log at once, and read each message from a service. Two things keep such a poll within its
timeout: a full log is replaced by a new one, and a final poll asks for one log. Keys are numbers as text, as in
Maelstrom: programs parse them to choose the owner of a log.
"""

from collections import Counter
from itertools import count
from random import Random
from typing import Any, ClassVar

from chaosctl.workloads import workload
from chaosctl.workloads.workload import Count, Invocation, Outcome, Share, whole

LOOK_BACK = 5
"""Most polls go on after the newest known message; the others ask for so many of the last ones again, at the most."""

FINAL_TRIES = 20
"""A node that lacks something in the end is asked so often: what it reads from elsewhere may be late."""

Offsets = dict[str, int]


class Options(workload.Options, frozen=True):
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


class Kafka(workload.Workload):
    """Clients `send` messages to logs, `poll` them, and commit the offset up to which they have read.

    In the end, clients poll all logs from the start through every node.
    """

    Options = Options
    operations: ClassVar[tuple[str, ...]] = ("send", "poll", "commit_offsets", "list_committed_offsets")
    idempotent: ClassVar[frozenset[str]] = frozenset({"poll", "list_committed_offsets"})
    settle: ClassVar[float] = 1.0

    def __init__(self, options: Any, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self._messages = count(1)
        self._keys = [str(number) for number in range(options.keys)]
        self._next_keys = map(str, count(options.keys))
        self._sent: Counter[str] = Counter()
        self._newest: Offsets = {}
        """The highest offset that a client knows, by key."""
        self._polled: Offsets = {}
        self._committed: Offsets = {}
        self._is_committing = False
        """Whether a commit is under way: of two at once, nobody could say which one holds."""
        self._tries: Counter[tuple[str | None, str]] = Counter()
        """By node and operation, how many final requests in a row have shown nothing new."""

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 - all clients do the same.
        """Return a message to send, a poll, or something about committed offsets."""
        if random.random() < self.options.sends:
            return self._send(random.choice(self._keys))
        ahead = {key: offset for key, offset in self._polled.items() if offset > self._committed.get(key, -1)}
        match random.randrange(5):
            case 0 if ahead and not self._is_committing and self.options.commits:
                self._is_committing = True
                return Invocation("commit_offsets", ahead)
            case 1 if self._committed:
                return Invocation("list_committed_offsets", sorted(list(self._committed)[-self.options.keys :]))
        back = random.choice((0, 0, 0, random.randint(1, LOOK_BACK)))
        return Invocation("poll", {key: max(0, self._polled.get(key, -1) + 1 - back) for key in self._keys})

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an operation with the fields of its message."""
        if f == "send" and not (isinstance(value, list) and len(value) == 2):
            raise ValueError('send takes a key and a message: ["1", 7]')
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as Maelstrom's message."""
        match invocation.f:
            case "send":
                return {"type": "send", "key": invocation.value[0], "msg": invocation.value[1]}
            case "list_committed_offsets":
                return {"type": invocation.f, "keys": invocation.value}
            case _:
                return {"type": invocation.f, "offsets": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return an offset, messages by key or offsets by key; raises ValueError where the answer has another form."""
        match invocation.f:
            case "send":
                return Outcome("ok", whole(reply["offset"]))
            case "poll":
                logs = {key: [[whole(offset), msg] for offset, msg in log or ()] for key, log in reply["msgs"].items()}
                return Outcome("ok", logs)
            case "commit_offsets":
                return Outcome("ok", invocation.value)
            case _:
                known = {key: whole(at) for key, at in reply["offsets"].items() if at is not None}
                return Outcome("ok", known)

    def ended(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Take note of offsets; return what a final poll must ask next, until the node has shown all there is."""
        if invocation.f == "commit_offsets":
            self._is_committing = False
        if outcome.type != "ok":
            return None
        match invocation.f:
            case "send":
                _raise(self._newest, {invocation.value[0]: outcome.value})
            case "poll":
                shown = {key: max(offset for offset, _ in log) for key, log in outcome.value.items() if log}
                _raise(self._newest, shown)
                _raise(self._polled, shown)
            case "commit_offsets":
                _raise(self._committed, invocation.value)
        return self._more(invocation, outcome) if invocation.final else None

    def final(self) -> list[Invocation]:
        """Return through every node a poll of the first log and a look at the committed offsets."""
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

    def _more(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Return the question that follows; None where the node has shown everything, or gets no further."""
        asked, answered = invocation.value, outcome.value
        if invocation.f == "poll":
            after = {
                key: max([at - 1, *(offset for offset, _ in answered.get(key, ()))]) + 1 for key, at in asked.items()
            }
            left: Any = {key: at for key, at in after.items() if at <= self._newest[key]}
        else:
            after = asked
            left = [key for key in asked if answered.get(key, -1) < self._committed[key]]
        series = (invocation.node, invocation.f)
        self._tries[series] = self._tries[series] + 1 if after == asked else 0
        if not left or self._tries[series] >= FINAL_TRIES:
            self._tries[series] = 0
            later = [key for key in self._newest if key > max(asked)] if invocation.f == "poll" else []
            left = {min(later): 0} if later else None
        return Invocation(invocation.f, left, node=invocation.node, final=True) if left else None


def _raise(known: Offsets, seen: Offsets) -> None:
    """Note offsets that are higher than the known ones."""
    for key, offset in seen.items():
        known[key] = max(offset, known.get(key, -1))
