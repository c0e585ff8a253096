"""The steps of a stepwise run as they happened. Each is one fault or a pair, and the wait for recovery after it."""

from itertools import chain
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.recording.event_types.runner import (
    Died,
    EndedAtProof,
    LastRestart,
    NoInitOk,
    NotRecovered,
    StartTimeout,
    StepEnded,
    StepJudged,
    StepRepeated,
    StoppedEarly,
)
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording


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


def first_proof(recording: Recording) -> StepJudged | None:
    """Return the first checkpoint that has found a violation. The plan may have gone on after it."""
    return next((checkpoint for checkpoint in events_of(recording, StepJudged) if checkpoint.violated), None)


def skipped_after_proof(recording: Recording) -> tuple[str, ...]:
    """Return the names of the steps that did not run because a proof ended the plan early. Usually there are none."""
    ends = events_of(recording, EndedAtProof)
    return ends[0].skipped if ends else ()


def early_stop(recording: Recording) -> StoppedEarly | None:
    """Return the event with which the runner has stopped a run to protect its cluster, if it has."""
    return next(iter(events_of(recording, StoppedEarly)), None)


def first_tries(recording: Recording) -> set[str]:
    """Return the names of the faults in which a standstill proves nothing, because only their repetition counts.

    If the run was interrupted, the step that was under way might have been repeated too, unless it is a repetition.
    """
    names = set(chain.from_iterable(event.faults for event in events_of(recording, StepRepeated)))
    if recording.complete:
        return names

    last_end_ns = max((event.time for event in events_of(recording, StepEnded)), default=0)
    if not any(event.time >= last_end_ns for event in events_of(recording, StepRepeated)):
        names.update(row.name for row in recording.faults if row.fault.adaptive and row.time > last_end_ns)
    return names


def last_restart_before(recording: Recording, time_ns: int) -> LastRestart | None:
    """Return the latest of the restarts after the final reads that began by this time. They are no recorded faults."""
    restarts = [event for event in events_of(recording, LastRestart) if event.time <= time_ns]
    return restarts[-1] if restarts else None


def fatal_last_restart(recording: Recording) -> LastRestart | None:
    """Return the restart after the final reads after which the system did not start or serve."""
    troubles: list[Died | NoInitOk | NotRecovered | StartTimeout] = events_of(
        recording, Died, NoInitOk, NotRecovered, StartTimeout
    )
    return last_restart_before(recording, troubles[-1].time) if troubles else None


def fatal_last_power_cut(recording: Recording) -> LastRestart | None:
    restart = fatal_last_restart(recording)
    return restart if restart and restart.stop == "power cut" else None
