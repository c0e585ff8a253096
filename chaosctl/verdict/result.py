"""The four results of a check: passed, violated, overdue and untested.

Safety or liveness is a property of a finding, not of a check: a transfer that was applied twice is `violated`, one that
was not applied yet is `overdue`. B. Alpern and F. Schneider, "Defining Liveness" (1985).
The types are defined in `history.findings`, because verdict.json stores them as they are.
"""

import math
from collections.abc import Iterable, Mapping, Sequence

from chaosctl.history.findings import CheckResult, Evidence, Overdue, Rank, Verdict

__all__ = [
    "CheckResult",
    "Evidence",
    "Rank",
    "Verdict",
    "in_report_order",
    "most_severe",
    "overdue",
    "passed",
    "untested",
    "violated",
]


def passed(why: str, **counts: int) -> CheckResult:
    """Report that something was compared and is right. `counts` say how much."""
    return CheckResult(Verdict.PASS, why, counts=counts)


def violated(why: str, *evidence: Evidence, **counts: int) -> CheckResult:
    """Report something that no later event can repair. It fails the run on any machine, with any timeouts."""
    return CheckResult(Verdict.FAIL, why, list(evidence), counts)


def overdue(
    why: str,
    *evidence: Evidence,
    since_ns: int,
    waits_for: Iterable[str],
    needs_ns: int | None = None,
    until_ns: int | None = None,
    **counts: int,
) -> CheckResult:
    """Report something that has not happened yet. `verdict.liveness` decides whether there was enough time.

    It has been due since `since_ns`, and needs the nodes in `waits_for`. `needs_ns` is how long it may take, by default
    the system's recovery time. `until_ns` is when it was last seen missing, by default at the end of the grace period.
    """
    waiting = Overdue(since_ns, tuple(sorted(waits_for)), needs_ns, until_ns)
    return CheckResult(Verdict.FAIL, why, list(evidence), counts, overdue=waiting)


def untested(why: str, *evidence: Evidence, **counts: int) -> CheckResult:
    """Report that the recording has nothing to compare. `why` names the change that gives a result."""
    return CheckResult(Verdict.UNKNOWN, why, list(evidence), counts)


def most_severe(results: Iterable[CheckResult | None]) -> CheckResult | None:
    """Return the first violation, else what is overdue the longest, else an untested result, else a passed one."""

    def mildness(result: CheckResult) -> tuple[bool, bool, float]:
        since_ns = result.overdue.since_ns if result.overdue else -math.inf
        return result.valid is not Verdict.FAIL, result.valid is Verdict.PASS, since_ns

    return min((result for result in results if result is not None), key=mildness, default=None)


def in_report_order(checks: Mapping[str, CheckResult], named: Sequence[str]) -> list[str]:
    """Return the names of checks: those in `named` first, then suspected before untested ones, then by rank."""
    return sorted(checks, key=lambda name: (name not in named, not checks[name].is_suspected, checks[name].rank))
