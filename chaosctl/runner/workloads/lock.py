"""The `lock` workload: clients compete for one lock.

Each acquire names a new *owner*: "c2-5" is the fifth acquire of client c2. The client releases the lock in the name of
that owner with its next operation.

An acquire without an answer may have succeeded. So the workload tracks every possible holder and releases the lock in
its name. Otherwise one timeout could block the rest of the run.

Even that is not always enough. A delayed acquire may arrive after its own release, and take the lock for an owner that
no client tracks any more. So after a fault, `read_back` can release the unanswered acquires once more.

With a `lease`, the runner also makes the holder *abandon* the lock, which then only its lease can free (`leases.py`).
"""

from collections import Counter, defaultdict, deque
from collections.abc import MutableSequence
from itertools import chain
from random import Random
from typing import Any

from chaosctl.analysis.facts.data.locks import NOT_HOLDER_ERRORS
from chaosctl.node.facts import Facts
from chaosctl.node.pattern import Duration
from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.operation_types import (
    CONDITION_FAILED,
    OperationType,
    OperationTypes,
)
from chaosctl.runner.workloads.parts.around_faults import AroundFaults
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import Body, Invocation, Outcome, Part, Workload, WorkloadOptions
from chaosctl.support.units import NS_PER_MS

MAX_UNANSWERED_OWNERS = 1_200
"""Bounds the unanswered acquires that `read_back` releases again. A default fault may last 40 s, at 30 per second."""

HOLD_BEFORE_FAULT_NS = 300 * NS_PER_MS
"""With a lease, clients release nothing for this long before a timed fault, so that there is a lock to abandon."""


class LockOptions(WorkloadOptions, frozen=True):
    """What the lock promises."""

    lease: Duration = 0.0
    """After this time, the service must give the lock to another owner. Clients test that by abandoning locks, if the
    lease is no longer than `recovery_timeout`. 0: only a release frees the lock."""

    def facts(self) -> Facts:
        return Facts(lease_s=self.lease)


class LockWorkload(Workload):
    """Clients `acquire` a lock and `release` it with their next operation. Each acquire has a new owner.

    The response may contain a fencing token. With a `lease`, a client abandons its lock when a node crashes, pauses
    or runs an action. One more lock is abandoned after the load. The others request it until they get it.
    """

    Options = LockOptions
    options: LockOptions
    operation_types = OperationTypes(
        acquire=OperationType(refusals=CONDITION_FAILED, is_exclusive=True),
        release=OperationType(refusals=CONDITION_FAILED, is_exclusive=True, is_held_back=True),
    )
    semantics = Semantics.with_usual_names("lock", is_keyed=False)

    def __post_init__(self) -> None:
        self._acquire_counts: Counter[int] = Counter()
        # An owner enters `possible_holders` when an operation ends after which it may hold the lock, and leaves when
        # we hand out its release. But no release takes it out of `unanswered_owners`, as its acquire may yet arrive.
        self.possible_holders: defaultdict[str, list[str]] = defaultdict(list)  # Owners, by the name of their client.
        self.unanswered_owners: deque[str] = deque(maxlen=MAX_UNANSWERED_OWNERS)

        self.may_abandon = False
        self.abandoned_owner: str | None = None
        self._holder: str | None = None  # The owner of the last grant, until a release may have reached the lock.
        self.active_fault_count = 0
        self._hold_end_ns = 0
        # An unanswered acquire would excuse an overrun until it is released after all faults have ended. So those
        # since the last such moment are released once more at the next one.
        self._delayed_owners: deque[str] = deque(maxlen=MAX_UNANSWERED_OWNERS)
        self.owners_to_release_again: deque[str] = deque(maxlen=MAX_UNANSWERED_OWNERS)
        self.follow_up_owner: str | None = None

    def next(self, client: int, random: Random) -> Invocation | None:
        """Return a release of what the client holds or may hold, or else an acquire.

        Around a fault the runner sets `is_holding`. Clients then release nothing, so that the fault finds the lock
        held.
        """
        name = f"c{client + 1}"
        if self.possible_holders[name] and self._may_release(self.possible_holders[name][0]):
            return _release(self.possible_holders[name].pop(0))
        return self._acquire(client)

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
        client_name = _client_name(owner)
        self.possible_holders[client_name] = [other for other in self.possible_holders[client_name] if other != owner]
        if invocation.f == "acquire" and outcome.type == "info":
            self.unanswered_owners.append(owner)
        if _may_hold_after(invocation, outcome):
            self.possible_holders[client_name].append(owner)
        if owner == self.follow_up_owner:
            self.follow_up_owner = None
        if self.may_abandon:
            self._track_lease(invocation, outcome)

    def final(self) -> list[Invocation]:
        """Release the lock for every possible holder, because the service may outlive the run."""
        self.stop_abandoning()
        owners = chain.from_iterable(self.possible_holders.values())
        return [Invocation("release", {"owner": owner}, final=True) for owner in owners]

    # Abandoning the lock.

    def abandon(self) -> bool:
        """Let the holder never release the lock. Return whether there was a holder."""
        owner = self._holder
        # An owner that is no possible holder has its release in flight, or has abandoned the lock already.
        if not (self.may_abandon and owner and owner in self.possible_holders[_client_name(owner)]):
            return False
        self.possible_holders[_client_name(owner)].remove(owner)
        self.abandoned_owner = owner
        return True

    def stop_abandoning(self) -> None:
        """Let the abandoned lock be released after all, and abandon no other."""
        if owner := self.abandoned_owner:
            self.possible_holders[_client_name(owner)].append(owner)
        self.abandoned_owner = None
        self.may_abandon = False

    def probes_for_lock(self, count: int) -> list[Invocation]:
        """Return up to `count` operations: releases for the owners that may be in the way, and one acquire."""
        releases: list[Invocation] = []
        for owners in (*self.possible_holders.values(), self.owners_to_release_again):
            while owners and len(releases) < count - 1:
                releases.append(_release(owners.pop()))
        return [*releases, self._acquire(0)]

    def release_unanswered_again(self) -> None:
        """Note that no fault can delay an earlier acquire any longer."""
        self.owners_to_release_again += self._delayed_owners
        self._delayed_owners.clear()

    def _track_lease(self, invocation: Invocation, outcome: Outcome) -> None:
        owner = invocation.value["owner"]
        if invocation.f == "release":
            has_reached_lock = outcome.type != "fail" or not _may_hold_after(invocation, outcome)
            if owner == self._holder and has_reached_lock:
                self._holder = None
        elif outcome.type == "ok":
            self._holder = owner
            self.abandoned_owner = None
        elif outcome.type == "info":
            self._delayed_owners.append(owner)

    def _may_release(self, owner: str) -> bool:
        # While the lock is abandoned, the load only acquires, because its refusals measure the overrun.
        if self.part(AroundFaults).is_holding or self.abandoned_owner:
            return False
        return not (owner == self._holder and self._is_fault_due())

    def _is_fault_due(self) -> bool:
        outlook = self.part(AroundFaults).canaries.outlook
        if not self.may_abandon or outlook is None or self.active_fault_count:
            return False
        now_ns = outlook.now_ns()
        if outlook.next_change_ns() - now_ns <= HOLD_BEFORE_FAULT_NS:
            self._hold_end_ns = outlook.next_change_ns() + HOLD_BEFORE_FAULT_NS  # The fault's timer may be late.
        return now_ns < self._hold_end_ns

    def _acquire(self, client: int) -> Invocation:
        self._acquire_counts[client] += 1
        return Invocation("acquire", {"owner": f"c{client + 1}-{self._acquire_counts[client]}"})

    def parts(self) -> list[type[Part]]:
        return [LockScripts, LockProbing, LockAroundFaults]


class LockScripts(Scripts):
    """A script names the owner of each operation."""

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an operation of the owner that the step names."""
        if not isinstance(value, str):
            raise ValueError(f'{f} takes an owner, such as "c1-1"')
        return Invocation(f, {"owner": value})

    def script_value(self, f: str, value: Any) -> Any:
        return value["owner"]


class LockProbing(Probing):
    """With a lease, probes send the releases that the load leaves out."""

    workload: LockWorkload

    def follow_up(self, invocation: Invocation, node: str) -> Invocation | None:
        """Return a release that the load leaves out. Only one is in flight at a time, so that they add no overload."""
        workload = self.workload
        if workload.follow_up_owner:
            return None
        waiting: list[MutableSequence[str]] = [workload.owners_to_release_again]
        if workload.abandoned_owner:
            waiting += workload.possible_holders.values()
        workload.follow_up_owner = next((owners.pop() for owners in waiting if owners), None)
        return _release(workload.follow_up_owner) if workload.follow_up_owner else None


class LockAroundFaults(AroundFaults):
    """The lock is free before a race, and again after a fault."""

    workload: LockWorkload

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return acquires to send at the same moment.

        If the lock may be held, return releases instead, so that the next race finds the lock free.
        """
        if not self.is_holding and any(self.workload.possible_holders.values()):
            return self._release_all()
        return super().race(count, random)

    def read_back(self) -> list[Invocation]:
        """Return releases, so that the lock is free again after a fault."""
        releases = self._release_all()
        if releases or self.workload.may_abandon:  # With a lease, `follow_up` releases the unanswered acquires.
            return releases
        # No holder is known, but an unanswered acquire may have arrived after its own release.
        return [_release(owner) for owner in reversed(self.workload.unanswered_owners)]

    def _release_all(self) -> list[Invocation]:
        owners = list(chain.from_iterable(self.workload.possible_holders.values()))
        # Forget the owners now, so that `next` does not send a second release while this one is under way. If a release
        # leaves the lock possibly held, `observe` adds its owner again.
        self.workload.possible_holders.clear()
        return [_release(owner) for owner in owners]


def _client_name(owner: str) -> str:
    return owner.partition("-")[0]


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
