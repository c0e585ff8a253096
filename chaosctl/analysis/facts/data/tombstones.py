"""Restates a history with records or deletes as one of plain registers, so that the rules for registers apply to it.

    create 7, ok with ID 16    update to 8, ok    delete, ok          read, missing
    write 7 to 16              write 8 to 16      write "(deleted)"   read "(deleted)"

Five rules do that. A key-value store needs only the first, and a set only the outcomes of `deletes.py`.

1. A delete writes the *tombstone*. A miss reads the tombstone if a delete that may have taken effect was sent before
   the read ended, and otherwise null. An update or a delete that finds nothing is such a read, and no write, unless a
   proxy may have repeated it (`deletes.py`). A miss that may show either, as while the first write is still deferred,
   is left out.
2. A service may use the ID of a deleted record again. So if one of two records with an ID may be deleted, the value of
   the other is a miss.
3. An acknowledged update that ended after the delete was sent is indeterminate, because many services acknowledge an
   update of nothing. So is one that found nothing then, because it may be the repeat of one that took effect.
   A PUT with `retries` that was rejected may be such a repeat at any time, as the service knows its `{id}` by then.
   So may an update that met a conflict, which is indeterminate if a read has returned its value.
4. All attempts of a write are one write, from the first request to the first success. A failed attempt leaves an
   indeterminate write indeterminate.
5. A record is left out if its reads may show an update that has reached the next holder of its ID (`reused_ids.py`).

Rows keep their index, time and operation name, so evidence still cites the recorded history.
"""

from collections.abc import Iterator
from operator import attrgetter

from msgspec.structs import replace

from chaosctl.analysis.facts.data.decoding import Access, decoded_history, with_rows
from chaosctl.analysis.facts.data.deletes import MISSING, by_effect, is_conflict
from chaosctl.analysis.facts.data.values import StrictValue
from chaosctl.analysis.facts.records.records import RecordHistory, RecordIndex, records_of
from chaosctl.analysis.facts.records.reused_ids import unjudged_records
from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording, RunInfo, cached_per_recording
from chaosctl.recording.records import BEFORE_FIRST_ROW, REJECTED_REPEAT, Operation, Outcome
from chaosctl.recording.semantics import RECORD_NOUN, Semantics, Verb
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME

TOMBSTONE = StrictValue("(deleted)")
"""The value that a delete writes. It differs from any that a client writes, even from the same text."""

REJECTIONS = frozenset(
    {error_name(ErrorCode.PRECONDITION_FAILED), error_name(ErrorCode.NOT_SUPPORTED), REJECTED_REPEAT}
)
"""The errors of statuses such as 400, 409 and 422."""

OUTCOMES_BY_EFFECT = ("ok", "info", "fail")
"""Of several attempts, the one with the first of these outcomes says what became of their write."""


def as_registers(recording: Recording) -> Recording:
    """Return the recording with only reads and writes of registers, or unchanged if it has no records or deletes.

    A set stays a set, in which each removal has the outcome that says what it has done.
    """
    # In its own cache, a recording would be a reference cycle, and keep its memory until the next garbage collection.
    return _translated(recording) or recording


@cached_per_recording
def _translated(recording: Recording) -> Recording | None:
    info = recording.info
    if info.data_type == "set":
        return _with_effects_of_removals(recording)
    if info.data_type == "records":
        rows = _rows_of_records(recording)
        declare: type[Semantics] = _RecordsAsRegisters
    elif info.data_type == "register" and calls_of(recording, "delete"):
        rows = _rows_of_keys(recording)
        declare = Semantics
    else:
        return None
    assert info.semantics is not None, "only a declaration gives a data type"
    as_writes: dict[Verb, Verb] = {"create": "write", "update": "write", "delete": "write"}
    verbs = {name: as_writes.get(verb, verb) for name, verb in info.semantics.verbs.items() if verb != "list"}
    semantics = declare("register", verbs, info.semantics.is_keyed)
    return with_rows(recording, sorted(rows, key=attrgetter("index")), replace(info, semantics=semantics))


def _with_effects_of_removals(recording: Recording) -> Recording | None:
    restated = {}
    for call in calls_of(recording, "remove"):
        removal = by_effect(recording.info, call)
        if removal is not call:
            restated[call.last.index] = removal.last
    if not restated:
        return None
    return with_rows(recording, [restated.get(row.index, row) for row in recording.operations], recording.info)


# Key-value stores.


def _rows_of_keys(recording: Recording) -> Iterator[Operation]:
    """Apply rule 1. A key may be deleted several times, and be written again."""
    history = decoded_history(recording)
    for call in history.undecodable:
        yield from call.rows  # Unchanged, so that checks report it.
    for accesses in grouped(history.accesses, attrgetter("key")).values():
        yield from _Key(recording.info, accesses).rows()


class _Key:
    """The accesses of one key, which it restates as those of a register."""

    def __init__(self, info: RunInfo, accesses: list[Access]) -> None:
        self._info = info
        self._accesses = [_by_effect(info, access) for access in accesses]
        self._changes = [each for each in self._accesses if each.verb != "read" and each.call.outcome != "fail"]
        self._deletes = [each for each in self._changes if each.verb == "delete"]
        # No read can tell a written null from a deleted key, so beside deletes, both are the tombstone.
        erasures = [*self._deletes, *filter(_writes_null, self._changes)] if self._deletes else []
        self._delete_sent_index = min((each.call.invoked.index for each in erasures), default=END_OF_TIME)
        self._changed_index = min((call.last.index for call in self._proofs_of_change()), default=END_OF_TIME)

    def rows(self) -> Iterator[Operation]:
        for access in self._accesses:
            call = access.call
            if _is_miss(access):
                yield from self._rows_of_miss(call)
            elif access.verb == "cas" and self._deletes:
                yield from self._rows_of_cas(access)
            elif access.verb == "delete" or (self._deletes and _writes_null(access)):
                yield from _as_write(call, call, call.outcome, self._with_key_of(call, TOMBSTONE))
            else:
                yield from call.rows

    def _proofs_of_change(self) -> list[Call]:
        """Return the calls after which the key has certainly changed. Only a read proves that of a deferred write."""
        changes = [each.call for each in self._changes]
        proofs = [call for call in changes if call.outcome == "ok" and not call.is_deferred]
        if any(call.is_deferred for call in changes):
            proofs += [each.call for each in self._accesses if each.answer is not None]
        return proofs

    def _rows_of_miss(self, miss: Call) -> Iterator[Operation]:
        """Yield a read of null or of the tombstone. A miss that may show either proves nothing, and gets no rows."""
        null = self._with_key_of(miss, None)
        if miss.last.index < self._delete_sent_index:
            yield from _as_read(self._info, miss, null, null)
        elif self._changed_index < miss.invoked.index:
            yield from _as_read(self._info, miss, null, self._with_key_of(miss, TOMBSTONE))

    def _rows_of_cas(self, access: Access) -> Iterator[Operation]:
        """Yield a cas from null as a write. It may have found the tombstone too, so its condition proves nothing."""
        cas = access.call
        match access.argument:
            case [None, new]:
                write = next((each for each in self._changes if each.verb == "write"), self._deletes[0])
                argument = self._with_key_of(cas, TOMBSTONE if new is None else new)
                for row in _as_write(cas, cas, cas.outcome, argument):
                    yield replace(row, f=write.call.invoked.f)
            case [old, None]:
                yield from _as_write(cas, cas, cas.outcome, self._with_key_of(cas, [old, TOMBSTONE]))
            case _:
                yield from cas.rows

    def _with_key_of(self, call: Call, value: object) -> object:
        """Return a value in the declared form. The key of an `Access` will not do, because it is no longer JSON."""
        assert self._info.semantics is not None, "only a declaration gives a data type"
        if not self._info.semantics.is_keyed:
            return value
        key, _ = call.result if call.verb == "read" else call.invoked.value
        return [key, value]


def _by_effect(info: RunInfo, access: Access) -> Access:
    return replace(access, call=by_effect(info, access.call)) if access.verb == "delete" else access


def _is_miss(access: Access) -> bool:
    if access.verb == "delete":
        return access.call.outcome == "fail" and access.call.error == MISSING
    return access.is_empty and access.answer is None


def _writes_null(access: Access) -> bool:
    return access.verb in ("write", "cas") and access.written is None


# Records.


class _RecordsAsRegisters(Semantics, frozen=True):
    """Checks judge these objects as registers, but still report them as records."""

    @property
    def key_noun(self) -> str:
        return RECORD_NOUN


def _rows_of_records(recording: Recording) -> Iterator[Operation]:
    records = records_of(recording)
    unjudged = unjudged_records(recording)
    for record in records.by_name.values():
        if record.key is not None and record not in unjudged:
            yield from _reads_of_record(recording.info, records, record)
            yield from _writes_of_record(recording.info, record)


def _reads_of_record(info: RunInfo, records: RecordIndex, record: RecordHistory) -> Iterator[Operation]:
    created_index = _created_index(records, record)
    for call in record.calls:
        if call.verb == "read" and call.outcome != "ok":
            yield from (replace(row, value=[record.key, None]) for row in call.rows)
        elif call.verb == "read" or _is_missed_update(record, call):
            value = value_found(records, record, call)
            if value is None and record.may_be_deleted_by(call):
                if call.invoked.index < created_index:
                    continue
                value = TOMBSTONE
            yield from _as_read(info, call, [record.key, None], [record.key, value])


def _created_index(records: RecordIndex, record: RecordHistory) -> int:
    """Return the row by which a record has certainly existed. After a deferred create, only a read can show that."""
    if not any(call.is_deferred for call in record.creates):
        return BEFORE_FIRST_ROW  # Clients use a record only after its create.
    reads = (call for call in record.calls if call.verb == "read" and value_found(records, record, call) is not None)
    return min((read.last.index for read in reads), default=END_OF_TIME)


def _is_missed_update(record: RecordHistory, call: Call) -> bool:
    """Return whether a call is an update that found nothing, before any delete could have removed its record."""
    return call.verb == "update" and call.error == MISSING and not record.may_be_deleted_by(call)


def value_found(records: RecordIndex, record: RecordHistory, read: Call) -> object:
    """Return what a read has found of its record, or None for a miss (rule 2)."""
    value = read.result[1] if read.outcome == "ok" else None
    owner = records.owner_of(value)
    if owner is None or owner is record:
        return value
    is_earlier_holder = owner.may_be_deleted_by(read) and owner.creates_by_id.keys() & record.creates_by_id.keys()
    return None if record.may_be_deleted_by(read) or is_earlier_holder else value


def _writes_of_record(info: RunInfo, record: RecordHistory) -> Iterator[Operation]:
    """Apply rules 3 and 4, and write the tombstone."""
    for value, all_attempts in record.attempts.items():
        attempts = [call for call in all_attempts if not _is_missed_update(record, call)]
        if not attempts:
            continue
        deciding = min(attempts, key=lambda call: (OUTCOMES_BY_EFFECT.index(call.outcome), call.last.index))
        if deciding.outcome == "ok" and any(call.is_deferred for call in attempts):  # A repeat may get 200 at once.
            deciding = replace(deciding, completed=replace(deciding.last, deferred=True))
        outcome = _outcome_of_write(info, record, deciding, attempts)
        yield from _as_write(attempts[0], deciding, outcome, [record.key, value])
    if record.delete:
        yield from _as_write(record.delete, record.delete, record.delete.outcome, [record.key, TOMBSTONE])


def _outcome_of_write(info: RunInfo, record: RecordHistory, deciding: Call, attempts: list[Call]) -> Outcome:
    """Apply rule 3."""
    if deciding.outcome == "ok":
        return "info" if record.may_be_deleted_by(deciding) else "ok"
    if any(call.verb == "update" and call.error == MISSING for call in attempts):
        return "info"
    if any(call.verb == "update" and may_be_rejected_repeat(info, call) for call in attempts):
        return "info"
    if any(map(is_conflict, attempts)) and record.reads_of(deciding.invoked.value[1]):
        return "info"
    return deciding.outcome


def may_be_rejected_repeat(info: RunInfo, write: Call) -> bool:
    """Return whether the service may have said no to a proxy's repeat of a create or update that has taken effect.

    A rate limit or a node that is down is no such rejection.
    """
    return write.verb in info.service.retried_puts and write.error in REJECTIONS


# The rows of a register.


def _as_read(info: RunInfo, call: Call, argument: object, result: object) -> Iterator[Operation]:
    """Yield the rows of a call as those of a successful read."""
    verbs = info.semantics.verbs if info.semantics else {}
    names = [name for name in (call.invoked.f, *verbs) if info.verb_of(name) == "read"]
    for name in names[:1]:  # Without any operation that reads, nothing is compared.
        yield replace(call.invoked, f=name, value=argument)
        yield replace(call.last, f=name, type="ok", value=result, error=None, status=0, refused=False)


def _as_write(first: Call, last: Call, outcome: Outcome, argument: object) -> Iterator[Operation]:
    """Yield the rows of one write, from the request of the `first` attempt to the response of the `last`."""
    # The client of the first attempt may have sent other operations since, so several attempts get a process apart.
    process = first.invoked.process if first is last else -1 - first.invoked.index
    yield replace(first.invoked, value=argument, process=process)
    if last.completed:
        yield replace(last.completed, type=outcome, value=argument, process=process)
