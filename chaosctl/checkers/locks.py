"""Checks for lock services: mutual exclusion, no refusal of a free lock, and increasing fencing tokens.

If a lock can expire, two clients may both believe that they hold it. Only a resource that compares fencing tokens is
then safe: M. Kleppmann, "How to do distributed locking" (2016).

`with_owners` prepares an imported lock history for the `linearizable` check.
"""

from dataclasses import replace
from typing import Any, ClassVar

from msgspec.structs import replace as changed

from chaosctl.checkers.check import operation_evidence
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import OWN_RULES, Operation
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, Rank, passed, untested, violated

FOREVER_NS = 2**63

OWNER_FIELDS, TOKEN_FIELDS = ("owner", "client"), ("token", "fence")
"""Field names in chaosctl's histories and in those of Jepsen's Hazelcast tests."""


class MutualExclusion:
    """No two owners hold the lock at the same time, and the service does not forget who holds it.

    An owner holds it from the answer to `acquire` until it sends `release`, or until the `lease` of the workload ends.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:acquire",)

    def judge(self, recording: Recording) -> CheckResult:
        released: dict[str, Call] = {}
        for call in calls_of(recording, "release"):
            if call.outcome != "fail" or call.error in OWN_RULES:  # Other failures never reached the lock.
                released.setdefault(_owner(call), call)
        lease_ns = round(float(recording.declared.workload_options.get("lease") or 0) * 1e9) or FOREVER_NS
        acquired = _acquired(recording)
        if len(acquired) < 2:
            return too_few(recording, "Nothing was compared: fewer than two acquires succeeded.")
        holder, until_ns, forgotten = acquired[0], 0, None
        for call in acquired:
            if call.last.time < until_ns:
                why = f"{_owner(call)} acquired the lock while {_owner(holder)} still held it."
                return violated(
                    why,
                    *(
                        operation_evidence(grant.last, f"{grant.last.node} gave it to {_owner(grant)}")
                        for grant in (holder, call)
                    ),
                )
            end_ns, release = call.invoked.time + lease_ns, released.get(_owner(call))
            if release is not None and release.outcome == "fail" and release.last.time < end_ns:
                why = f"{_owner(call)} held the lock, but {release.last.node} refused its release: {release.error}."
                forgotten = forgotten or violated(
                    why, operation_evidence(call.last, f"{call.last.node} gave it to {_owner(call)}")
                )
            end_ns = min(end_ns, release.invoked.time) if release is not None else end_ns
            holder, until_ns = max((holder, until_ns), (call, end_ns), key=lambda held: held[1])
        return forgotten or passed("No two owners held the lock at the same time.", owners=len(acquired))


class FreeLockGranted:
    """A lock that is certainly free is given to the next owner who requests it.

    Two requests at the same time may both be refused.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:acquire",)

    def judge(self, recording: Recording) -> CheckResult:
        """Look for a refusal while no client can have held the lock. An indeterminate acquire may hold it for ever."""
        released = {_owner(call): call.last.time for call in calls_of(recording, "release") if call.outcome == "ok"}
        until_ns, last, refused = -1, None, 0
        acquires = calls_of(recording, "acquire")
        for call, following in zip(acquires, [*acquires[1:], None], strict=True):
            is_uncontended = until_ns < call.invoked.time and (
                following is None or call.last.time < following.invoked.time
            )
            if call.outcome == "fail" and call.error in OWN_RULES:
                refused += 1
                if is_uncontended and last is not None:
                    why = f"{call.last.node} refused {_owner(call)}, but no client held the lock after {_owner(last)}."
                    return violated(why, operation_evidence(call.last, f"{call.last.node} answered {call.error}"))
            end_ns = call.last.time
            if call.outcome != "fail":
                end_ns = released.get(_owner(call), FOREVER_NS) if call.outcome == "ok" else FOREVER_NS
                last = call
            until_ns = max(until_ns, end_ns)
        return passed("Each refused request met another owner.", refused=refused)


class FencingTokens:
    """Each owner of a lock gets a greater fencing token than all owners before."""

    needs: ClassVar[tuple[str, ...]] = ("ok:acquire",)

    def judge(self, recording: Recording) -> CheckResult:
        """Compare the tokens of acquires that did not overlap. Concurrent ones need only differ."""
        acquired = _acquired(recording)
        if len(acquired) < 2:
            return too_few(recording, "Nothing was compared: fewer than two acquires succeeded.")
        if tokenless := next((call for call in acquired if "token" not in call.result), None):
            why = "An answer to acquire has no whole number as its token. For a service, set `answer` of acquire."
            return untested(
                why, operation_evidence(tokenless.last, f"{tokenless.last.node} gave the lock to {_owner(tokenless)}")
            )
        by_token: dict[int, Call] = {}
        for call in acquired:
            if (other := by_token.setdefault(call.result["token"], call)) is not call:
                return _token_violation(other, call, "the same token as")
        answered = iter(acquired)
        before, highest = next(answered), acquired[0]
        for call in sorted(acquired, key=lambda call: call.invoked.time):
            while before.last.time < call.invoked.time:
                highest = max(highest, before, key=lambda grant: grant.result["token"])
                before = next(answered)
            if highest.last.time < call.invoked.time and call.result["token"] < highest.result["token"]:
                return _token_violation(highest, call, "a lower token than")
        return passed("Each owner had a greater token than all owners before.", owners=len(acquired))


def names_owners(calls: list[Call]) -> bool:
    """Return whether answers or requests say who owns a lock."""
    return any(_field(call, OWNER_FIELDS) is not None for call in calls)


def with_owners(recording: Recording) -> Recording:
    """Return the history with each value as [owner, token], the form that `OwnerAwareMutex` expects.

    Unknown parts are None. If no row names an owner, the process is the owner.
    """
    calls = calls_of(recording)
    are_named = names_owners(calls)
    owners = {
        call.invoked.process: _field(call, OWNER_FIELDS) for call in calls if _field(call, OWNER_FIELDS) is not None
    }
    rows: list[Operation] = []
    for call in calls:
        process = call.invoked.process
        owner = (_field(call, OWNER_FIELDS) or owners.get(process)) if are_named else process
        token = _field(call, TOKEN_FIELDS) if call.invoked.f == "acquire" else None
        is_token = type(token) is int and (token or "token" in call.result)  # Hazelcast's 0 stands for no fence.
        rows += [
            changed(row, value=[owner, token if is_token else None])
            for row in (call.invoked, call.completed)
            if row is not None
        ]
    return replace(recording, operations=sorted(rows, key=lambda row: row.index))


def _field(call: Call, names: tuple[str, ...]) -> Any:
    """Return the first of these fields from the call's result or argument, or None."""
    for value in (call.result, call.invoked.value):
        if isinstance(value, dict) and (content := next((value[name] for name in names if name in value), None)):
            return content
    return None


def _token_violation(earlier: Call, later: Call, how: str) -> CheckResult:
    evidence = [
        operation_evidence(call.last, f"{_owner(call)} got token {call.result['token']}") for call in (earlier, later)
    ]
    return violated(f"{_owner(later)} got {how} {_owner(earlier)}, an earlier owner.", *evidence)


def _acquired(recording: Recording) -> list[Call]:
    """Return the acquires that succeeded, in the order of their answers."""
    return sorted((call for call in calls_of(recording, "acquire") if call.result), key=lambda call: call.last.time)


def _owner(call: Call) -> str:
    return str(call.invoked.value["owner"])
