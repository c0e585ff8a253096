"""Tells a run of trials from one under load, because some rules of the verdict make sense only under load.

A *trial* sends a single request into one fault. `applications/` records these events, and alone knows their fields.
"""

from chaosctl.recording.events import EventName, event_rows
from chaosctl.recording.recording import Recording


def has_warmed_up(recording: Recording) -> bool:
    """Return whether the requests of the trials have succeeded without a fault."""
    return any(event_rows(recording, [EventName("warmed_up", from_runner=True)]))


def has_ended_trial(recording: Recording) -> bool:
    return any(event_rows(recording, [EventName("trial_ended", from_runner=True)]))
