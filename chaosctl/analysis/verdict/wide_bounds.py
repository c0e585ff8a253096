"""Says why the two bounds of a time leave a threshold undecided, and what would decide it.

The upper bound of an outage is a gap between successes (`metrics/gaps.py`). Four things widen it, and a higher rate
cures only the last two: slow responses, a pause of the load, a rare kind of operation, and too few requests.
"""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from chaosctl.analysis.metrics.demand import Demand, demand_of
from chaosctl.analysis.metrics.downtime import recoveries_of
from chaosctl.analysis.metrics.outage_estimate import OutageEstimate
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.analysis.metrics.streaks import pause_within
from chaosctl.analysis.verdict.idle_machine_bounds import slice_of
from chaosctl.experiment.model import Threshold
from chaosctl.recording.calls import Call
from chaosctl.recording.files.measurements import MeasuredValue, RunMetrics
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import total_length_ns
from chaosctl.support.text import bounds_in_hundredths
from chaosctl.support.units import NS_PER_S, round_rate

RATE_HEADROOM = 4
"""We advise this many times the rate that would just be enough to decide a threshold.

The bounds of a measured time narrow in proportion to the rate, but only on average, and the value moves within them.
"""

MIN_MARGIN = 0.05
"""The advice on the rate assumes that a value differs from its threshold by at least this share.

A closer value would need an absurd rate, and values vary by more than this anyway.
"""


class WideBounds(NamedTuple):
    """Why two bounds leave a threshold undecided, and what to change."""

    why: str
    advice: str


def explain_wide_bounds(
    threshold: Threshold, measured: MeasuredValue, metrics: RunMetrics, recording: Recording
) -> WideBounds:
    """Explain a threshold that lies between the bounds of its `measured` value."""
    demand = demand_of(recording)
    low_s, high_s = measured.bounds
    at_least, at_most = bounds_in_hundredths(low_s, high_s)
    lasted = f"it lasted between {at_least} and {at_most} s"
    if not measured.value and threshold.metric == "downtime":
        lasted = f"no outage was seen, but one of up to {at_most} s could have gone unnoticed"

    value_s = measured.value or 0
    if threshold.max:
        too_wide = [each for each in _estimates_behind(threshold, measured, recording) if each.gap_s > threshold.max]
        if explanation := _what_no_rate_cures(too_wide, threshold.max, lasted, demand):
            return explanation
        if any(_may_hide_outage(each, demand) for each in too_wide):
            value_s = threshold.max  # The outage may have come close to the limit.

    advice = _rate_advice(threshold, value_s, high_s - low_s, demand)
    if not measured.bound_f:
        return WideBounds(f"Too few requests to tell: {lasted}.", advice)
    if main_f := _main_kind_that_meets(threshold, measured, metrics, demand):
        advice = (
            f'If only "{main_f}" matters, add "for {main_f}" after the limit, which this run would meet. '
            f"Otherwise the run needs more requests. {advice}"
        )
    return WideBounds(f'Too few "{measured.bound_f}" requests to tell: {lasted}.', advice)


def _estimates_behind(threshold: Threshold, measured: MeasuredValue, recording: Recording) -> list[OutageEstimate]:
    if threshold.metric == "recovery-after-fault":
        return recoveries_of(recording)
    if threshold.metric != "downtime":
        return []
    if measured.fault:
        return outages_of(recording).counted_for_fault_name(measured.fault)
    return outages_of(recording).counted_for_slice(slice_of(measured))


def _what_no_rate_cures(
    too_wide: Sequence[OutageEstimate], limit_s: float, lasted: str, demand: Demand
) -> WideBounds | None:
    """Return an explanation if a pause of the load or a slow response keeps one of these gaps above the limit."""
    for estimate in too_wide:
        proven_s = total_length_ns([estimate.at_least]) / NS_PER_S
        if pause := pause_within(estimate.at_most, demand, len(demand.calls)):
            start_ns, end_ns = pause
            if proven_s + (end_ns - start_ns) / NS_PER_S > limit_s:
                why = (
                    f"No request was sent from {start_ns / NS_PER_S:.2f} to {end_ns / NS_PER_S:.2f} s, "
                    f"so chaosctl cannot tell whether the system was up: {lasted}."
                )
                return WideBounds(why, "A higher rate would not fill that pause, so remove it from the load.")
        if success := _first_success_sent_in(estimate, demand):
            _, proven_until_ns = estimate.at_least
            waited_s = (estimate.latest_end_ns - max(success.sent_ns, proven_until_ns)) / NS_PER_S
            if proven_s + waited_s > limit_s:
                why = (
                    f"Slow responses leave this undecided: {lasted}. One took {success.elapsed_ns / NS_PER_S:.2f} s, "
                    "and a client cannot tell whether the system was down or only slow in that time."
                )
                advice = "A higher rate will not help. To limit how long clients wait, set a threshold on latency-max."
                return WideBounds(why, advice)
    return None


def _first_success_sent_in(estimate: OutageEstimate, demand: Demand) -> Call | None:
    """Return the request that would have ended a gap earlier, had its response not been slow."""
    start_ns, end_ns = estimate.at_most
    for call in demand.calls:
        is_of_gap = estimate.f in ("", call.invoked.f) and start_ns < call.sent_ns < end_ns <= call.ended_ns
        if is_of_gap and call.has_result:
            return call
    return None


def _may_hide_outage(estimate: OutageEstimate, demand: Demand) -> bool:
    """Return whether a gap proves no outage, although a request was missed or a fault began in it."""
    start_ns, end_ns = estimate.at_most
    has_new_fault = any(start_ns <= time_ns < end_ns for time_ns in demand.fault_starts_ns)
    return not estimate.is_proven and (has_new_fault or bool(estimate.missed))


def _main_kind_that_meets(threshold: Threshold, measured: MeasuredValue, metrics: RunMetrics, demand: Demand) -> str:
    """Return the most frequent kind of operation if the threshold would pass for this kind alone, or else ""."""
    [(main_f, _count)] = Counter(call.invoked.f for call in demand.calls).most_common(1)
    wanted = slice_of(measured)._replace(f=main_f)
    minimum, maximum = threshold.allowed
    for value in metrics.values_of(threshold.metric):
        if slice_of(value) == wanted and value.fault == measured.fault and not value.is_lower_bound:
            low_s, high_s = value.bounds
            return main_f if minimum <= low_s and high_s <= maximum else ""
    return ""


def _rate_advice(threshold: Threshold, value_s: float, width_s: float, demand: Demand) -> str:
    """Advise the rate at which bounds that are now `width_s` apart would no longer reach the threshold."""
    if threshold.max == 0:
        return "No rate can prove a time of 0, so set `max` to the longest that you would accept."
    limits_s = [limit for limit in (threshold.min, threshold.max) if limit]
    if not limits_s:
        return "No rate can tell a very short time from 0, so set `min` to the shortest that you expect."
    limit_s = min(limits_s, key=lambda limit: abs(limit - value_s))
    if demand.has_rate:
        margin_s = max(abs(limit_s - value_s), MIN_MARGIN * limit_s)
        # For example, bounds 0.2 s apart at 50 operations/s need 100/s to shrink to a margin of 0.1 s. We advise 400/s.
        rate = RATE_HEADROOM * width_s / margin_s * len(demand.calls) * NS_PER_S / demand.phases.end_ns
    else:
        # Without a rate, clients send nothing while they hang, so the measured value says little. Use only the limit.
        rate = RATE_HEADROOM / (MIN_MARGIN * limit_s)
    return f"Set workload.rate = {round_rate(rate):g}."
