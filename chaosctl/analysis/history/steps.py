"""The steps of a stepwise run as they happened. Each is one fault or a pair, and the wait for recovery after it."""

from typing import NamedTuple

from chaosctl.analysis.history.event_types.runner import StepEnded
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording, cached_per_recording


class RecordedStep(NamedTuple):
    """The faults that began after the previous step, and the event that ended this one."""

    faults: tuple[FaultPeriod, ...]
    end: StepEnded


@cached_per_recording
def recorded_steps(recording: Recording) -> list[RecordedStep]:
    """Return the steps that have ended. They are told apart by time, because a repeated step has the same name."""
    steps = []
    remaining = list(Phases.of(recording).faults)
    for end in events_of(recording, StepEnded):
        if faults := tuple(fault for fault in remaining if fault.start_ns < end.time):
            steps.append(RecordedStep(faults, end))
            del remaining[: len(faults)]
    return steps
