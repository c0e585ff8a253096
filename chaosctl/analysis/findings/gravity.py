"""Orders the violations of a run by how grave they are.

One bug often fails several checks, and a long run may hit it many times. A report tells the first violation of the
gravest kind, and shrinking must keep that kind, so that a lost write does not shrink to a stale read.
"""

from collections.abc import Mapping, Sequence
from enum import IntEnum, auto

from chaosctl.analysis.findings.damage import UNDONE_DELETE
from chaosctl.recording.files.verdict_document import CheckResult, Damage, Rank, Verdict
from chaosctl.support.units import END_OF_TIME


class Gravity(IntEnum):
    """The kinds of violation. A lower value is graver."""

    EXCEPTION = auto()
    """It ended a node in the middle of a step, so other checks may rest on what the node reported in a broken state."""
    LOST_DATA = auto()
    """Something that was acknowledged is gone."""
    WRONG_DATA = auto()
    """Such as money that was created, or a task that was applied twice."""
    WRONG_RESPONSE = auto()
    """Such as a stale read. The stored data may be intact."""
    OTHER_DAMAGE = auto()
    """Such as two leaders in one term, or rows that stay locked."""
    INVARIANT = auto()
    """A rule of the protocol was violated, without any known damage."""
    NO_PROGRESS = auto()


def gravity_of(failed: CheckResult) -> Gravity:
    """Return the kind of a failed check's violation."""
    if failed.has_exception:
        return Gravity.EXCEPTION
    if any(map(_is_loss, failed.damage)):
        return Gravity.LOST_DATA
    if failed.cycle or any("stale-reads" in damage.counted_as for damage in failed.damage):
        return Gravity.WRONG_RESPONSE
    if failed.damage:
        return Gravity.WRONG_DATA if failed.rank is Rank.DATA else Gravity.OTHER_DAMAGE
    if failed.rank is Rank.PROGRESS:
        return Gravity.NO_PROGRESS
    return Gravity.INVARIANT


def by_gravity(checks: Mapping[str, CheckResult], expected_to_fail: Sequence[str] = ()) -> dict[str, CheckResult]:
    """Return the checks that have failed, the gravest first.

    Within a kind, those that the file expects to fail come first, and then the earliest violation. Of those
    without a time, "a deleted record came back" says more than "a write is missing".
    """
    failed = [name for name, check in checks.items() if check.result == Verdict.FAIL]

    def order(name: str) -> tuple[Gravity, bool, int, bool]:
        check = checks[name]
        return gravity_of(check), name not in expected_to_fail, violated_by_ns(check), not tells_resurrection(check)

    return {name: checks[name] for name in sorted(failed, key=order)}


def violated_by_ns(failed: CheckResult) -> int:
    """Return by when a violation had happened. That is END_OF_TIME if it is overdue, or its evidence has no time."""
    if failed.overdue:
        return END_OF_TIME
    return max((piece.time_ns for piece in failed.evidence if piece.time_ns is not None), default=END_OF_TIME)


def tells_resurrection(failed: CheckResult) -> bool:
    """Return whether a check has found that something deleted came back, or never left."""
    return any(damage.effect in UNDONE_DELETE for damage in failed.damage)


def _is_loss(damage: Damage) -> bool:
    """A read that misses a write counts as both lost and stale, because it alone cannot tell which the write is."""
    return "lost-writes" in damage.counted_as and "stale-reads" not in damage.counted_as
