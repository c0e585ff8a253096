"""The stages of a release as they happened, and which version a node ran at a time."""

from chaosctl.recording.event_types.runner import Stage, StageBegan, Started, Version, VersionChanged
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording


def stage_at(recording: Recording, time_ns: int) -> Stage:
    """Return the stage of a release at this time. The final reads belong to the last one."""
    begun = [event.stage for event in events_of(recording, StageBegan) if event.time <= time_ns]
    return begun[-1] if begun else "old"


def version_at(recording: Recording, node: str, time_ns: int) -> Version:
    """Return the version of the process that a node had last started by this time."""
    starts_ns = [event.time for event in events_of(recording, Started) if event.node == node and event.time <= time_ns]
    version: Version = "old"
    for change in events_of(recording, VersionChanged):
        if change.node == node and starts_ns and change.time <= starts_ns[-1]:
            version = change.version
    return version
