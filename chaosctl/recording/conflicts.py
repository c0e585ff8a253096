"""Finds the conflicts that no write explains. They are failed requests, although the file calls them conflicts.

A service may respond alike to the loser of a race and in an outage, as with status 503. A conflict is a true response
only if another write of its record may have replaced the value whose version it sent:

    read 1    update to 2: ok          update to 3 with the version of 1: conflict    true
    read 1    update to 2: conflict    update to 3 with the version of 1: conflict    both have failed

Such a write was sent before the conflict's response, and was not known to be done when the write of that value began.
We go by that write and not by the read, because a read may be stale. It counts if it was acknowledged, or if a read has
shown its effect, which covers a proxy's repeat. If it is indeterminate, it counts unless a read after the conflict
still returns the old value.

An update of another record with the same ID counts too if it ended after that record's delete was sent, because it may
have reached the next holder of the ID. No other write of another record counts, or it would excuse a part of an outage.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from chaosctl.recording.record_versions import CONFLICT
from chaosctl.recording.records import BEFORE_FIRST_ROW, Operation
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME


class RecordRequest(NamedTuple):
    """The rows of an operation on one record. Its argument and its result begin with the record and a value."""

    invoked: Operation
    last: Operation

    @property
    def record(self) -> object:
        return self.invoked.value[0]

    @property
    def value(self) -> str:
        """What it writes or has read, as a text, because a read may return anything."""
        value = self.last.value[1]
        return f"{self.record} is gone" if value is None else repr(value)


def unexplained_conflicts(reads: Iterable[RecordRequest], writes: Sequence[RecordRequest]) -> Iterator[RecordRequest]:
    """Yield the writes that were rejected for a version which nothing can have made outdated."""
    creates = (write for write in reversed(writes) if write.last.f == "create" and write.last.type == "ok")
    ids = {create.record: create.last.value[2] for create in creates}  # Clients use the first ID of a repeated create.
    reads_by_id = grouped((read for read in reads if read.last.type == "ok"), lambda read: ids.get(read.record))
    for record_id, own_writes in grouped(writes, lambda write: ids.get(write.record)).items():
        record = _Record(reads_by_id[record_id], own_writes)
        for write in own_writes:
            is_conflict = write.last.error_label == CONFLICT
            if is_conflict and write.invoked.version and not record.explains(write, repr(write.invoked.version.value)):
                yield write


class _Record:
    """The writes to one ID that may have taken effect, and what its reads have shown."""

    def __init__(self, reads: Sequence[RecordRequest], writes: Sequence[RecordRequest]) -> None:
        self._first_read_indexes = {read.value: read.last.index for read in reversed(reads)}
        self._last_read_indexes = {read.value: read.invoked.index for read in reads}
        self._attempts = grouped(writes, lambda write: write.value)
        deletes = (write for write in writes if write.last.f == "delete")
        self._delete_indexes = {delete.record: delete.invoked.index for delete in deletes}
        self._possible = [write for write in writes if write.last.type != "fail" or self._has_taken_effect(write)]

    def explains(self, conflict: RecordRequest, base: str) -> bool:
        """Return whether the version of the value `base` may have been outdated by the end of this conflict."""
        origins = self._attempts[base]
        since_index = origins[0].invoked.index if origins else BEFORE_FIRST_ROW
        is_base_read_later = self._last_read_indexes.get(base, BEFORE_FIRST_ROW) > conflict.last.index
        for write in self._possible:
            if write.invoked.index > conflict.last.index:
                break
            if write.record != conflict.record and not self._is_late_update(write):
                continue
            is_earlier = self._effect_index(write) < since_index
            is_origin = origins == [write]  # Of several attempts, each may have given the same value a new version.
            if not (is_earlier or is_origin) and (self._has_taken_effect(write) or not is_base_read_later):
                return True
        return False

    def _is_late_update(self, write: RecordRequest) -> bool:
        end_index = END_OF_TIME if write.last.type == "info" else write.last.index
        return write.last.f == "update" and end_index > self._delete_indexes.get(write.record, END_OF_TIME)

    def _effect_index(self, write: RecordRequest) -> int:
        """Return the row by which a write has taken effect, as its response or the first read of its value shows."""
        if write.last.type == "ok" and not write.last.deferred:
            return write.last.index
        return self._first_read_indexes.get(write.value, END_OF_TIME)

    def _has_taken_effect(self, write: RecordRequest) -> bool:
        return write.last.type == "ok" or write.value in self._last_read_indexes
