"""Who was granted a lock, and who has released it.

An *owner* is the name under which a client acquires and releases the lock. Each acquire uses a new owner. A *grant* is
an acquire that succeeded. The *lease* is the time after which a grant expires.
"""

from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.recording.calls import Call, calls_of, successful_calls
from chaosctl.recording.recording import Recording
from chaosctl.support.grouping import first_of_each
from chaosctl.support.units import END_OF_TIME, NS_PER_S

NOT_HOLDER_ERRORS = {error_name(code) for code in (ErrorCode.PRECONDITION_FAILED, ErrorCode.KEY_DOES_NOT_EXIST)}
"""The errors of a release which prove that its owner does not hold the lock."""


def owner_of(call: Call) -> str:
    return str(call.invoked.value["owner"])


def lease_ns_of(recording: Recording) -> int:
    """Return after how long a lock expires. Without a lease, that is END_OF_TIME."""
    seconds = recording.info.facts.lease_s
    return round(seconds * NS_PER_S) if seconds else END_OF_TIME


def grants_of(recording: Recording) -> list[Call]:
    """Return the acquires that succeeded, in the order of their answers."""
    return sorted(successful_calls(recording, "acquire"), key=lambda call: call.ended_ns)


def first_releases(recording: Recording) -> dict[str, Call]:
    """Return each owner's first release that may have reached the lock.

    A release that failed because the service was unavailable, or because of a conflict, never reached the lock. A
    release that failed because its owner did not hold the lock did reach it.
    """
    releases = [call for call in calls_of(recording, "release") if call.outcome != "fail" or says_owner_is_gone(call)]
    return first_of_each(releases, owner_of)


def says_owner_is_gone(release: Call) -> bool:
    return release.outcome == "ok" or (release.last.refused and release.error in NOT_HOLDER_ERRORS)
