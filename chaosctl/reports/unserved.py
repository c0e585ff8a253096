"""Tells why operations were not served: the main reason on the first screen, and all of them in the report.

    Unserved: 142 of 160 gave up after `request_timeout`, 400 ms, a default.

Availability has two values that a reader looks at, and they count different operations. That of the whole run leaves
out the grace period, and only that during faults counts an answer that had to wait for the end of its fault.
"""

from math import isclose
from typing import NamedTuple

from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import ALL, FAULTS, PhaseName
from chaosctl.analysis.metrics.unserved import UnservedReason, unserved_reasons
from chaosctl.reports.formatting import format_rounded
from chaosctl.support.text import printable

NOTABLE_SHARE = 0.005
"""If availability lacks less than this and meets its thresholds, the first screen has no room for the reason."""

MIN_NOTABLE_COUNT = 5
"""Fewer operations do not displace anything from the first screen, whose diagram or timeline shows them already."""

MAX_QUOTE_CHARS = 70
"""Keeps the main reason within two rows of the first screen."""


MULTIPLES = {1: "", 2: "twice ", 3: "3 times "}

HEADINGS = ("Operations", "Share", "Reason")


class MainReason(NamedTuple):
    """The reason that cost the most availability, as a sentence."""

    text: str
    is_minor: bool
    """Whether it should get only the room that is left over."""


class UnservedTable(NamedTuple):
    """All reasons of one phase."""

    title: str
    rows: list[tuple[str, str, str]]
    """The number of operations, the availability that they cost, and the reason."""


def reasons_by_phase(run: StoredRun) -> dict[PhaseName, list[UnservedReason]]:
    """Return the reasons for the whole run and during faults, if the run has measured its availability."""
    if not run.metrics or "availability" not in run.metrics or run.recording.info.is_counterexample:
        return {}
    return {phase: reasons for phase in (ALL, FAULTS) if (reasons := unserved_reasons(run.recording, phase))}


def main_reason(run: StoredRun) -> MainReason | None:
    """Return what the first screen says, or None if availability is not visibly short."""
    by_phase = reasons_by_phase(run)
    thresholds = run.verdict.thresholds if run.verdict else []
    missed = [each for each in thresholds if each.metric == "availability" and each.result == "fail"]
    short = [phase for phase, reasons in by_phase.items() if missed or _share(reasons) >= NOTABLE_SHARE]
    if not short:
        return None

    # The whole run includes what failed during faults, except for the answers that waited for their end.
    is_about_faults = FAULTS in short and (
        by_phase[FAULTS][0].kind == "after-fault" or any(threshold.phase == FAULTS for threshold in missed)
    )
    phase = FAULTS if is_about_faults else short[0]
    reasons = by_phase[phase]
    main = reasons[0]
    count = f"{main.operations} of {_count(reasons)}"
    is_closed_loop = run.recording.info.is_closed_loop
    if is_closed_loop and len(reasons) > 1:  # A few hangs may outweigh thousands of refusals.
        count += f", with {format_rounded(main.share / _share(reasons), 'share')} of the lost time,"
    is_minor = _count(reasons) < MIN_NOTABLE_COUNT and not (missed or is_closed_loop)
    return MainReason(f"{_title(phase)}: {count} {_predicate(main, MAX_QUOTE_CHARS)}.", is_minor)


def unserved_tables(run: StoredRun) -> list[UnservedTable]:
    """Return a table for the whole run, and one for the faults unless it has the same counts."""
    whole = "the clients' time" if run.recording.info.is_closed_loop else "all operations"
    tables: list[UnservedTable] = []
    for phase, reasons in reasons_by_phase(run).items():
        rows = [(str(reason.operations), _share_text(reason.share), _in_full(reason)) for reason in reasons]
        if not tables or {row[::2] for row in rows} != {row[::2] for row in tables[0].rows}:
            share = _share_text(_share(reasons))
            title = f"{_title(phase)}: {_count(reasons)}, or {share} of {whole}{' then' if phase == FAULTS else ''}"
            tables.append(UnservedTable(title, rows))
    return tables


def _title(phase: PhaseName) -> str:
    return "Unserved during faults" if phase == FAULTS else "Unserved"


def _count(reasons: list[UnservedReason]) -> int:
    return sum(reason.operations for reason in reasons)


def _share(reasons: list[UnservedReason]) -> float:
    return sum(reason.share for reason in reasons)


def _in_full(reason: UnservedReason) -> str:
    return _predicate(reason) + (f": {_quote(reason)}" if reason.kind == "timer" and reason.option else "")


def _predicate(reason: UnservedReason, limit: int = 400) -> str:
    """Return what happened to the operations, in words that follow their number."""
    were = "was" if reason.operations == 1 else "were"
    quote = _quote(reason, limit)
    return {
        "timer": f"gave up after {_time(reason)}" if reason.option else f"gave up after a node's timeout: {quote}",
        "client-timeout": f"got no answer within {_time(reason)}",
        "no-connection": "got no connection to a node",
        "connection-broken": "lost the connection before the answer",
        "not-sent": f"{were} not sent: {printable(reason.text, limit)}",
        "refused": f"{were} refused with {'errors ' * reason.has_other_texts}{quote}",
        "error": f"ended in {'errors' if reason.has_other_texts else 'the error'} {quote}",
        "after-fault": "got an answer only after the fault had ended",
    }[reason.kind]


def _quote(reason: UnservedReason, limit: int = 400) -> str:
    return f'{"such as " * reason.has_other_texts}"{printable(reason.text, limit)}"'


def _time(reason: UnservedReason) -> str:
    """Return "`retry`, 100 ms, a default", and before it how long the wait was, if that differs."""
    waited_s = reason.seconds or 0.0
    value_s = waited_s if reason.option_seconds is None else reason.option_seconds
    setting = f"`{printable(reason.option)}`, {_duration(value_s)}{', a default' * reason.is_default}"
    for factor, words in MULTIPLES.items():
        if isclose(waited_s, factor * value_s):
            return words + setting
    return f"{_duration(waited_s)}, which follows from {setting}"


def _duration(seconds: float) -> str:
    return f"{seconds:g} s" if seconds >= 1 else f"{seconds * 1000:g} ms"


def _share_text(share: float) -> str:
    return f"{100 * share:.1f} %" if share >= 0.001 else "< 0.1 %"
