"""The `lock` workload: clients compete for one lock.

Each acquire names a new *owner*: "c2-5" is the fifth acquire of client c2. The client releases the lock in the name of
that owner with its next operation.

An acquire without an answer may have succeeded. So the workload tracks every possible holder and releases the lock in
its name. Otherwise one timeout could block the rest of the run.

Even that is not always enough. A delayed acquire may arrive after its own release, and take the lock for an owner that
no client tracks any more. So after a fault, `read_back` can release the unanswered acquires once more.
"""

from collections import Counter, defaultdict, deque
from itertools import chain
from random import Random
from typing import Any, ClassVar

from chaosctl.analysis.checks.data_types.locks import NOT_HOLDER_ERRORS
from chaosctl.node.pattern import Duration
from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.workload import (
    CONDITION_FAILED,
    Body,
    Invocation,
    Outcome,
    Refusals,
    Workload,
    WorkloadOptions,
)

MAX_UNANSWERED_OWNERS = 1_200
"""Bounds the unanswered acquires that `read_back` releases again. A default fault may last 40 s, at 30 per second."""


class LockOptions(WorkloadOptions, frozen=True):
    """What the lock promises."""

    lease: Duration = 0.0
    """After this time, the service may give the lock to another owner. 0: only after a release."""


class LockWorkload(Workload):
    """Clients `acquire` a lock and `release` it with their next operation. Each acquire has a new owner.

    The response may contain a fencing token.
    """

    Options = LockOptions
    options: LockOptions
    operations = ("acquire", "release")
    semantics = Semantics.with_usual_names("lock", is_keyed=False)
    refusals: ClassVar[Refusals] = dict.fromkeys(operations, CONDITION_FAILED)
    exclusive = frozenset(operations)
    held_back = frozenset({"release"})

    def __post_init__(self) -> None:
        self._acquire_counts: Counter[int] = Counter()
        # An owner enters `_possible_holders` when an operation ends after which it may hold the lock, and leaves when
        # we hand out its release. But no release takes it out of `_unanswered_owners`, as its acquire may yet arrive.
        self._possible_holders: defaultdict[str, list[str]] = defaultdict(list)  # Owners, by the name of their client.
        self._unanswered_owners: deque[str] = deque(maxlen=MAX_UNANSWERED_OWNERS)

    def next(self, client: int, random: Random) -> Invocation | None:
        """Return a release of what the client holds or may hold, or else an acquire.

        Around a fault the runner sets `is_holding`. Clients then release nothing, so that the fault finds the lock
        held.
        """
        name = f"c{client + 1}"
        if self._possible_holders[name] and not self.is_holding:
            return _release(self._possible_holders[name].pop(0))
        self._acquire_counts[client] += 1
        return Invocation("acquire", {"owner": f"{name}-{self._acquire_counts[client]}"})

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return acquires to send at the same moment.

        If the lock may be held, return releases instead, so that the next race finds the lock free.
        """
        if not self.is_holding and any(self._possible_holders.values()):
            return self._release_all()
        return super().race(count, random)

    def read_back(self) -> list[Invocation]:
        """Return releases, so that the lock is free again after a fault."""
        releases = self._release_all()
        if releases:
            return releases
        # No holder is known, but an unanswered acquire may have arrived after its own release.
        return [_release(owner) for owner in reversed(self._unanswered_owners)]

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an operation of the owner that the step names."""
        if not isinstance(value, str):
            raise ValueError(f'{f} takes an owner, such as "c1-1"')
        return Invocation(f, {"owner": value})

    def script_value(self, f: str, value: Any) -> Any:
        return value["owner"]

    def request(self, invocation: Invocation) -> Body:
        return {"type": invocation.f, **invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        """Return the owner, and the fencing token if the reply has one."""
        result = dict(invocation.value)
        if invocation.f == "acquire" and type(reply.get("token")) is int:
            result["token"] = reply["token"]
        return Outcome("ok", result)

    def observe(self, invocation: Invocation, outcome: Outcome) -> None:
        """Note who may hold the lock. An acquire without an answer may have succeeded, and must be released too."""
        owner = invocation.value["owner"]
        client_name = owner.partition("-")[0]
        self._possible_holders[client_name] = [other for other in self._possible_holders[client_name] if other != owner]
        if invocation.f == "acquire" and outcome.type == "info":
            self._unanswered_owners.append(owner)
        if _may_hold_after(invocation, outcome):
            self._possible_holders[client_name].append(owner)

    def final(self) -> list[Invocation]:
        """Release the lock for every possible holder, because the service may outlive the run."""
        owners = chain.from_iterable(self._possible_holders.values())
        return [Invocation("release", {"owner": owner}, final=True) for owner in owners]

    def _release_all(self) -> list[Invocation]:
        owners = list(chain.from_iterable(self._possible_holders.values()))
        # Forget the owners now, so that `next` does not send a second release while this one is under way. If a release
        # leaves the lock possibly held, `observe` adds its owner again.
        self._possible_holders.clear()
        return [_release(owner) for owner in owners]


def _release(owner: str) -> Invocation:
    return Invocation("release", {"owner": owner})


def _may_hold_after(invocation: Invocation, outcome: Outcome) -> bool:
    """Return whether the operation's owner may hold the lock after this outcome.

    After an acquire it may, unless the acquire failed for certain. After a release it may, unless the release succeeded
    or the service said that this owner is not the holder.
    """
    if invocation.f == "acquire":
        return outcome.type != "fail"
    error = outcome.error[0] if outcome.error else None
    return outcome.type != "ok" and error not in NOT_HOLDER_ERRORS
