"""When chaosctl itself has paused the load. That time is neither uptime nor downtime, so the metrics' clock stops.

A request that hangs still shows an outage. So a pause counts only while no request of the load is in flight:

    requests    [-] [-] [------]            [-] [-]
    events                |paused   resumed|
    pause                      [-----------)
"""

from chaosctl.recording.calls import calls_of
from chaosctl.recording.event_types.runner import LoadPaused, LoadResumed
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span, merge_spans, overlapping_spans, subtract_spans
from chaosctl.support.units import END_OF_TIME


@cached_per_recording
def load_pauses(recording: Recording) -> list[Span]:
    """Return the pauses in order. If the load never resumed, the last one ends with `END_OF_TIME`."""
    starts_ns = [event.time for event in events_of(recording, LoadPaused)]
    if not starts_ns:
        return []
    ends_ns = [*(event.time for event in events_of(recording, LoadResumed)), END_OF_TIME]
    measured = (call for call in calls_of(recording) if call.invoked.steady or not call.is_own)
    in_flight = merge_spans((call.due_ns, call.ended_ns) for call in measured)
    pauses = []
    for span in zip(starts_ns, ends_ns, strict=False):
        pauses += subtract_spans(span, overlapping_spans(in_flight, span))
    return pauses
