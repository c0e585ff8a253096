"""Builds the kinds of `Damage` that checks of many data types state."""

from collections.abc import Collection, Iterable

from chaosctl.analysis.facts.visibility.accesses import Visibility, Write
from chaosctl.recording.files.verdict_document import CheckResult, CountedAnomaly, Damage

MISSING_WRITES: tuple[CountedAnomaly, ...] = ("lost-writes", "unreplicated-writes")
"""The counts of the acknowledged writes that a final read lacks."""

MISSED_WRITES: tuple[CountedAnomaly, ...] = (*MISSING_WRITES, "stale-reads")
"""The counts that show that any read lacks an acknowledged write."""

CAME_BACK = "came back"
"""The effect of a lost delete. It is a verb, and so also its own predicate."""

STILL_RETURNED = "still returned by stale reads"
"""The effect of a lost delete whose value never left, as when a cache keeps it."""

UNDONE_DELETE = (CAME_BACK, STILL_RETURNED)


def at_least_one(
    finding: CheckResult,
    unit: str,
    effect: str,
    counted_as: tuple[CountedAnomaly, ...] = (),
    *,
    plural: str = "",
    predicate: str = "",
) -> CheckResult:
    """Return a finding with the damage of its one example, for a check that has not looked for further ones.

    The damage has the time of the latest evidence.
    """
    times_ns = sorted(fact.time_ns for fact in finding.evidence if fact.time_ns is not None)
    damage = Damage(
        1,
        unit,
        effect,
        is_lower_bound=True,
        times_ns=tuple(times_ns[-1:]),
        counted_as=counted_as,
        plural=plural,
        predicate=predicate,
    )
    return finding.with_damage(damage)


def units_of(substance: str, amount: float, effect: str, *, is_lower_bound: bool = False) -> Damage:
    """Return a damage to "money" or "goods", such as "10 units of money created"."""
    return Damage(amount, f"unit of {substance}", effect, is_lower_bound=is_lower_bound, plural=f"units of {substance}")


def missing_at_end(acknowledged_ns: Iterable[int], noun: str) -> Damage:
    """Return the damage of the writes that were acknowledged at these times, and that a final read lacks.

    It does not call them lost, because `facts.visibility` decides whether they are only missing on a replica.
    """
    effect = "missing from a final read"
    return Damage.of_cases(acknowledged_ns, f"acknowledged {noun}", effect, counted_as=MISSING_WRITES)


def lost_or_missing(writes: Collection[Write], visibility: Visibility, noun: str) -> tuple[Damage, Damage]:
    """Return the damage of those of these writes that are lost, and of the others, which a final read only lacks."""
    lost_ns = [write.call.ended_ns for write in writes if write in visibility.lost]
    others_ns = [write.call.ended_ns for write in writes if write not in visibility.lost]
    lost = Damage.of_cases(lost_ns, f"acknowledged {noun}", "lost", counted_as=MISSING_WRITES)
    return lost, missing_at_end(others_ns, noun)
