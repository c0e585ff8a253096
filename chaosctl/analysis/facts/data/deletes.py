"""What a delete has done if its response says that it found nothing.

A proxy may repeat an idempotent request whose response it has lost, as nginx does by default. The client then gets the
response to the repeat, which may differ (RFC 9110, section 9.2.2):

    client --DELETE--> proxy --DELETE--> service      deletes the record, and its 204 is lost
                       proxy --DELETE--> service      404, which the client gets

So that response does not show that the record was absent before. It only shows that the record is absent afterwards,
and an acknowledged delete says no more. The same holds for the keys and elements of a service that speaks HTTP. Nothing
repeats the requests to a pattern or a built-in server, so their keys were absent before.
"""

from http import HTTPStatus

from msgspec.structs import replace

from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.recording.calls import Call
from chaosctl.recording.record_versions import CONFLICT
from chaosctl.recording.recording import RunInfo
from chaosctl.recording.records import Outcome

MISSING = error_name(ErrorCode.KEY_DOES_NOT_EXIST)
"""The error of an update or a delete that found nothing."""


def may_read_stale(info: RunInfo) -> bool:
    """Return whether a read before the final ones may miss a delete."""
    return info.contract.allows_stale_reads or "eventual" in info.contract.promises


def is_conflict(write: Call) -> bool:
    """Return whether the service has rejected a write for its version.

    That too may be the response to a proxy's repeat, whose version the write itself had just made outdated.
    """
    return write.invoked.version is not None and write.error == CONFLICT


def by_effect(info: RunInfo, delete: Call) -> Call:
    """Return a delete or a removal with the outcome that says what it has done. It keeps its error."""
    outcome = _effect_of(info, delete)
    return delete if outcome == delete.outcome else replace(delete, completed=replace(delete.last, type=outcome))


def _effect_of(info: RunInfo, delete: Call) -> Outcome:
    may_be_repeated = info.data_type == "records" or info.service.has_http_operations
    if delete.outcome != "fail" or not may_be_repeated:
        return delete.outcome
    if delete.error == MISSING:
        # A replica that lags also finds nothing, and gets the record later.
        return "info" if may_read_stale(info) else "ok"
    if is_conflict(delete):  # No version matches a record that is gone (RFC 9110, 13.1.1).
        return "info"
    if delete.last.status in (HTTPStatus.NOT_FOUND, HTTPStatus.GONE):
        return "info"  # The file has no `missing` for it, so it may as well come from a proxy that has no route.
    return "fail"
