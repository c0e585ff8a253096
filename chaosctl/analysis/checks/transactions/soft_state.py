"""The check `soft-state-bounded`: a shop may show customers an outdated stock level, but only for a limited time.

Storefronts answer `browse` from a cache whose entries live for the option `expiry`. This is the "soft state" of BASE
(D. Pritchett, "BASE: An ACID Alternative", 2008). Each stock reports when its level changes, so the check knows the
true level at every moment. An answer to `browse` names an item and the units `left` in each stock.
With an expiry of 1 s:

    2.0 s    a stock goes from 5 units to 4
    2.5 s    a storefront shows 5    allowed
    3.5 s    a storefront shows 5    violation
"""

from chaosctl.analysis.checks.evidence import event_evidence, operation_evidence
from chaosctl.analysis.checks.needs import Reported, Succeeded
from chaosctl.analysis.history.calls import Call, successful_calls
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.stock_levels import StockLevel, had_level, stock_levels
from chaosctl.analysis.verdict.advice import not_applicable
from chaosctl.analysis.verdict.liveness import suspected_on_busy_machine
from chaosctl.analysis.verdict.machine import time_lost_ns
from chaosctl.analysis.verdict.result import CheckResult, Evidence, passed, violated
from chaosctl.support.units import NS_PER_S

CLOCK_DRIFT_FACTOR = 1.1
"""The pattern allows clocks to drift by 10 %, so cached stock levels may outlive their `expiry` by this factor."""


class SoftStateBounded:
    """Stock that a customer saw was correct at some moment within the allowed age."""

    needs = (Reported("stocked"), Succeeded("browse"))

    def judge(self, recording: Recording) -> CheckResult:
        expiry_s = recording.info.options.get("expiry")
        if not isinstance(expiry_s, int | float):
            return not_applicable(recording, "The allowed age (expiry) is not declared.")
        max_age_ns = round(expiry_s * CLOCK_DRIFT_FACTOR * NS_PER_S)
        all_levels = stock_levels(recording)
        answers = successful_calls(recording, "browse")

        suspicion = None  # A finding that a busy machine can explain. It is the result only if no certain one follows.
        for call in answers:
            item = call.result["item"]
            # The storefront read its cache at some moment of the call, and the entry was at most `max_age_ns` old.
            start_ns = call.invoked.time - max_age_ns
            end_ns = call.last.time
            for stock, units in call.result["left"].items():
                levels = all_levels.get((stock, item), [])
                if had_level(levels, units, start_ns, end_ns):
                    continue

                finding = _report_outdated_level(call, stock, levels, expiry_s, len(answers))

                # On a busy machine, the runner records events late, so the true level may have changed at another time.
                # The finding is certain only if it also holds in an interval that is wider by the measured delays.
                margin_ns = time_lost_ns(recording, start_ns, end_ns)
                if not had_level(levels, units, start_ns - margin_ns, end_ns + margin_ns):
                    return finding
                suspicion = suspected_on_busy_machine(finding, recording)
        return suspicion or passed(f"No answer was older than {expiry_s:g} s.", answers=len(answers))


def _report_outdated_level(
    browse: Call, stock: str, levels: list[StockLevel], expiry_s: float, answer_count: int
) -> CheckResult:
    units = browse.result["left"][stock]
    claim = f"{browse.last.node} told a client that {stock} has {units} units of item {browse.result['item']}"
    why = f"{claim}, but this was not true at any time in the last {expiry_s:g} s."
    evidence = [operation_evidence(browse.last, claim), *_first_drop_below(units, levels)]
    return violated(why, *evidence, answers=answer_count)


def _first_drop_below(units: int, levels: list[StockLevel]) -> list[Evidence]:
    """Cite the moment at which a stock first had fewer units, if it ever had."""
    for level in levels:
        if level.event.left < units:
            return [event_evidence(level.event, "had fewer units")]
    return []
