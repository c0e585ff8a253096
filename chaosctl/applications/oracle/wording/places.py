"""Where should the user look for the bug? At a few statements, and at the stack traces.

A trial may have hundreds of messages, each of which is a `Hop`. A finding shows only a few, each with a note:

    api -> db    INSERT orders
    api -> db    COMMIT             fault at its response, durable
    api -> db    INSERT receipts    never sent
"""

from collections.abc import Iterator, Sequence
from enum import IntEnum
from fnmatch import fnmatchcase

from msgspec.structs import replace

from chaosctl.analysis.facts.requests.request_flow import CLIENT, Hop
from chaosctl.applications.experiment.trials import FailoverTrial, HoldTrial, RaceTrial
from chaosctl.applications.oracle.wording.stacks import stacks_of
from chaosctl.applications.records.events import TrialEnded, WarmedUp
from chaosctl.applications.records.exploration import Finding, Statement
from chaosctl.applications.records.flow import trial_flow
from chaosctl.applications.records.trials import MAX_TRIAL_MESSAGES, Trial
from chaosctl.applications.records.warm_up import UsualMessage
from chaosctl.applications.reference.table_names import is_among
from chaosctl.faults.network.labelled import has_label
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording

MAX_STATEMENTS = 8
MAX_UNSENT = 3


class _Relevance(IntEnum):
    """How much a message deserves one of the places in a finding. The most relevant sort first."""

    HIGHEST = 0  # The fault has hit it, or it is a read on which a racing write relies.
    HIGH = 1  # A commit of the first attempt that may explain the outcome, or the rollback of a branch.
    MEDIUM = 2  # Such a commit in a retry, or a write to the data that ended up wrong.
    LOW = 3  # Any other call of the first attempt that may change data.


def with_places(finding: Finding, recording: Recording, recordings: Sequence[Recording]) -> Finding:
    """Return the finding with its statements and stack traces filled in.

    `recording` is the run that has the finding's trial, and `recordings` are all runs of the search.
    """
    trial = events_of(recording, TrialEnded)[finding.trial].trial
    hops = [step for step in trial_flow(recording, finding.trial, finding.subjects).steps if isinstance(step, Hop)]
    calls = [hop for hop in hops if not hop.is_answer and hop.sender != CLIENT]
    is_log_complete = len(hops) == len(set(trial.observation.messages))  # The log of a killed run may end early.
    # With nothing `expected`, we call nothing "never sent", which an incomplete log cannot prove.
    expected = _expected_messages(trial, recording) if calls and is_log_complete else []
    if expected and trial.fault.is_crash:
        calls = _without_startup(calls, expected)

    ranks = _calls_to_show(calls, trial)
    sent = [_statement(calls[position], trial, ranks[position]) for position in sorted(ranks)]
    unsent = list(_unsent(calls, expected, finding.subjects))
    return replace(
        finding,
        statements=sent + unsent[:MAX_UNSENT],
        stacks=stacks_of(trial, recordings),
    )


def _statement(hop: Hop, trial: Trial, rank: int) -> Statement:
    """Return a call with a note on what became of it, such as "fault at its response, durable"."""
    notes = []
    if _is_in_retry(hop):
        notes.append("retry")
    if hop.is_hit:
        notes.append(_fault_text(hop, trial))
    if fate := _fate_text(hop):
        notes.append(fate)
    return Statement(hop.sender, hop.receiver, hop.sql or hop.label, ", ".join(notes), rank)


def _expected_messages(trial: Trial, recording: Recording) -> list[UsualMessage]:
    """Return the messages of the request without a fault, or none if the trial cannot be compared with them."""
    warm_ups = events_of(recording, WarmedUp)
    is_truncated = len(trial.observation.messages) >= MAX_TRIAL_MESSAGES
    if trial.race or is_truncated or not warm_ups:
        return []
    return warm_ups[-1].warm_up.request(trial.requests[0]).messages


def _without_startup(calls: list[Hop], expected: list[UsualMessage]) -> list[Hop]:
    """Return the calls without the unrelated ones after a crash, such as the migrations of a program that starts."""
    after_crash = next((position + 1 for position, hop in enumerate(calls) if hop.is_hit), 0)
    kept = calls[:after_crash]
    for hop in calls[after_crash:]:
        touches_wrong_data = hop.is_clue
        is_relevant = touches_wrong_data or _relevance(hop) in (_Relevance.HIGH, _Relevance.MEDIUM)
        if is_relevant or any(_matches(hop, message) for message in expected):
            kept.append(hop)
    return kept


# Statements.


def _calls_to_show(calls: list[Hop], trial: Trial) -> dict[int, int]:
    """Return the position and the rank of the call that the fault hit, and of the most relevant other ones near it."""
    if not calls:
        return {}
    hit = next((position for position, hop in enumerate(calls) if hop.is_hit), 0)
    relevance_at: dict[int, _Relevance] = {}
    seen = set()
    for position, hop in enumerate(calls):
        # A statement is shown again if it comes in a retry of the client or the program, or if the fault hits it.
        identity = hop.sender, hop.receiver, hop.sql or hop.label, _is_in_retry(hop), hop.is_repeated, hop.is_hit
        relevance = _relevance(hop)
        if relevance is not None and identity not in seen:
            relevance_at[position] = relevance
            seen.add(identity)
    if isinstance(trial.fault, RaceTrial) and _is_hit_itself(calls[hit]):
        relevance_at |= dict.fromkeys(_racing_reads(calls, hit), _Relevance.HIGHEST)
    best_first = sorted(relevance_at, key=lambda position: (relevance_at[position], abs(position - hit)))
    return {position: rank for rank, position in enumerate(best_first[:MAX_STATEMENTS])}


def _relevance(hop: Hop) -> _Relevance | None:
    """Return None for a call that is not worth showing. A commit `is_deciding` if it may explain the outcome."""
    if hop.is_hit:
        return _Relevance.HIGHEST
    is_first_attempt = not _is_in_retry(hop)
    rolls_back_branch = hop.label in ("ROLLBACK PREPARED", "XA ROLLBACK")  # Of a two-phase commit.
    if rolls_back_branch or (hop.is_deciding and is_first_attempt):
        return _Relevance.HIGH
    writes_wrong_data = hop.is_clue and not hop.is_read
    if hop.is_deciding or writes_wrong_data:
        return _Relevance.MEDIUM
    writes_or_locks = hop.label.startswith(("INSERT", "UPDATE", "DELETE")) or hop.label.endswith("FOR UPDATE")
    may_change_data = writes_or_locks or hop.commits or not hop.sql  # Outside SQL, any call counts.
    if may_change_data and is_first_attempt:
        return _Relevance.LOW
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


def _unsent(calls: list[Hop], expected: list[UsualMessage], subjects: list[str]) -> Iterator[Statement]:
    """Yield the expected writes to the wrong tables and stubs that no attempt has sent."""
    for message in expected:
        if message.is_answer or message.nth != 1:  # A statement in a loop is listed once.
            continue
        writes_wrong_table = any(is_among(subject, [*message.writes, message.dest]) for subject in subjects)
        if writes_wrong_table and not any(_matches(hop, message) for hop in calls):
            yield Statement(message.source, message.dest, message.label, "never sent", rank=1)


# The note beside each statement.


def _fault_text(hop: Hop, trial: Trial) -> str:
    if not _is_hit_itself(hop):
        return "fault at its response"
    # A failover holds only the message of its trigger. The failed replica may lose further messages.
    if isinstance(trial.fault, FailoverTrial):
        is_held = has_label(hop.label, trial.fault.when.message)
    else:
        is_held = isinstance(trial.fault, HoldTrial | RaceTrial)
    return "held" if is_held else "fault here"


def _fate_text(hop: Hop) -> str:
    texts = {"lost": "did not arrive", "failed": "failed"}
    if hop.sql:
        texts["empty"] = "no row"
    if hop.commits:
        texts["confirmed"] = "durable" if hop.sql else "confirmed"
        texts["unknown"] = "may be durable"
    return texts.get(hop.fate, "")


# Questions about one call.


def _matches(hop: Hop, expected: UsualMessage) -> bool:
    return (hop.sender, hop.receiver) == (expected.source, expected.dest) and fnmatchcase(hop.label, expected.label)


def _is_hit_itself(hop: Hop) -> bool:
    """Return whether the fault met the call. `is_hit` is also true if the fault met only its answer."""
    return hop.fault is not None


def _is_in_retry(hop: Hop) -> bool:
    """Return whether the client had already sent its request again."""
    return hop.attempt > 0
