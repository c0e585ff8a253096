"""Which operations reached a cluster that was still starting. Metrics exclude them: startup is not an outage.

If a cluster elects its first leader and serves its first request at 0.3 s, the startup ends there, and the failed
operations that were due earlier do not count. If a fault or an overload begins before the first success, the startup
ends with that, because later failures may have this other cause.
"""

from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.requests.overloads import overloads_of
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.analysis.facts.transactions.transactions import without_lock_conflicts
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording

MAX_STARTUP_SHARE = 0.5
"""The fraction of `duration` that a cluster may take to start. A longer start counts as unavailability.

The half is a choice. A higher share would flatter availability, because metrics leave the startup out.
"""


class Startup(NamedTuple):
    """The time that a cluster needed to start, as its clients saw it."""

    end_ns: int
    left_out: frozenset[int]
    """The indexes of the operations that failed because of it, or that had to try another node."""


NO_STARTUP = Startup(end_ns=0, left_out=frozenset())
"""The whole run counts."""


def find_startup(recording: Recording, calls: Sequence[Call], phases: Phases) -> Startup:
    """Return the startup that these operations show. A conflict over a lock is never blamed on it."""
    calls = without_lock_conflicts(recording, calls)
    first_success = min((call for call in calls if call.is_in_time), key=attrgetter("ended_ns"), default=None)
    first_success_ns = first_success.ended_ns if first_success else phases.end_ns
    end_ns = min([first_success_ns, *_starts_of_other_causes_ns(recording, phases)])
    if end_ns > MAX_STARTUP_SHARE * phases.duration_ns:
        return NO_STARTUP

    early = [call for call in calls if call.due_ns < end_ns]
    failed, retried = set(), set()
    for call in early:
        if end_ns < first_success_ns and call.ended_ns >= end_ns:
            continue  # It was still in flight when the fault or the overload began, which may have made it fail.
        if not call.is_in_time:
            failed.add(call.invoked.index)
        elif call.last.refused_by:
            retried.add(call.invoked.index)

    # A client whose request is rejected may retry on another node, and so get through the startup without a failure. We
    # then recognize the startup by the node with the first success: it had rejected an early operation.
    if first_success and any(first_success.node in call.last.refused_by for call in early):
        return Startup(end_ns, frozenset(failed | retried))
    return Startup(end_ns, frozenset(failed)) if failed else NO_STARTUP


def _starts_of_other_causes_ns(recording: Recording, phases: Phases) -> Iterator[int]:
    for fault in phases.faults:
        if fault.start_ns < fault.end_ns:  # A fault that takes no time, such as a command, does not count.
            yield fault.start_ns
    for overload in overloads_of(recording):
        yield overload.start_ns
