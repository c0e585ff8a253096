"""The `lock` workload: clients compete for one lock.

Each acquire names a new *owner*: "c2-5" is the fifth acquire of client c2.

An acquire without an answer may have succeeded. So the workload tracks every possible holder and releases the lock in
its name. Otherwise one timeout could block the rest of the run.
"""

from collections import Counter, defaultdict, deque
from itertools import chain
from random import Random
from typing import Any, ClassVar

from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.node.pattern import Duration
from chaosctl.workloads.workload import CONDITION_FAILED, Invocation, Options, Outcome, Workload

NOT_HOLDER_ERRORS = {error_name(code) for code in (ErrorCode.PRECONDITION_FAILED, ErrorCode.KEY_DOES_NOT_EXIST)}

MAX_UNANSWERED_OWNERS = 300
"""Maximum number of unanswered acquires that `read_back` releases again."""


class LockOptions(Options, frozen=True):
    """What the lock promises."""

    lease: Duration = 0.0
    """After this time, the service may give the lock to another owner. 0: only after a release."""


class Lock(Workload):
    """Clients `acquire` a lock and `release` it with their next operation. Each acquire has a new owner.

    The answer may contain a fencing token.
    """

    Options = LockOptions
    options: LockOptions
    operations = ("acquire", "release")
    refusals: ClassVar[dict[str, tuple[str, ...]]] = dict.fromkeys(operations, CONDITION_FAILED)
    exclusive = frozenset(operations)
    held_back = frozenset({"release"})

    def __post_init__(self) -> None:
        self._acquired: Counter[int] = Counter()
        self._owners: defaultdict[str, list[str]] = defaultdict(list)  # By client: who may hold the lock.
        self._unanswered: deque[str] = deque(maxlen=MAX_UNANSWERED_OWNERS)

    def next(self, client: int, random: Random) -> Invocation | None:
        """Return a release of what the client holds or may hold, or else an acquire."""
        name = f"c{client + 1}"
        if self._owners[name] and not self.is_holding:
            return self.scripted("release", self._owners[name].pop(0))
        self._acquired[client] += 1
        return self.scripted("acquire", f"{name}-{self._acquired[client]}")

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return acquires if the lock is free. Otherwise free it for the next race."""
        if not self.is_holding and any(self._owners.values()):
            return self._release_all()
        return super().race(count, random)

    def read_back(self) -> list[Invocation]:
        """Return releases. If no owner is known, an acquire without an answer may have arrived after its release."""
        return self._release_all() or [self.scripted("release", owner) for owner in reversed(self._unanswered)]

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an operation of the owner that the step names."""
        if not isinstance(value, str):
            raise ValueError(f'{f} takes an owner, such as "c1-1"')
        return Invocation(f, {"owner": value})

    def request(self, invocation: Invocation) -> dict[str, Any]:
        return {"type": invocation.f, **invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the owner, and the fencing token if the reply has one."""
        result = dict(invocation.value)
        if invocation.f == "acquire" and type(reply.get("token")) is int:
            result["token"] = reply["token"]
        return Outcome("ok", result)

    def ended(self, invocation: Invocation, outcome: Outcome) -> None:
        """Note who may hold the lock. An acquire without an answer may have succeeded, and must be released too."""
        owner = invocation.value["owner"]
        client = owner.partition("-")[0]
        self._owners[client] = [other for other in self._owners[client] if other != owner]
        if invocation.f == "acquire" and outcome.type == "info":
            self._unanswered.append(owner)
        if _may_hold_after(invocation, outcome):
            self._owners[client].append(owner)

    def final(self) -> list[Invocation]:
        """Release the lock for every possible holder, because the service may outlive the run."""
        owners = chain.from_iterable(self._owners.values())
        return [Invocation("release", {"owner": owner}, final=True) for owner in owners]

    def _release_all(self) -> list[Invocation]:
        owners = list(chain.from_iterable(self._owners.values()))
        self._owners.clear()  # No second release may overtake this one. `ended` puts back what is still held.
        return [self.scripted("release", owner) for owner in owners]


def _may_hold_after(invocation: Invocation, outcome: Outcome) -> bool:
    """Return whether the operation's owner may hold the lock after this outcome."""
    if invocation.f == "acquire":
        return outcome.type != "fail"
    error = outcome.error[0] if outcome.error else None
    return outcome.type != "ok" and error not in NOT_HOLDER_ERRORS
