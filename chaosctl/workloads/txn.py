"""The `txn-list-append` and `txn-rw-register` workloads: random transactions, with Maelstrom's messages.

A transaction is a list of *micro-operations*, each a read or a write of one key. The reply repeats it with the reads
filled in: `[["append", 3, 2], ["r", 3, null]]` may become `[["append", 3, 2], ["r", 3, [1, 2]]]`.

Each value is written to its key only once, so a read identifies the write that it saw. A key is retired after
`writes_per_key` writes, which keeps lists short. K. Kingsbury and P. Alvaro, "Elle" (VLDB 2020), section 7.
"""

from collections import defaultdict
from random import Random
from typing import Any, ClassVar, Literal

from chaosctl.workloads.workload import CONDITION_FAILED, Count, Invocation, Options, Outcome, Share, Workload


class TxnOptions(Options, frozen=True):
    """Keys and size of the transactions."""

    keys: Count = 5
    """Number of keys in use at a time."""
    writes_per_key: Count = 16
    """Writes after which a new key replaces this one."""
    longest: Count = 4
    """Maximum number of reads and writes in a transaction."""
    reads: Share = 0.5
    """Share of reads in a transaction."""
    retry: Literal["no", "elsewhere"] = "no"


class _Txn(Workload):
    """Base class of both workloads. `write` is the name of the micro-operation that writes."""

    Options = TxnOptions
    options: TxnOptions
    operations = ("txn",)
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"txn": CONDITION_FAILED}
    write: ClassVar[str]

    def __post_init__(self) -> None:
        self._keys = list(range(self.options.keys))
        self._new_key = self.options.keys
        self._written: dict[int, int] = defaultdict(int)

    def next(self, client: int, random: Random) -> Invocation | None:
        length = random.randint(1, self.options.longest)
        return Invocation("txn", [self._random_micro_operation(random) for _ in range(length)])

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a transaction of `[["r", KEY], ["append" or "w", KEY, VALUE], ...]`."""
        parts = [self._parse_micro_operation(part) for part in value] if isinstance(value, list) else []
        if not parts or None in parts:
            raise ValueError(f'a {f} takes [["r", key], ["{self.write}", key, value], ...]')
        return Invocation(f, parts)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        return {"type": "txn", "txn": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the transaction with its reads filled in. Raises ValueError if it does not match the request."""
        answer = reply["txn"]
        if len(answer) != len(invocation.value):
            raise ValueError(
                f"the answer has {len(answer)} micro-operations, but the request had {len(invocation.value)}"
            )
        for sent, answered in zip(invocation.value, answer, strict=True):
            self._check_micro_operation(sent, answered)
        return Outcome("ok", answer)

    def final(self) -> list[Invocation]:
        """Return a transaction that reads the keys in use, through every node."""
        reads = [["r", key, None] for key in self._keys]
        return [Invocation("txn", reads, node=node, final=True) for node in self.nodes]

    def kind_of(self, invocation: Invocation) -> str:
        """Tell read-only transactions apart: they do not show that writes work."""
        return "read-only txn" if all(part[0] == "r" for part in invocation.value) else "txn"

    def _check_micro_operation(self, sent: list[Any], answered: list[Any]) -> None:
        """Raise ValueError unless the answer repeats a write, or fills in a read."""
        f, key, value = sent
        reply_f, reply_key, reply_value = answered
        is_read = f == "r"
        changes_write = not is_read and reply_value != value
        if reply_f != f or reply_key != key or changes_write:
            raise ValueError(f"{sent} was answered by {list(answered)}")
        if is_read and self.write == "append" and not isinstance(reply_value, list | None):
            raise ValueError(f"key {key} was read as {reply_value}, which is neither a list nor null")

    def _random_micro_operation(self, random: Random) -> list[Any]:
        slot = random.randrange(len(self._keys))
        key = self._keys[slot]
        if random.random() < self.options.reads:
            return ["r", key, None]
        self._written[key] += 1
        if self._written[key] == self.options.writes_per_key:
            self._keys[slot] = self._new_key
            self._new_key += 1
        return [self.write, key, self._written[key]]

    def _parse_micro_operation(self, part: Any) -> list[Any] | None:
        match part:
            case ["r", key]:
                return ["r", key, None]
            case [f, key, value] if f == self.write:
                return [f, key, value]
        return None


class TxnListAppend(_Txn):
    """Transactions read lists and append to them: `["r", key, null]` and `["append", key, element]`.

    An unused list reads as null or empty. At the end, clients read the current keys through every node.
    """

    write = "append"


class TxnRwRegister(_Txn):
    """Transactions read and write registers: `["r", key, null]` and `["w", key, value]`.

    An unused register reads as null. If you can choose, use `txn-list-append`: checks find more with lists.
    """

    write = "w"
