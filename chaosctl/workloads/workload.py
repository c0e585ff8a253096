"""The base class of workloads, and the types that it exchanges with the clients.

A workload chooses operations (`next`), turns them into messages (`request`) and interprets the replies (`outcome`).
Timing, timeouts and recording are left to `clients.py`. For example, in `key-value`:

    next     Invocation("read", [3, None])
    request  {"type": "read", "key": 3}
    reply    {"type": "read_ok", "value": 7}
    outcome  Outcome("ok", [3, 7])

The *load* is the operations that `next` chooses. *Final reads* follow it, and show the checks what the system kept.
"""

from dataclasses import dataclass
from random import Random
from typing import Annotated, Any, ClassVar

import msgspec

Share = Annotated[float, msgspec.Meta(ge=0, le=1)]
"""A fraction of all operations."""

Count = Annotated[int, msgspec.Meta(ge=1)]

CONDITION_FAILED = ("precondition-failed", "key-does-not-exist", "key-already-exists", "txn-conflict")
"""Errors that say that the data did not allow an operation."""

BUSINESS_REFUSAL = (*CONDITION_FAILED, "abort")
"""Errors that also cover a rule of the application, such as a lack of funds."""


class Options(msgspec.Struct, forbid_unknown_fields=True, frozen=True, kw_only=True):
    """Options of a workload with their defaults. The text below each option says what it does."""

    of_pattern: ClassVar[tuple[str, ...]] = ()
    """Names of options that default to the pattern's option of the same name."""

    retry: str = "no"
    """"elsewhere": a refused client asks the leader or the next node, within the timeout. "no": the operation fails."""

    def shares(self) -> dict[str, float]:
        """Return the share of each operation in the load, for those that options can turn off."""
        return {}


class Invocation(msgspec.Struct, frozen=True):
    """An operation that a client is about to send."""

    f: str
    """The operation's name, as in Jepsen."""
    value: Any = None
    node: str | None = None
    """The node that must receive it. None leaves the choice to the client."""
    final: bool = False
    """Whether it is a final read."""
    extra: dict[str, Any] | None = None
    """More fields of the request, which the history does not record."""
    probe: bool = False
    """Whether it is sent in addition to the workload. Metrics ignore probes."""
    retries: int = 0
    """How often it has been sent before."""


class Outcome(msgspec.Struct, frozen=True):
    """The result of an operation."""

    type: str
    """One of ok, fail (it had no effect) and info (it may have had one)."""
    value: Any = None
    error: list[Any] | None = None
    """The error's name, optionally followed by a text."""


def whole(value: Any) -> int:
    """Return an integer from a reply. Raises ValueError for anything else, such as 9.5, "9" or true."""
    if type(value) is not int:
        raise ValueError(f"{str(value)[:60]!r} is not a whole number")
    return value


@dataclass(eq=False)
class Workload:
    """Generates the operations of one run. `chaosctl list` prints the docstring of each subclass.

    A workload with one operation that takes no argument needs only `operations` and `outcome`.
    """

    options: Options
    """An instance of `Options`. A subclass with options of its own narrows this type."""
    nodes: tuple[str, ...]
    """The nodes that serve clients."""
    placement: dict[str, tuple[str, ...]]
    """The nodes of each role."""

    Options: ClassVar[type[Options]] = Options
    operations: ClassVar[tuple[str, ...]]
    idempotent: ClassVar[frozenset[str]] = frozenset()
    """Operations that change nothing. Without an answer they fail, while others are indeterminate."""
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {}
    """By operation, the errors with which a healthy system refuses it. They count as available."""
    ambiguous: ClassVar[frozenset[str]] = frozenset()
    """Operations whose effect no later read can identify. Each one without an answer weakens the checks, so clients
    send only one at a time to a node that has stopped answering."""
    exhaustible: ClassVar[frozenset[str]] = frozenset()
    """Operations that a healthy system may refuse for ever, because money or stock is used up."""
    exclusive: ClassVar[frozenset[str]] = frozenset()
    """Operations on something that one client holds. A refusal is final, and may be due to a lost answer."""

    def __post_init__(self) -> None:
        """Set up the state of a subclass."""

    def next(self, client: int, random: Random) -> Invocation | None:
        """Return the client's next operation, or None if it has nothing to do."""
        return Invocation(self.operations[0])

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return the operation for a step of `workload.script`. Raises ValueError if the value is invalid."""
        if value is not None:
            raise ValueError(f"{f} takes no value")
        return Invocation(f)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the message body of an operation, without msg_id. Must have no side effects."""
        return {"type": invocation.f.replace("-", "_")}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Interpret a reply that is not an error. KeyError, TypeError or ValueError mark it as malformed."""
        raise NotImplementedError

    def final(self) -> list[Invocation]:
        """Return the final reads, after the grace period, when all faults and the load have ended."""
        return []

    # Around the faults of a stepwise run (runner/steps.py).

    held_back: ClassVar[frozenset[str]] = frozenset()
    """Operations that `next` replaces with others while `is_holding`."""
    is_holding = False
    """Set around a fault, so that it finds a lock held or a queue filled."""

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return about `count` operations that conflict if they are sent at the same moment."""
        operations = [self.next(client, random) for client in range(count)]
        return [operation for operation in operations if operation is not None]

    def last_writes(self, count: int, random: Random) -> list[Invocation]:
        """Return about `count` operations to send just before a crash."""
        return self.race(count, random)

    def preserve(self) -> None:
        """Take some data out of use, so that later writes cannot hide the damage from a fault."""

    def read_back(self) -> list[Invocation]:
        """Return the operations that read the state after a fault. By default, these are the final reads."""
        return [msgspec.structs.replace(read, final=False) for read in self.final() if read.f in self.idempotent]

    # Optional hooks.

    settle: ClassVar[float] = 0.0
    """Default idle time before the final reads, in seconds."""

    def kind_of(self, invocation: Invocation) -> str:
        """Return the name under which an operation must work again after a fault."""
        return invocation.f

    def retry(self, invocation: Invocation) -> Invocation | None:
        """Return the operation to send after this one got an error or no answer, or None to give up."""
        return None

    def greeting(self, node: str) -> dict[str, Any] | None:
        """Return a message body, without msg_id, that a node must answer after each start, before any operation."""
        return None

    def absent(self, invocation: Invocation) -> Outcome | None:
        """Return the result of a read that got `key-does-not-exist`, or None to treat that as an error."""
        return None

    def ended(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Observe the result of an operation. Return a further final read, if this result calls for one."""
        return None
