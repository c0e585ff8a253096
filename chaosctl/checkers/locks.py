"""Locks: one owner at a time, and each with a greater fencing token than the one before.

M. Kleppmann, "How to do distributed locking" (2016): a lock that expires may have two owners who both believe in it.
Only a resource that compares tokens is safe then.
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

FOREVER = 2**63


class MutualExclusion:
    """No two owners hold the lock at the same time, and the service does not forget who holds it.

    An owner holds it from the answer to `acquire` until it sends `release`, or until the `lease` of the workload ends.
    """

    rank: ClassVar[Rank] = Rank.DATA
    needs: ClassVar[tuple[str, ...]] = ("ok:acquire",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on all owners, by the times at which clients knew that they had the lock."""
        released: dict[str, Call] = {}
        for call in calls_of(recording, "release"):
            if call.outcome != "fail" or call.error in OWN_RULES:  # Others were certainly not done.
                released.setdefault(_owner(call), call)
        lease_ns = round(float(recording.declared.workload_options.get("lease") or 0) * 1e9) or FOREVER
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
                        operation_evidence(one.last, f"{one.last.node} gave it to {_owner(one)}")
                        for one in (holder, call)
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
        """Return the verdict on all requests that were refused, by who may have held the lock in the meantime.

        An acquire without an answer may take effect at any later time.
        """
        released = {_owner(call): call.last.time for call in calls_of(recording, "release") if call.outcome == "ok"}
        until_ns, last, refused = -1, None, 0
        acquires = calls_of(recording, "acquire")
        for call, following in zip(acquires, [*acquires[1:], None], strict=True):
            is_alone = until_ns < call.invoked.time and (following is None or call.last.time < following.invoked.time)
            if call.outcome == "fail" and call.error in OWN_RULES:
                refused += 1
                if is_alone and last is not None:
                    why = f"{call.last.node} refused {_owner(call)}, but no client held the lock after {_owner(last)}."
                    return violated(why, operation_evidence(call.last, f"{call.last.node} answered {call.error}"))
            end_ns = call.last.time
            if call.outcome != "fail":
                end_ns = released.get(_owner(call), FOREVER) if call.outcome == "ok" else FOREVER
                last = call
            until_ns = max(until_ns, end_ns)
        return passed("Each refused request met another owner.", refused=refused)


class FencingTokens:
    """Each owner of a lock gets a greater fencing token than all owners before."""

    needs: ClassVar[tuple[str, ...]] = ("ok:acquire",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on all pairs of which one was answered before the other one was requested."""
        acquired = _acquired(recording)
        if len(acquired) < 2:
            return too_few(recording, "Nothing was compared: fewer than two acquires succeeded.")
        if without := next((call for call in acquired if "token" not in call.result), None):
            why = "An answer to acquire has no whole number as its token. For a service, set `answer` of acquire."
            return untested(
                why, operation_evidence(without.last, f"{without.last.node} gave the lock to {_owner(without)}")
            )
        given: dict[int, Call] = {}
        for call in acquired:
            if (other := given.setdefault(call.result["token"], call)) is not call:
                return _wrong(other, call, "the same token as")
        answered = iter(acquired)
        before, highest = next(answered), acquired[0]
        for call in sorted(acquired, key=lambda call: call.invoked.time):
            while before.last.time < call.invoked.time:
                highest = max(highest, before, key=lambda one: one.result["token"])
                before = next(answered)
            if highest.last.time < call.invoked.time and call.result["token"] < highest.result["token"]:
                return _wrong(highest, call, "a lower token than")
        return passed("Each owner had a greater token than all owners before.", owners=len(acquired))


OWNERS, TOKENS = ("owner", "client"), ("token", "fence")
"""What recordings call the owner of a lock and its fencing token: ours, and those of Jepsen's tests of Hazelcast."""


def names_owners(calls: list[Call]) -> bool:
    """Return whether answers or requests say who owns a lock."""
    return any(_told(call, OWNERS) is not None for call in calls)


def with_owners(recording: Recording) -> Recording:
    """Return the history of a lock in which each value is [owner, token]; null is what the rows do not say.

    Where no row names an owner, each process is one.
    """
    calls = calls_of(recording)
    are_named = names_owners(calls)
    owners = {call.invoked.process: _told(call, OWNERS) for call in calls if _told(call, OWNERS) is not None}
    rows: list[Operation] = []
    for call in calls:
        process = call.invoked.process
        owner = (_told(call, OWNERS) or owners.get(process)) if are_named else process
        token = _told(call, TOKENS) if call.invoked.f == "acquire" else None
        is_token = type(token) is int and (token or "token" in call.result)  # Hazelcast's 0 stands for no fence.
        rows += [
            changed(row, value=[owner, token if is_token else None])
            for row in (call.invoked, call.completed)
            if row is not None
        ]
    return replace(recording, operations=sorted(rows, key=lambda row: row.index))


def _told(call: Call, names: tuple[str, ...]) -> Any:
    """Return what a call says under one of these names; None where it says nothing."""
    for value in (call.result, call.invoked.value):
        if isinstance(value, dict) and (found := next((value[name] for name in names if name in value), None)):
            return found
    return None


def _wrong(earlier: Call, later: Call, how: str) -> CheckResult:
    evidence = [
        operation_evidence(call.last, f"{_owner(call)} got token {call.result['token']}") for call in (earlier, later)
    ]
    return violated(f"{_owner(later)} got {how} {_owner(earlier)}, an earlier owner.", *evidence)


def _acquired(recording: Recording) -> list[Call]:
    """Return the acquires that succeeded, in the order of their answers."""
    return sorted((call for call in calls_of(recording, "acquire") if call.result), key=lambda call: call.last.time)


def _owner(call: Call) -> str:
    return str(call.invoked.value["owner"])
