"""Decides whether a recording has what a check needs, before the check runs. If not, its result is unknown.

This keeps a check from passing because it had nothing to look at. Each check lists its needs in `Check.needs`. A need
is a kind, and for some kinds a list of alternatives: "ok:read|txn" is met if a read or a txn succeeded.
"""

from enum import StrEnum
from typing import NamedTuple, Self

from chaosctl.analysis.history.events import was_emitted
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import not_applicable, too_few_operations, unmatched_answers_clause
from chaosctl.analysis.verdict.result import CheckResult


class NeedKind(StrEnum):
    """What a check can ask of a recording. The value is the word before the colon. `f` is an operation's name."""

    ANY_OPERATION = "operations"
    SENT_OPERATION = "f"
    SUCCESSFUL_OPERATION = "ok"
    EVENT = "events"
    MESSAGES = "messages"
    QUORUM = "quorum"
    COMPLETE_RUN = "complete"


class Need(NamedTuple):
    """One entry of `Check.needs`."""

    kind: NeedKind
    names: tuple[str, ...]
    """The operations or events, for the kinds that name some. Any one of them is enough."""

    @classmethod
    def parse(cls, notation: str) -> Self:
        """Parse an entry such as "ok:read|txn". Raises ValueError if its kind is unknown."""
        kind, _, names = notation.partition(":")
        return cls(NeedKind(kind), tuple(names.split("|")))


def check_needs(recording: Recording, needs: tuple[str, ...]) -> CheckResult | None:
    """Return an untested result for the first need that the recording does not meet, or None if it meets all."""
    for need in map(Need.parse, needs):
        why = _why_missing(recording, need)
        if why is None:
            continue
        if _longer_run_may_meet(recording, need):
            return too_few_operations(recording, why)
        return not_applicable(recording, why)
    return None


def _why_missing(recording: Recording, need: Need) -> str | None:
    """Explain why a need is not met, or return None if it is."""
    operations = recording.operations
    alternatives = " or ".join(need.names)
    why = None
    match need.kind:
        case NeedKind.ANY_OPERATION if not operations:
            why = "Clients sent no operations."
        case NeedKind.SENT_OPERATION if not any(row.f in need.names for row in operations):
            why = f"Clients sent no {alternatives}."
        case NeedKind.SUCCESSFUL_OPERATION if not any(row.type == "ok" and row.f in need.names for row in operations):
            why = f"No {alternatives} succeeded{unmatched_answers_clause(recording)}."
        case NeedKind.EVENT if not was_emitted(recording, *need.names):
            quoted = " or ".join(f'"{name}"' for name in need.names)
            why = f"No node reported the event {quoted}."
        case NeedKind.MESSAGES if next(recording.messages(), None) is None:
            why = "The run kept no messages."
        case NeedKind.QUORUM if recording.info.quorum is None:
            why = "The pattern declares no quorum."
        case NeedKind.COMPLETE_RUN if not recording.complete:
            why = "The recording is incomplete, so this check has no result."
    return why


def _longer_run_may_meet(recording: Recording, need: Need) -> bool:
    """Return whether to advise a longer run. Otherwise the advice is to remove the check.

    In a longer run, clients send more operations and a built-in pattern reports more events. A user's system may not
    report the event at all. No length of run adds a message log or a quorum.
    """
    if need.kind is NeedKind.EVENT:
        return bool(recording.info.pattern)
    return need.kind not in (NeedKind.MESSAGES, NeedKind.QUORUM)
