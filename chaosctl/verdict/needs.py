"""Whether a recording has what a check needs. `Check.needs` describes the notation.

A need is a kind, and for some kinds a list of alternatives: "ok:read|txn" is met if a read or a txn succeeded.
"""

from chaosctl.history.events import was_emitted
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import not_applicable, too_few, unmatched_answers
from chaosctl.verdict.result import CheckResult


def missing_need(recording: Recording, needs: tuple[str, ...]) -> CheckResult | None:
    """Return an untested result if the recording lacks something that a check needs."""
    for need in needs:
        kind, _, names = need.partition(":")
        why = _why_missing(recording, kind, names.split("|"))
        if not why:
            continue
        # A longer run brings more operations, and more events of a pattern. It cannot bring these.
        if kind in ("messages", "quorum") or (kind == "events" and not recording.info.pattern):
            return not_applicable(recording, why)
        return too_few(recording, why)
    return None


def _why_missing(recording: Recording, kind: str, names: list[str]) -> str:
    """Explain that one of `Check.needs` is not met, or return "" if it is. Any one of `names` is enough."""
    operations = recording.operations
    match kind:
        case "operations":
            why = "" if operations else "Clients sent no operations."
        case "f":
            was_sent = any(row.f in names for row in operations)
            why = "" if was_sent else f"Clients sent no {' or '.join(names)}."
        case "ok":
            has_succeeded = any(row.type == "ok" and row.f in names for row in operations)
            why = "" if has_succeeded else f"No {' or '.join(names)} succeeded{unmatched_answers(recording)}."
        case "events":
            quoted = " or ".join(f'"{name}"' for name in names)
            why = "" if was_emitted(recording, *names) else f"No node reported the event {quoted}."
        case "messages":
            why = "The run kept no messages." if next(recording.messages(), None) is None else ""
        case "quorum":
            why = "The pattern declares no quorum." if recording.info.quorum is None else ""
        case "complete":
            why = "" if recording.complete else "The recording is incomplete, so this check has no result."
        case _:
            raise KeyError(kind)
    return why
