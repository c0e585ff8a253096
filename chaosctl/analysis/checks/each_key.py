"""Merges the results of a check that has judged each key on its own."""

from collections.abc import Hashable, Mapping
from operator import attrgetter

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text, value_text
from chaosctl.analysis.findings.result import CheckResult, Damage, Verdict
from chaosctl.support.grouping import grouped


def worst_of_keys(result_by_key: Mapping[Hashable, CheckResult]) -> CheckResult:
    """Return the result of one key with the worst verdict, with the damage of all keys that share this verdict."""
    verdict = Verdict.worst([result.result for result in result_by_key.values()])
    worst = {key: result for key, result in result_by_key.items() if result.result is verdict}
    key = min(worst, key=lambda key: _uncertainty(worst[key]))
    result = worst[key]
    if len(worst) > 1:
        result = result.with_detail(f"The verdict on {count_text(len(worst) - 1, 'other key')} is the same.")

    damage: list[Damage] = []
    for each in worst.values():
        damage += each.damage
    result = result.with_damage(*map(_total, grouped(damage, attrgetter("unit", "effect")).values()))
    return result.with_reason(result.reason._replace(claim=f"Key {value_text(key)}: {result.claim}"))


def _uncertainty(result: CheckResult) -> tuple[bool, int]:
    """Sort certain violations first, and then what is overdue for the longest, because that may become unknown."""
    if result.overdue is None:
        return False, 0
    return True, result.overdue.since_ns


def _total(parts: list[Damage]) -> Damage:
    """Add up damage of one kind."""
    times_ns: list[int] = []
    for part in parts:
        times_ns += part.times_ns
    return replace(
        parts[0],
        amount=sum(part.amount for part in parts),
        out_of=parts[0].out_of if len(parts) == 1 else None,  # The keys without damage have stated no number.
        is_lower_bound=any(part.is_lower_bound for part in parts),
        times_ns=tuple(sorted(times_ns)),
    )
