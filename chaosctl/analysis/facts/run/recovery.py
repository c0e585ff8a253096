"""Says whether the system recovered from a fault, in the light of the whole run."""

from collections import defaultdict

from chaosctl.analysis.facts.run.steps import RecordedStep
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.event_types.runner import NotRecovered
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import END_OF_TIME


def has_recovered(recording: Recording, step: RecordedStep) -> bool:
    """Return whether the system served again after a step, and its old data could still be read."""
    return step.end.has_recovered and step.end.time < _unreadable_since_ns(recording)


def has_lasting_outage(recording: Recording, since_ns: int, until_ns: int) -> bool:
    """Return whether a wait for recovery that began in this time has failed. This suits faults outside of steps."""
    return any(since_ns <= event.since_ns < until_ns for event in events_of(recording, NotRecovered))


@cached_per_recording
def _unreadable_since_ns(recording: Recording) -> int:
    """Return since when some read failed every time until the end of the run, or END_OF_TIME if none did.

    The runner considers a system recovered once it serves new data, and goes on to the next fault. But the fault may
    have made old data unreadable for good. That shows only in the final reads, which clients make at the end of the
    run. We look back from there to find when the failures began, so that no report claims a recovery after
    that.
    """
    nodes = {failure.node for outage in events_of(recording, NotRecovered) for failure in outage.unserved}
    # For each request (node, operation, argument), the calls that went unanswered since it last got an answer.
    failures: defaultdict[tuple[str, str, str], list[Call]] = defaultdict(list)
    for call in calls_of(recording):
        request = call.node, call.invoked.f, repr(call.invoked.value)
        if call.has_result:
            failures.pop(request, None)
        elif call.node in nodes:
            failures[request].append(call)

    failed_to_the_end = [calls for calls in failures.values() if calls[-1].invoked.final]
    return min((calls[0].invoked.time for calls in failed_to_the_end), default=END_OF_TIME)
