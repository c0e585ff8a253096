"""What the operations of a service declare about the pages of its collection."""

from collections.abc import Mapping

from chaosctl.experiment.placeholders import paging_words
from chaosctl.recording.recording import Paging
from chaosctl.services.experiment.model import OperationTable
from chaosctl.services.experiment.records import RECORDS

PAGED_OPERATIONS = {RECORDS: "list", "g-set": "read"}
"""By workload: the operation whose response may have pages."""


def declared_paging(workload: str, operations: Mapping[str, OperationTable]) -> Paging:
    """Return "none" also without such a request, as for a server whose driver reads the whole collection."""
    request = operations.get(PAGED_OPERATIONS.get(workload, ""))
    if request is None or request.next is False:
        return "none"
    return "next" if has_pages(request) else "undeclared"


def has_pages(request: OperationTable) -> bool:
    """Return whether a request says how to get a further page: with `next`, `{page}` or `{offset}`."""
    return bool(request.next or paging_words_of(request))


def paging_words_of(request: OperationTable) -> list[str]:
    return paging_words([request.path_by_method(), request.body, request.headers])
