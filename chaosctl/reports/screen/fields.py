"""The notes on the fields of records.

Compared  the fields note and sku; quantity until an update; not currency
Advice    If that is by design, give `read` ignore = ["quantity"].
"""

from chaosctl.analysis.checks import FIELDS_KEPT
from chaosctl.analysis.facts.records.record_fields import field_roles
from chaosctl.experiment.suggestions import join_names
from chaosctl.recording.files.verdict_document import Verdict, VerdictDocument
from chaosctl.recording.record_fields import FieldRole
from chaosctl.recording.recording import Recording
from chaosctl.support.text import plural


def compared_fields(recording: Recording, verdict: VerdictDocument) -> str:
    """Return which fields of the create a pass is about, and which not. It is "" for any other workload or verdict."""
    roles = field_roles(recording)
    if verdict.verdict is not Verdict.PASS or not roles or not verdict.checks:
        return ""
    whole, partly, left_out = [], [], []
    for name, role in roles.items():
        if role.ends_with_update:
            partly.append(name)
        elif role.is_compared or role is FieldRole.VALUE:
            whole.append(name)
        else:
            left_out.append(name)
    parts = [f"the {plural(len(whole), 'field')} {join_names(whole)}" if whole else "the value"]
    if partly:
        parts.append(f"{join_names(partly)} until an update")
    if left_out:
        parts.append(f"not {join_names(left_out)}")
    return "; ".join(parts)


def advice_on_fields(verdict: VerdictDocument) -> str:
    """Return how to leave out the fields that have changed, or "" if none has."""
    check = verdict.checks.get(FIELDS_KEPT)
    return check.advice if check and check.result is Verdict.FAIL else ""
