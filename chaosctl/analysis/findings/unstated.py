"""The results of checks that need a fact which the pattern or the workload has not stated (`node/facts.py`)."""

from typing import get_args

from chaosctl.analysis.facts.transactions.balances import opening_balances
from chaosctl.analysis.findings.advice import not_applicable
from chaosctl.analysis.findings.result import CheckResult, untested
from chaosctl.node.facts import FactSource
from chaosctl.recording.recording import Recording
from chaosctl.support.user_code import is_user_file


def unstated_fact(recording: Recording, why: str, fact: str) -> CheckResult:
    """Return the result of a check that has nothing to compare without this fact."""
    if not is_user_file(recording.info.pattern) and not is_user_file(recording.info.workload):
        return not_applicable(recording, why)
    return untested(why).with_advice(f"Let your `Options` define `facts`, which returns `Facts({fact}=...)`.")


def untested_unless_stated(
    recording: Recording, result: CheckResult, fact: str, source: FactSource | None = None
) -> CheckResult:
    """Turn a result that rests on the default of a fact into `untested`, if an unexplained option may be that fact.

    `source` says who would state the fact, if only one of the two can.
    """
    info = recording.info
    sources = (source,) if source else get_args(FactSource)
    silent = [each for each in sources if each in info.contract.unexplained_options]
    if info.facts.is_stated(fact) or not silent:
        return result
    why = f"The result depends on the fact `{fact}`, and the {silent[0]} has options, but states no facts about them."
    advice = f"Let its `Options` define `facts`, which returns `Facts({fact}=...)`, or omits it if there is none."
    return untested(why, **result.counts).with_detail("Without that fact:", result.claim).with_advice(advice)


def untested_without_opening_balances(recording: Recording, result: CheckResult) -> CheckResult:
    """Do the same for a result that has left out the comparison with the opening balances of a bank or a shop."""
    if recording.info.data_type not in ("bank", "order") or opening_balances(recording):
        return result
    return untested_unless_stated(recording, result, "opening_balances")
