"""Which stack traces lead to the line of code behind a finding?

chaosctl never guesses a line of code. Each stack trace was logged by the program, either in the trial of the finding or
after a reset at the very same message.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from chaosctl.applications.records.events import ResetTried, TrialEnded
from chaosctl.applications.records.exploration import LoggedTrace
from chaosctl.applications.records.trials import StackFrame, StackTrace, Trial
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording

MAX_TRACES = 3


def stacks_of(trial: Trial, recordings: Sequence[Recording]) -> list[LoggedTrace]:
    """Return the distinct stack traces of a finding, given the trial that it shows.

    Each trace leaves out the outer frames that an earlier trace has already shown.
    """
    trials = []
    for recording in recordings:
        trials += [event.trial for event in events_of(recording, TrialEnded)]
    for recording in recordings:
        trials += [event.trial for event in events_of(recording, ResetTried)]
    injected = [each for each in trials if not each.not_injected_reason]

    logged: list[LoggedTrace] = []
    known: set[StackFrame] = set()
    for trace, occasion in _traces(trial, injected):
        new_positions = [position for position, frame in enumerate(trace.frames) if frame not in known]
        if new_positions:
            # The innermost frame comes first.
            up_to_last_new = trace.frames[: new_positions[-1] + 1]
            logged.append(LoggedTrace(trace.service, trace.error, up_to_last_new, occasion))
            known.update(trace.frames)
    return logged[:MAX_TRACES]


def _traces(trial: Trial, others: list[Trial]) -> Iterator[tuple[StackTrace, str]]:
    """Yield each trace with words for when it was logged, the trace nearest to the fault first.

    If chaosctl has provoked a trace only to find the line of a message, those words and the trace's error are empty.
    """
    for other in others:
        # This is the extra reset at the same message, which is made if the trial itself logs no useful trace.
        if other.fault == trial.reset_for_stacks and (trace := _trace_at_fault(other)):
            yield replace(trace, error=""), ""
    if trace := _trace_at_fault(trial):
        yield trace, "in this trial"
    for trace in trial.stacks.first_attempt:
        yield trace, "in this trial"
    for trace in trial.stacks.retries:
        yield trace, "during the retry"


def _trace_at_fault(trial: Trial) -> StackTrace | None:
    """Return the first trace of the program whose message was hit, if any."""
    for trace in trial.stacks.first_attempt:
        if trial.fault.trigger and trace.service in trial.fault.link:
            return trace
    return None
