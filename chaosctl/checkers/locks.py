"""Checks for lock services: mutual exclusion, no refusal of a free lock, and increasing fencing tokens.

If a lock can expire, two clients may both believe that they hold it. Only a resource that compares fencing tokens is
then safe: M. Kleppmann, "How to do distributed locking" (2016).

An *owner* is the name under which a client acquires and releases the lock. A *fencing token* is the number that comes
with each grant, and the *lease* is the time after which a grant expires. Without a lease:

    a acquires    token 7
    b acquires    token 8    violates `mutual-exclusion`: a has not sent its release
    a and b release
    c acquires    token 8    violates `fencing-tokens`

`with_owners` prepares an imported lock history for the `linearizable` check.
"""

from collections import deque
from dataclasses import replace
from itertools import zip_longest
from typing import Any, ClassVar

from msgspec import structs

from chaosctl.checkers.check import operation_evidence
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import ORDINARY_REFUSALS, Operation
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, Evidence, Rank, passed, untested, violated

FOREVER_NS = 2**63

# Field names in chaosctl's histories and in those of Jepsen's Hazelcast tests.
OWNER_FIELDS = ("owner", "client")
TOKEN_FIELDS = ("token", "fence")


class MutualExclusion:
    """No two owners hold the lock at the same time, and the service does not forget who holds it.

    An owner holds it from the answer to `acquire` until it sends `release`, or until the `lease` of the workload ends.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:acquire",)

    def judge(self, recording: Recording) -> CheckResult:
        releases = _first_releases(recording)
        lease_ns = _lease_ns(recording)
        acquired = _acquired(recording)
        if len(acquired) < 2:
            return too_few(recording, "Nothing was compared: fewer than two acquires succeeded.")

        holder = acquired[0]
        held_until_ns = 0
        forgotten: CheckResult | None = None
        for call in acquired:
            if call.last.time < held_until_ns:
                why = f"{_owner(call)} acquired the lock while {_owner(holder)} still held it."
                return violated(why, _grant_evidence(holder), _grant_evidence(call))
            end_ns = call.invoked.time + lease_ns  # The lease may have begun as early as the request.
            if release := releases.get(_owner(call)):
                forgotten = forgotten or _forgotten_holder(call, release, end_ns)
                end_ns = min(end_ns, release.invoked.time)
            if end_ns > held_until_ns:
                holder = call
                held_until_ns = end_ns
        return forgotten or passed("No two owners held the lock at the same time.", owners=len(acquired))


class FreeLockGranted:
    """A lock that is certainly free is given to the next owner who requests it.

    Two requests at the same time may both be refused.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:acquire",)

    def judge(self, recording: Recording) -> CheckResult:
        """Look for a refusal while no client can have held the lock. An indeterminate acquire may hold it for ever."""
        released_ns = {_owner(call): call.last.time for call in answered(recording, "release")}
        acquires = calls_of(recording, "acquire")
        holder: Call | None = None
        busy_until_ns = -1
        refused = 0
        for call, following in zip_longest(acquires, acquires[1:]):
            if call.outcome != "fail":
                holder = call
            elif call.error in ORDINARY_REFUSALS:
                refused += 1
                overlaps_next = following is not None and following.invoked.time <= call.last.time
                if holder and busy_until_ns < call.invoked.time and not overlaps_next:
                    node = call.last.node
                    why = f"{node} refused {_owner(call)}, but no client held the lock after {_owner(holder)}."
                    return violated(why, operation_evidence(call.last, f"{node} answered {call.error}"))
            busy_until_ns = max(busy_until_ns, _may_block_until_ns(call, released_ns))
        return passed("Each refused request met another owner.", refused=refused)


class FencingTokens:
    """Each owner of a lock gets a greater fencing token than all owners before."""

    needs: ClassVar[tuple[str, ...]] = ("ok:acquire",)

    def judge(self, recording: Recording) -> CheckResult:
        """Compare the tokens of acquires that did not overlap. Concurrent ones need only differ."""
        acquired = _acquired(recording)
        if len(acquired) < 2:
            return too_few(recording, "Nothing was compared: fewer than two acquires succeeded.")
        for call in acquired:
            if "token" not in call.result:
                why = "An answer to acquire has no whole number as its token. For a service, set `answer` of acquire."
                return untested(why, operation_evidence(call.last, f"{call.last.node} gave the lock to {_owner(call)}"))
        violation = _repeated_token(acquired) or _falling_token(acquired)
        return violation or passed("Each owner had a greater token than all owners before.", owners=len(acquired))


def names_owners(calls: list[Call]) -> bool:
    """Return whether answers or requests say who owns a lock."""
    return any(_field(call, OWNER_FIELDS) is not None for call in calls)


def with_owners(recording: Recording) -> Recording:
    """Return the history with each value as [owner, token], the form that `OwnerAwareMutex` expects.

    Unknown parts are None. If no row names an owner, the process is the owner.
    """
    calls = calls_of(recording)
    are_named = names_owners(calls)
    named_calls = [call for call in calls if _field(call, OWNER_FIELDS) is not None]
    owners = {call.invoked.process: _field(call, OWNER_FIELDS) for call in named_calls}

    rows: list[Operation] = []
    for call in calls:
        process = call.invoked.process
        owner = (_field(call, OWNER_FIELDS) or owners.get(process)) if are_named else process
        rows += [structs.replace(row, value=[owner, _fencing_token(call)]) for row in call.rows]
    return replace(recording, operations=sorted(rows, key=lambda row: row.index))


def _lease_ns(recording: Recording) -> int:
    """Return after how long a lock expires."""
    seconds = recording.info.workload_options.get("lease")
    return round(float(seconds) * 1e9) if seconds else FOREVER_NS


def _first_releases(recording: Recording) -> dict[str, Call]:
    """Return each owner's first release that may have reached the lock."""
    releases: dict[str, Call] = {}
    for call in calls_of(recording, "release"):
        if call.outcome != "fail" or call.error in ORDINARY_REFUSALS:
            releases.setdefault(_owner(call), call)
    return releases


def _forgotten_holder(acquire: Call, release: Call, expiry_ns: int) -> CheckResult | None:
    """Report a release that was refused although the lease cannot have expired yet."""
    if release.outcome == "fail" and release.last.time < expiry_ns:
        why = f"{_owner(acquire)} held the lock, but {release.last.node} refused its release: {release.error}."
        return violated(why, _grant_evidence(acquire))
    return None


def _may_block_until_ns(acquire: Call, released_ns: dict[str, int]) -> int:
    """Return until when an acquire may be the reason for refusing another one."""
    match acquire.outcome:
        case "ok":
            return released_ns.get(_owner(acquire), FOREVER_NS)
        case "fail":
            return acquire.last.time
        case _:
            return FOREVER_NS


def _repeated_token(acquired: list[Call]) -> CheckResult | None:
    by_token: dict[int, Call] = {}
    for call in acquired:
        first = by_token.setdefault(call.result["token"], call)
        if first is not call:
            return _token_violation(first, call, "the same token as")
    return None


def _falling_token(acquired: list[Call]) -> CheckResult | None:
    """Find a token below the highest one that was granted before its request was sent."""
    by_answer = deque(acquired)
    highest = acquired[0]
    for call in sorted(acquired, key=lambda call: call.invoked.time):
        while by_answer[0].last.time < call.invoked.time:
            highest = max(highest, by_answer.popleft(), key=lambda grant: grant.result["token"])
        if highest.last.time < call.invoked.time and call.result["token"] < highest.result["token"]:
            return _token_violation(highest, call, "a lower token than")
    return None


def _fencing_token(call: Call) -> int | None:
    """Return the token of an imported acquire, if it has one. Hazelcast's 0 stands for none."""
    token = _field(call, TOKEN_FIELDS)
    return token if call.invoked.f == "acquire" and type(token) is int else None


def _field(call: Call, names: tuple[str, ...]) -> Any:
    """Return the first of these fields from the call's result or argument. None if it is absent, empty or 0."""
    for value in (call.result, call.invoked.value):
        if not isinstance(value, dict):
            continue
        contents = [value[name] for name in names if name in value]
        if contents and contents[0]:
            return contents[0]
    return None


def _grant_evidence(acquire: Call) -> Evidence:
    return operation_evidence(acquire.last, f"{acquire.last.node} gave it to {_owner(acquire)}")


def _token_violation(earlier: Call, later: Call, how: str) -> CheckResult:
    evidence = [
        operation_evidence(call.last, f"{_owner(call)} got token {call.result['token']}") for call in (earlier, later)
    ]
    return violated(f"{_owner(later)} got {how} {_owner(earlier)}, an earlier owner.", *evidence)


def _acquired(recording: Recording) -> list[Call]:
    """Return the acquires that succeeded, in the order of their answers."""
    granted = [call for call in calls_of(recording, "acquire") if call.result]
    return sorted(granted, key=lambda call: call.last.time)


def _owner(call: Call) -> str:
    return str(call.invoked.value["owner"])
