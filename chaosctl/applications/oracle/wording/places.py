"""Where should the user look for the bug? At the deciding statements, the commits that lasted, and the stack traces.

A trial may have hundreds of messages, each of which is a `Hop` here. A finding shows only a few, with notes such as
"commit 1 of 3, fault at its answer, lasted". A commit has *lasted* if the database has carried it out, whether or not
its answer arrived. A statement is *deciding* if it commits a write to the wrong data, or is the last commit before the
fault. It is a *clue* if it writes that data, or is the first of its kind to read that data.

chaosctl never guesses a line of code. Each stack trace was logged by the program, either in a trial of the finding or
after a reset at the very same message.

A call `is_hit` if the fault met it or its answer, and has a `fault` only in the first case. Its `attempt` is 0 until
the client retries. Its `fate` is what the receiver did with it, where "empty" is a success that found no row.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from enum import IntEnum
from fnmatch import fnmatchcase

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording, cached_per_recording
from chaosctl.analysis.history.request_flow import CLIENT, Hop
from chaosctl.applications.experiment.trials import DelayTrial, FailoverTrial, HoldTrial, RaceTrial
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
from chaosctl.faults.network.labelled import has_label
from chaosctl.support.text import plural

MAX_STATEMENTS = 8
MAX_UNSENT = 3
MAX_TRACES = 3


class _Relevance(IntEnum):
    """Why a message is worth showing. If there are too many messages, those with the lowest values are kept."""

    AT_FAULT = 0
    DECIDING = 1
    RELATED = 2
    OTHER_STEP = 3


def with_places(finding: Finding, recording: Recording, recordings: Sequence[Recording]) -> Finding:
    """Return the finding with its statements, commits and stack traces filled in.

    `recording` is the run that has the finding's trial, and `recordings` are all runs of the search.
    """
    trial = events_of(recording, TrialEnded)[finding.trial].trial
    hops = [step for step in trial_flow(recording, finding.trial, finding.subjects).steps if isinstance(step, Hop)]
    calls = [hop for hop in hops if not hop.is_answer and hop.sender != CLIENT]
    is_log_complete = len(hops) == len(set(trial.observation.messages))  # The log of a killed run may end early.
    expected = _expected_messages(trial, recording) if calls and is_log_complete else []
    if expected and trial.fault.is_crash:
        calls = _without_startup(calls, expected)

    commits = _Commits(calls, expected, trial)
    sent = [
        Statement(hop.sender, hop.receiver, hop.sql or hop.label, commits.note(hop))
        for hop in _calls_to_show(calls, trial)
    ]
    unsent = list(_unsent(calls, expected, finding.subjects, recording))
    return replace(
        finding,
        statements=sent + unsent[:MAX_UNSENT],
        commits=commits.sentence(has_retry=len(trial.answers) > 1),
        stacks=_stacks(trial, finding.faults, recordings),
    )


def _expected_messages(trial: Trial, recording: Recording) -> list[UsualMessage]:
    """Return the messages of the request without a fault, or none if the trial cannot be compared with them."""
    warm_ups = events_of(recording, WarmedUp)
    has_several_requests = trial.race or trial.fault.is_burst
    is_truncated = len(trial.observation.messages) >= MAX_TRIAL_MESSAGES
    if has_several_requests or is_truncated or not warm_ups:
        return []
    return warm_ups[-1].warm_up.request(trial.requests[0]).messages


def _without_startup(calls: list[Hop], expected: list[UsualMessage]) -> list[Hop]:
    """Return the calls without the unrelated ones after a crash, such as the migrations of a program that starts."""
    after_crash = next((position + 1 for position, hop in enumerate(calls) if hop.is_hit), 0)
    kept = calls[:after_crash]
    for hop in calls[after_crash:]:
        is_relevant = hop.is_clue or _relevance(hop) in (_Relevance.DECIDING, _Relevance.RELATED)
        if is_relevant or any(_matches(hop, message) for message in expected):
            kept.append(hop)
    return kept


# Statements.


def _calls_to_show(calls: list[Hop], trial: Trial) -> list[Hop]:
    """Return the message that the fault hit, and the most relevant ones near it, in their order and without repeats."""
    if not calls:
        return []
    hit = next((position for position, hop in enumerate(calls) if hop.is_hit), 0)
    relevance_at: dict[int, _Relevance] = {}
    seen = set()
    for position, hop in enumerate(calls):
        # A statement is shown again if it comes in a retry of the client or the program, or if the fault hits it.
        identity = hop.sender, hop.receiver, hop.sql or hop.label, hop.attempt > 0, hop.is_repeated, hop.is_hit
        relevance = _relevance(hop)
        if relevance is not None and identity not in seen:
            relevance_at[position] = relevance
            seen.add(identity)
    if isinstance(trial.fault, RaceTrial) and calls[hit].fault:  # The race held the call itself, and not its answer.
        relevance_at |= dict.fromkeys(_racing_reads(calls, hit), _Relevance.AT_FAULT)
    best_first = sorted(relevance_at, key=lambda position: (relevance_at[position], abs(position - hit)))
    return [calls[position] for position in sorted(best_first[:MAX_STATEMENTS])]


def _relevance(hop: Hop) -> _Relevance | None:
    if hop.is_hit:
        return _Relevance.AT_FAULT
    is_first_attempt = not hop.attempt
    rolls_back_branch = hop.label in ("ROLLBACK PREPARED", "XA ROLLBACK")  # Of a two-phase commit.
    if rolls_back_branch or (hop.is_deciding and is_first_attempt):
        return _Relevance.DECIDING
    if hop.is_deciding or (hop.is_clue and not hop.is_read):
        return _Relevance.RELATED
    writes_or_locks = hop.label.startswith(("INSERT", "UPDATE", "DELETE")) or hop.label.endswith("FOR UPDATE")
    may_change_data = writes_or_locks or hop.commits or not hop.sql  # Outside SQL, any call counts.
    if may_change_data and is_first_attempt:
        return _Relevance.OTHER_STEP
    return None


def _racing_reads(calls: list[Hop], hit: int) -> Iterator[int]:
    """Yield for each request of a race the position of the read on which its write probably relies.

    `hit` is the position of the held write. For the held request, we take its last read of the table that it writes, or
    else its last read of any table. For the other request, we look for the same read after the held write.
    """
    earlier_reads = [position for position in range(hit) if calls[position].is_read]
    if not earlier_reads:
        return
    of_held_table = _reads_of(_table_of(calls[hit]), calls, range(hit))
    held_read = of_held_table[-1] if of_held_table else earlier_reads[-1]
    yield held_read

    later_reads = _reads_of(_table_of(calls[held_read]), calls, range(hit + 1, len(calls)))
    with_same_sql = [position for position in later_reads if calls[position].sql == calls[held_read].sql]
    if with_same_sql:
        yield with_same_sql[0]
    elif later_reads:
        yield later_reads[0]


def _reads_of(table: str, calls: list[Hop], positions: range) -> list[int]:
    """Return those of the positions at which a call reads this table."""
    return [position for position in positions if calls[position].is_read and _table_of(calls[position]) == table]


def _table_of(hop: Hop) -> str:
    """Return "orders" for the label "SELECT orders FOR UPDATE"."""
    words = hop.label.split()
    return words[1] if len(words) > 1 else ""


def _unsent(
    calls: list[Hop], expected: list[UsualMessage], subjects: list[str], recording: Recording
) -> Iterator[Statement]:
    """Yield the expected writes to the wrong tables and stubs that no attempt has sent."""
    for message in expected:
        if message.is_answer or message.nth != 1:  # A statement in a loop is listed once.
            continue
        writes_wrong_table = any(is_among(subject, [*message.writes, message.dest]) for subject in subjects)
        if writes_wrong_table and not any(_matches(hop, message) for hop in calls):
            # Different statements may share a label such as "UPDATE orders". We quote SQL only if there is just one.
            statements = list(_sql_by_label(recording).get(message.label, ()))
            text = statements[0] if len(statements) == 1 else message.label
            yield Statement(message.source, message.dest, text, "never sent")


@cached_per_recording
def _sql_by_label(recording: Recording) -> dict[str, set[str]]:
    texts = defaultdict(set)
    for row in recording.messages():
        if row.sql:
            texts[row.type].add(row.sql)
    return texts


def _matches(hop: Hop, expected: UsualMessage) -> bool:
    return (hop.sender, hop.receiver) == (expected.source, expected.dest) and fnmatchcase(hop.label, expected.label)


class _Commits:
    """Tells what became of the SQL commits of a trial's first attempt.

    Each commit gets the number that it has without a fault, so that a report can say "commit 2 of 3".
    """

    def __init__(self, calls: list[Hop], expected: list[UsualMessage], trial: Trial) -> None:
        self._trial = trial
        self._expected = [each for each in expected if each.commits and each.is_sql and not each.is_answer]
        self._sent = [hop for hop in calls if hop.commits and hop.sql and not hop.attempt]
        self._numbers = self._match_commits(calls)

    def _match_commits(self, calls: list[Hop]) -> dict[int, int]:
        """Return the number of each sent commit that matches an expected one, by the ID of its message."""
        fault = self._trial.fault
        hit_id = next((hop.id for hop in calls if hop.is_hit), math.inf)
        unmatched = dict(enumerate(self._expected, 1))
        numbers = {}
        for hop in self._sent:
            is_of_new_process = fault.is_crash and hop.sender == fault.failed_service and hop.id > hit_id
            if is_of_new_process:  # A restarted program may send the same statement for another reason.
                continue
            number = next((number for number, each in unmatched.items() if _matches(hop, each)), None)
            if number is None:
                continue
            numbers[hop.id] = number
            # Only a commit that has lasted uses its number up, because the program may try any other commit again.
            if hop.fate in ("confirmed", "empty"):
                del unmatched[number]
        return numbers

    def note(self, hop: Hop) -> str:
        """Return what became of a message, such as "commit 1 of 3, fault at its answer, lasted"."""
        parts = []
        if hop.attempt:
            parts.append("retry")
        if hop.id in self._numbers:
            parts.append(f"commit {self._numbers[hop.id]} of {len(self._expected)}")
        if hop.is_hit:
            parts.append(_fault_text(hop, self._trial))
        if fate := _fate_text(hop):
            parts.append(fate)
        return ", ".join(parts)

    def sentence(self, *, has_retry: bool) -> str:
        """Return which commits lasted, or "" if there is nothing to count or the fate of a commit is not known."""
        if not self._expected or any(hop.fate == "unknown" for hop in self._sent):
            return ""
        lasted = [hop for hop in self._sent if hop.fate in ("confirmed", "empty")]
        numbers = sorted(self._numbers[hop.id] for hop in lasted if hop.id in self._numbers)
        when = "Before the retry" if has_retry else "In this trial"
        which = f"{plural(len(numbers), 'commit')} {_ranges(numbers)}" if numbers else "no commit"
        sentence = f"{when}, {which} of {len(self._expected)} lasted."
        if unexpected_count := len(lasted) - len(numbers):
            sentence += f" The database also confirmed {count_text(unexpected_count, 'further commit')}."
        return sentence


def _fault_text(hop: Hop, trial: Trial) -> str:
    if not hop.fault:
        return "fault at its answer"
    # A failover holds only the message of its trigger. The failed replica may lose further messages.
    if isinstance(trial.fault, FailoverTrial):
        is_held = trial.active_failure != "crash" and has_label(hop.label, trial.fault.when.message)
    else:
        is_held = isinstance(trial.fault, DelayTrial | HoldTrial | RaceTrial)
    return "held" if is_held else "fault here"


def _fate_text(hop: Hop) -> str:
    texts = {"lost": "did not arrive", "failed": "failed"}
    if hop.sql:
        texts["empty"] = "no row"
    if hop.commits:
        texts["confirmed"] = "lasted" if hop.sql else "confirmed"
        texts["unknown"] = "may have lasted"
    return texts.get(hop.fate, "")


def _ranges(numbers: list[int]) -> str:
    """Return rising numbers as in "1 to 4 and 6"."""
    starts = [number for number in numbers if number - 1 not in numbers]
    ends = [number for number in numbers if number + 1 not in numbers]
    ranges = [f"{start} to {end}" if end > start else str(start) for start, end in zip(starts, ends, strict=True)]
    return " and ".join(ranges)


# Stack traces.


def _stacks(trial: Trial, names: list[str], recordings: Sequence[Recording]) -> list[LoggedTrace]:
    """Return the distinct stack traces of a finding, whose trials have these `names`.

    Each trace leaves out the outer frames that an earlier trace has already shown.
    """
    trials = []
    for recording in recordings:
        trials += [event.trial for event in events_of(recording, TrialEnded)]
    for recording in recordings:
        trials += [event.trial for event in events_of(recording, ResetTried)]
    injected = [each for each in trials if not each.not_injected_reason]

    logged: list[LoggedTrace] = []
    known: set[StackFrame] = set()
    for trace, occasion in _traces(trial, names, injected):
        new_positions = [position for position, frame in enumerate(trace.frames) if frame not in known]
        if new_positions:
            # The innermost frame comes first.
            up_to_last_new = trace.frames[: new_positions[-1] + 1]
            logged.append(LoggedTrace(trace.service, trace.error, up_to_last_new, occasion))
            known.update(trace.frames)
    return logged[:MAX_TRACES]


def _traces(trial: Trial, names: list[str], others: list[Trial]) -> Iterator[tuple[StackTrace, str]]:
    """Yield each trace with words for when it was logged, the trace nearest to the fault first.

    If chaosctl has provoked a trace only to find the line of a message, those words and the trace's error are empty.
    """
    for other in others:
        # This is the extra reset at the same message, which is made if the trial itself logs no useful trace.
        if other.fault == trial.reset_for_stacks and (trace := _trace_at_fault(other)):
            yield replace(trace, error=""), ""
    if trace := _trace_at_fault(trial):
        yield trace, "in this trial"
    for trace in trial.stacks.first_attempt:
        yield trace, "in this trial"
    for trace in trial.stacks.retries:
        yield trace, "during the retry"
    for other in others:
        is_reset_of_finding = other.name in names and other.fault.is_reset
        if is_reset_of_finding and (trace := _trace_at_fault(other)):
            yield trace, "in another trial of this finding"


def _trace_at_fault(trial: Trial) -> StackTrace | None:
    """Return the first trace of the program whose message was hit, if any."""
    for trace in trial.stacks.first_attempt:
        if trial.fault.trigger and trace.service in trial.fault.link:
            return trace
    return None
