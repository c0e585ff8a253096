"""The check `fields-kept`. `facts/records/record_fields.py` has the exact rule."""

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import caller_name, client_evidence, count_text, key_name, operation_evidence
from chaosctl.analysis.checks.needs import Succeeded
from chaosctl.analysis.facts.data.values import to_json
from chaosctl.analysis.facts.records.record_fields import WrongField, compared_reads, field_roles, wrong_fields
from chaosctl.analysis.findings.advice import not_applicable, too_few_operations
from chaosctl.analysis.findings.result import Anomaly, CheckResult, Damage, Evidence, Rank, passed, violated
from chaosctl.experiment.suggestions import join_names
from chaosctl.recording.calls import Call
from chaosctl.recording.record_fields import ChangedField, FieldRole
from chaosctl.recording.recording import Recording
from chaosctl.support.grouping import first_of_each, grouped


class FurtherFields:
    """Records have a field to compare, beside the one that the read extracts."""

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        if _compared_names(recording):
            return None
        return not_applicable(recording, "No read returned a further field of a record as its create had sent it.")


class FieldsKept(Check):
    """Each field of a record has the value that the last write with this field has sent.

    A field is compared if the read after the preflight's create returns it as it was sent, so those that the service
    makes or formats are not. A PUT that omits a field ends its comparison in that record, and a PATCH does not. If
    writes are concurrent, indeterminate or deferred, the value of any that may have been the last one is right.

    The usual causes of a violation are a migration that damages a column, and an update that resets what it omits.
    """

    violation = "a field lost its written value"
    anomaly = Anomaly("field changed", is_main=False)
    rank = Rank.DATA
    timing = Timing.GLOBAL_ORDER
    is_decided_by_prefix = True
    needs = (FurtherFields(), Succeeded("read"))

    def judge(self, recording: Recording) -> CheckResult:
        record_count = len({record for record, _read in compared_reads(recording)})
        if wrong := wrong_fields(recording):
            return _report(recording, wrong, record_count)
        if not record_count:
            return too_few_operations(recording, "No read found its record.")
        names = join_names(_compared_names(recording))
        return passed(f"Reads of {count_text(record_count, 'record')} returned {names} as sent.", records=record_count)


def _compared_names(recording: Recording) -> list[str]:
    return [name for name, role in field_roles(recording).items() if role.is_compared]


def _report(recording: Recording, wrong: list[WrongField], record_count: int) -> CheckResult:
    by_name = grouped(wrong, lambda each: each.field.name)
    damages = [_damage(cases, record_count) for cases in by_name.values()]
    first = wrong[0]
    name = key_name(first.read, first.record.key)
    why = f"A read of {name} returned {_difference(first.field)}."
    if first.read.verb == "list":
        why = f"A list returned {name} with {_difference(first.field)}."
    counts = {"records": record_count, "wrong": len({each.record for each in wrong})}
    finding = violated(why, *_evidence(recording, first), **counts).about("record", first.record.key)
    return finding.with_damage(*damages).with_advice(_advice(recording, list(by_name)))


def _damage(cases: list[WrongField], record_count: int) -> Damage:
    """Count the records in which one field was wrong."""
    firsts = first_of_each(cases, lambda each: each.record).values()
    field = cases[0].field
    wrong = _difference(field)
    if any((each.field.sent, each.field.found) != (field.sent, field.found) for each in firsts):
        wrong = f"a wrong {field.name}, such as {field.found or 'none'} instead of {field.sent}"
    times_ns = (each.read.ended_ns for each in firsts)
    return Damage.of_cases(times_ns, "record", f"with {wrong}", out_of=record_count, predicate=f"had {wrong}")


def _difference(field: ChangedField) -> str:
    found = f"no {field.name}" if field.found is None else f"{field.name} {field.found}"
    return f"{found} instead of {field.sent}"


def _evidence(recording: Recording, wrong: WrongField) -> list[Evidence]:
    """Cite the write that has sent the field, a later update that omits it, and the read."""
    record, read, field = wrong
    name = key_name(read, record.key)
    is_listed = read.verb == "list"
    shown = _main_attempt(record.creates if is_listed else record.attempts[read.result[1]])
    is_omitted = field_roles(recording)[field.name] is FieldRole.KEPT
    sender = _main_attempt(record.creates) if is_omitted else shown
    sent = f"{caller_name(sender)} {sender.verb}d {name} with {field.name} {field.sent}"
    evidence = [client_evidence(sender.invoked, sent)]
    if sender is not shown:
        # Reports show only the operations of the first and the last piece.
        evidence = [replace(evidence[0], operations=(sender.invoked.index, shown.invoked.index))]
        evidence.append(client_evidence(shown.invoked, f"{caller_name(shown)} updated it without {field.name}"))
    found = f"without {field.name}" if field.found is None else f"with {field.name} {field.found}"
    return [
        *evidence,
        operation_evidence(read.last, f"{read.node} {'listed' if is_listed else 'returned'} {name} {found}"),
    ]


def _main_attempt(attempts: list[Call]) -> Call:
    return next((call for call in attempts if call.outcome == "ok"), attempts[0])


def _advice(recording: Recording, names: list[str]) -> str:
    ignored = [name for name, role in field_roles(recording).items() if role is FieldRole.IGNORED]
    return f"If that is by design, give `read` ignore = [{', '.join(map(to_json, [*ignored, *names]))}]."
