"""For how long a lock was refused after its lease had ended.

    a acquires          b is refused     c is refused     d acquires
        |---- lease ----|-------- overrun --------|

A service starts a lease before it responds, so the lease has certainly ended one `lease` after the response. A refusal
that was sent later is *late*, unless another acquire explains it:

- A grant to another owner that was requested before the refusal arrived.
- An acquire without a response. It may take the lock at any time, but only once, and so explains one more lease. That
  ends with its release or with a grant to another owner, if no fault could still delay it when those were requested.
- A concurrent refusal, because two requests may each get only a part of a quorum. That explains only the first
  refusals after a lease, or else nothing could be measured under a load whose requests always overlap.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import accumulate
from operator import attrgetter, itemgetter
from typing import Literal, NamedTuple

from chaosctl.analysis.facts.consensus.leadership import terms_of
from chaosctl.analysis.facts.data.locks import first_releases, grants_of, lease_ns_of, owner_of, says_owner_is_gone
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.faults.link_faults import Delay
from chaosctl.faults.row import FaultRow
from chaosctl.recording.calls import Call, calls_of, successful_calls
from chaosctl.recording.event_types.runner import Exited, Ready, Started
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span, merge_spans
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME, NS_PER_S, to_ns

MAX_EXTENSION_NS = 2 * NS_PER_S
"""How much a service may add to a lease that it renews at a recovery.

etcd adds its election timeout of 1 s, and then looks for expired leases every 0.5 s. That makes 1.5 s, which we round
up. A service that adds more can fail the check although its lease ends.
"""

Ending = Literal["expired", "released", "open"]
"""What came next: a grant to another owner, a release by the owner, or only the end of the run."""


class LateRefusal(NamedTuple):
    """An acquire that was refused although every lease that could explain it had ended by `lease_end_ns`."""

    call: Call
    lease_end_ns: int

    @property
    def overrun_ns(self) -> int:
        return self.call.sent_ns - self.lease_end_ns


class EndedLease(NamedTuple):
    """A grant whose owner kept the lock for its whole lease, while other clients requested it."""

    grant: Call
    late_refusals: list[LateRefusal]
    ending: Ending

    @property
    def overrun_ns(self) -> int:
        return max((refusal.overrun_ns for refusal in self.late_refusals), default=0)


class _Unanswered(NamedTuple):
    """An acquire without a response, which may hold the lock between these times."""

    sent_ns: int
    gone_ns: int


@cached_per_recording
def ended_leases(recording: Recording) -> list[EndedLease]:
    """Return the leases whose end the clients have tested, in order. Without a `lease`, there are none."""
    lease_ns = lease_ns_of(recording)
    if lease_ns == END_OF_TIME:
        return []
    refusals = [call for call in calls_of(recording, "acquire") if call.last.refused]
    unanswered = list(_unanswered_acquires(recording))
    releases = first_releases(recording)
    grants = grants_of(recording)

    leases = []
    for grant, next_request_ns in zip(grants, _next_granted_requests_ns(grants), strict=True):
        release = releases.get(owner_of(grant))
        released_ns = release.sent_ns if release and not release.invoked.final else END_OF_TIME
        until_ns = min(next_request_ns, released_ns)
        lease_end_ns = grant.ended_ns + lease_ns
        first = bisect_right(refusals, lease_end_ns, key=attrgetter("sent_ns"))
        stop = bisect_left(refusals, until_ns, key=attrgetter("sent_ns"))
        after_lease = [call for call in refusals[first:stop] if call.ended_ns < until_ns]
        candidates = _without_first_contention(after_lease, refusals, first)
        late_refusals = list(_unexplained(candidates, unanswered, lease_end_ns, lease_ns))

        ending = _ending(next_request_ns, released_ns)
        was_kept_to_its_end = until_ns >= grant.sent_ns + lease_ns
        if late_refusals or (ending == "expired" and was_kept_to_its_end):
            leases.append(EndedLease(grant, late_refusals, ending))
    return leases


def first_overdue_refusal(recording: Recording, lease: EndedLease) -> LateRefusal | None:
    """Return the first refusal that was sent a whole lease after both the lease's end and the last recovery.

    That leaves a service the time to renew its leases when it recovers. It also gets `MAX_EXTENSION_NS`, unless it
    refused the lock until the run had finished.
    """
    lease_ns = lease_ns_of(recording)
    extension_ns = 0 if lease.ending == "open" and recording.complete else MAX_EXTENSION_NS
    for refusal in lease.late_refusals:
        if refusal.overrun_ns <= lease_ns:
            continue
        recovery_ns = _last_recovery_ns(recording, refusal.call.ended_ns)
        if recovery_ns is None or refusal.call.sent_ns > recovery_ns + extension_ns + lease_ns:
            return refusal
    return None


def lingering_ns(row: FaultRow) -> int:
    """Return for how long after the end of a fault a message that it has delayed may still arrive."""
    if isinstance(row.fault, Delay) and row.fault.amount:
        return to_ns(row.fault.amount.high)
    return 0


def _next_granted_requests_ns(grants: list[Call]) -> list[int]:
    """Return for each grant when the first of the later grants was requested, or END_OF_TIME."""
    from_last = accumulate((grant.sent_ns for grant in reversed(grants)), min, initial=END_OF_TIME)
    return list(from_last)[::-1][1:]


def _ending(next_request_ns: int, released_ns: int) -> Ending:
    if next_request_ns < released_ns:
        return "expired"
    return "open" if released_ns == END_OF_TIME else "released"


def _without_first_contention(after_lease: list[Call], refusals: list[Call], position: int) -> list[Call]:
    """Drop the first refusals after a lease if they are concurrent with another one.

    `position` is where the refusals after the lease begin among all `refusals`.
    """
    if not after_lease:
        return []
    first = after_lease[0]
    concurrent = [call for call in after_lease if call.sent_ns <= first.ended_ns]
    overlaps_earlier = position > 0 and refusals[position - 1].ended_ns >= first.sent_ns
    return after_lease[len(concurrent) :] if overlaps_earlier or len(concurrent) > 1 else after_lease


def _unanswered_acquires(recording: Recording) -> Iterator[_Unanswered]:
    faults = Phases.of(recording).faults
    fault_spans = tuple(merge_spans((fault.start_ns, fault.end_ns + lingering_ns(fault.row)) for fault in faults))
    grants = successful_calls(recording, "acquire")
    releases = grouped(filter(says_owner_is_gone, calls_of(recording, "release")), owner_of)
    for call in calls_of(recording, "acquire"):
        if call.outcome == "info":
            # A fault may hold the acquire back until it ends, and an earlier release would then free nothing.
            arrived_ns = max(call.ended_ns, _last_end_ns(fault_spans, call.ended_ns) or call.ended_ns)
            later = [release for release in releases.get(owner_of(call), ()) if release.sent_ns >= arrived_ns]
            position = bisect_left(grants, arrived_ns, key=attrgetter("sent_ns"))
            later += grants[position : position + 1]
            yield _Unanswered(call.sent_ns, min((proof.ended_ns for proof in later), default=END_OF_TIME))


def _unexplained(
    refusals: list[Call], unanswered: list[_Unanswered], lease_end_ns: int, lease_ns: int
) -> Iterator[LateRefusal]:
    """Yield the refusals that remain if each unanswered acquire takes the lock when that explains the most."""
    unused = unanswered
    holders: list[tuple[_Unanswered, int]] = []  # Those that have explained a refusal, with the end of their lease.
    for call in refusals:
        unused = [acquire for acquire in unused if acquire.gone_ns >= call.sent_ns]
        holders = [(acquire, end_ns) for acquire, end_ns in holders if acquire.gone_ns >= call.sent_ns]
        last_end_ns = max((end_ns for _, end_ns in holders), default=lease_end_ns)
        if call.sent_ns <= last_end_ns:
            continue
        if unused and unused[0].sent_ns <= call.ended_ns:
            holders.append((unused.pop(0), call.ended_ns + lease_ns))
        else:
            yield LateRefusal(call, last_end_ns)


def _last_recovery_ns(recording: Recording, time_ns: int) -> int | None:
    """Return when the service first answered an acquire after the last disturbance that had begun by this time.

    The result is END_OF_TIME if it never did, and None if there was no such disturbance.
    """
    calm_ns = _last_end_ns(_disturbances(recording), time_ns)
    if calm_ns is None:
        return None
    answered = _answered_acquires(recording)
    position = bisect_left(answered, calm_ns, key=attrgetter("sent_ns"))
    return answered[position].ended_ns if position < len(answered) else END_OF_TIME


@cached_per_recording
def _answered_acquires(recording: Recording) -> list[Call]:
    return [call for call in calls_of(recording, "acquire") if call.has_result]


@cached_per_recording
def _disturbances(recording: Recording) -> tuple[Span, ...]:
    """Return the times after which a service may renew its leases: faults, restarts and elections."""
    spans = list(Phases.of(recording).fault_spans)
    spans += [(term.start_ns, term.start_ns) for term in terms_of(recording)]
    starts_ns: dict[str, int] = {}
    events: list[Exited | Ready | Started] = events_of(recording, Exited, Ready, Started)
    for event in events:
        if isinstance(event, Started):
            starts_ns[event.node] = event.time
        elif event.node in starts_ns:
            spans.append((starts_ns.pop(event.node), event.time))
    spans += [(start_ns, END_OF_TIME) for start_ns in starts_ns.values()]
    return tuple(merge_spans((start_ns, end_ns) for start_ns, end_ns in spans if end_ns > 0))


def _last_end_ns(spans: tuple[Span, ...], time_ns: int) -> int | None:
    """Return the end of the last of these disjoint spans that had begun by this time, or None."""
    begun_count = bisect_right(spans, time_ns, key=itemgetter(0))
    return spans[begun_count - 1][1] if begun_count else None
