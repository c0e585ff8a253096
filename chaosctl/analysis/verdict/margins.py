"""Estimates between which values a metric of a disturbed run would have been on an idle machine.

A busy machine disturbs a run in three ways, which `machine.py` describes:

- A *delay* is a time in which a process waited for a processor or the disk (`MachineBusy`).
- *Lateness* is how much later than planned the messages arrived, on average (`MessagesLate`).
- *Lag* is how much too late chaosctl sent operations (`RateNotKept`).

A delay can move a value in both directions. It *hides* its own length, and *harms* DELAY_COST times as much:

    delay      ▓▓▓▓
    hidden     |--|                  The system may have failed here unseen, so the value may be too good.
    harmed     |----------|- - -|    Queues drain. An outage that begins here counts in full. The value may be too bad.

For example, a delay of 0.1 s in a run of 10 s hides 1 % of it, and harms 3 %. An availability of 0.8 then stands for
0.79 to 0.83. The metric's `unit` and `better` say how such times translate into its values.
"""

from math import ceil, inf
from typing import NamedTuple, cast

from chaosctl.analysis.history.calls import workload_calls
from chaosctl.analysis.history.event_types.runner import MachineBusy, MessagesLate, RateNotKept
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.history.phases import ALL, PhaseName
from chaosctl.analysis.history.recording import Recording, cached_per_recording
from chaosctl.analysis.history.spans import Span, intersect_spans, merge_spans, overlapping_spans, total_length_ns
from chaosctl.analysis.metrics.clients import LatencyP50, latency_percentile_ms
from chaosctl.analysis.metrics.demand import Slice, demand_of
from chaosctl.analysis.metrics.metric import Metric
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.analysis.verdict.machine import DELAY_COST, disturbed_spans
from chaosctl.support.units import NS_PER_MS, NS_PER_S, to_ns

FASTEST_LINK_NS = NS_PER_MS
"""No link between processes is faster. So messages that are 2 ms late make a system at most three times as slow."""

MAX_HOPS = 10
"""We assume that an operation or an election waits for at most this many messages in a row."""

NS_PER_UNIT = {"s": NS_PER_S, "ms": NS_PER_MS}


class _Effect(NamedTuple):
    """How far the machine may have moved a value in one direction."""

    share: float
    """The affected share of the time, or of the operations, that the value covers."""
    time_ns: float
    """By how much a single duration, such as a latency or an outage, may have changed."""


def idle_range(metric: Metric, measured: MeasuredValue, recording: Recording) -> tuple[float, float]:
    """Return the lowest and the highest value that the measured disturbance can explain."""
    value = measured.value
    assert value is not None, "a missing value has no range"
    hidden, harmed = _effects(measured, recording)
    stretch = 1 + _lateness_ns(recording) / FASTEST_LINK_NS  # Late messages slow the system by up to this factor.
    are_messages_on_time = stretch == 1

    # In general, `harmed` extends the range towards better values, and `hidden` towards worse ones.
    low, high = 0.0, inf  # If no case fits, the machine can explain any value.
    match metric.unit, metric.better:
        case "s" | "ms", "lower":
            unit_ns = NS_PER_UNIT[metric.unit]
            low, high = measured.bounds or (value, value)  # Some durations are only known to lie between two bounds.
            low -= harmed.time_ns / unit_ns
            high += hidden.time_ns / unit_ns
            if isinstance(metric, LatencyP50):  # All other percentiles are its subclasses.
                # A delay that touches 3 % of the answers moves the median by at most 3 percentiles, however long it is.
                selection = slice_of(measured)
                if measured.is_lower_bound:  # A short delay can make an operation time out.
                    low = 0
                low = max(low, latency_percentile_ms(recording, selection, metric.percent - 100 * harmed.share))
                high = min(high, latency_percentile_ms(recording, selection, metric.percent + 100 * hidden.share))
            low /= stretch
        case "share", "higher":
            low = value - hidden.share
            high = min(1, value * stretch + harmed.share)
        case "share", "lower":  # Late messages can cause every single conflict or stale read.
            low = value - harmed.share if are_messages_on_time else 0
            high = min(1, value + hidden.share)
        case "1/s", "higher":
            low = value * (1 - hidden.share)
            high = _extrapolated(value * stretch, harmed.share)
        case "operations", _ if are_messages_on_time:  # Each harmed operation may have ended in another way.
            # If 90 samples remain after a tenth was harmed, there may have been 100, so the count may be off by 10.
            touched = _extrapolated(measured.samples, harmed.share) - measured.samples
            low, high = value - touched, value + touched
        case _, "lower":  # A cost, such as elections. A delay can cause any number of elections, or hide one.
            high = _extrapolated(value, hidden.share) + len(_hidden_spans(recording))
    return max(0, low), high


def _effects(measured: MeasuredValue, recording: Recording) -> tuple[_Effect, _Effect]:
    """Return the *hidden* effect, by which the value may be too good, and the *harmed*, by which it may be too bad."""
    hidden, harmed = _hidden_spans(recording), _harmed_spans(recording)
    lags = events_of(recording, RateNotKept)
    lag_ns = sum(event.lag_ns for event in lags)
    # We assume the worst case, in which all operations that were sent late lie in this slice.
    lagged_share = sum(event.late for event in lags) / measured.samples
    late_ns = MAX_HOPS * _lateness_ns(recording)
    # If late messages use up a tenth of the timeout, we allow for a tenth of the operations to time out.
    timed_out_share = late_ns / to_ns(recording.info.timeout)

    # Operations lag because of the delays, so the larger of the two effects counts, and not their sum.
    hidden_share = max(_share_within(hidden, measured, recording), lagged_share)
    harmed_share = max(_share_within(harmed, measured, recording), DELAY_COST * lagged_share) + timed_out_share
    # A duration looks too short only if delays hide its start or its end, so at most two delays count as hidden time.
    # But every delay can make a duration longer, so all delays count as harmed time.
    two_longest_ns = sum(sorted(end_ns - start_ns for start_ns, end_ns in hidden)[-2:])
    return (
        _Effect(min(1, hidden_share), max(two_longest_ns, lag_ns) + late_ns),
        _Effect(min(1, harmed_share), max(total_length_ns(harmed), DELAY_COST * lag_ns)),
    )


@cached_per_recording
def _hidden_spans(recording: Recording) -> list[Span]:
    """Return the delays that may have made the system look better than it is.

    A delay that lets no timeout expire only postpones work. That helps an operation only if it is postponed past the
    end of a fault or of an outage. So such a delay hides nothing while no fault changes, and all operations succeed.
    """
    # `changes` has the moments at which a fault changed, and the spans of operations without a timely answer.
    # The extra nanosecond keeps a span from being empty.
    changes = [(row.time, row.time + 1) for row in recording.faults]
    changes += [(call.due_ns, call.ended_ns + 1) for call in workload_calls(recording) if not call.is_in_time]
    changes = merge_spans(changes)

    hidden = []
    for event in events_of(recording, MachineBusy):
        for start_ns, length_ns in event.delays:
            is_timeout_known = bool(event.timeout_key)
            # On a saturated machine, a recorded delay is no single wait, but a whole time without enough CPU.
            is_short = is_timeout_known and length_ns <= event.timeout_ns and not event.is_saturated
            # A short delay counts only near a change: from one length before the delay to the end of its harm.
            surroundings = (round(start_ns - length_ns), round(start_ns + DELAY_COST * length_ns))
            if not is_short or overlapping_spans(changes, surroundings):
                hidden.append((round(start_ns), round(start_ns + length_ns)))
    return merge_spans(hidden)


@cached_per_recording
def _harmed_spans(recording: Recording) -> list[Span]:
    """Return the times in which delays may have made the system look worse, with the outages that began in them."""
    delays = [delay for event in events_of(recording, MachineBusy) for delay in event.delays]
    spans = disturbed_spans(delays)
    # A delay may reorder the steps of a script, which changes the whole rest of the run.
    if spans and recording.info.load.is_scripted:
        first_delay_ns, _ = spans[0]
        end_ns = recording.info.end_ns
        return merge_spans([*spans, (min(first_delay_ns, end_ns), end_ns)])

    # One late heartbeat may start an outage that lasts for the rest of a fault.
    outages = []
    for selection in demand_of(recording).by_slice:
        if selection.phase != ALL:
            continue
        # Blame a delay for an outage if it came while the outage's first operation could still have been answered.
        under_way_ns = _slowest_answer_ns(recording, selection)
        outages += [
            outage.span
            for outage in outages_of(recording).select(selection)
            if outage.seconds and overlapping_spans(spans, (outage.start_ns, outage.start_ns + under_way_ns))
        ]
    return merge_spans([*spans, *outages])


def _share_within(spans: list[Span], measured: MeasuredValue, recording: Recording) -> float:
    """Return the share of a value's phase, or of its operations if that is more, that these spans touch."""
    demand = demand_of(recording)
    phase = demand.phases.spans(measured.phase)
    share = total_length_ns(intersect_spans(spans, phase)) / total_length_ns(phase) if phase else 1
    if samples := demand.by_slice.get(slice_of(measured)):
        under_way_ns = _slowest_answer_ns(recording, slice_of(measured))
        touched_weight = sum(
            sample.weight
            for sample in samples
            if overlapping_spans(spans, (sample.time_ns, min(sample.call.ended_ns, sample.time_ns + under_way_ns)))
        )
        share = max(share, touched_weight / sum(sample.weight for sample in samples))
    # Round up to whole samples: if a value has only five samples, even a short delay can change a fifth of them.
    return ceil(share * measured.samples) / measured.samples


def _slowest_answer_ns(recording: Recording, selection: Slice) -> int:
    """Return how long the slowest available operation took.

    An operation that had hung for longer than this when a delay began did not fail because of the delay. If no
    operation was available, the result is 1 ns, so that a span of this length is not empty.
    """
    samples = demand_of(recording).by_slice.get(selection, ())
    return max((sample.call.elapsed_ns for sample in samples if sample.is_available(selection)), default=1)


def slice_of(measured: MeasuredValue) -> Slice:
    """Return the operations that a value covers."""
    return Slice(cast("PhaseName", measured.phase), measured.side, measured.f, measured.node, measured.region)


def _lateness_ns(recording: Recording) -> float:
    return sum(event.mean_ns for event in events_of(recording, MessagesLate))


def _extrapolated(amount: float, missing_share: float) -> float:
    """Return the whole amount, given that `amount` is what remains after `missing_share` of the whole was lost."""
    return amount / (1 - missing_share) if missing_share < 1 else inf
