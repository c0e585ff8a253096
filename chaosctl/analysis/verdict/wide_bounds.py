"""Says why the two bounds of a time leave a threshold undecided, and what would decide it.

The upper bound of an outage is a gap between successes (`metrics/gaps.py`). Four things widen it, and a higher rate
cures only the last two: slow responses, a pause of the load, a rare kind of operation, and too few requests. If no
rate that the system can carry would do, there is no advice: another limit would answer another question.

The polls for the leader, the commands of a fault and overlapping faults widen bounds too, whatever the load is.
"""

from collections.abc import Sequence
from typing import NamedTuple

from chaosctl.analysis.findings.advice import EXTENSION_FACTOR
from chaosctl.analysis.findings.overload import LOAD_SHARE, has_contention, unloaded_latency_s
from chaosctl.analysis.findings.result import Advice
from chaosctl.analysis.metrics.demand import Demand, demand_of
from chaosctl.analysis.metrics.downtime import recoveries_of
from chaosctl.analysis.metrics.metric import COMMAND_TIME, UNCERTAIN_CAUSE
from chaosctl.analysis.metrics.outage_estimate import OutageEstimate, widest_gap
from chaosctl.analysis.metrics.outages import outages_of, write_gaps_of
from chaosctl.analysis.metrics.streaks import pause_within
from chaosctl.analysis.verdict.idle_machine_bounds import slice_of
from chaosctl.experiment.model import LOCAL_RATE, Threshold
from chaosctl.recording.calls import Call
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import length_outside_ns
from chaosctl.support.text import bounds_in_hundredths
from chaosctl.support.units import NS_PER_S, duration_words, round_rate

RATE_HEADROOM = 2
"""An advised rate is at least this many times what would decide a threshold on average, so it does in 9 runs of 10.

Each bound is off by an interval between random requests. The sum of two such intervals has an Erlang distribution, and
exceeds twice its mean with a chance of 5 * e ** -4, which is 9 %.
"""


class WideBounds(NamedTuple):
    """Why two bounds leave a threshold undecided, and what to change."""

    why: str
    advice: Advice | None = None


def explain_wide_bounds(threshold: Threshold, measured: MeasuredValue, recording: Recording) -> WideBounds:
    """Explain a threshold that lies between the bounds of its `measured` value."""
    low_s, high_s = measured.bounds
    at_least, at_most = bounds_in_hundredths(low_s, high_s)
    lasted = f"the {threshold.metric} was {at_least}–{at_most} s"
    if measured.extra.get(COMMAND_TIME, 0) > (high_s - low_s) / 2:  # It makes up most of the doubt.
        why = f"A fault's command may have taken effect at any moment while it ran, so {lasted}."
        return WideBounds(why, Advice("Use a command that acts at once, and returns when it has."))
    if measured.extra.get(UNCERTAIN_CAUSE, 0) > measured.extra.get("precision_s", 0):
        why = f"Any of several faults may have ended the leader's term, so {lasted}."
        return WideBounds(why, Advice("Inject these faults one at a time."))
    if "precision_s" in measured.extra:
        least, most = (duration_words(seconds, digits=3) for seconds in (low_s, high_s))
        why = f"chaosctl polls for the leader, so it knows only that this took {least} to {most}."
        return WideBounds(why)
    if not measured.value and threshold.metric == "downtime":
        lasted = f"an outage of up to {at_most} s could have gone unnoticed"

    if threshold.max:
        too_wide = [each for each in _estimates_behind(threshold, measured, recording) if each.gap_s > threshold.max]
        if explanation := _what_no_rate_cures(too_wide, threshold.max, lasted, demand_of(recording)):
            return explanation

    advice = None
    if threshold.max == 0:
        advice = Advice("No rate can prove a time of 0, so set `max` to the longest that you would accept.")
    elif threshold.min == 0 and threshold.strict and not low_s:
        advice = Advice("No rate can tell a very short time from 0, so set `min` to the shortest that you expect.")
    elif rate := _deciding_rate(threshold, measured, recording):
        advice = Advice.to_set({"workload.rate": round_rate(rate)})
    requests = f'"{measured.bound_f}" requests' if measured.bound_f else "requests"
    return WideBounds(f"The {requests} were too far apart to tell whether the limit was met: {lasted}.", advice)


def widest_write_gap(threshold: Threshold, measured: MeasuredValue, recording: Recording) -> OutageEstimate | None:
    """Return the longest time without a success of some kind of write, if it exceeds a limit on `downtime`."""
    if threshold.metric != "downtime" or threshold.max is None:
        return None
    _, limit_s = threshold.allowed
    gaps = write_gaps_of(recording).counted_for(slice_of(measured), measured.fault)
    too_wide = [gap for gap in gaps if gap.gap_s > limit_s]
    return widest_gap(too_wide) if too_wide else None


def _estimates_behind(threshold: Threshold, measured: MeasuredValue, recording: Recording) -> list[OutageEstimate]:
    if threshold.metric == "recovery-after-fault":
        return recoveries_of(recording)
    if threshold.metric != "downtime":
        return []
    return outages_of(recording).counted_for(slice_of(measured), measured.fault)


def _what_no_rate_cures(
    too_wide: Sequence[OutageEstimate], limit_s: float, lasted: str, demand: Demand
) -> WideBounds | None:
    """Return an explanation if a pause of the load or a slow response keeps one of these gaps above the limit."""
    for estimate in too_wide:
        proven_s = estimate.proven_s
        if pause := pause_within(estimate.at_most, demand, len(demand.calls)):
            start_ns, end_ns = pause
            if proven_s + length_outside_ns(pause, demand.pauses) / NS_PER_S > limit_s:
                why = f"No request was sent from {start_ns / NS_PER_S:.2f} to {end_ns / NS_PER_S:.2f} s: {lasted}."
                return WideBounds(why, Advice("A higher rate would not fill that pause, so remove it from the load."))
        if success := _first_success_sent_in(estimate, demand):
            _, proven_until_ns = estimate.at_least
            waited_s = (estimate.latest_end_ns - max(success.sent_ns, proven_until_ns)) / NS_PER_S
            if proven_s + waited_s > limit_s:
                return WideBounds(f"Slow responses leave the limit undecided: {lasted}.")
    return None


def _first_success_sent_in(estimate: OutageEstimate, demand: Demand) -> Call | None:
    """Return the request that would have ended a gap earlier, had its response not been slow."""
    start_ns, end_ns = estimate.at_most
    for call in (*demand.calls, *demand.steady_probes):
        is_of_gap = estimate.f in ("", call.kind) and start_ns < call.sent_ns < end_ns <= call.ended_ns
        if is_of_gap and call.has_result:
            return call
    return None


def _deciding_rate(threshold: Threshold, measured: MeasuredValue, recording: Recording) -> float | None:
    """Return the highest rate that we trust the system with, if the bounds would then no longer reach the threshold."""
    demand = demand_of(recording)
    latency_s = unloaded_latency_s(recording)
    if latency_s is None:
        return None
    # The bounds narrow around the value, except for the latency, which stays part of every gap.
    margin_s = min(abs(limit_s - (measured.value or 0)) for limit_s in threshold.allowed) - latency_s
    if margin_s <= 0:
        return None

    # For example, bounds that are 0.2 s apart at 50 operations/s need 100/s to shrink to a margin of 0.1 s.
    low_s, high_s = measured.bounds
    sent_per_s = len(demand.calls) * NS_PER_S / length_outside_ns((0, demand.phases.end_ns), demand.pauses)
    intervals = 2.0  # A closed loop has no rate to scale. With one, each bound is off by an interval between requests.
    if demand.has_rate:
        intervals = (high_s - low_s - latency_s) * sent_per_s
    rate = _trusted_rate(recording, latency_s, sent_per_s)
    return rate if rate >= RATE_HEADROOM * intervals / margin_s else None


def _trusted_rate(recording: Recording, latency_s: float, sent_per_s: float) -> float:
    """Return the highest rate to advise after a run that has sent this many requests.

    Any system can carry what it could serve one request at a time, as `overload.py` assumes. A pattern can also carry
    the local default rate or its own `highest_rate`, however slow its network is, unless its requests wait for each
    other.
    """
    capacity = LOAD_SHARE / latency_s
    if recording.info.subject_kind == "pattern" and not has_contention(recording):
        capacity = max(capacity, recording.info.load.highest_rate or LOCAL_RATE)
    # Without any latency, the capacity is boundless. But each request costs chaosctl time too.
    return min(capacity, max(LOCAL_RATE, EXTENSION_FACTOR * sent_per_s))
