"""What a workload is: the operations that clients invoke, the messages they become, and what an answer means.

A client has one operation outstanding. Written values are unique by design, so that checkers can tell them apart.
"""

from random import Random
from typing import Annotated, Any, ClassVar

import msgspec

Share = Annotated[float, msgspec.Meta(ge=0, le=1)]
"""Which share of the operations are of some kind."""

Count = Annotated[int, msgspec.Meta(ge=1)]
"""How many there are of something that clients can't do without."""

CONDITION_FAILED = ("precondition-failed", "key-does-not-exist", "key-already-exists", "txn-conflict")
"""Errors that say that the data did not allow an operation."""

BUSINESS_REFUSAL = (*CONDITION_FAILED, "abort")
"""Errors that also cover a rule of the application, such as a lack of funds."""


class Options(msgspec.Struct, forbid_unknown_fields=True, frozen=True, kw_only=True):
    """Options of a workload with their defaults. The text below each option says what it does."""

    of_pattern: ClassVar[tuple[str, ...]] = ()
    """Options that tell how much a pattern has of something: its own options of these names are their defaults."""

    retry: str = "no"
    """"elsewhere": a refused client asks the leader or the next node, within the timeout. "no": the operation fails."""

    def shares(self) -> dict[str, float]:
        """Return the share of each operation in the load, for those that options can turn off."""
        return {}


class Invocation(msgspec.Struct, frozen=True):
    """An operation to be invoked: its name, its value; `node` where it must go to a certain one."""

    f: str
    value: Any = None
    node: str | None = None
    final: bool = False
    extra: dict[str, Any] | None = None
    """More fields of the request, which the history does not record."""
    probe: bool = False


class Outcome(msgspec.Struct, frozen=True):
    """How an operation ended: ok with its value, fail (surely did not happen), or info (nobody knows)."""

    type: str
    value: Any = None
    error: list[Any] | None = None


def whole(value: Any) -> int:
    """Return a number of an answer unchanged; raises ValueError for what is none, such as 9.5 or "9"."""
    if type(value) is not int:
        raise ValueError(f"{str(value)[:60]!r} is not a whole number")
    return value


class Workload:
    """What clients do in one run; its docstring is what `chaosctl list` says of it.

    `operations` are the names it generates (f). `idempotent` are those that change nothing: they fail if no answer
    comes, while others are indeterminate. `nodes` are those that clients talk to, `placement` the nodes of each role.
    What stands here is right for one operation without a value.
    """

    Options: ClassVar[type[Options]] = Options
    operations: ClassVar[tuple[str, ...]]
    idempotent: ClassVar[frozenset[str]] = frozenset()
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {}
    """By operation, the errors with which a healthy system refuses it. They are answers, and no outage."""
    ambiguous: ClassVar[frozenset[str]] = frozenset()
    """Operations whose effect no later read can identify. Each one without an answer weakens the checks, so clients
    send only one at a time to a node that has stopped answering."""
    exhaustible: ClassVar[frozenset[str]] = frozenset()
    """Operations that a healthy system may refuse for ever, because money or stock is used up."""
    exclusive: ClassVar[frozenset[str]] = frozenset()
    """Operations on something that one client holds. A refusal is their last word, and may be due to a lost answer."""

    def __init__(self, options: Any, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        self.options = options
        self.nodes, self.placement = nodes, placement

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 - all clients do the same.
        """Return the client's next operation; None where it has no more to do."""
        return Invocation(self.operations[0])

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return the operation that a step of a file's script means; raises ValueError where the value can't be."""
        if value is not None:
            raise ValueError(f"{f} takes no value")
        return Invocation(f)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the message body (type and fields, without msg_id) of an operation; changes nothing."""
        return {"type": invocation.f.replace("-", "_")}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return what an answer other than an error means. If it raises an error, the answer is malformed."""
        raise NotImplementedError

    def final(self) -> list[Invocation]:
        """Return the final reads, after the grace period, when all faults and the load have ended."""
        return []

    # Around the faults of a stepwise run (runner/steps.py).

    held_back: ClassVar[frozenset[str]] = frozenset()
    """Operations that `next` replaces with others while `is_holding`."""
    is_holding = False

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return about `count` operations that conflict if they are sent at the same moment."""
        return [operation for client in range(count) if (operation := self.next(client, random))]

    def last_writes(self, count: int, random: Random) -> list[Invocation]:
        """Return about `count` operations to send just before a crash."""
        return self.race(count, random)

    def preserve(self) -> None:
        """Keep later operations from overwriting all that a fault may have damaged."""

    def read_back(self) -> list[Invocation]:
        """Return the operations that show what the last fault left."""
        return [msgspec.structs.replace(read, final=False) for read in self.final() if read.f in self.idempotent]

    # What few workloads need.

    settle: ClassVar[float] = 0.0
    """Seconds without load before the final reads, where neither the file nor the pattern says."""

    def kind_of(self, invocation: Invocation) -> str:
        """Return the name under which an operation must work again after a fault."""
        return invocation.f

    def greeting(self, node: str) -> dict[str, Any] | None:  # noqa: ARG002 - most have nothing to say.
        """Return a message body, without msg_id, that a node must answer after each start, before any operation."""
        return None

    def absent(self, invocation: Invocation) -> Outcome | None:  # noqa: ARG002 - most count it as an error.
        """Return what "there is no such key" (error 20) means to a read, where it is an answer and no error."""
        return None

    def ended(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:  # noqa: ARG002 - most need not know.
        """Take note of how an operation ended; return what a final read must ask next, if there is more to read."""
        return None
