"""The result of a check whose history has a value that does not fit the declaration of its workload."""

from chaosctl.analysis.checks.evidence import operation_evidence, value_text
from chaosctl.analysis.facts.data.decoding import READING_VERBS, decoded_history
from chaosctl.analysis.facts.data.tombstones import as_registers
from chaosctl.analysis.facts.data.undeclared import declaration_of
from chaosctl.analysis.findings.result import CheckResult, untested
from chaosctl.recording.recording import Recording


def why_undecodable(recording: Recording) -> CheckResult | None:
    """Return an unknown result that cites the first such call, or None if all calls could be decoded."""
    calls = decoded_history(as_registers(recording)).undecodable
    if not calls:
        return None
    call = calls[0]
    has_result = call.verb in READING_VERBS and call.outcome == "ok"
    part, row = ("result", call.last) if has_result else ("argument", call.invoked)
    semantics = declaration_of(recording)
    keys = "with keys, whose values are [key, value]" if semantics.is_keyed else "without keys"
    found = f"{row.f} has the {part} {value_text(row.value)}"
    why = f"The operation {found}, which does not fit `{call.verb}` of a {semantics.data_type} {keys}."
    result = untested(why, operation_evidence(row, found))
    return result.with_advice("Correct the `semantics` of the workload.")


def why_ambiguous(recording: Recording) -> CheckResult | None:
    """Return an unknown result that cites the first dequeue of null with two possible meanings, if there is one."""
    calls = decoded_history(recording).ambiguous
    if not calls:
        return None
    why = "A dequeue returned null, which may be a message of null, or mean that the queue was empty."
    result = untested(why, operation_evidence(calls[0].last, "the dequeue returned null"))
    return result.with_advice("Enqueue any message but null, or record a dequeue of nothing as a failure.")
