"""Says where to look for the bug of a finding: the deciding statements, the commits that lasted, and stack traces.

No line of code is inferred. A trace was logged in a trial of the finding, or after a reset at the very same message.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording, cached_per_recording
from chaosctl.analysis.history.request_flow import CLIENT, Hop
from chaosctl.applications.records.exploration import Finding, LoggedTrace, Statement
from chaosctl.applications.records.flow import trial_flow
from chaosctl.applications.records.trials import (
    MAX_TRIAL_MESSAGES,
    ResetTried,
    StackFrame,
    StackTrace,
    Trial,
    TrialEnded,
    UsualMessage,
    WarmedUp,
)
from chaosctl.applications.reference.behavior import is_among
from chaosctl.support.text import plural

MAX_STATEMENTS = 8
MAX_UNSENT = 3
MAX_TRACES = 3


def with_places(finding: Finding, recording: Recording, recordings: Sequence[Recording]) -> Finding:
    """Add to a finding where to look. `recording` has its trial, and `recordings` are all of the search."""
    trial = events_of(recording, TrialEnded)[finding.trial].trial
    hops = [step for step in trial_flow(recording, finding.trial, finding.subjects).steps if isinstance(step, Hop)]
    calls = [hop for hop in hops if not hop.is_answer and hop.sender != CLIENT]
    is_logged = len(hops) == len(set(trial.observation.messages))  # The log of a run that was killed may end early.
    usual = _usual_messages(trial, recording) if calls and is_logged else []
    crashed = trial.fault.get("target") if trial.fault.get("kind") == "crash" else None
    if usual and trial.fault.get("kind") == "crash":
        calls = _without_start(calls, usual)
    commits = _Commits(calls, usual, crashed)
    statements = [
        Statement(hop.sender, hop.receiver, hop.sql or hop.label, commits.note(hop)) for hop in _deciding(calls)
    ]
    return replace(
        finding,
        statements=statements + list(_unsent(calls, usual, finding.subjects, recording))[:MAX_UNSENT],
        commits=commits.sentence(has_retry=len(trial.answers) > 1),
        stacks=_stacks(trial, finding.faults, recordings),
    )


def _usual_messages(trial: Trial, recording: Recording) -> list[UsualMessage]:
    """Return none unless the trial has one request, with all its messages."""
    warm_ups = events_of(recording, WarmedUp)
    if trial.race or trial.fault.get("burst") or len(trial.observation.messages) >= MAX_TRIAL_MESSAGES or not warm_ups:
        return []
    return warm_ups[-1].warm_up.request(trial.requests[0]).messages


def _without_start(calls: list[Hop], usual: list[UsualMessage]) -> list[Hop]:
    """Leave out the unrelated messages after a crash, such as the migrations of a program that starts."""
    end = next((position + 1 for position, hop in enumerate(calls) if hop.is_hit), 0)
    related = [
        hop for hop in calls[end:] if hop.is_clue or _rank(hop) in (1, 2) or any(_is(hop, each) for each in usual)
    ]
    return calls[:end] + related


# Statements.


def _deciding(calls: list[Hop]) -> list[Hop]:
    """Return the message that the fault hit, and the most telling ones near it, in their order."""
    hit = next((position for position, hop in enumerate(calls) if hop.is_hit), 0)
    ranks: dict[int, int] = {}
    seen = set()
    for position, hop in enumerate(calls):
        kind = hop.sender, hop.receiver, hop.sql or hop.label, hop.attempt > 0, hop.is_repeated, hop.is_hit
        if kind not in seen and (rank := _rank(hop)) is not None:
            ranks[position] = rank
            seen.add(kind)
    ranks |= dict.fromkeys(_reads_before_hold(calls, hit), 0)
    kept = sorted(ranks, key=lambda position: (ranks[position], abs(position - hit)))[:MAX_STATEMENTS]
    return [calls[position] for position in sorted(kept)]


def _rank(hop: Hop) -> int | None:
    if hop.is_hit:
        return 0
    if (hop.is_deciding and not hop.attempt) or hop.label in ("ROLLBACK PREPARED", "XA ROLLBACK"):
        return 1
    if hop.is_deciding or (hop.is_clue and not hop.is_read):
        return 2
    is_step = hop.commits or not hop.sql or hop.label.startswith(("INSERT", "UPDATE", "DELETE"))
    return 3 if (is_step or hop.label.endswith("FOR UPDATE")) and not hop.attempt else None


def _reads_before_hold(calls: list[Hop], hit: int) -> Iterator[int]:
    """Yield for each request of a race the read that it may rely on: the last of the held table, or else of any."""
    if not (calls and (fault := calls[hit].fault) and "race" in fault.details):
        return
    reads = {position: hop.label.split()[1:2] for position, hop in enumerate(calls) if hop.is_read}  # With tables.
    before = [position for position in reads if position < hit]
    of_table = [position for position in before if reads[position] == calls[hit].label.split()[1:2]]
    for read in (of_table or before)[-1:]:
        yield read
        later = [position for position in reads if position > hit and reads[position] == reads[read]]
        yield from sorted(later, key=lambda position: calls[position].sql != calls[read].sql)[:1]


def _unsent(
    calls: list[Hop], usual: list[UsualMessage], subjects: list[str], recording: Recording
) -> Iterator[Statement]:
    """Yield the usual writes to the wrong tables and stubs that no attempt has sent."""
    for message in usual:
        is_wrong = any(is_among(subject, [*message.writes, message.dest]) for subject in subjects)
        if is_wrong and message.nth == 1 and not message.is_answer and not any(_is(hop, message) for hop in calls):
            texts = _texts_by_label(recording).get(message.label, ())
            yield Statement(
                message.source, message.dest, min(texts) if len(texts) == 1 else message.label, "never sent"
            )


@cached_per_recording
def _texts_by_label(recording: Recording) -> dict[str, set[str]]:
    texts = defaultdict(set)
    for row in recording.messages():
        if row.sql:
            texts[row.type].add(row.sql)
    return texts


def _is(hop: Hop, usual: UsualMessage) -> bool:
    return (hop.sender, hop.receiver) == (usual.source, usual.dest) and fnmatchcase(hop.label, usual.label)


class _Commits:
    """Gives the commits of SQL in the first attempt the numbers that they have without a fault."""

    def __init__(self, calls: list[Hop], usual: list[UsualMessage], crashed: str | None) -> None:
        self._usual = [each for each in usual if each.commits and each.is_sql and not each.is_answer]
        self._sent = [hop for hop in calls if hop.commits and hop.sql and not hop.attempt]
        self._numbers: dict[int, int] = {}  # By the ID of the message.
        free = dict(enumerate(self._usual, 1))
        hit_id = next((hop.id for hop in calls if hop.is_hit), math.inf)
        for hop in self._sent:
            if hop.sender == crashed and hop.id > hit_id:  # A new process may send the same for another reason.
                continue
            if number := next((number for number, each in free.items() if _is(hop, each)), 0):
                self._numbers[hop.id] = number
                if hop.fate in ("confirmed", "empty"):  # Otherwise, the program may try it again.
                    del free[number]

    def note(self, hop: Hop) -> str:
        """Return what became of a message, such as "commit 1 of 3, lasted, fault at its answer"."""
        parts = ["retry"] if hop.attempt else []
        if hop.id in self._numbers:
            parts.append(f"commit {self._numbers[hop.id]} of {len(self._usual)}")
        if hop.is_hit:
            parts.append(
                "fault at its answer" if not hop.fault else "held" if hop.fault.kind == "delay" else "fault here"
            )
        words = {"lost": "did not arrive", "failed": "failed", "empty": "no row" if hop.sql else ""}
        if hop.commits:
            words |= {"confirmed": "lasted" if hop.sql else "confirmed", "unknown": "may have lasted"}
        return ", ".join(filter(None, [*parts, words.get(hop.fate)]))

    def sentence(self, *, has_retry: bool) -> str:
        """Return "" if there is nothing to count, or if the fate of a commit is not known."""
        if not self._usual or any(hop.fate == "unknown" for hop in self._sent):
            return ""
        lasted = Counter(self._numbers.get(hop.id, 0) for hop in self._sent if hop.fate in ("confirmed", "empty"))
        others, total = lasted.pop(0, 0), len(self._usual)
        which = f"{plural(len(lasted), 'commit')} {_ranges(sorted(lasted))}" if lasted else "no commit"
        further = f" The database also confirmed {count_text(others, 'further commit')}." if others else ""
        return f"{'Before the retry' if has_retry else 'In this trial'}, {which} of {total} lasted.{further}"


def _ranges(numbers: list[int]) -> str:
    """Return rising numbers as in "1 to 4 and 6"."""
    starts = [number for number in numbers if number - 1 not in numbers]
    ends = [number for number in numbers if number + 1 not in numbers]
    return " and ".join(
        f"{start} to {end}" if end > start else str(start) for start, end in zip(starts, ends, strict=True)
    )


# Stack traces.


def _stacks(trial: Trial, names: list[str], recordings: Sequence[Recording]) -> list[LoggedTrace]:
    """Return the different traces of a finding whose trials have these names. Later ones leave out known callers."""
    trials = [event.trial for each in recordings for event in events_of(each, TrialEnded)]
    trials += [event.trial for each in recordings for event in events_of(each, ResetTried)]
    logged: list[LoggedTrace] = []
    known: set[StackFrame] = set()
    for trace, occasion in _traces(trial, names, [each for each in trials if not each.not_injected_reason]):
        if new := [position for position, frame in enumerate(trace.frames) if frame not in known]:
            logged.append(LoggedTrace(trace.service, trace.error, trace.frames[: new[-1] + 1], occasion))
            known.update(trace.frames)
    return logged[:MAX_TRACES]


def _traces(trial: Trial, names: list[str], others: list[Trial]) -> Iterator[tuple[StackTrace, str]]:
    """Yield each trace with its occasion, the nearest to the fault first."""
    for other in others:
        if other.fault == trial.reset_for_stacks:
            yield from ((trace, "after a reset at the same message") for trace in _at_fault(other))
    yield from ((trace, "in this trial") for trace in _at_fault(trial) + trial.stacks.first_attempt)
    yield from ((trace, "during the retry") for trace in trial.stacks.retries)
    for other in others:
        if other.name in names and other.fault.get("kind") == "reset":
            yield from ((trace, "in another trial of this finding") for trace in _at_fault(other))


def _at_fault(trial: Trial) -> list[StackTrace]:
    """Return the first trace of the program whose message was hit, if any."""
    when = trial.fault.get("when", {})
    return [trace for trace in trial.stacks.first_attempt if trace.service in (when.get("from"), when.get("to"))][:1]
